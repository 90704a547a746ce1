//! Signatures from earlier releases, which have the released types of the configuration and of errors.

use std::sync::{Arc, OnceLock};

use drover_config::Config;
use drover_front::{Port, ServedKeyspace};
use drover_metrics::Metrics;
use drover_socket::Acceptor;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::{Api, Error, Server};

/// Holds the converted cause of an [`Error`], because [`Error::cluster`] returns a reference.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cause(OnceLock<drover_kv::Error>);

impl PartialEq for Cause {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[doc(hidden)]
impl Error {
    pub fn cluster(&self) -> Option<&drover_kv::Error> {
        self.cause().map(|cause| self.0.released_cause.0.get_or_init(|| cause.clone().into()))
    }
}

#[doc(hidden)]
impl Server {
    pub fn start(
        config: &Config,
        listener: TcpListener,
        port: Port,
        apis: Vec<(Api, ServedKeyspace)>,
        acceptor: Arc<Acceptor>,
        metrics: Arc<Metrics>,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        Self::listen(&config.into(), listener, port, apis, acceptor, metrics, stop)
    }
}
