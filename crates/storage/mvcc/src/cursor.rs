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

/// A cursor that skips the rows in some ranges.
pub(crate) struct MaskedCursor<'b, C> {
    pub rows: C,
    pub hidden: &'b [PhysicalRange],
}

impl<C: Cursor> MaskedCursor<'_, C> {
    fn skip_hidden(&mut self) {
        while let Some(range) =
            self.hidden.iter().find(|range| self.rows.entry().is_some_and(|(key, _)| range.contains(key)))
        {
            self.rows.seek(&range.end());
        }
    }
}

impl<C: Cursor> Cursor for MaskedCursor<'_, C> {
    fn seek(&mut self, target: &[u8]) {
        self.rows.seek(target);
        self.skip_hidden();
    }

    fn next(&mut self) {
        self.rows.next();
        self.skip_hidden();
    }

    fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.rows.entry()
    }

    fn status(&self) -> Result<(), StoreError> {
        self.rows.status()
    }
}

/// Merges two cursors. If both have a key, `over` shadows `under`.
pub(crate) struct MergedCursor<O, U> {
    pub over: O,
    pub under: U,
}

impl<O: Cursor, U: Cursor> MergedCursor<O, U> {
    /// Compares the key of `over` with that of `under`. An exhausted cursor sorts last.
    fn order(&self) -> Option<Ordering> {
        match (self.over.entry(), self.under.entry()) {
            (None, None) => None,
            (Some(_), None) => Some(Ordering::Less),
            (None, Some(_)) => Some(Ordering::Greater),
            (Some((over, _)), Some((under, _))) => Some(over.cmp(under)),
        }
    }
}

impl<O: Cursor, U: Cursor> Cursor for MergedCursor<O, U> {
    fn seek(&mut self, target: &[u8]) {
        self.over.seek(target);
        self.under.seek(target);
    }

    fn next(&mut self) {
        match self.order() {
            Some(Ordering::Less) => self.over.next(),
            Some(Ordering::Greater) => self.under.next(),
            Some(Ordering::Equal) => {
                self.over.next();
                self.under.next();
            }
            None => {}
        }
    }

    fn entry(&self) -> Option<(&[u8], &[u8])> {
        // Do not mistake a failed cursor for an exhausted one.
        self.status().ok()?;
        match self.order()? {
            Ordering::Less | Ordering::Equal => self.over.entry(),
            Ordering::Greater => self.under.entry(),
        }
    }

    fn status(&self) -> Result<(), StoreError> {
        self.over.status()?;
        self.under.status()
    }
}
