//! A scripted mock server that listens on a real socket.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use drover_wire::proto::v1;
use drover_wire::proto::v1::cluster_server::{Cluster, ClusterServer};
use drover_wire::proto::v1::compat_server::{Compat, CompatServer};
use drover_wire::proto::v1::distribution_server::{Distribution, DistributionServer};
use drover_wire::proto::v1::history_server::{History, HistoryServer};
use drover_wire::proto::v1::kv_server::{Kv, KvServer};
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::proto::v1::txn_server::{Txn, TxnServer};
use drover_wire::proto::v1::*;
use futures::{Stream, StreamExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc, oneshot};
use tonic::{Request, Response, Status, Streaming};

use super::watches;

/// What the server does with one call.
pub enum Action {
    /// Responds with this leader hint (zero for none).
    Answer(Answer, u64),
    /// Never responds.
    Silence,
    /// Aborts the stream without a response.
    HangUp,
}

/// The server's responses to administrative requests.
#[derive(Clone)]
pub struct AdminResponses {
    /// The error for every request that `outcome` does not cover.
    pub refusal: Status,
    /// The outcome of every compat request. It is a raw number so that tests can send an unknown value.
    pub outcome: Option<i32>,
    /// The response to an abort.
    pub aborted: Option<TxnState>,
    /// How many calls of `begin` get `refusal` before one succeeds.
    pub refused_begins: u64,
}

impl Default for AdminResponses {
    fn default() -> Self {
        Self { refusal: Status::unimplemented("not in these tests"), outcome: None, aborted: None, refused_begins: 0 }
    }
}

/// A server's cluster identity.
#[derive(Default)]
pub struct ClusterIdentity {
    /// The cluster id. The server refuses to identify itself until this is set.
    pub id: OnceLock<String>,
    /// Notified when a client sends the cluster header.
    pub header_seen: Notify,
}

/// Chooses the action for each call, in arrival order.
pub type Script = Arc<dyn Fn(&Call) -> Action + Send + Sync>;

pub fn written(commit_ts: u64) -> Action {
    Action::Answer(Answer::Put(PutResponse { commit_ts }), 0)
}

pub fn failed(error: &drover_types::Error) -> Action {
    Action::Answer(Answer::Error(drover_wire::error_to_status_bytes(error)), 0)
}

pub struct Server {
    pub address: SocketAddr,
    /// Number of messages received. Each holds one or more calls.
    pub messages: Arc<AtomicUsize>,
    /// Number of calls received.
    pub calls: Arc<AtomicUsize>,
    /// Number of connections accepted.
    pub connections: Arc<AtomicUsize>,
    /// The watch streams that clients open.
    pub watches: mpsc::UnboundedReceiver<watches::Stream>,
    stop: Option<oneshot::Sender<()>>,
    task: tokio::task::JoinHandle<()>,
}

impl Server {
    pub async fn start(node_id: u64, routes: Vec<Route>, nodes: Vec<NodeStatus>, script: Script) -> Server {
        Self::serve(MockCluster::new(node_id, routes, nodes, AdminResponses::default()), script).await
    }

    /// Starts a server that handles administrative requests and never responds to session calls.
    pub async fn admin_only(node_id: u64, routes: Vec<Route>, admin: AdminResponses) -> Server {
        Self::with_admin(node_id, routes, admin, Arc::new(|_| Action::Silence)).await
    }

    pub async fn with_admin(node_id: u64, routes: Vec<Route>, admin: AdminResponses, script: Script) -> Server {
        Self::serve(MockCluster::new(node_id, routes, Vec::new(), admin), script).await
    }

    /// Starts a server that advertises itself but reports its cluster id only after the test sets it.
    pub async fn unidentified(routes: Vec<Route>, identity: Arc<ClusterIdentity>) -> Server {
        let itself = NodeStatus { node_id: 1, ..NodeStatus::default() };
        let cluster = MockCluster {
            identity: Some(identity),
            ..MockCluster::new(1, routes, vec![itself], AdminResponses::default())
        };
        Self::serve(cluster, Arc::new(|_| Action::Silence)).await
    }

