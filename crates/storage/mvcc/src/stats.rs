//! Store statistics for metrics.

use rocksdb::properties;

use crate::engine::{Db, Family, flushed_files, property, table_properties};

/// Approximate point-in-time statistics of a store's size and health.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreStats {
    /// Size of the live table files.
    pub live_sst_bytes: u64,
    /// Size of all table files, including those that only snapshots and iterators still need.
    pub total_sst_bytes: u64,
    /// Size of the memtables, including those being flushed.
    pub memtable_bytes: u64,
    /// Number of open RocksDB snapshots.
    pub snapshots: u64,
    /// Highest number of L0 files in any column family.
    pub flushed_files: u64,
    /// Size of the compaction backlog.
    pub pending_compaction_bytes: u64,
    /// Number of running compactions.
    pub running_compactions: u64,
    /// Whether writes are stopped until flushes or compactions catch up.
    pub write_stopped: bool,
    /// The rate that writes are throttled to, or 0 if they are not throttled.
    pub delayed_write_bytes_per_s: u64,
    /// Flushes and compactions that failed since the store was opened.
    pub background_errors: u64,
}

impl StoreStats {
    /// Bytes of live table files and of memtables.
    pub fn state_bytes(&self) -> u64 {
        self.live_sst_bytes + self.memtable_bytes
    }

    /// Whether writes are throttled or stopped until flushes or compactions catch up.
    pub fn is_stalled(&self) -> bool {
        self.write_stopped || self.delayed_write_bytes_per_s > 0
    }

    pub(crate) fn of(db: &Db) -> Self {
        let sum = |name| Family::ALL.iter().map(|&family| property(db, family, name)).sum();
        let global = |name| property(db, Family::Data, name);
        Self {
            live_sst_bytes: sum(properties::LIVE_SST_FILES_SIZE),
            total_sst_bytes: sum(properties::TOTAL_SST_FILES_SIZE),
            memtable_bytes: sum(properties::CUR_SIZE_ALL_MEM_TABLES),
            snapshots: global(properties::NUM_SNAPSHOTS),
            flushed_files: Family::ALL.iter().map(|&family| flushed_files(db, family)).max().unwrap_or(0),
            pending_compaction_bytes: sum(properties::ESTIMATE_PENDING_COMPACTION_BYTES),
            running_compactions: global(properties::NUM_RUNNING_COMPACTIONS),
            write_stopped: global(properties::IS_WRITE_STOPPED) != 0,
            delayed_write_bytes_per_s: global(properties::ACTUAL_DELAYED_WRITE_RATE),
            // RocksDB counts these only in the default column family.
            background_errors: db.property_int_value(properties::BACKGROUND_ERRORS).ok().flatten().unwrap_or(0),
        }
    }
}

/// The estimated size of an interval's versions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct IntervalSize {
    /// Compressed size in table files.
    pub file_bytes: u64,
    /// Uncompressed size of the keys and values.
    pub row_bytes: u64,
}

impl IntervalSize {
    /// Estimates the size of an interval that occupies `file_bytes`. The table properties are aggregated over all
    /// files, so this assumes that the interval has the average compression ratio.
    pub(crate) fn of(file_bytes: u64, table_properties: &str) -> Self {
        let number = |name| table_property(table_properties, name).map(u128::from);
        let rows = number("raw key size").zip(number("raw value size")).map(|(keys, values)| keys + values);
        let blocks = number("data block size").filter(|blocks| *blocks > 0);
        let row_bytes = rows.zip(blocks).map(|(rows, blocks)| u128::from(file_bytes) * rows / blocks);
        Self { file_bytes, row_bytes: row_bytes.map_or(file_bytes, |bytes| u64::try_from(bytes).unwrap_or(u64::MAX)) }
    }
}

/// Totals over the table files of a column family.
pub(crate) struct TableTotals {
    /// Uncompressed size of the keys and values, including deleted ones.
    pub row_bytes: u64,
    /// Number of rows and deletions.
    pub entries: u64,
    pub deletions: u64,
    pub range_deletions: u64,
}

impl TableTotals {
    /// All totals are 0 if RocksDB cannot read a table's properties. Reads of that table report the error.
    pub fn of(db: &Db, family: Family) -> Self {
        let properties = table_properties(db, family);
        let number = |name| table_property(&properties, name).unwrap_or(0);
        Self {
            row_bytes: number("raw key size") + number("raw value size"),
            entries: number("# entries"),
            deletions: number("# deletions"),
            range_deletions: number("# range deletions"),
        }
    }
}

fn table_property(table_properties: &str, name: &str) -> Option<u64> {
    let mut fields = table_properties.split(';').filter_map(|field| field.trim().split_once('='));
    fields.find(|(field, _)| *field == name)?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_size_is_estimated_from_the_average_compression_ratio() {
        let of = |text| IntervalSize::of(1_000, text).row_bytes;
        let text = "# data blocks=2; # entries=9; raw key size=30; raw average key size=3; raw value size=370; data block size=100";
        assert_eq!(of(text), 4_000);
        for text in ["", "raw key size=30; raw value size=370; data block size=0", "raw key size=30; data block size=9"]
        {
            assert_eq!(of(text), 1_000, "{text:?}");
        }
    }
}
