//! Merges the pages of a snapshot with a transaction's buffered writes. Does no I/O.
//!
//! The merge reads the buffer in place, and stops at the scan's limit, so its cost does not depend on the buffer's size.

use bytes::Bytes;
use drover_types::{End, Error, Interval, TxnUpdate};

use crate::ScanOptions;
use crate::buffer::{Buffer, value_after};

/// The memory of a row besides its key and value.
const ROW_BYTES: usize = 64;

/// The state of one scan.
#[derive(Debug)]
pub(crate) struct Merge {
    interval: Interval,
    options: ScanOptions,
    /// The part of `interval` after the pages so far.
    unmerged: Option<Interval>,
    /// Whether the transaction has deleted every stored row so far.
    is_all_deleted: bool,
    pub rows: Vec<(Bytes, Bytes)>,
    bytes: usize,
}

impl Merge {
    pub fn new(interval: Interval, options: ScanOptions) -> Self {
        Self { unmerged: Some(interval.clone()), interval, options, is_all_deleted: true, rows: Vec::new(), bytes: 0 }
    }

    pub fn is_full(&self) -> bool {
        let ScanOptions { rows, bytes, .. } = self.options;
        (rows > 0 && self.rows.len() >= rows) || (bytes > 0 && self.bytes >= bytes)
    }

    /// Merges the next `stored` rows, which are in scan order, and the buffered writes up to them.
    ///
    /// # Errors
    /// If the scan reaches an increment of a value that is no counter.
    pub fn page(
        &mut self,
        buffer: &mut Buffer,
        stored: impl Iterator<Item = (Bytes, Bytes)>,
        is_last: bool,
    ) -> Result<(), Error> {
        let Some(unmerged) = &self.unmerged else { return Ok(()) };
        let reverse = self.options.reverse;
        let mut own = buffer.live_in(unmerged, reverse).peekable();
        let mut last = None;
        let mut last_deleted = None;
        for (key, value) in stored {
            while !self.is_full()
                && let Some(earlier) = own.next_if(|own| if reverse { **own > key } else { **own < key })
            {
                self.push(buffer, earlier, None)?;
            }
            if self.is_full() {
                break;
            }
            own.next_if_eq(&&key);
            self.is_all_deleted &= buffer.writes.get(&key) == Some(&TxnUpdate::Delete);
            if self.is_all_deleted {
                last_deleted = Some(key.clone());
            }
            self.push(buffer, &key, Some(value))?;
            last = Some(key);
        }
        for later in own {
            if !is_last || self.is_full() {
                break;
            }
            self.push(buffer, later, None)?;
        }
        if let Some(last) = last {
            self.unmerged = split_after(&self.interval, &last, reverse).1;
        }
        if let Some(deleted) = last_deleted {
            // Copy the key. A slice would keep its whole page in memory.
            let rest = split_after(&self.interval, &Bytes::copy_from_slice(&deleted), !reverse).0;
            buffer.resume(self.interval.clone(), reverse, rest);
        }
        Ok(())
    }

    /// Adds the row that the buffer leaves of `key` and its `stored` value, if any.
    fn push(&mut self, buffer: &Buffer, key: &Bytes, stored: Option<Bytes>) -> Result<(), Error> {
        let value = match buffer.writes.get(key) {
            Some(update) => value_after(key, update, stored.as_ref().filter(|_| !self.options.keys_only))?,
            None => stored,
        };
        if let Some(value) = value {
            self.bytes += key.len() + value.len() + ROW_BYTES;
            self.rows.push((key.clone(), value));
        }
        Ok(())
    }

    /// Divides the interval into the part that the scan has read, and the rest. There is a rest only after a limit.
    pub fn split(&self) -> (Interval, Option<Interval>) {
        match self.rows.last().filter(|_| self.is_full()) {
            Some((last, _)) => split_after(&self.interval, last, self.options.reverse),
            None => (self.interval.clone(), None),
        }
    }
}

