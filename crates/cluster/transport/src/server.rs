use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, GroupId, NodeId, Reason};
use drover_wire::error_to_status;
use drover_wire::proto::v1;
use drover_wire::proto::v1::internal_server::{Internal, InternalServer as TonicInternalServer};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use crate::handshake;
use crate::inbound::Inbound;
use crate::options::Tuning;
use crate::outbox::outbox;
use crate::pool::PeerPool;
use crate::service::NodeService;
use crate::sessions::Sessions;
use crate::snapshot::Receiver;

/// The gRPC service that peers call.
pub struct InternalServer {
    pool: Arc<PeerPool>,
    service: Arc<dyn NodeService>,
    sessions: Sessions,
    snapshots: Arc<Receiver>,
    /// The refused handshakes, by node and reason, to avoid a warning on every retry.
    refused: Mutex<BTreeSet<(u64, String)>>,
}

/// Maximum number of refusals to remember, so that made-up node ids cannot exhaust memory.
const MAX_REFUSALS: usize = 256;

/// Maximum number of requests per connection that may be cancelled before this node accepts them. By default the HTTP/2
/// server treats twenty as an attack and closes the connection, failing every other request on it. Here many requests
/// share a connection, and all of them may time out while a node is stalled.
pub const MAX_PENDING_RESETS: usize = 4096;

/// A gRPC server with the windows, pings and socket options that connections between nodes need.
pub fn server_builder(tuning: &Tuning) -> tonic::transport::Server {
    tonic::transport::Server::builder()
        .tcp_nodelay(true)
        .initial_stream_window_size(tuning.stream_window_bytes)
        .initial_connection_window_size(tuning.stream_window_bytes.saturating_mul(4))
        .http2_keepalive_interval(Some(Duration::from_millis(tuning.keep_alive_interval_ms)))
        .http2_keepalive_timeout(Some(Duration::from_millis(tuning.keep_alive_timeout_ms)))
        .http2_max_pending_accept_reset_streams(Some(MAX_PENDING_RESETS))
}

impl InternalServer {
    /// The service of the node that `pool` belongs to.
    pub fn new(pool: Arc<PeerPool>, service: Arc<dyn NodeService>) -> TonicInternalServer<Self> {
        let tuning = &pool.options().tuning;
        let [stall, keep] = [tuning.snapshot_stall_ms, tuning.snapshot_keep_ms].map(Duration::from_millis);
        let snapshots = Arc::new(Receiver::new(Arc::clone(&service), stall, keep));
        let limit = tuning.max_message_bytes;
        let server = Self { pool, service, sessions: Sessions::default(), snapshots, refused: Mutex::default() };
        TonicInternalServer::new(server).max_decoding_message_size(limit).max_encoding_message_size(limit)
    }

    fn report_refusal(&self, node: u64, error: &Error) {
        let mut refused = self.refused.lock();
        let refusal = (node, error.message.clone());
        if refused.contains(&refusal) {
            tracing::debug!(node, error = %error.message, "handshake refused again");
            return;
        }
        tracing::warn!(node, error = %error.message, "handshake refused");
        if refused.len() >= MAX_REFUSALS {
            refused.clear();
        }
        refused.insert(refusal);
    }

    fn peer(&self, metadata: &MetadataMap) -> Result<NodeId, Status> {
        self.sessions.check(metadata).map_err(status)
    }
}

fn status(error: Error) -> Status {
    error_to_status(&error)
}

#[tonic::async_trait]
impl Internal for InternalServer {
    type LinkStream = BoxStream<'static, Result<v1::LinkFrame, Status>>;
    type ExportRangeVersionsStream = BoxStream<'static, Result<v1::ExportRangeVersionsResponse, Status>>;

