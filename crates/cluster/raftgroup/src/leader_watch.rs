//! Tells a replica when it starts or stops leading, and stays asleep while entries are replicated.
//!
//! openraft's `on_leader_change` watches the full metrics, which change several times for each entry. The server metrics
//! are stable on a leader, but change with every message on a follower. A follower therefore watches only its vote.

use drover_rafttypes::TypeConfig;
use drover_types::NodeId;
use openraft::async_runtime::WatchReceiver;
use openraft::impls::leader_id_std::LeaderId;
use openraft::metrics::RaftServerMetrics;
use openraft::raft::VoteProgress;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::vote::RaftLeaderId;

use crate::group::GroupRaft;

/// Observes one replica's role. It does not keep Raft running.
pub struct LeaderWatch {
    node: NodeId,
    vote: VoteProgress<TypeConfig>,
    metrics: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
}

impl LeaderWatch {
    /// Observes `raft`, which runs on `node`.
    pub fn new(node: NodeId, raft: &GroupRaft) -> Self {
        Self { node, vote: raft.watch_vote_progress(), metrics: raft.server_metrics() }
    }

    /// Waits until the replica leads. Returns `None` once Raft has stopped.
    pub async fn elected(&mut self) -> Option<LeaderId<u64, u64>> {
        loop {
            if let Some(leader) = self.current() {
                return Some(leader);
            }
            // Raft publishes a vote before the metrics that show it.
            match self.vote.get().is_some_and(|vote| *vote.leader_id.node_id() == self.node.0) {
                true => self.metrics.changed().await.ok()?,
                false => self.vote.changed().await.ok()?,
            }
        }
    }

    /// Waits until the replica no longer leads as `leader`. Returns false if Raft has exited without reporting that.
    pub async fn deposed(&mut self, leader: LeaderId<u64, u64>) -> bool {
        while self.current() == Some(leader) {
            if self.metrics.changed().await.is_err() {
                return false;
            }
        }
        true
    }

    fn current(&mut self) -> Option<LeaderId<u64, u64>> {
        let metrics = self.metrics.borrow_and_update();
        let leader = metrics.vote.leader_id;
        // A leader that steps down keeps its committed vote.
        (metrics.state.is_leader() && metrics.vote.committed && *leader.node_id() == self.node.0).then_some(leader)
    }
}
