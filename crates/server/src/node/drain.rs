//! Hands a node's work to its peers before it stops.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use drover_catalog::CatalogRow;
use drover_kit::socket::Listener;
use drover_types::NodeId;
use drover_wire::CatalogPart;
use drover_wire::proto::v1;
use futures::future::join_all;

use super::Node;
use super::health::set_health;
use super::replicas::Successors;
use crate::services::balance::read_policy;

/// Timeout for notifying peers of the shutdown and learning which of them keep running.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for leadership transfer, after which the drain proceeds anyway.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a stopping node waits to learn which nodes an operator has drained.
const CATALOG_TIMEOUT: Duration = Duration::from_millis(250);
/// How long the transfers to `leader_zones` may take in all, after which any successor will do.
const ZONES_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// The nodes that an operator has drained or is decommissioning. Without the catalog, any successor will do.
    async fn drained_nodes(&self) -> BTreeSet<NodeId> {
        if !self.replicas.leads() {
            return BTreeSet::new();
        }
        let deadline = Instant::now() + CATALOG_TIMEOUT;
        let rows = self.peers.front.coordinator().catalog_rows(CatalogPart::Nodes, u32::MAX, deadline).await;
        let drained = |row| match row {
            CatalogRow::Node(node) if node.draining => Some(node.id),
            CatalogRow::Decommission(id) => Some(id),
            _ => None,
        };
        rows.into_iter().flatten().filter_map(drained).collect()
    }

    /// For each of the policy's `leader_zones` in order, its nodes that answer and have a working disk.
    async fn preferred_nodes(&self) -> Vec<BTreeSet<NodeId>> {
        if !self.replicas.leads() {
            return Vec::new();
        }
        let read = read_policy(&self.peers.front, Instant::now() + CATALOG_TIMEOUT).await;
        let zones = read.map(|policy| policy.leader_zones).unwrap_or_default();
        let statuses = if zones.is_empty() { Vec::new() } else { self.status.nodes.all().await };
        let is_fit = |node: &&v1::NodeStatus| !node.disk_full && !node.disk_stalled && !node.disk_failing;
        let in_zone = |zone: &String| {
            statuses.iter().filter(is_fit).filter(|node| node.zone == *zone).map(|node| NodeId(node.node_id)).collect()
        };
        zones.iter().map(in_zone).collect()
    }

    /// Transfers leadership, refuses new requests and finishes those in flight. The future is dropped when the drain
    /// times out.
    pub(super) async fn drain(&self) {
        self.status.leaving.cancel();
        set_health(&self.serving.health, false).await;
        join_all(self.serving.listeners.iter().map(Listener::drain)).await;
        let (drained, zones) = tokio::join!(self.drained_nodes(), self.preferred_nodes());
        // If two nodes stop concurrently, at least one learns of the other before it chooses a successor.
        let staying = self.peers.pool.leave((Instant::now() + NOTIFY_TIMEOUT).into()).await;
        let preferred = &staying - &drained;
        let zones_end = Instant::now() + ZONES_TIMEOUT;
        for zone in zones {
            let Some(left) = zones_end.checked_duration_since(Instant::now()) else { break };
            self.replicas.transfer_leadership(Successors::Staying(&(&preferred & &zone)), left).await;
        }
        if !drained.is_empty() {
            self.replicas.transfer_leadership(Successors::Staying(&preferred), TRANSFER_TIMEOUT).await;
        }
        let staying = Successors::Staying(&staying);
        self.replicas.transfer_leadership(staying, TRANSFER_TIMEOUT).await;
        self.peers.front.drain().await;
        // Transfer again: a peer unaware of this shutdown may have transferred leadership here in the meantime.
        self.replicas.transfer_leadership(staying, TRANSFER_TIMEOUT).await;
        self.peers.service.idle().await;
    }
}
