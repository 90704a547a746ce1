//! Gives up the leaderships of a node to which the other voters cannot connect.
//!
//! Heartbeats and their responses use the leader's outbound connections, so Raft notices nothing. But the other nodes
//! forward requests over their own connections to the leader, so they cannot serve their clients.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_raftgroup::Group;
use drover_report::health::are_linked;
use drover_types::NodeId;
use drover_wire::proto::v1::NodeStatus;

use super::{Replicas, Successors};
use crate::status::leads_majority;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The node cannot learn that a transfer has succeeded, so each takes this long.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

impl Replicas {
    /// Runs until it is dropped.
    pub async fn yield_if_unreachable(self: Arc<Self>) {
        let peers = &self.parts.peers;
        let mut before = BTreeSet::new();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let is_one_way = |node: &NodeId| peers.is_connected(*node) && peers.inbound_age(*node).is_none();
            let one_way: BTreeSet<NodeId> = peers.nodes().into_iter().filter(is_one_way).collect();
            // Require two polls in a row. The two directions never connect at the same instant, so a new link is
            // briefly one-way.
            let blocked = &one_way & &before;
            before = one_way;
            if blocked.is_empty() {
                continue;
            }
            let reaches = |node: NodeId| node == self.node || (peers.is_connected(node) && !blocked.contains(&node));
            let groups = Vec::from_iter(self.led().filter(|group| leads_majority(group) && !group.is_quorum(reaches)));
            if !groups.is_empty() {
                let statuses = self.parts.nodes.all().await;
                futures::future::join_all(groups.into_iter().map(|group| self.yield_group(group, &statuses))).await;
            }
        }
    }

    /// Transfers leadership to a voter that has links with a majority. If there is none, this node stays leader,
    /// because it can still serve its own clients.
    async fn yield_group(&self, group: Arc<Group>, statuses: &[NodeStatus]) {
        let up = || statuses.iter().filter(|one| one.error.is_empty());
        let is_linked =
            |one: &NodeStatus, to: NodeId| up().any(|other| other.node_id == to.0 && are_linked(one, other));
        let successors = up().filter(|one| one.node_id != self.node.0 && group.is_quorum(|to| is_linked(one, to)));
        let successors: BTreeSet<NodeId> = successors.map(|one| NodeId(one.node_id)).collect();
        if !successors.is_empty() {
            tracing::warn!(group = %group.id(), "most voters cannot connect to this node, so it gives up the leadership");
            self.transfer_group(group, Successors::Staying(&successors), Instant::now() + TRANSFER_TIMEOUT).await;
        }
    }
}
