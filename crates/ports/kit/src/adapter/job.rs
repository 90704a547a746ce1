//! A command on its way from a client to a batch and back.

use std::sync::Arc;

use bytes::Bytes;
use drover_front::{Received, Session};
use drover_types::{Error, Timestamp};
use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::adapter::cost::Cost;
use crate::adapter::forward::malformed;
use crate::adapter::{Forwardable, Result, Txn};

/// A function of a transaction. It may run several times, so it must have no other effect.
pub trait Command<T>: Send + Sync + 'static {
    /// Runs the command. An error rolls its writes back, and is reported without validating its reads. A failure that
    /// depends on the data, such as a failed condition, therefore belongs in `T`, which is delivered only after
    /// validation.
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, Result<T>>;

    /// The command in a form that another node can run. By default it is never forwarded.
    fn forwardable(&self) -> Option<&dyn Forwardable> {
        None
    }

    /// Reads the output of a forwardable command that took effect on another node. Returns `None` if it is malformed.
    fn read_output(&self, _output: Bytes) -> Option<T> {
        None
    }
}

impl<T, F> Command<T> for F
where
    F: for<'a> Fn(&'a mut Txn) -> BoxFuture<'a, Result<T>> + Send + Sync + 'static,
{
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, Result<T>> {
        self(txn)
    }
}

/// A command, and the rows that it expects to use. It may use others too.
pub struct Job<T> {
    reads: Vec<Bytes>,
    writes: Vec<Bytes>,
    command: Box<dyn Command<T>>,
}

impl<T> Job<T> {
    /// The batch fetches `reads` and `writes` in one request. The job queues behind others with any of the same `writes`.
    pub fn new(reads: Vec<Bytes>, writes: Vec<Bytes>, command: impl Command<T>) -> Self {
        Self { reads, writes, command: Box::new(command) }
    }

    /// Like [`Job::new`], for a closure.
    pub fn from_fn<F>(reads: Vec<Bytes>, writes: Vec<Bytes>, command: F) -> Self
    where
        F: for<'a> Fn(&'a mut Txn) -> BoxFuture<'a, Result<T>> + Send + Sync + 'static,
    {
        Self::new(reads, writes, command)
    }
}

/// The result of a job that took effect. Its memory is charged until it is dropped.
pub struct Done<T> {
    /// What the command returned.
    pub output: T,
    /// The timestamp of its snapshot. Every change that it did not see is later, including those of its own batch.
    pub snapshot: Timestamp,
    _charges: Arc<[Received]>,
}

impl<T> Done<T> {
    pub(crate) fn new(output: T, (snapshot, _charges): Committed) -> Self {
        Self { output, snapshot, _charges }
    }
}

impl<T> Done<Option<T>> {
    /// Unwraps an optional output, and keeps its memory charged.
    pub fn transpose(self) -> Option<Done<T>> {
        Some(Done::new(self.output?, (self.snapshot, self._charges)))
    }
}

/// The snapshot timestamp and the memory charges of a committed batch.
pub(crate) type Committed = (Timestamp, Arc<[Received]>);

/// The jobs that one client sent together.
pub(crate) struct Pipeline {
    /// The client's session, bound to the store's keyspace.
    pub session: Session,
    pub arrived: Instant,
    /// No run starts after this time. It is extended after a pause, and while a large transaction delays the pipeline.
    pub deadline: Instant,
    pub jobs: Vec<ErasedJob>,
    pub cost: Cost,
}

/// A [`Job`] whose output type is erased, so that jobs of different types can share a batch.
pub(crate) struct ErasedJob {
    pub reads: Vec<Bytes>,
    pub writes: Vec<Bytes>,
    /// Set once the command has failed. It does not run again.
    pub failure: Option<Error>,
    pub call: Box<dyn Call>,
}

pub(crate) trait Call: Send + Sync {
    /// Runs the command and keeps its output.
    fn run<'a>(&'a mut self, txn: &'a mut Txn) -> BoxFuture<'a, Result<()>>;
    /// Delivers the output or an error. `None` says that the job did not run.
    fn answer(self: Box<Self>, outcome: Option<Result<Committed>>, cost: Cost);
    fn is_withdrawn(&self) -> bool;
    fn forwardable(&self) -> Option<&dyn Forwardable>;
    /// Keeps the output of a run on another node.
    fn read_output(&mut self, output: Bytes) -> Result<()>;
}

/// A job's result, or `None` if it did not run. The cost of a whole pipeline is sent with its last job.
type Response<T> = (Option<Result<Done<T>>>, Cost);

struct TypedCall<T> {
    command: Box<dyn Command<T>>,
    output: Option<T>,
    client: oneshot::Sender<Response<T>>,
}

impl<T: Send + Sync + 'static> Call for TypedCall<T> {
    fn run<'a>(&'a mut self, txn: &'a mut Txn) -> BoxFuture<'a, Result<()>> {
        self.output = None;
        Box::pin(async move { self.command.run(txn).await.map(|output| self.output = Some(output)) })
    }

    fn answer(self: Box<Self>, outcome: Option<Result<Committed>>, cost: Cost) {
        let Self { output, client, .. } = *self;
        let done = |committed| Done::new(output.expect("the command succeeded"), committed);
        let _ = client.send((outcome.map(|outcome| outcome.map(done)), cost));
    }

    fn is_withdrawn(&self) -> bool {
        self.client.is_closed()
    }

    fn forwardable(&self) -> Option<&dyn Forwardable> {
        self.command.forwardable()
    }

    fn read_output(&mut self, output: Bytes) -> Result<()> {
        self.output = Some(self.command.read_output(output).ok_or_else(malformed)?);
        Ok(())
    }
}

impl ErasedJob {
    pub fn new<T: Send + Sync + 'static>(job: Job<T>) -> (Self, oneshot::Receiver<Response<T>>) {
        let Job { reads, writes, command } = job;
        let (client, response) = oneshot::channel();
        (Self { reads, writes, failure: None, call: Box::new(TypedCall { command, output: None, client }) }, response)
    }
}

impl Pipeline {
    pub fn is_withdrawn(&self) -> bool {
        self.jobs.first().is_none_or(|job| job.call.is_withdrawn())
    }

    /// Sends the first `count` jobs their results. The others are reported as not run, and the caller resubmits them.
    pub fn answer(mut self, count: usize, outcome: &Result<Committed>) {
        // The caller awaits the jobs in order, so answering in reverse wakes it only once.
        for (index, job) in self.jobs.into_iter().enumerate().rev() {
            let outcome = (index < count).then(|| job.failure.map_or_else(|| outcome.clone(), Err));
            job.call.answer(outcome, std::mem::take(&mut self.cost));
        }
    }
}
