//! Runs the pipelines that share keys as one transaction, and again after a conflict.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_keys::Interval;
use drover_kv::{Error, Reason, Reservation, TxnId};
use drover_txn::{TransactionOptions, is_conflict};
use tokio::time::Instant;

use crate::job::{Pipeline, Receipt};
use crate::queue::{Keys, Ready};
use crate::wait::Woken;
use crate::{Result, Store, Txn};

/// A transaction takes no further job once it has this many, has grown by this much memory, or has run this long.
const MAX_JOBS: usize = 1024;
const MAX_BYTES: usize = 4 << 20;
const MAX_RUN: Duration = Duration::from_millis(300);
/// Each conflict extends the next reservation by this much. It must outlast a run on a busy node, and delays the other
/// nodes only if this one stalls.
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
    /// Lowered to find the job for which a commit is refused.
    max_jobs: usize,
    /// The conflicts since the last commit.
    conflicts: u32,
    /// What the last run with a conflict read, and how long it took.
    footprint: Vec<Interval>,
    took: Duration,
}

/// A batch has its own task, because it must outlive any one of its clients.
pub(crate) fn start(store: &Arc<Store>, Ready { keys, items }: Ready<Pipeline>) {
    let (conflicts, footprint, took) = Default::default();
    let (store, pipelines) = (Arc::clone(store), items.into());
    tokio::spawn(Batch { store, keys, pipelines, max_jobs: MAX_JOBS, conflicts, footprint, took }.drive());
}

impl Drop for Batch {
    fn drop(&mut self) {
        let ready = self.store.queue.lock().finish(&self.keys);
        ready.into_iter().for_each(|ready| start(&self.store, ready));
    }
}

impl Batch {
    async fn drive(mut self) {
        while self.prune() {
            let id = TxnId(rand::random());
            let reservation = self.reservation(id);
            if let Some(reservation) = &reservation {
                self.reserve(reservation.clone()).await;
            }
            // Pipelines may join only before the snapshot is taken.
            self.pipelines.extend(self.store.queue.lock().join(&self.keys));
            self.run(id).await;
            if let Some(reservation) = reservation {
                self.reserve(reservation.release()).await;
            }
            if self.conflicts > 1 {
                tokio::time::sleep(TransactionOptions::default().backoff(self.conflicts - 1, rand::random())).await;
            }
        }
    }

    /// Removes the pipelines that are withdrawn or out of time, and returns whether any remain.
    fn prune(&mut self) -> bool {
        let now = Instant::now();
        self.pipelines.retain(|pipeline| !pipeline.is_withdrawn());
        while let Some(late) = self.pipelines.pop_front_if(|pipeline| pipeline.deadline <= now) {
            let message =
                "the command timed out because its keys are contended or unavailable; nothing was changed; try again";
            late.answer(usize::MAX, &Err(Error::definite(Reason::Timeout, message)));
        }
        !self.pipelines.is_empty()
    }

    /// With reservations, the nodes that write a contended key take turns at its leader.
    fn reservation(&self, id: TxnId) -> Option<Reservation> {
        let mut contention = self.store.contention.lock();
        let contended = contention.keys(Instant::now());
        if self.conflicts == 0 && !self.keys.iter().any(|key| contended.contains(key)) {
            return None;
        }
        let ranges: Vec<_> = self.keys.iter().cloned().map(Interval::point).chain(self.footprint.clone()).collect();
        (!ranges.is_empty()).then(|| Reservation::new(id, ranges, self.took * 2 + LEASE_STEP * (self.conflicts + 1)))
    }

    async fn reserve(&self, reservation: Reservation) {
        // Reservations are advisory. A failure costs at most a conflict, or a wait for the lease.
        let _ = Box::pin(self.store.background.reserve(self.store.attachment().id(), reservation, None)).await;
    }

    /// Runs one transaction, and answers its pipelines unless it must run again.
    async fn run(&mut self, id: TxnId) {
        let started = Instant::now();
        let steps = self.pipelines.iter().flat_map(|pipeline| &pipeline.steps).take(self.max_jobs);
        let jobs = steps.clone().count();
        let declared = steps.flat_map(|step| step.writes.iter().chain(&step.reads)).cloned().collect();
        let mut txn = match Txn::begin(&self.store, id, declared, jobs).await {
            Ok(txn) => txn,
            Err(error) => return self.answer(usize::MAX, &Err(error)),
        };
        let mut woken = Woken::new(&self.store);
        let (jobs, pipelines) = self.run_jobs(&mut txn, &mut woken).await;
        if self.pipelines.iter().take(pipelines).any(Pipeline::is_withdrawn) || woken.is_withdrawn() {
            return woken.finish(None);
        }
        let size = jobs + woken.count();
        let outcome = match txn.commit().await {
            Err(error) if error.is_unknown() => Err(error),
            Err(error) if is_conflict(error.reason) => {
                (self.conflicts, self.footprint, self.took) = (self.conflicts + 1, txn.footprint(), started.elapsed());
                self.store.contention.lock().keys(Instant::now()).extend(self.keys.iter().cloned());
                return woken.finish(None);
            }
            Err(error) if size > 1 && !error.is_transient() && error.reason != Reason::Timeout => {
                self.max_jobs = size / 2;
                return woken.finish(None);
            }
            result => result.map(|()| txn.into_receipt()),
        };
        woken.finish(Some(&outcome));
        self.answer(jobs, &outcome);
    }

    /// Runs jobs in order, and the waiters that they wake, until the transaction is full. Returns how many jobs ran, and
    /// of how many pipelines.
    async fn run_jobs(&mut self, txn: &mut Txn, woken: &mut Woken) -> (usize, usize) {
        let (started, mut jobs, mut pipelines) = (Instant::now(), 0, 0);
        // The prefetched rows do not count, or each transaction could fetch them all and run one job.
        let max_bytes = txn.memory_bytes() + MAX_BYTES;
        let is_full = |txn: &Txn, size: usize| {
            size > 0 && (size >= self.max_jobs || txn.memory_bytes() > max_bytes || started.elapsed() > MAX_RUN)
        };
        // Another node may have written these rows, and the waiters came before the jobs.
        woken.note(self.keys.iter());
        woken.serve(txn, 0, &is_full).await;
        for (index, Pipeline { session, steps, .. }) in self.pipelines.iter_mut().enumerate() {
            for step in steps {
                let size = jobs + woken.count();
                if is_full(txn, size) {
                    return (jobs, pipelines);
                }
                if step.failure.is_none() {
                    txn.act_for(session.clone());
                    let savepoint = txn.savepoint();
                    let result = step.call.run(txn).await;
                    woken.note(txn.written_since(&savepoint));
                    match txn.end_job(savepoint, result).await {
                        // It may fit a transaction of its own.
                        Err(error) if size > 0 && error.reason == Reason::BatchTooLarge => return (jobs, pipelines),
                        result => step.failure = result.err(),
                    }
                }
                (jobs, pipelines) = (jobs + 1, index + 1);
                woken.serve(txn, jobs, &is_full).await;
            }
        }
        (jobs, pipelines)
    }

    /// Answers the pipelines of the first `jobs` jobs.
    fn answer(&mut self, mut jobs: usize, outcome: &Result<Receipt>) {
        while let Some(pipeline) = self.pipelines.pop_front_if(|_| jobs > 0) {
            let count = jobs.min(pipeline.steps.len());
            pipeline.answer(count, outcome);
            jobs -= count;
        }
        (self.max_jobs, self.conflicts) = (MAX_JOBS, 0);
        self.footprint.clear();
    }
}
