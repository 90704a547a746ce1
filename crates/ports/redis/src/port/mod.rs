//! The port: sockets, and the memory and time that their clients may take.
//!
//! # Model
//!
//! Each connection is one task. `handshake` sets it up. `connection` then takes the commands that have arrived,
//! dispatches them and writes the replies. `socket` joins the two directions, `input` and `output`, and keeps both
//! moving while a command runs. A small command costs one read and one write, and no timer.
//!
//! # Invariants
//!
//! - Input beyond a small allowance is charged to its `budget` as it arrives, and replies until the socket has them.
//!   Small commands never wait for that memory. The `read_ahead` of stalled connections has its own pool.
//! - A client without credentials gets only the allowance, and only for `server.handshake_timeout_ms`.
//! - A slow client is disconnected only when neither direction moves and its memory is short. The log says why.
//! - A command that has begun runs to its end. Its reply is sent even if the connection is closing.

mod budget;
mod closing;
mod connection;
mod handshake;
mod input;
mod output;
mod progress;
mod read_ahead;
mod socket;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_config::Config;
use drover_front::metrics::Metrics;
use drover_front::{Port, ServedKeyspace};
use drover_kit::socket::{Acceptor, Listener, ReadAhead};
use drover_types::NodeId;
use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, SetOnce};
use tokio_util::sync::CancellationToken;

use crate::{Error, Host, Node, peers, redeliver};

/// The protocol's name in the catalog and in metrics.
pub const PROTOCOL: &str = drover_types::protocols::REDIS.name;
/// Allowance for the arguments of a command that are not written.
const OVERHEAD_BYTES: usize = 1 << 20;
/// How long a stopping node waits for its connections to close.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

type Stream = ReadAhead<drover_tls::Stream>;

/// The Redis port of a node.
pub struct Server {
    acceptor: Arc<Acceptor>,
    metrics: Arc<Metrics>,
    enforces: bool,
    limits: Limits,
    /// The one permit to exceed the memory pool for input; see `budget`.
    overdraft: Arc<Semaphore>,
    read_ahead: read_ahead::Pool,
    node: SetOnce<Arc<Node>>,
    listener: Listener,
}

#[derive(Clone, Copy)]
struct Limits {
    /// The largest command.
    command_bytes: usize,
    handshake_timeout: Duration,
    slow_client_timeout: Duration,
    memory_timeout: Duration,
}

/// The metric label of a client that keeps memory too long.
pub(crate) const SLOW_CLIENT: &str = "slow_client";
/// The metric label of a client whose command finds no memory.
const NO_MEMORY: &str = "memory";
/// The metric label of a client that does not log in or finish its TLS handshake in time.
const HANDSHAKE_TIMEOUT: &str = "handshake_timeout";
/// The metric label of a client that does not speak Redis's protocol.
const PROTOCOL_ERROR: &str = "protocol_error";

/// Why a connection ends.
enum End {
    /// The client left or was killed, or the node is stopping.
    Closed,
    /// The client has finished sending, and has not confirmed some pops. Its close may do so.
    ClosingWithPops,
    /// The node is stopping, and the client has been silent since some pops that it has not confirmed.
    StoppingWithPops,
    /// The node closes it for a cause, which is a metric label.
    Cut(&'static str),
    /// Like `Cut`, with an error as the reply to the next command, which has not run.
    Refused(&'static str, Error),
}

impl From<io::Error> for End {
    fn from(error: io::Error) -> Self {
        tracing::debug!(%error, "a connection failed");
        Self::Closed
    }
}

impl Server {
    /// Starts to accept connections. Until [`Server::serve`], they wait briefly and are then refused.
    pub fn listen(
        config: &Config,
        listener: TcpListener,
        port: Port,
        acceptor: Arc<Acceptor>,
        metrics: Arc<Metrics>,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        let limits = Limits {
            // Twice the limit on writes, so that a slightly oversized command gets an error that names that limit
            // instead of a closed connection.
            command_bytes: 2 * config.request_limits().batch_bytes + OVERHEAD_BYTES,
            handshake_timeout: config.server.handshake_timeout,
            slow_client_timeout: config.server.slow_client_timeout,
            memory_timeout: config.limits.default_deadline,
        };
        let server = Arc::new(Self {
            acceptor,
            metrics,
            enforces: config.enforces_authentication(),
            limits,
            overdraft: Arc::new(Semaphore::new(1)),
            read_ahead: read_ahead::Pool::new(config.limits.inflight_bytes.0),
            node: SetOnce::new(),
            listener: Listener::new(stop, DRAIN_TIMEOUT),
        });
        let shared = Arc::clone(&server);
        server.listener.accept(listener, port, move |tcp, slot| handshake::serve(Arc::clone(&shared), tcp, slot));
        server
    }

    /// Serves `keyspace` as database 0, and runs the background tasks. `config` must have the node's ids.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn serve(&self, config: &Config, keyspace: ServedKeyspace, host: Box<dyn Host>) {
        let node = Arc::new(Node::new(config, keyspace, host, Arc::clone(&self.metrics)));
        assert!(self.node.set(Arc::clone(&node)).is_ok(), "a port opens once");
        if node.redelivery.is_on() {
            self.listener.spawn_through_drain(redeliver::run(Arc::clone(&node), self.listener.stopping().clone()));
        }
        self.listener.spawn(node.run());
    }

    /// Answers the [`Host::ask`] of another node. Returns `None` unless the port is open.
    pub fn answer(
        self: Arc<Self>,
        from: NodeId,
        question: Bytes,
    ) -> BoxFuture<'static, Result<Option<Bytes>, drover_types::Error>> {
        Box::pin(async move {
            let Some(node) = self.node.get() else { return Ok(None) };
            self.listener.stopping().run_until_cancelled(peers::answer(node, from, question)).await.transpose()
        })
    }

    /// The port's tasks.
    pub fn listener(&self) -> &Listener {
        &self.listener
    }
}
