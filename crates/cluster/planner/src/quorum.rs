//! Whether a group can commit without some of its voters.
//!
//! Heartbeats do not show that: a follower still answers them while it waits for a snapshot or has no space for
//! entries.

use std::collections::{BTreeMap, BTreeSet};

use drover_types::{GroupId, NodeId};
use drover_wire::proto::v1;
use drover_wire::proto::v1::replica_status::Role;

/// A follower that has not responded to its leader for this long does not count towards a majority.
pub(crate) const MAX_FOLLOWER_SILENCE_MS: u64 = 5_000;
/// The same limit as in a node's readiness check.
const MAX_LAG_ENTRIES: u64 = 1_000;

/// What one poll of the nodes shows about a group's ability to commit.
#[derive(Debug, Clone, Default)]
pub struct Quorum {
    group: GroupId,
    has_leader: bool,
    /// By node, for each replica that was reported.
    standings: BTreeMap<NodeId, Standing>,
    /// The nodes among them whose disk is not full.
    with_space: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// It appends new entries as they come.
    Appends,
    /// It appends new entries, but its disk is full. Client writes need a majority with free space.
    Full,
    /// It cannot append. The reason completes the sentence "node 3 ...".
    Cannot(&'static str),
}

impl Quorum {
    /// Evaluates the statuses of the group's nodes.
    pub fn of(group: GroupId, nodes: &[v1::NodeStatus]) -> Self {
        let replicas = nodes.iter().flat_map(|node| node.replicas.iter().map(move |replica| (node, replica)));
        Self::of_reports(group, replicas.filter(|(_, replica)| replica.group_id == group.0))
    }

    pub(crate) fn of_reports<'a>(
        group: GroupId,
        reports: impl Iterator<Item = (&'a v1::NodeStatus, &'a v1::ReplicaStatus)> + Clone,
    ) -> Self {
        let leaders = reports.clone().filter(|(_, replica)| replica.role() == Role::Leader);
        let Some(leader) = leaders.max_by_key(|(_, replica)| replica.term) else {
            return Self { group, ..Self::default() };
        };
        let with_space =
            reports.clone().filter(|(node, _)| !node.disk_full).map(|(node, _)| NodeId(node.node_id)).collect();
        let standings = reports.map(|report| (NodeId(report.0.node_id), standing(report, leader))).collect();
        Self { group, has_leader: true, standings, with_space }
    }

    /// Checks that a majority of `voters` can commit while the nodes `absent` take no part.
    ///
    /// # Errors
    /// Names a voter that would be needed, and why it cannot help.
    pub fn check_absence(&self, voters: &[NodeId], absent: &[NodeId]) -> Result<(), String> {
        let present: Vec<NodeId> = voters.iter().copied().filter(|node| !absent.contains(node)).collect();
        // Require free space only if a majority has it now, lagging voters included, because the ports then accept
        // writes.
        let needs_space = 2 * voters.iter().filter(|node| self.with_space.contains(node)).count() > voters.len();
        self.check(&present, voters.len(), needs_space, if absent.len() > 1 { "them" } else { "it" })
    }

    /// Checks that the other `voters` can commit once `removed` is no longer one of them.
    pub(crate) fn check_removal(&self, voters: &[NodeId], removed: NodeId) -> Result<(), String> {
        let rest: Vec<NodeId> = voters.iter().copied().filter(|node| *node != removed).collect();
        // If writes are refused already, full voters count. Moving replicas off them is how the group gets space again.
        let appending = voters.iter().filter(|node| self.standings.get(node) == Some(&Standing::Appends)).count();
        self.check(&rest, rest.len(), 2 * appending > voters.len(), "it")
            .map_err(|why| format!("the replica on node {removed} stays, because {why}"))
    }

    /// Checks that the nodes in `left` that can append form a majority of `size` voters.
    fn check(&self, left: &[NodeId], size: usize, needs_space: bool, missing: &str) -> Result<(), String> {
        if !self.has_leader {
            return Err(format!("group {} has no leader", self.group));
        }
        let standing = |node: &NodeId| self.standings.get(node).copied().unwrap_or(Standing::Cannot("does not answer"));
        let obstacle = |node: &NodeId| match standing(node) {
            Standing::Full if needs_space => Some(format!(": node {node} has a full disk")),
            Standing::Cannot(why) => Some(format!(": node {node} {why}")),
            Standing::Appends | Standing::Full => None,
        };
        let obstacles: Vec<String> = left.iter().filter_map(obstacle).collect();
        if 2 * (left.len() - obstacles.len()) > size {
            return Ok(());
        }
        let why =
            obstacles.into_iter().next().unwrap_or_else(|| format!(": {} of {size} voters would run", left.len()));
        Err(format!("group {} has no majority without {missing}{why}", self.group))
    }
}

