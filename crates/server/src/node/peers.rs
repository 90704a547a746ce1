//! Serves RPCs from peers, and requests timestamps from a remote oracle.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_coordinator::oracle::{Oracle, OracleNetwork, Spacing};
use drover_coordinator::{GroupDirectory, RouteCache, is_misrouted};
use drover_datadir::disk::{DiskState, DiskUse};
use drover_front::budget::Budget;
use drover_front::disk_full;
use drover_fsm::codec::table;
use drover_fsm::{decode_export, decode_import_request, encode_exported, encode_import_response};
use drover_transport::{Held, NodeService, PeerPool, RaftEndpoint, Sent};
use drover_types::{
    CatalogVersion, Error, GroupId, Issued, KeyspaceStep, NodeId, ReadReply, Reason, ReplicaId, WriteKind,
};
use drover_wire::proto::v1;
use drover_wire::{
    GroupOp, GroupReply, decode_group_request, decode_reservation, encode_group_response, encode_route_delta,
};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

use super::{NodeClock, forwarded};
use crate::services::invalid;

/// Timeout for serving a peer's timestamp request.
const TIMESTAMP_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum route deltas attached to the error for a misrouted request.
const NEWER_ROUTES: usize = 64;

/// A local replica's id and Raft endpoint.
type Endpoint = (ReplicaId, Arc<dyn RaftEndpoint>);

/// Serves the peers of this node.
pub struct PeerService {
    node: NodeId,
    /// The connections to the other nodes.
    pub peers: Arc<PeerPool>,
    directory: Arc<GroupDirectory>,
    routes: Arc<RouteCache>,
    /// Replicas that receive Raft messages. Excludes those still waiting out the lease after a restart.
    endpoints: RwLock<HashMap<GroupId, Endpoint>>,
    oracle: RwLock<Option<Arc<Oracle>>>,
    disk: watch::Receiver<DiskState>,
    snapshots: PathBuf,
    clock: Arc<NodeClock>,
    budget: Arc<Budget>,
    /// Peer requests in flight.
    calls: TaskTracker,
}

impl PeerService {
    /// Creates a service without replicas. Incoming snapshots are staged in the directory `snapshots`.
    pub fn new(
        budget: Arc<Budget>,
        peers: Arc<PeerPool>,
        directory: Arc<GroupDirectory>,
        routes: Arc<RouteCache>,
        disk: watch::Receiver<DiskState>,
        snapshots: PathBuf,
        clock: Arc<NodeClock>,
    ) -> Arc<Self> {
        let endpoints = RwLock::default();
        let oracle = RwLock::default();
        let node = peers.options().node_id;
        let calls = TaskTracker::new();
        Arc::new(Self { node, peers, directory, routes, endpoints, oracle, disk, snapshots, clock, budget, calls })
    }

    /// Completes when no peer request is in flight. After leadership has been transferred, new requests fail
    /// immediately, so the wait ends.
    pub async fn idle(&self) {
        self.calls.close();
        self.calls.wait().await;
    }

    /// Starts delivering Raft messages to this replica of `group`.
    pub fn deliver(&self, group: GroupId, replica: ReplicaId, endpoint: Arc<dyn RaftEndpoint>) {
        self.endpoints.write().insert(group, (replica, endpoint));
    }

    /// Stops delivering the Raft messages of `group`.
    pub fn withdraw(&self, group: GroupId) {
        self.endpoints.write().remove(&group);
    }

    /// The group's leader according to the local replica, if it is another node.
    fn remote_leader(&self, group: GroupId) -> Option<NodeId> {
        self.directory.running(group)?.known_leader().filter(|leader| *leader != self.node)
    }

