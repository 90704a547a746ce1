//! Keeps point lookups from waiting for the disk on a runtime worker.
//!
//! A worker first asks only the memtables and the block cache. After a miss, it hands its other tasks to another thread
//! and repeats that one lookup in the same view, so the caller never learns of the miss. This takes a thread per waiting
//! task. Callers whose number the clients choose use [`cached_only`] instead, and queue.
//!
//! Range iterators always may read the disk, so a miss cannot end a scan. RocksDB's `MultiGet` must not use the cache
//! tier either, because it reports some misses as success.

use std::cell::Cell;

use drover_seams::blocking;
use rocksdb::{ErrorKind, ReadTier};

use crate::error::StoreError;

thread_local! {
    /// Inside [`cached_only`]: whether a lookup has missed.
    static MISSED: Cell<Option<bool>> = const { Cell::new(None) };
}

/// Runs `read` with point lookups that fail instead of reading the disk. If one did, returns `None`, whatever `read`
/// made of the error. `read` must have no side effects.
pub fn cached_only<T>(read: impl FnOnce() -> T) -> Option<T> {
    /// Ends the mode even if `read` panics, because this thread may run apply next.
    struct Restore(Option<bool>);
    impl Drop for Restore {
        fn drop(&mut self) {
            MISSED.set(self.0);
        }
    }
    let _restore = Restore(MISSED.replace(Some(false)));
    let result = read();
    (MISSED.get() == Some(false)).then_some(result)
}

/// Runs a point lookup, and repeats it if it needs the disk.
pub(crate) fn look_up<T>(lookup: impl Fn(ReadTier) -> Result<T, rocksdb::Error>) -> Result<T, StoreError> {
    if !blocking::may_block() {
        match lookup(ReadTier::BlockCache) {
            Err(miss) if miss.kind() == ErrorKind::Incomplete => {
                if MISSED.get().is_some() {
                    MISSED.set(Some(true));
                    return Err(StoreError::Engine { message: miss.into_string() });
                }
            }
            result => return Ok(result?),
        }
    }
    Ok(blocking::anywhere(|| lookup(ReadTier::All))?)
}
