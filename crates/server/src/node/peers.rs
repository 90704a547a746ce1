//! What this node does for its peers, and how it asks them for timestamps.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_coordinator::{GroupDirectory, RouteCache, is_misrouted};
use drover_fsm::{decode_catalog_command, decode_export, decode_import_request, encode_exported, encode_import_answer};
use drover_hlc::Timestamp;
use drover_keys::{CatalogVersion, GroupId, NodeId, ReplicaId};
use drover_kv::{Error, Reason, WriteKind};
use drover_oracle::{Oracle, OracleNetwork};
use drover_transport::{NodeService, PeerPool, RaftEndpoint, Sent};
use drover_wire::proto::v1;
use drover_wire::{GroupOp, decode_group_request, encode_group_response, encode_route_delta};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

use super::NodeClock;
use crate::disk::{DiskState, Takes};
use crate::services::disk_full;

/// How long the oracle here may take for a request from a peer.
const TIMESTAMP_TIMEOUT: Duration = Duration::from_secs(1);

/// Most changes of routes that go along with a refusal.
const NEWER_ROUTES: usize = 64;

/// The replica that this node holds of a group, and where its messages go.
type Endpoint = (ReplicaId, Arc<dyn RaftEndpoint>);

/// Serves the peers of this node.
pub struct PeerService {
    node: NodeId,
    peers: Arc<PeerPool>,
    directory: Arc<GroupDirectory>,
    routes: Arc<RouteCache>,
    /// Replicas that take part in their groups; one that still keeps silent is not here.
    endpoints: RwLock<HashMap<GroupId, Endpoint>>,
    oracle: RwLock<Option<Arc<Oracle>>>,
    disk: watch::Receiver<DiskState>,
    snapshots: PathBuf,
    clock: Arc<NodeClock>,
    /// Operations of peers at work here.
    calls: TaskTracker,
}

impl PeerService {
    /// A service without replicas; `snapshots` is the folder for arriving snapshots.
    pub fn new(
        node: NodeId,
        peers: Arc<PeerPool>,
        directory: Arc<GroupDirectory>,
        routes: Arc<RouteCache>,
        disk: watch::Receiver<DiskState>,
        snapshots: PathBuf,
        clock: Arc<NodeClock>,
    ) -> Arc<Self> {
        let (endpoints, oracle) = (RwLock::default(), RwLock::default());
        let calls = TaskTracker::new();
        Arc::new(Self { node, peers, directory, routes, endpoints, oracle, disk, snapshots, clock, calls })
    }

    /// Completes at a moment when no operation of a peer is at work here. After the leadership was handed over new ones
    /// are refused at once, so that moment comes.
    pub async fn idle(&self) {
        self.calls.close();
        self.calls.wait().await;
    }

    /// Free space of this node.
    pub fn disk(&self) -> watch::Receiver<DiskState> {
        self.disk.clone()
    }

    /// From now on the messages to this replica of `group` are delivered.
    pub fn deliver(&self, group: GroupId, replica: ReplicaId, endpoint: Arc<dyn RaftEndpoint>) {
        self.endpoints.write().insert(group, (replica, endpoint));
    }

    /// The messages of `group` are no longer delivered.
    pub fn withdraw(&self, group: GroupId) {
        self.endpoints.write().remove(&group);
    }

    /// Who leads a group, if that is another node than this one, as the replica here knows.
    fn leads_elsewhere(&self, group: GroupId) -> Option<NodeId> {
        self.directory.running(group)?.known_leader().filter(|leader| *leader != self.node)
    }

    /// Passes a request on for somebody who does not reach the leader. Not further than to him: two replicas may each take the
    /// other one for the leader.
    async fn pass_on(&self, leader: NodeId, request: v1::GroupRequest) -> v1::GroupResponse {
        let deadline = Instant::now() + Duration::from_millis(u64::from(request.timeout_ms));
        let request = v1::GroupRequest { pass_on: false, ..request };
        let answer = self.peers.group_call(leader, request, deadline.into()).await;
        answer.unwrap_or_else(|error| {
            encode_group_response(Err(match error.sent {
                // Whatever the reason is, somebody else may reach him.
                Sent::NotSent => Error::definite(Reason::Unavailable, format!("{error}; nothing happened")),
                Sent::Unknown => error.into(),
            }))
        })
    }