    async fn serve(mut cluster: MockCluster, script: Script) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        if cluster.identity.is_some() {
            cluster.nodes[0].grpc_address = address.to_string();
        }
        let (messages, calls, connections) = <(Arc<AtomicUsize>, Arc<AtomicUsize>, Arc<AtomicUsize>)>::default();
        let (stop, stopped) = oneshot::channel();
        let (streams, watches) = mpsc::unbounded_channel();
        let kv = Scripted { script, messages: messages.clone(), calls: calls.clone() };
        let incoming = accepting(listener, connections.clone());
        let task = tokio::spawn(async move {
            let serving = tonic::transport::Server::builder()
                .add_service(KvServer::new(kv).max_decoding_message_size(64 << 20))
                .add_service(watch_server::WatchServer::new(watches::Streams(streams)))
                .add_service(DistributionServer::new(cluster.clone()))
                .add_service(CompatServer::new(cluster.clone()))
                .add_service(TxnServer::new(cluster.clone()))
                .add_service(HistoryServer::new(cluster.clone()))
                .add_service(ClusterServer::new(cluster))
                .serve_with_incoming(incoming);
            tokio::select! {
                result = serving => result.unwrap(),
                _ = stopped => {}
            }
        });
        Server { address, messages, calls, connections, watches, stop: Some(stop), task }
    }

    pub fn endpoint(&self) -> String {
        self.address.to_string()
    }

    /// Stops listening. Established connections stay open until their streams end.
    pub async fn stop(mut self) {
        let _ = self.stop.take().map(|stop| stop.send(()));
        self.task.await.unwrap();
    }
}

fn accepting(
    listener: TcpListener,
    connections: Arc<AtomicUsize>,
) -> impl Stream<Item = Result<TcpStream, std::io::Error>> {
    tokio_stream::wrappers::TcpListenerStream::new(listener).inspect(move |accepted| {
        if let Ok(stream) = accepted {
            stream.set_nodelay(true).unwrap();
            connections.fetch_add(1, Ordering::SeqCst);
        }
    })
}

struct Scripted {
    script: Script,
    messages: Arc<AtomicUsize>,
    calls: Arc<AtomicUsize>,
}

impl Scripted {
    /// Builds the response to one message. An error aborts the stream.
    fn answer(&self, request: SessionRequest) -> Result<SessionResponse, Status> {
        self.messages.fetch_add(1, Ordering::SeqCst);
        let mut answers = Vec::new();
        for SessionCall { id, call } in request.calls {
            self.calls.fetch_add(1, Ordering::SeqCst);
            match (self.script)(&call.unwrap()) {
                Action::Answer(answer, leader_hint) => {
                    answers.push(SessionAnswer { id, leader_hint, answer: Some(answer) });
                }
                Action::Silence => {}
                Action::HangUp => return Err(Status::aborted("the server hung up")),
            }
        }
        // Any order is legal. Reversing checks that the client matches responses by id.
        answers.reverse();
        Ok(SessionResponse { answers })
    }
}

type Responses = Pin<Box<dyn Stream<Item = Result<SessionResponse, Status>> + Send>>;

/// The client uses only sessions.
#[tonic::async_trait]
impl Kv for Scripted {
    type SessionStream = Responses;

    async fn session(&self, request: Request<Streaming<SessionRequest>>) -> Result<Response<Responses>, Status> {
        Ok(self.serve(request.into_inner()))
    }
}

impl Scripted {
    fn serve(&self, mut inbound: Streaming<SessionRequest>) -> Response<Responses> {
        let (send, receive) = mpsc::channel(64);
        let this = Scripted { script: self.script.clone(), messages: self.messages.clone(), calls: self.calls.clone() };
        tokio::spawn(async move {
            while let Ok(Some(request)) = inbound.message().await {
                let response = this.answer(request);
                let broken = response.is_err();
                if send.send(response).await.is_err() || broken {
                    break;
                }
            }
        });
        Response::new(Box::pin(tokio_stream::wrappers::ReceiverStream::new(receive)))
    }
}

