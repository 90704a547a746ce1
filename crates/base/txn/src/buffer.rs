use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use bytes::Bytes;
use drover_types::atomic::{CounterError, add_to_counter};
use drover_types::{Error, Interval, Timestamp, TxnUpdate};

/// How many scans remember their leading deleted rows.
const MAX_RESUMED_SCANS: usize = 8;

/// A transaction's read set and buffered writes.
#[derive(Debug, Default)]
pub(crate) struct Buffer {
    pub start_ts: Option<Timestamp>,
    pub commit_ts: Option<Timestamp>,
    pub writes: BTreeMap<Bytes, TxnUpdate>,
    /// The written keys, in order of first write. The first key is the primary.
    pub order: Vec<Bytes>,
    /// The written keys that have a value, so that a scan need not step over deletes.
    pub live: BTreeSet<Bytes>,
    /// The most recent scans that began with deleted rows.
    pub resumed: VecDeque<Resumed>,
    /// The tokens of the feeds' batches that the commit acknowledges.
    pub feed_acks: Vec<crate::FeedToken>,
    pub read_keys: BTreeSet<Bytes>,
    pub read_intervals: Vec<Interval>,
    /// A read error that a newer snapshot may avoid.
    pub stale: Option<Error>,
    /// Whether a read ran out of time.
    pub timed_out: bool,
}

/// Where a repeated scan continues in the snapshot. Without it, a loop that deletes the first row of a range would read
/// all earlier rows again each time.
#[derive(Debug)]
pub(crate) struct Resumed {
    interval: Interval,
    reverse: bool,
    /// The part of `interval` from its last leading deleted row on.
    rest: Interval,
}

impl Resumed {
    fn is_for(&self, interval: &Interval, reverse: bool) -> bool {
        self.interval == *interval && self.reverse == reverse
    }
}

impl Buffer {
    /// The keys on which the transaction can conflict.
    pub fn footprint(&self) -> Vec<Interval> {
        let keys = self.read_keys.iter().chain(&self.order).cloned().map(Interval::point);
        keys.chain(self.read_intervals.iter().cloned()).collect()
    }

    /// The keys in `interval` that a buffered write gives a value, in scan order.
    pub fn live_in(&self, interval: &Interval, reverse: bool) -> impl Iterator<Item = &Bytes> + use<'_> {
        let end = interval.end().as_key().map_or(Bound::Unbounded, Bound::Excluded);
        let mut keys = self.live.range::<Bytes, _>((Bound::Included(interval.start()), end));
        std::iter::from_fn(move || if reverse { keys.next_back() } else { keys.next() })
    }

    /// The part of `interval` that a scan must read from the snapshot. The rows before it were deleted, and no later
    /// write of a deleted key depends on its stored value.
    pub fn stored_part(&self, interval: &Interval, reverse: bool) -> Interval {
        let resumed = self.resumed.iter().find(|resumed| resumed.is_for(interval, reverse));
        resumed.map_or(interval, |resumed| &resumed.rest).clone()
    }

    /// Records the [`Buffer::stored_part`] of later scans.
    pub fn resume(&mut self, interval: Interval, reverse: bool, rest: Interval) {
        self.resumed.retain(|resumed| !resumed.is_for(&interval, reverse));
        self.resumed.truncate(MAX_RESUMED_SCANS - 1);
        self.resumed.push_front(Resumed { interval, reverse, rest });
    }

    pub fn write(&mut self, key: Bytes, update: TxnUpdate) {
        match update {
            TxnUpdate::Delete => self.live.remove(&key),
            TxnUpdate::Put { .. } | TxnUpdate::PutUntil { .. } | TxnUpdate::Atomic(_) => self.live.insert(key.clone()),
        };
        if self.writes.insert(key.clone(), update).is_none() {
            self.order.push(key);
        }
    }

    /// Forgets the writes and the acknowledgements.
    pub fn discard(&mut self) {
        self.feed_acks.clear();
        self.writes.clear();
        self.order.clear();
        self.live.clear();
        self.resumed.clear();
    }

    /// Buffers an increment, or folds it into the key's buffered write. `ttl_ms` counts only if this increment may be the
    /// write that creates the key.
    pub fn increment(&mut self, key: Bytes, by: i64, ttl_ms: Option<u64>) -> Result<(), CounterError> {
        let sum = |value: Option<&[u8]>| add_to_counter(value, by).map(|sum| Bytes::from(sum.to_string()));
        let update = match self.writes.get(&key) {
            None => TxnUpdate::increment_ttl(by, ttl_ms),
            Some(TxnUpdate::Delete) => TxnUpdate::Put { value: sum(None)?, ttl_ms },
            Some(TxnUpdate::Put { value, ttl_ms }) => TxnUpdate::Put { value: sum(Some(value))?, ttl_ms: *ttl_ms },
            Some(TxnUpdate::PutUntil { value, expire_at }) => {
                TxnUpdate::PutUntil { value: sum(Some(value))?, expire_at: *expire_at }
            }
            Some(earlier @ TxnUpdate::Atomic(_)) => {
                let count = earlier.increments_by().expect("a transaction buffers no other atomic operation");
                let total = count.checked_add(by).ok_or(CounterError::Overflow { count, by })?;
                TxnUpdate::increment_ttl(total, earlier.ttl_ms())
            }
        };
        self.write(key, update);
        Ok(())
    }
}

/// The value of `key` after a buffered write. `stored` is its value in the snapshot, which only an increment needs.
pub(crate) fn value_after(key: &Bytes, update: &TxnUpdate, stored: Option<&Bytes>) -> Result<Option<Bytes>, Error> {
    let Some(by) = update.increments_by() else {
        let (TxnUpdate::Put { value, .. } | TxnUpdate::PutUntil { value, .. }) = update else { return Ok(None) };
        return Ok(Some(value.clone()));
    };
    let sum = add_to_counter(stored.map(|value| &value[..]), by).map_err(|error| error.naming(key))?;
    Ok(Some(sum.to_string().into()))
}
