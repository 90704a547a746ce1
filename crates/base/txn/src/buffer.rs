use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_types::{Error, Interval, Timestamp, TxnUpdate, Update};

/// A transaction's read set and buffered writes.
#[derive(Debug, Default)]
pub(crate) struct Buffer {
    pub start_ts: Option<Timestamp>,
    pub commit_ts: Option<Timestamp>,
    pub writes: BTreeMap<Bytes, Update>,
    /// The absolute expiry of the puts that have one.
    pub expiries: BTreeMap<Bytes, Timestamp>,
    /// The written keys, in order of first write. The first key is the primary.
    pub order: Vec<Bytes>,
    /// Set for snapshots, which never commit and so need no read set.
    pub read_only: bool,
    pub read_keys: BTreeSet<Bytes>,
    pub read_intervals: Vec<Interval>,
    /// A read error that a newer snapshot may avoid.
    pub stale: Option<Error>,
    /// Whether a read ran out of time.
    pub timed_out: bool,
}

impl Buffer {
    pub fn read_key(&mut self, key: &Bytes) {
        if !self.read_only {
            self.read_keys.insert(key.clone());
        }
    }

    pub fn read_interval(&mut self, interval: Interval) {
        if !self.read_only {
            self.read_intervals.push(interval);
        }
    }

    /// The keys on which the transaction can conflict.
    pub fn footprint(&self) -> Vec<Interval> {
        let keys = self.read_keys.iter().chain(&self.order).cloned().map(Interval::point);
        keys.chain(self.read_intervals.iter().cloned()).collect()
    }

    /// What the commit writes to a buffered key.
    pub fn update_of(&self, key: &Bytes) -> TxnUpdate {
        match (self.writes[key].clone(), self.expiries.get(key)) {
            (Update::Put { value, .. }, Some(&expire_at)) => TxnUpdate::PutUntil { value, expire_at },
            (update, _) => update.into(),
        }
    }

    pub fn write(&mut self, key: Bytes, update: Update) {
        self.expiries.remove(&key);
        if self.writes.insert(key.clone(), update).is_none() {
            self.order.push(key);
        }
    }
}
