//! Periodic full scans that remove deleted and expired keys, and the compactions that free the space of all garbage.
//!
//! A compaction sees only some of a key's versions, so the filter in `gc` must always keep the newest one at or below
//! the safe point: a tombstone may hide an older value in another file. A sweep sees all versions, so it can delete
//! such a tombstone or expired value together with all older versions.
//!
//! RocksDB compacts in response to writes, so garbage would stay on disk once they slow down. A sweep therefore also
//! measures the garbage (`census`) and compacts where that is worth the work (`plan`). On a full disk, far less
//! garbage is worth it.
//!
//! # Invariants
//!
//! - A sweep does not affect reads at or above the safe point, the digest or exports (see `retention`). Each replica
//!   can therefore sweep independently at any time, and a crash may safely undo any suffix of a sweep's writes.
//! - Sweeps follow the same rules as `gc`: a safe point takes effect once it is durable, and a pin immediately.

mod census;
mod compaction;
mod pass;
mod plan;
mod schedule;

use drover_hlc::Timestamp;
use parking_lot::Mutex;

use self::compaction::{Compacted, Compaction};
use self::pass::Pass;
use self::plan::{Plan, SpaceLimits, has_many_deletions};
pub(crate) use self::schedule::Changes;
use self::schedule::Schedule;
use crate::bounds::PhysicalRange;
use crate::engine::{Db, Family};
use crate::error::StoreError;
use crate::gc::{EffectiveRules, GcState};
use crate::stats::TableTotals;
use crate::store::GroupStore;

/// The result of one sweep step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SweepProgress {
    /// Bytes scanned or rewritten, or 0 if no sweep is due or a compaction is still running.
    pub bytes: usize,
    /// Number of versions removed.
    pub removed: u64,
    /// Whether the sweep has more rows to scan or compact.
    pub more: bool,
}

/// Tracks the current sweep's progress and when the next sweep is due.
#[derive(Default)]
pub(crate) struct Sweeper {
    work: Mutex<Work>,
    /// Commits take this lock, so it is never held during I/O.
    schedule: Mutex<Schedule>,
}

/// What remains of the current sweep: the pass, then the plan, then the other column families.
#[derive(Default)]
struct Work {
    pass: Option<Pass>,
    plan: Plan,
    families: Vec<Family>,
    running: Option<Compaction>,
}

impl Sweeper {
    /// Accounts for a committed batch.
    pub fn committed(&self, changes: &Changes, garbage_from: Timestamp) {
        self.schedule.lock().committed(changes, garbage_from);
    }

    /// See [`GroupStore::limit_space`].
    pub fn limit_space(&self, garbage_bytes: u64, free_bytes: u64) {
        self.schedule.lock().limit(SpaceLimits { garbage_bytes, free_bytes });
    }

    /// Scans the next `bytes` of rows, or advances the compactions that follow the scan.
    pub fn advance(&self, store: &GroupStore, gc: &GcState, bytes: usize) -> Result<SweepProgress, StoreError> {
        let mut work = self.work.lock();
        if !work.plan.is_done() {
            // A new pin keeps the compaction from removing what the pass has counted.
            self.schedule.lock().repeat_if_changed(&gc.effective().ranges());
        }
        let progress = if work.is_compacting() { work.compact(store) } else { self.scan(&mut work, store, gc, bytes) };
        if progress.is_err() {
            *work = Work::default();
            self.schedule.lock().at(Timestamp::ZERO);
        }
        Ok(SweepProgress { more: work.pass.is_some() || work.is_compacting(), ..progress? })
    }

    fn start(&self, rules: &EffectiveRules, highest: Timestamp) -> bool {
        let mut schedule = self.schedule.lock();
        schedule.check_kept(|prefix| rules.of(prefix));
        schedule.start(highest, rules.ranges())
    }

    fn scan(
        &self,
        work: &mut Work,
        store: &GroupStore,
        gc: &GcState,
        bytes: usize,
    ) -> Result<SweepProgress, StoreError> {
        let (db, rules) = (store.db(), gc.effective());
        let highest = rules.highest().unwrap_or(Timestamp::ZERO);
        if work.pass.is_some() {
            self.schedule.lock().resume(&rules.ranges());
        } else if !self.start(&rules, highest) {
            work.families = families_to_compact(db, false);
            return Ok(SweepProgress::default());
        }
        let mut pass = work.pass.take().unwrap_or_else(|| Pass::start(db));
        let progress = pass.step(store, &rules, &self.schedule, bytes)?;
        if progress.more {
            work.pass = Some(pass);
        } else {
            work.plan = pass.finish(db, &self.schedule, highest);
            work.families = families_to_compact(db, true);
        }
        Ok(progress)
    }
}

impl Work {
    fn is_compacting(&self) -> bool {
        self.running.is_some() || !self.plan.is_done() || !self.families.is_empty()
    }

    fn compact(&mut self, store: &GroupStore) -> Result<SweepProgress, StoreError> {
        let compacted = match &self.running {
            Some(running) => running.poll()?,
            None => self.start_compaction(store)?,
        };
        let Some(Compacted { freed, file_bytes }) = compacted else { return Ok(SweepProgress::default()) };
        self.running = None;
        self.plan.freed(freed);
        Ok(SweepProgress { bytes: usize::try_from(file_bytes).unwrap_or(usize::MAX), ..SweepProgress::default() })
    }

    /// Starts the next compaction. In deterministic mode, runs it to the end.
    fn start_compaction(&mut self, store: &GroupStore) -> Result<Option<Compacted>, StoreError> {
        let (family, range) = match self.plan.pop() {
            Some(range) => (Family::Data, range),
            None => (self.families.pop().expect("a compaction remains"), PhysicalRange::ALL),
        };
        if store.is_deterministic() {
            // The compaction's own flush would number the files in an arbitrary order.
            store.flush()?;
            return Ok(Some(compaction::compact(store.db(), family, &range)));
        }
        self.running = Some(Compaction::start(store.db(), family, range)?);
        Ok(None)
    }
}

fn families_to_compact(db: &Db, after_sweep: bool) -> Vec<Family> {
    let is_due = |&family: &Family| has_many_deletions(&TableTotals::of(db, family), after_sweep);
    [Family::Locks, Family::Records, Family::Tracker].into_iter().filter(is_due).collect()
}
