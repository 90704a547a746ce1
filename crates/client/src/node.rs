use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use drover_tls::Dialer;
use drover_types::{Error, HistoryId, NodeId, Reason};
use drover_wire::proto::v1::SessionAnswer;
use drover_wire::proto::v1::activity_client::ActivityClient;
use drover_wire::proto::v1::auth_client::AuthClient;
use drover_wire::proto::v1::balance_client::BalanceClient;
use drover_wire::proto::v1::cluster_client::ClusterClient;
use drover_wire::proto::v1::compat_client::CompatClient;
use drover_wire::proto::v1::diagnostics_client::DiagnosticsClient;
use drover_wire::proto::v1::distribution_client::DistributionClient;
use drover_wire::proto::v1::feeds_client::FeedsClient;
use drover_wire::proto::v1::history_client::HistoryClient;
use drover_wire::proto::v1::ingestion_client::IngestionClient;
use drover_wire::proto::v1::init_client::InitClient;
use drover_wire::proto::v1::keyspaces_client::KeyspacesClient;
use drover_wire::proto::v1::merge_client::MergeClient;
use drover_wire::proto::v1::objects_client::ObjectsClient;
use drover_wire::proto::v1::reservations_client::ReservationsClient;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::proto::v1::txn_client::TxnClient;
use drover_wire::{MAX_MESSAGE_BYTES, NO_HISTORY_ID};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::connection::{Connection, Epoch};
use crate::credentials::Credentials;
use crate::request::{millis, payload_bytes};
use crate::session::{NoResponse, Session};
use crate::token::Bearer;
use crate::watch::Multiplexer;

/// How long to avoid a failed node while others are available.
const FAILURE_BACKOFF: Duration = Duration::from_millis(500);
/// How long to avoid a node that is unresponsive while others respond.
const UNRESPONSIVE_BACKOFF: Duration = Duration::from_secs(5);
/// A node that has not accepted a connection within this time counts as unresponsive.
const SLOW_CONNECT: Duration = Duration::from_millis(200);
/// The client pings a connection that is silent this long while calls wait, and closes it if the ping times out.
const PROBE_AFTER: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Larger calls get a dedicated session. A server rejects an oversized message by closing the session after it has
/// responded to all earlier calls, and other calls must not wait for that.
pub(crate) const LARGE_CALL_BYTES: usize = 1 << 20;
/// A receive window large enough that flow control does not bound throughput on a fast network.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
/// `h2` closes a connection that has more than one small unread frame per 512 bytes of this window. It is so large that
/// the streams' windows fill first, which only makes the node wait.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

/// How a client presents itself to every node.
#[derive(Debug, Clone, Default)]
pub(crate) struct Caller {
    /// The id of the client's cluster, once known. Every request carries it. If another cluster takes over an address,
    /// that cluster must neither apply the client's writes nor serve its reads.
    cluster: Arc<OnceLock<AsciiMetadataValue>>,
    /// The same for its history id.
    history: Arc<ArcSwapOption<AsciiMetadataValue>>,
    bearer: Option<Arc<Bearer>>,
    dialer: Dialer,
    /// The epoch, if the client is the follower of a standby.
    pub(crate) follower: Option<AsciiMetadataValue>,
    /// The timestamp of the hold that the client's changes to the catalog depend on.
    pub(crate) hold: Option<AsciiMetadataValue>,
}

impl Caller {
    pub(crate) fn new(credentials: &Credentials) -> Result<Self, Error> {
        Ok(Self { bearer: credentials.bearer()?, dialer: credentials.dialer()?, ..Self::default() })
    }

    /// A new channel, which connects on first use.
    pub(crate) fn link(&self, endpoint: Endpoint) -> Link {
        InterceptedService::new(self.dialer.connect_lazy(endpoint), self.clone())
    }

    /// How often the token has changed.
    pub(crate) fn renewals(&self) -> u64 {
        self.bearer.as_ref().map_or(0, |bearer| bearer.renewals())
    }

    /// Whether `error` refuses the token of `sent`, and the token file now holds another.
    pub(crate) fn has_newer_token(&self, error: &Error, sent: Epoch) -> bool {
        let Some(bearer) = self.bearer.as_ref().filter(|_| error.is_unauthenticated()) else { return false };
        if bearer.renewals() == sent.renewals {
            bearer.reload();
        }
        bearer.renewals() != sent.renewals
    }

