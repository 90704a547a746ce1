//! The tasks of one port, from its first connection to its drain.

use std::sync::Arc;
use std::time::Duration;

use drover_front::metrics::Metrics;
use drover_front::{Connection, Port, ServedKeyspace};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::socket::{Acceptor, accept};

/// A bound socket, with everything else that a protocol needs to serve it. The node may not have joined a cluster yet.
pub struct Bound {
    /// The listening socket.
    pub socket: TcpListener,
    /// Admits its connections.
    pub port: Port,
    /// One keyspace for each protocol of the port, in the order of its row in `drover_config::PORTS`.
    pub keyspaces: Vec<ServedKeyspace>,
    /// Performs the TLS handshakes.
    pub acceptor: Arc<Acceptor>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// Cancelled when the node stops.
    pub stop: CancellationToken,
}

/// Accepts a port's connections, runs its background tasks, and drains it. Clones share all of them.
#[derive(Clone)]
pub struct Listener {
    stopping: CancellationToken,
    connections: TaskTracker,
    drain_timeout: Duration,
}

impl Listener {
    /// A stopping node waits up to `drain_timeout` for the connections to close.
    pub fn new(stop: &CancellationToken, drain_timeout: Duration) -> Self {
        Self { stopping: stop.child_token(), connections: TaskTracker::new(), drain_timeout }
    }

    /// Cancelled when the drain begins. A connection must then close after its running call.
    pub fn stopping(&self) -> &CancellationToken {
        &self.stopping
    }

    /// Runs `serve` in a new task for each socket that `port` admits. It must end on [`Connection::replaced`].
    pub fn accept<F>(
        &self,
        socket: TcpListener,
        port: Port,
        serve: impl Fn(TcpStream, Connection) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let connections = self.connections.clone();
        self.spawn(async move {
            loop {
                let stream = accept(&socket).await;
                if let Some(slot) = port.connect().await {
                    connections.spawn(serve(stream, slot));
                }
            }
        });
    }

    /// Runs a background task until the drain begins.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.stopping.clone().run_until_cancelled_owned(task));
    }

    /// Runs a background task for which the drain waits, as for a connection. It is dropped if the drain times out.
    pub fn spawn_through_drain(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.stopping.clone();
        let drain_timeout = self.drain_timeout;
        self.connections.spawn(async move {
            let mut task = Box::pin(task);
            if stopping.run_until_cancelled(&mut task).await.is_none() {
                let _ = tokio::time::timeout(drain_timeout, task).await;
            }
        });
    }

    /// Stops accepting, and waits briefly for the calls in flight. Call it before the node starts to refuse key-value
    /// requests, because one protocol call may need several of those to finish.
    pub async fn drain(&self) {
        self.stopping.cancel();
        self.connections.close();
        // Give up after the timeout: a call may be waiting for a group without a majority, or for a client that does
        // not read.
        let _ = tokio::time::timeout(self.drain_timeout, self.connections.wait()).await;
    }
}
