//! A manual compaction that does not keep its store open.
//!
//! RocksDB's call blocks until the compaction ends. It runs on a thread of its own, so that the caller can release the
//! store at any time. Closing the store cancels the compaction.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::bounds::PhysicalRange;
use crate::dropped::ManualCompaction;
use crate::engine::{self, Db, Family};
use crate::error::StoreError;
use crate::stats::TableTotals;
use crate::store::GroupStore;

/// How long one sweep step waits for a compaction.
const WAIT: Duration = Duration::from_millis(50);

/// A running compaction. Dropping it waits for its thread.
pub(super) struct Compaction {
    outcome: Receiver<Compacted>,
    thread: Option<JoinHandle<()>>,
}

/// The effect of a compaction. Concurrent flushes and compactions make it approximate.
pub(super) struct Compacted {
    /// Uncompressed bytes by which the column family shrank.
    pub freed: u64,
    /// Compressed size of the range afterwards.
    pub file_bytes: u64,
}

/// Compacts a range on the calling thread.
pub(super) fn compact_here(store: &GroupStore, family: Family, range: &PhysicalRange) -> Compacted {
    compact(store.db(), family, range, begin(store, family))
}

fn begin(store: &GroupStore, family: Family) -> Option<ManualCompaction> {
    (family == Family::Data).then(|| store.dropped.begin_manual_compaction())
}

fn compact(db: &Db, family: Family, range: &PhysicalRange, _manual: Option<ManualCompaction>) -> Compacted {
    let before = TableTotals::of(db, family).row_bytes;
    engine::compact_range(db, family, range);
    let freed = before.saturating_sub(TableTotals::of(db, family).row_bytes);
    Compacted { freed, file_bytes: engine::file_bytes(db, family, range) }
}

impl Compaction {
    pub fn start(store: &GroupStore, family: Family, range: PhysicalRange) -> Result<Self, StoreError> {
        let db = store.db();
        let manual = begin(store, family);
        let (sender, outcome) = mpsc::channel();
        let own = Arc::clone(db);
        let run = move || sender.send(compact(&own, family, &range, manual)).expect("the receiver outlives the thread");
        let thread = thread::Builder::new().name("store-compact".to_owned()).spawn(run);
        let thread = thread.map_err(|error| StoreError::io("starting a compaction of", db.path(), &error))?;
        Ok(Self { outcome, thread: Some(thread) })
    }

    /// Waits briefly. Returns `None` if the compaction is still running.
    pub fn poll(&self) -> Result<Option<Compacted>, StoreError> {
        match self.outcome.recv_timeout(WAIT) {
            Ok(compacted) => Ok(Some(compacted)),
            Err(RecvTimeoutError::Timeout) => Ok(None),
            Err(RecvTimeoutError::Disconnected) => {
                Err(StoreError::Engine { message: "a compaction thread panicked".to_owned() })
            }
        }
    }
}

impl Drop for Compaction {
    fn drop(&mut self) {
        // `poll` reports a panic.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
