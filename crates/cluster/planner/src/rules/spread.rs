//! Keeps each group at `replicas`, in separate zones and off full or small disks.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use bytesize::ByteSize;
use drover_catalog::PolicySetting;
use drover_types::GroupId;

use crate::cluster::{Group, Node, Zone};
use crate::figures::{RELIEVE_PERCENT, is_below};
use crate::observations::Attempt;
use crate::round::Round;
use crate::{Rule, Subject};

pub(super) fn resize(round: &mut Round) {
    let cluster = round.cluster;
    let wanted = cluster.policy.count(PolicySetting::Replicas);
    let is_free = |group: &&Group| cluster.manages(group) && !group.is_changing() && !round.has_acted(group);
    let mut groups: Vec<&Group> =
        cluster.groups.values().filter(|group| group.members.len() != wanted).filter(is_free).collect();
    groups.sort_by_key(|group| (group.members.len(), group.id));
    for group in groups {
        let proposal = match best_to_remove(round, group, |_| true) {
            Some(node) if group.members.len() > wanted => {
                round.budget.check_change(group, Rule::Replicas).and_then(|()| round.removal(group, node.id))
            }
            _ => round.addition(group, None, Rule::Replicas),
        };
        let need = format!("group {} has {} of {wanted} replicas", group.id, group.members.len());
        round.propose(Rule::Replicas, Subject::Group(group.id), need, proposal);
    }
}

pub(super) fn zones(round: &mut Round) {
    let cluster = round.cluster;
    let available: BTreeSet<Zone> =
        cluster.nodes.iter().filter(|node| node.unfit.is_none()).map(|node| node.zone).collect();
    for group in cluster.groups.values() {
        if !can_relocate(round, group) {
            continue;
        }
        let Some(old) = best_to_remove(round, group, |node| !node.entry.draining) else { continue };
        let others = cluster.zones(&group.members, Some(old.id));
        let shared = others.sharing(old.zone);
        if shared > 0 && available.iter().any(|zone| others.sharing(*zone) < shared) {
            let need = format!("group {} has {} replicas in the zone of node {}", group.id, shared + 1, old.id);
            round.propose(
                Rule::Zones,
                Subject::Group(group.id),
                need,
                round.addition(group, Some(old.id), Rule::Zones),
            );
        }
    }
}

/// Moves one replica a round off each full disk: the largest that fits elsewhere.
pub(super) fn disks(round: &mut Round) {
    let cluster = round.cluster;
    let mut full: Vec<(u64, &Node)> =
        cluster.nodes.iter().filter_map(|node| Some((overfull(round, node)?, node))).collect();
    full.sort_by_key(|(percent, _)| Reverse(*percent));
    for (percent, node) in full {
        let mut groups: Vec<&Group> =
            cluster.groups_on(node).filter(|group| can_relocate(round, group) && !group.routes.is_empty()).collect();
        groups.sort_by_key(|group| (group.id == GroupId::DEFAULT, Reverse(group.record.state_bytes)));
        let mut proposal = Err("its groups are pinned, changing, not fully live or without ranges".to_owned());
        for group in groups {
            proposal = proposal.or_else(|_| {
                cluster.check_backoff(Attempt::Add(group.id))?;
                round.addition(group, Some(node.id), Rule::Disk)
            });
        }
        let need = format!("the disk of node {} is {percent}% full", node.id);
        round.propose(Rule::Disk, Subject::Node(node.id), need, proposal);
    }
}

/// Moves a replica that has outgrown a small disk, on which it could not receive a snapshot.
pub(super) fn small_disks(round: &mut Round) {
    let cluster = round.cluster;
    for (node, limit) in cluster.nodes.iter().filter_map(|node| Some((node, cluster.small_disk_limit(node)?))) {
        for group in cluster.groups_on(node) {
            if group.record.state_bytes.is_some_and(|bytes| bytes > limit) && can_relocate(round, group) {
                let id = group.id;
                let limit = ByteSize(limit);
                let need = format!("group {id} holds over {limit}, which is a quarter of the disk of node {}", node.id);
                round.propose(Rule::Disk, Subject::Group(id), need, round.addition(group, Some(node.id), Rule::Disk));
            }
        }
    }
}

/// Whether a replica may move although it works. The higher rules must have nothing left to remove from the group.
pub(super) fn can_relocate(round: &Round, group: &Group) -> bool {
    let cluster = round.cluster;
    cluster.manages(group)
        && group.is_healthy()
        && !round.has_acted(group)
        && cluster.surplus(group) == 0
        && !group.members.iter().any(|node| cluster.node(*node).is_decommissioning)
}

/// The percentage of the disk in use, if it is too high even without the replicas that are leaving.
fn overfull(round: &Round, node: &Node) -> Option<u64> {
    let status = node.status?;
    let capacity = status.disk_used_bytes.saturating_add(status.disk_free_bytes);
    let staying = status.disk_used_bytes.saturating_sub(round.usage(node).outgoing_bytes);
    let percent = status.disk_used_bytes.saturating_mul(100).checked_div(capacity)?;
    (!is_below(staying, RELIEVE_PERCENT, capacity)).then_some(percent)
}

/// The member whose removal serves the rules best, in their order.
fn best_to_remove<'a>(round: &Round<'a>, group: &Group, may_go: fn(&&Node) -> bool) -> Option<&'a Node<'a>> {
    let cluster = round.cluster;
    let zones = cluster.zones(&group.members, None);
    group.members.iter().map(|node| cluster.node(*node)).filter(may_go).max_by_key(|node| {
        let follows = group.leader != Some(node.id);
        let keeps_term = follows || group.id != GroupId::DEFAULT;
        let must_go =
            (group.failed.contains(&node.id), group.record.damaged.contains(&node.id), node.is_decommissioning);
        (
            must_go,
            zones.sharing(node.zone).max(1),
            overfull(round, node),
            cluster.zones(&group.members, Some(node.id)).added_rank(node),
            keeps_term,
            round.usage(node).replicas,
            follows,
        )
    })
}
