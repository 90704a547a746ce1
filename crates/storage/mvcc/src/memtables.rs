//! The budget that the memtables of a node's stores share (`docs/internals/design/0040-memory.md`).
//!
//! RocksDB's write buffer manager only charges memtables to the block cache here. Its own limit would flush whichever
//! store is written next, however little that frees. Instead:
//!
//! - Each store enlarges the cache by the overhead of its memtables, so the budget holds only rows.
//! - A thread flushes the largest stores whenever rows take more than three quarters of the budget.
//! - If flushes fall behind, a store with more than an equal share flushes before its next write. It then stalls on its
//!   own memtables, so a busy group does not block the others.
//!
//! The same thread gives the cache the memory that the row cache leaves, and sets the pace of compactions. In
//! deterministic mode there is no thread.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rocksdb::{Cache, FlushOptions, WriteBatch, WriteBufferManager, properties};

use crate::engine::{self, Db, EMPTY_MEMTABLES_BYTES, Family, MEMTABLES_OVERHEAD_BYTES, handle};
use crate::env::StoreEnvOptions;
use crate::error::StoreError;
use crate::pace::{Backlog, CompactionPace};
use crate::row_cache::RowTable;

/// What a memtable needs for a row besides its key and value.
const ROW_OVERHEAD_BYTES: usize = 24;
/// How often the stores are measured while the budget's worth of rows is written.
const CHECKS_PER_BUDGET: usize = 16;
const SECOND: Duration = Duration::from_secs(1);

/// A store's database until it closes. The thread uses it only under this lock, and so never keeps it open.
type Slot = Arc<Mutex<Option<Arc<Db>>>>;

/// The block cache, and what its capacity depends on.
#[derive(Clone)]
struct Blocks {
    cache: Cache,
    total_bytes: usize,
    rows: Arc<RowTable>,
}

impl Blocks {
    /// The caller holds the lock on the list of `stores`.
    fn resize(&self, stores: usize) {
        let bytes = self.total_bytes.saturating_sub(self.rows.bytes());
        self.cache.clone().set_capacity(bytes.saturating_add(stores * MEMTABLES_OVERHEAD_BYTES));
    }
}

pub(crate) struct MemtableBudget {
    pub accounting: WriteBufferManager,
    pub pace: Arc<CompactionPace>,
    bytes: usize,
    blocks: Blocks,
    slots: Arc<Mutex<Vec<Slot>>>,
    /// The length of `slots`, which writers read without its lock.
    stores: AtomicUsize,
    unchecked_bytes: AtomicUsize,
    /// Wakes the thread, which ends when this is dropped. `None` in deterministic mode.
    wake: Option<SyncSender<()>>,
}

impl MemtableBudget {
    pub fn new(options: &StoreEnvOptions, cache: &Cache, rows: &Arc<RowTable>) -> Result<Arc<Self>, StoreError> {
        let blocks = Blocks { cache: cache.clone(), total_bytes: options.block_cache_bytes, rows: Arc::clone(rows) };
        let bytes = options.write_buffer_bytes;
        let slots = Arc::new(Mutex::new(Vec::<Slot>::new()));
        let (wake, woken) = mpsc::sync_channel::<()>(1);
        let pace = Arc::new(CompactionPace::new(options.background_bytes_per_second));
        if !options.in_step {
            let slots = Arc::clone(&slots);
            let blocks = blocks.clone();
            let pace = Arc::clone(&pace);
            let began = Instant::now();
            let run = move || {
                for second in 1.. {
                    while let Some(wait) = (SECOND * second).checked_sub(began.elapsed()) {
                        match woken.recv_timeout(wait) {
                            Ok(()) => flush_largest(&slots, bytes / 4 * 3),
                            Err(RecvTimeoutError::Timeout) => break,
                            Err(RecvTimeoutError::Disconnected) => return,
                        }
                    }
                    pace.update(|| backlogs(&slots));
                    blocks.rows.cool(second as usize);
                    let stores = slots.lock();
                    blocks.resize(stores.len());
                }
            };
            let thread = std::thread::Builder::new().name("store-flush".to_owned()).spawn(run);
            thread.map_err(|error| StoreError::Io { message: format!("starting the flush thread: {error}") })?;
        }
        Ok(Arc::new(Self {
            // A limit of 0 is none.
            accounting: WriteBufferManager::new_write_buffer_manager_with_cache(0, false, cache.clone()),
            pace,
            bytes,
            blocks,
            slots,
            stores: AtomicUsize::new(0),
            unchecked_bytes: AtomicUsize::new(0),
            wake: (!options.in_step).then_some(wake),
        }))
    }

