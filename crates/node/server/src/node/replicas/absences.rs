//! Tells the replicas which nodes are away, so that they keep their logs for them until `dead_after`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::{Policy, PolicySetting};
use drover_raftgroup::Presence;
use drover_seams::blocking;
use drover_types::NodeId;

use super::Replicas;
use crate::services::balance::read_policy;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CATALOG_TIMEOUT: Duration = Duration::from_secs(2);
/// Logs grow only while the node's data divided by this is free, and a second reserve. That leaves time to purge them.
const SPARE_DIVISOR: u64 = 8;

impl Replicas {
    /// Runs until it is dropped.
    pub(super) async fn follow_absences(self: Arc<Self>) {
        let (mut away_since, mut policy) = (BTreeMap::<NodeId, Instant>::new(), Policy::default());
        loop {
            let (peers, disk) = (&self.parts.peers, *self.disk.borrow());
            let (connected, away): (BTreeSet<_>, BTreeSet<_>) =
                peers.nodes().into_iter().partition(|node| peers.is_connected(*node));
            away_since.retain(|node, _| away.contains(node));
            let dead_after = policy.duration(PolicySetting::DeadAfter);
            let is_dead = |node: &NodeId| away_since.entry(*node).or_insert_with(Instant::now).elapsed() > dead_after;
            let dead: BTreeSet<_> = away.iter().copied().filter(is_dead).collect();
            let is_waiting = dead.len() < away.len();
            // To reclaim its files, the log may copy all entries that it keeps, and a failed copy stops the node.
            let log_bytes: u64 = blocking::here(|| self.parts.log.files()).iter().map(|file| file.bytes as u64).sum();
            let spare = disk.reserve_bytes.saturating_add(disk.used_bytes / SPARE_DIVISOR);
            let has_space = disk.has_space(spare.saturating_add(log_bytes));
            *self.options.presence.lock() = has_space.then_some(Presence { connected, dead });
            tokio::time::sleep(POLL_INTERVAL).await;
            if is_waiting {
                // While the catalog is unavailable, the last known policy applies.
                let read = read_policy(&self.parts.nodes.view().front, Instant::now() + CATALOG_TIMEOUT).await;
                policy = read.unwrap_or(policy);
            }
        }
    }
}
