//! RocksDB configuration. The layout (column families, their names and the prefix extractor) is part of the store
//! format.

use std::ffi::CStr;
use std::path::Path;
use std::sync::Arc;

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BlockBasedTablePinningTier, BottommostLevelCompaction, Cache, ColumnFamily,
    ColumnFamilyDescriptor, CompactOptions, DBCompressionType, DBRawIteratorWithThreadMode, DBWithThreadMode, LogLevel,
    Options, SingleThreaded, SliceTransform, SnapshotWithThreadMode, WriteOptions, properties,
};

use crate::bounds::PhysicalRange;
use crate::env::EnvResources;
use crate::error::StoreError;
use crate::gc::{GcFilterFactory, GcState};

pub(crate) type Db = DBWithThreadMode<SingleThreaded>;
pub(crate) type RawIter<'a> = DBRawIteratorWithThreadMode<'a, Db>;
pub(crate) type Snapshot<'a> = SnapshotWithThreadMode<'a, Db>;

/// Bytes of the version stamp at the end of a data key.
pub(crate) const STAMP_BYTES: usize = 8;
/// Maximum memtable size of a column family. Families flush together, so a much smaller limit on one would force all of
/// them to flush early. Memory is allocated as the memtable fills.
const MEMTABLE_BYTES: usize = 32 << 20;
/// Allocation unit of a memtable.
const ARENA_BLOCK_BYTES: usize = 32 << 10;
/// Size of the Bloom filter of a memtable of data or records. It is allocated up front, so idle groups pay for it too.
/// The allocator would round a larger one up to 192 KiB.
const MEMTABLE_FILTER_BYTES: usize = (160 << 10) - 256;
/// Size of a store's memtables without rows. Each includes its first 2 KiB.
pub(crate) const EMPTY_MEMTABLES_BYTES: usize = 2 * MEMTABLE_FILTER_BYTES + Family::ALL.len() * (2 << 10);
/// The most that a store's memtables take besides their rows.
pub(crate) const MEMTABLES_OVERHEAD_BYTES: usize = EMPTY_MEMTABLES_BYTES + Family::ALL.len() * ARENA_BLOCK_BYTES;
const MEMTABLES_PER_FAMILY: i32 = 4;
/// Number of L0 files in a column family that triggers a compaction. Each such compaction rewrites the whole level
/// below. This is twice RocksDB's default because a node's stores share their write buffers, so flushed files are a
/// third of the size that RocksDB assumes.
pub(crate) const COMPACTION_FILES: u64 = 8;
/// Number of L0 files at which RocksDB slows writes down by default.
const SLOWDOWN_FILES: u64 = 20;
/// Maximum size of the base level, about the combined size of the L0 files that are compacted into it.
const BASE_LEVEL_BYTES: u64 = 128 << 20;
/// Target file size in the base level and the level below it. RocksDB compacts these files further down one at a time,
/// together with the files they overlap.
pub(crate) const FILE_BYTES: u64 = 16 << 20;
/// File size multiplier for each deeper level. Limits the number of files in a large store.
const FILE_GROWTH: i32 = 2;
/// Zstd level for the bottommost level. In a store of a few hundred megabytes, every compaction writes that level.
const ZSTD_LEVEL: i32 = 1;
/// RocksDB's default. Only zlib uses it.
const WINDOW_BITS: i32 = -14;
/// Fraction of deletions at which a file is marked for compaction. Deletions only free space once they are compacted
/// with the levels below. If a workload eventually deletes everything it writes, half of each file is deletions. Such
/// files must not be marked, because each of them overlaps all the others.
const DELETION_RATIO: f64 = 0.9;
/// A smaller file has at most a few hundred deletions. They are not worth rewriting the files that they overlap.
const DELETION_FILE_BYTES: u64 = 2 << 10;
pub(crate) const BLOCK_BYTES: usize = 8 << 10;
const FILTER_BITS_PER_KEY: f64 = 10.0;
const INFO_LOG_BYTES: usize = 2 << 20;
const INFO_LOG_FILES: usize = 2;
const MANIFEST_BYTES: usize = 16 << 20;
/// RocksDB's default makes even an empty store take 4 MiB of the disk.
const MANIFEST_PREALLOCATION_BYTES: usize = 64 << 10;
/// Bytes to write before asking the kernel to start writeback, which shortens the later fsync.
const BYTES_PER_SYNC: u64 = 1 << 20;
/// Since format 6, a block's checksum covers its position, so RocksDB detects a misplaced block.
const TABLE_FORMAT: i32 = 6;