    /// Includes a store until the result is dropped.
    pub fn register(self: &Arc<Self>, db: &Arc<Db>) -> Registration {
        let slot = Arc::new(Mutex::new(Some(Arc::clone(db))));
        self.change_slots(|slots| slots.push(Arc::clone(&slot)));
        Registration { budget: Arc::clone(self), slot }
    }

    fn change_slots(&self, change: impl FnOnce(&mut Vec<Slot>)) {
        let mut slots = self.slots.lock();
        change(&mut slots);
        self.stores.store(slots.len(), Relaxed);
        self.blocks.resize(slots.len());
    }

    /// Writes a batch to the memtables of `db`.
    pub fn write(&self, db: &Db, batch: WriteBatch) -> Result<(), StoreError> {
        let bytes = batch.size_in_bytes() + batch.len() * ROW_OVERHEAD_BYTES;
        db.write_opt(batch, &engine::without_wal())?;
        self.pace.count_written(bytes as u64);
        if let Some(wake) = &self.wake
            && self.unchecked_bytes.fetch_add(bytes, Relaxed) + bytes >= self.bytes / CHECKS_PER_BUDGET
        {
            self.unchecked_bytes.store(0, Relaxed);
            // If the channel is full, a check is already due.
            let _ = wake.try_send(());
        }
        Ok(())
    }

    /// Whether flushes are half the budget behind, and the registered `db` has more than an equal share.
    pub fn is_exceeded_by(&self, db: &Db) -> bool {
        let stores = self.stores.load(Relaxed);
        let rows = self.accounting.get_usage().saturating_sub(stores * MEMTABLES_OVERHEAD_BYTES);
        self.wake.is_some() && rows.saturating_sub(self.bytes) > self.bytes / 2 && row_bytes(db) > self.bytes / stores
    }
}

/// A store's part in the budget. Cancel its background work before dropping this, or the drop may wait for a flush.
pub(crate) struct Registration {
    budget: Arc<MemtableBudget>,
    slot: Slot,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.budget.change_slots(|slots| slots.retain(|slot| !Arc::ptr_eq(slot, &self.slot)));
        *self.slot.lock() = None;
    }
}

fn backlogs(slots: &Mutex<Vec<Slot>>) -> Vec<Backlog> {
    let slots = slots.lock().clone();
    slots.iter().filter_map(|slot| slot.lock().as_deref().map(Backlog::of)).collect()
}

/// Flushes stores, largest first, until the others have at most `target_bytes`.
fn flush_largest(slots: &Mutex<Vec<Slot>>, target_bytes: usize) {
    let slots = slots.lock().clone();
    let mut sizes: Vec<_> = slots.iter().map(|slot| (slot.lock().as_deref().map_or(0, row_bytes), slot)).collect();
    sizes.sort_unstable_by_key(|&(bytes, _)| Reverse(bytes));
    let mut total: usize = sizes.iter().map(|&(bytes, _)| bytes).sum();
    for (bytes, slot) in sizes {
        if total <= target_bytes {
            return;
        }
        // A skipped store counts as flushed, because flushing smaller ones instead would free little.
        if let Some(db) = slot.lock().as_deref().filter(|db| !engine::flush_would_wait(db)) {
            start_flush(db);
        }
        total -= bytes;
    }
}

/// The size of the rows that no flush has taken yet.
pub(crate) fn row_bytes(db: &Db) -> usize {
    let sizes = Family::ALL.map(|family| engine::property(db, family, properties::CUR_SIZE_ACTIVE_MEM_TABLE));
    (sizes.iter().sum::<u64>() as usize).saturating_sub(EMPTY_MEMTABLES_BYTES)
}

/// Starts an atomic flush. Blocks only while the store's own flushes or compactions are behind.
pub(crate) fn start_flush(db: &Db) {
    let mut options = FlushOptions::default();
    options.set_wait(false);
    // This fails if the store is closing, has stopped writes, or has a disk error that its next write reports. It
    // cannot grow in any of these cases.
    let _ = db.flush_cfs_opt(&Family::ALL.map(|family| handle(db, family)), &options);
}
