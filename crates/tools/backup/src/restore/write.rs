//! Writes the batches of a lane concurrently, and counts the result.
//!
//! A batch commits at a snapshot that was taken before the catalog last showed the job as unfinished. If another runner
//! completes the job meanwhile, it writes the same keys after that snapshot, so the late commit conflicts.
//! In a range that is in use, a [`Patcher`] writes the batches instead, and no count is possible.

use std::sync::Arc;
use std::time::Duration;

use drover_client::{Interval, Reason, Timestamp};
use drover_types::escape;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::budget::Budget;
use super::mirror;
use crate::cluster::{backoff, is_temporary};
use crate::error::refuse;
use crate::format::shared::{RowCount, SliceResult};
use crate::patch::Patcher;
use crate::plan::batch::Batch;
use crate::plan::pieces::Mode;
use crate::{Cluster, Error, Id, Outcome, Read, Result, Row, Runner, Tally, WriteWindow};

/// The most batches that one lane has in flight, and what all lanes start with together.
const DEFAULT_PARALLEL: usize = 16;
/// Maximum size of the batches that all lanes have in flight, but each may have one.
const IN_FLIGHT_BYTES: usize = 24 << 20;
/// How long batches share a snapshot, and so one read of the catalog.
const SNAPSHOT_AGE: Duration = Duration::from_millis(500);
/// The final count reads this many batches from one snapshot, which keeps it well within history retention.
const BATCHES_PER_COUNT: usize = 128;

/// The snapshot that the batches of all lanes use, and when the catalog was read for it.
pub type SharedSnapshot = Arc<Mutex<Option<(Timestamp, Instant)>>>;

pub struct Writer {
    budget: Budget,
    /// The limit on the batches of all lanes.
    parallel: usize,
    /// Each returns the bytes of its batch, what became of its rows, and its latency.
    tasks: JoinSet<Result<(usize, Tally, Duration)>>,
    window: WriteWindow,
    bytes: usize,
    written: Written,
}

/// The result of a lane, before its rows are counted.
#[derive(Default)]
pub struct Written {
    tally: Tally,
    expected: Vec<Expected>,
}

/// How many rows an interval has after the restore.
struct Expected {
    target: Arc<Target>,
    interval: Interval,
    batches: usize,
    count: RowCount,
}

/// The keyspace that a piece is written to.
pub struct Target {
    pub runner: Runner,
    pub id: Id,
    pub patcher: Option<Patcher>,
    pub snapshot: SharedSnapshot,
    pub mode: Mode,
}

impl Writer {
    pub fn new(budget: Budget, parallel: Option<usize>) -> Self {
        let most = parallel.unwrap_or(DEFAULT_PARALLEL);
        let window = WriteWindow::starting_at(budget.share(most), most);
        let parallel = parallel.unwrap_or(usize::MAX);
        Self { budget, parallel, tasks: JoinSet::new(), window, bytes: 0, written: Written::default() }
    }

    /// Starts the next batch when the limits allow it. Returns the error of an earlier batch.
    pub async fn start(&mut self, target: &Arc<Target>, batch: Batch) -> Result<()> {
        target.runner.pace(batch.bytes).await;
        if target.gets_all_rows() {
            let mut count = RowCount::default();
            batch.rows.iter().for_each(|row| count.add(row.expire_at));
            self.expect_rows(target, &batch.interval, count, 1);
        }
        self.send(target, batch).await
    }

    /// Like [`Writer::start`], for rows that the rate limit and the final count include already.
    pub async fn send(&mut self, target: &Arc<Target>, batch: Batch) -> Result<()> {
        loop {
            let is_full = self.tasks.len() >= self.window.batches().min(self.budget.share(self.parallel))
                || self.bytes + batch.bytes > self.budget.share(IN_FLIGHT_BYTES);
            let done = if is_full { self.tasks.join_next().await } else { self.tasks.try_join_next() };
            let Some(done) = done else { break };
            let (bytes, tally, took) = done??;
            self.window.observe(took);
            self.bytes -= bytes;
            self.written.tally.merge(tally);
        }
        self.bytes += batch.bytes;
        let target = Arc::clone(target);
        let began = Instant::now();
        self.tasks.spawn(async move { Ok((batch.bytes, target.restore(batch).await?, began.elapsed())) });
        Ok(())
    }