#[derive(Clone)]
struct MockCluster {
    node_id: u64,
    routes: Vec<Route>,
    nodes: Vec<NodeStatus>,
    admin: AdminResponses,
    /// The route map version.
    version: Arc<AtomicUsize>,
    /// Number of transactions begun.
    begun: Arc<AtomicUsize>,
    identity: Option<Arc<ClusterIdentity>>,
}

impl MockCluster {
    fn new(node_id: u64, routes: Vec<Route>, nodes: Vec<NodeStatus>, admin: AdminResponses) -> Self {
        Self {
            node_id,
            routes,
            nodes,
            admin,
            version: Arc::new(AtomicUsize::new(1)),
            begun: Arc::default(),
            identity: None,
        }
    }

    fn compat(&self) -> Result<Response<CompatResponse>, Status> {
        let outcome = self.admin.outcome.ok_or_else(|| self.admin.refusal.clone())?;
        Ok(Response::new(CompatResponse { outcome, ..CompatResponse::default() }))
    }
}

/// A watch needs the history for its positions.
#[tonic::async_trait]
impl History for MockCluster {
    async fn get_history(&self, _: Request<GetHistoryRequest>) -> Result<Response<ClusterHistory>, Status> {
        let cluster_id = "01".repeat(16);
        let id = Some("02".repeat(16));
        Ok(Response::new(ClusterHistory { cluster_id, id, ancestors: Vec::new() }))
    }
}

#[tonic::async_trait]
impl Compat for MockCluster {
    async fn get_compat(&self, _: Request<CompatRequest>) -> Result<Response<CompatResponse>, Status> {
        self.compat()
    }

    async fn freeze(&self, _: Request<CompatRequest>) -> Result<Response<CompatResponse>, Status> {
        self.compat()
    }

    async fn unfreeze(&self, _: Request<CompatRequest>) -> Result<Response<CompatResponse>, Status> {
        self.compat()
    }
}

/// `begin` returns consecutive timestamps. Commits arrive through sessions.
#[tonic::async_trait]
impl Txn for MockCluster {
    async fn begin(&self, _: Request<TxnBeginRequest>) -> Result<Response<TxnBeginResponse>, Status> {
        let start_ts = self.begun.fetch_add(1, Ordering::SeqCst) as u64 + 1;
        if start_ts <= self.admin.refused_begins {
            return Err(self.admin.refusal.clone());
        }
        Ok(Response::new(TxnBeginResponse { start_ts, ..TxnBeginResponse::default() }))
    }

    async fn commit(&self, _: Request<TxnCommitRequest>) -> Result<Response<TxnCommitResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn abort(&self, _: Request<TxnAbortRequest>) -> Result<Response<TxnState>, Status> {
        self.admin.aborted.map(Response::new).ok_or_else(|| self.admin.refusal.clone())
    }

    async fn heartbeat(&self, _: Request<TxnHeartbeatRequest>) -> Result<Response<TxnState>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn status(&self, _: Request<TxnStatusRequest>) -> Result<Response<TxnState>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn list_prepared(&self, _: Request<ListPreparedRequest>) -> Result<Response<ListPreparedResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn resolve(&self, _: Request<TxnResolveRequest>) -> Result<Response<TxnState>, Status> {
        Err(self.admin.refusal.clone())
    }
}

#[tonic::async_trait]
impl Cluster for MockCluster {
    async fn get_status(&self, _: Request<GetStatusRequest>) -> Result<Response<GetStatusResponse>, Status> {
        Ok(Response::new(GetStatusResponse { cluster_id: String::new(), nodes: self.nodes.clone() }))
    }

