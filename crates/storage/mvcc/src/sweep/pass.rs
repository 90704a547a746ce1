//! One pass over the versions of a span, in steps. It deletes dead keys and takes the census.

use std::ops::ControlFlow;

use drover_guards::{self as guards, Guard};
use parking_lot::MutexGuard;
use rocksdb::WriteBatch;

use super::SweepProgress;
use super::census::Census;
use crate::bounds::PhysicalRange;
use crate::engine::{Db, Family, handle};
use crate::error::StoreError;
use crate::gc::EffectiveRules;
use crate::retention::{Rank, Ranker};
use crate::scan::split;
use crate::spans::row_bytes;
use crate::store::GroupStore;
use crate::value::is_absent_at;
use crate::view::{Caching, View};

/// A pass in progress.
pub(super) struct Pass {
    /// The span. The pass lowers its upper bound if it is too large.
    pub range: PhysicalRange,
    /// Key of the next row to scan. Empty at the end of the pass.
    next: Vec<u8>,
    census: Census,
}

impl Pass {
    /// Starts a pass over the first span at or after `from` that is due.
    pub fn start(store: &GroupStore, from: &[u8], rules: &EffectiveRules) -> Option<Self> {
        let mut from = from.to_vec();
        let range = loop {
            // A commit that the spans have recorded but the database lacks would escape the census.
            let commits = store.derived();
            let step = store.step_spans(|spans| spans.begin_sweep(&from, rules));
            MutexGuard::unlock_fair(commits);
            match step {
                ControlFlow::Break(range) => break range,
                ControlFlow::Continue(next) => from = next?,
            }
        };
        Some(Self { next: range.lower.clone(), range, census: Census::new() })
    }

    /// Scans the next `bytes` of rows, or slightly more. The last step updates the store's spans.
    pub fn step(
        &mut self,
        store: &GroupStore,
        rules: &EffectiveRules,
        bytes: usize,
    ) -> Result<SweepProgress, StoreError> {
        let db = store.db();
        let Self { range, next, census } = self;
        let mut progress = SweepProgress::default();
        let mut ranker = Ranker::default();
        let mut dead = DeadVersions::default();
        let mut batch = WriteBatch::default();
        let view = View::latest(db);
        let mut rows = view.rows(Family::Data, range, Caching::Bypass);
        rows.seek(next.as_slice());
        next.clear();
        while let Some((key, value)) = rows.item() {
            let (prefix, commit_ts) = split(key)?;
            if !dead.belongs_to(prefix) {
                dead.delete(db, &mut batch);
                if census.ends_before(prefix) {
                    range.upper = Some(prefix.to_vec());
                    break;
                }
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
                Rank::Live | Rank::Base(_) | Rank::Superseded => {
                    census.count(prefix, commit_ts, value, row_bytes(key, value), ranker.safe_point());
                }
            }
            rows.next();
        }
        rows.status()?;
        dead.delete(db, &mut batch);
        progress.more = !next.is_empty();
        progress.removed = batch.len() as u64;
        // A commit reads its sequence number after its write, so no other write may come between.
        let _commits = store.lock_for_write()?;
        if !batch.is_empty() {
            store.write(batch, |cache, sequence| {
                dead.deleted.iter().for_each(|key| cache.update(key, None, sequence))
            })?;
        }
        if !progress.more {
            let mut spans = store.spans();
            let found = census.finish(rules.kept_range(&range.lower).is_some(), |at| spans.lazily(at));
            spans.end_sweep(range, found, rules);
        }
        Ok(progress)
    }
}

/// Versions of one key that no permitted read can see: the newest one at or below the safe point, and those below it.
#[derive(Default)]
struct DeadVersions {
    /// Physical keys, newest first.
    rows: Vec<Vec<u8>>,
    /// The physical keys that the batch deletes, including those of earlier keys.
    deleted: Vec<Vec<u8>>,
}

impl DeadVersions {
    fn belongs_to(&self, prefix: &[u8]) -> bool {
        self.rows.first().is_some_and(|row| split(row).is_ok_and(|(own, _)| own == prefix))
    }

    /// Deletes all of the versions in the same batch.
    fn delete(&mut self, db: &Db, batch: &mut WriteBatch) {
        let count = if guards::on(Guard::TombstonesStay) { self.rows.len() } else { 1 };
        for row in self.rows.drain(..).take(count) {
            batch.delete_cf(handle(db, Family::Data), &row);
            self.deleted.push(row);
        }
    }
}
