//! Runs a batch: the pipelines that write the same keys share one transaction, which is retried after a conflict.

mod expiry;

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_front::{Large, pause};
use drover_txn::{TransactionOptions, is_conflict};
use drover_types::{Error, Interval, Reason, Reservation, TxnId};
use tokio::time::Instant;

use crate::adapter::cost::Stopwatch;
use crate::adapter::job::{Committed, Pipeline};
use crate::adapter::large::MAX_LARGE_TIME;
use crate::adapter::queue::{Keys, Ready};
use crate::adapter::rewrite::Rewrite;
use crate::adapter::wait::Woken;
use crate::adapter::{Result, Store, Txn};

/// A transaction takes no further job once it has this many, has grown by this much memory, or has run this long.
pub(crate) const MAX_JOBS: usize = 1024;
pub(crate) const MAX_BYTES: usize = 4 << 20;
pub(crate) const MAX_RUN: Duration = Duration::from_millis(300);
/// Each conflict adds this much to the lease of the batch's next reservation. The lease must outlast a run on a busy
/// node. A long one delays other nodes only if this node stalls, because the batch releases it after each run.
const LEASE_STEP: Duration = Duration::from_secs(1);
/// How often a node forgets which keys were contended, and tries them without a reservation.
const CONTENTION_PERIOD: Duration = Duration::from_secs(1);

/// The keys whose batches have had a conflict in the current period.
#[derive(Default)]
pub(crate) struct Contention {
    keys: HashSet<Bytes>,
    until: Option<Instant>,
}

impl Contention {
    fn keys(&mut self, now: Instant) -> &mut HashSet<Bytes> {
        if self.until.is_none_or(|until| until <= now) {
            *self = Self { keys: HashSet::new(), until: Some(now + CONTENTION_PERIOD) };
        }
        &mut self.keys
    }
}

struct Batch {
    store: Arc<Store>,
    keys: Keys,
    pipelines: VecDeque<Pipeline>,
    /// The most jobs in the next transaction. A refused commit halves it, until the job that caused the refusal is
    /// alone.
    max_jobs: usize,
    /// The conflicts since the last commit.
    conflicts: u32,
    /// What the last conflicting run read, and how long it took. They size the next reservation.
    footprint: Vec<Interval>,
    took: Duration,
    /// Whether the first job has exceeded the limits of an ordinary transaction.
    needs_large: bool,
    /// The node's permit for a large transaction. The batch keeps it while it retries the first job after conflicts.
    large: Option<Arc<Large>>,
    /// The expiries to rewrite before the next run.
    rewrite: Option<Rewrite>,
    /// The rewrites since the last commit.
    rewrites: u32,
}

/// Spawns the task of a batch. It cannot run in a client's task, because any client may leave before it ends.
pub(crate) fn start(store: &Arc<Store>, Ready { keys, items }: Ready<Pipeline>) {
    let (conflicts, footprint, took, needs_large, large, rewrite, rewrites) = Default::default();
    let store = Arc::clone(store);
    let pipelines = items.into();
    let max_jobs = MAX_JOBS;
    let batch =
        Batch { store, keys, pipelines, max_jobs, conflicts, footprint, took, needs_large, large, rewrite, rewrites };
    tokio::spawn(batch.drive());
}

/// Frees `keys`, and starts the batches that have waited for them.
fn finish(store: &Arc<Store>, keys: &Keys) {
    let ready = store.queue.lock().finish(keys);
    ready.into_iter().for_each(|ready| start(store, ready));
}

impl Drop for Batch {
    fn drop(&mut self) {
        finish(&self.store, &self.keys);
    }
}

/// Keys that a commit outside the batches owns. The jobs that write them wait until this is dropped.
pub(crate) struct OwnedKeys<'a>(&'a Arc<Store>, Keys);

