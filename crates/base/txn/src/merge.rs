use std::collections::VecDeque;

use bytes::Bytes;
use drover_types::{End, Interval};

use crate::ScanOptions;

/// The memory of a row besides its key and value.
const ROW_BYTES: usize = 64;

/// Merges snapshot rows with the transaction's buffered writes, in scan order.
#[derive(Debug)]
pub(crate) struct Merge {
    /// The buffered writes in the interval, in scan order. `None` is a delete.
    own: VecDeque<(Bytes, Option<Bytes>)>,
    pub rows: Vec<(Bytes, Bytes)>,
    bytes: usize,
    options: ScanOptions,
}

impl Merge {
    pub fn new(own: Vec<(Bytes, Option<Bytes>)>, options: ScanOptions) -> Self {
        Self { own: own.into(), rows: Vec::new(), bytes: 0, options }
    }

    pub fn is_full(&self) -> bool {
        let ScanOptions { rows, bytes, .. } = self.options;
        (rows > 0 && self.rows.len() >= rows) || (bytes > 0 && self.bytes >= bytes)
    }

    fn push(&mut self, key: Bytes, value: Option<Bytes>) {
        if let Some(value) = value {
            self.bytes += key.len() + value.len() + ROW_BYTES;
            self.rows.push((key, value));
        }
    }

    /// Merges the next snapshot row.
    pub fn row(&mut self, key: Bytes, value: Bytes) {
        let reverse = self.options.reverse;
        while !self.is_full()
            && let Some((own, written)) =
                self.own.pop_front_if(|(own, _)| if reverse { *own >= key } else { *own <= key })
        {
            let replaced = own == key;
            self.push(own, written);
            if replaced {
                return;
            }
        }
        if !self.is_full() {
            self.push(key, Some(value));
        }
    }

    /// Appends the remaining buffered writes after the last snapshot row.
    pub fn finish(&mut self) {
        while !self.is_full()
            && let Some((own, written)) = self.own.pop_front()
        {
            self.push(own, written);
        }
    }

    /// Divides `interval` into the part that the scan has read, and the rest. There is a rest only after a limit.
    pub fn split(&self, interval: &Interval) -> (Interval, Option<Interval>) {
        let Some((last, _)) = self.rows.last().filter(|_| self.is_full()) else { return (interval.clone(), None) };
        let bound = if self.options.reverse { last.clone() } else { [&last[..], &[0]].concat().into() };
        let lower = Interval::new(interval.start().clone(), End::Key(bound.clone())).ok();
        let upper = Interval::new(bound, interval.end().clone()).ok();
        let (seen, rest) = if self.options.reverse { (upper, lower) } else { (lower, upper) };
        (seen.expect("it has the last row"), rest)
    }
}

/// The number of snapshot rows needed for `limit` results, given that each of `own` buffered writes may hide one.
pub(crate) fn page_rows(limit: usize, own: usize) -> u64 {
    u64::try_from(limit.saturating_add(own)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn options(reverse: bool, rows: usize) -> ScanOptions {
        ScanOptions { reverse, rows, ..ScanOptions::default() }
    }

    proptest! {
        /// Compares the merge with a map that holds the snapshot with the writes applied.
        #[test]
        fn a_scan_shows_the_snapshot_with_own_writes_on_top(
            rows in proptest::collection::btree_map(0u8..20, 0u8..3, 0..12),
            own in proptest::collection::btree_map(0u8..20, proptest::option::of(3u8..6), 0..8),
            reverse: bool,
            limit in 0usize..8,
        ) {
            let bytes = |n: &u8| Bytes::copy_from_slice(&[*n]);
            let mut model = rows.clone();
            for (key, value) in &own {
                match value {
                    Some(value) => drop(model.insert(*key, *value)),
                    None => drop(model.remove(key)),
                }
            }
            let mut expect: Vec<(Bytes, Bytes)> = model.iter().map(|(k, v)| (bytes(k), bytes(v))).collect();
            let mut own: Vec<_> = own.iter().map(|(k, v)| (bytes(k), v.as_ref().map(bytes))).collect();
            let mut rows: Vec<_> = rows.iter().map(|(k, v)| (bytes(k), bytes(v))).collect();
            if reverse {
                expect.reverse();
                own.reverse();
                rows.reverse();
            }
            if limit > 0 {
                expect.truncate(limit);
            }
            let mut merge = Merge::new(own, options(reverse, limit));
            for (key, value) in rows {
                if !merge.is_full() {
                    merge.row(key, value);
                }
            }
            merge.finish();
            prop_assert_eq!(&merge.rows, &expect);
            // The read interval covers every returned row, and shrinks only if the scan hit the limit.
            let whole = Interval::all();
            let (seen, rest) = merge.split(&whole);
            prop_assert!((0..20).all(|key| seen.contains(&[key]) != rest.as_ref().is_some_and(|rest| rest.contains(&[key]))));
            prop_assert!(merge.rows.iter().all(|(key, _)| seen.contains(key)));
            let full = limit > 0 && expect.len() == limit;
            prop_assert_eq!(full, seen != whole || (reverse && expect.last().is_some_and(|(k, _)| k.is_empty())));
        }
    }

    #[test]
    fn a_huge_limit_behaves_like_no_limit() {
        assert_eq!([page_rows(1, 0), page_rows(2, 3)], [1, 5]);
        for limit in [usize::MAX - 1, usize::MAX] {
            assert_eq!(page_rows(limit, 2), u64::MAX);
            let own = [("b".into(), Some("own".into())), ("c".into(), None)];
            let mut merge = Merge::new(own.into(), options(false, limit));
            for key in ["a", "c", "d"] {
                merge.row(key.into(), "old".into());
            }
            merge.finish();
            let rows = [("a", "old"), ("b", "own"), ("d", "old")];
            assert_eq!(merge.rows, rows.map(|(key, value)| (Bytes::from(key), Bytes::from(value))));
            assert_eq!(merge.split(&Interval::all()), (Interval::all(), None));
        }
    }

    #[test]
    fn the_read_interval_of_a_limited_scan_ends_at_its_last_row() {
        let range = |start: &'static str, end: &'static str| Interval::new(start, End::Key(end.into())).unwrap();
        let seen = |options| {
            let mut merge = Merge::new(Vec::new(), options);
            ["c", "d"].into_iter().for_each(|key| merge.row(key.into(), "1".into()));
            merge.split(&range("a", "z")).0
        };
        assert_eq!(seen(options(false, 2)), range("a", "d\0"));
        assert_eq!(seen(options(true, 2)), range("d", "z"));
        assert_eq!(seen(options(false, 3)), range("a", "z"));
        assert_eq!(seen(ScanOptions { bytes: 1, ..ScanOptions::default() }), range("a", "c\0"));
    }
}
