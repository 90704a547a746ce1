//! Keeps a voter of each group in the policy's `leader_zones`, and its leader in the first of them that can serve.
//!
//! Every step moves to a more preferred zone, and balancing never moves to a less preferred one, so the rule converges.

use drover_catalog::{LEADER_ZONES, PolicySetting};

use super::leaders::{TRANSFERS, Transfer, check_successor, possible};
use super::spread::can_relocate;
use crate::cluster::{Node, UNLISTED};
use crate::round::Round;
use crate::{Rule, Step, Subject};

const RULE: Rule = Rule::LeaderZones;

/// Transfers leaders to more preferred zones. Unlike balancing, this runs while nodes are unreachable, because the next
/// zone in the list matters exactly when one is lost.
pub(super) fn leaders(round: &mut Round) {
    let cluster = round.cluster;
    let mut counts: Vec<usize> = cluster.nodes.iter().map(|node| node.leads.len()).collect();
    let mut left = TRANSFERS.max(cluster.nodes.len());
    // Transfer group 1 last. That starts a new term for the planner, and the other groups would have to wait out
    // another cooldown.
    for group in cluster.groups.values().rev() {
        let better = possible(cluster, group).filter(|transfer| transfer.to.rank < transfer.from.rank);
        let checked = better.map(|transfer| (transfer, check_ready(round, transfer)));
        let best = checked.min_by_key(|(Transfer { to, .. }, ready)| (ready.is_err(), to.rank, counts[to.index]));
        let Some((Transfer { from, to, .. }, ready)) = best else { continue };
        let need = format!("node {} leads group {}, but {LEADER_ZONES} prefers {}", from.id, group.id, zone(round, to));
        let step = Step::TransferLeader { group: group.id, from: from.id, to: to.id };
        if round.propose(RULE, Subject::Group(group.id), need, ready.map(|()| step)) {
            counts[to.index] += 1;
            left -= 1;
        }
        if left == 0 {
            return;
        }
    }
}

/// Checks that the target may take the leadership. It must wait one cooldown after a missed poll, so that a flapping
/// node gets no leaders.
fn check_ready(round: &Round, transfer: Transfer) -> Result<(), String> {
    let cluster = round.cluster;
    let to = transfer.to.id;
    check_successor(round, transfer)?;
    let answering = cluster.observations.nodes.get(&to).and_then(|record| record.answering);
    match answering.is_some_and(|time| time < cluster.policy.duration(PolicySetting::LeaderCooldown)) {
        true => Err(format!("node {to} has missed a poll, or had a stalled or full disk, within leader_cooldown")),
        false => Ok(()),
    }
}

/// Moves a replica to a listed zone that has none, from a zone that has several or is worse.
pub(super) fn voters(round: &mut Round) {
    let cluster = round.cluster;
    let mut listed: Vec<&Node> =
        cluster.nodes.iter().filter(|node| node.rank < UNLISTED && node.unfit.is_none()).collect();
    listed.sort_by_key(|node| node.rank);
    listed.dedup_by_key(|node| node.rank);
    for group in cluster.groups.values() {
        let zones = cluster.zones(&group.members, None);
        let missing = listed.iter().find(|node| zones.sharing(node.zone) == 0);
        let Some(wanted) = missing.filter(|_| can_relocate(round, group)) else { continue };
        let movable = group.members.iter().map(|node| cluster.node(*node)).filter(|node| !node.entry.draining);
        let ranked = movable.map(|node| (cluster.zones(&group.members, Some(node.id)).added_rank(node), node));
        let old = ranked.max_by_key(|(rank, node)| {
            (*rank, zones.sharing(node.zone).max(1), group.leader != Some(node.id), round.usage(node).replicas)
        });
        if let Some((_, old)) = old.filter(|(rank, _)| wanted.rank < *rank) {
            let need =
                format!("group {} has no voter in {}, which {LEADER_ZONES} lists", group.id, zone(round, wanted));
            round.propose(RULE, Subject::Group(group.id), need, round.addition(group, Some(old.id), RULE));
        }
    }
}

/// Names the zone of `node`, which must be one of the `leader_zones`.
fn zone(round: &Round, node: &Node) -> String {
    format!("zone {}", round.cluster.policy.leader_zones[node.rank])
}
