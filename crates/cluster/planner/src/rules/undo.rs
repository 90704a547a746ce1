//! Undoes a split for CPU that did harm, and keeps it from being repeated soon.

use drover_catalog::PolicySetting;

use super::union;
use crate::cluster::{Cluster, Group};
use crate::observations::shortage_wait;
use crate::round::Round;
use crate::{Rule, Subject};

pub(super) fn run(round: &mut Round) {
    let cluster = round.cluster;
    for trial in &cluster.observations.trials {
        let [Some(source), Some(target)] =
            trial.groups.map(|id| cluster.groups.get(&id).filter(|group| cluster.manages(group)))
        else {
            continue;
        };
        if let Some((route, (harm, time))) = trial.route(cluster.catalog).zip(trial.harm())
            && time >= shortage_wait(cluster.policy) + trial.moved_for
            && !target.is_moving()
        {
            let proposal = union::move_route(round, route, source, Rule::UndoSplit);
            round.propose(Rule::UndoSplit, Subject::Group(source.id), harm, proposal);
        }
    }
}

/// Refuses a split for CPU while the group's last one is being checked, or has recently been undone.
pub(crate) fn check_split(cluster: &Cluster, group: &Group) -> Result<(), String> {
    if let Some(trial) = cluster.observations.trials.iter().find(|trial| trial.groups.contains(&group.id)) {
        return Err(trial
            .harm()
            .map_or_else(|| "waiting for the outcome of its last split".to_owned(), |(harm, _)| harm));
    }
    let wait = group.record.prolong(cluster.policy.duration(PolicySetting::MergeAfter));
    match group.record.split_undone.and_then(|at| (at + wait).checked_sub(cluster.now)) {
        Some(left) => {
            Err(format!("a split of group {} did harm, and the next waits for {} s", group.id, left.as_secs()))
        }
        None => Ok(()),
    }
}
