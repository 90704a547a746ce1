use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::op::Batch;
use crate::retry::within;
use crate::store::Namespace;
use crate::sync::Replica;
use crate::writer::{Queue, Writer};
use crate::{Error, Op, Options, Result, Snapshot, Store, maintenance};

/// An open namespace. Clones share one writer and one view; dropping the last stops the background tasks.
#[derive(Clone)]
pub struct Journal {
    replica: Arc<Replica>,
    /// `None` if read-only.
    queue: Option<Queue>,
    tasks: TaskTracker,
    closing: CancellationToken,
    _close_on_drop: Arc<DropGuard>,
}

impl Journal {
    /// Opens a namespace and reads its state. Unless read-only, creates it if it does not exist.
    ///
    /// A namespace consists of ASCII letters, digits, `-` and `_`.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a bad namespace or option, and those of [`flush`](Self::flush).
    pub async fn open(store: Store, namespace: &str, options: Options) -> Result<Self> {
        let first_tick_in = options.sync_interval;
        let journal = Self::spawn(store, namespace, options, first_tick_in)?;
        journal.flush().await?;
        Ok(journal)
    }

    /// Like [`open`](Self::open), but runs the first tick in the background, so that a service can start during an
    /// outage. Until a tick succeeds, snapshots are empty and [`Snapshot::synced_at`] is `None`.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn start(store: Store, namespace: &str, options: Options) -> Result<Self> {
        Self::spawn(store, namespace, options, Duration::ZERO)
    }

    fn spawn(store: Store, namespace: &str, options: Options, first_tick_in: Duration) -> Result<Self> {
        options.validate()?;
        let replica = Arc::new(Replica::new(Namespace::new(store, namespace)?, options));
        let tasks = TaskTracker::new();
        let closing = CancellationToken::new();
        let queue = (!replica.options.read_only).then(|| {
            let (writer, queue) = Writer::new(replica.clone());
            tasks.spawn(writer.run(closing.clone()));
            queue
        });
        let background = maintenance::run(replica.clone(), queue.clone(), first_tick_in);
        tasks.spawn(closing.clone().run_until_cancelled_owned(background));
        tasks.close();
        Ok(Self { replica, queue, tasks, _close_on_drop: Arc::new(closing.clone().drop_guard()), closing })
    }

    /// Returns the local state. It does no I/O, so it also works during an outage and after [`close`](Self::close).
    pub fn snapshot(&self) -> Snapshot {
        self.replica.view.lock().snapshot()
    }

    /// Applies one op or a batch atomically, and returns when it is durable and locally visible.
    ///
    /// Dropping the future cancels the write only if it is still queued. To learn which happened, use
    /// [`apply_cancellable`](Self::apply_cancellable).
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] if the store did not confirm the write. After any other error, nothing was written.
    pub async fn apply(&self, ops: impl IntoIterator<Item = Op>) -> Result<()> {
        self.apply_cancellable(ops, std::future::pending()).await
    }

    /// Like [`apply`](Self::apply), but returns [`Error::Cancelled`] if `cancel` completes while the call is queued.
    /// Once the writer has accepted the call, it ignores `cancel` and reports the real result.
    pub async fn apply_cancellable(
        &self,
        ops: impl IntoIterator<Item = Op>,
        cancel: impl Future<Output = ()>,
    ) -> Result<()> {
        let queue = self.writable()?;
        let batch = Batch::new(ops)?;
        if batch.ops.is_empty() { Ok(()) } else { queue.submit(batch, cancel).await }
    }

    /// Reads the store, and returns a snapshot with every write that any process had acknowledged before this call.
    ///
    /// It preempts a background tick, waits for earlier flushes, and never compacts.
    ///
    /// # Errors
    /// If the store fails or stalls for [`Options::timeout`], or an object is damaged or unsupported. The local state is
    /// then unchanged.
    pub async fn flush(&self) -> Result<Snapshot> {
        self.while_open(Box::pin(self.replica.unless_stalled(self.replica.flush()))).await?;
        Ok(self.snapshot())
    }

    /// Like [`flush`](Self::flush) with a limit on its total time, which aborts its requests.
    pub async fn flush_within(&self, timeout: Duration) -> Result<Snapshot> {
        self.while_open(Box::pin(within(timeout, self.replica.flush()))).await?;
        Ok(self.snapshot())
    }

    /// Flushes, and compacts if that is due. Returns the number of segments folded, which is 0 if another process won.
    ///
    /// An open journal compacts by itself. Call this in a program that exits before its first sync interval ends.
    ///
    /// # Errors
    /// Those of [`flush`](Self::flush), and [`Error::NoConditionalPut`]. A failed compaction loses nothing.
    pub async fn compact(&self) -> Result<usize> {
        self.writable()?;
        self.flush().await?;
        self.while_open(Box::pin(maintenance::compact(&self.replica))).await
    }

    /// Refuses new calls on all clones, aborts ticks, and waits for the queued writes. It is idempotent.
    pub async fn close(&self) {
        self.closing.cancel();
        self.tasks.wait().await;
    }

    fn writable(&self) -> Result<&Queue> {
        if self.closing.is_cancelled() { Err(Error::Closed) } else { self.queue.as_ref().ok_or(Error::ReadOnly) }
    }

    /// The work is boxed to keep the callers' futures small.
    async fn while_open<T>(&self, work: BoxFuture<'_, Result<T>>) -> Result<T> {
        self.closing.run_until_cancelled(work).await.unwrap_or(Err(Error::Closed))
    }
}

impl fmt::Debug for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Journal").field("namespace", &self.replica.namespace.name).finish_non_exhaustive()
    }
}
