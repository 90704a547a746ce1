//! The spans' rows in the `meta` column family. Each number has 8 bytes and is big-endian.
//!
//! ```text
//! 0x07                 XXH3 of the applied state | highest timestamp that a batch has written
//! 0x08 | lower bound   newest | due | bytes | spare writes | 1 if open, or 0
//! ```
//!
//! The rows are part of the batch that changes them, so every flush and checkpoint has bounds for its versions. Most
//! writes change only the header, whose timestamp bounds all open spans.
//!
//! An older release leaves the rows as they are. Whatever it applies changes the applied state, which voids them.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use drover_guards::{self as guards, Guard};
use drover_types::Timestamp;
use rocksdb::WriteBatch;
use xxhash_rust::xxh3::xxh3_64;

use super::{Span, Spans};
use crate::bounds::PhysicalRange;
use crate::engine::{Db, Family, handle};
use crate::error::StoreError;
use crate::meta::{APPLIED_KEY, SPAN_TAG, SPANS_KEY};
use crate::view::{Caching, View};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Header {
    applied: u64,
    pub(super) newest: Timestamp,
}

fn numbers<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let (words, []) = bytes.as_chunks::<8>() else { return None };
    Some(<[[u8; 8]; N]>::try_from(words).ok()?.map(u64::from_be_bytes))
}

impl Header {
    pub fn encode(self) -> Vec<u8> {
        [self.applied, self.newest.raw()].map(u64::to_be_bytes).concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        numbers::<2>(bytes).map(|[applied, newest]| Self { applied, newest: Timestamp::from_raw(newest) })
    }
}

impl Span {
    pub fn encode(self) -> Vec<u8> {
        let numbers = [self.newest.raw(), self.due.raw(), self.bytes, self.spare_writes, u64::from(self.is_open)];
        numbers.map(u64::to_be_bytes).concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let [newest, due, bytes, spare_writes, open] = numbers::<5>(bytes)?;
        let [newest, due] = [newest, due].map(Timestamp::from_raw);
        (open <= 1).then_some(Self { newest, due, bytes, spare_writes, is_open: open == 1 })
    }
}

/// How the stored rows differ from the spans in memory.
#[derive(Default)]
pub(super) struct Disk {
    pub header: Header,
    /// Whether the store keeps its spans on disk. Once it does, it always will.
    is_enabled: bool,
    /// The lower bounds whose rows are outdated, or `None` if all are.
    unsaved: Option<BTreeSet<Vec<u8>>>,
    /// The ranges whose rows are deleted before the outdated ones are written.
    cleared: Vec<PhysicalRange>,
}

impl Disk {
    pub fn mark(&mut self, lower: &[u8]) {
        if let Some(unsaved) = &mut self.unsaved {
            unsaved.insert(lower.to_vec());
        }
    }

    /// Deletes the rows of all spans that start in `range`. The caller marks those that remain.
    pub fn clear(&mut self, range: &PhysicalRange) {
        self.cleared.extend(self.unsaved.is_some().then(|| range.clone()));
    }
}

impl Spans {
    /// Reads the spans of a database that was just opened, and so has nothing in its memtables.
    pub fn load(db: &Db) -> Result<Self, StoreError> {
        let view = View::latest(db);
        let malformed = |key: &[u8]| StoreError::bad_row(Family::Meta.name(), key, "a span's bounds are malformed");
        let has_versions = db.live_files()?.iter().any(|file| file.column_family_name == Family::Data.name());
        let mut spans = Self::new(if has_versions { Span::UNKNOWN } else { Span::EMPTY });
        spans.set_applied(&view.get(Family::Meta, APPLIED_KEY)?.unwrap_or_default());
        let Some(header) = view.get(Family::Meta, SPANS_KEY)? else { return Ok(spans) };
        let header = Header::decode(&header).ok_or_else(|| malformed(SPANS_KEY))?;
        if header.applied != spans.disk.header.applied && guards::on(Guard::SpansMatchApplied) {
            return Ok(spans);
        }
        let rows = PhysicalRange { lower: vec![SPAN_TAG], upper: Some(vec![SPAN_TAG + 1]) };
        view.each(Family::Meta, &rows, Caching::Bypass, |key, value| {
            let span = Span::decode(value).ok_or_else(|| malformed(key))?;
            let newest = if span.is_open { span.newest.max(header.newest) } else { span.newest };
            spans.by_lower.insert(key[1..].to_vec(), Span { newest, ..span });
            Ok(ControlFlow::<()>::Continue(()))
        })?;
        spans.disk = Disk { header, is_enabled: true, unsaved: Some(BTreeSet::new()), cleared: Vec::new() };
        Ok(spans)
    }

    /// Keeps the spans on disk from the next batch on.
    pub fn persist(&mut self) {
        self.disk.is_enabled = true;
    }

    /// Notes the applied state of the next batch.
    pub fn set_applied(&mut self, state: &[u8]) {
        self.disk.header.applied = xxh3_64(state);
    }

    pub fn has_unsaved(&self) -> bool {
        self.disk.is_enabled && self.disk.unsaved.as_ref().is_none_or(|unsaved| !unsaved.is_empty())
    }

    /// Adds the outdated rows to `batch`. If that is not written, [`Spans::save_failed`] must follow.
    pub fn save(&mut self, db: &Db, batch: &mut WriteBatch) {
        if !self.disk.is_enabled {
            return;
        }
        let meta = handle(db, Family::Meta);
        let unsaved = self.disk.unsaved.replace(BTreeSet::new()).unwrap_or_else(|| {
            batch.delete_range_cf(meta, [SPAN_TAG], [SPAN_TAG + 1]);
            self.by_lower.keys().cloned().collect()
        });
        let key_of = |lower: &[u8]| [&[SPAN_TAG], lower].concat();
        for range in self.disk.cleared.drain(..) {
            batch.delete_range_cf(meta, key_of(&range.lower), key_of(&range.end()));
        }
        for lower in unsaved {
            let key = key_of(&lower);
            match self.by_lower.get(&lower) {
                Some(span) => batch.put_cf(meta, key, span.encode()),
                None => batch.delete_cf(meta, key),
            }
        }
        batch.put_cf(meta, SPANS_KEY, self.disk.header.encode());
    }

    pub fn save_failed(&mut self) {
        self.disk.unsaved = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_match_golden_bytes() {
        let [newest, due] = [2, 3].map(Timestamp::from_raw);
        let golden = |numbers: &[u8]| numbers.iter().flat_map(|n| [0, 0, 0, 0, 0, 0, 0, *n]).collect::<Vec<_>>();
        let span = Span { newest, due, bytes: 4, spare_writes: 5, is_open: true };
        let bytes = golden(&[2, 3, 4, 5, 1]);
        assert_eq!((Span::decode(&bytes), Span::decode(&bytes[1..]), span.encode()), (Some(span), None, bytes));
        let header = Header { applied: 1, newest };
        let bytes = golden(&[1, 2]);
        assert_eq!((Header::decode(&bytes), header.encode()), (Some(header), bytes));
    }
}
