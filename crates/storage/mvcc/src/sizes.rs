//! Size estimates that include unflushed rows.
//!
//! Table files are measured through their indexes, without reading rows. The bindings offer no such estimate for
//! memtables, so those are scanned once; the node's write buffer limit bounds that scan. Sizes are uncompressed, so
//! a flush does not change them.

use drover_types::{Interval, ShardId};
use rocksdb::{ReadOptions, ReadTier};

use crate::bounds::PhysicalRange;
use crate::engine::{self, Db, Family, handle};
use crate::error::StoreError;
use crate::spans;
use crate::stats::TableTotals;
use crate::store::GroupStore;

/// The most memtable keys that an estimator keeps.
const MAX_MARKS: usize = 2_048;

/// Estimates the sizes of many intervals of one store. Use it briefly: rows that are flushed meanwhile count twice.
pub struct SizeEstimator<'a> {
    db: &'a Db,
    /// Ascending memtable keys, each with the bytes of all rows up to and including it.
    marks: Vec<(Vec<u8>, u64)>,
    /// Uncompressed bytes per byte of table file.
    expansion: f64,
}

impl GroupStore {
    /// Scans the memtables and returns an estimator. This call and the estimates may block.
    ///
    /// # Errors
    /// If the memtables cannot be read.
    pub fn size_estimator(&self) -> Result<SizeEstimator<'_>, StoreError> {
        self.open_tables();
        let db = self.db();
        let marks = memtable_marks(db)?;
        let file_bytes = engine::file_bytes(db, Family::Data, &PhysicalRange::ALL);
        let row_bytes = TableTotals::of(db, Family::Data).row_bytes;
        let expansion = if file_bytes == 0 || row_bytes == 0 { 1.0 } else { row_bytes as f64 / file_bytes as f64 };
        Ok(SizeEstimator { db, marks, expansion })
    }

    /// The size of an interval's rows in the memtables. Scans them, so it may block.
    ///
    /// # Errors
    /// If the memtables cannot be read.
    pub fn unflushed_bytes(&self, shard: ShardId, interval: &Interval) -> Result<u64, StoreError> {
        let mut total = 0;
        scan_memtables(self.db(), &PhysicalRange::new(shard, interval), |_, bytes| total += bytes)?;
        Ok(total)
    }
}

impl SizeEstimator<'_> {
    /// The uncompressed size of an interval's versions, assuming the store's average compression ratio.
    pub fn bytes(&self, shard: ShardId, interval: &Interval) -> u64 {
        let range = PhysicalRange::new(shard, interval);
        let bytes_of_first = |marks: usize| self.marks[..marks].last().map_or(0, |(_, bytes)| *bytes);
        let before = bytes_of_first(self.marks.partition_point(|(key, _)| *key < range.lower));
        let through = bytes_of_first(self.marks.partition_point(|(key, _)| range.ends_after(key)));
        through - before + (engine::file_bytes(self.db, Family::Data, &range) as f64 * self.expansion) as u64
    }
}

/// The spacing adapts during the scan, because the memtable size that RocksDB reports is not deterministic.
fn memtable_marks(db: &Db) -> Result<Vec<(Vec<u8>, u64)>, StoreError> {
    let mut marks: Vec<(Vec<u8>, u64)> = Vec::new();
    let mut total = 0;
    let mut spacing = 1;
    scan_memtables(db, &PhysicalRange::ALL, |key, bytes| {
        total += bytes;
        if marks.last().is_none_or(|(_, marked)| total - marked >= spacing) {
            marks.push((key.to_vec(), total));
        }
        if marks.len() == MAX_MARKS {
            spacing = total.div_ceil(MAX_MARKS as u64 / 2);
            marks.dedup_by(|(_, next), (_, kept)| *next - *kept < spacing);
        }
    })?;
    Ok(marks)
}

/// Visits the key and the size of each unflushed row in `range`.
fn scan_memtables(db: &Db, range: &PhysicalRange, mut visit: impl FnMut(&[u8], u64)) -> Result<(), StoreError> {
    let mut options = ReadOptions::default();
    options.set_total_order_seek(true);
    options.set_read_tier(ReadTier::Memtable);
    if let Some(upper) = &range.upper {
        options.set_iterate_upper_bound(upper.clone());
    }
    let mut rows = db.raw_iterator_cf_opt(handle(db, Family::Data), options);
    rows.seek(&range.lower);
    while let Some((key, value)) = rows.item() {
        visit(key, spans::row_bytes(key, value));
        rows.next();
    }
    Ok(rows.status()?)
}
