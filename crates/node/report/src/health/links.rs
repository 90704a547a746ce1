//! Finds broken links from the connections that each node reports. A leader's view does not show whether its followers
//! reach each other.

use std::collections::BTreeSet;

use drover_wire::proto::v1::NodeStatus;

use super::cluster::{Cluster, Group};
use super::problems::list;
use super::{Problem, ProblemKind};

/// A node that has run for less than this may still be connecting.
const MIN_UPTIME_MS: u64 = 5_000;

/// Whether each of two nodes is connected to the other. A leader needs one direction, and forwarded requests the other.
pub fn are_linked(one: &NodeStatus, other: &NodeStatus) -> bool {
    !one.unconnected_nodes.contains(&other.node_id) && !other.unconnected_nodes.contains(&one.node_id)
}

/// Reports each running node to which other nodes cannot connect. Skips nodes that the observer itself could not reach,
/// which are reported already.
pub(super) fn problems(cluster: &Cluster) -> Vec<Problem> {
    let is_settled = |node: &&NodeStatus| node.uptime_ms >= MIN_UPTIME_MS && !node.draining;
    let problem = |to: &NodeStatus| {
        let from = cluster.up.values().copied().filter(is_settled);
        let from =
            Vec::from_iter(from.filter(|one| one.unconnected_nodes.contains(&to.node_id)).map(|one| one.node_id));
        (!from.is_empty()).then(|| Problem {
            kind: ProblemKind::LinkDown,
            message: format!("{} cannot connect to node {}", list("node", &from), to.node_id),
            fix: format!("repair the network between the nodes and {}", to.grpc_address),
        })
    };
    cluster.observed.nodes.iter().filter(|node| node.error.is_empty()).filter(is_settled).filter_map(problem).collect()
}

/// Whether the voters in `left` can elect a leader: one of them must be linked to enough of the others to form a
/// majority of the group.
pub(super) fn can_elect(cluster: &Cluster, group: &Group, left: &BTreeSet<u64>) -> bool {
    let linked = |one: &u64| left.iter().filter(|other| are_linked(cluster.up[one], cluster.up[*other])).count();
    left.iter().any(|one| group.is_majority(linked(one)))
}

/// How many more of its voters the group may lose, whichever they are. `None` if it cannot elect a leader now.
pub(super) fn tolerance(cluster: &Cluster, group: &Group) -> Option<usize> {
    let running = &group.running;
    let spare = running.len().checked_sub(group.voters.len() / 2 + 1)?;
    if running.iter().all(|one| running.iter().all(|other| are_linked(cluster.up[one], cluster.up[other]))) {
        return Some(spare);
    }
    // The sets of voters that can be left after each number of losses.
    let mut cases = BTreeSet::from([running.clone()]);
    for losses in 0..=spare {
        if !cases.iter().all(|left| can_elect(cluster, group, left)) {
            return losses.checked_sub(1);
        }
        cases = cases.iter().flat_map(|left| left.iter().map(move |lost| left - &BTreeSet::from([*lost]))).collect();
    }
    Some(spare)
}
