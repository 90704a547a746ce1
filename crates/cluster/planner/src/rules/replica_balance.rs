//! Evens out replica counts. Each move lowers the sum of their squares, so the moves end.
//!
//! The default group stays: a node with two replicas more than another has a second group that the other lacks.
//!
//! Counts say nothing of work. Under a load of mostly writes, they stay uneven while every move would overload a node.

use std::collections::{BTreeMap, BinaryHeap};

use drover_catalog::{GroupState, PolicySetting};
use drover_types::GroupId;

use super::split::check_not_awaited;
use super::spread::can_relocate;
use crate::cluster::{Cluster, Group, Node, Zone};
use crate::cpu::Cpu;
use crate::observations::Attempt;
use crate::round::{Proposal, Round};
use crate::{Rule, Step, Subject};

const RULE: Rule = Rule::ReplicaBalance;
/// A replica's writes may take its new node to this share of its CPU. It is above 100 so that a replica that saturates
/// one node can still move to an idle one, whatever the noise.
const MAX_CPU_PERCENT: u64 = 105;

pub(super) fn run(round: &mut Round) {
    let cluster = round.cluster;
    // Counts are about to change while a group is on its way to its first nodes.
    let mut expected = vec![0; cluster.nodes.len()];
    for group in cluster.groups.values().filter(|group| group.placement.state == GroupState::Creating) {
        let added = round.plan.actions.iter().find_map(|action| match action.step {
            Step::AddReplica { group: id, node, .. } if id == group.id => Some(node),
            _ => None,
        });
        let missing =
            group.placement.first_nodes.iter().filter(|node| !group.members.contains(node) && Some(**node) != added);
        missing.filter_map(|node| cluster.find_node(*node)).for_each(|node| expected[node.index] += 1);
    }
    let count = |round: &Round, node: &Node| round.usage(node).replicas + expected[node.index];

    let fit = cluster.nodes.iter().filter(|node| node.unfit.is_none());
    let mut donors: BinaryHeap<(usize, usize)> = fit.clone().map(|node| (count(round, node), node.index)).collect();
    let mut receivers: Vec<&Node> = fit.filter(|node| round.check_disk(node, 0, RULE).is_ok()).collect();
    while let Some((_, index)) = donors.pop() {
        let donor = &cluster.nodes[index];
        let held = count(round, donor);
        receivers.sort_by_key(|node| count(round, node));
        let emptier = &receivers[..receivers.partition_point(|node| count(round, node) + 2 <= held)];
        let Some(emptiest) = emptier.first() else { continue };
        let need = imbalance(donor, emptiest, [held, count(round, emptiest)]);
        let free: Vec<&Node> =
            emptier.iter().copied().filter(|node| round.budget.check_join(node.id, RULE).is_ok()).collect();
        if free.is_empty()
            && let Err(obstacle) = round.budget.check_join(emptiest.id, RULE)
        {
            return round.block(RULE, Subject::Cluster, format!("{need}; {obstacle}"));
        }
        if let Some(proposal) = relocation(round, donor, &free)
            && round.propose(RULE, Subject::Node(donor.id), need, proposal)
        {
            donors.push((held - 1, index));
        }
    }
}

/// States the counts as they are. `expected` has those on which the rule acts, which include changes still to come.
fn imbalance(donor: &Node, receiver: &Node, expected: [usize; 2]) -> String {
    let present = [donor, receiver].map(|node| node.groups.len());
    let text = format!("node {} has {} replicas and node {} has {}", donor.id, present[0], receiver.id, present[1]);
    match present == expected {
        true => text,
        false => format!("{text} ({} and {} after the running and planned changes)", expected[0], expected[1]),
    }
}

