//! Frees a deleted range of versions by deleting its table files, so that no compaction has to read them.
//!
//! A batch deletes a range with one range tombstone. The next flush then calls RocksDB's `DeleteFilesInRange`, which
//! deletes the files below L0 that lie inside the range, whatever they hold. Ordinary compactions later rewrite the files
//! at the range's edges and in L0.
//!
//! # Invariants
//!
//! - **The tombstone is durable first.** After a crash, and in a checkpoint, the store either has all rows of the range
//!   or has deleted it.
//! - **No compaction starts between the commit and the deletion.** The tombstone and all later rows of the range thus
//!   stay in L0, where RocksDB also puts a table file that overlaps the tombstone. So the deleted files hold only dead
//!   rows, and the tombstone still hides those in the files that remain.
//! - **No open snapshot predates the tombstone.** An iterator needs no such rule, because it keeps its files.
//!
//! Deleting the files changes no read. If the store cannot meet a condition, or restarts first, it forgets the range and
//! compactions free it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use drover_guards::{self as guards, Guard};
use drover_seams::blocking;
use parking_lot::{Mutex, MutexGuard};
use rocksdb::{LiveFile, properties};

use crate::bounds::PhysicalRange;
use crate::derived::Sequence;
use crate::engine::{self, Db, Family, handle};
use crate::error::StoreError;
use crate::store::GroupStore;

/// How long a flush waits for older snapshots. Those of requests end much sooner, but a digest may keep one for hours.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_millis(500);
const SNAPSHOT_POLL: Duration = Duration::from_millis(5);

/// A deleted range, and the write that deleted it.
struct DroppedRange {
    range: PhysicalRange,
    deleted_at: Sequence,
}

/// The deleted ranges of one store whose files await the next flush.
#[derive(Default)]
pub(crate) struct DroppedRanges {
    /// While there are any, no compaction starts. The lock is taken before that of commits, and orders all changes to
    /// the options of compactions.
    ranges: Mutex<Vec<DroppedRange>>,
    /// Whether automatic compactions are paused until the next flush.
    is_pausing: AtomicBool,
    manual_compactions: Arc<()>,
}

/// The ranges that a batch is about to delete.
pub(crate) struct PendingDrop<'a> {
    all: MutexGuard<'a, Vec<DroppedRange>>,
    own: Vec<PhysicalRange>,
}

impl PendingDrop<'_> {
    /// Records that the batch was written.
    pub fn committed(mut self, deleted_at: Sequence) {
        self.all.extend(self.own.into_iter().map(|range| DroppedRange { range, deleted_at }));
    }
}

/// See [`DroppedRanges::begin_manual_compaction`].
pub(crate) struct ManualCompaction {
    _count: Arc<()>,
}

impl DroppedRanges {
    /// Whether automatic compactions are paused until the next flush. Never blocks.
    pub fn is_pausing(&self) -> bool {
        self.is_pausing.load(Ordering::Acquire)
    }

