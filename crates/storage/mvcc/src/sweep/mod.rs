//! Scans that remove deleted and expired keys, and the compactions that free the space of all garbage.
//!
//! A compaction sees only some of a key's versions, so the filter in `gc` must always keep the newest one at or below
//! the safe point: a tombstone may hide an older value in another file. A sweep sees all versions, so it can delete
//! such a tombstone or expired value together with all older versions. It reads only the `spans` that are due.
//!
//! RocksDB compacts in response to writes, so garbage would stay on disk once they slow down. A sweep therefore also
//! measures the garbage (`census`) and compacts where that is worth the work (`plan`). On a full disk, far less
//! garbage is worth it. It then merges the small files that a slow move has left (`merge`).
//!
//! # Invariants
//!
//! - A sweep does not affect reads at or above the safe point, the digest or exports (see `retention`). Each replica
//!   can therefore sweep independently at any time, and a crash may safely undo any suffix of a sweep's writes.
//! - Sweeps follow the same rules as `gc`: a safe point takes effect once it is durable, and a pin immediately.

mod census;
mod compaction;
mod merge;
mod pass;
mod plan;

use drover_types::Timestamp;
use parking_lot::Mutex;
use rocksdb::properties;

use self::compaction::{Compacted, Compaction};
use self::pass::Pass;
use self::plan::{MIN_GARBAGE_BYTES, Plan, SpaceLimits, has_many_deletions, regions};
use crate::bounds::PhysicalRange;
use crate::engine::{self, Db, Family};
use crate::error::StoreError;
use crate::gc::{EffectiveRules, GcState};
use crate::stats::TableTotals;
use crate::store::GroupStore;

/// What a span takes from the budget of a step even if it is empty.
const MIN_PASS_BYTES: usize = 8 << 10;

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

/// Tracks the current sweep's progress.
#[derive(Default)]
pub(crate) struct Sweeper {
    work: Mutex<Work>,
    /// Runtime workers take this lock, so it is never held during I/O.
    limits: Mutex<SpaceLimits>,
}

/// What remains of the current sweep: the spans, then the plan, the merges and the other column families.
#[derive(Default)]
struct Work {
    /// The limits of the last step.
    limits: SpaceLimits,
    pass: Option<Pass>,
    /// Where the search for the next span starts.
    next: Vec<u8>,
    /// The ranges with safe points to which the spans are aligned.
    ranges: Vec<PhysicalRange>,
    /// Whether the last plan has considered all garbage that is known.
    is_planned: bool,
    plan: Plan,
    merges: Vec<PhysicalRange>,
    families: Vec<Family>,
    running: Option<Compaction>,
}

impl Sweeper {
    /// See [`GroupStore::limit_space`].
    pub fn limit_space(&self, store: &GroupStore, garbage_bytes: u64, free_bytes: u64) {
        *self.limits.lock() = SpaceLimits { garbage_bytes, free_bytes };
        store.spans().is_urgent = garbage_bytes < u64::MAX;
    }

    /// Scans the next `bytes` of rows, or advances the compactions that follow the scan.
    pub fn advance(&self, store: &GroupStore, gc: &GcState, bytes: usize) -> Result<SweepProgress, StoreError> {
        let mut work = self.work.lock();
        let limits = *self.limits.lock();
        if limits.garbage_bytes < work.limits.garbage_bytes {
            // The garbage for which sweeps were delayed may exceed the lower limit. The other spans have exact sizes.
            recount(store, |due| due != Timestamp::MAX)?;
            work.is_planned = false;
        }
        work.limits = limits;
        let progress = match work.is_compacting() {
            true => work.compact(store),
            false => work.scan(store, &gc.effective(), bytes),
        };
        let progress = progress.inspect_err(|_| *work = Work::default())?;
        Ok(SweepProgress { more: progress.more || work.is_compacting(), ..progress })
    }
}

