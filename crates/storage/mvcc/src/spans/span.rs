//! What a store knows about the versions in one span.

use drover_types::Timestamp;
use xxhash_rust::xxh3::xxh3_64;

/// The memory of a span besides its first key.
const ENTRY_BYTES: u64 = 128;
/// The bytes of rows for each byte of that memory.
const ROWS_PER_MEMORY: u64 = 4_096;
/// RocksDB appends a sequence number and a type to each key.
pub(crate) const KEY_TRAILER_BYTES: u64 = 8;

/// The intended size of a span that starts at `lower`. Longer keys get larger spans, which bounds the memory.
pub(crate) fn target_bytes(lower: &[u8]) -> u64 {
    (ENTRY_BYTES + lower.len() as u64) * ROWS_PER_MEMORY
}

/// The uncompressed size of a version, as in RocksDB's table properties.
pub(crate) fn row_bytes(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64 + KEY_TRAILER_BYTES
}

/// Whether a new version starts a span. The chance is proportional to its size, so spans average their target in any
/// order of writes, and no row is read to cut one.
pub(super) fn starts_span(key: &[u8], bytes: u64) -> bool {
    xxh3_64(key) % target_bytes(key) < bytes
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Span {
    /// No version is newer. This is the only field on which the result of a read depends.
    pub newest: Timestamp,
    /// The safe point at which a sweep reads the span. At zero, it does so even without a safe point.
    pub due: Timestamp,
    /// The size of the versions that the last sweep retained, and of all later ones.
    pub bytes: u64,
    /// How many more writes are unlikely to have replaced much of the span.
    pub spare_writes: u64,
    /// Whether the span was written since the last explicit flush. Its stored row may then have a lower `newest`.
    pub is_open: bool,
}

impl Span {
    pub const EMPTY: Self =
        Self { newest: Timestamp::ZERO, due: Timestamp::MAX, bytes: 0, spare_writes: 0, is_open: false };
    pub const UNKNOWN: Self = Self { newest: Timestamp::MAX, due: Timestamp::ZERO, ..Self::EMPTY };
    /// Adding this makes the next sweep count a span again.
    pub const MISCOUNTED: Self = Self { due: Timestamp::ZERO, ..Self::EMPTY };

    /// Makes the span due no later than `safe_point`, once it has a safe point at all.
    pub fn expect_garbage(&mut self, safe_point: Timestamp) {
        self.due = self.due.min(safe_point.max(Timestamp::from_raw(1)));
    }

    pub(super) fn is_due(&self, safe_point: impl FnOnce() -> Option<Timestamp>) -> bool {
        self.due != Timestamp::MAX && self.due <= safe_point().unwrap_or(Timestamp::ZERO)
    }

    /// Accounts for the versions of `other` too.
    pub(super) fn add(&mut self, other: Self) {
        self.newest = self.newest.max(other.newest);
        self.due = self.due.min(other.due);
        self.bytes += other.bytes;
        self.spare_writes = self.spare_writes.max(other.spare_writes);
        self.is_open |= other.is_open;
    }
}
