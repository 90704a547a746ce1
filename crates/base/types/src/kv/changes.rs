//! Reads of every version between two timestamps, in key order and newest first within a key.

use bytes::Bytes;

use crate::{Interval, ScanLimits, Timestamp};

/// Selects the versions of a key range that were committed in `(after, through]`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangesQuery {
    /// The key range.
    pub interval: Interval,
    /// The exclusive lower bound. This snapshot must stay readable until the last page.
    pub after: Timestamp,
    /// The inclusive upper bound.
    pub through: Timestamp,
    /// Where to resume, within `interval`.
    pub cursor: Option<ChangesCursor>,
    /// Per-page limits. Bytes are counted by [`Change::page_bytes`].
    pub limits: ScanLimits,
    /// Also lists the hidden tombstones by which a revert knows its own writes. Only a revert needs them.
    pub with_revert_markers: bool,
}

impl ChangesQuery {
    /// Selects the versions in `interval` that were committed in `(after, through]`.
    pub fn new(interval: Interval, after: Timestamp, through: Timestamp) -> Self {
        Self { interval, after, through, cursor: None, limits: ScanLimits::default(), with_revert_markers: false }
    }

    /// Skips everything up to and including `cursor`.
    #[must_use]
    pub fn resume(mut self, cursor: ChangesCursor) -> Self {
        self.cursor = Some(cursor);
        self
    }

    /// Limits each page to `rows` versions and `bytes` bytes. Zero uses the server's limit.
    #[must_use]
    pub fn page(mut self, rows: u64, bytes: u64) -> Self {
        self.limits = ScanLimits { rows, bytes };
        self
    }

    /// The lowest key that remains to be read.
    pub fn next_key(&self) -> &Bytes {
        self.cursor.as_ref().map_or(self.interval.start(), |cursor| &cursor.key)
    }
}

/// A position among changes. It does not depend on nodes or routes, so it can be stored.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangesCursor {
    /// Lower keys are done.
    pub key: Bytes,
    /// The versions of `key` at or above this timestamp are done.
    pub commit_ts: Timestamp,
}

impl ChangesCursor {
    /// The position after the version of `key` at `commit_ts`, which need not exist.
    pub fn new(key: impl Into<Bytes>, commit_ts: Timestamp) -> Self {
        Self { key: key.into(), commit_ts }
    }
}

/// One version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The key.
    pub key: Bytes,
    /// The commit timestamp.
    pub commit_ts: Timestamp,
    /// The value, or `None` for a deletion.
    pub value: Option<Bytes>,
    /// The value's expiry, which may have passed.
    pub expire_at: Option<Timestamp>,
}

impl Change {
    /// Upper bound on the tags, lengths and timestamps of an encoded change.
    const OVERHEAD_BYTES: usize = 48;

    /// Creates a change.
    pub fn new(key: Bytes, commit_ts: Timestamp, value: Option<Bytes>, expire_at: Option<Timestamp>) -> Self {
        Self { key, commit_ts, value, expire_at }
    }

    /// An upper bound on its encoded size.
    pub fn page_bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len) + Self::OVERHEAD_BYTES
    }
}

/// One page of changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangesPage {
    /// In key order, and newest first within a key. May be empty even if more pages follow.
    pub changes: Vec<Change>,
    /// Where the next page starts, or `None` on the last page.
    pub cursor: Option<ChangesCursor>,
}
