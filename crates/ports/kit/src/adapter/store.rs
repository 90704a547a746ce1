//! One node's access to one served keyspace.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_front::op::Op;
use drover_front::trace::{self, Phase};
use drover_front::{Answer, Attachment, Reader, Request, Session, pause};
use drover_txn::is_conflict;
use drover_types::{Error, Interval, Mutation, ReadSet, Reason, Timestamp, TxnId};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::adapter::batch::{self, Contention};
use crate::adapter::cost::Cost;
use crate::adapter::forward::Origin;
use crate::adapter::job::{ErasedJob, Pipeline};
use crate::adapter::queue::Queue;
use crate::adapter::sweep::Timers;
use crate::adapter::wait::{Attempt, WaitQueues};
use crate::adapter::{Done, Job, Result, Row, commit};

/// The capacity of the queue of *hints*: discarded ranges that the sweeper should visit at once. Further hints are
/// dropped, and its periodic walk finds their rows.
const MAX_HINTS: usize = 1024;
/// The capacity of the queue of requests for maintenance.
const MAX_MAINTENANCE_REQUESTS: usize = 64;
/// How long blind writes, which read nothing, reuse a start timestamp instead of asking the oracle.
pub(crate) const BLIND_SNAPSHOT_AGE: Duration = Duration::from_millis(500);

/// Builds the mutations of a blind write from its start timestamp.
type Mutations<'a> = dyn Fn(Timestamp) -> Result<Vec<Mutation>> + Sync + 'a;

/// Runs jobs on a served keyspace until its attachment ends, as when the keyspace is detached or dropped.
pub struct Store {
    attachment: Attachment,
    /// The node's own session. It reads and commits for batches, whose jobs may belong to different users.
    pub(crate) background: Session,
    pub(crate) queue: Mutex<Queue<Pipeline>>,
    pub(crate) contention: Mutex<Contention>,
    pub(crate) origin: Mutex<Origin>,
    pub(crate) wait_queues: Mutex<WaitQueues<Box<dyn Attempt>>>,
    pub(crate) hints: mpsc::Sender<Interval>,
    /// The ranges that committed transactions of this node have [discarded](crate::adapter::Txn::discard).
    pub(crate) discarded: tokio::sync::Mutex<mpsc::Receiver<Interval>>,
    pub(crate) timers: Timers,
    pub(crate) maintenance: mpsc::Sender<(Bytes, Bytes)>,
    maintenance_requests: tokio::sync::Mutex<mpsc::Receiver<(Bytes, Bytes)>>,
    /// When a large transaction was last known to run in the keyspace.
    pub(crate) large_seen: Mutex<Option<Instant>>,
    blind_snapshot: Mutex<Option<(Timestamp, Instant)>>,
}

impl Store {
    /// Creates the store. A node should have one for each attachment, because jobs of different stores cannot share a
    /// batch.
    pub fn new(attachment: Attachment) -> Arc<Self> {
        let (hints, discarded) = mpsc::channel(MAX_HINTS);
        let (maintenance, maintenance_requests) = mpsc::channel(MAX_MAINTENANCE_REQUESTS);
        Arc::new(Self {
            background: attachment.background(),
            attachment,
            queue: Mutex::default(),
            contention: Mutex::default(),
            origin: Mutex::default(),
            wait_queues: Mutex::default(),
            hints,
            discarded: discarded.into(),
            timers: Timers::default(),
            maintenance,
            maintenance_requests: maintenance_requests.into(),
            large_seen: Mutex::default(),
            blind_snapshot: Mutex::default(),
        })
    }

    /// The keyspace.
    pub fn attachment(&self) -> &Attachment {
        &self.attachment
    }

