//! The version heads of all plain keys in a short range.

use drover_types::Timestamp;

use super::{Sequence, VersionHead};
use crate::bounds::PhysicalRange;

/// The rows of a new chunk. One that grows to twice as many is split.
pub(super) const CHUNK_ROWS: usize = 256;
/// A chunk must save a scan this much per row, which is more than a row's memory, and this much in all.
const MIN_ROW_SAVING_BYTES: usize = 256;
const MIN_SAVING_BYTES: usize = 32 << 10;
/// A scan of the store steps over the values below a tombstone, whose sizes are unknown.
const TOMBSTONE_SAVING_BYTES: usize = 2 * MIN_ROW_SAVING_BYTES;
/// The allocator's overhead for a key.
const ALLOCATION_BYTES: usize = 16;

/// The newest version of a key.
#[derive(Clone)]
pub(super) struct Row {
    /// The physical key without its timestamp.
    pub prefix: Box<[u8]>,
    pub commit_ts: Timestamp,
    pub head: VersionHead,
    /// An older snapshot may lack the version.
    pub sequence: Sequence,
}

impl Row {
    /// The safe point from which the key may be forgotten.
    pub fn garbage_from(&self) -> Timestamp {
        self.head.absent_from().map_or(Timestamp::MAX, |absent_from| absent_from.max(self.commit_ts))
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.prefix.len() + ALLOCATION_BYTES
    }
}

#[derive(Clone)]
pub(super) struct Chunk {
    /// No bound lies between two versions of a key.
    pub range: PhysicalRange,
    /// An older snapshot may have keys that the chunk lacks.
    pub since: Sequence,
    /// In key order.
    pub rows: Vec<Row>,
    /// A lower bound on [`Row::garbage_from`].
    pub garbage_from: Timestamp,
    pub bytes: usize,
}

impl Chunk {
    /// Returns `None` if the store can scan these rows about as fast.
    pub fn new(range: PhysicalRange, since: Sequence, mut rows: Vec<Row>) -> Option<Self> {
        let saving = |row: &Row| if row.head.is_tombstone() { TOMBSTONE_SAVING_BYTES } else { row.head.value_bytes() };
        if rows.iter().map(saving).sum::<usize>() < MIN_SAVING_BYTES.max(rows.len() * MIN_ROW_SAVING_BYTES) {
            return None;
        }
        rows.shrink_to_fit();
        let garbage_from = rows.iter().map(Row::garbage_from).min()?;
        let own_bytes = 2 * (size_of::<Self>() + range.lower.len()) + range.upper.as_ref().map_or(0, Vec::len);
        Some(Self { bytes: own_bytes + rows.iter().map(Row::bytes).sum::<usize>(), range, since, rows, garbage_from })
    }

    /// Adds a version, unless its key has a newer one. Returns the bytes by which the chunk grew.
    pub fn put(&mut self, row: Row) -> usize {
        let before = self.bytes;
        self.garbage_from = self.garbage_from.min(row.garbage_from());
        match self.rows.binary_search_by(|known| known.prefix.cmp(&row.prefix)) {
            Ok(at) if self.rows[at].commit_ts > row.commit_ts => {}
            Ok(at) => self.rows[at] = row,
            Err(at) => {
                // Doubling would take memory that `bytes` does not count.
                if self.rows.len() == self.rows.capacity() {
                    self.rows.reserve_exact(1 + self.rows.len() / 16);
                }
                self.bytes += row.bytes();
                self.rows.insert(at, row);
            }
        }
        self.bytes - before
    }

    /// Returns the halves that are worth keeping.
    pub fn split(mut self) -> impl Iterator<Item = Self> {
        let rest = self.rows.split_off(self.rows.len() / 2);
        let (low, high) = self.range.split_at(rest[0].prefix.to_vec());
        Self::new(low, self.since, self.rows).into_iter().chain(Self::new(high, self.since, rest))
    }

    pub fn rows_in(&self, range: &PhysicalRange) -> &[Row] {
        let rows = &self.rows[self.rows.partition_point(|row| *row.prefix < *range.lower)..];
        &rows[..rows.partition_point(|row| range.ends_after(&row.prefix))]
    }
}