/// Column families. User keys only address `Data`, `Locks` and `Records`, always with a shard prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Family {
    Data,
    Locks,
    Records,
    Meta,
    Tracker,
}

impl Family {
    pub const ALL: [Family; 5] = [Family::Data, Family::Locks, Family::Records, Family::Meta, Family::Tracker];

    /// The column family's name on disk.
    pub fn name(self) -> &'static str {
        match self {
            Family::Data => "data",
            Family::Locks => "locks",
            Family::Records => "records",
            Family::Meta => "meta",
            Family::Tracker => "tracker",
        }
    }
}

/// The handle of `family`.
pub(crate) fn handle(db: &Db, family: Family) -> &ColumnFamily {
    db.cf_handle(family.name()).expect("the database was opened with all column families")
}

/// Opens or creates the database in `dir`.
pub(crate) fn open(dir: &Path, env: &EnvResources, gc: &Arc<GcState>) -> Result<Db, StoreError> {
    let mut options = database_options(env)?;
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    let families = Family::ALL.map(|family| descriptor(family, dir, env, Some(gc)));
    Ok(Db::open_cf_descriptors(&options, dir, families)?)
}

/// Opens the database in `dir` read-only. With `check_files`, RocksDB opens and checks every file up front.
pub(crate) fn open_read_only(dir: &Path, env: &EnvResources, check_files: bool) -> Result<Db, StoreError> {
    let mut options = database_options(env)?;
    if check_files {
        options.set_max_open_files(-1);
    }
    let families = Family::ALL.map(|family| descriptor(family, dir, env, None));
    Ok(Db::open_cf_descriptors_read_only(&options, dir, families, false)?)
}

/// Turns RocksDB's performance counters off for this thread. Nothing reads them, and every comparison updates one.
pub fn disable_perf_counters() {
    rocksdb::perf::set_perf_stats(rocksdb::perf::PerfStatsLevel::Disable);
}

/// Options for every write. The write-ahead log is disabled because the Raft log replaces it.
pub(crate) fn without_wal() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options
}

/// Compacts all rows, passing versions through the garbage collection filter.
pub(crate) fn compact(db: &Db) {
    for family in Family::ALL {
        compact_range(db, family, &PhysicalRange::ALL);
    }
}

/// Compacts the files that overlap `range`. Flushes first if the memtables may overlap it.
pub(crate) fn compact_range(db: &Db, family: Family, range: &PhysicalRange) {
    let mut options = CompactOptions::default();
    // Files that hold versions of one key need not overlap, so they may first meet in the bottommost level.
    options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
    options.set_exclusive_manual_compaction(false);
    let lower = (!range.lower.is_empty()).then_some(&range.lower);
    db.compact_range_cf_opt(handle(db, family), lower, range.upper.as_ref(), &options);
}

/// Estimates the compressed size of `range` in the table files, including deleted rows.
pub(crate) fn file_bytes(db: &Db, family: Family, range: &PhysicalRange) -> u64 {
    db.get_approximate_sizes_cf(handle(db, family), &[rocksdb::Range::new(&range.lower, &range.end())]).iter().sum()
}

/// Compacts the column families whose L0 file count has reached the compaction trigger.
pub(crate) fn compact_due(db: &Db) {
    for family in Family::ALL.into_iter().filter(|&family| flushed_files(db, family) >= COMPACTION_FILES) {
        db.compact_range_cf(handle(db, family), None::<&[u8]>, None::<&[u8]>);
    }
}

