//! Gives each group one voter and a condition.

use std::collections::BTreeSet;

use drover_types::{GroupId, NodeId, ReplicaId};

use super::evidence::Evidence;
use crate::error::{RecoveryError, refused};
use crate::plan::{Condition, Group};

pub fn plan(evidence: &Evidence) -> Result<Vec<Group>, RecoveryError> {
    let hosts: BTreeSet<NodeId> = evidence.best.values().map(|(node, _)| *node).collect();
    if let Some(node) = hosts.iter().find(|node| evidence.address(**node).is_none()) {
        let why = format!("node {node} is in no surviving catalog or membership, so its address is unknown");
        return Err(refused(why, "add the files of more nodes, or leave out this one"));
    }
    let is_removed = |id: &GroupId| evidence.catalog.is_some_and(|catalog| catalog.removed_groups.contains(id));
    let ids: BTreeSet<GroupId> = evidence.known_groups().filter(|id| !is_removed(id)).collect();
    Ok(ids.into_iter().zip(hosts.iter().cycle()).map(|(id, spare)| group(evidence, id, *spare)).collect())
}

/// Whether these nodes could simply be started, as far as their files show.
pub fn shows_no_loss(evidence: &Evidence, groups: &[Group]) -> bool {
    evidence.nodes.values().all(|node| node.faults.is_empty())
        && groups.iter().all(|group| group.condition == Condition::Intact)
}

/// `spare` hosts the group if it is lost.
fn group(evidence: &Evidence, id: GroupId, spare: NodeId) -> Group {
    let replica = next_replica(evidence, id);
    let Some(&(voter, best)) = evidence.best.get(&id) else {
        let reason = "no usable replica survived".to_owned();
        return Group { id, condition: Condition::Lost, reason, voter: spare, position: None, replica };
    };
    let counts = best.voters.iter().map(|voters| format!("{} of {}", evidence.surviving(best, voters), voters.len()));
    let reason = format!("{} voters survived", counts.collect::<Vec<_>>().join(" and "));
    let condition = if evidence.is_intact(id) { Condition::Intact } else { Condition::Damaged };
    Group { id, condition, reason, voter, position: Some(best.position), replica }
}

fn next_replica(evidence: &Evidence, id: GroupId) -> ReplicaId {
    let replicas = evidence.replicas().filter(|replica| replica.group == id);
    let seen = replicas.flat_map(|one| one.members.iter().map(|member| member.replica).chain([one.id])).max();
    let listed = evidence.catalogs().flat_map(|catalog| &catalog.groups).filter(|group| group.id == id);
    listed.map(|group| group.next_replica).fold(ReplicaId(seen.unwrap_or_default().0.saturating_add(1)), ReplicaId::max)
}
