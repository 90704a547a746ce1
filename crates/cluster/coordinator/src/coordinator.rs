//! The entry point for client requests and catalog commands.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use drover_catalog::job::JobProgress;
use drover_catalog::{CatalogCommand, CatalogReply, CatalogRow, Meta, RequestId, Version};
use drover_fsm::{decode_catalog_reply, decode_catalog_row, encode_catalog_command};
use drover_guards::{self as guards, Guard};
use drover_raftgroup::{KeyQueues, SharedTimestamps};
use drover_types::{Error, GroupId, Idempotency, JobId, KeyspaceId, Limits, Reason, Timestamp, WriteKind};
use drover_wire::{CatalogPart, IdempotencyKey, Request};
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::answer::{Answer, Hold};
use crate::atomic::AtomicWrite;
use crate::cluster_version::ClusterVersion;
use crate::cursor::Cursor;
use crate::dispatch::{Attempts, Dispatcher};
use crate::keyspace::{Layout, Scope, Sender, breaks, needs_current_map, with_user_keys};
use crate::op::catalog::Command;
use crate::op::{self, Got, Op};
use crate::options::CoordinatorOptions;
use crate::parking::Parking;
use crate::retry::Repeat;
use crate::route_cache::RouteCache;
use crate::standby::{check_latest, check_present, unset_read_ts};
use crate::txn::Backlog;

/// Routes client requests to the groups that own their keys.
pub struct Coordinator {
    dispatcher: Arc<Dispatcher>,
    pub(crate) timestamps: SharedTimestamps,
    options: CoordinatorOptions,
    /// Raw form of the highest timestamp that this node knows to have been issued.
    issued: AtomicU64,
    /// Limits how many transactions are settled in the background concurrently.
    settling: Arc<Semaphore>,
    parking: Parking,
    pub(crate) backlog: Arc<Backlog>,
    /// See [`ClusterVersion`].
    cluster_version: watch::Sender<Option<Version>>,
    /// The commits across groups that take turns on a contended key.
    pub(crate) contended: KeyQueues,
}

/// Maximum number of transactions that a node settles concurrently after their deadlines. A group without a quorum can
/// leave many outcomes unknown.
const MAX_CONCURRENT_SETTLES: usize = 256;

impl Coordinator {
    /// Creates a coordinator that uses `dispatcher` and its route cache.
    pub fn new(dispatcher: Arc<Dispatcher>, timestamps: SharedTimestamps, options: CoordinatorOptions) -> Self {
        let settling = Arc::new(Semaphore::new(MAX_CONCURRENT_SETTLES));
        let parking = Parking::new(options.parking);
        let backlog = Backlog::new(options.txn_cleanup_bytes);
        Self {
            dispatcher,
            timestamps,
            options,
            issued: AtomicU64::default(),
            settling,
            parking,
            backlog,
            cluster_version: watch::Sender::new(None),
            contended: KeyQueues::default(),
        }
    }