/// Whether one more memtable or L0 file would slow writes down. RocksDB makes an explicit flush wait until it would not.
pub(crate) fn flush_would_wait(db: &Db) -> bool {
    Family::ALL.into_iter().any(|family| {
        property(db, family, properties::NUM_IMMUTABLE_MEM_TABLE) + 2 >= MEMTABLES_PER_FAMILY as u64
            || flushed_files(db, family) + 1 >= SLOWDOWN_FILES
    })
}

/// Returns the number of L0 files in a column family.
pub(crate) fn flushed_files(db: &Db, family: Family) -> u64 {
    property(db, family, &properties::num_files_at_level(0))
}

/// Returns the highest ratio of uncompressed to stored bytes among a column family's levels, and at least 1. Unlike
/// [`table_properties`], it reads no file.
pub(crate) fn expansion(db: &Db, family: Family) -> f64 {
    // RocksDB has no such property past the last level, and reports -1 for an empty one.
    let of_level =
        |level| db.property_value_cf(handle(db, family), properties::compression_ratio_at_level(level)).ok()?;
    (0..).map_while(of_level).filter_map(|ratio| ratio.parse().ok()).fold(1.0, f64::max)
}

/// Returns an integer property of a column family, or 0 if RocksDB does not report it.
pub(crate) fn property(db: &Db, family: Family, name: &CStr) -> u64 {
    db.property_int_value_cf(handle(db, family), name).ok().flatten().unwrap_or(0)
}

/// Returns the aggregated table properties of a column family, as `name=value` pairs.
pub(crate) fn table_properties(db: &Db, family: Family) -> String {
    let name = properties::AGGREGATED_TABLE_PROPERTIES;
    db.property_value_cf(handle(db, family), name).ok().flatten().unwrap_or_default()
}

fn database_options(env: &EnvResources) -> Result<Options, StoreError> {
    // Unflushed writes are replayed from the Raft log after a restart, so shutdown must discard all of them. The
    // bindings have no setter for this option.
    let mut options = env.common.clone().get_options_from_string("avoid_flush_during_shutdown=true")?;
    options.set_atomic_flush(true);
    options.set_paranoid_checks(true);
    options.set_env(&env.env);
    options.set_write_buffer_manager(&env.memtables.accounting);
    options.set_max_open_files(i32::try_from(env.options.max_open_files).unwrap_or(i32::MAX));
    options.set_max_background_jobs(i32::try_from(env.options.background_threads).unwrap_or(i32::MAX));
    options.set_max_file_opening_threads(1);
    // The GC filter must see a key's versions in one pass, but a subcompaction may start between two of them.
    options.set_max_subcompactions(1);
    options.set_bytes_per_sync(BYTES_PER_SYNC);
    options.set_avoid_unnecessary_blocking_io(true);
    options.set_skip_stats_update_on_db_open(true);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_log_level(LogLevel::Warn);
    options.set_max_log_file_size(INFO_LOG_BYTES);
    options.set_keep_log_file_num(INFO_LOG_FILES);
    options.set_max_manifest_file_size(MANIFEST_BYTES);
    options.set_manifest_preallocation_size(MANIFEST_PREALLOCATION_BYTES);
    Ok(options)
}

fn descriptor(family: Family, dir: &Path, env: &EnvResources, gc: Option<&Arc<GcState>>) -> ColumnFamilyDescriptor {
    let mut options = family_options(family, Some(&env.block_cache));
    options.set_disable_auto_compactions(env.options.in_step || env.is_paused(dir));
    if let Some(gc) = gc.filter(|_| family == Family::Data) {
        let pace = (!env.options.in_step).then(|| Arc::clone(&env.memtables.pace));
        options.set_compaction_filter_factory(GcFilterFactory { state: gc.clone(), pace });
    }
    ColumnFamilyDescriptor::new(family.name(), options)
}