/// Divides `interval` into the part that a scan has read once it has returned `key`, and the rest.
fn split_after(interval: &Interval, key: &Bytes, reverse: bool) -> (Interval, Option<Interval>) {
    let bound = if reverse { key.clone() } else { [&key[..], &[0]].concat().into() };
    let lower = Interval::new(interval.start().clone(), End::Key(bound.clone())).ok();
    let upper = Interval::new(bound, interval.end().clone()).ok();
    let (seen, rest) = if reverse { (upper, lower) } else { (lower, upper) };
    (seen.expect("it has the key"), rest)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn options(reverse: bool, rows: usize) -> ScanOptions {
        ScanOptions { reverse, rows, ..ScanOptions::default() }
    }

    fn bytes(byte: u8) -> Bytes {
        Bytes::copy_from_slice(&[byte])
    }

    fn in_order(rows: &BTreeMap<u8, u8>, reverse: bool) -> Vec<(Bytes, Bytes)> {
        let rows = rows.iter().map(|(key, value)| (bytes(*key), bytes(*value)));
        if reverse { rows.rev().collect() } else { rows.collect() }
    }

    proptest! {
        /// Scans after each write, and compares with a map that holds the snapshot with the writes applied.
        #[test]
        fn a_scan_shows_the_snapshot_with_own_writes_on_top(
            snapshot in proptest::collection::btree_map(0u8..12, 0u8..3, 0..12),
            writes in proptest::collection::vec((0u8..12, proptest::option::of(3u8..6)), 1..24),
            reverse: bool,
            limit in 0usize..8,
            page_rows in 1usize..5,
        ) {
            let whole = Interval::all();
            let mut model = snapshot.clone();
            let mut buffer = Buffer::default();
            for (key, value) in writes {
                match value {
                    Some(value) => model.insert(key, value),
                    None => model.remove(&key),
                };
                let put = value.map(|value| TxnUpdate::Put { value: bytes(value), ttl_ms: None });
                buffer.write(bytes(key), put.unwrap_or(TxnUpdate::Delete));

                let mut stored = in_order(&snapshot, reverse);
                let part = buffer.stored_part(&whole, reverse);
                stored.retain(|(key, _)| part.contains(key));
                let mut merge = Merge::new(whole.clone(), options(reverse, limit));
                for page in stored.chunks(page_rows) {
                    merge.page(&mut buffer, page.iter().cloned(), false).unwrap();
                }
                merge.page(&mut buffer, std::iter::empty(), true).unwrap();

                let mut expect = in_order(&model, reverse);
                if limit > 0 {
                    expect.truncate(limit);
                }
                prop_assert_eq!(&merge.rows, &expect);
                // The read interval covers every returned row, and shrinks only if the scan hit the limit.
                let (seen, rest) = merge.split();
                let is_unread = |key: u8| rest.as_ref().is_some_and(|rest| rest.contains(&[key]));
                prop_assert!((0..12).all(|key| seen.contains(&[key]) != is_unread(key)));
                prop_assert!(merge.rows.iter().all(|(key, _)| seen.contains(key)));
                prop_assert_eq!(limit > 0 && expect.len() == limit, seen != whole);
            }
        }
    }

    #[test]
    fn the_read_interval_of_a_limited_scan_ends_at_its_last_row() {
        let range = |start: &'static str, end: &'static str| Interval::new(start, End::Key(end.into())).unwrap();
        let seen = |options| {
            let mut merge = Merge::new(range("a", "z"), options);
            let stored = ["c", "d"].into_iter().map(|key| (key.into(), "1".into()));
            merge.page(&mut Buffer::default(), stored, true).unwrap();
            merge.split().0
        };
        assert_eq!(seen(options(false, 2)), range("a", "d\0"));
        assert_eq!(seen(options(true, 2)), range("d", "z"));
        assert_eq!(seen(options(false, 3)), range("a", "z"));
        assert_eq!(seen(options(false, usize::MAX)), range("a", "z"));
        assert_eq!(seen(ScanOptions { bytes: 1, ..ScanOptions::default() }), range("a", "c\0"));
    }
}
