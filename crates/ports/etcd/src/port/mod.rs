//! The port: gRPC, the JSON gateway and the probes on one socket.
//!
//! # Model
//!
//! `connection` serves one socket and routes its requests by the table in `methods`. `dispatch` runs one call: it
//! authenticates, reads the messages through a `reader`, and calls the handler. Messages pass through as encoded
//! protobuf, which `grpc` frames and the gateway translates, so both encodings share every check.
//!
//! # Invariants
//!
//! - A call is authenticated before any of its body is read. Only `Authenticate` and health checks may send a body
//!   without credentials, of at most 1 KiB.
//! - A request is measured before it is decoded, and charged for its decoded size until its call ends.
//! - A stream or a blocking call ends when the keyspace is detached, its credentials are revoked, or the node stops.

mod connection;
mod dispatch;
mod grpc;
mod long;
pub(crate) mod methods;
mod node;
mod probes;
mod reader;
mod splice;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use dispatch::Reply;
use drover_config::{Config, EtcdVersion};
use drover_front::metrics::{MethodMetrics, Metrics};
use drover_front::{Port, ServedKeyspace};
use drover_kit::socket::{Acceptor, HttpSettings, Listener};
pub(crate) use long::{LongResponse, Part};
use methods::{METHODS, Method};
pub(crate) use node::Node;
use tokio::net::TcpListener;
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;
use tonic::Code;

use crate::schema::Schema;
use crate::{Cluster, Error, Result};

/// The protocol's name in the catalog and in metrics.
pub const PROTOCOL: &str = drover_types::protocols::ETCD.name;
/// Allowance for the parts of a request that are not written, such as its compares.
const OVERHEAD_BYTES: usize = 1 << 20;
/// How long a call waits for a starting node, because etcd's clients do not retry a write.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a stopping node waits for its connections to close.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The etcd port of a node.
pub struct Server {
    acceptor: Arc<Acceptor>,
    http: HttpSettings,
    metrics: Arc<Metrics>,
    message_bytes: usize,
    version: EtcdVersion,
    grpc: HashMap<&'static str, Route>,
    gateway: HashMap<&'static str, Route>,
    node: SetOnce<Arc<Node>>,
    listener: Listener,
}

/// A supported method, or an `Unimplemented` error that names the alternative.
type Route = Result<Arc<Endpoint>>;

/// A method with its schemas and metrics, which are looked up once at startup.
struct Endpoint {
    name: &'static str,
    method: &'static Method,
    request: &'static Schema,
    response: &'static Schema,
    metrics: Arc<MethodMetrics>,
}

impl Server {
    /// Starts to accept connections. Until [`Server::serve`], calls wait briefly and then fail.
    pub fn listen(
        config: &Config,
        listener: TcpListener,
        port: Port,
        acceptor: Arc<Acceptor>,
        metrics: Arc<Metrics>,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        let mut grpc = HashMap::new();
        let mut gateway = HashMap::new();
        for row in METHODS {
            let route = row.method().map(|method| {
                let (request, response) = method.schemas();
                Arc::new(Endpoint {
                    name: row.name(),
                    method,
                    request,
                    response,
                    metrics: metrics.protocols.method(PROTOCOL, row.name()),
                })
            });
            gateway.extend(row.gateway.iter().map(|path| (*path, route.clone())));
            grpc.insert(row.grpc, route);
        }
        let stream_window = u32::try_from(config.server.http2_stream_window_bytes.0).unwrap_or(u32::MAX);
        let server = Arc::new(Self {
            acceptor,
            http: HttpSettings::of(&config.server, stream_window),
            metrics,
            message_bytes: config.request_limits().batch_bytes + OVERHEAD_BYTES,
            version: config.etcd.version,
            grpc,
            gateway,
            node: SetOnce::new(),
            listener: Listener::new(stop, DRAIN_TIMEOUT),
        });
        let shared = Arc::clone(&server);
        server.listener.accept(listener, port, move |tcp, slot| connection::serve(Arc::clone(&shared), tcp, slot));
        server
    }

    /// Serves `keyspace`, and runs its background tasks. `config` must have the node's ids.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn serve(&self, config: &Config, keyspace: ServedKeyspace, cluster: Box<dyn Cluster>) {
        let node = Arc::new(Node::new(config, keyspace, cluster));
        assert!(self.node.set(Arc::clone(&node)).is_ok(), "a port opens once");
        self.listener.spawn(node.run(Arc::clone(&self.metrics)));
    }

    /// The port's tasks.
    pub fn listener(&self) -> &Listener {
        &self.listener
    }

    async fn started_node(&self) -> Result<&Arc<Node>> {
        if !self.node.initialized() {
            // After a timeout, `self.node()` below returns the error.
            let _ = Box::pin(tokio::time::timeout(START_TIMEOUT, self.node.wait())).await;
        }
        self.node()
    }

    fn node(&self) -> Result<&Arc<Node>> {
        let message = "etcdserver: this node is starting, or waits for `drover init`; nothing was changed";
        self.node.get().ok_or_else(|| Error::new(Code::Unavailable, message))
    }
}