    /// Makes the oracle of this node known, or that it has none any more.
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
        // While this node is being stopped, it only says who leads.
        if request.pass_on
            && !self.calls.is_closed()
            && let Some(leader) = self.leads_elsewhere(GroupId(request.group_id))
        {
            let _at_work = self.calls.token();
            return self.pass_on(leader, request).await;
        }
        let observed = CatalogVersion(request.observed_version);
        let call = decode_group_request(request);
        // A sum reads all of a range, for as long as that takes. Whoever wants it asks another node when this one ends.
        let is_sum = call.as_ref().is_ok_and(|call| matches!(call.op, GroupOp::SumRange { .. }));
        let _at_work = (!is_sum).then(|| self.calls.token());
        let answer = match call {
            Ok(call) if self.disk.borrow().refuses(takes(&call.op)) => Err(disk_full()),
            Ok(call) => {
                let deadline = Instant::now() + Duration::from_millis(u64::from(call.timeout_ms));
                self.directory.serve(call, deadline).await
            }
            Err(error) => Err(error.into()),
        };
        let newer_routes = match &answer {
            Err(error) if is_misrouted(error.reason) => self.routes.since(observed, NEWER_ROUTES).unwrap_or_default(),
            Ok(_) | Err(_) => Vec::new(),
        };
        let mut response = encode_group_response(answer);
        response.newer_routes = newer_routes.iter().map(|delta| encode_route_delta(delta)).collect();
        response
    }

    fn room_for_snapshot(&self, bytes: u64) -> Result<(), Error> {
        if self.disk.borrow().has_room(bytes) { Ok(()) } else { Err(disk_full()) }
    }

    async fn timestamps(&self, count: u32, pass_on: bool) -> Result<Timestamp, Error> {
        if pass_on && let Some(oracle) = self.leads_elsewhere(GroupId::DEFAULT) {
            let deadline = Instant::now() + TIMESTAMP_TIMEOUT;
            return self.peers.timestamps(oracle, count, false, deadline.into()).await;
        }
        let oracle = self.oracle.read().clone();
        match oracle {
            Some(oracle) => {
                let first = oracle.timestamps(count, Instant::now() + TIMESTAMP_TIMEOUT).await?;
                self.clock.observe(first);
                Ok(first)
            }
            None => Err(Error::definite(Reason::NotLeader, "this node has no replica of the default group")),
        }
    }

    fn export(
        &self,
        request: v1::ExportRangeVersionsRequest,
    ) -> BoxStream<'static, Result<v1::ExportRangeVersionsResponse, Error>> {
        let found = decode_export(request).and_then(|request| Ok((self.directory.serving(request.group)?, request)));
        match found {
            Ok((group, request)) => group.export(request).map_ok(|portion| encode_exported(&portion)).boxed(),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    async fn import(&self, request: v1::ImportRangeVersionsRequest) -> Result<v1::ImportRangeVersionsResponse, Error> {
        let deadline = Instant::now() + Duration::from_millis(u64::from(request.timeout_ms));
        let passed_on = request.pass_on && !self.calls.is_closed();
        let _at_work = self.calls.token();
        if passed_on && let Some(leader) = self.leads_elsewhere(GroupId(request.group_id)) {
            let request = v1::ImportRangeVersionsRequest { pass_on: false, ..request };
            return self.peers.import_range_versions(leader, request, deadline.into()).await;
        }
        if self.disk.borrow().full {
            return Err(disk_full());
        }
        let group = self.directory.serving(GroupId(request.group_id))?;
        let import = group.import(decode_import_request(request)?, deadline).await?;
        Ok(encode_import_answer(&import))
    }

    fn snapshot_staging_dir(&self, group: GroupId) -> PathBuf {
        self.snapshots.join(group.to_string())
    }
}

/// What a request does to the space of this node. One that does not decode is refused for that, elsewhere.
fn takes(op: &GroupOp) -> Takes {
    match op {
        GroupOp::Write(op) => match &op.kind {
            // Locks that stay hold others up for as long as disks are full.
            WriteKind::Txn(step) if step.ends_a_transaction() => Takes::Nothing,
            WriteKind::Settle { .. } => Takes::Little,
            kind if kind.only_deletes() => Takes::Little,
            _ => Takes::Room,
        },
        GroupOp::Catalog { command } => match decode_catalog_command(command.clone()) {
            Ok(command) if !command.kind.is_upkeep() => Takes::Room,
            Ok(_) | Err(_) => Takes::Nothing,
        },
        // What was begun is finished: the steps themselves need next to nothing, and free more.
        GroupOp::MoveStep { .. }
        | GroupOp::ObserveMove { .. }
        | GroupOp::SumRange { .. }
        | GroupOp::ForgetJobs { .. }
        | GroupOp::SlowWriters { .. }
        | GroupOp::Read { .. }
        | GroupOp::Digest { .. }
        | GroupOp::Describe { .. }
        | GroupOp::ReadCatalog { .. }
        | GroupOp::JudgeCatalog { .. }
        | GroupOp::JobProgress { .. } => Takes::Nothing,
    }
}

/// How this node asks others for timestamps.
pub struct OraclePeers {
    node: NodeId,
    directory: Arc<GroupDirectory>,
    peers: Arc<PeerPool>,
}

impl OraclePeers {
    /// Asks over `peers`.
    pub fn new(node: NodeId, directory: Arc<GroupDirectory>, peers: Arc<PeerPool>) -> Self {
        Self { node, directory, peers }
    }
}

impl OracleNetwork for OraclePeers {
    fn candidates(&self) -> Vec<NodeId> {
        let mut nodes = self.directory.members(GroupId::DEFAULT).to_vec();
        nodes.retain(|node| *node != self.node);
        let leader = self.directory.running(GroupId::DEFAULT).and_then(|group| group.known_leader());
        nodes.sort_by_key(|node| (!self.peers.is_connected(*node), Some(*node) != leader));
        nodes
    }

    fn ask(&self, node: NodeId, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>> {
        let peers = Arc::clone(&self.peers);
        async move {
            match peers.timestamps(node, count, false, deadline.into()).await {
                // Whoever names the oracle may reach it if this node does not.
                Err(error) if error.leader_hint.is_some_and(|oracle| !peers.is_connected(oracle)) => {
                    peers.timestamps(node, count, true, deadline.into()).await
                }
                answer => answer,
            }
        }
        .boxed()
    }
}