    /// Forwards a request for a peer that cannot reach the leader. Allows only one hop, because two replicas may each
    /// believe that the other leads.
    async fn forward(&self, leader: NodeId, request: v1::GroupRequest) -> v1::GroupResponse {
        let deadline = Instant::now() + Duration::from_millis(u64::from(request.timeout_ms));
        let request = v1::GroupRequest { pass_on: false, ..request };
        let result = self.peers.group_call(leader, request, false, deadline.into()).await;
        result.unwrap_or_else(|error| {
            encode_group_response(Err(match error.sent {
                // Retryable whatever the cause: another node may reach the leader.
                Sent::NotSent => Error::definite(Reason::Unavailable, format!("{error}; nothing happened")),
                Sent::Unknown => error.into(),
            }))
        })
    }

    /// Only the node that serves a protocol's client can tell consumers from producers, and it has checked this disk.
    fn is_too_full_for(&self, op: &GroupOp) -> bool {
        let disk = *self.disk.borrow();
        disk.is_too_full_for(disk_use(op)) && (disk.is_too_full_for(DiskUse::Finishing) || !self.is_from_protocol(op))
    }

    /// Whether `op` writes an attached keyspace, which no other client may.
    fn is_from_protocol(&self, op: &GroupOp) -> bool {
        let GroupOp::Write(op) = op else { return false };
        let routes = self.routes.current();
        let mut attached = routes.keyspaces().iter().filter(|one| one.served.as_ref().is_some_and(|is| is.attached));
        attached.any(|one| routes.keyspaces().primary(one.id).is_some_and(|keys| keys.contains(op.kind.record_key())))
    }

    /// Sets or clears the local oracle.
    pub fn set_oracle(&self, oracle: Option<Arc<Oracle>>) {
        *self.oracle.write() = oracle;
    }
}

#[tonic::async_trait]
impl NodeService for PeerService {
    fn raft(&self, group: GroupId, replica: ReplicaId) -> Option<Arc<dyn RaftEndpoint>> {
        let endpoints = self.endpoints.read();
        let (held, endpoint) = endpoints.get(&group)?;
        (*held == replica).then(|| Arc::clone(endpoint))
    }

    async fn group_call(&self, request: v1::GroupRequest) -> v1::GroupResponse {
        // A stopping node returns a leader hint instead of forwarding.
        if request.pass_on
            && !self.calls.is_closed()
            && let Some(leader) = self.remote_leader(GroupId(request.group_id))
        {
            let _in_flight = self.calls.token();
            // Every call copies this future, so its rare branches are boxed.
            return Box::pin(self.forward(leader, request)).await;
        }
        let observed = CatalogVersion(request.observed_version);
        if let Some(reservation) = request.reserve {
            let deadline = Instant::now() + Duration::from_millis(u64::from(request.timeout_ms));
            let reserved = async {
                let group = self.directory.serving(GroupId(request.group_id))?;
                group.serve_reservation(decode_reservation(reservation)?, Some(observed), deadline).await
            };
            return encode_group_response(Box::pin(reserved).await.map(|()| GroupReply::Read(ReadReply::Refreshed)));
        }
        if let Some(wanted) = request.outwait {
            let deadline = Instant::now() + Duration::from_millis(u64::from(request.timeout_ms));
            let ended = async {
                let group = self.directory.serving(GroupId(request.group_id))?;
                group.outwait_reservations(decode_reservation(wanted)?, Some(observed), deadline).await
            };
            return encode_group_response(Box::pin(ended).await.map(|()| GroupReply::Read(ReadReply::Refreshed)));
        }
        // Polls follow each other without a pause, so the drain cannot wait for them.
        let is_poll = matches!(request.body, Some(v1::group_request::Body::WatchPoll(_)));
        let sender = request.sender;
        let call = decode_group_request(request);
        // A checksum scans a whole range, so the drain does not wait for it. The caller retries on another node.
        let is_checksum = call.as_ref().is_ok_and(|call| matches!(call.op, GroupOp::SumRange { .. }));
        let _in_flight = (!is_checksum && !is_poll).then(|| self.calls.token());
        let result = match call {
            Ok(call) if self.is_too_full_for(&call.op) => {
                // A follower names the leader, which may have space.
                let group = self.directory.serving(call.group);
                group.and_then(|group| group.require_leader()).and(Err(disk_full()))
            }
            Ok(call) => {
                let deadline = Instant::now() + Duration::from_millis(u64::from(call.timeout_ms));
                self.directory.execute(call, sender, deadline).await
            }
            Err(error) => Err(error.into()),
        };
        let newer_routes = match &result {
            Err(error) if is_misrouted(error.reason) => self.routes.since(observed, NEWER_ROUTES).unwrap_or_default(),
            Ok(_) | Err(_) => Vec::new(),
        };
        let mut response = encode_group_response(result);
        response.newer_routes = newer_routes.iter().map(|delta| encode_route_delta(delta)).collect();
        response
    }

