//! Completes or cancels work that has started, in every mode and whichever term started it.

use std::time::Duration;

use drover_catalog::job::JobPhase;
use drover_catalog::{BalanceMode, GroupState, PolicySetting};
use drover_types::NodeId;

use crate::cluster::Group;
use crate::round::Round;
use crate::{Rule, Step, Subject};

/// A move that never catches up with its writers looks like progress. It gets this many times `join_timeout`, plus the
/// time to copy its source at [`SLOW_COPY_BYTES_PER_SECOND`].
const MOVE_TIMEOUTS: u32 = 6;
const SLOW_COPY_BYTES_PER_SECOND: u64 = 1 << 20;

pub(super) fn replica_changes(round: &mut Round) {
    for group in round.cluster.groups.values() {
        if round.has_acted(group) || group.descriptor.founder().is_some() {
            continue;
        }
        match (group.joining(), group.placement.replacement) {
            (Some(node), _) => watch_join(round, group, node),
            (None, Some((new, old))) if new != old => finish_replacement(round, group, new, old),
            (None, Some((_, old))) if group.descriptor.in_change().is_none() => {
                let need = format!("the stopped replica on node {old} was removed");
                round.propose(
                    Rule::Rebuild,
                    Subject::Group(group.id),
                    need,
                    round.addition(group, None, Rule::Rebuild),
                );
            }
            (None, _) => {}
        }
    }
}

fn watch_join(round: &mut Round, group: &Group, node: NodeId) {
    let cluster = round.cluster;
    let subject = Subject::Group(group.id);
    let is_supervised = cluster.policy.mode() != BalanceMode::Off
        || group.placement.replacement.is_some()
        || group.placement.state != GroupState::Active
        || group.members.iter().any(|member| cluster.node(*member).is_decommissioning);
    let why = match cluster.node(node) {
        _ if !is_supervised => return,
        target if target.is_dead => "the node is dead",
        target if target.is_decommissioning => "the node is being decommissioned",
        _ if group.failed.contains(&node) => "the replica has stopped",
        _ if cluster.is_stalled(group) => "it has made no progress for join_timeout",
        _ => {
            let obstacle = group.check_quorum().err().map(|why| format!("; {why}")).unwrap_or_default();
            return round.block(Rule::Finish, subject, format!("the replica on node {node} is catching up{obstacle}"));
        }
    };
    let need = format!("the join on node {node} is cancelled: {why}");
    round.propose(Rule::Finish, subject, need, Ok(Step::RemoveReplica { group: group.id, node }));
}

/// Removes the voter that the group has too many. If another has failed meanwhile, that one goes instead of `old`.
fn finish_replacement(round: &mut Round, group: &Group, new: NodeId, old: NodeId) {
    let is_gone = |node: &NodeId| {
        group.failed.contains(node) || (round.cluster.node(*node).is_decommissioning && !group.live.contains(node))
    };
    let candidates = || [old].into_iter().chain(group.voters());
    let damaged = candidates().find(|node| group.record.damaged.contains(node) && group.check_evidence(*node).is_ok());
    let (node, need) = match candidates().find(is_gone).or(damaged) {
        Some(gone) if gone != old => {
            (gone, format!("the replica on node {gone} has failed, so the one on node {old} stays"))
        }
        _ => (old, format!("the replica on node {new} has replaced the one on node {old}")),
    };
    round.propose(Rule::Finish, Subject::Group(group.id), need, round.removal(group, node));
}

pub(super) fn jobs(round: &mut Round) {
    let cluster = round.cluster;
    let timeout = cluster.policy.duration(PolicySetting::JoinTimeout);
    for (id, record) in &cluster.observations.jobs {
        let Some(job) = cluster.catalog.job(*id).filter(|job| job.holds_range() && !job.is_handed_over()) else {
            continue;
        };
        let is_overdue = cluster.groups[&job.source].record.state_bytes.is_some_and(|bytes| {
            let paced = Duration::from_millis(job.options.copy_ms(bytes).unwrap_or(0));
            record.age >= MOVE_TIMEOUTS * timeout + paced + Duration::from_secs(bytes / SLOW_COPY_BYTES_PER_SECOND)
        });
        let need = match &job.failure {
            Some(failure) if job.phase == JobPhase::Failed => format!("job {id} has failed: {}", failure.why),
            _ if cluster.groups[&job.target].is_lost() => format!("the target of job {id} has no live majority"),
            _ if record.stalled >= timeout => format!("job {id} has made no progress for join_timeout"),
            _ if is_overdue => format!("job {id} has not caught up in {} s", record.age.as_secs()),
            _ => continue,
        };
        round.propose(Rule::Finish, Subject::Group(job.source), need, Ok(Step::AbandonJob { job: *id }));
    }
}
