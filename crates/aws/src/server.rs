//! The listener, and what its connections share.

use std::sync::Arc;
use std::time::Duration;

use drover_config::Config;
use drover_front::{Port, ServedKeyspace};
use drover_metrics::Metrics;
use drover_socket::{Acceptor, HttpSettings, accept};
use futures::future::join_all;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::hosted::Hosted;
use crate::{Api, connection};

/// The port's name in metrics.
pub const PORT: &str = "aws";
/// How long a stopping node waits for its connections to close.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The port speaks only HTTP/1, which has no flow control.
const STREAM_WINDOW: u32 = 0;

/// The AWS port of a node.
pub struct Server {
    pub(crate) apis: Vec<Hosted>,
    pub(crate) acceptor: Arc<Acceptor>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) http: HttpSettings,
    pub(crate) stopping: CancellationToken,
    connections: TaskTracker,
}

impl Server {
    /// Serves each API from its keyspace. Until the node has joined its cluster, requests fail and may be retried.
    pub fn start(
        config: &Config,
        listener: TcpListener,
        port: Port,
        apis: Vec<(Api, ServedKeyspace)>,
        acceptor: Arc<Acceptor>,
        metrics: Arc<Metrics>,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        let server = Arc::new(Self {
            apis: apis.into_iter().map(|(api, keyspace)| Hosted::new(api, keyspace)).collect(),
            acceptor,
            metrics,
            http: HttpSettings::new(&config.server, STREAM_WINDOW),
            stopping: stop.child_token(),
            connections: TaskTracker::new(),
        });
        tokio::spawn(server.stopping.clone().run_until_cancelled_owned(Arc::clone(&server).listen(listener, port)));
        tokio::spawn(server.stopping.clone().run_until_cancelled_owned(Arc::clone(&server).maintain()));
        server
    }

    async fn listen(self: Arc<Self>, listener: TcpListener, port: Port) {
        loop {
            let socket = accept(&listener).await;
            if let Some(slot) = port.connect().await {
                self.connections.spawn(connection::serve(Arc::clone(&self), socket, slot));
            }
        }
    }

    async fn maintain(self: Arc<Self>) {
        join_all(self.apis.iter().map(Hosted::run)).await;
    }

    /// Ends long polls, and closes each connection after its running call. Call it before the node refuses requests,
    /// because a call consists of several.
    pub async fn drain(&self) {
        self.stopping.cancel();
        self.connections.close();
        // A call may be waiting for a group that has no majority.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, self.connections.wait()).await;
    }
}
