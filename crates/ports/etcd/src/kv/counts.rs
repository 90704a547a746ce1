//! Remembers how many keys a range had at a timestamp. Every page of a list reports the count of its whole range, so
//! paging would otherwise take quadratic time.

use std::collections::VecDeque;

use drover_types::{Interval, Timestamp};
use parking_lot::Mutex;

const CAPACITY: usize = 1_024;

/// The most recent counts, newest first.
#[derive(Default)]
pub(crate) struct CountCache(Mutex<VecDeque<(Timestamp, Interval, u64)>>);

impl CountCache {
    pub(super) fn get(&self, at: Timestamp, keys: &Interval) -> Option<u64> {
        self.0.lock().iter().find(|entry| entry.0 == at && entry.1 == *keys).map(|entry| entry.2)
    }

    pub(super) fn insert(&self, at: Timestamp, keys: &Interval, count: u64) {
        if self.get(at, keys).is_none() {
            let mut entries = self.0.lock();
            entries.truncate(CAPACITY - 1);
            entries.push_front((at, keys.detached(), count));
        }
    }
}
