//! Commands that wait for a row to change, such as a blocking pop or a long poll.
//!
//! # Model
//!
//! A command that found nothing becomes a *waiter*, and is parked in the wait queue of each of its rows (`queues`). A
//! batch that uses such a row runs the waiters in its own transaction (`woken`): before its first job, and after each
//! job that writes the row. A push and the pop that it enables therefore share one commit. For the writes of other
//! nodes, each wait queue has one `watch`, which starts a batch. If the row's commands run on another node, attempts go
//! there instead (`forwarded`).
//!
//! # Invariants
//!
//! - After every change that a waiter has not seen, a batch serves its wait queue. A row that does not exist wakes only
//!   the members of consumer groups.
//! - A waiter is in at most one transaction. Once the commit has begun, the waiter gets its outcome, even after its
//!   timeout.
//! - The waiters of one row and class succeed in order of arrival. There is no order among nodes.

mod forwarded;
mod queues;
mod watch;
mod woken;

use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use drover_front::Session;
use drover_front::trace::{self, Phase};
use drover_guards::{self as guards, Guard};
use drover_types::{Error, Reason, Timestamp};
pub(crate) use forwarded::Attempts;
use futures::future::BoxFuture;
pub(crate) use queues::WaitQueues;
use queues::{GROUP_CLASSES, WaiterId};
use tokio::sync::oneshot;
pub(crate) use woken::Woken;

use crate::adapter::forward::malformed;
use crate::adapter::job::Committed;
use crate::adapter::{Command, Done, Forwardable, Result, Store, Txn};

type Response<T> = Option<Result<Done<T>>>;

/// A parked command. Dropping it withdraws the command, unless its commit has begun.
#[must_use]
pub struct Waiting<T> {
    store: Arc<Store>,
    id: WaiterId,
    response: oneshot::Receiver<Response<T>>,
}

impl Store {
    /// Parks a command that found nothing at the snapshot `after`. It runs when one of `rows` is written, until it returns
    /// `Some`. A run that returns `None` has no effect.
    ///
    /// Waiters of one `class` compete for the same thing: when one finds nothing, those behind it do not run. A waiter
    /// without a class runs after every change.
    ///
    /// # Errors
    /// If the command or the node waits for too many rows.
    pub fn wait<T: Send + Sync + 'static>(
        self: &Arc<Self>,
        session: &Session,
        rows: Vec<Bytes>,
        after: Timestamp,
        class: Option<u8>,
        command: impl Command<Option<T>>,
    ) -> Result<Waiting<T>> {
        self.park(session, rows, after, class.map(u64::from), command)
    }

    /// Like [`Store::wait`], for a command that competes only with the other members of the consumer group `group`. It
    /// also runs when a row is deleted, because that ends the group.
    ///
    /// # Errors
    /// As in [`Store::wait`].
    pub fn wait_in_group<T: Send + Sync + 'static>(
        self: &Arc<Self>,
        session: &Session,
        rows: Vec<Bytes>,
        after: Timestamp,
        group: &[u8],
        command: impl Command<Option<T>>,
    ) -> Result<Waiting<T>> {
        let mut hasher = DefaultHasher::new();
        hasher.write(group);
        self.park(session, rows, after, Some(hasher.finish() | GROUP_CLASSES), command)
    }

    fn park<T: Send + Sync + 'static>(
        self: &Arc<Self>,
        session: &Session,
        mut rows: Vec<Bytes>,
        after: Timestamp,
        class: Option<u64>,
        command: impl Command<Option<T>>,
    ) -> Result<Waiting<T>> {
        rows.retain(|row| row.len() <= self.attachment().limits().key_bytes);
        let session = self.attachment().bind(session);
        let (client, response) = oneshot::channel();
        let attempt = Box::new(TypedAttempt { session, command: Box::new(command), output: None, client });
        let (id, opened) = self.wait_queues.lock().park(rows, after, class, attempt)?;
        for (row, due) in opened {
            tokio::spawn(watch::run(Arc::clone(self), row, after, due));
        }
        Ok(Waiting { store: Arc::clone(self), id, response })
    }

    fn answer_waiter(&self, id: WaiterId, attempt: Box<dyn Attempt>, outcome: Result<Committed>) {
        self.wait_queues.lock().remove(id);
        attempt.answer(Some(outcome));
    }

    fn put_back(&self, id: WaiterId, attempt: Box<dyn Attempt>) {
        let stopped = self.wait_queues.lock().put_back(id, attempt);
        if let Some(attempt) = stopped {
            attempt.answer(None);
        }
    }
}