    /// Adds to the rows that the final count must find. They have the size of this many `batches`.
    pub fn expect_rows(&mut self, target: &Arc<Target>, interval: &Interval, count: RowCount, batches: usize) {
        let continues = |last: &mut Expected| {
            Arc::ptr_eq(&last.target, target)
                && last.interval.end().as_key() == Some(interval.start())
                && last.batches + batches <= BATCHES_PER_COUNT
        };
        let mut expected = self.written.expected.pop_if(continues).unwrap_or_else(|| Expected {
            target: Arc::clone(target),
            interval: interval.clone(),
            batches: 0,
            count: RowCount::default(),
        });
        expected.interval = expected.interval.hull(interval);
        expected.batches += batches;
        expected.count.merge(count);
        self.written.expected.push(expected);
    }

    /// Adds rows that were written as table files to the lane's result.
    pub fn add_tally(&mut self, tally: Tally) {
        self.written.tally.merge(tally);
    }

    /// Waits for all batches.
    pub async fn finish(mut self) -> Result<Written> {
        while let Some(done) = self.tasks.join_next().await {
            self.written.tally.merge(done??.1);
        }
        Ok(self.written)
    }
}

impl Written {
    /// Adds up the lanes of a slice, for a later count.
    pub fn sum(lanes: Vec<Self>) -> SliceResult {
        let mut tally = Tally::default();
        let mut count = RowCount::default();
        for lane in lanes {
            tally.merge(lane.tally);
            lane.expected.iter().for_each(|expected| count.merge(expected.count));
        }
        SliceResult { outcomes: tally.counts(), count }
    }

    /// Checks that the rows of all lanes are still there.
    pub async fn check(lanes: Vec<Self>, parallel: Option<usize>) -> Result<Tally> {
        let mut tally = Tally::default();
        let mut counts = Vec::new();
        for lane in lanes {
            tally.merge(lane.tally);
            counts.extend(lane.expected.into_iter().enumerate());
        }
        // Interleave the lanes, so that all groups count at the same time.
        counts.sort_by_key(|(turn, _)| *turn);
        let counts = stream::iter(counts).map(|(_, expected)| expected.check());
        counts.buffer_unordered(parallel.unwrap_or(DEFAULT_PARALLEL)).try_collect::<()>().await?;
        Ok(tally)
    }
}

impl Target {
    /// Whether it ends up with exactly the rows that it is given. Only then can they be counted, or sent as files.
    pub fn gets_all_rows(&self) -> bool {
        self.patcher.is_none() && !self.runner.is_dry_run && self.mode != Mode::Changes
    }

    /// A snapshot after which the catalog has shown the job as unfinished.
    pub async fn snapshot(&self, fresh: bool) -> Result<Timestamp> {
        let mut cached = self.snapshot.lock().await;
        if let Some((snapshot, _)) = cached.filter(|(_, checked)| !fresh && checked.elapsed() < SNAPSHOT_AGE) {
            return Ok(snapshot);
        }
        let snapshot = self.runner.cluster.now().await?;
        self.runner.check_open(&self.id).await?;
        *cached = Some((snapshot, Instant::now()));
        Ok(snapshot)
    }

    async fn restore(&self, batch: Batch) -> Result<Tally> {
        let at = match &self.patcher {
            // Taking a snapshot also checks that the job is unfinished.
            Some(patcher) => self.snapshot(false).await.map(|_| patcher.rules.began)?,
            None if self.runner.is_dry_run => self.snapshot(false).await?,
            None if self.mode == Mode::Compare => mirror::compare(&*self.runner.cluster, &batch).await?,
            None if self.mode == Mode::Changes => mirror::overwrite(&*self.runner.cluster, &batch.rows).await?,
            None => self.write(&batch).await?,
        };
        let (live, expired): (Vec<_>, Vec<_>) = batch.rows.into_iter().partition(|row| row.is_live_at(at));
        let mut tally = Tally::default();
        expired.iter().for_each(|row| tally.add(Outcome::Expired, &row.key));
        match &self.patcher {
            Some(patcher) => tally.merge(patcher.apply(&live).await?),
            None => live.iter().for_each(|row| tally.add(Outcome::Created, &row.key)),
        }
        self.runner.progress.update(|status| status.rows += tally.written());
        Ok(tally)
    }

