//! One pass over all versions, in steps. It deletes dead keys and takes the census.

use drover_guards::{self as guards, Guard};
use drover_hlc::Timestamp;
use parking_lot::Mutex;
use rocksdb::{WriteBatch, properties};

use super::SweepProgress;
use super::census::Census;
use super::plan::{Plan, SPAN_BYTES, Span};
use super::schedule::Schedule;
use crate::bounds::PhysicalRange;
use crate::engine::{self, Db, Family, handle, without_wal};
use crate::error::StoreError;
use crate::gc::EffectiveRules;
use crate::retention::{Rank, Ranker};
use crate::scan::split;
use crate::stats::TableTotals;
use crate::store::GroupStore;
use crate::value::{absent_from, is_absent_at};
use crate::view::{Caching, View};

/// A pass in progress.
#[derive(Default)]
pub(super) struct Pass {
    /// Key of the next row to scan. Empty at both ends of the pass.
    next: Vec<u8>,
    census: Census,
    /// Adjacent spans, from the lowest key.
    spans: Vec<Span>,
    /// Uncompressed bytes in the tables and in the memtables when the pass started.
    stored: u64,
    unflushed: u64,
}

impl Pass {
    pub fn start(db: &Db) -> Self {
        let unflushed = engine::property(db, Family::Data, properties::CUR_SIZE_ALL_MEM_TABLES);
        Self { stored: TableTotals::of(db, Family::Data).row_bytes, unflushed, ..Self::default() }
    }

    /// Scans the next `bytes` of rows, or slightly more.
    pub fn step(
        &mut self,
        store: &GroupStore,
        rules: &EffectiveRules,
        schedule: &Mutex<Schedule>,
        bytes: usize,
    ) -> Result<SweepProgress, StoreError> {
        let db = store.db();
        let Self { next, census, .. } = self;
        let mut progress = SweepProgress::default();
        let (mut ranker, mut dead, mut batch) = (Ranker::default(), DeadVersions::default(), WriteBatch::default());
        let view = View::latest(db);
        let mut rows = view.rows(Family::Data, &PhysicalRange::ALL, Caching::Bypass);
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
            let kept = rules.kept_range(prefix);
            match ranker.rank(prefix, commit_ts, |prefix| rules.of(prefix)) {
                Rank::Base(safe_point) if is_absent_at(value, safe_point) => dead.rows.push(key.to_vec()),
                Rank::Superseded if !dead.rows.is_empty() => dead.rows.push(key.to_vec()),
                // The compaction filter removes this version.
                Rank::Superseded => {}
                Rank::Live | Rank::Base(_) => match absent_from(value) {
                    Some(absent_from) if ranker.safe_point().is_some() => match kept {
                        Some(range) => census.expect_garbage(range, key.len() as u64, absent_from.max(commit_ts)),
                        None => schedule.lock().at(absent_from.max(commit_ts)),
                    },
                    Some(_) => schedule.lock().at_new_rules(),
                    None => {}
                },
            }
            if dead.rows.is_empty() {
                census.count(prefix, commit_ts, key.len() + value.len(), ranker.safe_point(), kept);
            }
            rows.next();
        }
        rows.status()?;
        dead.delete(db, &mut batch);
        progress.more = !next.is_empty();
        progress.removed = batch.len() as u64;
        if !batch.is_empty() {
            // A commit reads its sequence number after its write, so no other write may come between.
            let _commits = store.derived();
            db.write_opt(batch, &without_wal())?;
        }
        self.cut_span(db);
        Ok(progress)
    }

    /// Ends the current span if it is large enough or the last one.
    fn cut_span(&mut self, db: &Db) {
        let lower = self.spans.last().and_then(|span| span.range.upper.clone()).unwrap_or_default();
        let range = PhysicalRange { lower, upper: (!self.next.is_empty()).then(|| self.next.clone()) };
        let file_bytes = engine::file_bytes(db, Family::Data, &range);
        if file_bytes >= SPAN_BYTES || range.upper.is_none() {
            let retained = self.census.retained() - self.spans.iter().map(|span| span.retained).sum::<u64>();
            self.spans.push(Span { range, file_bytes, retained });
        }
    }

    /// Plans the compactions and schedules the next sweep. `highest` is the highest safe point.
    pub fn finish(self, db: &Db, schedule: &Mutex<Schedule>, highest: Timestamp) -> Plan {
        // Rows written behind the scan are not garbage, and RocksDB may have compacted in the meantime.
        let stored = self.stored.min(TableTotals::of(db, Family::Data).row_bytes);
        let garbage = stored.saturating_sub(self.census.retained());
        let plan = Plan::new(self.spans, garbage, schedule.lock().limits);
        schedule.lock().finish(&self.census, if plan.is_done() { garbage } else { 0 }, self.unflushed, highest);
        plan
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
