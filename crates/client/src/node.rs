use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use drover_keys::NodeId;
use drover_kv::{Error, Reason};
use drover_seams::net;
use drover_wire::proto::v1::SessionAnswer;
use drover_wire::proto::v1::cluster_client::ClusterClient;
use drover_wire::proto::v1::compat_client::CompatClient;
use drover_wire::proto::v1::distribution_client::DistributionClient;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::proto::v1::txn_client::TxnClient;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::request::payload_bytes;
use crate::session::{NoAnswer, Session};

/// How long a node that failed is avoided while others are there.
const REST: Duration = Duration::from_millis(500);
/// How long a node that says nothing, while others answer, is avoided.
const SILENT: Duration = Duration::from_secs(5);
/// A node to which there is no connection after this time will hardly get one soon.
const CONNECTS: Duration = Duration::from_millis(200);
/// A connection that is silent for so long while calls wait is probed, and given up if the probe is not answered.
const PROBE_AFTER: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A larger call has a session of its own. A node that does not read it, as it is too large, ends its session, and says so when all that
/// came before is answered: nobody else is to wait for that.
pub(crate) const LARGE_CALL_BYTES: usize = 1 << 20;
/// Receive windows: large enough that flow control does not bound throughput on a fast network.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// The cluster that a client is meant for, once it knows. All that it sends names that one: another cluster may have come to an address
/// since, and must neither carry anything out nor answer from what it holds.
#[derive(Debug, Clone, Default)]
pub(crate) struct Meant(Arc<OnceLock<AsciiMetadataValue>>);

impl Meant {
    /// Whether it is known.
    pub(crate) fn is_settled(&self) -> bool {
        self.0.get().is_some()
    }

    /// Counts once; a cluster keeps its id.
    pub(crate) fn settle(&self, cluster: &str) {
        if let Ok(value) = cluster.parse() {
            self.0.get_or_init(|| value);
        }
    }
}

impl Interceptor for Meant {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(cluster) = self.0.get() {
            request.metadata_mut().insert(drover_wire::CLUSTER_HEADER, cluster.clone());
        }
        Ok(request)
    }
}

/// What calls to a node go through.
pub(crate) type Link = InterceptedService<Channel, Meant>;

/// One node: its connection and its session. Both come into being when they are needed and again after they broke.
pub(crate) struct Node {
    address: String,
    /// Zero: not known yet.
    id: AtomicU64,
    /// The cluster that it said it belongs to when it was first asked.
    cluster_id: OnceLock<String>,
    /// Named by the user, and kept whatever the cluster says of it.
    is_endpoint: bool,
    link: Link,
    session: ArcSwapOption<Session>,
    opening: Mutex<()>,
    started: Instant,
    /// Milliseconds after `started`.
    resting_until_ms: AtomicU64,
    /// When it has last answered anything; milliseconds after `started`.
    answered_ms: AtomicU64,
}