    /// Returns the snapshot of the write. An attempt with an unknown outcome is safe to repeat, because two attempts
    /// to write a key conflict.
    async fn write(&self, batch: &Batch) -> Result<Timestamp> {
        let mut pauses = backoff();
        let mut is_retry = false;
        loop {
            let snapshot = self.snapshot(is_retry).await?;
            let written =
                async { Ok(insert(&*self.runner.cluster, snapshot, &self.missing(snapshot, batch).await?).await?) };
            match (written.await, pauses.next()) {
                (Ok(()), _) => return Ok(snapshot),
                (Err(Error::Cluster(error)), Some(pause)) if is_temporary(&error) || is_stale(error.reason) => {
                    tokio::time::sleep(pause).await;
                }
                (Err(Error::Cluster(mut error)), _) if error.reason == Reason::KeyTooLarge => {
                    error.message += "; raise limits.key_bytes, or restore a forwarded key through its own --keyspace";
                    return Err(error.into());
                }
                (Err(error), _) => return Err(error),
            }
            is_retry = true;
        }
    }

    /// The live rows that the target lacks. Fails if it has any row that does not belong there.
    async fn missing(&self, at: Timestamp, batch: &Batch) -> Result<Vec<Row>> {
        let mut is_missing: Vec<_> = batch.rows.iter().map(|row| row.is_live_at(at)).collect();
        let mut pages = self.runner.cluster.read(Read::new(batch.interval.clone(), at, None));
        while let Some(page) = pages.try_next().await? {
            for found in page {
                let Some(index) = batch.position(&found) else {
                    refuse!(
                        "the key {} in the target differs from the backup; stop the application that wrote it, and \
                         delete the key",
                        escape(&found.key)
                    );
                };
                is_missing[index] = false;
            }
        }
        let missing = batch.rows.iter().zip(is_missing).filter(|(_, is_missing)| *is_missing);
        Ok(missing.map(|(row, _)| row.clone()).collect())
    }
}

/// Halves a transaction that exceeds the target's limits, which include the tombstones between its keys.
pub async fn insert(cluster: &dyn Cluster, snapshot: Timestamp, mut rows: &[Row]) -> Result<(), drover_client::Error> {
    let mut limit = rows.len();
    while !rows.is_empty() {
        let (now, later) = rows.split_at(limit.min(rows.len()));
        match cluster.insert(snapshot, now).await {
            Ok(()) => rows = later,
            Err(error) if error.reason == Reason::BatchTooLarge && now.len() > 1 => limit = now.len() / 2,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

impl Expected {
    async fn check(self) -> Result<()> {
        self.target.runner.check_count(&self.target.id, &self.interval, self.count).await
    }
}

impl Runner {
    /// Fails unless an interval has the expected rows, less any that may have expired.
    pub(super) async fn check_count(&self, id: &Id, interval: &Interval, expected: RowCount) -> Result<()> {
        let RowCount { rows, expiring, first_expiry } = expected;
        let found = self.cluster.count(interval).await?;
        if found == rows {
            return Ok(());
        }
        if let Some(first_expiry) = first_expiry
            && (rows.saturating_sub(expiring)..rows).contains(&found)
            && first_expiry <= self.cluster.now().await?
        {
            return Ok(());
        }
        self.check_open(id).await?;
        refuse!("the target has {found} keys in {interval} instead of {rows}; stop the application that changed them")
    }
}

/// Whether a newer snapshot may help.
pub(super) fn is_stale(reason: Reason) -> bool {
    matches!(reason, Reason::TxnConflict | Reason::TxnAborted | Reason::TxnTooOld | Reason::SnapshotTooOld)
}
