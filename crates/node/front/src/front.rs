//! Admits work to the coordinator: limits requests, sets deadlines, and drains.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::features::{BASELINE, HOLD_CONDITIONS};
use drover_catalog::lineage::ClusterHistory;
use drover_catalog::{CatalogCommand, RequestId, Version};
use drover_coordinator::keyspace::Sender;
use drover_coordinator::op::catalog::Command;
use drover_coordinator::{Answer, Coordinator, Hold};
use drover_datadir::disk::{DiskState, DiskUse};
use drover_types::{Error, KeyspaceId, NodeId, Reason, Timestamp};
use drover_wire::{Request, catalog_refusal_to_error};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::metrics::Metrics;

/// Why a founder refuses clients.
pub const DISPUTED: &str = "this node founded a new cluster in an empty data directory, but a node of another \
    cluster has called its address, so it refuses clients. Restart it on its real directory, or on an empty one with \
    --join; to keep the new cluster, run `drover init`";

tokio::task_local! {
    /// The epoch of the standby's follower whose call is running. Every catalog command of the call carries it, so that no
    /// service has to remember to.
    pub static FOLLOWER: u64;
    /// The timestamp of the hold that the running call depends on. Every catalog command of the call carries it too.
    pub static HOLD: Timestamp;
}

/// The dependencies and limits of a [`Front`].
pub struct FrontParts {
    /// Runs the requests.
    pub coordinator: Arc<Coordinator>,
    /// Records request metrics.
    pub metrics: Arc<Metrics>,
    /// Maximum concurrent requests. Further requests are refused.
    pub max_requests: usize,
    /// Timeout for requests that specify none.
    pub default_deadline: Duration,
    /// Cap on the timeout of a commit.
    pub max_commit: Duration,
    /// Free space.
    pub disk: watch::Receiver<DiskState>,
}

/// The node's own handle on the request path. It checks no rights, so a protocol gets a [`Port`](crate::Port) instead.
pub struct Front {
    parts: FrontParts,
    permits: Arc<Semaphore>,
    draining: AtomicBool,
    disputed: AtomicBool,
    drained: CancellationToken,
    peer_disks: parking_lot::RwLock<Option<PeerDisks>>,
    quota_usage: parking_lot::Mutex<BTreeMap<u32, u64>>,
    lineage: parking_lot::RwLock<Option<Arc<ClusterHistory>>>,
}

/// The disks of the other nodes that are up, as `observer` last saw them.
struct PeerDisks {
    observer: NodeId,
    states: BTreeMap<NodeId, DiskState>,
    is_any_full: bool,
}

/// One run of a request.
pub(crate) struct Execution {
    pub request: Request,
    /// If the request is a commit, the latest timestamp that it may have.
    pub commit_by: Option<Timestamp>,
    pub disk_use: DiskUse,
    pub deadline: Instant,
}