    async fn get_node_status(
        &self,
        _: Request<GetNodeStatusRequest>,
    ) -> Result<Response<GetNodeStatusResponse>, Status> {
        let node = NodeStatus { node_id: self.node_id, ..NodeStatus::default() };
        let cluster_id = match &self.identity {
            Some(identity) => identity.id.get().cloned().ok_or_else(|| Status::unavailable("not ready"))?,
            None => String::new(),
        };
        Ok(Response::new(GetNodeStatusResponse { node: Some(node), cluster_id, ..Default::default() }))
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        Ok(Response::new(TransferLeaderResponse { leader: request.into_inner().to_node, term: 2 }))
    }

    async fn compare_digests(
        &self,
        request: Request<CompareDigestsRequest>,
    ) -> Result<Response<CompareDigestsResponse>, Status> {
        let group = request.into_inner().group_id;
        let error =
            drover_types::Error::definite(drover_types::Reason::UnknownGroup, format!("there is no group {group}"));
        Err(drover_wire::error_to_status(&error))
    }

    async fn list_nodes(&self, _: Request<ListNodesRequest>) -> Result<Response<ListNodesResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn drain_node(&self, _: Request<DrainNodeRequest>) -> Result<Response<DrainNodeResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn remove_node(&self, _: Request<RemoveNodeRequest>) -> Result<Response<RemoveNodeResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn register_node(&self, _: Request<RegisterNodeRequest>) -> Result<Response<RegisterNodeResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn add_replica(&self, _: Request<AddReplicaRequest>) -> Result<Response<AddReplicaResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn remove_replicas(
        &self,
        _: Request<RemoveReplicasRequest>,
    ) -> Result<Response<RemoveReplicasResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    type WatchTopologyStream = Pin<Box<dyn Stream<Item = Result<Topology, Status>> + Send>>;

    async fn watch_topology(
        &self,
        request: Request<WatchTopologyRequest>,
    ) -> Result<Response<Self::WatchTopologyStream>, Status> {
        if let Some(identity) = &self.identity
            && request.metadata().contains_key(drover_wire::CLUSTER_HEADER)
        {
            identity.header_seen.notify_one();
        }
        let nodes = self.nodes.iter().map(|node| NodeAddresses {
            node_id: node.node_id,
            grpc_address: node.grpc_address.clone(),
            admin_address: String::new(),
        });
        let topology = Topology { revision: 1, nodes: nodes.collect(), ..Default::default() };
        Ok(Response::new(Box::pin(futures::stream::iter([Ok(topology)]).chain(futures::stream::pending()))))
    }

    async fn list_groups(&self, _: Request<ListGroupsRequest>) -> Result<Response<ListGroupsResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn list_audit_events(
        &self,
        _: Request<ListAuditEventsRequest>,
    ) -> Result<Response<ListAuditEventsResponse>, Status> {
        Err(self.admin.refusal.clone())
    }
}

/// Lists two routes per page and bumps the map version for each page, as if splits outpaced paging. A watch starts with
/// a snapshot of all routes, two per part.
#[tonic::async_trait]
impl Distribution for MockCluster {
    type WatchRoutesStream = Pin<Box<dyn Stream<Item = Result<RouteEvent, Status>> + Send>>;
    type WatchSplitJobStream = futures::stream::Pending<Result<v1::SplitJobStatus, Status>>;

    async fn list_routes(&self, request: Request<ListRoutesRequest>) -> Result<Response<ListRoutesResponse>, Status> {
        let ListRoutesRequest { start, version: wanted, with_sizes, .. } = request.into_inner();
        let version = self.version.fetch_add(1, Ordering::SeqCst) as u64;
        if wanted != 0 && wanted != version {
            let error = drover_types::Error::definite(drover_types::Reason::VersionMismatch, "another version");
            return Err(drover_wire::error_to_status(&error));
        }
        let mut rest = self.routes.iter().filter(|route| route.start >= start);
        let mut routes: Vec<Route> = rest.by_ref().take(2).cloned().collect();
        routes.iter_mut().for_each(|route| route.approximate_bytes = with_sizes.then_some(route.route_id));
        let next = rest.next().map(|route| route.start.clone());
        Ok(Response::new(ListRoutesResponse { version, routes, next, keyspaces: Vec::new() }))
    }

