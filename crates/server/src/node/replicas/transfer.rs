//! Transfers leadership to other nodes when this node is shutting down or its disk is full.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_raftgroup::Group;
use drover_types::NodeId;
use openraft::async_runtime::WatchReceiver;

use super::Replicas;

/// The nodes eligible for a leadership transfer.
#[derive(Debug, Clone, Copy)]
pub enum Successors<'a> {
    /// Nodes that are not shutting down.
    Staying(&'a BTreeSet<NodeId>),
    /// Nodes with free disk space, provided they form a majority. Otherwise the new leader would accept writes until
    /// the full followers refuse entries, and then could not even serve reads.
    WithSpace(&'a BTreeSet<NodeId>),
}

impl Successors<'_> {
    fn among(self, me: NodeId, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let others = voters.iter().copied().filter(|node| *node != me);
        match self {
            Successors::Staying(staying) => others.filter(|node| staying.contains(node)).collect(),
            Successors::WithSpace(with_space) => {
                let with_space: BTreeSet<NodeId> = others.filter(|node| with_space.contains(node)).collect();
                if with_space.len() > voters.len() / 2 { with_space } else { BTreeSet::new() }
            }
        }
    }
}

impl Replicas {
    /// The groups that this node leads.
    pub(super) fn led(&self) -> impl Iterator<Item = Arc<Group>> {
        self.parts.directory.all_running().map(|(_, group)| group).filter(|group| group.is_leader())
    }

    /// Whether this node leads a group.
    pub fn leads(&self) -> bool {
        self.led().next().is_some()
    }

    /// Transfers each group that this node leads to the most up-to-date eligible follower that is not shutting down. If
    /// the target goes away, tries the next one. Returns immediately if there is no candidate; once this node is gone,
    /// the group elects a leader or becomes unavailable.
    pub async fn transfer_leadership(&self, wanted: Successors<'_>, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        futures::future::join_all(self.led().map(|group| self.transfer_group(group, wanted, deadline))).await;
    }

    pub(super) async fn transfer_group(&self, group: Arc<Group>, wanted: Successors<'_>, deadline: Instant) {
        let id = group.id();
        let mut tried = BTreeSet::new();
        while group.is_leader() {
            let Some(to) = self.successor(&group, wanted, &tried) else {
                // Raft's metrics show a leader change before `is_leader` does.
                let leads = group.raft().metrics().borrow_watched().replication.is_some();
                // A node with a full disk asks again every few seconds, and its log may be on that disk.
                if leads && matches!(wanted, Successors::Staying(_)) {
                    tracing::info!(group = %id, "no successor is available for leadership transfer");
                }
                return;
            };
            tried.insert(to);
            tokio::select! {
                biased;
                transferred = group.transfer_leadership(to, deadline) => match transferred {
                    Ok(_) => return tracing::info!(group = %id, %to, "leadership transferred"),
                    Err(error) => tracing::info!(group = %id, %to, %error, "leadership transfer failed"),
                },
                () = self.parts.peers.gone(to) => {
                    tracing::info!(group = %id, %to, "leadership transfer failed: the target is leaving");
                }
            }
        }
    }

    fn successor(&self, group: &Group, wanted: Successors<'_>, tried: &BTreeSet<NodeId>) -> Option<NodeId> {
        let metrics = group.raft().metrics().borrow_watched().clone();
        let voters: BTreeSet<NodeId> = metrics.membership_config.membership().voter_ids().map(NodeId).collect();
        let peers = &self.parts.peers;
        let mut candidates = wanted.among(self.node, &voters);
        candidates.retain(|node| !tried.contains(node) && peers.is_connected(*node) && !peers.is_leaving(*node));
        let mut progress: Vec<_> = metrics.replication?.into_iter().collect();
        progress.retain(|(node, _)| candidates.contains(&NodeId(*node)));
        // Each group breaks a tie differently, so that one node does not inherit them all.
        let first = (group.id().0 as usize).checked_rem(progress.len())?;
        progress.rotate_left(first);
        progress.into_iter().max_by_key(|(_, matched)| matched.map(|log_id| log_id.index)).map(|(node, _)| NodeId(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_leader_transfers_only_if_a_majority_has_space() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        let me = NodeId(1);
        // Voters, nodes with space, expected candidates.
        let table: &[(&[u64], &[u64], &[u64])] = &[
            (&[1, 2, 3], &[2, 3], &[2, 3]),
            (&[1, 2, 3], &[3], &[]),
            (&[1, 2, 3], &[], &[]),
            (&[1, 2, 3], &[3, 4, 5], &[]),
            (&[1, 2, 3, 4, 5], &[2, 3, 5], &[2, 3, 5]),
            (&[1, 2], &[2], &[]),
            (&[2, 3, 4], &[2, 3], &[2, 3]),
        ];
        for (voters, with_space, expect) in table {
            let among = Successors::WithSpace(&nodes(with_space)).among(me, &nodes(voters));
            assert_eq!(among, nodes(expect), "{voters:?} {with_space:?}");
        }
    }

    #[test]
    fn a_stopping_leader_transfers_only_to_voters_that_keep_running() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        // Voters, nodes that keep running, expected candidates.
        let table: &[(&[u64], &[u64], &[u64])] = &[
            (&[1, 2, 3], &[2, 3], &[2, 3]),
            (&[1, 2, 3], &[3], &[3]),
            (&[1, 2, 3], &[], &[]),
            (&[1, 2, 3], &[1, 4, 5], &[]),
            (&[1], &[2, 3], &[]),
        ];
        for (voters, staying, expect) in table {
            let among = Successors::Staying(&nodes(staying)).among(NodeId(1), &nodes(voters));
            assert_eq!(among, nodes(expect), "{voters:?} {staying:?}");
        }
    }
}
