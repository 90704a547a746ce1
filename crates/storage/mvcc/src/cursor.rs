//! Cursors over sorted rows: in RocksDB, in an uncommitted batch, or merged from both.

use std::cmp::Ordering;
use std::collections::{BTreeMap, btree_map};

use crate::bounds::PhysicalRange;
use crate::engine::RawIter;
use crate::error::StoreError;

/// A cursor over rows sorted by key.
pub(crate) trait Cursor {
    /// Moves to the first row at or above `target`.
    fn seek(&mut self, target: &[u8]);
    /// Moves to the next row. The cursor must be on a row.
    fn next(&mut self);
    /// Returns the key and stored value of the current row.
    fn entry(&self) -> Option<(&[u8], &[u8])>;
    /// Returns the error that invalidated the cursor, if any.
    fn status(&self) -> Result<(), StoreError>;
}

impl Cursor for RawIter<'_> {
    fn seek(&mut self, target: &[u8]) {
        RawIter::seek(self, target);
    }

    fn next(&mut self) {
        RawIter::next(self);
    }

    fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.item()
    }

    fn status(&self) -> Result<(), StoreError> {
        Ok(RawIter::status(self)?)
    }
}

/// A cursor over the rows of a batch.
pub(crate) struct OverlayCursor<'b> {
    rows: &'b BTreeMap<Vec<u8>, Vec<u8>>,
    rest: btree_map::Range<'b, Vec<u8>, Vec<u8>>,
    current: Option<(&'b Vec<u8>, &'b Vec<u8>)>,
}

impl<'b> OverlayCursor<'b> {
    pub fn new(rows: &'b BTreeMap<Vec<u8>, Vec<u8>>) -> Self {
        Self { rows, rest: rows.range::<Vec<u8>, _>(..), current: None }
    }
}

impl Cursor for OverlayCursor<'_> {
    fn seek(&mut self, target: &[u8]) {
        self.rest = self.rows.range::<[u8], _>((std::ops::Bound::Included(target), std::ops::Bound::Unbounded));
        self.current = self.rest.next();
    }

    fn next(&mut self) {
        self.current = self.rest.next();
    }

    fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.current.map(|(key, value)| (key.as_slice(), value.as_slice()))
    }

    fn status(&self) -> Result<(), StoreError> {
        Ok(())
    }
}

/// Merges a batch's rows with the committed ones. If both have a key, `over` shadows `under`.
pub(crate) struct MergedCursor<'b> {
    pub over: OverlayCursor<'b>,
    pub under: RawIter<'b>,
    /// The ranges in which it skips the rows of `under`.
    pub hidden: &'b [PhysicalRange],
}

impl MergedCursor<'_> {
    /// Compares the key of `over` with that of `under`. An exhausted cursor sorts last.
    fn order(&self) -> Option<Ordering> {
        match (self.over.entry(), self.under.entry()) {
            (None, None) => None,
            (Some(_), None) => Some(Ordering::Less),
            (None, Some(_)) => Some(Ordering::Greater),
            (Some((over, _)), Some((under, _))) => Some(over.cmp(under)),
        }
    }

    fn skip_hidden(&mut self) {
        while let Some(range) = self.hidden.iter().find(|range| self.under.key().is_some_and(|key| range.contains(key)))
        {
            self.under.seek(range.end());
        }
    }
}

impl Cursor for MergedCursor<'_> {
    fn seek(&mut self, target: &[u8]) {
        self.over.seek(target);
        self.under.seek(target);
        self.skip_hidden();
    }

    fn next(&mut self) {
        let Some(order) = self.order() else { return };
        if order.is_le() {
            self.over.next();
        }
        if order.is_ge() {
            self.under.next();
            self.skip_hidden();
        }
    }

    fn entry(&self) -> Option<(&[u8], &[u8])> {
        // Do not mistake a failed cursor for an exhausted one.
        self.status().ok()?;
        if self.order()?.is_le() { self.over.entry() } else { self.under.entry() }
    }

    fn status(&self) -> Result<(), StoreError> {
        Ok(self.under.status()?)
    }
}
