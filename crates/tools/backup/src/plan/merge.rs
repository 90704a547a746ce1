//! Merges the blocks of a chain into the rows at one time, in bounded memory.
//!
//! The caller adds blocks in order of their first keys, so every row below the next block's first key is final. About
//! one block per backup is pending. If that exceeds the budget, the merge drops its highest keys and narrows its
//! window, and the caller reads the rest in another pass.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_client::{End, Interval, Timestamp};

use crate::Row;

/// Estimated memory of a pending row besides its key and value.
pub const ROW_OVERHEAD_BYTES: usize = 256;

/// One pass.
#[derive(Debug)]
pub struct Merge {
    at: Timestamp,
    window: Interval,
    newest: BTreeMap<Bytes, Row>,
    bytes: usize,
    budget_bytes: usize,
}

impl Merge {
    pub fn new(window: Interval, at: Timestamp, budget_bytes: usize) -> Self {
        Self { at, window, newest: BTreeMap::new(), bytes: 0, budget_bytes }
    }

    /// The keys that this pass returns.
    pub fn window(&self) -> &Interval {
        &self.window
    }

    pub fn add(&mut self, row: &Row) {
        let is_superseded = || self.newest.get(&row.key).is_some_and(|known| known.commit_ts > row.commit_ts);
        if row.commit_ts > self.at || !self.window.contains(&row.key) || is_superseded() {
            return;
        }
        // A slice would keep its whole block in memory.
        let value = row.value.as_deref().filter(|_| row.is_live_at(self.at)).map(Bytes::copy_from_slice);
        let row = Row { key: Bytes::copy_from_slice(&row.key), value, ..*row };
        self.bytes += weight(&row);
        self.bytes -= self.newest.insert(row.key.clone(), row).as_ref().map_or(0, weight);
        // One row always stays, so every pass advances.
        while self.bytes > self.budget_bytes && self.newest.len() > 1 {
            let (key, dropped) = self.newest.pop_last().expect("there are two rows");
            self.bytes -= weight(&dropped);
            self.window = Interval::new(self.window.start().clone(), End::Key(key)).expect("a lower key stays");
        }
    }

    /// Removes the rows below `end`, and returns them. Those that were deleted or had expired have no value.
    pub fn take_below(&mut self, end: &End) -> Vec<Row> {
        let rest = end.as_key().map(|key| self.newest.split_off(key)).unwrap_or_default();
        let taken = std::mem::replace(&mut self.newest, rest);
        self.bytes -= taken.values().map(weight).sum::<usize>();
        taken.into_values().collect()
    }
}

fn weight(row: &Row) -> usize {
    row.size() + ROW_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_merge_narrows_its_window_instead_of_growing() {
        let mut merge = Merge::new(Interval::all(), Timestamp::MAX, 4_000);
        for key in (0..100).rev().chain(0..100) {
            let value = Some(vec![0; 1_000].into());
            merge.add(&Row { key: vec![key].into(), commit_ts: Timestamp::ZERO, value, expire_at: None });
            assert!(merge.newest.len() <= 3);
        }
        assert_eq!(merge.window().end(), &End::Key(vec![3].into()));
        assert_eq!((merge.take_below(&End::Unbounded).len(), merge.bytes), (3, 0));
    }
}
