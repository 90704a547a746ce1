//! Periodic full scans that remove deleted and expired keys.
//!
//! A compaction sees only some of a key's versions, so the filter in `gc` must always keep the newest one at or below
//! the safe point: a tombstone may hide an older value in another file. A sweep sees all versions, so it can delete
//! such a tombstone or expired value together with all older versions. RocksDB then compacts the deleted rows away.
//!
//! # Invariants
//!
//! - A sweep does not affect reads at or above the safe point, the digest or exports (see `retention`). Each replica
//!   can therefore sweep independently at any time, and a crash may safely undo any suffix of a sweep's writes.
//! - Sweeps follow the same rules as `gc`: a safe point takes effect once it is durable, and a pin immediately.

use std::sync::atomic::{AtomicU64, Ordering};

use drover_guards::{self as guards, Guard};
use drover_hlc::Timestamp;
use parking_lot::Mutex;
use rocksdb::WriteBatch;

use crate::bounds::PhysicalRange;
use crate::engine::{Db, Family, handle, without_wal};
use crate::error::StoreError;
use crate::gc::GcState;
use crate::retention::{Rank, Ranker};
use crate::scan::split;
use crate::value::{absent_from, is_absent_at};
use crate::view::{Caching, View};

/// The result of one sweep step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SweepProgress {
    /// Bytes scanned, or 0 if no sweep is due.
    pub bytes: usize,
    /// Number of versions removed.
    pub removed: u64,
    /// Whether the sweep has more rows to scan.
    pub more: bool,
}

/// Tracks the current sweep's progress and when the next sweep is due.
pub(crate) struct Sweeper {
    position: Mutex<Position>,
    /// No row with a safe point becomes garbage until a safe point reaches this timestamp. A writer lowers it after its
    /// write, and a sweep resets it before scanning, so a row that one sweep misses triggers the next.
    due: AtomicU64,
}

#[derive(Default)]
struct Position {
    /// Key of the next row to scan. Empty between sweeps.
    next: Vec<u8>,
    /// The ranges that had a safe point when the sweep started. Other ranges may gain one, for example after a move.
    gc_ranges: Vec<PhysicalRange>,
    /// Whether the sweep skipped a tombstone or expiring value because it had no safe point.
    skipped: bool,
}

impl Sweeper {
    /// Creates a sweeper for a store with unknown contents, so the first sweep is due immediately.
    pub fn new() -> Self {
        Self { position: Mutex::default(), due: AtomicU64::new(0) }
    }

    /// Schedules a sweep for when a safe point reaches `absent_from`.
    pub fn schedule(&self, absent_from: Timestamp) {
        self.due.fetch_min(absent_from.raw(), Ordering::AcqRel);
    }

    /// Sweeps the next `bytes` of rows, or slightly more.
    pub fn advance(&self, db: &Db, gc: &GcState, bytes: usize) -> Result<SweepProgress, StoreError> {
        let mut position = self.position.lock();
        let progress = self.step(&mut position, db, gc, bytes);
        if progress.is_err() {
            *position = Position::default();
            self.schedule(Timestamp::ZERO);
        }
        progress
    }

    fn step(&self, position: &mut Position, db: &Db, gc: &GcState, bytes: usize) -> Result<SweepProgress, StoreError> {
        let rules = gc.effective();
        let Position { next, gc_ranges, skipped } = position;
        let (ranges, due) = (rules.ranges(), self.due.load(Ordering::Acquire));
        if next.is_empty() {
            let is_due = rules.highest().is_some_and(|highest| highest.raw() >= due);
            if !is_due && (!*skipped || *gc_ranges == ranges) {
                return Ok(SweepProgress::default());
            }
            (*gc_ranges, *skipped) = (ranges, false);
            self.due.store(u64::MAX, Ordering::Release);
        } else if *gc_ranges != ranges {
            // Rows skipped earlier or later in this sweep may have a safe point by the time it ends.
            gc_ranges.clear();
        }
        let mut progress = SweepProgress::default();
        let (mut ranker, mut dead, mut batch) = (Ranker::default(), DeadVersions::default(), WriteBatch::default());
        let view = View::latest(db);
        let mut rows = view.rows(Family::Data, &PhysicalRange { lower: Vec::new(), upper: None }, Caching::Bypass);
        rows.seek(next.as_slice());
        next.clear();
        while let Some((key, value)) = rows.item() {
            let (prefix, commit_ts) = split(key)?;
            if !dead.belongs_to(prefix) {
                dead.delete(db, &mut batch);
            }
            // When a step ends within a key, it deletes the versions below the tombstone but keeps the tombstone. The
            // next step starts at the tombstone again.
            if progress.bytes >= bytes && dead.rows.len() != 1 {
                *next = dead.rows.first().map_or_else(|| key.to_vec(), Vec::clone);
                dead.rows.drain(..dead.rows.len().min(1));
                break;
            }
            progress.bytes += key.len() + value.len();
            match ranker.rank(prefix, commit_ts, |prefix| rules.of(prefix)) {
                Rank::Base(safe_point) if is_absent_at(value, safe_point) => dead.rows.push(key.to_vec()),
                Rank::Superseded if !dead.rows.is_empty() => dead.rows.push(key.to_vec()),
                // The compaction filter removes this version.
                Rank::Superseded => {}
                Rank::Live | Rank::Base(_) => match absent_from(value) {
                    Some(absent_from) if ranker.has_safe_point() => self.schedule(absent_from.max(commit_ts)),
                    Some(_) => *skipped = true,
                    None => {}
                },
            }
            rows.next();
        }
        rows.status()?;
        dead.delete(db, &mut batch);
        progress.more = !next.is_empty();
        progress.removed = batch.len() as u64;
        if !batch.is_empty() {
            db.write_opt(batch, &without_wal())?;
        }
        Ok(progress)
    }
}

/// Versions of one key that no permitted read can see: the newest one at or below the safe point, and those below it.
#[derive(Default)]
struct DeadVersions {
    /// Physical keys, newest first.
    rows: Vec<Vec<u8>>,
}

impl DeadVersions {
    fn belongs_to(&self, prefix: &[u8]) -> bool {
        self.rows.first().is_some_and(|row| split(row).is_ok_and(|(own, _)| own == prefix))
    }

    /// Deletes all of the versions in the same batch.
    fn delete(&mut self, db: &Db, batch: &mut WriteBatch) {
        let count = if guards::on(Guard::TombstonesStay) { self.rows.len() } else { 1 };
        for row in self.rows.drain(..).take(count) {
            batch.delete_cf(handle(db, Family::Data), row);
        }
    }
}
