//! Caches the newest version of small rows, so that a repeated point read needs no RocksDB iterator.
//!
//! A node's stores share one hash table, whose buckets each evict their least recently used rows. Reads add entries,
//! and writes update only those that exist. Apply never reads the cache.
//!
//! # Invariants
//!
//! - An entry is its row's newest version in every snapshot from `since` through the store's last recorded write. Other
//!   snapshots read RocksDB. An expired version may outlast the equivalent tombstone that a compaction makes of it.
//! - A read adds an entry only if no write has followed its snapshot, which it checks under the bucket's lock. A write
//!   takes that lock after it becomes visible, so it either prevents the entry or finds it.
//! - An ingestion may not advance the sequence number, and clears the cache only afterwards. That is safe because no
//!   client reads its range before a later commit activates it.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use drover_hlc::Timestamp;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::derived::Sequence;
use crate::engine::{STAMP_BYTES, strip_stamp};
use crate::error::StoreError;
use crate::scan::{decode_value, split, version_key};
use crate::value::Stored;
use crate::view::View;

const BUCKET_BYTES: usize = 4 << 10;
/// The limit on a cached key and its value together.
const MAX_ROW_BYTES: usize = 2 << 10;

/// Issues epochs, so that no two stores have the same one.
static EPOCHS: AtomicU64 = AtomicU64::new(0);

/// The buckets of a node. Each lists its most recently used entry first.
#[derive(Clone)]
pub(crate) struct RowTable(Arc<[Mutex<Vec<Entry>>]>);

impl RowTable {
    pub fn new(bytes: usize) -> Self {
        Self((0..(bytes / BUCKET_BYTES).max(1)).map(|_| Mutex::default()).collect())
    }
}

struct Entry {
    epoch: u64,
    hash: u64,
    since: Sequence,
    /// The version's physical key and stored value. A row without versions has timestamp zero and an empty value.
    row: Box<[u8]>,
    prefix_bytes: usize,
}

/// One store's access to the table.
pub(crate) struct RowCache {
    table: RowTable,
    /// Part of each entry's identity.
    epoch: AtomicU64,
    /// The last write that the entries reflect.
    recorded: AtomicU64,
}

impl RowCache {
    pub fn new(table: RowTable, opened_at: Sequence) -> Self {
        Self { table, epoch: EPOCHS.fetch_add(1, SeqCst).into(), recorded: opened_at.0.into() }
    }

    /// Like [`View::version`], for a frozen view.
    pub fn version(
        &self,
        view: &View<'_>,
        prefix: &[u8],
        at: Timestamp,
    ) -> Result<Option<(Timestamp, Stored)>, StoreError> {
        let sequence = view.sequence();
        if sequence.0 > self.recorded.load(SeqCst) {
            return view.version(prefix, at);
        }
        let slot = self.slot(prefix);
        let mut bucket = slot.bucket.lock();
        if let Some(index) = slot.find(&bucket) {
            bucket[..=index].rotate_right(1);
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
            if view.is_latest() && slot.find(&bucket).is_none() {
                slot.insert(&mut bucket, key, value, sequence);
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
        if let Some(index) = slot.find(&bucket).filter(|&index| key <= &bucket[index].row[..key.len()]) {
            bucket.remove(index);
            if let Some(value) = value {
                slot.insert(&mut bucket, key, value, sequence);
            }
        }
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
        Slot { bucket: &self.table.0[hash as usize % self.table.0.len()], epoch, hash, prefix }
    }
}

/// Where one row's entry belongs.
struct Slot<'a> {
    bucket: &'a Mutex<Vec<Entry>>,
    epoch: u64,
    hash: u64,
    prefix: &'a [u8],
}

impl Slot<'_> {
    fn find(&self, bucket: &[Entry]) -> Option<usize> {
        bucket.iter().position(|entry| {
            entry.hash == self.hash && entry.epoch == self.epoch && entry.row[..entry.prefix_bytes] == *self.prefix
        })
    }

    fn insert(&self, bucket: &mut Vec<Entry>, key: &[u8], value: &[u8], since: Sequence) {
        if key.len() + value.len() > MAX_ROW_BYTES {
            return;
        }
        let row = [key, value].concat().into();
        let entry = Entry { epoch: self.epoch, hash: self.hash, since, row, prefix_bytes: self.prefix.len() };
        let mut bytes = size_of::<Entry>() + entry.row.len();
        bucket.retain(|older| {
            bytes += size_of::<Entry>() + older.row.len();
            bytes <= BUCKET_BYTES
        });
        // Spare capacity would be outside the budget.
        bucket.reserve_exact(1);
        bucket.insert(0, entry);
        bucket.shrink_to_fit();
    }
}
