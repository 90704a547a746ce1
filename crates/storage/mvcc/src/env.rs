//! Resources shared by a node's stores, and management of the stores' directories.

use std::collections::{BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rocksdb::{Cache, Env, LruCacheOptions, Options};

use crate::derived::Pools;
use crate::error::StoreError;
use crate::install;
use crate::memtables::MemtableBudget;
use crate::row_cache::RowTable;
use crate::store::GroupStore;

/// Resource limits. Each applies to all of a node's stores combined, unless stated otherwise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreEnvOptions {
    /// Memory for cached rows and blocks, and for memtables. The heads of large values and the runs of dead keys
    /// may take another half of this, and the keys of recent writes an eighth. Each store adds half a MiB for its empty
    /// memtables.
    pub block_cache_bytes: usize,
    /// The share of the block cache for unflushed rows. The largest stores are flushed to stay within it.
    pub write_buffer_bytes: usize,
    /// Number of flush threads, and also of compaction threads.
    pub background_threads: u32,
    /// Write rate limit for flushes and compactions. A saturated disk delays small syncs, such as the Raft log's, by
    /// 100 ms or more. At half that rate they are not delayed.
    pub background_bytes_per_second: u64,
    /// Maximum number of open table files per store.
    pub max_open_files: u32,
    /// Deterministic mode, for simulations. Stores compact synchronously in [`GroupStore::flush`] instead of in the
    /// background, so the set of files and their sizes depend only on the writes and flushes.
    pub in_step: bool,
}

impl Default for StoreEnvOptions {
    fn default() -> Self {
        Self {
            block_cache_bytes: 128 << 20,
            write_buffer_bytes: 64 << 20,
            background_threads: 2,
            background_bytes_per_second: u64::MAX,
            max_open_files: 256,
            in_step: false,
        }
    }
}

/// The RocksDB objects that stores share.
pub(crate) struct EnvResources {
    pub options: StoreEnvOptions,
    pub block_cache: Cache,
    pub memtables: Arc<MemtableBudget>,
    pub derived: Pools,
    pub rows: Arc<RowTable>,
    /// See [`StoreEnv::persist_spans`].
    pub persists_spans: AtomicBool,
    /// See [`StoreEnv::defer_small_flushes`].
    pub defers_small_flushes: AtomicBool,
    /// See [`StoreEnv::pause_compactions`].
    paused: Mutex<HashSet<PathBuf>>,
    pub env: Env,
    /// Every store's options start as a copy of these, so all stores share one background write rate limiter.
    pub common: Options,
}

/// Refill period of the rate limiter. Small, frequent refills keep a queue from building up at the disk.
const REFILL_US: i64 = 10_000;
/// The rate limiter serves compactions before flushes one time in this many.
const FAIRNESS: i32 = 10;
/// Minimum size of a block cache shard. A block that exceeds its shard is read again on every use, and large values and
/// the unpartitioned filters of release 0.2 take several megabytes.
const CACHE_SHARD_BYTES: usize = 32 << 20;
/// RocksDB's default limit.
const MAX_CACHE_SHARDS: usize = 64;

fn block_cache(bytes: usize) -> Cache {
    let mut options = LruCacheOptions::default();
    options.set_capacity(bytes);
    options.set_num_shard_bits((bytes / CACHE_SHARD_BYTES).clamp(1, MAX_CACHE_SHARDS).ilog2() as i32);
    Cache::new_lru_cache_opts(&options)
}

impl EnvResources {
    /// Whether the store in `dir` must not compact.
    pub fn is_paused(&self, dir: &Path) -> bool {
        dir.parent().is_some_and(|parent| self.paused.lock().contains(parent))
    }

    pub fn new(options: StoreEnvOptions) -> Result<Self, StoreError> {
        let block_cache = block_cache(options.block_cache_bytes);
        let rows = RowTable::new(&options);
        let mut common = Options::default();
        // In deterministic mode, nothing may depend on time.
        if let Ok(rate) = i64::try_from(options.background_bytes_per_second)
            && !options.in_step
        {
            common.set_ratelimiter(rate, REFILL_US, FAIRNESS);
        }
        Ok(Self {
            memtables: MemtableBudget::new(&options, &block_cache, &rows)?,
            rows,
            block_cache,
            derived: Pools::new(options.block_cache_bytes),
            persists_spans: AtomicBool::new(false),
            defers_small_flushes: AtomicBool::new(false),
            paused: Mutex::default(),
            env: Env::new()?,
            common,
            options,
        })
    }
}

/// The directories of open stores.
///
/// Shared by all environments of the process. RocksDB's own lock is not enough: before it takes that lock, it rotates
/// the store's info log, and fails if the current owner deletes the same files.
static OPEN: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
static CLOSED: Condvar = Condvar::new();

