//! The registry of writes in flight. A write is registered before its timestamp is requested. It is removed when this
//! replica has applied its entry, or when it is certain that nothing was or will be proposed.
//!
//! A registry belongs to one leadership and starts empty: a new leader applies the entries of earlier terms before it
//! serves its first read.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use drover_types::{Interval, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// One log entry's worth of registered writes.
#[derive(Debug, Default)]
pub struct Slot {
    /// Raw form of the first operation's commit timestamp; zero while it is unknown.
    first_ts: AtomicU64,
    gone: AtomicBool,
    changed: Notify,
    /// Cancelled by the first read that waits.
    awaited: Option<CancellationToken>,
}

/// A write that a read has to wait for.
#[derive(Debug, Clone)]
pub struct PendingWrite {
    slot: Arc<Slot>,
    /// Position of the operation in its entry.
    offset: u64,
}

impl PendingWrite {
    /// Whether a read at `at` (`None`: latest) need not wait for this write any longer: it is applied, or its
    /// timestamp turned out to be above `at`.
    fn is_resolved(&self, at: Option<Timestamp>) -> bool {
        if self.slot.gone.load(Ordering::SeqCst) {
            return true;
        }
        let first = self.slot.first_ts.load(Ordering::SeqCst);
        first != 0 && at.is_some_and(|at| first.saturating_add(self.offset) > at.raw())
    }

    /// Whether the write is an ingestion's.
    pub(crate) fn is_ingestion(&self) -> bool {
        self.slot.awaited.is_some()
    }

    /// Waits until a read at `at` need not wait for this write any longer.
    pub async fn resolved(&self, at: Option<Timestamp>) {
        loop {
            let changed = self.slot.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if self.is_resolved(at) {
                return;
            }
            if let Some(awaited) = &self.slot.awaited {
                awaited.cancel();
            }
            changed.await;
        }
    }
}

/// Keeps the first write of each log entry: once it is resolved, so are the later ones. A read set with overlapping
/// ranges would otherwise collect each pending key many times.
pub(crate) fn first_per_entry(writes: impl Iterator<Item = PendingWrite>) -> Vec<PendingWrite> {
    let mut firsts: Vec<PendingWrite> = Vec::new();
    for write in writes {
        match firsts.iter_mut().find(|first| Arc::ptr_eq(&first.slot, &write.slot)) {
            Some(first) => first.offset = first.offset.min(write.offset),
            None => firsts.push(write),
        }
    }
    firsts
}

/// The keys that one operation writes, as seen by readers.
#[derive(Debug, Clone)]
pub enum Footprint {
    /// One route key.
    Key(Bytes),
    /// These route keys, all at the same timestamp.
    Keys(Vec<Bytes>),
    /// Every key of an interval.
    Range(Interval),
}

#[derive(Debug, Default)]
struct Inner {
    keys: BTreeMap<Bytes, Vec<PendingWrite>>,
    ranges: Vec<(Interval, PendingWrite)>,
}

impl Inner {
    fn remove_key(&mut self, key: &Bytes, slot: &Arc<Slot>) {
        if let Some(writes) = self.keys.get_mut(key) {
            writes.retain(|write| !Arc::ptr_eq(&write.slot, slot));
            if writes.is_empty() {
                self.keys.remove(key);
            }
        }
    }
}

/// Pending writes of one leadership of one group.
#[derive(Debug, Default)]
pub struct PendingRegistry {
    inner: Mutex<Inner>,
}

/// The registered writes of one entry. They stay registered until [`PendingRegistry::remove`]. Dropping the ticket does
/// not remove them, because a dropped future proves nothing about the log.
#[derive(Debug)]
#[must_use = "pending keys block readers until they are removed"]
pub struct Ticket {
    slot: Arc<Slot>,
    footprints: Vec<Footprint>,
}

impl PendingRegistry {
    /// Registers the writes of one entry, in entry order. The caller must request their timestamps after this call.
    pub fn register(&self, footprints: Vec<Footprint>) -> Ticket {
        self.register_in(Arc::default(), footprints)
    }

