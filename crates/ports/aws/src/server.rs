//! The listener, and what its connections share.

use std::sync::Arc;
use std::time::Duration;

use drover_config::Config;
use drover_front::metrics::Metrics;
use drover_front::{Port, ServedKeyspace};
use drover_kit::socket::{Acceptor, HttpSettings, Listener};
use futures::future::join_all;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::hosted::HostedApi;
use crate::limiter::LargeBodyLimiter;
use crate::unverified::UnverifiedBodies;
use crate::{Api, Echo, connection};

/// How long a stopping node waits for its connections to close.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The port speaks only HTTP/1, which has no flow control.
const STREAM_WINDOW: u32 = 0;

/// The AWS port of a node.
pub struct Server {
    pub(crate) apis: Vec<HostedApi>,
    pub(crate) acceptor: Arc<Acceptor>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) http: HttpSettings,
    pub(crate) limiter: LargeBodyLimiter,
    pub(crate) unverified: UnverifiedBodies,
    pub(crate) echo: Echo,
    pub(crate) listener: Listener,
}

impl Server {
    /// Serves each API from its keyspace. Until the node has joined its cluster, requests fail and may be retried.
    pub fn listen(
        config: &Config,
        listener: TcpListener,
        port: Port,
        apis: Vec<(Api, ServedKeyspace)>,
        acceptor: Arc<Acceptor>,
        metrics: Arc<Metrics>,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        let server = Arc::new(Self {
            apis: apis.into_iter().map(|(api, keyspace)| HostedApi::new(api, keyspace)).collect(),
            acceptor,
            metrics,
            http: HttpSettings::of(&config.server, STREAM_WINDOW),
            unverified: UnverifiedBodies::default(),
            limiter: LargeBodyLimiter::new(config.limits.default_deadline),
            echo: Echo { has_protections: config.aws.echo_protections },
            listener: Listener::new(stop, DRAIN_TIMEOUT),
        });
        let shared = Arc::clone(&server);
        server.listener.accept(listener, port, move |tcp, slot| connection::serve(Arc::clone(&shared), tcp, slot));
        server.listener.spawn(Arc::clone(&server).maintain());
        server
    }

    async fn maintain(self: Arc<Self>) {
        join_all(self.apis.iter().map(HostedApi::run)).await;
    }

    /// The port's tasks.
    pub fn listener(&self) -> &Listener {
        &self.listener
    }
}