/// Marks a directory as in use. The store holds it until it is completely closed.
pub(crate) struct OpenDir {
    path: PathBuf,
}

impl OpenDir {
    fn mark(dir: &Path) -> Result<Self, StoreError> {
        let path = absolute(dir);
        if !OPEN.lock().insert(path.clone()) {
            return Err(StoreError::InUse { path });
        }
        Ok(Self { path })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for OpenDir {
    fn drop(&mut self) {
        OPEN.lock().remove(&self.path);
        CLOSED.notify_all();
    }
}

/// Opens, replaces and removes a node's stores. Clones are cheap and refer to the same environment.
#[derive(Clone)]
pub struct StoreEnv {
    resources: Arc<EnvResources>,
}

impl StoreEnv {
    /// Creates an environment with no open stores. All environments in a process share the same thread pools.
    ///
    /// # Errors
    /// If RocksDB cannot be set up.
    pub fn new(options: StoreEnvOptions) -> Result<Self, StoreError> {
        let threads = i32::try_from(options.background_threads).unwrap_or(i32::MAX).max(1);
        let mut resources = EnvResources::new(options)?;
        resources.env.set_background_threads(threads);
        resources.env.set_high_priority_background_threads(threads);
        Ok(Self { resources: Arc::new(resources) })
    }

    /// Lets all stores keep the timestamp bounds of their rows on disk, which release 0.5 does not. Without them, a
    /// store that is opened is read whole by its first sweep, and until then by every read of changes.
    pub fn persist_spans(&self) {
        self.resources.persists_spans.store(true, Ordering::Relaxed);
    }

    /// Enables [`GroupStore::can_defer_flush`].
    pub fn defer_small_flushes(&self) {
        self.resources.defers_small_flushes.store(true, Ordering::Relaxed);
    }

    /// Pauses or resumes the compactions and sweeps of the stores in `parent`. A compaction that meets a damaged block
    /// makes its store refuse all writes. An open store also needs [`GroupStore::update_compactions`].
    pub fn pause_compactions(&self, parent: &Path, paused: bool) {
        let mut all = self.resources.paused.lock();
        all.remove(&absolute(parent));
        all.extend(paused.then(|| absolute(parent)));
    }

    /// Opens or creates the store in `dir`, whose parent must exist. First recovers from any interrupted
    /// [`StoreEnv::install`] or [`StoreEnv::destroy`]. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`StoreError::InUse`] if the store is already open, [`StoreError::NewerFormat`], [`StoreError::NotAStore`],
    /// [`StoreError::Corruption`], or a disk error.
    pub fn open(&self, dir: &Path) -> Result<Arc<GroupStore>, StoreError> {
        let mark = OpenDir::mark(dir)?;
        install::recover(mark.path())?;
        GroupStore::open(mark, &self.resources)
    }

    /// Moves the checkpoint in `checkpoint_dir` to `live_dir`, replacing any store there. Both must be on the same file
    /// system. After a crash at any point, [`StoreEnv::open`] finds either the old store or the new one.
    ///
    /// # Errors
    /// [`StoreError::InUse`] if the store at `live_dir` is open, [`StoreError::NotAStore`] or
    /// [`StoreError::NewerFormat`] if the checkpoint is unusable, or a disk error.
    pub fn install(&self, checkpoint_dir: &Path, live_dir: &Path) -> Result<(), StoreError> {
        let mark = OpenDir::mark(live_dir)?;
        install::replace(checkpoint_dir, mark.path(), |_| Ok(()))
    }

    /// Durably removes the store at `dir`, if there is one.
    ///
    /// # Errors
    /// [`StoreError::InUse`] if the store is open, or a disk error.
    pub fn destroy(&self, dir: &Path) -> Result<(), StoreError> {
        let mark = OpenDir::mark(dir)?;
        install::remove(mark.path())
    }

    /// Blocks for up to `timeout` until all handles and snapshots of the stores in or under `dir` are dropped. Returns
    /// whether all of those stores are closed.
    pub fn wait_closed(&self, dir: &Path, timeout: Duration) -> bool {
        let path = absolute(dir);
        let is_open = |dirs: &mut BTreeSet<PathBuf>| dirs.iter().any(|open| open.starts_with(&path));
        let mut dirs = OPEN.lock();
        CLOSED.wait_while_for(&mut dirs, is_open, timeout);
        !is_open(&mut dirs)
    }
}

fn absolute(dir: &Path) -> PathBuf {
    // A node names its stores from its working directory, so that they stay in reach if its volume is moved or covered.
    if dir.starts_with(".") {
        return dir.to_owned();
    }
    std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned())
}
