//! One request's access to the keyspace: its caller, its deadline and its memory.

use std::sync::Arc;
use std::time::Duration;

use drover_front::op::Op;
use drover_front::{Reader, Request, Session};
use drover_txn::{Transaction, TransactionOptions};
use drover_types::{Interval, Timestamp};
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::held::HeldRows;
use crate::{Error, Result, Store, View, pb};

pub(crate) type Requests<T> = BoxStream<'static, Result<T>>;
pub(crate) type Responses<T> = BoxStream<'static, Result<T>>;

/// The context of one request, through which a handler reads and writes.
///
/// The rows that it has read are charged to the node's memory budget until it is dropped, so keep it until the encoded
/// response has its own charge.
pub(crate) struct Call {
    pub store: Arc<Store>,
    /// The caller's session. Its requests fail once the keyspace is detached from the etcd port.
    pub session: Session,
    pub deadline: Instant,
    pub held: Mutex<HeldRows>,
}

impl Call {
    /// A client's call. `None` selects the node's default timeout.
    pub fn new(store: Arc<Store>, session: &Session, timeout: Option<Duration>) -> Self {
        Self::bound(store.attachment.bind(session), store, timeout)
    }

    /// A call of the node itself, with rights on the whole keyspace.
    pub fn background(store: &Arc<Store>) -> Self {
        Self::bound(store.attachment.background(), Arc::clone(store), None)
    }

    /// A call of the same caller with a new default timeout, for one step of a stream.
    pub fn renewed(&self) -> Self {
        Self::bound(self.session.clone(), Arc::clone(&self.store), None)
    }

    /// A call with the same deadline that may also read the keys that its caller may only write, because a put must
    /// read the old row. Use [`Call::check`] on any key that the response reveals.
    pub fn for_update(&self) -> Self {
        let call = Self::bound(self.session.for_update(), Arc::clone(&self.store), self.timeout());
        if self.held.lock().deferred.is_some() {
            call.deferring();
        }
        call
    }

    /// A call with the same deadline whose writes are the last to be refused as a disk fills up. It is for writes that
    /// renew leases or lead to freeing space.
    pub fn finishing(&self) -> Self {
        Self::bound(self.session.finishing(), Arc::clone(&self.store), self.timeout())
    }

    fn bound(session: Session, store: Arc<Store>, timeout: Option<Duration>) -> Self {
        let deadline = Instant::now() + timeout.unwrap_or_else(|| store.attachment.default_timeout());
        Self { store, session, deadline, held: Mutex::default() }
    }

    /// The time until the deadline, in the form that the methods of a session take.
    pub fn timeout(&self) -> Option<Duration> {
        Some(self.deadline.saturating_duration_since(Instant::now()))
    }

    /// Checks the caller's rights on stored keys.
    pub async fn check(&self, reads: &[Interval], writes: &[Interval]) -> Result<()> {
        Ok(self.session.authorize_ranges(self.store.attachment.id(), reads, writes, self.timeout()).await?)
    }

    /// Runs a request on stored keys. Rows that stay in memory across another request need [`Call::hold`].
    pub async fn execute<R>(&self, op: Op<Request, R>) -> Result<R> {
        let op = op.in_keyspace(self.store.attachment.id());
        Ok(Box::pin(self.session.call(op, self.timeout())).await?)
    }

    /// A reader of the latest stored rows. It reads a single key without asking the timestamp oracle.
    pub fn reader(&self) -> Reader<'_> {
        self.session.reader(self.store.attachment.id(), self.timeout())
    }

    /// The keyspace at its current revision.
    pub async fn now(&self) -> Result<View<'_>> {
        let newest = self.session.latest_timestamp(self.timeout()).await?;
        let revisions = self.store.revisions;
        // Round down to a revision. No write is missed, because this keyspace commits only at revisions' timestamps.
        Ok(self.at(revisions.timestamp(revisions.revision(newest))))
    }

    /// The keyspace at `at`, which the timestamp oracle must already have issued.
    pub fn at(&self, at: Timestamp) -> View<'_> {
        View { call: self, at }
    }

    /// The `header` field of a response at the current revision.
    pub async fn header(&self) -> Result<Option<pb::ResponseHeader>> {
        Ok(self.now().await?.header())
    }

    /// Runs `work` in a transaction on stored keys and commits it, retrying after each conflict.
    ///
    /// `work` also gets a view of the transaction's snapshot, whose reads are not validated at the commit. Returns a
    /// view at the commit timestamp, or at the snapshot if nothing was written.
    pub async fn transact<'a, T, F>(&'a self, work: impl Fn(Transaction, View<'a>) -> F) -> Result<(T, View<'a>)>
    where
        F: Future<Output = Result<T>>,
    {
        let backend = self.session.backend(self.store.attachment.id(), self.timeout())?;
        let options = TransactionOptions { max_runs: u32::MAX, ..TransactionOptions::default() };
        let work = &work;
        let held_before = self.held.lock().bytes;
        let (done, txn, start_ts) = drover_txn::run(backend, options, |txn: Transaction| async move {
            // The previous attempt's rows have been dropped, so this attempt reuses their memory charge.
            self.held.lock().bytes = held_before;
            self.held.lock().deferred.iter_mut().for_each(Vec::clear);
            let view = self.now().await?;
            txn.start_at(view.at);
            Ok::<_, Error>((work(txn.clone(), view).await?, txn, view.at))
        })
        .await?;
        Ok((done, self.at(txn.commit_ts().unwrap_or(start_ts))))
    }
}