    /// Like [`PendingRegistry::register`]. Also returns a token that is cancelled once the writes delay a read.
    pub(crate) fn register_awaited(&self, footprints: Vec<Footprint>) -> (Ticket, CancellationToken) {
        let awaited = CancellationToken::new();
        let slot = Arc::new(Slot { awaited: Some(awaited.clone()), ..Slot::default() });
        (self.register_in(slot, footprints), awaited)
    }

    fn register_in(&self, slot: Arc<Slot>, footprints: Vec<Footprint>) -> Ticket {
        let mut inner = self.inner.lock();
        for (offset, footprint) in (0..).zip(&footprints) {
            let write = PendingWrite { slot: Arc::clone(&slot), offset };
            match footprint {
                Footprint::Key(key) => inner.keys.entry(key.clone()).or_default().push(write),
                Footprint::Keys(keys) => {
                    for key in keys {
                        inner.keys.entry(key.clone()).or_default().push(write.clone());
                    }
                }
                Footprint::Range(interval) => inner.ranges.push((interval.clone(), write)),
            }
        }
        drop(inner);
        Ticket { slot, footprints }
    }

    /// Publishes the timestamps: operation `i` of the entry commits at `first + i`, or later if the oracle has a step.
    pub fn assign(&self, ticket: &Ticket, first: Timestamp) {
        ticket.slot.first_ts.store(first.raw(), Ordering::SeqCst);
        ticket.slot.changed.notify_waiters();
    }

    /// Removes the writes of a ticket: this replica has applied the entry, or nothing was or will be proposed.
    pub fn remove(&self, ticket: Ticket) {
        let mut inner = self.inner.lock();
        let mut had_range = false;
        for footprint in &ticket.footprints {
            match footprint {
                Footprint::Key(key) => inner.remove_key(key, &ticket.slot),
                Footprint::Keys(keys) => keys.iter().for_each(|key| inner.remove_key(key, &ticket.slot)),
                Footprint::Range(_) => had_range = true,
            }
        }
        if had_range {
            inner.ranges.retain(|(_, write)| !Arc::ptr_eq(&write.slot, &ticket.slot));
        }
        drop(inner);
        ticket.slot.gone.store(true, Ordering::SeqCst);
        ticket.slot.changed.notify_waiters();
    }

    /// The writes that are pending right now and that a read of `interval` at `at` (`None`: latest) has to wait for.
    pub fn blocking(&self, interval: &Interval, at: Option<Timestamp>) -> Vec<PendingWrite> {
        let inner = self.inner.lock();
        let ranges = inner.ranges.iter().filter(|(pending, _)| pending.overlaps(interval)).map(|(_, write)| write);
        let bounds =
            (Bound::Included(interval.start()), interval.end().as_key().map_or(Bound::Unbounded, Bound::Excluded));
        let keys = inner.keys.range::<Bytes, _>(bounds).flat_map(|(_, writes)| writes);
        ranges.chain(keys).filter(|write| !write.is_resolved(at)).cloned().collect()
    }

    /// Like [`PendingRegistry::blocking`] for one key, with a lookup instead of a range scan.
    pub fn blocking_key(&self, key: &[u8], at: Option<Timestamp>) -> Vec<PendingWrite> {
        let inner = self.inner.lock();
        let ranges = inner.ranges.iter().filter(|(pending, _)| pending.contains(key)).map(|(_, write)| write);
        let keys = inner.keys.get(key).into_iter().flatten();
        ranges.chain(keys).filter(|write| !write.is_resolved(at)).cloned().collect()
    }

    /// How many keys and ranges are pending.
    pub fn len(&self) -> usize {
        let inner = self.inner.lock();
        inner.keys.len() + inner.ranges.len()
    }

    /// Whether nothing is pending.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use drover_types::End;
    use futures::FutureExt;

    use super::*;

    fn ts(n: u64) -> Timestamp {
        Timestamp::from_raw(n)
    }

    fn key(k: &'static str) -> Footprint {
        Footprint::Key(Bytes::from_static(k.as_bytes()))
    }