impl Node {
    /// The node at `address` (`host:port` or `http://host:port`), an endpoint of the user's if its id is not known. Does not connect.
    pub(crate) fn new(
        address: &str,
        id: Option<NodeId>,
        connect_timeout: Duration,
        meant: &Meant,
    ) -> Result<Arc<Node>, Error> {
        let invalid = |why: &dyn fmt::Display| {
            Error::definite(
                Reason::InvalidArgument,
                format!("{address:?} is no endpoint ({why}); write host:port; nothing was changed"),
            )
        };
        if address.starts_with("https://") {
            return Err(invalid(&"TLS is not supported"));
        }
        let address = normalize(address);
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| invalid(&error))?;
        if endpoint.uri().port().is_none() {
            return Err(invalid(&"no port"));
        }
        let endpoint = endpoint
            .connect_timeout(connect_timeout)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(PROBE_AFTER)
            .keep_alive_timeout(PROBE_TIMEOUT)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        Ok(Arc::new(Node {
            address,
            id: AtomicU64::new(id.map_or(0, |id| id.0)),
            cluster_id: OnceLock::new(),
            is_endpoint: id.is_none(),
            link: InterceptedService::new(net::connect_lazy(endpoint), meant.clone()),
            session: ArcSwapOption::empty(),
            opening: Mutex::new(()),
            started: Instant::now(),
            resting_until_ms: AtomicU64::new(0),
            answered_ms: AtomicU64::new(0),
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

    /// The cluster that it belonged to when it was first asked.
    pub(crate) fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.get().map(String::as_str)
    }

    pub(crate) fn set_cluster_id(&self, cluster_id: String) {
        // What it has said first is what counts.
        let _ = self.cluster_id.set(cluster_id);
    }

    pub(crate) fn cluster(&self) -> ClusterClient<Link> {
        ClusterClient::new(self.link.clone()).max_decoding_message_size(crate::session::MAX_MESSAGE_BYTES)
    }

    pub(crate) fn distribution(&self) -> DistributionClient<Link> {
        DistributionClient::new(self.link.clone()).max_decoding_message_size(crate::session::MAX_MESSAGE_BYTES)
    }

    pub(crate) fn compat(&self) -> CompatClient<Link> {
        CompatClient::new(self.link.clone()).max_decoding_message_size(crate::session::MAX_MESSAGE_BYTES)
    }

    pub(crate) fn txn(&self) -> TxnClient<Link> {
        TxnClient::new(self.link.clone()).max_decoding_message_size(crate::session::MAX_MESSAGE_BYTES)
    }

    /// Sends one call and waits for the answer until `deadline`; without a connection only until `connected_by`.
    pub(crate) async fn call(
        &self,
        call: Call,
        connected_by: Instant,
        deadline: Instant,
    ) -> Result<SessionAnswer, NoAnswer> {
        let began = Instant::now();
        let session = match payload_bytes(&call) > LARGE_CALL_BYTES {
            true => Arc::new(Session::open(self.link.clone())),
            false => self.session(),
        };
        let reply = session.call(call, connected_by, deadline).await;
        match &reply {
            Ok(_) => self.answered_ms.store(whole_ms(self.started.elapsed()), Ordering::Relaxed),
            // It may lead all the same, and only this client does not reach it: others go on naming it.
            Err(NoAnswer::Unconnected) if began.elapsed() >= CONNECTS => self.keep_away(began),
            Err(NoAnswer::Unconnected | NoAnswer::NotSent(_) | NoAnswer::Lost(_)) => self.rest(),
            Err(_) => {}
        }
        reply
    }

    fn session(&self) -> Arc<Session> {
        let open = || self.session.load_full().filter(|session| session.is_open());
        if let Some(session) = open() {
            return session;
        }
        let _one_at_a_time = self.opening.lock();
        open().unwrap_or_else(|| {
            let session = Arc::new(Session::open(self.link.clone()));
            self.session.store(Some(session.clone()));
            session
        })
    }

    /// Avoids the node for a moment.
    pub(crate) fn rest(&self) {
        self.avoid_for(REST);
    }

    /// Avoids the node for a while if it has said nothing since then.
    pub(crate) fn keep_away(&self, since: Instant) {
        let since = whole_ms(since.saturating_duration_since(self.started));
        if self.answered_ms.load(Ordering::Relaxed) <= since {
            self.avoid_for(SILENT);
        }
    }

    /// When it has last answered a call of a session, if it has.
    pub(crate) fn last_answer(&self) -> Option<Instant> {
        let answered = Some(self.answered_ms.load(Ordering::Relaxed)).filter(|ms| *ms != 0);
        answered.map(|ms| self.started + Duration::from_millis(ms))
    }

    fn avoid_for(&self, span: Duration) {
        let until = self.started.elapsed() + span;
        self.resting_until_ms.fetch_max(whole_ms(until), Ordering::Relaxed);
    }

    pub(crate) fn is_resting(&self) -> bool {
        let until = self.resting_until_ms.load(Ordering::Relaxed);
        until != 0 && whole_ms(self.started.elapsed()) < until
    }
}

fn whole_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Node({} at {})", self.id.load(Ordering::Relaxed), self.address)
    }
}

/// `host:port` of an endpoint in any accepted spelling, so that one node is not taken for two.
pub(crate) fn normalize(address: &str) -> String {
    address.trim().trim_start_matches("http://").trim_end_matches('/').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn endpoints_are_host_and_port_with_or_without_scheme() {
        for (text, expect) in [("a:1", "a:1"), ("http://a:1/", "a:1"), (" 127.0.0.1:7000 ", "127.0.0.1:7000")] {
            assert_eq!(Node::new(text, None, REST, &Meant::default()).unwrap().address(), expect);
        }
        for bad in ["", "a", "https://a:1", "a b:1", "http://"] {
            assert_eq!(
                Node::new(bad, None, REST, &Meant::default()).unwrap_err().reason,
                Reason::InvalidArgument,
                "{bad}"
            );
        }
    }
}