impl Work {
    fn scan(
        &mut self,
        store: &GroupStore,
        rules: &EffectiveRules,
        mut budget: usize,
    ) -> Result<SweepProgress, StoreError> {
        let ranges = rules.ranges();
        let mut progress = SweepProgress::default();
        loop {
            // The end of a pass removes the boundaries within its span.
            if self.pass.is_none() && self.ranges != ranges {
                store.spans().align(&ranges);
                self.ranges = ranges.clone();
                self.is_planned = false;
            }
            let Some(mut pass) = self.pass.take().or_else(|| Pass::start(store, &self.next, rules)) else { break };
            self.is_planned = false;
            let step = pass.step(store, rules, budget)?;
            progress.bytes += step.bytes;
            progress.removed += step.removed;
            if step.more {
                self.pass = Some(pass);
            } else if let Some(upper) = pass.range.upper {
                self.next = upper;
            } else {
                break;
            }
            budget = budget.saturating_sub(step.bytes.max(MIN_PASS_BYTES));
            if budget == 0 {
                return Ok(SweepProgress { more: true, ..progress });
            }
        }
        self.next.clear();
        self.families = families_to_compact(store.db(), !self.is_planned);
        // The files of a range that was deleted during this step would count as garbage, although a flush will free them.
        if !self.is_planned && !store.drop_awaits_flush() {
            self.plan_compactions(store)?;
        }
        // Compacting garbage changes the files, so merges wait for the next sweep.
        if self.plan.is_done() {
            self.merges = merge::ranges(store.db(), &ranges, self.limits.free_bytes, store.max_open_files());
        }
        Ok(progress)
    }

    fn plan_compactions(&mut self, store: &GroupStore) -> Result<(), StoreError> {
        let db = store.db();
        let limits = self.limits;
        // Unflushed rows count as retained, so they may mask as much garbage. Even an empty memtable has a size.
        self.is_planned = engine::property(db, Family::Data, properties::CUR_SIZE_ALL_MEM_TABLES) < MIN_GARBAGE_BYTES;
        let stored = TableTotals::of(db, Family::Data).row_bytes;
        let mut retained = 0;
        store.visit_spans(|_, span| retained += span.bytes);
        let garbage = stored.saturating_sub(retained);
        let previous = std::mem::take(&mut self.plan);
        if !limits.is_worth_compacting(garbage, retained) {
            return Ok(());
        }
        if previous.fell_short() {
            // A pin may keep versions that were counted as garbage before it. Compacting again would not free them.
            return recount(store, |_| true);
        }
        let mut spans = Vec::new();
        store.visit_spans(|lower, span| spans.push((lower.to_vec(), span.bytes)));
        self.plan = Plan::new(regions(&spans, |range| engine::file_bytes(db, Family::Data, range)), garbage, limits);
        Ok(())
    }

    fn is_compacting(&self) -> bool {
        self.running.is_some() || !self.plan.is_done() || !self.merges.is_empty() || !self.families.is_empty()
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
        let (family, range) = match self.plan.pop().or_else(|| self.merges.pop()) {
            Some(range) => (Family::Data, range),
            None => (self.families.pop().expect("a compaction remains"), PhysicalRange::ALL),
        };
        if store.is_deterministic() {
            // The compaction's own flush would number the files in an arbitrary order.
            store.flush()?;
            return Ok(Some(compaction::compact_here(store, family, &range)));
        }
        self.running = Some(Compaction::start(store, family, range)?);
        Ok(None)
    }
}

/// Makes a sweep read the spans whose `due` is selected, even without a safe point.
fn recount(store: &GroupStore, selects: impl Fn(Timestamp) -> bool) -> Result<(), StoreError> {
    store.update_spans(|span| selects(span.due) && std::mem::replace(&mut span.due, Timestamp::ZERO) != Timestamp::ZERO)
}

fn families_to_compact(db: &Db, after_sweep: bool) -> Vec<Family> {
    let is_due = |&family: &Family| has_many_deletions(&TableTotals::of(db, family), after_sweep);
    [Family::Locks, Family::Records, Family::Tracker].into_iter().filter(is_due).collect()
}