    /// Runs as many of the jobs as fit one transaction, at least one, in order. Returns their results; the caller sends
    /// the others again. Dropping the future withdraws the jobs, unless their commit has begun.
    ///
    /// An error is unknown only if the outcome of the commit could not be settled.
    pub async fn run<T: Send + Sync + 'static>(
        self: &Arc<Self>,
        session: &Session,
        jobs: Vec<Job<T>>,
    ) -> Vec<Result<Done<T>>> {
        self.run_timed(session, jobs).await.0
    }

    /// Like [`Store::run`], and also returns the index of the job that ran longest.
    pub async fn run_timed<T: Send + Sync + 'static>(
        self: &Arc<Self>,
        session: &Session,
        jobs: Vec<Job<T>>,
    ) -> (Vec<Result<Done<T>>>, usize) {
        let waiting = trace::span(Phase::Queue);
        let mut cost = Cost::default();
        let (jobs, responses): (Vec<_>, Vec<_>) = jobs.into_iter().map(ErasedJob::new).unzip();
        self.submit(session, jobs);
        let mut results = Vec::with_capacity(responses.len());
        for response in responses {
            match response.await {
                Ok((result, carried)) => {
                    results.extend(result);
                    cost = carried;
                }
                Err(_) => results.push(Err(Error::unknown(Reason::Internal, "the batch ended without a result"))),
            }
        }
        drop(waiting);
        if results.iter().any(Result::is_err) && self.attachment.has_ended() {
            trace::blame_server();
        }
        let longest = Some(cost.report()).filter(|index| *index < results.len());
        (results, longest.unwrap_or(0))
    }

    /// Runs one job.
    ///
    /// # Errors
    /// As in [`Store::run`].
    pub async fn run_one<T: Send + Sync + 'static>(
        self: &Arc<Self>,
        session: &Session,
        job: Job<T>,
    ) -> Result<Done<T>> {
        self.run(session, vec![job]).await.pop().expect("the first job always gets a result")
    }

    fn submit(self: &Arc<Self>, session: &Session, jobs: Vec<ErasedJob>) {
        let session = self.attachment.bind(session);
        let arrived = Instant::now();
        let deadline = arrived + self.attachment.default_timeout();
        let pipeline = Pipeline { session, arrived, deadline, jobs, cost: Cost::default() };
        match self.anchor_of(&pipeline) {
            Some(anchor) => self.forward(anchor, pipeline),
            None => self.run_here(pipeline),
        }
    }

    pub(crate) fn run_here(self: &Arc<Self>, pipeline: Pipeline) {
        // A user must not be able to delay the writers of rows that it may not write.
        let declared = pipeline.jobs.iter().flat_map(|job| &job.writes);
        let keys = declared.filter(|key| self.may_write(&pipeline.session, key)).cloned().collect();
        let ready = self.queue.lock().arrive(keys, pipeline);
        if let Some(ready) = ready {
            batch::start(self, ready);
        }
    }

    /// Reads the latest version of a row with one request. It needs a read grant.
    ///
    /// # Errors
    /// Always definite.
    pub async fn get(&self, session: &Session, key: Bytes) -> Result<Option<Row>> {
        let session = self.attachment.bind(session);
        let arrived = Instant::now();
        loop {
            match pause::retry(|| session.reader(self.attachment.id(), None).get(key.clone())).await {
                Err(error) if self.is_delayed_by_large(&error, arrived).await => {}
                result => return Ok(result?.map(Row::from)),
            }
        }
    }

    /// Overwrites a row with one request, without reading it or queueing. A full disk still admits an internal row, such
    /// as a script that a consumer needs.
    ///
    /// # Errors
    /// As in [`Store::run`].
    pub async fn put(&self, session: &Session, key: Bytes, value: Bytes, ttl_ms: Option<u64>) -> Result<()> {
        let update = drover_wire::checked_put(value, ttl_ms, None)?;
        let mutation = Mutation { key, update };
        let session = self.attachment.bind(session);
        let session = if crate::adapter::is_internal(&mutation.key) { session.freeing() } else { session };
        self.write_blind(&session, &|_| Ok(vec![mutation.clone()]), BLIND_SNAPSHOT_AGE).await
    }

    /// Repeats [`Store::commit_blind`] after conflicts, and while a large transaction delays it.
    pub(crate) async fn write_blind(
        &self,
        session: &Session,
        mutations: &Mutations<'_>,
        mut max_age: Duration,
    ) -> Result<()> {
        let arrived = Instant::now();
        let timeout = self.attachment.default_timeout();
        let has_time = || Instant::now() < pause::extend(arrived + timeout, timeout);
        loop {
            match pause::retry(|| self.commit_blind(session, mutations, max_age, None)).await {
                Err(error) if !error.is_unknown() && is_conflict(error.reason) && has_time() => {}
                Err(error) if self.is_delayed_by_large(&error, arrived).await => {}
                result => return result,
            }
            max_age = Duration::ZERO;
        }
    }

    /// Like [`Store::put`], but retries only after a pause, and commits at or before `not_after`. Returns false if it
    /// was too late or had a conflict, and so had no effect.
    ///
    /// # Errors
    /// As in [`Store::run`].
    pub async fn try_put(
        &self,
        session: &Session,
        key: Bytes,
        value: Bytes,
        expire_at: Option<Timestamp>,
        not_after: Timestamp,
    ) -> Result<bool> {
        let mutation = Mutation { key, update: drover_wire::checked_put(value, None, expire_at)? };
        let session = self.attachment.bind(session);
        let mutations = |_: Timestamp| Ok(vec![mutation.clone()]);
        match pause::retry(|| self.commit_blind(&session, &mutations, BLIND_SNAPSHOT_AGE, Some(not_after))).await {
            Err(error) if !error.is_unknown() && is_conflict(error.reason) => Ok(false),
            result => result.map(|()| true),
        }
    }

    /// Commits without reads, from a snapshot timestamp that is younger than `max_age`.
    pub(crate) async fn commit_blind(
        &self,
        session: &Session,
        mutations: &Mutations<'_>,
        max_age: Duration,
        not_after: Option<Timestamp>,
    ) -> Result<()> {
        let recent = self.blind_snapshot.lock().filter(|(_, taken)| taken.elapsed() < max_age);
        let (start_ts, _) = match recent {
            Some(recent) => recent,
            None => {
                let fresh = (self.background.next_timestamp(None).await?, Instant::now());
                *self.blind_snapshot.lock().insert(fresh)
            }
        };
        let request = commit::request(TxnId(rand::random()), start_ts, mutations(start_ts)?, ReadSet::default());
        commit::commit(self, session, None, request, not_after).await
    }

    /// Runs a native request in the keyspace. `session` must be bound to the attachment.
    ///
    /// # Errors
    /// As [`Session::run`].
    pub async fn execute<R>(&self, session: &Session, op: Op<Request, R>, timeout: Option<Duration>) -> Result<R> {
        let (request, expected) = op.in_keyspace(self.attachment.id()).split();
        expected.check(run_boxed(session, request, timeout).await?)
    }

    /// Reads with the node's own rights.
    pub(crate) fn reader(&self, timeout: Option<Duration>) -> Reader<'_> {
        self.background.reader(self.attachment.id(), timeout)
    }

    /// Waits for the arguments of a call of [`request_maintenance`](crate::adapter::Txn::request_maintenance) on this node.
    pub async fn maintenance_request(&self) -> (Bytes, Bytes) {
        self.maintenance_requests.lock().await.recv().await.expect("the store keeps a sender")
    }

    /// Whether the node's cached policy lets `session` write `key`. The cache may be stale, so before refusing a
    /// request call [`Session::check`], which looks for a newer policy.
    pub(crate) fn may_write(&self, session: &Session, key: &[u8]) -> bool {
        session
            .caller()
            .current_permissions()
            .is_ok_and(|rights| rights.keys.of(self.attachment.id()).write.contains(key))
    }

    /// Like [`Store::may_write`], for a range.
    pub(crate) fn may_write_all(&self, session: &Session, range: &Interval) -> bool {
        session
            .caller()
            .current_permissions()
            .is_ok_and(|rights| rights.keys.of(self.attachment.id()).write.covers(range))
    }
}

/// Not generic, so that the ports do not compile [`Session::run`] again.
fn run_boxed(session: &Session, request: Request, timeout: Option<Duration>) -> BoxFuture<'_, Result<Answer>> {
    Box::pin(async move { Ok(session.run(request, timeout).await?.answer) })
}
