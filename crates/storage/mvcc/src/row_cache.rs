//! Caches the newest version of small rows, so that a repeated point read needs no RocksDB iterator.
//!
//! A node's stores share one hash table, whose buckets each evict their least recently used rows. Reads add entries,
//! and writes update only those that exist. Apply reads it too, so that validation seldom seeks on any replica.
//!
//! The table and the block cache share their memory by use. Rows that were read once take at most an eighth of it. A
//! row that is read again is *hot* and does not count there, until it goes unread for five to ten minutes. The block
//! cache gets whatever the rows leave.
//!
//! # Invariants
//!
//! - An entry is its row's newest version in every snapshot from `since` through the store's last recorded write. Other
//!   snapshots read RocksDB. An expired version may outlast the equivalent tombstone that a compaction makes of it.
//! - A read adds an entry only if no write has followed its snapshot, which it checks under the bucket's lock. A write
//!   takes that lock after it becomes visible, so it either prevents the entry or finds it.
//! - A table file may not advance the sequence number. That of a move clears the cache afterwards, which is safe
//!   because no client reads its range before a later commit activates it. That of an ingestion counts as part of the
//!   batch that follows it, and voids the older entries in its range when they are next used.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU64, AtomicUsize};

use drover_types::Timestamp;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::bounds::PhysicalRange;
use crate::derived::Sequence;
use crate::engine::{STAMP_BYTES, strip_stamp};
use crate::env::StoreEnvOptions;
use crate::error::StoreError;
use crate::scan::{decode_value, split, version_key};
use crate::value::Stored;
use crate::view::View;

/// What a bucket may hold of rows that are not hot, and of all rows. A lookup searches it linearly.
const COLD_BYTES: usize = 4 << 10;
const MAX_BUCKET_BYTES: usize = 6 * COLD_BYTES;
/// Empty buckets are allocated at the start.
const MAX_BUCKETS: usize = 1 << 18;
/// How many calls of [`RowTable::cool`] visit each bucket once.
const COOLING_STEPS: usize = 300;
/// The heat of a row that has just been read again.
const HOT: u8 = 2;
/// The limit on a cached key and its value together.
const MAX_ROW_BYTES: usize = 2 << 10;
/// How many table files a store remembers. An entry that goes unused for more of them is void.
const MAX_TABLES: usize = 64;

/// Issues epochs, so that no two stores have the same one.
static EPOCHS: AtomicU64 = AtomicU64::new(0);

/// The rows of a node.
pub(crate) struct RowTable {
    /// Each lists its most recently used entry first.
    buckets: Box<[Mutex<Vec<Entry>>]>,
    bucket_bytes: usize,
    bytes: AtomicUsize,
}

impl RowTable {
    pub fn new(options: &StoreEnvOptions) -> Arc<Self> {
        let count = (options.block_cache_bytes / 8 / COLD_BYTES).clamp(1, MAX_BUCKETS);
        // Blocks keep a quarter of what full memtables leave, since every write needs filters and indexes.
        let max_bytes = options.block_cache_bytes.saturating_sub(options.write_buffer_bytes) / 4 * 3;
        let bucket_bytes = (max_bytes / count).clamp(COLD_BYTES, MAX_BUCKET_BYTES);
        Arc::new(Self { buckets: (0..count).map(|_| Mutex::default()).collect(), bucket_bytes, bytes: 0.into() })
    }

    /// The memory of the rows.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Lowers the heat of some rows. Call it every second, with the number of that second.
    pub fn cool(&self, step: usize) {
        for bucket in self.buckets.iter().skip(step % COOLING_STEPS).step_by(COOLING_STEPS) {
            let mut bucket = bucket.lock();
            bucket.iter_mut().for_each(|entry| entry.heat = entry.heat.saturating_sub(1));
            self.evict(&mut bucket);
        }
    }

    fn remove(&self, bucket: &mut Vec<Entry>, index: usize) -> Entry {
        self.bytes.fetch_sub(bucket[index].bytes(), Relaxed);
        bucket.remove(index)
    }

