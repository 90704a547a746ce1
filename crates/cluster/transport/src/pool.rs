use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use drover_rafttypes::{VoteCount, VoteCounter};
use drover_tls::Dialer;
use drover_types::{Error, GroupId, Issued, NodeId, Reason, Step, Timestamp, WallClock};
use drover_wire::proto::storage::v1::operation::Kind;
use drover_wire::proto::v1;
use drover_wire::{status_bytes_to_error, status_to_error};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{oneshot, watch};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::Response;

use crate::CallError;
use crate::callers::Callers;
use crate::identities::PeerIdentities;
use crate::inbound::may_change;
use crate::leaving::Leaving;
use crate::network::GroupNetworkFactory;
use crate::options::PeerOptions;
use crate::peer::{FallbackAddresses, Peer};
use crate::pending::LinkBody;
use crate::ports::Handlers;
use crate::promises::Promises;
use crate::rate::RateLimit;
use crate::snapshot::{LogSyncs, Outgoing, Throttle, TransferLocks};
use crate::stats::{PeerStats, PeerStatsSnapshot};

/// Maximum number of fallback addresses per peer. The oldest are dropped.
const MAX_FALLBACKS: usize = 4;

/// A node's peers: their addresses, one connection to each, and the calls that they serve.
pub struct PeerPool {
    pub(crate) me: Arc<PeerOptions>,
    pub(crate) dialer: Dialer,
    pub(crate) promises: Arc<Promises>,
    identities: Arc<PeerIdentities>,
    peers: RwLock<BTreeMap<NodeId, Arc<Peer>>>,
    /// Fallback addresses, including those of nodes that are not in the address book yet.
    fallbacks: Mutex<BTreeMap<NodeId, FallbackAddresses>>,
    stats: Mutex<BTreeMap<NodeId, Arc<PeerStats>>>,
    /// A fatal error, set when a peer reports that this node's data directory was replaced.
    pub(crate) replaced: watch::Sender<Option<Error>>,
    /// Cancelled by the first handshake from a node of another cluster.
    pub(crate) other_cluster: CancellationToken,
    pub(crate) leaving: Leaving,
    pub(crate) callers: Arc<Callers>,
    pub(crate) snapshot_rate: RateLimit,
    pub(crate) snapshot_throttle: Throttle,
    pub(crate) transfers: TransferLocks,
    pub(crate) outgoing: Outgoing,
    pub(crate) ports: Handlers,
    pub(crate) votes: OwnVotes,
}

type CounterAndClock = (Arc<VoteCounter>, Arc<dyn WallClock>);

/// This node's vote counter and wall clock, once peers may see them.
#[derive(Clone, Default)]
pub(crate) struct OwnVotes(Arc<OnceLock<CounterAndClock>>);

impl OwnVotes {
    pub(crate) fn read(&self) -> Option<VoteCount> {
        self.0.get().map(|(counter, wall)| VoteCount { clock_unix_ms: wall.now().unix_ms(), ..counter.read() })
    }
}

impl PeerPool {
    /// A pool without peers, which connects through `dialer`.
    pub fn new(options: PeerOptions, identities: PeerIdentities, dialer: Dialer) -> Arc<Self> {
        Arc::new(Self {
            dialer,
            promises: Arc::default(),
            snapshot_rate: RateLimit::new(options.tuning.snapshot_bytes_per_second),
            snapshot_throttle: Throttle::default(),
            transfers: TransferLocks::default(),
            outgoing: Outgoing::default(),
            ports: Handlers::default(),
            votes: OwnVotes::default(),
            leaving: Leaving::default(),
            callers: Arc::default(),
            replaced: watch::Sender::new(None),
            other_cluster: CancellationToken::new(),
            me: Arc::new(options),
            identities: Arc::new(identities),
            peers: RwLock::default(),
            fallbacks: Mutex::default(),
            stats: Mutex::default(),
        })
    }

    /// Lets the snapshots of degraded groups exceed [`crate::Tuning::snapshot_bytes_per_second`] while the log's syncs
    /// stay fast. Also slows incoming snapshots down to that rate while they do not. Does nothing without that limit.
    pub fn adapt_snapshot_rate(&self, syncs: impl Fn() -> LogSyncs + Send + Sync + 'static) {
        if let Some(base_rate) = self.snapshot_rate.bytes_per_second() {
            self.snapshot_throttle.enable(base_rate, syncs);
        }
    }

    /// This node's identity and transport settings.
    pub fn options(&self) -> &PeerOptions {
        &self.me
    }