    /// A caller for each IP address of `address`, or none unless it has several.
    pub(crate) async fn for_each_address(&self, address: &str) -> Vec<Self> {
        let dialers = self.dialer.resolve(address).await.ok().filter(|all| all.len() > 1);
        dialers.into_iter().flatten().map(|dialer| Self { dialer, ..self.clone() }).collect()
    }

    /// Whether the cluster id is known.
    pub(crate) fn is_pinned(&self) -> bool {
        self.cluster.get().is_some()
    }

    /// Pins the cluster id. Only the first call takes effect, because a cluster's id never changes.
    pub(crate) fn pin(&self, cluster: &str) {
        if let Ok(value) = cluster.parse() {
            self.cluster.get_or_init(|| value);
        }
    }

    pub(crate) fn knows_history(&self) -> bool {
        self.history.load().is_some()
    }

    pub(crate) fn history_id(&self) -> Option<HistoryId> {
        self.history.load().as_deref()?.to_str().ok()?.parse().ok()
    }

    /// Takes the `history` that a node of `cluster` has reported, unless the client has a history id already.
    pub(crate) fn learn_history(&self, cluster: &str, history: Option<&str>) {
        let history = history.unwrap_or(NO_HISTORY_ID);
        let known = self.history.load();
        let is_wanted = known.as_deref().is_none_or(|known| known == NO_HISTORY_ID);
        if is_wanted && !history.is_empty() && self.cluster.get().is_some_and(|own| own == cluster) {
            self.history.store(history.parse().ok().map(Arc::new));
        }
    }
}

impl Interceptor for Caller {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(cluster) = self.cluster.get() {
            request.metadata_mut().insert(drover_wire::CLUSTER_HEADER, cluster.clone());
        }
        if let Some(history) = self.history.load().as_deref() {
            request.metadata_mut().insert(drover_wire::HISTORY_HEADER, history.clone());
        }
        if let Some(bearer) = &self.bearer {
            request.metadata_mut().insert("authorization", bearer.header());
        }
        if let Some(epoch) = &self.follower {
            request.metadata_mut().insert(drover_wire::FOLLOWER_HEADER, epoch.clone());
        }
        if let Some(at) = &self.hold {
            request.metadata_mut().insert(drover_wire::HOLD_HEADER, at.clone());
        }
        Ok(request)
    }
}

/// A channel to a node that adds the cluster id and any token to each request.
pub(crate) type Link = InterceptedService<Channel, Caller>;

/// A node's connection and session. Both are opened on demand and reopened after a failure.
pub(crate) struct Node {
    address: String,
    /// The node id, or zero if not yet known.
    id: AtomicU64,
    /// The cluster id and the history that the node first reported.
    cluster: OnceLock<(String, Option<String>)>,
    /// Whether the user configured this address. An endpoint is kept even if the cluster does not advertise it.
    is_endpoint: bool,
    /// Whether a node advertises the address, which then leads to no other.
    is_direct: AtomicBool,
    connection: Connection,
    session: ArcSwapOption<(Epoch, Session)>,
    opening: Mutex<()>,
    watches: Mutex<(Epoch, Option<Multiplexer>)>,
    started: Instant,
    /// End of the current backoff, in milliseconds after `started`.
    backoff_until_ms: AtomicU64,
    /// Time of the last response, in milliseconds after `started`.
    last_response_ms: AtomicU64,
}

impl Node {
    /// Creates a node for `address` (`host:port` or `http://host:port`) without connecting. A node without an `id` is a
    /// user-configured endpoint.
    pub(crate) fn new(
        address: &str,
        id: Option<NodeId>,
        connect_timeout: Duration,
        caller: &Caller,
    ) -> Result<Arc<Node>, Error> {
        let invalid = |why: &dyn fmt::Display| {
            Error::definite(
                Reason::InvalidArgument,
                format!("{address:?} is not a valid endpoint ({why}); use host:port; nothing was changed"),
            )
        };
        if address.trim().starts_with("https://") && !caller.dialer.is_tls() {
            return Err(invalid(&"https needs a CA file or a certificate directory"));
        }
        let address = normalize(address);
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| invalid(&error))?;
        if endpoint.uri().port().is_none() {
            return Err(invalid(&"no port"));
        }
        if caller.bearer.is_some() && !caller.dialer.is_tls() && !endpoint.uri().host().is_some_and(is_loopback) {
            let message = format!(
                "the token would reach {address} in plaintext; nothing was sent. Set a CA file or a certificate directory"
            );
            return Err(Error::definite(Reason::InvalidArgument, message));
        }
        let endpoint = endpoint
            .connect_timeout(connect_timeout)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(PROBE_AFTER)
            .keep_alive_timeout(PROBE_TIMEOUT)
            // `h2` counts each late response to a cancelled call, and would close the connection after 1,024.
            .http2_max_local_error_reset_streams(None)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        Ok(Arc::new(Node {
            address,
            id: AtomicU64::new(id.map_or(0, |id| id.0)),
            cluster: OnceLock::new(),
            is_endpoint: id.is_none(),
            is_direct: AtomicBool::new(id.is_some()),
            connection: Connection::new(endpoint, caller),
            session: ArcSwapOption::empty(),
            opening: Mutex::new(()),
            watches: Mutex::default(),
            started: Instant::now(),
            backoff_until_ms: AtomicU64::new(0),
            last_response_ms: AtomicU64::new(0),
        }))
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn id(&self) -> Option<NodeId> {
        Some(self.id.load(Ordering::Relaxed)).filter(|id| *id != 0).map(NodeId)
    }

