//! Tells the replicas which nodes are away, so that they keep their logs for them until `dead_after`, and whether the
//! node has the disk space and the memory for that. Also tells their watches how much disk space is spare.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use drover_catalog::{Policy, PolicySetting};
use drover_raftgroup::Presence;
use drover_seams::blocking;
use drover_types::NodeId;

use super::Replicas;
use crate::services::balance::read_policy;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CATALOG_TIMEOUT: Duration = Duration::from_secs(2);
/// Logs grow for an absent node only while this node's data divided by this is free. A snapshot may use that space.
const SPARE_DIVISOR: u64 = 8;

impl Replicas {
    /// Runs until it is dropped.
    pub async fn follow_absences(self: Arc<Self>) {
        let mut away_since = BTreeMap::<NodeId, Instant>::new();
        let mut policy = Policy::default();
        loop {
            let peers = &self.parts.peers;
            let disk = *self.disk.borrow();
            let (connected, away): (BTreeSet<_>, BTreeSet<_>) =
                peers.nodes().into_iter().partition(|node| peers.is_connected(*node));
            away_since.retain(|node, _| away.contains(node));
            let dead_after = policy.duration(PolicySetting::DeadAfter);
            let is_dead = |node: &NodeId| away_since.entry(*node).or_insert_with(Instant::now).elapsed() > dead_after;
            let dead: BTreeSet<_> = away.iter().copied().filter(is_dead).collect();
            let is_waiting = dead.len() < away.len() && !self.has_short_log;
            // To reclaim its files, the log may copy all entries that it keeps, and a failed copy stops the node.
            let log_bytes: u64 = blocking::here(|| self.parts.log.files()).iter().map(|file| file.bytes as u64).sum();
            // A second reserve leaves time to purge the logs.
            let needed = disk.reserve_bytes.saturating_add(log_bytes);
            let may_grow =
                !self.has_short_log && disk.has_space(needed.saturating_add(disk.used_bytes / SPARE_DIVISOR));
            *self.options.presence.lock() = may_grow.then_some(Presence { connected, dead });
            self.options.is_out_of_log_space.store(!disk.has_space(needed), Ordering::Relaxed);
            self.options.watch.set_spare_disk(disk.free_bytes, disk.reserve_bytes.saturating_add(needed));
            let max_entries = self.parts.log.entries_per_group_within(self.log_index_bytes);
            self.options.max_held_entries.store(max_entries, Ordering::Relaxed);
            tokio::time::sleep(POLL_INTERVAL).await;
            if is_waiting {
                // While the catalog is unavailable, the last known policy applies.
                let read = read_policy(&self.parts.nodes.view().front, Instant::now() + CATALOG_TIMEOUT).await;
                policy = read.unwrap_or(policy);
            }
        }
    }
}