impl<'a> OwnedKeys<'a> {
    pub(crate) fn try_new(store: &'a Arc<Store>, keys: Keys) -> Option<Self> {
        let is_owned = store.queue.lock().try_own(&keys);
        is_owned.then(|| Self(store, keys))
    }
}

impl Drop for OwnedKeys<'_> {
    fn drop(&mut self) {
        finish(self.0, &self.1);
    }
}

impl Batch {
    async fn drive(mut self) {
        while self.prune().await {
            if self.needs_large
                && self.large.is_none()
                && let Err(error) = Box::pin(self.become_large()).await
            {
                self.answer(1, &Err(error));
                continue;
            }
            let id = TxnId(rand::random());
            let reservation = self.reservation(id);
            if let Some(reservation) = &reservation {
                self.reserve(reservation.clone()).await;
            }
            match self.large.clone() {
                Some(large) => {
                    let store = Arc::clone(&self.store);
                    Box::pin(store.run_large(&large, reservation.clone(), self.run(id, reservation.as_ref()))).await
                }
                None => self.run(id, reservation.as_ref()).await,
            }
            if let Some(reservation) = reservation {
                self.reserve(reservation.release()).await;
            }
            if self.conflicts > 1 {
                tokio::time::sleep(TransactionOptions::default().backoff(self.conflicts - 1, rand::random())).await;
            }
        }
    }

    /// Removes the pipelines whose callers have left or whose deadlines have passed, and returns whether any remain.
    /// Deadlines are extended after a pause, and while a large transaction may be the cause of the delay.
    async fn prune(&mut self) -> bool {
        pause::caught_up().await;
        let now = Instant::now();
        let timeout = self.store.attachment().default_timeout();
        if self.pipelines.iter().any(|pipeline| pipeline.deadline <= now) {
            self.pipelines
                .iter_mut()
                .for_each(|pipeline| pipeline.deadline = pause::extend(pipeline.deadline, timeout));
        }
        let is_late = self.pipelines.front().is_some_and(|pipeline| pipeline.deadline <= now);
        if is_late && ((self.needs_large && self.large.is_none()) || self.store.has_large().await) {
            let extended = now + timeout;
            self.pipelines
                .iter_mut()
                .for_each(|pipeline| pipeline.deadline = extended.min(pipeline.arrived + MAX_LARGE_TIME));
        }
        while self.pipelines.front().is_some_and(|pipeline| pipeline.deadline <= now || pipeline.is_withdrawn()) {
            let late = self.pipelines.pop_front().expect("there is a first pipeline");
            late.answer(usize::MAX, &Err(timed_out()));
            self.needs_large = false;
            self.large = None;
            self.rewrite = None;
            self.rewrites = 0;
        }
        self.pipelines.retain(|pipeline| !pipeline.is_withdrawn());
        !self.pipelines.is_empty()
    }

    async fn become_large(&mut self) -> Result<()> {
        let large =
            tokio::time::timeout_at(self.pipelines[0].arrived + MAX_LARGE_TIME, self.store.attachment().large());
        self.large = Some(Arc::new(large.await.map_err(|_| timed_out())??));
        Ok(())
    }

    /// The reservation for the next run, if its keys are contended or it is large. A reservation is an advisory lock at
    /// the keys' leader, so the nodes that write them take turns instead of conflicting.
    fn reservation(&self, id: TxnId) -> Option<Reservation> {
        let mut contention = self.store.contention.lock();
        let contended = contention.keys(Instant::now());
        if self.conflicts == 0 && !self.needs_large && !self.keys.iter().any(|key| contended.contains(key)) {
            return None;
        }
        let ranges: Vec<_> = self.keys.iter().cloned().map(Interval::point).chain(self.footprint.clone()).collect();
        let lease = if self.needs_large { Duration::MAX } else { self.took * 2 + LEASE_STEP * (self.conflicts + 1) };
        (!ranges.is_empty()).then(|| Reservation::new(id, ranges, lease))
    }