    /// Returns a check of whether the peers' promises currently outlast a given lease. A node that runs it before each
    /// use of a lease can state a [`crate::LeaseTerms::trust_ms`] of zero, which fits any promise.
    pub fn lease_check(&self) -> Box<dyn Fn(Duration) -> bool + Send + Sync> {
        let promises = Arc::clone(&self.promises);
        Box::new(move |lease| promises.outlast(lease, Instant::now()))
    }

    /// Sends this node's vote count with acknowledgements, reads and requests for timestamps from now on.
    pub fn share_votes(&self, counter: &Arc<VoteCounter>, wall: &Arc<dyn WallClock>) {
        self.votes.0.get_or_init(|| (Arc::clone(counter), Arc::clone(wall)));
    }

    /// Asks a peer for its vote count, which it reads after this call. The receiver fails if there is no answer.
    pub fn poll_votes(&self, node: NodeId) -> oneshot::Receiver<VoteCount> {
        self.peers.read().get(&node).map_or_else(|| oneshot::channel().1, |peer| peer.vote_polls.join())
    }

    /// Watches for a peer's report that this node id belongs to a different data directory. The node must then stop:
    /// having lost its votes and its log, it would otherwise start from scratch alongside its former cluster.
    pub fn replaced(&self) -> watch::Receiver<Option<Error>> {
        self.replaced.subscribe()
    }

    /// Completes once a node of another cluster has looked for one of its peers at this node's address.
    pub async fn called_by_other_cluster(&self) {
        self.other_cluster.cancelled().await;
    }

    /// The identities of the peers' data directories.
    pub fn identities(&self) -> &Arc<PeerIdentities> {
        &self.identities
    }

    /// Sets a peer's gRPC address (`host:port`) and connects to it. Closes an existing connection to another address,
    /// unless that is a fallback ([`Self::add_fallback_address`]). Does nothing for this node's own id. Must be called
    /// inside a tokio runtime.
    pub fn set_address(&self, node: NodeId, address: &str) {
        if node == self.me.node_id {
            return;
        }
        self.peer_or_start(node, address).set_address(address.to_owned());
    }

    /// Adds a fallback address for a node. The pool tries the most recent fallbacks while the node is in the address
    /// book but unreachable at its primary address.
    pub fn add_fallback_address(&self, node: NodeId, address: &str) {
        let fallbacks = self.fallbacks_of(node);
        let mut fallbacks = fallbacks.lock();
        fallbacks.retain(|known| known != address);
        fallbacks.insert(0, address.to_owned());
        fallbacks.truncate(MAX_FALLBACKS);
    }

    /// The fallback addresses of all nodes, including those that have called but are not in the address book.
    pub fn fallback_addresses(&self) -> Vec<String> {
        self.fallbacks.lock().values().flat_map(|addresses| addresses.lock().clone()).collect()
    }

    /// Removes a peer and closes its connection. Later calls to it fail, and its replication streams end.
    pub fn remove(&self, node: NodeId) {
        if let Some(peer) = self.peers.write().remove(&node) {
            peer.stop();
        }
        // Drop the counters, or the removed peer would look like one that is down.
        self.stats.lock().remove(&node);
    }

    /// Permanently closes all connections that this node has opened.
    pub fn close(&self) {
        self.peers.read().values().for_each(|peer| peer.stop());
    }