type Report<'a> = (&'a v1::NodeStatus, &'a v1::ReplicaStatus);

fn standing((node, replica): Report, (leader_node, leader): Report) -> Standing {
    let id = node.node_id;
    let follows = matches!(replica.role(), Role::Follower | Role::Learner)
        && replica.term == leader.term
        && leader.follower_silence_ms.get(&id).is_none_or(|ms| *ms < MAX_FOLLOWER_SILENCE_MS);
    // A follower that is behind the start of the leader's log needs a snapshot, however small its lag.
    let max_lag = MAX_LAG_ENTRIES.min(leader.last_log_index.saturating_sub(leader.purged_index));
    let is_caught_up = leader.follower_lag.get(&id).is_some_and(|lag| *lag <= max_lag)
        && !leader_node.snapshots.iter().any(|one| (one.group_id, one.to_node) == (leader.group_id, id));
    let is_follower = id != leader_node.node_id;
    match node {
        _ if node.draining => Standing::Cannot("is shutting down"),
        _ if node.disk_stalled => Standing::Cannot("has a stalled disk"),
        _ if is_follower && !follows => Standing::Cannot("does not follow the leader"),
        // A follower refuses entries once half of its reserve is used.
        _ if is_follower && node.disk_full && node.disk_free_bytes <= node.disk_reserve_bytes / 2 => {
            Standing::Cannot("has a full disk")
        }
        _ if is_follower && !is_caught_up => Standing::Cannot("is still catching up"),
        _ if node.disk_full => Standing::Full,
        _ => Standing::Appends,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    /// Node 1 leads group 2.
    fn observe(edit: fn(&mut [v1::NodeStatus])) -> Quorum {
        let mut nodes = VOTERS.map(|NodeId(node_id)| {
            let mut replica = v1::ReplicaStatus { group_id: 2, term: 5, last_log_index: 9_000, ..Default::default() };
            replica.set_role(if node_id == 1 { Role::Leader } else { Role::Follower });
            replica.follower_lag = [(2, 3), (3, 3)].into();
            let disk_free_bytes = 90;
            let disk_reserve_bytes = 100;
            v1::NodeStatus {
                node_id,
                disk_free_bytes,
                disk_reserve_bytes,
                replicas: vec![replica],
                ..Default::default()
            }
        });
        edit(&mut nodes);
        Quorum::of(GroupId(2), &nodes)
    }

    #[test]
    fn a_voter_is_needed_while_another_only_answers_heartbeats() {
        type Change = fn(&mut [v1::NodeStatus]);
        let table: [(Change, &str); 7] = [
            (|nodes| _ = nodes[0].replicas[0].follower_lag.insert(3, 5_000), "is still catching up"),
            (|nodes| _ = nodes[0].replicas[0].follower_lag.remove(&3), "is still catching up"),
            (
                |nodes| nodes[0].snapshots.push(v1::SnapshotProgress { group_id: 2, to_node: 3, ..Default::default() }),
                "is still catching up",
            ),
            (|nodes| nodes[2].disk_full = true, "has a full disk"),
            (|nodes| nodes[2].disk_stalled = true, "has a stalled disk"),
            (|nodes| nodes[2].replicas[0].term = 4, "does not follow the leader"),
            (|nodes| nodes[2].replicas.clear(), "does not answer"),
        ];
        for (edit, why) in table {
            let quorum = observe(edit);
            for refusal in [quorum.check_removal(&VOTERS, NodeId(2)), quorum.check_absence(&VOTERS, &[NodeId(2)])] {
                assert!(refusal.unwrap_err().ends_with(&format!("node 3 {why}")), "{why}");
            }
            assert_eq!(quorum.check_removal(&VOTERS, NodeId(3)), Ok(()), "{why}");
        }
    }

    #[test]
    fn an_absent_voter_still_counts_towards_the_size_of_a_majority() {
        let quorum = observe(|_| {});
        assert_eq!(quorum.check_removal(&VOTERS[..2], NodeId(2)), Ok(()));
        assert!(quorum.check_absence(&VOTERS[..2], &[NodeId(2)]).is_err());
    }

    #[test]
    fn a_group_whose_disks_are_all_full_may_change_while_they_accept_entries() {
        let full = observe(|nodes| nodes.iter_mut().for_each(|node| node.disk_full = true));
        assert_eq!(full.check_removal(&VOTERS, NodeId(2)), Ok(()));
        let exhausted = observe(|nodes| {
            nodes.iter_mut().for_each(|one| {
                one.disk_full = true;
                one.disk_free_bytes = 9;
            })
        });
        assert!(exhausted.check_removal(&VOTERS, NodeId(2)).is_err());
    }
}