    async fn reserve(&self, reservation: Reservation) {
        // Reservations are advisory. A failure costs at most a conflict, or a wait for the lease.
        let _ = Box::pin(self.store.background.reserve_ranges(self.store.attachment().id(), reservation, None)).await;
    }

    /// Runs one transaction, and answers its pipelines unless it must run again.
    async fn run(&mut self, id: TxnId, reservation: Option<&Reservation>) {
        if self.rewrite.is_some() {
            Box::pin(self.rewrite_expiries(id, reservation)).await;
        }
        // Pipelines may join only before the snapshot is taken.
        self.pipelines.extend(self.store.queue.lock().join(&self.keys));
        let started = Instant::now();
        let max_jobs = if self.needs_large { 1 } else { self.max_jobs };
        let jobs = self.pipelines.iter().flat_map(|pipeline| &pipeline.jobs).take(max_jobs);
        let job_count = jobs.clone().count();
        let declared = jobs.flat_map(|job| job.writes.iter().chain(&job.reads)).cloned().collect();
        let begun = Txn::begin(&self.store, id, declared, job_count, self.large.clone()).await;
        let took = started.elapsed();
        self.pipelines.iter_mut().take(job_count).for_each(|pipeline| pipeline.cost.reads += took);
        let mut txn = match begun {
            Ok(txn) => txn,
            Err(error) if pause::explains(&error, started) => return,
            Err(error) if self.store.is_delayed_by_large(&error, started).await => return,
            Err(error) => return self.answer(usize::MAX, &Err(error)),
        };
        let mut woken = Woken::new(&self.store);
        let (job_count, pipelines) = self.run_jobs(&mut txn, &mut woken).await;
        pause::caught_up().await;
        if self.forget_paused_failures(started)
            || self.pipelines.iter().take(pipelines).any(Pipeline::is_withdrawn)
            || woken.is_withdrawn()
            || self.needs_large != txn.is_large()
            || self.forget_timeouts(started).await
        {
            return woken.finish(None);
        }
        if self.conflicts > 0 || pipelines > 1 || txn.has_read_undeclared() {
            self.store.note_busy(&self.keys);
        }
        let size = job_count + woken.count();
        let committing = Instant::now();
        let committed = txn.commit().await;
        let took = committing.elapsed();
        self.pipelines.iter_mut().take(pipelines).for_each(|pipeline| pipeline.cost.commit += took);
        let outcome = match committed {
            Err(error) if error.is_unknown() => Err(error),
            Err(error) if is_conflict(error.reason) => {
                self.conflicts += 1;
                self.took = started.elapsed();
                self.plan_after_conflict(&mut txn, size);
                self.footprint = txn.footprint();
                self.store.contention.lock().keys(Instant::now()).extend(self.keys.iter().cloned());
                return woken.finish(None);
            }
            Err(error) if pause::explains(&error, started) => return woken.finish(None),
            Err(error) if self.store.is_delayed_by_large(&error, started).await => return woken.finish(None),
            Err(error) if size > 1 && !error.is_transient() && error.reason != Reason::Timeout => {
                self.max_jobs = size / 2;
                return woken.finish(None);
            }
            result => result.map(|()| txn.into_committed()),
        };
        woken.finish(Some(&outcome));
        self.answer(job_count, &outcome);
    }

    /// Clears the errors that a pause explains, so that their jobs run again. Returns whether it cleared any.
    fn forget_paused_failures(&mut self, started: Instant) -> bool {
        let mut has_cleared = false;
        for job in self.pipelines.iter_mut().flat_map(|pipeline| &mut pipeline.jobs) {
            has_cleared |= job.failure.take_if(|error| pause::explains(error, started)).is_some();
        }
        has_cleared
    }

