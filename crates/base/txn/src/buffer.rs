use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use drover_types::atomic::{CounterError, add_to_counter};
use drover_types::{Error, Interval, Timestamp, TxnUpdate};

/// A transaction's read set and buffered writes.
#[derive(Debug, Default)]
pub(crate) struct Buffer {
    pub start_ts: Option<Timestamp>,
    pub commit_ts: Option<Timestamp>,
    pub writes: BTreeMap<Bytes, TxnUpdate>,
    /// The written keys, in order of first write. The first key is the primary.
    pub order: Vec<Bytes>,
    /// The tokens of the feeds' batches that the commit acknowledges.
    pub feed_acks: Vec<crate::FeedToken>,
    pub read_keys: BTreeSet<Bytes>,
    pub read_intervals: Vec<Interval>,
    /// A read error that a newer snapshot may avoid.
    pub stale: Option<Error>,
    /// Whether a read ran out of time.
    pub timed_out: bool,
}

impl Buffer {
    /// The keys on which the transaction can conflict.
    pub fn footprint(&self) -> Vec<Interval> {
        let keys = self.read_keys.iter().chain(&self.order).cloned().map(Interval::point);
        keys.chain(self.read_intervals.iter().cloned()).collect()
    }

    /// The buffered writes in `interval`, in key order.
    pub fn writes_in(&self, interval: &Interval) -> Vec<(Bytes, TxnUpdate)> {
        let end = interval.end().as_key().map_or(Bound::Unbounded, Bound::Excluded);
        let writes = self.writes.range::<Bytes, _>((Bound::Included(interval.start()), end));
        writes.map(|(key, update)| (key.clone(), update.clone())).collect()
    }

    pub fn write(&mut self, key: Bytes, update: TxnUpdate) {
        if self.writes.insert(key.clone(), update).is_none() {
            self.order.push(key);
        }
    }

    /// Buffers an increment, or folds it into the key's buffered write.
    pub fn increment(&mut self, key: Bytes, by: i64) -> Result<(), CounterError> {
        let sum = |value: Option<&[u8]>| add_to_counter(value, by).map(|sum| Bytes::from(sum.to_string()));
        let update = match self.writes.get(&key) {
            None => TxnUpdate::increment(by),
            Some(TxnUpdate::Delete) => TxnUpdate::Put { value: sum(None)?, ttl_ms: None },
            Some(TxnUpdate::Put { value, ttl_ms }) => TxnUpdate::Put { value: sum(Some(value))?, ttl_ms: *ttl_ms },
            Some(TxnUpdate::PutUntil { value, expire_at }) => {
                TxnUpdate::PutUntil { value: sum(Some(value))?, expire_at: *expire_at }
            }
            Some(earlier @ TxnUpdate::Atomic(_)) => {
                let count = earlier.increments_by().expect("a transaction buffers no other atomic operation");
                TxnUpdate::increment(count.checked_add(by).ok_or(CounterError::Overflow { count, by })?)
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