    async fn held_group_call(&self, request: v1::GroupRequest) -> (v1::GroupResponse, Option<Held>) {
        use v1::group_request::Body;
        if matches!(request.body, Some(Body::Write(_) | Body::Ingest(_) | Body::Catalog(_)))
            && let Err(error) = drover_front::pause::check()
        {
            return (encode_group_response(Err(error)), None);
        }
        match forwarded::serve(self, &self.budget, request).await {
            Ok((response, charge)) => (response, Some(Box::new(charge) as Held)),
            Err(error) => (encode_group_response(Err(error)), None),
        }
    }

    fn is_valid_table(&self, path: &Path) -> bool {
        let inspected = drover_mvcc::inspect_table(path);
        inspected.inspect_err(|error| tracing::debug!(?path, %error, "a received table failed its check")).is_ok()
    }

    fn room_for_snapshot(&self, bytes: u64) -> Result<(), Error> {
        if self.disk.borrow().has_space(bytes) { Ok(()) } else { Err(disk_full()) }
    }

    async fn issue(&self, request: v1::TimestampRequest) -> Result<Issued, Error> {
        let deadline = Instant::now() + TIMESTAMP_TIMEOUT;
        if request.pass_on
            && let Some(oracle) = self.remote_leader(GroupId::DEFAULT)
        {
            let request = v1::TimestampRequest { pass_on: false, ..request };
            return self.peers.ask_oracle(oracle, request, deadline.into()).await;
        }
        let Some(oracle) = self.oracle.read().clone() else {
            return Err(Error::definite(Reason::NotLeader, "this node has no replica of the default group"));
        };
        let spacing = if request.consecutive { Spacing::Consecutive } else { Spacing::Multiples };
        let issued = oracle.issue_spaced(request.count, spacing, request.sender, deadline).await?;
        self.clock.observe(issued.first);
        Ok(issued)
    }