/// The options of a column family, and of the table files that are built for it outside a store.
pub(crate) fn family_options(family: Family, block_cache: Option<&Cache>) -> Options {
    let mut table = BlockBasedOptions::default();
    if let Some(block_cache) = block_cache {
        table.set_block_cache(block_cache);
    }
    table.set_block_size(BLOCK_BYTES);
    table.set_format_version(TABLE_FORMAT);
    table.set_bloom_filter(FILTER_BITS_PER_KEY, false);
    table.set_optimize_filters_for_memory(true);
    // Index and filter blocks count against the cache, so that memory does not grow with the data.
    table.set_cache_index_and_filter_blocks(true);
    table.set_cache_index_and_filter_blocks_with_high_priority(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    // A table's whole filter can take megabytes. With partitions, a cache miss reads about 4 KiB of it.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    // Long keys make the top level large too, so only flushed files pin it.
    table.set_top_level_index_pinning_tier(BlockBasedTablePinningTier::FlushAndSimilar);
    // An idle store keeps its flushed files, so the pinned partitions of a few hundred stores could fill the cache.
    table.set_partition_pinning_tier(BlockBasedTablePinningTier::None);

    let mut options = Options::default();
    if matches!(family, Family::Data | Family::Records) {
        // Once a snapshot is released, RocksDB rewrites each file with nothing below it, to clear its sequence numbers.
        // A follower takes no snapshots, so it would rewrite them all when it becomes the leader. Sweeps free the space.
        let never = format!("bottommost_file_compaction_delay={}", u32::MAX);
        options = options.get_options_from_string(never).expect("RocksDB has this option");
    }
    if family == Family::Meta {
        // Every batch replaces the same few rows. With a hint for each, the insert need not search the skip list.
        let hints = "memtable_insert_with_hint_prefix_extractor=rocksdb.CappedPrefix.1";
        options = options.get_options_from_string(hints).expect("RocksDB has this option");
    }
    if family == Family::Data && block_cache.is_some() {
        // The bindings' setter has no minimum size.
        let limits = format!("deletion_ratio={DELETION_RATIO};min_file_size={DELETION_FILE_BYTES}");
        let collector =
            ["table_properties_collectors={{id=CompactOnDeletionCollector;", limits.as_str(), "}};"].concat();
        options = options.get_options_from_string(collector).expect("RocksDB has this option");
    }
    options.set_write_buffer_size(MEMTABLE_BYTES);
    options.set_arena_block_size(ARENA_BLOCK_BYTES);
    options.set_max_write_buffer_number(MEMTABLES_PER_FAMILY);
    options.set_level_zero_file_num_compaction_trigger(COMPACTION_FILES as i32);
    options.set_max_bytes_for_level_base(BASE_LEVEL_BYTES);
    options.set_target_file_size_base(FILE_BYTES);
    options.set_target_file_size_multiplier(FILE_GROWTH);
    if family == Family::Records {
        // Records last minutes, and consist mostly of random names and hashes.
        options.set_compression_type(DBCompressionType::None);
    } else {
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_bottommost_compression_type(DBCompressionType::Zstd);
        options.set_bottommost_compression_options(WINDOW_BITS, ZSTD_LEVEL, 0, 0, true);
    }
    // A write's idempotency record is looked up first, and is normally absent.
    if matches!(family, Family::Data | Family::Records) {
        options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_BYTES as f64 / MEMTABLE_BYTES as f64);
        // Versions are filtered by their row's prefix. A second entry for each would only fill the filter.
        options.set_memtable_whole_key_filtering(family == Family::Records);
    }
    if family == Family::Data {
        // Bloom filters cover row prefixes, because a point read seeks any version of its key. Those of files also
        // cover whole keys, because a version that is imported or written to a moving range is looked up first and is
        // normally absent.
        options.set_prefix_extractor(SliceTransform::create("drover.row", strip_stamp, Some(has_stamp)));
    }
    options.set_block_based_table_factory(&table);
    options
}

pub(crate) fn strip_stamp(key: &[u8]) -> &[u8] {
    &key[..key.len().saturating_sub(STAMP_BYTES)]
}

fn has_stamp(key: &[u8]) -> bool {
    key.len() >= STAMP_BYTES
}