impl<T> Waiting<T> {
    /// Returns the command's result, or `None` if it has had no effect when `stop` completes. A commit in flight is
    /// awaited. Temporary failures do not end the wait.
    ///
    /// # Errors
    /// As in [`Store::run`], or if the attachment ends or the node stops.
    pub async fn until(mut self, stop: impl Future<Output = ()>) -> Result<Option<Done<T>>> {
        let _span = trace::span(Phase::Blocked);
        let lost = |_| Error::unknown(Reason::Internal, "the batch ended without a result");
        let stopped = tokio::select! {
            biased;
            response = &mut self.response => return response.map_err(lost)?.transpose(),
            () = stop => Ok(None),
            error = closed(&self.store) => {
                trace::blame_server();
                Err(error)
            }
        };
        let parked = self.store.wait_queues.lock().remove(self.id);
        if parked.is_some() || !guards::on(Guard::WaiterAwaitsCommit) {
            return stopped;
        }
        (&mut self.response).await.map_err(lost)?.map_or(stopped, |result| result.map(Some))
    }
}

impl<T> Drop for Waiting<T> {
    fn drop(&mut self) {
        let _attempt = self.store.wait_queues.lock().remove(self.id);
    }
}

/// Completes when the store can serve no further waiter.
async fn closed(store: &Store) -> Error {
    tokio::select! {
        () = store.attachment().ended() => Error::definite(
            Reason::FailedPrecondition,
            "the keyspace was detached or dropped while the command waited; nothing was changed; check `drover keyspace \
             status`",
        ),
        () = store.background.drained() => {
            Error::definite(Reason::ShuttingDown, "this node is stopping; nothing was changed; use another node")
        }
    }
}

/// A waiter's command, of any output type.
pub(crate) trait Attempt: Send + Sync {
    /// Runs the command as its user, keeps its output, and returns whether it has one.
    fn run<'a>(&'a mut self, txn: &'a mut Txn) -> BoxFuture<'a, Result<bool>>;
    /// Delivers the output or an error. `None` says that the command has had no effect.
    fn answer(self: Box<Self>, outcome: Option<Result<Committed>>);
    /// Whether the client has left. A waiter that has only timed out is not abandoned, and can still receive a result.
    fn is_abandoned(&self) -> bool;
    fn forwardable(&self) -> Option<&dyn Forwardable>;
    /// Keeps the output of a run on another node.
    fn read_output(&mut self, output: Bytes) -> Result<()>;
}

struct TypedAttempt<T> {
    session: Session,
    command: Box<dyn Command<Option<T>>>,
    output: Option<T>,
    client: oneshot::Sender<Response<T>>,
}

impl<T: Send + Sync + 'static> Attempt for TypedAttempt<T> {
    fn run<'a>(&'a mut self, txn: &'a mut Txn) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            txn.act_for(self.session.clone());
            self.output = self.command.run(txn).await?;
            Ok(self.output.is_some())
        })
    }

    fn answer(self: Box<Self>, outcome: Option<Result<Committed>>) {
        let Self { output, client, .. } = *self;
        let done = |committed| Done::new(output.expect("the command succeeded"), committed);
        let _ = client.send(outcome.map(|outcome| outcome.map(done)));
    }

    fn is_abandoned(&self) -> bool {
        self.client.is_closed() || self.forwardable().is_some_and(Forwardable::is_abandoned)
    }

    fn forwardable(&self) -> Option<&dyn Forwardable> {
        self.command.forwardable()
    }

    fn read_output(&mut self, output: Bytes) -> Result<()> {
        self.output = Some(self.command.read_output(output).flatten().ok_or_else(malformed)?);
        Ok(())
    }
}
