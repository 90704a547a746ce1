//! Signatures from earlier releases, which take the released types of the configuration.

use std::sync::Arc;

use drover_config::Config;
use drover_front::{Port, ServedKeyspace};
use drover_metrics::Metrics;
use drover_socket::Acceptor;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::{Host, Server};

#[doc(hidden)]
impl Server {
    pub fn start(
        config: &Config,
        listener: TcpListener,
        port: Port,
        acceptor: Arc<Acceptor>,
        metrics: Arc<Metrics>,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        Self::listen(&config.into(), listener, port, acceptor, metrics, stop)
    }

    pub fn open(&self, config: &Config, keyspace: ServedKeyspace, host: Box<dyn Host>) {
        self.serve(&config.into(), keyspace, host);
    }
}