    async fn handshake(
        &self,
        request: Request<v1::HandshakeRequest>,
    ) -> Result<Response<v1::HandshakeResponse>, Status> {
        let request = request.into_inner();
        let me = self.pool.options();
        if let Some(error) = handshake::replaced(me, &request) {
            self.pool.replaced.send_if_modified(|known| known.is_none() && known.replace(error.clone()).is_none());
            return Err(status(error));
        }
        let accepted = match handshake::validate_request(me, &request) {
            Ok(peer) => handshake::validate_store(self.pool.identities(), peer).await.map(|()| peer),
            Err(error) => Err(error),
        };
        let peer = accepted.map_err(|error| {
            if error.reason == Reason::WrongCluster {
                self.pool.other_cluster.cancel();
            }
            self.report_refusal(request.node_id, &error);
            status(error)
        })?;
        let v1::HandshakeRequest { cluster_id, node_id, store_id, .. } = request;
        let process = request.witness.as_ref().map_or(0, |witness| witness.process);
        let caller = v1::IdentifyRequest { cluster_id, node_id, store_id, process, stamp: 0 };
        let witness = self.pool.identify(caller).await.map_err(status)?;
        if let Some(found) = witness.as_ref().filter(|witness| !witness.duplicate.is_empty()) {
            self.report_refusal(node_id, &Error::definite(Reason::WrongNode, found.duplicate.clone()));
            // The response has no session, so the caller can only exit.
            return Ok(Response::new(v1::HandshakeResponse { witness, ..handshake::response(me, Bytes::new()) }));
        }
        // Remember the peer's advertised address. The catalog can record a new address only once the default group has
        // a leader, and electing one may require this peer.
        if !request.grpc_address.is_empty() {
            self.pool.add_fallback_address(peer.node, &request.grpc_address);
        }
        // This comes after the address, through which an exposed node rejoins.
        if let Some(stamps) = &self.pool.identities().stamps {
            let checked = stamps.check(peer.node, request.witness.as_ref());
            checked.inspect_err(|error| self.report_refusal(node_id, error)).map_err(status)?;
        }
        tracing::info!(node = %peer.node, version = request.version, address = request.grpc_address, "peer has connected");
        self.pool.reconnect_now(peer.node);
        self.pool.leaving.returned(peer.node);
        Ok(Response::new(v1::HandshakeResponse { witness, ..handshake::response(me, self.sessions.open(peer.node)) }))
    }

    async fn identify(&self, request: Request<v1::IdentifyRequest>) -> Result<Response<v1::Witness>, Status> {
        let (metadata, _, mut caller) = request.into_parts();
        if caller.stamp > 0 {
            caller.node_id = self.peer(&metadata)?.0;
        }
        Ok(Response::new(self.pool.identify(caller).await.map_err(status)?.unwrap_or_default()))
    }

    async fn leave(&self, request: Request<v1::LeaveRequest>) -> Result<Response<v1::LeaveResponse>, Status> {
        let node = self.peer(request.metadata())?;
        tracing::info!(%node, "peer is shutting down");
        self.pool.leaving.left(node);
        Ok(Response::new(v1::LeaveResponse { leaving: self.pool.leaving.here() }))
    }

    async fn link(&self, request: Request<Streaming<v1::LinkFrame>>) -> Result<Response<Self::LinkStream>, Status> {
        let node = self.peer(request.metadata())?;
        let tuning = &self.pool.options().tuning;
        let stats = self.pool.stats_of(node);
        let (outbox, frames) = outbox(tuning, Arc::clone(&stats), Box::new(|_| true));
        let inbound = Inbound::new(node, Arc::clone(&self.service), self.pool.votes.clone(), outbox, stats, tuning);
        let ended = CancellationToken::new();
        let (status_sender, final_status) = oneshot::channel();
        let guard = (ended.clone().drop_guard(), self.pool.link_opened_by(node));
        tokio::spawn(async move {
            if let Err(status) = inbound.serve(request.into_inner()).await {
                // The peer may be gone.
                let _ = status_sender.send(status);
            }
            drop(guard);
        });
        let final_status = stream::once(final_status).filter_map(|status| async { status.ok().map(Err) });
        let responses = frames.map(Ok).take_until(ended.cancelled_owned()).chain(final_status);
        Ok(Response::new(responses.boxed()))
    }

    async fn offer_snapshot(
        &self,
        request: Request<v1::OfferSnapshotRequest>,
    ) -> Result<Response<v1::OfferSnapshotResponse>, Status> {
        let node = self.peer(request.metadata())?;
        let have_bytes = self.snapshots.offer(node, request.into_inner()).await.map_err(status)?;
        Ok(Response::new(v1::OfferSnapshotResponse { have_bytes }))
    }

    async fn send_snapshot(
        &self,
        request: Request<Streaming<v1::SnapshotChunk>>,
    ) -> Result<Response<v1::SendSnapshotResponse>, Status> {
        let node = self.peer(request.metadata())?;
        let stats = self.pool.stats_of(node);
        let stall = Duration::from_millis(self.pool.options().tuning.snapshot_stall_ms);
        let received = self.snapshots.receive(node, request.into_inner(), &stats, stall, &self.pool.snapshot_throttle);
        let received_bytes = received.await.map_err(status)?;
        Ok(Response::new(v1::SendSnapshotResponse { received_bytes }))
    }