    /// Pauses compactions for a batch that is about to delete `deleted`. Returns `None` if no file can be deleted.
    pub fn begin_drop(&self, store: &GroupStore, mut deleted: Vec<PhysicalRange>) -> Option<PendingDrop<'_>> {
        if deleted.is_empty() {
            return None;
        }
        blocking::anywhere(move || {
            let files = store.db().live_files().ok()?;
            deleted.retain(|range| files.iter().any(|file| is_deletable(file, range)));
            if deleted.is_empty() {
                return None;
            }
            let all = self.ranges.lock();
            if Arc::strong_count(&self.manual_compactions) > 1 {
                return None;
            }
            if all.is_empty() {
                self.is_pausing.store(true, Ordering::Release);
                // RocksDB writes its options to a file. A full disk must not stop the batch that would free it, and the
                // batch's own write reports a store that has failed.
                store.keeping_files(|| store.set_auto_compactions(Family::Data)).ok()?;
            }
            Some(PendingDrop { all, own: deleted })
        })
    }

    /// Forgets the ranges, and accepts no others until the result is dropped. A manual compaction ignores the pause, so
    /// every one of the `data` column family must hold the result.
    pub fn begin_manual_compaction(&self) -> ManualCompaction {
        let mut ranges = self.ranges.lock();
        ranges.clear();
        ManualCompaction { _count: Arc::clone(&self.manual_compactions) }
    }

    /// Applies the store's current reasons to pause compactions to all column families.
    pub fn update_compactions(&self, store: &GroupStore) -> Result<(), StoreError> {
        store.keeping_files(|| {
            let _ranges = self.ranges.lock();
            Family::ALL.into_iter().try_for_each(|family| store.set_auto_compactions(family))
        })
    }

    /// Deletes the files of the ranges that were deleted at or before `flushed`, which must be durable. Resumes
    /// compactions if no range is left.
    pub fn delete_files(&self, store: &GroupStore, flushed: Sequence) -> Result<(), StoreError> {
        if !self.is_pausing() {
            return Ok(());
        }
        let db = store.db();
        let timeout = if store.is_deterministic() { Duration::ZERO } else { SNAPSHOT_TIMEOUT };
        // Unlinking gigabytes takes long, so it follows the release of the lock and the end of the pause.
        store.keeping_files(|| {
            let mut ranges = self.ranges.lock();
            let durable: Vec<_> = ranges.extract_if(.., |dropped| dropped.deleted_at <= flushed).collect();
            let deadline = Instant::now() + timeout;
            for DroppedRange { range, deleted_at } in durable {
                if wait_for_older_snapshots(db, deleted_at, deadline) || !guards::on(Guard::FilesOutliveSnapshots) {
                    // RocksDB includes the upper bound, but no row has that key.
                    db.delete_file_in_range_cf(handle(db, Family::Data), &range.lower, &range.end())?;
                }
            }
            if !ranges.is_empty() {
                return Ok(());
            }
            self.is_pausing.store(false, Ordering::Release);
            store.set_auto_compactions(Family::Data).inspect_err(|_| self.is_pausing.store(true, Ordering::Release))
        })
    }
}

fn is_deletable(file: &LiveFile, range: &PhysicalRange) -> bool {
    let is_inside = |key: &Option<Vec<u8>>| key.as_ref().is_some_and(|key| range.contains(key));
    file.level > 0
        && file.column_family_name == Family::Data.name()
        && is_inside(&file.start_key)
        && is_inside(&file.end_key)
}

/// Waits until every open snapshot contains the write at `sequence`. Returns false if one does not by `deadline`.
fn wait_for_older_snapshots(db: &Db, sequence: Sequence, deadline: Instant) -> bool {
    loop {
        // If the last snapshot ends between the two reads, the oldest is zero, and the next poll succeeds.
        if engine::property(db, Family::Data, properties::NUM_SNAPSHOTS) == 0
            || engine::property(db, Family::Data, c"rocksdb.oldest-snapshot-sequence") >= sequence.0
        {
            return true;
        }
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(SNAPSHOT_POLL);
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{Interval, LogicalKey, ShardId, Timestamp};

    use super::*;
    use crate::{StoreEnv, StoreEnvOptions, Stored};

    #[test]
    fn a_manual_compaction_keeps_the_rows_that_were_written_after_a_drop() {
        for is_already_running in [false, true] {
            let root = tempfile::tempdir().unwrap();
            let store = StoreEnv::new(StoreEnvOptions::default()).unwrap().open(&root.path().join("live")).unwrap();
            let shard = ShardId(1);
            let key = LogicalKey::plain("k");
            let replace_all = |at: u64| {
                let mut batch = store.batch();
                batch.delete_range(shard, &Interval::all());
                batch.put_version(shard, &key, Timestamp::from_raw(at), &Stored::Tombstone).unwrap();
                batch.commit().unwrap();
            };
            replace_all(1);
            store.compact().unwrap();

            let running = is_already_running.then(|| store.dropped.begin_manual_compaction());
            replace_all(2);
            assert_eq!(store.dropped.is_pausing(), !is_already_running);
            let running = running.unwrap_or_else(|| store.dropped.begin_manual_compaction());
            // This moves the new row into a file below L0 that lies inside the range.
            engine::compact(store.db());
            drop(running);
            store.flush().unwrap();
            let newest = store.snapshot().newest(shard, &key).unwrap();
            assert_eq!(newest, Some((Timestamp::from_raw(2), Stored::Tombstone)));
            assert!(!store.dropped.is_pausing());
        }
    }
}