    pub(crate) fn set_id(&self, id: NodeId) {
        self.id.store(id.0, Ordering::Relaxed);
    }

    pub(crate) fn is_endpoint(&self) -> bool {
        self.is_endpoint
    }

    pub(crate) fn cluster_id(&self) -> Option<&str> {
        self.cluster.get().map(|(id, _)| id.as_str())
    }

    pub(crate) fn history_id(&self) -> Option<&str> {
        self.cluster.get()?.1.as_deref()
    }

    pub(crate) fn set_cluster(&self, id: String, history: Option<String>) {
        // The first report wins.
        let _ = self.cluster.set((id, history));
    }

    pub(crate) fn init(&self) -> InitClient<Link> {
        InitClient::new(self.connection.link())
    }

    pub(crate) fn auth(&self) -> AuthClient<Link> {
        AuthClient::new(self.connection.link()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn balance(&self) -> BalanceClient<Link> {
        BalanceClient::new(self.connection.link()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn cluster(&self) -> ClusterClient<Link> {
        ClusterClient::new(self.connection.link()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn diagnostics(&self) -> DiagnosticsClient<Link> {
        DiagnosticsClient::new(self.connection.link()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn distribution(&self) -> DistributionClient<Link> {
        DistributionClient::new(self.connection.link()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn keyspaces(&self) -> KeyspacesClient<Link> {
        KeyspacesClient::new(self.connection.link()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn activity(&self) -> ActivityClient<Link> {
        ActivityClient::new(self.connection.link())
    }

    pub(crate) fn merge(&self) -> MergeClient<Link> {
        MergeClient::new(self.connection.link())
    }

    pub(crate) fn compat(&self) -> CompatClient<Link> {
        CompatClient::new(self.connection.link()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn txn(&self) -> TxnClient<Link> {
        TxnClient::new(self.connection.link()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn feeds(&self) -> FeedsClient<Link> {
        FeedsClient::new(self.connection.link()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn history(&self) -> HistoryClient<Link> {
        HistoryClient::new(self.connection.link()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn ingestion(&self) -> IngestionClient<Link> {
        IngestionClient::new(self.connection.link())
    }

    pub(crate) fn objects(&self) -> ObjectsClient<Link> {
        ObjectsClient::new(self.connection.link()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn reservations(&self) -> ReservationsClient<Link> {
        ReservationsClient::new(self.connection.link())
    }

    /// Sends a call and waits for the response until `deadline`. Gives up at `connected_by` if there is no connection.
    pub(crate) async fn call(
        &self,
        call: Call,
        connected_by: Instant,
        deadline: Instant,
    ) -> Result<SessionAnswer, NoResponse> {
        let began = Instant::now();
        let session = match payload_bytes(&call) > LARGE_CALL_BYTES {
            true => self.open_session(),
            false => self.session(),
        };
        let reply = session.1.call(call, connected_by, deadline).await;
        match &reply {
            Ok(_) => self.last_response_ms.store(millis(self.started.elapsed()), Ordering::Relaxed),
            // The node may be a leader that only this client cannot reach, so hints would keep pointing to it.
            Err(NoResponse::Unconnected) if began.elapsed() >= SLOW_CONNECT => self.back_off_if_silent(began),
            Err(NoResponse::Unconnected | NoResponse::NotSent(_) | NoResponse::Unusable(_) | NoResponse::Lost(_)) => {
                self.back_off()
            }
            Err(_) => {}
        }
        reply
    }

    fn open_session(&self) -> Arc<(Epoch, Session)> {
        Arc::new((self.epoch(), Session::open(self.connection.link())))
    }

    fn session(&self) -> Arc<(Epoch, Session)> {
        let open = || self.session.load_full().filter(|session| session.0 == self.epoch() && session.1.is_open());
        if let Some(session) = open() {
            return session;
        }
        let _one_at_a_time = self.opening.lock();
        open().unwrap_or_else(|| {
            let session = self.open_session();
            self.session.store(Some(session.clone()));
            session
        })
    }

    /// The stream that carries the watches on this node.
    pub(crate) fn watches(&self) -> Multiplexer {
        let mut watches = self.watches.lock();
        let epoch = self.epoch();
        if watches.0 != epoch {
            *watches = (epoch, None);
        }
        Multiplexer::get_or_open(&mut watches.1, &self.connection.link(), &self.address)
    }

    /// Read it before a request, to find out later whether a retry would be sent differently.
    pub(crate) fn epoch(&self) -> Epoch {
        self.connection.epoch()
    }

    /// Records that the node advertises this address.
    pub(crate) fn set_direct(&self) {
        self.is_direct.store(true, Ordering::Relaxed);
    }

    /// Starts to look for another node behind this address, if it may be a load balancer's.
    pub(crate) fn start_redial(self: &Arc<Self>, failed: Epoch) -> Option<JoinHandle<()>> {
        let node = (!self.is_direct.load(Ordering::Relaxed)).then(|| Arc::clone(self))?;
        Some(tokio::spawn(async move {
            if let Some(found) = node.connection.search(failed).await {
                node.set_id(NodeId(found.node_id));
            }
        }))
    }

    /// Redials, and returns whether the address now leads to another node than in `failed`.
    pub(crate) async fn redial(self: &Arc<Self>, failed: Epoch, deadline: Instant) -> bool {
        let Some(search) = self.start_redial(failed) else { return false };
        tokio::time::timeout_at(deadline, search).await.is_ok() && self.epoch().redials != failed.redials
    }

    /// Avoids the node briefly after a failure.
    pub(crate) fn back_off(&self) {
        self.avoid_for(FAILURE_BACKOFF);
    }

    /// Avoids the node for longer if it has not responded after `since`.
    pub(crate) fn back_off_if_silent(&self, since: Instant) {
        let since = millis(since.saturating_duration_since(self.started));
        if self.last_response_ms.load(Ordering::Relaxed) <= since {
            self.avoid_for(UNRESPONSIVE_BACKOFF);
        }
    }

    /// The time of the node's last session response, if any.
    pub(crate) fn last_response(&self) -> Option<Instant> {
        let responded = Some(self.last_response_ms.load(Ordering::Relaxed)).filter(|ms| *ms != 0);
        responded.map(|ms| self.started + Duration::from_millis(ms))
    }

    fn avoid_for(&self, span: Duration) {
        let until = self.started.elapsed() + span;
        self.backoff_until_ms.fetch_max(millis(until), Ordering::Relaxed);
    }

    pub(crate) fn is_in_backoff(&self) -> bool {
        let until = self.backoff_until_ms.load(Ordering::Relaxed);
        until != 0 && millis(self.started.elapsed()) < until
    }
}

fn is_loopback(host: &str) -> bool {
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || ip.is_ok_and(|ip| ip.to_canonical().is_loopback())
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Node({} at {})", self.id.load(Ordering::Relaxed), self.address)
    }
}

/// Normalizes an endpoint to `host:port`, so that two spellings of an address do not count as two nodes.
pub(crate) fn normalize(address: &str) -> String {
    address.trim().trim_start_matches("http://").trim_start_matches("https://").trim_end_matches('/').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn endpoints_are_host_and_port_with_or_without_scheme() {
        for (text, expect) in [("a:1", "a:1"), ("http://a:1/", "a:1"), (" 127.0.0.1:7000 ", "127.0.0.1:7000")] {
            assert_eq!(Node::new(text, None, FAILURE_BACKOFF, &Caller::default()).unwrap().address(), expect);
        }
        for bad in ["", "a", "https://a:1", "a b:1", "http://"] {
            assert_eq!(
                Node::new(bad, None, FAILURE_BACKOFF, &Caller::default()).unwrap_err().reason,
                Reason::InvalidArgument,
                "{bad}"
            );
        }
    }
}