    fn range(a: &'static str, b: &'static str) -> Interval {
        Interval::new(a, End::Key(b.into())).unwrap()
    }

    #[test]
    fn overlapping_reads_wait_once_per_entry_for_its_first_write() {
        let registry = PendingRegistry::default();
        let keys = || vec![Footprint::Key("b".into()), Footprint::Key("a".into())];
        let _tickets = [registry.register(keys()), registry.register(keys())];
        let writes = first_per_entry((0..10).flat_map(|_| registry.blocking(&Interval::all(), None)));
        assert_eq!(writes.iter().map(|write| write.offset).collect::<Vec<_>>(), [0, 0]);
    }

    #[test]
    fn a_read_waits_for_the_pending_writes_of_its_keys_and_no_others() {
        let registry = PendingRegistry::default();
        let ticket = registry.register(vec![key("b"), key("d"), Footprint::Range(range("m", "p"))]);
        let several =
            registry.register(vec![Footprint::Keys(vec!["r".into(), "s".into()]), Footprint::Keys(Vec::new())]);
        for (k, waits) in [("r", true), ("s", true), ("t", false)] {
            assert_eq!(!registry.blocking_key(k.as_bytes(), None).is_empty(), waits, "{k}");
        }
        registry.remove(several);
        for (k, waits) in
            [("a", false), ("b", true), ("c", false), ("d", true), ("n", true), ("p", false), ("r", false)]
        {
            assert_eq!(!registry.blocking_key(k.as_bytes(), None).is_empty(), waits, "{k}");
            assert_eq!(!registry.blocking(&Interval::point(k), None).is_empty(), waits, "{k}");
        }
        assert_eq!(registry.blocking(&range("a", "n"), None).len(), 3);
        registry.remove(ticket);
        assert!(registry.is_empty());
        assert!(registry.blocking(&Interval::all(), None).is_empty());
    }

    #[test]
    fn a_snapshot_read_waits_while_the_timestamp_is_unknown_or_not_above_its_own() {
        let registry = PendingRegistry::default();
        let ticket = registry.register(vec![key("a"), key("b")]);
        assert_eq!(registry.blocking(&Interval::all(), Some(ts(5))).len(), 2);
        registry.assign(&ticket, ts(5));
        // "a" is written at 5, "b" at 6.
        for (k, at, waits) in [("a", 4, false), ("a", 5, true), ("b", 5, false), ("b", 6, true)] {
            assert_eq!(!registry.blocking_key(k.as_bytes(), Some(ts(at))).is_empty(), waits, "{k} at {at}");
        }
        assert_eq!(registry.blocking(&Interval::all(), None).len(), 2, "a latest read waits for both");
        registry.remove(ticket);
    }

    #[tokio::test]
    async fn a_wait_ends_when_the_write_is_removed_or_gets_a_higher_timestamp() {
        let registry = PendingRegistry::default();
        let ticket = registry.register(vec![key("a")]);
        let snapshot = registry.blocking_key(b"a", Some(ts(5))).remove(0);
        let latest = registry.blocking_key(b"a", None).remove(0);
        let mut snapshot = Box::pin(snapshot.resolved(Some(ts(5))));
        let mut latest = Box::pin(latest.resolved(None));
        assert!(snapshot.as_mut().now_or_never().is_none());
        registry.assign(&ticket, ts(6));
        assert!(snapshot.as_mut().now_or_never().is_some());
        assert!(latest.as_mut().now_or_never().is_none());
        registry.remove(ticket);
        assert!(latest.as_mut().now_or_never().is_some());
    }

    #[test]
    fn a_key_stays_pending_until_each_of_its_tickets_is_removed() {
        let registry = PendingRegistry::default();
        let [first, second, dropped] = ["a", "a", "b"].map(|k| registry.register(vec![key(k)]));
        drop(dropped);
        registry.remove(first);
        assert_eq!(registry.blocking_key(b"a", None).len(), 1);
        registry.remove(second);
        assert_eq!((registry.len(), registry.blocking_key(b"b", None).len()), (1, 1));
    }
}