/// A move from `donor` to the first of `receivers` that can take one. `None` if pins, zones or disks rule out all.
fn relocation(round: &Round, donor: &Node, receivers: &[&Node]) -> Option<Proposal> {
    let cluster = round.cluster;
    let is_candidate =
        |group: &&Group| group.id != GroupId::DEFAULT && cluster.manages(group) && group.members.contains(&donor.id);
    let check = |group: &Group| check_ready(round, group).and_then(|()| check_not_awaited(round, group));
    let mut groups: Vec<_> = (cluster.groups_on(donor).filter(is_candidate))
        .map(|group| (group, cluster.zones(&group.members, Some(donor.id)), check(group)))
        .collect();
    groups.sort_by_key(|(group, _, ready)| {
        (ready.is_err(), group.routes.is_empty(), group.leader == Some(donor.id), group.record.state_bytes)
    });
    let mut by_zone: BTreeMap<Zone, Vec<_>> = BTreeMap::new();
    let mut obstacle = None;
    for node in receivers {
        let allowed = by_zone
            .entry(node.zone)
            .or_insert_with(|| groups.iter().filter(|(_, zones, _)| zones.allow_move(donor, node)).collect());
        for (group, _, ready) in allowed.iter().filter(|(group, ..)| accepts(round, node, group)) {
            match ready.clone().and_then(|()| check_receiver(cluster, group, donor, node)) {
                Ok(()) => {
                    return Some(Ok(Step::AddReplica { group: group.id, node: node.id, replaces: Some(donor.id) }));
                }
                Err(why) => obstacle = obstacle.or(Some(why)),
            }
            // The groups that are ready come first.
            if ready.is_err() || node.is_warming {
                break;
            }
        }
    }
    obstacle.map(Err)
}

/// Refuses a move that would slow the clients, or may do so while a node is short of CPU.
fn check_receiver(cluster: &Cluster, group: &Group, donor: &Node, node: &Node) -> Result<(), String> {
    if node.is_warming {
        return Err(format!("node {} has just restarted", node.id));
    }
    // Under other loads the leaders decide how busy a node is, and even counts let them spread.
    let mut totals = cluster.groups.values().filter_map(|group| group.record.statistics());
    if !totals.any(|totals| totals.write_load.zip(totals.load).is_some_and(|(writes, load)| writes > load / 2)) {
        return Ok(());
    }
    let cost = group.work.map(|work| work.replicated().cost());
    let percent = cost.and_then(|cost| if cost > 0.0 { node.percent_with(cost, donor) } else { Some(0) });
    let is_short = || cluster.nodes.iter().filter_map(|node| node.cpu).any(Cpu::is_short);
    match percent {
        // A split for CPU has chosen its nodes.
        _ if group.is_empty() && group.placement.automatic && is_short() => {
            Err(format!("group {} may be about to receive a range", group.id))
        }
        Some(percent) if percent > MAX_CPU_PERCENT => {
            Err(format!("with the writes of group {}, node {} would need {percent}% of its CPU", group.id, node.id))
        }
        None if node.cpu.is_some() && is_short() => {
            Err(format!("waiting for statistics of the groups on node {}", donor.id))
        }
        Some(_) | None => Ok(()),
    }
}

/// Whether the node can take a replica of the group, zones aside.
pub(super) fn accepts(round: &Round, node: &Node, group: &Group) -> bool {
    // Equal nodes share an excess, but a small node must not get as many replicas as large ones.
    let limit = round.replica_limit(node);
    let is_small = || group.members.iter().any(|member| round.replica_limit(round.cluster.node(*member)) > limit);
    group.record.state_bytes.is_some_and(|bytes| round.check_disk(node, bytes, RULE).is_ok())
        && !group.descriptor.replicas.contains_key(&node.id)
        && round.cluster.failed_join(group, node.id).is_none()
        && (round.usage(node).replicas < limit || !is_small())
}

pub(super) fn check_ready(round: &Round, group: &Group) -> Result<(), String> {
    round.check_unplanned(group)?;
    if !can_relocate(round, group) || group.is_moving() {
        return Err(format!("group {} is changing or not fully live", group.id));
    }
    round.budget.check_change(group, RULE)?;
    round.cluster.check_backoff(Attempt::Add(group.id))?;
    round.cluster.check_cooldown(group.record.replica_moved, PolicySetting::GroupCooldown)
}