    /// Brings a bucket within its limits. Hot rows leave space for its first entry, or a new row could never become hot.
    fn evict(&self, bucket: &mut Vec<Entry>) {
        let mut hot = 0;
        let mut cold = 0;
        let first = bucket.first().filter(|entry| entry.heat == 0).map_or(0, Entry::bytes);
        for entry in bucket.iter_mut().filter(|entry| entry.heat > 0) {
            if first + hot + entry.bytes() > self.bucket_bytes {
                entry.heat = 0;
            } else {
                hot += entry.bytes();
            }
        }
        let is_excess = |entry: &mut Entry| {
            cold += if entry.heat == 0 { entry.bytes() } else { 0 };
            entry.heat == 0 && cold > COLD_BYTES.min(self.bucket_bytes - hot)
        };
        self.bytes.fetch_sub(bucket.extract_if(.., is_excess).map(|entry| entry.bytes()).sum(), Relaxed);
        // Spare capacity would be outside the budget.
        bucket.shrink_to_fit();
    }
}

struct Entry {
    epoch: u64,
    hash: u64,
    since: Sequence,
    /// The version's physical key and stored value. A row without versions has timestamp zero and an empty value.
    row: Box<[u8]>,
    prefix_bytes: u16,
    /// The number of times that it may cool before it stops being hot.
    heat: u8,
}

impl Entry {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.row.len()
    }
}

/// One store's access to the table.
pub(crate) struct RowCache {
    table: Arc<RowTable>,
    /// Part of each entry's identity.
    epoch: AtomicU64,
    /// The last write that the entries reflect.
    recorded: AtomicU64,
    /// The range of each recent table file and the write that announced it, oldest first.
    tables: Mutex<VecDeque<(PhysicalRange, Sequence)>>,
    /// The last of those writes.
    last_table: AtomicU64,
}

impl RowCache {
    pub fn new(table: Arc<RowTable>, opened_at: Sequence) -> Self {
        let epoch = EPOCHS.fetch_add(1, SeqCst).into();
        Self { table, epoch, recorded: opened_at.0.into(), tables: Mutex::default(), last_table: 0.into() }
    }

    /// Like [`View::version`]. The view must contain every write through `sequence`, and no later one but a sweep's.
    pub fn version(
        &self,
        view: &View<'_>,
        sequence: Sequence,
        prefix: &[u8],
        at: Timestamp,
    ) -> Result<Option<(Timestamp, Stored)>, StoreError> {
        if sequence.0 > self.recorded.load(SeqCst) {
            return view.version(prefix, at);
        }
        let slot = self.slot(prefix);
        let mut bucket = slot.bucket.lock();
        if let Some(index) = self.find_current(&slot, &mut bucket) {
            bucket[..=index].rotate_right(1);
            bucket[0].heat = HOT;
            let (key, value) = bucket[0].row.split_at(prefix.len() + STAMP_BYTES);
            let (_, commit_ts) = split(key)?;
            if bucket[0].since <= sequence && commit_ts <= at {
                return Ok(if value.is_empty() { None } else { Some((commit_ts, decode_value(key, value)?)) });
            }
            drop(bucket);
            return view.version(prefix, at);
        }
        drop(bucket);

        let fill = |key: &[u8], value: &[u8]| {
            let mut bucket = slot.bucket.lock();
            if view.last_write() == sequence && slot.find(&bucket).is_none() {
                slot.insert(&mut bucket, key, value, sequence, 0);
            }
        };
        let newest = view.decoded_version(prefix, Timestamp::MAX, |key, value| {
            (split(key)?.1 <= at).then(|| decode_value(key, value).inspect(|_| fill(key, value))).transpose()
        })?;
        match newest {
            Some((commit_ts, Some(stored))) => Ok(Some((commit_ts, stored))),
            // The newest version is above `at`.
            Some((_, None)) => view.version(prefix, at),
            None => {
                fill(&version_key(prefix, Timestamp::ZERO), &[]);
                Ok(None)
            }
        }
    }

