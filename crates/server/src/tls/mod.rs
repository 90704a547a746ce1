//! TLS on a node's ports and for its dials.
//!
//! The first byte of a connection shows whether it uses TLS, so one port serves both kinds. Every request carries its
//! connection's [`ConnectionInfo`]. A node that requires TLS still reads plaintext requests: it serves health probes,
//! and tells every other caller what is wrong.

mod report;

use std::sync::Arc;

use drover_config::TlsStage;
use drover_config::node::Config;
use drover_kv::node::Error;
use drover_seams::is_simulated;
use drover_socket::Acceptor;
pub use drover_socket::ConnectionInfo;
use drover_tls::{Certificates, Dialer, Files};

use crate::listen::probed_protocols;

/// The paths that Kubernetes probes, which it does in plaintext.
const PROBES: [&str; 5] =
    ["/healthz", "/readyz", "/readyz/traffic", "/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch"];

/// A node's certificates and stage. The default is plaintext on loopback.
#[derive(Debug, Default)]
pub struct NodeTls {
    pub(crate) certificates: Option<Arc<Certificates>>,
    stage: Option<TlsStage>,
    dialer: Dialer,
    is_exposed: bool,
    /// The gRPC address that peers dial.
    advertised: String,
    pub(crate) acceptor: Arc<Acceptor>,
}

impl NodeTls {
    /// Loads the certificates, if the node has any.
    pub(crate) fn new(config: &Config) -> Result<Arc<Self>, String> {
        let stage = config.tls_stage();
        let loaded = config.tls.certs_dir.as_ref().map(|dir| Certificates::for_node(Files::in_dir(dir, Some("node"))));
        let certificates = loaded.transpose().map_err(|error| format!("{error}; the node has not started"))?;
        Ok(Arc::new(Self {
            dialer: certificates
                .clone()
                .filter(|_| stage != Some(TlsStage::Accept))
                .map(Dialer::new)
                .unwrap_or_default(),
            acceptor: Acceptor::new(certificates.clone(), config.enforces_authentication()),
            certificates,
            stage,
            is_exposed: config.is_exposed() && !is_simulated(),
            advertised: config.advertised_grpc().into(),
        }))
    }

    /// Connects to other nodes.
    pub fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// The host names and IP addresses in the node's certificate.
    pub fn names(&self) -> Vec<String> {
        self.certificates.iter().filter_map(|all| all.summary().certificate).flat_map(|own| own.names).collect()
    }

    /// Refuses a plaintext request for `path` if the node requires TLS.
    pub(crate) fn check_transport(&self, info: &ConnectionInfo, path: &str) -> Result<(), Error> {
        let is_port = |name| probed_protocols(name).next().is_some();
        match PROBES.contains(&path) || path.strip_prefix("/readyz/").is_some_and(is_port) {
            true => Ok(()),
            false => Ok(self.acceptor.check_transport(info, "--certs-dir for drover, https:// for HTTP")?),
        }
    }
}
