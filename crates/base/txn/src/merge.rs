use std::collections::VecDeque;

use bytes::Bytes;
use drover_types::Interval;

/// Merges snapshot rows with the transaction's buffered writes, in scan order.
#[derive(Debug)]
pub(crate) struct Merge {
    /// The buffered writes in the interval, in scan order. `None` is a delete.
    pub own: VecDeque<(Bytes, Option<Bytes>)>,
    pub rows: Vec<(Bytes, Bytes)>,
    pub reverse: bool,
    /// Maximum number of rows, or zero for no limit.
    pub limit: usize,
}

impl Merge {
    pub fn is_full(&self) -> bool {
        self.limit > 0 && self.rows.len() >= self.limit
    }

    /// Merges the next snapshot row.
    pub fn row(&mut self, key: Bytes, value: Bytes) {
        while !self.is_full()
            && let Some((own, written)) =
                self.own.pop_front_if(|(own, _)| *own == key || before(self.reverse, own, &key))
        {
            let replaced = own == key;
            self.rows.extend(written.map(|value| (own, value)));
            if replaced {
                return;
            }
        }
        if !self.is_full() {
            self.rows.push((key, value));
        }
    }

    /// Appends the remaining buffered writes after the last snapshot row.
    pub fn finish(&mut self) {
        while !self.is_full()
            && let Some((own, written)) = self.own.pop_front()
        {
            self.rows.extend(written.map(|value| (own, value)));
        }
    }

    /// The interval that the scan read: up to the last row if it hit the limit, otherwise the whole interval.
    pub fn seen(&self, interval: &Interval) -> Interval {
        let Some((last, _)) = self.rows.last().filter(|_| self.is_full()) else { return interval.clone() };
        let seen = match self.reverse {
            false => Interval::new(interval.start().clone(), Interval::point(last.clone()).end().clone()),
            true => Interval::new(last.clone(), interval.end().clone()),
        };
        seen.unwrap_or_else(|_| interval.clone())
    }
}

/// The number of snapshot rows needed for `limit` results, given that each of `own` buffered writes may hide one.
pub(crate) fn page_rows(limit: usize, own: usize) -> u64 {
    u64::try_from(limit.saturating_add(own)).unwrap_or(u64::MAX)
}

fn before(reverse: bool, a: &Bytes, b: &Bytes) -> bool {
    if reverse { a > b } else { a < b }
}

#[cfg(test)]
mod tests {
    use drover_types::End;
    use proptest::prelude::*;

    use super::*;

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
            let mut merge = Merge { own: own.into(), rows: Vec::new(), reverse, limit };
            for (key, value) in rows {
                if !merge.is_full() {
                    merge.row(key, value);
                }
            }
            merge.finish();
            prop_assert_eq!(&merge.rows, &expect);
            // The read interval covers every returned row, and shrinks only if the scan hit the limit.
            let whole = Interval::all();
            let seen = merge.seen(&whole);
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
            let mut merge = Merge { own: own.into(), rows: Vec::new(), reverse: false, limit };
            for key in ["a", "c", "d"] {
                merge.row(key.into(), "old".into());
            }
            merge.finish();
            let rows = [("a", "old"), ("b", "own"), ("d", "old")];
            assert_eq!(merge.rows, rows.map(|(key, value)| (Bytes::from(key), Bytes::from(value))));
            assert_eq!(merge.seen(&Interval::all()), Interval::all());
        }
    }

    #[test]
    fn the_read_interval_of_a_limited_scan_ends_at_its_last_row() {
        let merge = |reverse| Merge {
            own: Default::default(),
            rows: vec![("c".into(), "1".into()), ("d".into(), "1".into())],
            reverse,
            limit: 2,
        };
        let interval = Interval::new("a", End::Key("z".into())).unwrap();
        assert_eq!(merge(false).seen(&interval), Interval::new("a", End::Key("d\0".into())).unwrap());
        assert_eq!(merge(true).seen(&interval), Interval::new("d", End::Key("z".into())).unwrap());
        assert_eq!(Merge { limit: 3, ..merge(false) }.seen(&interval), interval);
    }
}
