//! Empties a group that the planner made into another that can do the work of both, one route at a time.
//!
//! Busy groups go first, because an idle one costs little. Routes move only into a larger group or an operator's, so no
//! two groups trade them. `merge` retires the empty group.

use std::cmp::Reverse;

use drover_catalog::PolicySetting;
use drover_types::GroupId;

use super::union::{self, Verdict};
use crate::cluster::{Cluster, Group};
use crate::figures::{TARGET_PERCENT, is_below};
use crate::round::Round;
use crate::{Rule, Subject};

/// The number of targets that are evaluated for a group, and of groups for which a round proposes a move.
const SEARCHES: usize = 16;

pub(super) fn run(round: &mut Round) {
    let cluster = round.cluster;
    let groups = by_priority(cluster);
    let wait = cluster.policy.duration(PolicySetting::MergeAfter);
    let is_due =
        |group: &&Group| cluster.observations.joinable.get(&Subject::Group(group.id)).is_some_and(|time| *time >= wait);
    for source in groups.iter().copied().filter(is_due).take(SEARCHES) {
        let subject = Subject::Group(source.id);
        let options = targets(cluster, &groups, source).into_iter().filter_map(|(target, verdict)| {
            let need = format!("group {} is not needed: with its routes, {}", source.id, verdict?.ok()?);
            // Move first the route that shares the most transactions with the target. Otherwise `gather` would move the
            // target's linked routes back.
            let route = source.routes.iter().min_by_key(|route| Reverse(cluster.linked_load(route, target.id)))?;
            let lasting = union::check_lasting(cluster, subject, [source, target], wait);
            Some((need, lasting.and_then(|()| union::move_route(round, route, target, Rule::JoinGroups))))
        });
        if let Some((need, proposal)) = options.min_by_key(|(_, proposal)| proposal.is_err()) {
            round.propose(Rule::JoinGroups, subject, need, proposal);
        }
    }
}

pub(super) fn verdicts(cluster: &Cluster) -> Vec<(Subject, Option<bool>)> {
    let groups = by_priority(cluster);
    let verdict = |source| {
        let targets = targets(cluster, &groups, source);
        let is_possible = targets.iter().any(|(_, verdict)| matches!(verdict, Some(Ok(_))));
        (is_possible || targets.iter().all(|(_, verdict)| verdict.is_some())).then_some(is_possible)
    };
    let sources = groups.iter().copied().filter(|group| group.placement.automatic);
    sources.map(|source| (Subject::Group(source.id), verdict(source))).collect()
}

/// Why a group that the planner made stays, or for how long it has not been needed.
pub(crate) fn describe<'a>(cluster: &'a Cluster<'a>, source: &Group) -> Option<String> {
    let groups = by_priority(cluster);
    groups.iter().find(|group| group.id == source.id && group.placement.automatic)?;
    if let Some(time) = cluster.observations.joinable.get(&Subject::Group(source.id)) {
        let wait = source.record.prolong(cluster.policy.duration(PolicySetting::MergeAfter));
        return Some(format!("another group could have done its work for {} of {} s", time.as_secs(), wait.as_secs()));
    }
    let targets = targets(cluster, &groups, source);
    let none = targets.is_empty().then(|| "no larger group has space for it".to_owned());
    let why = none.or_else(|| targets.into_iter().find_map(|(_, verdict)| verdict?.err()))?;
    Some(format!("it is not joined with another group: {why}"))
}

/// The groups with routes, busiest first and then largest first, so that little data is copied twice.
fn by_priority<'a>(cluster: &'a Cluster<'a>) -> Vec<&'a Group<'a>> {
    let groups = cluster.groups.values().filter(|group| group.id != GroupId::DEFAULT && cluster.manages(group));
    let mut groups: Vec<&Group> = groups.filter(|group| !group.routes.is_empty()).collect();
    groups.sort_by_key(|group| Reverse((group.figures.load, group.figures.bytes)));
    groups
}

fn targets<'a>(cluster: &Cluster, groups: &[&'a Group<'a>], source: &Group) -> Vec<(&'a Group<'a>, Verdict)> {
    let rank = |group: &Group| (!group.placement.automatic, group.figures.bytes, Reverse(group.id));
    let may_fit = |target: &&Group| match source.figures.plus(target.figures).bytes {
        Some(bytes) => rank(target) > rank(source) && is_below(bytes, TARGET_PERCENT, cluster.limits.bytes),
        None => target.id != source.id,
    };
    let targets = groups.iter().copied().filter(may_fit).take(SEARCHES);
    targets.map(|target| (target, union::evaluate(cluster, &source.routes, target))).collect()
}