    async fn watch_routes(&self, _: Request<WatchRoutesRequest>) -> Result<Response<Self::WatchRoutesStream>, Status> {
        let version = self.version.load(Ordering::SeqCst) as u64;
        let parts = self.routes.chunks(2).map(<[Route]>::to_vec);
        let last = parts.len().saturating_sub(1);
        let events = parts.enumerate().map(|(at, routes)| {
            let part = RouteSnapshotPart { version, routes, more: at < last, ..Default::default() };
            Ok(RouteEvent { event: Some(route_event::Event::Snapshot(part)) })
        });
        let events: Vec<_> = events.collect();
        Ok(Response::new(Box::pin(futures::stream::iter(events).chain(futures::stream::pending()))))
    }

    async fn get_route_ownership(
        &self,
        _: Request<GetRouteOwnershipRequest>,
    ) -> Result<Response<GetRouteOwnershipResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn get_intersecting_routes(
        &self,
        _: Request<GetIntersectingRoutesRequest>,
    ) -> Result<Response<GetIntersectingRoutesResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn split_range(&self, _: Request<SplitRangeRequest>) -> Result<Response<SplitRangeResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn start_split_migration(
        &self,
        _: Request<v1::StartSplitMigrationRequest>,
    ) -> Result<Response<v1::StartSplitMigrationResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn get_split_job(&self, _: Request<v1::GetSplitJobRequest>) -> Result<Response<v1::SplitJobStatus>, Status> {
        Err(self.admin.refusal.clone())
    }

    /// Lists five jobs, newest first, at most two per page. The page token is the last job id returned.
    async fn list_split_jobs(
        &self,
        request: Request<v1::ListSplitJobsRequest>,
    ) -> Result<Response<v1::ListSplitJobsResponse>, Status> {
        let request = request.into_inner();
        let last = request.page_token.first().map_or(6, |last| u64::from(*last));
        let limit = if request.limit == 0 { 2 } else { u64::from(request.limit).min(2) };
        let page: Vec<u64> = (1..last).rev().take(usize::try_from(limit).unwrap()).collect();
        let more = page.last().copied().filter(|last| *last > 1);
        let job = |job_id| v1::SplitJob { job_id, ..v1::SplitJob::default() };
        let jobs = page.iter().map(|id| v1::SplitJobStatus { job: Some(job(*id)), progress: None }).collect();
        let next_page_token = more.map(|last| vec![u8::try_from(last).unwrap()]).unwrap_or_default().into();
        Ok(Response::new(v1::ListSplitJobsResponse { jobs, next_page_token }))
    }

    async fn abandon_split_job(
        &self,
        _: Request<v1::ChangeSplitJobRequest>,
    ) -> Result<Response<v1::ChangeSplitJobResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn retry_split_job(
        &self,
        _: Request<v1::ChangeSplitJobRequest>,
    ) -> Result<Response<v1::ChangeSplitJobResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn pause_split_job(
        &self,
        _: Request<v1::ChangeSplitJobRequest>,
    ) -> Result<Response<v1::ChangeSplitJobResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn resume_split_job(
        &self,
        _: Request<v1::ChangeSplitJobRequest>,
    ) -> Result<Response<v1::ChangeSplitJobResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn adjust_split_job(
        &self,
        _: Request<v1::AdjustSplitJobRequest>,
    ) -> Result<Response<v1::ChangeSplitJobResponse>, Status> {
        Err(self.admin.refusal.clone())
    }

    async fn watch_split_job(
        &self,
        _: Request<v1::WatchSplitJobRequest>,
    ) -> Result<Response<Self::WatchSplitJobStream>, Status> {
        Err(self.admin.refusal.clone())
    }
}