    async fn install_snapshot(
        &self,
        request: Request<v1::InstallSnapshotRequest>,
    ) -> Result<Response<v1::InstallSnapshotResponse>, Status> {
        let node = self.peer(request.metadata())?;
        let message = request.into_inner();
        let group = GroupId(message.group_id);
        let snapshots = Arc::clone(&self.snapshots);
        let stats = self.pool.stats_of(node);
        // Use a separate task, so that a disconnecting sender cannot interrupt the installation.
        let vote = tokio::spawn(async move { snapshots.install(node, message, &stats).await })
            .await
            .unwrap_or_else(|error| Err(Error::unknown(Reason::Internal, error.to_string())))
            .map_err(|error| {
                tracing::warn!(%node, %group, error = %error.message, "snapshot was not installed");
                status(error)
            })?;
        Ok(Response::new(v1::InstallSnapshotResponse { vote: Some(vote) }))
    }

    async fn export_range_versions(
        &self,
        request: Request<v1::ExportRangeVersionsRequest>,
    ) -> Result<Response<Self::ExportRangeVersionsStream>, Status> {
        self.peer(request.metadata())?;
        let chunks = self.service.export(request.into_inner());
        Ok(Response::new(chunks.map(|exported| exported.map_err(status)).boxed()))
    }

    async fn write_table(
        &self,
        request: Request<v1::WriteTableRequest>,
    ) -> Result<Response<v1::WriteTableResponse>, Status> {
        self.peer(request.metadata())?;
        self.service.write_table(request.into_inner()).await.map(Response::new).map_err(status)
    }

    async fn read_table(
        &self,
        request: Request<v1::ReadTableRequest>,
    ) -> Result<Response<v1::ReadTableResponse>, Status> {
        self.peer(request.metadata())?;
        self.service.read_table(request.into_inner()).await.map(Response::new).map_err(status)
    }

    async fn ask_port(&self, request: Request<v1::AskPortRequest>) -> Result<Response<v1::AskPortResponse>, Status> {
        self.peer(request.metadata())?;
        let answer = self.pool.answer_port(request.into_inner()).await.map_err(status)?;
        Ok(Response::new(v1::AskPortResponse { answer }))
    }

    async fn import_range_versions(
        &self,
        request: Request<v1::ImportRangeVersionsRequest>,
    ) -> Result<Response<v1::ImportRangeVersionsResponse>, Status> {
        self.peer(request.metadata())?;
        self.service.import(request.into_inner()).await.map(Response::new).map_err(status)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use drover_wire::proto::v1::internal_client::InternalClient;
    use tokio::net::TcpListener;
    use tonic::Code;
    use tonic::service::Routes;
    use tonic::transport::Endpoint;
    use tonic::transport::server::TcpIncoming;

    use super::*;

    #[tokio::test]
    async fn cancelled_requests_to_a_stalled_node_do_not_close_the_connection() {
        // A single worker thread lets the test stall the server.
        let node = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = node.spawn(TcpListener::bind("127.0.0.1:0")).await.unwrap().unwrap();
        let address = listener.local_addr().unwrap();
        let served = server_builder(&Tuning::default()).add_routes(Routes::default());
        node.spawn(served.serve_with_incoming(TcpIncoming::from(listener)));
        let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap();
        let call = || {
            let mut client = InternalClient::new(channel.clone());
            async move { client.leave(v1::LeaveRequest::default()).await.unwrap_err().code() }
        };
        assert_eq!(call().await, Code::Unimplemented);

        let (stalled_tx, stalled_rx) = mpsc::channel();
        let (resume_tx, resume_rx) = mpsc::channel::<()>();
        node.spawn(async move { stalled_tx.send(()).map(|()| resume_rx.recv()) });
        stalled_rx.recv().unwrap();
        let waiting = tokio::spawn(call());
        let cancelled = (0..200).map(|_| tokio::time::timeout(Duration::from_millis(100), call()));
        assert!(futures::future::join_all(cancelled).await.iter().all(Result::is_err));
        resume_tx.send(()).unwrap();
        assert_eq!(waiting.await.unwrap(), Code::Unimplemented, "the connection has ended");
        node.shutdown_background();
    }
}