    /// What this node knows of the cluster version.
    pub fn cluster_version(&self) -> ClusterVersion<'_> {
        ClusterVersion { known: &self.cluster_version, coordinator: self }
    }

    /// This node's route cache.
    pub fn routes(&self) -> &Arc<RouteCache> {
        self.dispatcher.routes()
    }

    /// The dispatcher that sends operations to group leaders.
    pub fn dispatcher(&self) -> &Arc<Dispatcher> {
        &self.dispatcher
    }

    /// The queue of writes that wait for fenced ranges.
    pub fn parking(&self) -> &Parking {
        &self.parking
    }

    /// The group that owns `key` according to the cached route map.
    pub fn group_of(&self, key: &[u8]) -> GroupId {
        self.routes().current().route_of(key).group
    }

    /// The group that receives the writes of a user key according to the cached route map, if that has the keyspace.
    pub fn group_in(&self, keyspace: KeyspaceId, key: &Bytes) -> Option<GroupId> {
        let routes = self.routes().peek();
        Some(routes.route_of(&Layout::new(&routes, keyspace).ok()?.route_key(key)).group)
    }

    /// Runs a catalog command. The catalog deduplicates by request id, so a retry gets the original reply.
    ///
    /// # Errors
    /// The catalog's rejection, or the same errors as a write.
    pub async fn change_catalog<R>(
        &self,
        request_id: RequestId,
        actor: String,
        command: impl Into<Command<R>>,
        deadline: Instant,
    ) -> Result<R, Error> {
        let (kind, expected) = command.into().split();
        expected.check(self.send_catalog_command(&CatalogCommand::new(request_id, actor, kind), deadline).await?)
    }

    /// Like [`Coordinator::change_catalog`], for a command that may name a standby's follower.
    ///
    /// # Errors
    /// The catalog's rejection, or the same errors as a write.
    pub async fn send_catalog_command(
        &self,
        command: &CatalogCommand,
        deadline: Instant,
    ) -> Result<CatalogReply, Error> {
        let op = op::group::change_catalog(encode_catalog_command(command)?);
        let reply = self.dispatcher.send(GroupId::DEFAULT, op, Repeat::Recognised, deadline).await?;
        decode_catalog_reply(reply)
    }

    /// Evaluates a catalog command without applying it. Returns the reply and whether the command would change the
    /// catalog, which is false for a duplicate or a no-op.
    ///
    /// # Errors
    /// The rejection that the catalog would return. All errors are definite.
    pub async fn dry_run<R>(
        &self,
        request_id: RequestId,
        actor: String,
        command: impl Into<Command<R>>,
        deadline: Instant,
    ) -> Result<(R, bool), Error> {
        let (kind, expected) = command.into().split();
        let op = op::group::dry_run_catalog(encode_catalog_command(&CatalogCommand::new(request_id, actor, kind))?);
        let (reply, changes) = self.dispatcher.send(GroupId::DEFAULT, op, Repeat::Read, deadline).await?;
        let reply = expected.check(decode_catalog_reply(reply)?).map_err(Error::for_read)?;
        Ok((reply, changes))
    }

    /// Returns the progress of `jobs`, omitting those that have reported none.
    ///
    /// # Errors
    /// All errors are definite; the call changes nothing.
    pub async fn read_job_progress(&self, jobs: Vec<JobId>, deadline: Instant) -> Result<Vec<JobProgress>, Error> {
        self.dispatcher.send(GroupId::DEFAULT, op::group::job_progress(jobs), Repeat::Read, deadline).await
    }

    /// Reads up to `limit` current catalog rows.
    ///
    /// # Errors
    /// All errors are definite; the call changes nothing.
    pub async fn catalog_rows(
        &self,
        part: CatalogPart,
        limit: u32,
        deadline: Instant,
    ) -> Result<Vec<CatalogRow>, Error> {
        let op = op::group::read_catalog(part, limit);
        let rows = self.dispatcher.send(GroupId::DEFAULT, op, Repeat::Read, deadline).await?;
        rows.into_iter().map(|(key, value)| decode_catalog_row(&key, value)).collect()
    }

    /// Reads the catalog's current settings and versions, and publishes the cluster version. There are none before the
    /// bootstrap.
    ///
    /// # Errors
    /// If the catalog cannot be read.
    pub async fn read_meta(&self, deadline: Instant) -> Result<Option<Box<Meta>>, Error> {
        let meta = match self.catalog_rows(CatalogPart::Meta, 1, deadline).await?.into_iter().next() {
            Some(CatalogRow::Meta(meta)) => Some(meta),
            _ => None,
        };
        self.cluster_version().publish(meta.as_ref().and_then(|meta| meta.cluster_version).unwrap_or_default());
        Ok(meta)
    }

    /// Runs a request of the coordinator's own, as a native client would send it.
    pub(crate) async fn call<R>(self: &Arc<Self>, op: Op<Request, R>, deadline: Instant) -> Result<R, Error> {
        let (request, expected) = op.split();
        expected.check(self.execute(Sender::Native, request, None, deadline, &|_| Ok(())).await?)
    }

    /// Runs one request. A commit takes no timestamp above `commit_by`. Calls `hold` while a scan or a batch get
    /// collects its response.
    ///
    /// # Errors
    /// Each error states whether the request may have taken effect; see [`Reason`]. A commit that is too late fails with
    /// [`Reason::TxnConflict`]. The errors of `hold` and [`Coordinator::check_sender`] pass through.
    pub fn execute<'a>(
        self: &'a Arc<Self>,
        sender: Sender,
        request: Request,
        commit_by: Option<Timestamp>,
        deadline: Instant,
        hold: Hold<'a>,
    ) -> BoxFuture<'a, Result<Answer, Error>> {
        let (keyspace, mut request) = request.into_parts();
        let writes = matches!(request, Request::Write { .. } | Request::DeleteRange { .. } | Request::Commit(_));
        let is_protocol_read =
            matches!(sender, Sender::Protocol { .. }) && !writes && !matches!(request, Request::Settle { .. });
        let reads_present = sender == Sender::Native
            && (unset_read_ts(&mut request).is_some() || matches!(request, Request::LatestCommitTs { .. }));
        let was_fenced = reads_present && self.is_fenced();
        async move {
            let is_refused = writes && self.check_sender(sender, keyspace).is_err();
            if is_refused || needs_current_map(&self.routes().peek(), keyspace, &request) {
                let is_resent = matches!(&request, Request::Commit(commit) if commit.number > 1);
                let confirmed = Box::pin(self.confirmed_routes(deadline)).await;
                confirmed.map_err(|error| Attempts::after(is_resent).failed_before_sending(error))?;
            }
            if was_fenced && let Some(read_ts) = unset_read_ts(&mut request) {
                *read_ts = Box::pin(self.standby_snapshot(deadline)).await?;
            }
            // A future is as large as its largest branch, and every request copies it. Large branches are boxed.
            match request {
                Request::InKeyspace { .. } => unreachable!("`into_parts` removes the keyspace"),
                Request::Get { key, options } => {
                    self.options.limits.check_key(&key)?;
                    let read_ts = self.admit(options.read_ts, deadline).await?;
                    let Got { version, read_ts } = self.get(keyspace, &key, read_ts, deadline).await?;
                    Ok(Answer::Get { version, read_ts })
                }
                Request::BatchGet { keys, options } => {
                    let read_ts = self.snapshot(options.read_ts, deadline).await?;
                    let versions = Box::pin(self.batch_get(keyspace, keys, read_ts, deadline, hold)).await?;
                    Ok(Answer::BatchGet { versions, read_ts })
                }
                Request::Write { kind, options } => {
                    let idempotency = self.idempotency(options.idempotency)?;
                    Ok(Answer::Written(match kind {
                        WriteKind::Atomic { key, op } => {
                            let write = AtomicWrite { key, op, idempotency };
                            Box::pin(self.atomic(sender, keyspace, write, deadline, hold)).await?
                        }
                        kind => self.write(sender, keyspace, kind, idempotency, deadline).await?,
                    }))
                }
                Request::Scan(scan) => Box::pin(self.scan(keyspace, scan, deadline, hold)).await,
                Request::Changes { query, .. } => {
                    Box::pin(self.changes(keyspace, query, deadline)).await.map(Answer::Changes)
                }
                Request::DeleteRange { interval, cursor, options } => {
                    let idempotency = self.idempotency(options.idempotency)?;
                    Box::pin(self.delete_range(sender, keyspace, &interval, cursor, idempotency, deadline)).await
                }
                Request::LatestCommitTs { key, options: _ } => {
                    self.options.limits.check_key(&key)?;
                    let whole = if was_fenced { Box::pin(self.standby_snapshot(deadline)).await? } else { None };
                    let latest = self.latest_commit_ts(keyspace, &key, deadline).await?;
                    check_latest(latest, whole).map(Answer::LatestCommitTs)
                }
                Request::Settle { key, cursor, idempotency_key, not_after, sent_here, timeout_ms: _ } => {
                    let key = cursor.map_or(Ok(key), |token| Cursor::start_of(&token))?;
                    let key_to_settle = IdempotencyKey { key: idempotency_key, not_after: Some(not_after) };
                    let idempotency = self.idempotency(Some(key_to_settle))?;
                    self.check_position(keyspace, &key)?;
                    let scope = Scope::Keyspace(keyspace);
                    let settle = WriteKind::Settle { key };
                    if let Some(idempotency) = idempotency.as_ref().filter(|_| !sent_here) {
                        Box::pin(self.check_foreign_settle(keyspace, &settle, idempotency, deadline)).await?;
                    }
                    self.routed_write(None, scope, settle, idempotency, deadline).await.map(Answer::Settled)
                }
                Request::Commit(commit) => {
                    Box::pin(self.commit_in(sender, keyspace, commit, commit_by, deadline)).await.map(Answer::Committed)
                }
            }
        }
        // Each combinator below would copy the whole future twice.
        .boxed()
        // Maps only get newer. If the current one still has the sender's epoch, so had the map of every attempt.
        .map(move |answer| {
            if is_protocol_read {
                self.check_sender(sender, keyspace).and(answer)
            } else if reads_present {
                check_present(was_fenced, self.routes().peek().keyspaces(), answer)
            } else {
                answer
            }
        })
        .map_err(move |error| with_user_keys(&self.routes().peek(), keyspace, error))
        .boxed()
    }

    /// Checks that the oracle has issued a client-supplied timestamp.
    pub(crate) async fn admit(
        &self,
        read_ts: Option<Timestamp>,
        deadline: Instant,
    ) -> Result<Option<Timestamp>, Error> {
        let Some(at) = read_ts else { return Ok(None) };
        if at.raw() > self.issued.load(Ordering::SeqCst)
            && at > self.next_timestamp(deadline).await?
            && guards::on(Guard::ReadTimestampIssued)
        {
            breaks::check_future(self.routes().current().keyspaces().breaks(), at)?;
            let message = format!("read timestamp {at} is above every issued timestamp; nothing was read");
            return Err(Error::definite(Reason::TimestampInFuture, message));
        }
        Ok(Some(at))
    }

    pub(crate) async fn snapshot(&self, read_ts: Option<Timestamp>, deadline: Instant) -> Result<Timestamp, Error> {
        match self.admit(read_ts, deadline).await? {
            Some(at) => Ok(at),
            None => self.next_timestamp(deadline).await,
        }
    }

    /// Fetches a timestamp above all previously issued ones. If the cluster was a standby then, or its writes were
    /// stopped, the cached route map is at least that new afterwards.
    ///
    /// # Errors
    /// All errors are definite.
    pub async fn next_timestamp(&self, deadline: Instant) -> Result<Timestamp, Error> {
        self.next_timestamps(1, deadline).await
    }

    /// Like [`Coordinator::next_timestamp`], but reserves `count` consecutive timestamps and returns the first.
    ///
    /// # Errors
    /// All errors are definite.
    pub async fn next_timestamps(&self, count: u32, deadline: Instant) -> Result<Timestamp, Error> {
        let at = self.timestamps.timestamps(count, deadline).await;
        let at = at.map_err(|error| self.dispatcher().explain(GroupId::DEFAULT, error))?;
        self.note_issued(at);
        if self.timestamps.was_fenced(at) && !self.is_fenced() {
            Box::pin(self.confirmed_routes(deadline)).await?;
        }
        Ok(at)
    }

    pub(crate) fn note_issued(&self, at: Timestamp) {
        self.issued.fetch_max(at.raw(), Ordering::SeqCst);
    }

    pub(crate) fn options(&self) -> &CoordinatorOptions {
        &self.options
    }

    /// The size limits of requests.
    pub fn limits(&self) -> &Limits {
        &self.options.limits
    }

    /// Acquires a permit to settle one transaction, or returns `None` at `deadline`.
    pub(crate) async fn settle_permit(&self, deadline: Instant) -> Option<OwnedSemaphorePermit> {
        let permit = Arc::clone(&self.settling).acquire_owned();
        tokio::time::timeout_at(deadline.into(), permit).await.ok()?.ok()
    }

    pub(crate) fn lock_ttl_ms(&self) -> u64 {
        u64::try_from(self.options.txn_lock_ttl.as_millis()).unwrap_or(u64::MAX)
    }

    fn idempotency(&self, key: Option<IdempotencyKey>) -> Result<Option<Idempotency>, Error> {
        let Some(IdempotencyKey { key, not_after }) = key else { return Ok(None) };
        let limit = self.options.limits.idempotency_key_bytes;
        if key.len() > limit {
            let message =
                format!("the idempotency key has {} bytes, the limit is {limit} bytes; nothing was changed", key.len());
            return Err(Error::definite(Reason::InvalidArgument, message));
        }
        // A default chosen here would differ between attempts, so apply would not recognise a retry.
        let not_after = not_after.ok_or_else(|| {
            let message = "an idempotency key needs not_after, the same in every attempt; nothing was changed";
            Error::definite(Reason::InvalidArgument, message)
        })?;
        Ok(Some(Idempotency { key, not_after }))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use drover_types::{Interval, ScanLimits};
    use drover_wire::ScanPageRequest;

    use super::*;
    use crate::cursor::{Cursor, request_hash};

    /// Always issues the same timestamp.
    struct FixedTimestamp(Timestamp);

    impl drover_raftgroup::TimestampSource for FixedTimestamp {
        fn timestamps(&self, _count: u32, _deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>> {
            Box::pin(std::future::ready(Ok(self.0)))
        }
    }

    fn issued() -> Timestamp {
        Timestamp::from_raw(1_000)
    }

    /// The error reason from a coordinator without groups. A valid request waits for routes until it times out.
    async fn refused(request: Request) -> Reason {
        use drover_transport::{PeerIdentities, PeerOptions, PeerPool};
        use drover_types::{ClusterId, NodeId, StoreId};
        let dir = tempfile::tempdir().unwrap();
        let options = PeerOptions::new(ClusterId([1; 16]), NodeId(1), StoreId([1; 16]));
        let peers = PeerPool::new(options, PeerIdentities::open(dir.path().join("peers")).unwrap(), Default::default());
        let dispatcher = Arc::new(Dispatcher::new(NodeId(1), Arc::default(), peers, RouteCache::unknown()));
        let coordinator =
            Coordinator::new(dispatcher, Arc::new(FixedTimestamp(issued())), CoordinatorOptions::default());
        let coordinator = Arc::new(coordinator);
        let deadline = Instant::now() + Duration::from_millis(50);
        coordinator.execute(Sender::Native, request, None, deadline, &|_| Ok(())).await.unwrap_err().reason
    }

    fn scan(cursor: Option<Timestamp>, read_ts: Option<Timestamp>) -> Request {
        let request = request_hash(&Interval::all(), &[false, false, false]);
        Request::Scan(ScanPageRequest {
            prefixes_only: false,
            interval: Interval::all(),
            reverse: false,
            keys_only: false,
            count_only: false,
            limits: ScanLimits::default(),
            cursor: cursor.map(|read_ts| Cursor { request, read_ts, next: "k".into() }.encode()),
            options: drover_wire::ReadOptions { read_ts, timeout_ms: None },
        })
    }

    #[tokio::test]
    async fn a_read_timestamp_that_was_not_issued_is_refused() {
        for (at, reason) in [(issued(), Reason::Timeout), (issued().next().unwrap(), Reason::TimestampInFuture)] {
            let options = drover_wire::ReadOptions { read_ts: Some(at), timeout_ms: None };
            assert_eq!(refused(Request::Get { key: "k".into(), options }).await, reason, "{at}");
            assert_eq!(refused(Request::BatchGet { keys: vec!["k".into()], options }).await, reason, "{at}");
            assert_eq!(refused(scan(None, Some(at))).await, reason, "{at}");
        }
    }

    #[tokio::test]
    async fn a_cursor_whose_snapshot_was_not_issued_is_refused() {
        assert_eq!(refused(scan(Some(issued()), None)).await, Reason::Timeout);
        for at in [issued().next().unwrap(), Timestamp::MAX] {
            assert_eq!(refused(scan(Some(at), None)).await, Reason::TimestampInFuture, "{at}");
            assert_eq!(refused(scan(Some(at), Some(at))).await, Reason::TimestampInFuture, "{at}");
        }
    }
}
