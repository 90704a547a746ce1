//! Removal of what was deleted or has expired, by going over all rows now and then.
//!
//! A compaction sees some of a key's versions, so the collector (`gc`) has to leave the newest one at or below the safe point, whatever it
//! is: below a tombstone, an older value may lie in another file. A sweep sees all versions, and deletes such a tombstone, or a value that
//! has expired, together with all that lies below it. What is deleted so, RocksDB compacts away by itself.
//!
//! # Invariants
//!
//! - No read at or above the safe point can tell, nor can the digest or a copy: see `retention`. So each replica sweeps on its own, whenever it
//!   likes, and a crash may take away any end of what it has done.
//! - The rules are those of the collector: a safe point acts when a crash cannot forget it any more, a pin at once.

use std::sync::atomic::{AtomicU64, Ordering};

use drover_guards::{self as guards, Guard};
use drover_hlc::Timestamp;
use parking_lot::Mutex;
use rocksdb::WriteBatch;

use crate::bounds::PhysicalRange;
use crate::engine::{Db, Family, handle, without_log};
use crate::error::StoreError;
use crate::gc::GcState;
use crate::retention::{Rank, Ranker};
use crate::scan::split;
use crate::value::{dies_at, is_absent_at};
use crate::view::{Caching, View};

/// What a part of a sweep came to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Swept {
    /// Bytes of rows that were looked at; 0 if there is nothing that could be removed by now.
    pub bytes: usize,
    /// Versions that were removed.
    pub removed: u64,
    /// There are rows that this sweep has not looked at.
    pub more: bool,
}

/// How far a sweep has come, and when the next one is worth its while.
pub(crate) struct Sweeper {
    place: Mutex<Place>,
    /// No row with a safe point dies before one reaches this. Lowered behind the write that is the reason, and raised before a sweep
    /// looks at anything: so a row that a sweep misses counts for the next one.
    due: AtomicU64,
}

#[derive(Default)]
struct Place {
    /// The first row that was not looked at; empty between two sweeps.
    next: Vec<u8>,
    /// What had a safe point when the sweep began. The rest may get one, as a range that has moved does.
    ruled: Vec<PhysicalRange>,
    /// Whether the sweep has passed a row that would die if it had one.
    spared: bool,
}

impl Sweeper {
    /// Of a store of which nothing is known.
    pub fn new() -> Self {
        Self { place: Mutex::default(), due: AtomicU64::new(0) }
    }

    /// There is a row that dies when a safe point reaches this.
    pub fn expect(&self, dies_at: Timestamp) {
        self.due.fetch_min(dies_at.raw(), Ordering::AcqRel);
    }

    /// Goes on for `bytes` of rows, or a little more than that.
    pub fn go_on(&self, db: &Db, gc: &GcState, bytes: usize) -> Result<Swept, StoreError> {
        let mut place = self.place.lock();
        let swept = self.part(&mut place, db, gc, bytes);
        if swept.is_err() {
            *place = Place::default();
            self.expect(Timestamp::ZERO);
        }
        swept
    }

    fn part(&self, place: &mut Place, db: &Db, gc: &GcState, bytes: usize) -> Result<Swept, StoreError> {
        let rules = gc.acting();
        let Place { next, ruled, spared } = place;
        let (ranges, due) = (rules.ranges(), self.due.load(Ordering::Acquire));
        if next.is_empty() {
            let is_due = rules.highest().is_some_and(|highest| highest.raw() >= due);
            if !is_due && (!*spared || *ruled == ranges) {
                return Ok(Swept::default());
            }
            (*ruled, *spared) = (ranges, false);
            self.due.store(u64::MAX, Ordering::Release);
        } else if *ruled != ranges {
            // What is spared, before or from now on, may have a safe point by the end of this sweep.
            ruled.clear();
        }
        let mut swept = Swept::default();
        let (mut ranker, mut dead, mut batch) = (Ranker::default(), Dead::default(), WriteBatch::default());
        let view = View::latest(db);
        let mut rows = view.rows(Family::Data, &PhysicalRange { lower: Vec::new(), upper: None }, Caching::Bypass);
        rows.seek(next.as_slice());
        next.clear();
        while let Some((key, value)) = rows.item() {
            let (prefix, commit_ts) = split(key)?;
            if !dead.is_of(prefix) {
                dead.bury(db, &mut batch);
            }
            // What has a tombstone above it is removed before that is, and the next part begins with the tombstone again.
            if swept.bytes >= bytes && dead.rows.len() != 1 {
                *next = dead.rows.first().map_or_else(|| key.to_vec(), Vec::clone);
                dead.rows.drain(..dead.rows.len().min(1));
                break;
            }
            swept.bytes += key.len() + value.len();
            match ranker.rank(prefix, commit_ts, |prefix| rules.of(prefix)) {
                Rank::Base(safe_point) if is_absent_at(value, safe_point) => dead.rows.push(key.to_vec()),
                Rank::Superseded if !dead.rows.is_empty() => dead.rows.push(key.to_vec()),
                // Compactions remove it.
                Rank::Superseded => {}
                Rank::Live | Rank::Base(_) => match dies_at(value) {
                    Some(dies_at) if ranker.has_safe_point() => self.expect(dies_at.max(commit_ts)),
                    Some(_) => *spared = true,
                    None => {}
                },
            }
            rows.next();
        }
        rows.status()?;
        dead.bury(db, &mut batch);
        swept.more = !next.is_empty();
        swept.removed = batch.len() as u64;
        if !batch.is_empty() {
            db.write_opt(batch, &without_log())?;
        }
        Ok(swept)
    }
}

/// Versions of one key that no permitted read can see: the newest one at or below the safe point, and those below it.
#[derive(Default)]
struct Dead {
    /// Newest first.
    rows: Vec<Vec<u8>>,
}

impl Dead {
    fn is_of(&self, prefix: &[u8]) -> bool {
        self.rows.first().is_some_and(|row| split(row).is_ok_and(|(own, _)| own == prefix))
    }

    /// Deletes them, all at once.
    fn bury(&mut self, db: &Db, batch: &mut WriteBatch) {
        let together = if guards::on(Guard::TombstonesStay) { self.rows.len() } else { 1 };
        for row in self.rows.drain(..).take(together) {
            batch.delete_cf(handle(db, Family::Data), row);
        }
    }
}
