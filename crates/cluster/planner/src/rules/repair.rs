//! Replaces replicas that have failed or whose nodes are leaving, and removes the emptied nodes.

use bytesize::ByteSize;
use drover_catalog::PolicySetting;
use drover_types::{GroupId, NodeId};

use crate::cluster::Group;
use crate::round::{Proposal, Round};
use crate::{Rule, Step, Subject};

pub(super) fn replace_failed(round: &mut Round) {
    let cluster = round.cluster;
    let needs_repair = |group: &Group| !group.failed.is_empty() || !group.record.damaged.is_empty();
    let mut groups: Vec<&Group> =
        cluster.groups.values().filter(|group| needs_repair(group) && can_start(round, group)).collect();
    groups.sort_by_key(|group| (group.live_voters(), group.id));
    for group in groups {
        // A stopped replica comes first, because it can be rebuilt without a spare node.
        let failed = group.voters().filter(|node| group.failed.contains(node)).map(|node| cluster.node(node));
        // A damaged replica comes last, because it still votes.
        let damaged = group.voters().filter(|node| group.record.damaged.contains(node)).map(|node| cluster.node(node));
        let damaged = damaged.min_by_key(|node| (group.check_evidence(node.id).is_err(), node.unfit.is_some()));
        let Some(node) = failed.min_by_key(|node| node.unfit.is_some()).or(damaged) else { continue };
        let cause = match node.is_dead {
            true => format!("node {} is dead", node.id),
            false if !group.failed.contains(&node.id) => format!("the replica on node {} is damaged", node.id),
            false => format!("the replica on node {} is stopped, lost or stalled", node.id),
        };
        let need = format!("{cause}, and {} of {} voters are live", group.live_voters(), group.voters().count());
        if let Err(why) = group.check_evidence(node.id) {
            round.propose(Rule::Repair, Subject::Group(group.id), need, Err(why));
            continue;
        }
        let lacks_spare = round.choose_node(group, &group.members, Some(node.id), Rule::Repair).is_err();
        let missing = group.replica_bytes().ok().and_then(|bytes| round.missing_bytes(node, bytes)).map(ByteSize);
        let proposal = replacement(round, group, node.id, Rule::Repair).map_err(|why| match (node.status, missing) {
            (Some(status), _) if status.disk_failing => format!("node {} has a failing disk, and {why}", node.id),
            (_, Some(size)) if lacks_spare => {
                format!("{why}; add a node, or free over {size} on node {} for a copy beside the old files", node.id)
            }
            _ => why,
        });
        let must_rebuild = proposal.is_err()
            && round.budget.check_change(group, Rule::Rebuild).is_ok()
            && lacks_spare
            && group.replica_bytes().is_ok_and(|bytes| round.check_node(node, bytes, Rule::Rebuild).is_ok());
        match round.removal(group, node.id) {
            removal if must_rebuild => round.propose(Rule::Rebuild, Subject::Group(group.id), need, removal),
            _ => round.propose(Rule::Repair, Subject::Group(group.id), need, proposal),
        };
    }
}

/// A wiped node returns under a new id, and its old id can never come back.
pub(super) fn remove_superseded_nodes(round: &mut Round) {
    let nodes = &round.cluster.nodes;
    let dead_after = round.cluster.policy.duration(PolicySetting::DeadAfter);
    // A removed node can never come back, so a reused address alone is not enough.
    let is_gone =
        |id| round.cluster.observations.nodes.get(&id).is_some_and(|it| it.was_wiped || it.silence >= dead_after);
    let emptied = nodes.iter().filter(|node| node.is_dead && node.groups.is_empty() && !node.is_decommissioning);
    for node in Vec::from_iter(emptied.filter(|node| is_gone(node.id))) {
        if let Some(successor) =
            nodes.iter().find(|other| other.status.is_some() && other.entry.address == node.entry.address)
        {
            let need = format!("node {} is dead and empty, and node {} has its address", node.id, successor.id);
            round.propose(Rule::Repair, Subject::Node(node.id), need, Ok(Step::RemoveNode { node: node.id }));
        }
    }
}

pub(super) fn decommission(round: &mut Round) {
    let cluster = round.cluster;
    let mut replicas = Vec::new();
    for node in cluster.nodes.iter().filter(|node| node.is_decommissioning) {
        if node.groups.is_empty() {
            let need = format!("node {} is being decommissioned and holds no replicas", node.id);
            round.propose(Rule::Decommission, Subject::Node(node.id), need, Ok(Step::RemoveNode { node: node.id }));
        }
        replicas.extend(
            cluster.groups_on(node).filter(|group| group.members.contains(&node.id)).map(|group| (group, node.id)),
        );
    }
    replicas.sort_by_key(|(group, node)| {
        (group.live.contains(node), group.id == GroupId::DEFAULT && group.leader == Some(*node))
    });
    for (group, node) in replicas {
        if can_start(round, group) {
            let need = format!("node {node} is being decommissioned");
            round.propose(
                Rule::Decommission,
                Subject::Node(node),
                need,
                replacement(round, group, node, Rule::Decommission),
            );
        }
    }
}

/// A leaving replica is no obstacle: the group may need the new one to complete that removal.
fn can_start(round: &Round, group: &Group) -> bool {
    !round.has_acted(group) && group.joining().is_none() && group.placement.replacement.is_none()
}

fn replacement(round: &Round, group: &Group, old: NodeId, rule: Rule) -> Proposal {
    if round.cluster.surplus(group) > 0 && !round.cluster.is_stalled(group) {
        round.budget.check_change(group, rule)?;
        return round.removal(group, old);
    }
    round.addition(group, Some(old), rule)
}