    /// Clears the timeout errors of jobs whose reads were delayed by a large transaction, so that they run again.
    /// Returns whether it cleared any.
    async fn forget_timeouts(&mut self, started: Instant) -> bool {
        let is_timeout = |error: &Error| error.reason == Reason::Timeout;
        let mut failures = self.pipelines.iter().flat_map(|pipeline| &pipeline.jobs).flat_map(|job| &job.failure);
        let Some(error) = failures.find(|error| is_timeout(error)).cloned() else { return false };
        let was_delayed = self.store.is_delayed_by_large(&error, started).await;
        for job in self.pipelines.iter_mut().flat_map(|pipeline| &mut pipeline.jobs) {
            job.failure.take_if(|error| was_delayed && is_timeout(error));
        }
        was_delayed
    }

    /// Runs jobs in order, and the waiters that they wake, until the transaction is full. Returns how many jobs ran, and
    /// of how many pipelines.
    async fn run_jobs(&mut self, txn: &mut Txn, woken: &mut Woken) -> (usize, usize) {
        let started = Instant::now();
        let mut job_count = 0;
        let mut pipelines = 0;
        // The prefetched rows do not count, or each transaction could fetch them all and run one job.
        let max_bytes = txn.memory_bytes() + MAX_BYTES;
        let is_spent = |txn: &Txn| txn.memory_bytes() > max_bytes || started.elapsed() > MAX_RUN;
        // A large transaction runs one job, and no waiter.
        let is_full = |txn: &Txn, size: usize| txn.is_large() || (size > 0 && (size >= self.max_jobs || is_spent(txn)));
        // Waiters run first: they arrived before the jobs, and another node may have written their rows.
        woken.note(self.keys.iter());
        woken.serve(txn, 0, &is_full).await;
        for (index, Pipeline { session, jobs, cost, .. }) in self.pipelines.iter_mut().enumerate() {
            for (place, job) in jobs.iter_mut().enumerate() {
                let size = job_count + woken.count();
                if size > 0 && is_full(txn, size) {
                    return (job_count, pipelines);
                }
                cost.attempts += u32::from(place == 0);
                if job.failure.is_none() {
                    txn.act_for(session.clone());
                    let savepoint = txn.savepoint();
                    let stopwatch = Stopwatch::start(txn);
                    let result = job.call.run(txn).await;
                    // If a job other than a pipeline's first does not fit, the caller resubmits it. For the jobs before
                    // it, its run then counts as waiting time.
                    if place == 0 || !result.as_ref().is_err_and(|error| error.reason == Reason::BatchTooLarge) {
                        cost.add_job(place, stopwatch.stop(txn));
                    }
                    woken.note(txn.written_since(&savepoint));
                    match txn.end_job(savepoint, result).await {
                        // Retry the job in the next transaction. If it was already alone, that must be the large one.
                        Err(error) if error.reason == Reason::BatchTooLarge && !txn.is_large() => {
                            self.needs_large = size == 0;
                            if self.needs_large {
                                self.plan_for_large(txn);
                            }
                            self.footprint.extend(txn.reads_below(&self.keys));
                            return (job_count, pipelines);
                        }
                        result => job.failure = result.err(),
                    }
                }
                job_count += 1;
                pipelines = index + 1;
                woken.serve(txn, job_count, &is_full).await;
            }
        }
        (job_count, pipelines)
    }

    /// Answers the pipelines of the first `job_count` jobs.
    fn answer(&mut self, mut job_count: usize, outcome: &Result<Committed>) {
        while let Some(pipeline) = self.pipelines.pop_front_if(|_| job_count > 0) {
            let count = job_count.min(pipeline.jobs.len());
            pipeline.answer(count, outcome);
            job_count -= count;
        }
        self.max_jobs = MAX_JOBS;
        self.conflicts = 0;
        self.needs_large = false;
        self.large = None;
        self.rewrite = None;
        self.rewrites = 0;
        self.footprint.clear();
    }
}

fn timed_out() -> Error {
    let message = "the command timed out because its keys are contended or unavailable; nothing was changed; try again";
    Error::definite(Reason::Timeout, message)
}
