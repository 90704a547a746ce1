//! Polls the disks of the other nodes, so that the front refuses a protocol's producers before a majority stops
//! accepting entries, and leaders give up kept history before that.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_datadir::disk::DiskState;
use drover_types::NodeId;
use drover_wire::proto::v1;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::node::kept_history::ShortOfSpace;
use crate::status::Nodes;

/// The shortest and the longest time between two polls of the peers' disks.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(250);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The polls are frequent enough for a disk that fills at this rate.
const FILL_BYTES_PER_MS: u64 = 128 << 10;
/// A peer counts as down once it has not responded for this long.
const DOWN_AFTER: Duration = Duration::from_secs(5);

/// Never returns.
pub(super) async fn follow(nodes: &Nodes, short: &ShortOfSpace, mut disk: watch::Receiver<DiskState>) {
    let view = nodes.view();
    let mut peers = Peers::default();
    loop {
        view.front.set_peer_disks(view.node, peers.disks.clone());
        let own = *disk.borrow();
        short.observe(peers.disks.clone().into_iter().chain([(view.node, own)]).collect());
        // The replicas of a group usually fill together.
        let filled = disk.wait_for(|state| state.full && !own.full);
        drop(tokio::time::timeout(peers.poll_interval(own), filled).await);
        let others: Vec<NodeId> = nodes.others().into_keys().collect();
        // A node that this one cannot reach still receives its forwarded writes.
        let statuses = match peers.disks.len() < others.len() && peers.is_any_full(own) {
            true => nodes.statuses_with_fallback(&others).await,
            false => nodes.statuses(&others).await,
        };
        peers.observe(&statuses, Instant::now());
    }
}

/// The last known disks of the peers that are up.
#[derive(Default)]
struct Peers {
    disks: BTreeMap<NodeId, DiskState>,
    silent_since: BTreeMap<NodeId, Instant>,
    has_polled: bool,
}

impl Peers {
    fn observe(&mut self, statuses: &[v1::NodeStatus], now: Instant) {
        let before = std::mem::replace(self, Self { has_polled: true, ..Self::default() });
        for status in statuses {
            let node = NodeId(status.node_id);
            let known = before.disks.get(&node).copied();
            if status.error.is_empty() {
                let state = DiskState::after(known, status.disk_free_bytes, status.disk_reserve_bytes);
                self.disks
                    .insert(node, DiskState { full: status.disk_full, used_bytes: status.disk_used_bytes, ..state });
                continue;
            }
            let since = *self.silent_since.entry(node).or_insert(*before.silent_since.get(&node).unwrap_or(&now));
            self.disks.extend(known.filter(|_| now - since < DOWN_AFTER).map(|known| (node, known)));
        }
    }

    fn is_any_full(&self, own: DiskState) -> bool {
        own.full || self.disks.values().any(|state| state.full)
    }

    fn poll_interval(&self, own: DiskState) -> Duration {
        let spare =
            |state: &DiskState| if state.full { 0 } else { state.free_bytes.saturating_sub(state.reserve_bytes) };
        let least = if self.has_polled { self.disks.values().map(spare).fold(spare(&own), u64::min) } else { 0 };
        Duration::from_millis(least / FILL_BYTES_PER_MS).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_peer_is_polled_often_and_stays_full_until_it_counts_as_down() {
        let mut peers = Peers::default();
        let start = Instant::now();
        let own = DiskState::after(None, 1 << 40, 100);
        let full = v1::NodeStatus { node_id: 2, disk_full: true, disk_free_bytes: 110, ..Default::default() };
        let silent = v1::NodeStatus { node_id: 2, error: "no response".to_owned(), ..Default::default() };
        for (seconds, status, is_full) in
            [(0, &full, true), (9, &silent, true), (13, &silent, true), (14, &silent, false)]
        {
            peers.observe(std::slice::from_ref(status), start + Duration::from_secs(seconds));
            let interval = if is_full { MIN_POLL_INTERVAL } else { MAX_POLL_INTERVAL };
            assert_eq!((peers.is_any_full(own), peers.poll_interval(own)), (is_full, interval), "after {seconds} s");
        }
    }
}
