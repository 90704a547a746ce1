//! The rows of the snapshot that a transaction has fetched. Forgetting them is safe, because a snapshot is repeatable.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

use bytes::Bytes;
use drover_types::{End, Interval};

use super::writes::Rows;
use super::{ROW_BYTES, Row, payload_bytes};

/// A cache above this size is emptied before it takes more rows.
const MAX_BYTES: usize = 4 << 20;

#[derive(Default)]
pub(super) struct Cache {
    rows: Rows,
    /// The ranges that are fully cached in `rows`, by start key. If ranges overlap, a lookup may miss the earlier one,
    /// which costs only a fetch.
    complete: BTreeMap<Bytes, Interval>,
    memory_bytes: usize,
    /// The size limit, if it is above [`MAX_BYTES`].
    pub max_bytes: usize,
}

impl Cache {
    pub fn rows(&self) -> &Rows {
        &self.rows
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub fn is_full(&self) -> bool {
        self.memory_bytes > self.max_bytes.max(MAX_BYTES)
    }

    pub fn clear(&mut self) {
        *self = Self { max_bytes: self.max_bytes, ..Self::default() };
    }

    /// Adds rows. If `complete` is given, they are all the rows that exist in that range.
    pub fn insert(&mut self, rows: impl IntoIterator<Item = (Bytes, Option<Row>)>, complete: Option<Interval>) {
        if self.is_full() {
            self.clear();
        }
        for (key, row) in rows {
            // Keep the cached copy of a row. Each copy is a slice of a response, so a new one would pin another
            // response.
            if let Entry::Vacant(entry) = self.rows.entry(key) {
                self.memory_bytes += ROW_BYTES + payload_bytes(entry.key(), row.as_ref());
                entry.insert(row);
            }
        }
        if let Some(range) = complete {
            let starts = (Bound::Included(range.start().clone()), bounds(&range).1.cloned());
            self.complete.extract_if(starts, |_, inner| range.covers(inner)).for_each(drop);
            self.memory_bytes += ROW_BYTES + 2 * range.start().len();
            self.complete.insert(range.start().clone(), range);
        }
    }

    /// Returns `None` if it is unknown whether the row exists.
    pub fn get(&self, key: &Bytes) -> Option<Option<&Row>> {
        match self.rows.get(key) {
            Some(row) => Some(row.as_ref()),
            None => self.last_complete(Bound::Included(key))?.contains(key).then_some(None),
        }
    }

    /// The part of `range` that a scan can read before it must fetch.
    pub fn leading_part(&self, range: &Interval, reverse: bool) -> Option<Interval> {
        let (start, end) = bounds(range);
        let part = self.last_complete(if reverse { end } else { start })?.intersection(range)?;
        (!reverse || part.end() == range.end()).then_some(part)
    }

    /// The bounds of the gap between fully cached ranges that contains the uncached `key`.
    pub fn gap_around(&self, key: &Bytes) -> (Bytes, End) {
        let start = self.last_complete(Bound::Included(key)).and_then(|below| below.end().as_key().cloned());
        let end = self.complete.range::<Bytes, _>((Bound::Excluded(key), Bound::Unbounded)).next();
        (start.unwrap_or_default(), end.map_or(End::Unbounded, |(start, _)| End::Key(start.clone())))
    }

    fn last_complete(&self, until: Bound<&Bytes>) -> Option<&Interval> {
        self.complete.range::<Bytes, _>((Bound::Unbounded, until)).next_back().map(|(_, range)| range)
    }
}

pub(super) fn bounds(range: &Interval) -> (Bound<&Bytes>, Bound<&Bytes>) {
    (Bound::Included(range.start()), range.end().as_key().map_or(Bound::Unbounded, Bound::Excluded))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(letters: &'static str) -> Interval {
        Interval::new(&letters[..1], End::Key(letters[1..].into())).unwrap()
    }

    #[test]
    fn only_a_complete_range_proves_absence_or_starts_a_scan() {
        let mut cache = Cache::default();
        cache.insert([], Some(range("cf")));
        assert_eq!(["b", "c", "f"].map(|key| cache.get(&key.into())), [None, Some(None), None]);
        let gaps = [("".into(), End::Key("c".into())), ("f".into(), End::Unbounded)];
        assert_eq!(["b", "g"].map(|key| cache.gap_around(&key.into())), gaps);
        for (wanted, forward, reverse) in [
            ("az", None, None),
            ("dz", Some("df"), None),
            ("af", None, Some("cf")),
            ("ac", None, None),
            ("fz", None, None),
        ] {
            assert_eq!(cache.leading_part(&range(wanted), false), forward.map(range), "{wanted}");
            assert_eq!(cache.leading_part(&range(wanted), true), reverse.map(range), "{wanted}");
        }
    }
}