impl Front {
    /// Creates a front that accepts requests immediately.
    pub fn new(parts: FrontParts) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(parts.max_requests));
        Arc::new(Self {
            parts,
            permits,
            draining: AtomicBool::new(false),
            disputed: AtomicBool::new(false),
            drained: CancellationToken::new(),
            quota_usage: Default::default(),
            lineage: Default::default(),
            peer_disks: Default::default(),
        })
    }

    /// Whether the cluster version has reached `wanted`. A port may ask for every command, so a refusal comes from the
    /// node's last poll, and may be a few seconds old.
    ///
    /// # Errors
    /// If the catalog cannot be read; definite.
    pub async fn has_version(&self, wanted: Version) -> Result<bool, Error> {
        let version = self.coordinator().cluster_version();
        // A node serves only from the baseline on, so a lower value means that its poll has not caught up yet.
        version.check(BASELINE, self.deadline(0, None)).await?;
        Ok(version.has(wanted))
    }

    /// The cluster's lineage, as this node last read it.
    pub fn lineage(&self) -> &parking_lot::RwLock<Option<Arc<ClusterHistory>>> {
        &self.lineage
    }

    /// The coordinator.
    pub fn coordinator(&self) -> &Arc<Coordinator> {
        &self.parts.coordinator
    }

    /// The node's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.parts.metrics
    }

    /// The limit of concurrent requests.
    pub fn max_requests(&self) -> usize {
        self.parts.max_requests
    }

    /// Refuses new requests and waits for the admitted ones to finish.
    pub async fn drain(&self) {
        self.draining.store(true, Ordering::SeqCst);
        // Parked writes have not started, so clients can retry them on another node.
        self.parts.coordinator.parking().close();
        let all = u32::try_from(self.parts.max_requests).unwrap_or(u32::MAX);
        if let Ok(finished) = self.permits.acquire_many(all).await {
            // Keep all permits, so that a request racing with the drain cannot be admitted.
            finished.forget();
        }
        self.drained.cancel();
    }

    /// Whether requests are refused because the node is stopping.
    pub fn is_draining(&self) -> bool {
        self.draining.load(Ordering::SeqCst)
    }

    /// Sets whether requests are refused with [`DISPUTED`].
    pub fn set_disputed(&self, disputed: bool) {
        self.disputed.store(disputed, Ordering::SeqCst);
    }

    /// Whether requests are refused with [`DISPUTED`].
    pub fn is_disputed(&self) -> bool {
        self.disputed.load(Ordering::SeqCst)
    }

    /// A token that is cancelled once the drain finishes and streams may close.
    pub fn drained(&self) -> CancellationToken {
        self.drained.clone()
    }

    /// The deadline of a request. `timeout` is the transport's, if any.
    pub(crate) fn deadline_of(&self, request: &Request, timeout: Option<Duration>) -> Instant {
        let allowed = self.allowed(request.timeout_ms().unwrap_or(0), timeout);
        // Bound how long a commit can hold locks.
        Instant::now() + if is_commit(request) { allowed.min(self.parts.max_commit) } else { allowed }
    }

    /// Admits a request and runs it once. Keeps `charges` until it has ended.
    pub(crate) async fn attempt(
        &self,
        sender: Sender,
        execution: Execution,
        hold: Hold<'_>,
        charges: impl Send + 'static,
    ) -> Result<Answer, Error> {
        let Execution { request, commit_by, disk_use, deadline } = execution;
        let permit = self.admit(disk_use)?;
        if !is_commit(&request) {
            return self.parts.coordinator.execute(sender, request, None, deadline, hold).await;
        }
        // A commit runs to completion, and keeps its permit, even if the client disconnects.
        let coordinator = Arc::clone(&self.parts.coordinator);
        let committing = tokio::spawn(async move {
            let result = coordinator.execute(sender, request, commit_by, deadline, &|_| Ok(())).await;
            drop((permit, charges));
            result
        });
        committing.await.unwrap_or_else(|error| {
            let message = format!("the commit task failed: {error}; check the transaction's status");
            Err(Error::unknown(Reason::Internal, message))
        })
    }

    /// Records the disks of the other nodes that are up. `observer` is this node.
    pub fn set_peer_disks(&self, observer: NodeId, states: BTreeMap<NodeId, DiskState>) {
        let is_any_full = states.values().any(|state| state.full);
        *self.peer_disks.write() = Some(PeerDisks { observer, states, is_any_full });
    }

    /// Records the live bytes of the keyspaces that have a quota, by id. They are only for display.
    pub fn set_quota_usage(&self, usage: BTreeMap<u32, u64>) {
        *self.quota_usage.lock() = usage;
    }

    /// What [`Front::set_quota_usage`] has last recorded.
    pub fn quota_usage(&self) -> BTreeMap<u32, u64> {
        self.quota_usage.lock().clone()
    }

    /// A node may serve for a moment before [`Front::set_peer_disks`] is first called.
    pub(crate) fn check_own_disk_until_peers_are_known(&self, disk_use: DiskUse) -> Result<(), Error> {
        let is_too_full = self.parts.disk.borrow().is_too_full_for(disk_use);
        if is_too_full && self.peer_disks.read().is_none() { Err(disk_full()) } else { Ok(()) }
    }

    /// The disks of all nodes that are up, including this one.
    pub(crate) fn disks_if_any_is_full(&self) -> Option<BTreeMap<NodeId, DiskState>> {
        let own = *self.parts.disk.borrow();
        let peers = self.peer_disks.read();
        let peers = peers.as_ref().filter(|peers| own.full || peers.is_any_full)?;
        Some(peers.states.clone().into_iter().chain([(peers.observer, own)]).collect())
    }

    pub(crate) fn max_commit(&self) -> Duration {
        self.parts.max_commit
    }

    pub(crate) fn admit(&self, disk_use: DiskUse) -> Result<OwnedSemaphorePermit, Error> {
        self.check_serving()?;
        if self.parts.disk.borrow().is_too_full_for(disk_use) {
            return Err(disk_full());
        }
        self.permit()
    }

    /// Counts a request against `max_requests` until the permit is dropped.
    pub(crate) fn permit(&self) -> Result<OwnedSemaphorePermit, Error> {
        Arc::clone(&self.permits).try_acquire_owned().map_err(|_| {
            let limit = self.parts.max_requests;
            let message =
                format!("this node already has {limit} requests in flight; nothing happened, try again later");
            Error::definite(Reason::Overloaded, message).retry_after_ms(20)
        })
    }

    /// Runs a catalog command for a client, even on a full disk: it is small, and may be a step towards free space.
    ///
    /// # Errors
    /// The catalog's refusal, [`Reason::ShuttingDown`], or any write error.
    pub async fn run_catalog<R>(
        &self,
        id: RequestId,
        actor: String,
        command: impl Into<Command<R>>,
        deadline: Instant,
    ) -> Result<R, Error> {
        self.check_serving()?;
        let (kind, expected) = command.into().split();
        let follower = FOLLOWER.try_get().ok().filter(|_| kind.carries_follower());
        let hold = match HOLD.try_get() {
            Ok(at) => self.hold_to_log(at, deadline).await?,
            Err(_) => None,
        };
        let command = CatalogCommand { follower, hold, ..CatalogCommand::new(id, actor, kind) };
        expected.check(self.parts.coordinator.send_catalog_command(&command, deadline).await?)
    }

    /// Returns the hold at `at` as the condition of a command. If the cluster version keeps that out of the log, this
    /// checks the hold now instead. That stops a late client, but not a command that is delayed inside the cluster.
    fn hold_to_log(&self, at: Timestamp, deadline: Instant) -> BoxFuture<'_, Result<Option<Timestamp>, Error>> {
        async move {
            let coordinator = &self.parts.coordinator;
            if coordinator.cluster_version().check(HOLD_CONDITIONS, deadline).await? {
                return Ok(Some(at));
            }
            let now = coordinator.next_timestamp(deadline).await?;
            let (_, holds) = coordinator.read_holds(u32::MAX, deadline).await?;
            let checked = drover_catalog::Hold::require(&holds, at, now.physical());
            checked.map(|()| None).map_err(|refusal| catalog_refusal_to_error(&refusal))
        }
        .boxed()
    }

    /// Admits a request that finishes earlier work, unless the node is stopping. Ignores a full disk, because the
    /// request may free space or unblock others.
    ///
    /// # Errors
    /// [`Reason::ShuttingDown`], or [`Reason::FailedPrecondition`] if the node needs `drover init`; definite.
    pub fn check_serving(&self) -> Result<(), Error> {
        if self.is_disputed() {
            crate::trace::blame_server();
            return Err(Error::definite(Reason::FailedPrecondition, format!("nothing happened: {DISPUTED}")));
        }
        if self.is_draining() {
            return Err(Error::definite(
                Reason::ShuttingDown,
                "this node is stopping; nothing happened, use another node",
            ));
        }
        Ok(())
    }

    /// Admits a write, unless the node is stopping or its disk is full.
    ///
    /// # Errors
    /// [`Reason::ShuttingDown`], [`Reason::DiskFull`]; definite.
    pub fn may_write(&self) -> Result<(), Error> {
        self.check_serving()?;
        if self.parts.disk.borrow().full { Err(disk_full()) } else { Ok(()) }
    }

    /// The deadline of a call, from the request's `timeout_ms` (0 if unset) and the timeout of its `transport`.
    pub fn deadline(&self, timeout_ms: u32, transport: Option<Duration>) -> Instant {
        Instant::now() + self.allowed(timeout_ms, transport)
    }

    pub(crate) fn allowed(&self, timeout_ms: u32, transport: Option<Duration>) -> Duration {
        let requested = (timeout_ms != 0).then(|| Duration::from_millis(u64::from(timeout_ms)));
        let limit = requested.or(transport).unwrap_or(self.parts.default_deadline);
        limit.min(transport.unwrap_or(limit))
    }

    /// The last known leader of the group that owns `key`.
    pub fn leader_hint_in(&self, keyspace: KeyspaceId, key: &Bytes) -> Option<NodeId> {
        let coordinator = &self.parts.coordinator;
        coordinator.dispatcher().believed_leader(coordinator.group_in(keyspace, key)?)
    }
}

fn is_commit(request: &Request) -> bool {
    matches!(request.inner(), Request::Commit(_))
}

/// The error for a write to a node with a full disk.
pub fn disk_full() -> Error {
    Error::definite(
        Reason::DiskFull,
        "the disk of this node is too full to accept writes; nothing happened; free space, or write through another \
         node",
    )
}
