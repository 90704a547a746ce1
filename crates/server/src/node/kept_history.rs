//! Tells a group's leader which history its keyspaces, their holds and the feeds keep
//! (`docs/internals/design/0032-kept-history.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use drover_catalog::keyspace::{KeyspaceRecord, Registry};
use drover_coordinator::Coordinator;
use drover_coordinator::keyspace::Layout;
use drover_datadir::disk::DiskState;
use drover_guards::{self as guards, Guard};
use drover_mvcc::KeptHistory;
use drover_raftgroup::{HistorySource, SharedTimestamps};
use drover_types::{Error, GroupId, Interval, NodeId, Reason};
use futures::FutureExt;
use parking_lot::Mutex;

/// The nodes that have no space for kept history.
#[derive(Default)]
pub struct ShortOfSpace(Mutex<BTreeSet<NodeId>>);

impl ShortOfSpace {
    /// Takes the disks of all nodes that are up.
    pub fn observe(&self, mut disks: BTreeMap<NodeId, DiskState>) {
        disks.retain(|_, disk| is_short(disk));
        *self.0.lock() = disks.into_keys().collect();
    }
}

/// History goes well before the disk is full, because freeing it takes time and space that grow with the data.
fn is_short(disk: &DiskState) -> bool {
    disk.full || disk.free_bytes.saturating_sub(disk.reserve_bytes) < disk.reserve_bytes.max(disk.used_bytes / 4)
}

/// The source for one group.
pub fn source(
    group: GroupId,
    coordinator: Arc<Coordinator>,
    timestamps: SharedTimestamps,
    short: Arc<ShortOfSpace>,
) -> HistorySource {
    let coordinator = Arc::downgrade(&coordinator);
    let source = Arc::new(Source { group, coordinator, timestamps, short, was_short: AtomicBool::new(false) });
    Arc::new(move |deadline| Arc::clone(&source).wanted(deadline).boxed())
}

struct Source {
    group: GroupId,
    /// It owns the group, which owns this. A cycle would leave the log open when the node stops.
    coordinator: Weak<Coordinator>,
    timestamps: SharedTimestamps,
    short: Arc<ShortOfSpace>,
    was_short: AtomicBool,
}

impl Source {
    async fn wanted(self: Arc<Self>, deadline: Instant) -> Result<KeptHistory, Error> {
        let coordinator =
            self.coordinator.upgrade().ok_or_else(|| Error::definite(Reason::ShuttingDown, "this node is stopping"))?;
        let mut wanted = self.of_keyspaces(&coordinator, deadline).await?;
        // No safe point passes the floor, so a feed that keeps up needs no item.
        let (floor, mut feeds) = coordinator.read_feeds(deadline).await?;
        feeds.retain(|feed| feed.broken.is_none() && feed.at < floor);
        if feeds.is_empty() || self.lacks_space(&coordinator) {
            return Ok(wanted);
        }
        // An adoption holds the floor below every feed of its keys, so the side that receives writes is enough.
        let routes = coordinator.confirmed_routes(deadline).await?;
        for feed in feeds {
            // This fails if the feed's keys are gone, which breaks it.
            let spans = Layout::new(&routes, feed.keyspace).and_then(|layout| layout.spans(&feed.keys));
            for span in spans.unwrap_or_default() {
                wanted.extend(wanted.pieces(&span.stored(), feed.at));
            }
        }
        Ok(wanted)
    }

    async fn of_keyspaces(&self, coordinator: &Coordinator, deadline: Instant) -> Result<KeptHistory, Error> {
        let (registry, records) = coordinator.read_keyspaces(deadline).await?;
        let mut wanted = KeptHistory::default();
        if records.is_empty() {
            return Ok(wanted);
        }
        let has_own = records.iter().filter_map(|it| it.keyspace.served.as_ref()).any(|served| served.has_own_history);
        if has_own && !self.lacks_space(coordinator) {
            let now = self.timestamps.timestamps(1, deadline).await?.physical();
            wanted.extend(records.iter().filter_map(|record| record.own_history(&registry, now)));
        }
        // A hold is a promise, so it stays even if space is short.
        let (_, holds) = coordinator.read_holds(u32::MAX, deadline).await?;
        for hold in holds.iter().filter(|_| guards::on(Guard::HeldKeyspacesKept)) {
            let named = records.iter().filter(|record| hold.keyspaces.contains(&record.keyspace.name));
            for keys in named.flat_map(|record| held_keys(record, &registry)) {
                wanted.extend(wanted.pieces(&keys, hold.at));
            }
        }
        Ok(wanted)
    }

    fn lacks_space(&self, coordinator: &Coordinator) -> bool {
        let members = coordinator.dispatcher().directory().members(self.group);
        let short = members.iter().find(|node| self.short.0.lock().contains(node));
        let was_short = self.was_short.swap(short.is_some(), Ordering::Relaxed);
        if let Some(node) = short.filter(|_| !was_short) {
            let group = self.group;
            tracing::info!(%group, %node, "space is short; etcd's history is kept only for storage.gc_retention_ms, as is that of feeds");
        }
        short.is_some()
    }
}

/// The route keys that a hold of a keyspace keeps. They include the key that equals its prefix: that one stays in
/// `default`, but every read of the whole forwarded prefix starts with it.
fn held_keys(record: &KeyspaceRecord, registry: &Registry) -> impl Iterator<Item = Interval> {
    record.primary(registry).into_iter().chain(record.keyspace.prefix.clone().map(Interval::point))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_short_before_the_disk_is_full_and_earlier_for_more_data() {
        for (free, used_bytes, expected) in [(200, 0, false), (199, 0, true), (350, 1_000, false), (349, 1_000, true)] {
            assert_eq!(is_short(&DiskState { used_bytes, ..DiskState::after(None, free, 100) }), expected, "{free}");
        }
    }
}
