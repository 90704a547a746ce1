//! Merges the blocks of a chain into the rows at one time, in bounded memory.
//!
//! The caller adds blocks in order of their first keys, so every row below the next block's first key is final. About
//! one block per backup is pending. If that exceeds the budget, the merge drops its highest keys and narrows its
//! window, and the caller reads the rest in another pass.
//!
//! Most rows of a chain are in one backup, and arrive in ascending order. They stay in a list, as slices of their
//! block. They are copied into the map of pending rows only if another block overlaps them.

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
    /// Rows of the last block, by ascending key. `newest` may have other versions of their keys.
    ascending: Vec<Row>,
    bytes: usize,
    budget_bytes: usize,
}

impl Merge {
    pub fn new(window: Interval, at: Timestamp, budget_bytes: usize) -> Self {
        Self { at, window, newest: BTreeMap::new(), ascending: Vec::new(), bytes: 0, budget_bytes }
    }

    /// The keys that this pass returns.
    pub fn window(&self) -> &Interval {
        &self.window
    }

    pub fn add(&mut self, mut row: Row) {
        if row.commit_ts > self.at || !self.window.contains(&row.key) {
            return;
        }
        if let Some(last) = self.ascending.last()
            && row.key <= last.key
        {
            if row.key == last.key && row.commit_ts < last.commit_ts {
                return;
            }
            self.move_to_map();
        }
        if !row.is_live_at(self.at) {
            row.value = None;
        }
        self.bytes += weight(&row);
        self.ascending.push(row);
        if self.bytes > self.budget_bytes {
            self.move_to_map();
            self.narrow();
        }
    }

    fn move_to_map(&mut self) {
        for row in self.ascending.drain(..) {
            let row = row.copied();
            let is_superseded = self.newest.get(&row.key).is_some_and(|known| known.commit_ts > row.commit_ts);
            let dropped = if is_superseded { Some(row) } else { self.newest.insert(row.key.clone(), row) };
            self.bytes -= dropped.as_ref().map_or(0, weight);
        }
    }

    /// Drops the highest keys of the map until the rest fits the budget.
    fn narrow(&mut self) {
        // One row always stays, so every pass advances.
        while self.bytes > self.budget_bytes && self.newest.len() > 1 {
            let (key, dropped) = self.newest.pop_last().expect("there are two rows");
            self.bytes -= weight(&dropped);
            self.window = Interval::new(self.window.start().clone(), End::Key(key)).expect("a lower key stays");
        }
    }

    /// Removes the rows below `end`, and returns them. Those that were deleted or had expired have no value.
    /// A caller that keeps a row for long must copy it.
    pub fn take_below(&mut self, end: &End) -> Vec<Row> {
        let rest = end.as_key().map(|key| self.newest.split_off(key)).unwrap_or_default();
        let earlier = std::mem::replace(&mut self.newest, rest);
        let rest = self.ascending.split_off(self.ascending.partition_point(|row| end.is_above(&row.key)));
        let later = std::mem::replace(&mut self.ascending, rest);
        self.bytes -= earlier.values().chain(&later).map(weight).sum::<usize>();
        self.move_to_map();
        if earlier.is_empty() { later } else { newest_of_both(earlier, later) }
    }
}

/// Merges ascending rows into those of a map, and keeps the newest version of each key.
fn newest_of_both(earlier: BTreeMap<Bytes, Row>, later: Vec<Row>) -> Vec<Row> {
    let mut rows = Vec::with_capacity(earlier.len() + later.len());
    let mut earlier = earlier.into_values().peekable();
    for row in later {
        while let Some(lower) = earlier.next_if(|known| known.key < row.key) {
            rows.push(lower);
        }
        let known = earlier.next_if(|known| known.key == row.key);
        rows.push(known.filter(|known| known.commit_ts > row.commit_ts).unwrap_or(row));
    }
    rows.extend(earlier);
    rows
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
            merge.add(Row { key: vec![key].into(), commit_ts: Timestamp::ZERO, value, expire_at: None });
            assert!(merge.newest.len() + merge.ascending.len() <= 3);
        }
        assert_eq!(merge.window().end(), &End::Key(vec![3].into()));
        assert_eq!((merge.take_below(&End::Unbounded).len(), merge.bytes), (3, 0));
    }

    #[test]
    fn the_newest_version_wins_whichever_block_has_it() {
        let blocks: [&[(u8, u64)]; 3] =
            [&[(1, 5), (1, 2), (3, 5), (5, 5), (8, 5)], &[(2, 7), (3, 7), (5, 3), (6, 9), (6, 4)], &[(7, 1), (8, 6)]];
        let mut merge = Merge::new(Interval::all(), Timestamp::from_raw(8), usize::MAX);
        let mut rows = Vec::new();
        for block in blocks {
            rows.extend(merge.take_below(&End::Key(vec![block[0].0].into())));
            for &(key, at) in block {
                merge.add(Row {
                    key: vec![key].into(),
                    commit_ts: Timestamp::from_raw(at),
                    value: None,
                    expire_at: None,
                });
            }
            assert!(!merge.ascending.is_empty());
        }
        rows.extend(merge.take_below(&End::Unbounded));
        let versions = Vec::from_iter(rows.iter().map(|row| (row.key[0], row.commit_ts.raw())));
        assert_eq!(versions, [(1, 5), (2, 7), (3, 7), (5, 5), (6, 4), (7, 1), (8, 6)]);
        assert_eq!(merge.bytes, 0);
    }
}