    fn export(
        &self,
        request: v1::ExportRangeVersionsRequest,
    ) -> BoxStream<'static, Result<v1::ExportRangeVersionsResponse, Error>> {
        let found = decode_export(request).and_then(|request| Ok((self.directory.serving(request.group)?, request)));
        match found {
            Ok((group, request)) => group.export_chunks(request).map_ok(|chunk| encode_exported(&chunk)).boxed(),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    async fn import(&self, request: v1::ImportRangeVersionsRequest) -> Result<v1::ImportRangeVersionsResponse, Error> {
        let deadline = Instant::now() + Duration::from_millis(u64::from(request.timeout_ms));
        let may_forward = request.pass_on && !self.calls.is_closed();
        let _in_flight = self.calls.token();
        if may_forward && let Some(leader) = self.remote_leader(GroupId(request.group_id)) {
            let request = v1::ImportRangeVersionsRequest { pass_on: false, ..request };
            return self.peers.import_chunk(leader, request, deadline.into()).await;
        }
        if self.disk.borrow().full {
            return Err(disk_full());
        }
        let group = self.directory.serving(GroupId(request.group_id))?;
        let import = group.import_chunk(decode_import_request(request)?, deadline).await?;
        Ok(encode_import_response(&import))
    }

    async fn write_table(&self, request: v1::WriteTableRequest) -> Result<v1::WriteTableResponse, Error> {
        if self.disk.borrow().full {
            return Err(disk_full());
        }
        let group = self.directory.serving(GroupId(request.group_id))?;
        let id = table::decode_id(request.file).map_err(invalid)?;
        Ok(v1::WriteTableResponse { received_bytes: group.write_table_part(id, request.offset, request.data).await? })
    }

    async fn read_table(&self, request: v1::ReadTableRequest) -> Result<v1::ReadTableResponse, Error> {
        let group = self.directory.serving(GroupId(request.group_id))?;
        let id = table::decode_id(request.file).map_err(invalid)?;
        Ok(v1::ReadTableResponse { data: group.read_table_part(id, request.offset, request.entry_index).await? })
    }

    fn snapshot_staging_dir(&self, group: GroupId) -> PathBuf {
        self.snapshots.join(group.to_string())
    }
}

/// The disk space that a request needs.
fn disk_use(op: &GroupOp) -> DiskUse {
    match op {
        GroupOp::Write(op) => match &op.kind {
            // Otherwise its locks would block other requests for as long as the disk is full.
            WriteKind::Txn(step) if step.ends_a_transaction() => DiskUse::Negligible,
            WriteKind::Settle { .. } => DiskUse::Temporary,
            kind if kind.only_deletes() => DiskUse::Temporary,
            _ => DiskUse::Permanent,
        },
        GroupOp::Keyspace { step: KeyspaceStep::Backfill(_), .. } => DiskUse::Permanent,
        GroupOp::Claim(_) => DiskUse::Permanent,
        // The file has taken its space already.
        GroupOp::Ingest { .. } | GroupOp::ReleaseClaim { .. } => DiskUse::Negligible,
        GroupOp::Keyspace { .. } | GroupOp::Catalog { .. } => DiskUse::Negligible,
        // Let running moves finish: their steps need almost no space and free more than they use.
        GroupOp::MoveStep { .. }
        | GroupOp::ObserveMove { .. }
        | GroupOp::SumRange { .. }
        | GroupOp::StageLink { .. }
        | GroupOp::PurgeThrough { .. }
        | GroupOp::ForgetJobs { .. }
        | GroupOp::JoinIntervals { .. }
        | GroupOp::SlowWriters { .. }
        | GroupOp::Read { .. }
        | GroupOp::Digest { .. }
        | GroupOp::Describe { .. }
        | GroupOp::ReadCatalog { .. }
        | GroupOp::DryRunCatalog { .. }
        | GroupOp::JobProgress { .. } => DiskUse::Negligible,
    }
}

/// The oracle client's network, backed by the peer pool.
pub struct OraclePeers {
    pub node: NodeId,
    pub directory: Arc<GroupDirectory>,
    pub peers: Arc<PeerPool>,
}

impl OracleNetwork for OraclePeers {
    fn candidates(&self) -> Vec<NodeId> {
        let mut nodes = self.directory.members(GroupId::DEFAULT).to_vec();
        nodes.retain(|node| *node != self.node);
        let leader = self.directory.running(GroupId::DEFAULT).and_then(|group| group.known_leader());
        nodes.sort_by_key(|node| (!self.peers.is_connected(*node), Some(*node) != leader));
        nodes
    }

    fn issue(
        &self,
        node: NodeId,
        count: u32,
        spacing: Spacing,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Issued, Error>> {
        let peers = &self.peers;
        let deadline = deadline.into();
        let request =
            v1::TimestampRequest { count, consecutive: spacing == Spacing::Consecutive, ..Default::default() };
        async move {
            match peers.ask_oracle(node, request, deadline).await {
                // This node cannot reach the oracle, but the peer that sent the hint may be able to forward.
                Err(error) if error.leader_hint.is_some_and(|oracle| !peers.is_connected(oracle)) => {
                    peers.ask_oracle(node, v1::TimestampRequest { pass_on: true, ..request }, deadline).await
                }
                result => result,
            }
        }
        .boxed()
    }
}