    /// The peers in the address book, in ascending order.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.peers.read().keys().copied().collect()
    }

    /// Returns a peer's primary address.
    pub fn address(&self, node: NodeId) -> Option<String> {
        self.peers.read().get(&node).map(|peer| peer.address())
    }

    /// Whether there is a connection to a peer now.
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.peers.read().get(&node).is_some_and(|peer| peer.is_up())
    }

    /// Announces this node's shutdown to every peer, and returns the peers that keep running. A peer that does not
    /// respond by the deadline is excluded; one whose build lacks the call is included.
    pub async fn leave(&self, deadline: Instant) -> BTreeSet<NodeId> {
        self.leaving.leave();
        let peers: Vec<Arc<Peer>> = self.peers.read().values().filter(|peer| peer.is_up()).cloned().collect();
        let announcements = peers.into_iter().map(|peer| async move {
            let connection = peer.connection(deadline).await.ok()?;
            let mut client = connection.client();
            match timeout_at(deadline, client.leave(connection.request(v1::LeaveRequest {}))).await.ok()? {
                Ok(response) if response.get_ref().leaving => {
                    self.leaving.left(peer.node);
                    None
                }
                Ok(_) => Some(peer.node),
                Err(_) => None,
            }
        });
        let staying: BTreeSet<NodeId> = futures::future::join_all(announcements).await.into_iter().flatten().collect();
        // Exclude peers that have announced their own shutdown in the meantime.
        &staying - &self.leaving.peers().borrow()
    }

    /// Whether a peer has announced its shutdown and has not reconnected since.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.leaving.peers().borrow().contains(&node)
    }

    /// Completes when a peer announces its shutdown or the connection to it is lost.
    pub async fn gone(&self, node: NodeId) {
        let mut leaving = self.leaving.peers();
        let announced = async {
            // The sender lives as long as this pool.
            let _ = leaving.wait_for(|leaving| leaving.contains(&node)).await;
        };
        let Ok(peer) = self.peer(node) else { return };
        tokio::select! {
            () = announced => {}
            () = peer.down() => {}
        }
    }

    /// Returns a future that completes when a connection to `node` is made after this call, or `None` if it is no peer.
    pub fn next_connection(&self, node: NodeId) -> Option<impl Future<Output = ()> + Send + use<>> {
        self.peers.read().get(&node).map(|peer| peer.next_connection())
    }

    /// Returns the traffic counters of each peer.
    pub fn stats(&self) -> Vec<(NodeId, PeerStatsSnapshot)> {
        self.stats.lock().iter().map(|(node, stats)| (*node, stats.snapshot())).collect()
    }

    /// Sends a request to a group's replica on another node. Sets the request's timeout to the time left until
    /// `deadline`. With `overflow`, the call uses a separate link, so other calls can pass it.
    ///
    /// # Errors
    /// If no response arrives. The error reports whether the peer may have received the request. Errors from the group
    /// itself are part of the response.
    pub async fn group_call(
        &self,
        node: NodeId,
        mut request: v1::GroupRequest,
        overflow: bool,
        deadline: Instant,
    ) -> Result<v1::GroupResponse, CallError> {
        request.timeout_ms = millis_until(deadline);
        request.sender = self.votes.read().filter(|_| !may_change(&request));
        let connection = self.peer(node)?.connection(deadline).await?;
        let link = if overflow { &connection.overflow } else { &connection.operations };
        // A late heartbeat aborts its transaction, so it bypasses the queue and the permits of client requests.
        let link = if is_txn_heartbeat(&request) { &connection.control } else { link };
        match link.call(LinkBody::GroupRequest(request), deadline).await? {
            LinkBody::GroupResponse(response) => Ok(response),
            _ => Err(unexpected_response(node)),
        }
    }

    /// Requests timestamps from the presumed oracle node. With `pass_on`, any other node forwards the request.
    ///
    /// # Errors
    /// If the peer returns an error or does not respond. Losing issued timestamps is harmless.
    pub async fn ask_oracle(
        &self,
        node: NodeId,
        request: v1::TimestampRequest,
        deadline: Instant,
    ) -> Result<Issued, Error> {
        let request = LinkBody::TimestampRequest(v1::TimestampRequest { sender: self.votes.read(), ..request });
        match self.peer(node)?.connection(deadline).await?.control.call(request, deadline).await? {
            LinkBody::TimestampResponse(v1::TimestampResponse { body: Some(body), step, fenced }) => match body {
                v1::timestamp_response::Body::First(raw) => {
                    let step = Step::new(step.unwrap_or(1)).ok_or_else(|| unexpected_response(node))?;
                    Ok(Issued::new(Timestamp::from_raw(raw), step).fenced(fenced))
                }
                v1::timestamp_response::Body::Error(bytes) => Err(status_bytes_to_error(&bytes)),
            },
            _ => Err(unexpected_response(node).into()),
        }
    }

    /// Streams the rows of a moving range from another node, in chunks.
    ///
    /// # Errors
    /// If the peer is unreachable or refuses the request. An export changes nothing. A later error ends the stream.
    pub async fn export_chunks(
        &self,
        node: NodeId,
        request: v1::ExportRangeVersionsRequest,
        deadline: Instant,
    ) -> Result<BoxStream<'static, Result<v1::ExportRangeVersionsResponse, Error>>, Error> {
        let connection = self.peer(node)?.connection(deadline).await?;
        let result = timeout_at(deadline, connection.client().export_range_versions(connection.request(request))).await;
        Ok(into_response(node, result)?.map_err(|status| status_to_error(&status)).boxed())
    }

    /// Sends a chunk of a range copy to the presumed leader of the target group. Sets the request's timeout to the time
    /// left until `deadline`.
    ///
    /// # Errors
    /// If no response arrives or the group refuses the chunk. The error reports whether anything may have changed.
    pub async fn import_chunk(
        &self,
        node: NodeId,
        mut request: v1::ImportRangeVersionsRequest,
        deadline: Instant,
    ) -> Result<v1::ImportRangeVersionsResponse, Error> {
        request.timeout_ms = millis_until(deadline);
        let connection = self.peer(node)?.connection(deadline).await?;
        let result = timeout_at(deadline, connection.client().import_range_versions(connection.request(request))).await;
        into_response(node, result)
    }

    /// Sends part of a table file to a replica.
    ///
    /// # Errors
    /// If no response arrives or the replica refuses. The request is safe to repeat.
    pub async fn write_table_part(
        &self,
        node: NodeId,
        request: v1::WriteTableRequest,
        deadline: Instant,
    ) -> Result<v1::WriteTableResponse, Error> {
        let connection = self.peer(node)?.connection(deadline).await?;
        let result = timeout_at(deadline, connection.client().write_table(connection.request(request))).await;
        into_response(node, result)
    }

    /// Fetches part of a table file from a replica.
    ///
    /// # Errors
    /// If no response arrives or the replica refuses. The request is safe to repeat.
    pub async fn read_table_part(
        &self,
        node: NodeId,
        request: v1::ReadTableRequest,
        deadline: Instant,
    ) -> Result<v1::ReadTableResponse, Error> {
        let connection = self.peer(node)?.connection(deadline).await?;
        let result = timeout_at(deadline, connection.client().read_table(connection.request(request))).await;
        into_response(node, result)
    }

    /// Returns the openraft network for a group.
    pub fn raft_network(self: &Arc<Self>, group: GroupId) -> GroupNetworkFactory {
        GroupNetworkFactory::new(Arc::clone(self), group)
    }

    /// The snapshots that this node is sending, or waits to have installed.
    pub fn outgoing_snapshots(&self) -> Vec<v1::SnapshotProgress> {
        self.outgoing.list()
    }

    pub(crate) fn peer(&self, node: NodeId) -> Result<Arc<Peer>, CallError> {
        let unknown = || CallError::not_sent(node, Reason::UnknownNode, "its address is not known");
        self.peers.read().get(&node).cloned().ok_or_else(unknown)
    }

    /// Returns the peer, first adding it with `address` if it is not in the address book.
    pub(crate) fn peer_or_start(&self, node: NodeId, address: &str) -> Arc<Peer> {
        if let Some(peer) = self.peers.read().get(&node) {
            return Arc::clone(peer);
        }
        let mut peers = self.peers.write();
        let peer = peers.entry(node).or_insert_with(|| {
            let fallbacks = self.fallbacks_of(node);
            let stats = self.stats_of(node);
            Arc::new(Peer::start(self, node, address.to_owned(), fallbacks, stats))
        });
        Arc::clone(peer)
    }

    /// Cuts the reconnect backoff short for a peer that has just connected to this node.
    pub(crate) fn reconnect_now(&self, node: NodeId) {
        if let Some(peer) = self.peers.read().get(&node) {
            peer.reconnect_now();
        }
    }

    fn fallbacks_of(&self, node: NodeId) -> FallbackAddresses {
        Arc::clone(self.fallbacks.lock().entry(node).or_default())
    }

    pub(crate) fn stats_of(&self, node: NodeId) -> Arc<PeerStats> {
        Arc::clone(self.stats.lock().entry(node).or_default())
    }
}

fn is_txn_heartbeat(request: &v1::GroupRequest) -> bool {
    let Some(v1::group_request::Body::Write(write)) = &request.body else { return false };
    write.operation.as_ref().is_some_and(|operation| matches!(operation.kind, Some(Kind::TxnHeartbeat(_))))
}

pub(crate) fn millis_until(deadline: Instant) -> u32 {
    u32::try_from(deadline.saturating_duration_since(Instant::now()).as_millis()).unwrap_or(u32::MAX)
}

/// Unwraps the result of a gRPC call with a deadline.
pub(crate) fn into_response<T>(node: NodeId, result: Result<tonic::Result<Response<T>>, Elapsed>) -> Result<T, Error> {
    let timed_out = |_| CallError::unknown(node, Reason::TimeoutIndefinite, "timed out waiting for a response");
    result.map_err(timed_out)?.map(Response::into_inner).map_err(|status| status_to_error(&status))
}

fn unexpected_response(node: NodeId) -> CallError {
    CallError::unknown(node, Reason::Internal, "the peer's response does not match the request")
}
