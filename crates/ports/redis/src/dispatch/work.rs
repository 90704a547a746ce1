//! Runs work in the client's database, which may not exist yet.

use std::sync::Arc;

use bytes::Bytes;
use drover_front::{Session, pause};
use drover_kit::adapter::{Command, Forwardable, Job, Store, Txn};
use drover_types::Reason::{self, BatchTooLarge, KeyTooLarge, ValueTooLarge};
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::Admission;
use crate::forward::{self, Unit};
use crate::redeliver::Claim;
use crate::table::Flag;
use crate::{Client, Context, Db, Error, Reply, Result};

/// A unit of work, which runs as one job: a command, a script, or the commands of an `EXEC`.
pub(crate) trait Work: Send + Sync + 'static {
    /// The metadata rows that it expects only to read, and those that it may write.
    fn rows(&self) -> (Vec<Bytes>, Vec<Bytes>);

    /// Runs the commands, possibly once more after each conflict. If it returns an error that is not fatal, it must
    /// have rolled back its writes.
    fn run<'a>(&'a self, db: &'a mut Db<'_>) -> BoxFuture<'a, Result<Reply>>;

    /// Whether any of its commands has the flag.
    fn has(&self, flag: Flag) -> bool;

    /// Whether another node can run it. A scan gains nothing there.
    fn is_forwardable(&self) -> bool {
        !self.has(Flag::Scans)
    }

    /// See [`Forwardable::encode`].
    fn unit(&self, is_self_contained: bool) -> Unit;
}

/// Detects that a client has given up on a command, which can wait for minutes behind a large transaction. Running a
/// pop then would lose its element.
///
/// A closed connection counts only after the default deadline, because some clients close their sending side at once
/// and still read the reply.
pub(super) struct Abandonment {
    left: CancellationToken,
    after: Instant,
}

impl Abandonment {
    pub fn of(client: &Client) -> Self {
        Self { left: client.left.clone(), after: Instant::now() + client.node.config.limits.default_deadline }
    }

    fn has_happened(&self) -> bool {
        self.left.is_cancelled() && Instant::now() >= self.after
    }

    pub async fn happened(&self) {
        // In this order, a client that stays costs no timer.
        self.left.cancelled().await;
        sleep_until(self.after).await;
    }
}

struct InContext<W> {
    work: W,
    context: Context,
    admission: Admission,
    abandonment: Abandonment,
    is_observed: bool,
}

impl<W: Work> Command<Reply> for InContext<W> {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<Reply>> {
        let Self { work, context, admission, abandonment, .. } = self;
        Box::pin(async move {
            // A large command runs even if it is abandoned. Otherwise it would never finish for a client that times out
            // and resends it.
            if abandonment.has_happened() && !txn.is_large() {
                let message = "the connection ended while the command waited; nothing was changed; send it again";
                return Err(drover_types::Error::definite(Reason::Unavailable, message));
            }
            admission.begin(context);
            let reply = work.run(&mut Db::new(txn, context)).await.or_else(Error::into_reply)?;
            admission.end(context, txn, Some(&reply)).await?;
            Ok(reply)
        })
    }

    fn forwardable(&self) -> Option<&dyn Forwardable> {
        (self.work.is_forwardable() && !self.is_observed).then_some(self)
    }

    fn read_output(&self, output: Bytes) -> Option<Reply> {
        forward::read_output(&self.context, &self.admission, output).map(|(reply, _)| reply)
    }
}

impl<W: Work> Forwardable for InContext<W> {
    fn user(&self) -> &Session {
        self.context.user()
    }

    fn encode(&self, is_self_contained: bool) -> Bytes {
        forward::encode(&self.context, self.work.unit(is_self_contained))
    }

    fn has_undeclared_reads(&self) -> bool {
        self.work.has(Flag::Script)
    }

    fn is_abandoned(&self) -> bool {
        self.abandonment.has_happened()
    }
}

/// See [`Observer::needs`](crate::tracking::Observer::needs).
pub(super) fn is_observed(client: &Client, work: &impl Work) -> bool {
    let Some(observer) = &client.tracking.observer else { return false };
    let (reads, writes) = work.rows();
    observer.needs(&reads, writes, work.has(Flag::Script))
}

pub(super) fn job(client: &Client, work: impl Work, claim: Option<Arc<Claim>>) -> Job<Reply> {
    let (mut reads, writes) = work.rows();
    reads.extend(claim.iter().flat_map(|claim| claim.reads()));
    if let Some(timers) = client.node.notifications.cached().timers() {
        reads.extend(writes.iter().map(|row| timers.key_row(row)));
    }
    let context = Context { claim, ..client.context() };
    let abandonment = Abandonment::of(client);
    let is_observed = is_observed(client, &work);
    Job::new(reads, writes, InContext { work, context, admission: Admission::default(), abandonment, is_observed })
}

/// Runs `work` in `store`, which is the result of [`Databases::existing`](crate::databases::Databases::existing).
///
/// In a missing database, it runs on an empty transaction. Only if it writes there is the database created.
pub(crate) async fn run(client: &Client, store: Option<Arc<Store>>, work: impl Work) -> Result<Reply> {
    let session = client.session()?;
    let store = match store {
        Some(store) => store,
        None => {
            let mut txn = Txn::empty(pause::retry(|| session.next_timestamp(None)).await?);
            match work.run(&mut Db::new(&mut txn, &client.context())).await {
                // The node's limits may be higher than those of an empty transaction.
                Err(Error::Cluster(error)) if matches!(error.reason, KeyTooLarge | ValueTooLarge | BatchTooLarge) => {}
                Ok(_) if txn.has_writes() => {}
                result => return result,
            }
            client.node.databases.create(client.db, session).await?
        }
    };
    Ok(store.run_one(session, job(client, work, None)).await?.output)
}