    /// Records that the write at `sequence` stored a version or, without a `value`, removed it.
    pub fn update(&self, key: &[u8], value: Option<&[u8]>, sequence: Sequence) {
        let slot = self.slot(strip_stamp(key));
        let mut bucket = slot.bucket.lock();
        // Older versions sort last, and leave the entry as it is.
        let found = self.find_current(&slot, &mut bucket);
        if let Some(index) = found.filter(|&index| key <= &bucket[index].row[..key.len()]) {
            let old = self.table.remove(&mut bucket, index);
            if let Some(value) = value {
                slot.insert(&mut bucket, key, value, sequence, old.heat);
            }
        }
    }

    /// Finds a row's entry, but removes it instead if a table file may have brought a newer version.
    fn find_current(&self, slot: &Slot<'_>, bucket: &mut Vec<Entry>) -> Option<usize> {
        let index = slot.find(bucket)?;
        let since = bucket[index].since;
        let last_table = Sequence(self.last_table.load(SeqCst));
        if since < last_table {
            if self.tables.lock().iter().any(|(range, sequence)| since < *sequence && range.contains(slot.prefix)) {
                self.table.remove(bucket, index);
                return None;
            }
            bucket[index].since = last_table;
        }
        Some(index)
    }

    /// Records that the write at `sequence` announced a table file in `range`.
    pub fn add_table(&self, range: PhysicalRange, sequence: Sequence) {
        let mut tables = self.tables.lock();
        tables.push_back((range, sequence));
        if tables.len() > MAX_TABLES {
            tables.pop_front();
            tables[0].0 = PhysicalRange::ALL;
        }
        self.last_table.store(sequence.0, SeqCst);
    }

    /// Makes all of the store's entries unreachable.
    pub fn clear(&self) {
        self.epoch.store(EPOCHS.fetch_add(1, SeqCst), SeqCst);
    }

    /// Declares that the entries reflect all writes through `sequence`.
    pub fn advance(&self, sequence: Sequence) {
        self.recorded.store(sequence.0, SeqCst);
    }

    fn slot<'a>(&'a self, prefix: &'a [u8]) -> Slot<'a> {
        let epoch = self.epoch.load(SeqCst);
        let hash = xxh3_64_with_seed(prefix, epoch);
        let table = &*self.table;
        Slot { table, bucket: &table.buckets[hash as usize % table.buckets.len()], epoch, hash, prefix }
    }
}

/// Where one row's entry belongs.
struct Slot<'a> {
    table: &'a RowTable,
    bucket: &'a Mutex<Vec<Entry>>,
    epoch: u64,
    hash: u64,
    prefix: &'a [u8],
}

impl Slot<'_> {
    fn find(&self, bucket: &[Entry]) -> Option<usize> {
        bucket.iter().position(|entry| {
            entry.hash == self.hash
                && entry.epoch == self.epoch
                && entry.row[..entry.prefix_bytes.into()] == *self.prefix
        })
    }

    fn insert(&self, bucket: &mut Vec<Entry>, key: &[u8], value: &[u8], since: Sequence, heat: u8) {
        if key.len() + value.len() > MAX_ROW_BYTES {
            return;
        }
        let row = [key, value].concat().into();
        let prefix_bytes = self.prefix.len() as u16;
        let entry = Entry { epoch: self.epoch, hash: self.hash, since, row, prefix_bytes, heat };
        self.table.bytes.fetch_add(entry.bytes(), Relaxed);
        bucket.reserve_exact(1);
        bucket.insert(0, entry);
        self.table.evict(bucket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hot_rows_return_their_memory_once_they_go_unread() {
        let options = StoreEnvOptions { block_cache_bytes: 8 << 20, write_buffer_bytes: 4 << 20, ..Default::default() };
        let cache = RowCache::new(RowTable::new(&options), Sequence(0));
        for n in 0..20_000_u64 {
            let key = [n.to_be_bytes(); 2].concat();
            let slot = cache.slot(strip_stamp(&key));
            slot.insert(&mut slot.bucket.lock(), &key, &[0; 192], Sequence(0), HOT);
        }
        for (passes, mib) in [(0, 3), (1, 3), (1, 1)] {
            (0..passes * COOLING_STEPS).for_each(|step| cache.table.cool(step));
            assert_eq!(cache.table.bytes(), mib << 20);
        }
    }
}
