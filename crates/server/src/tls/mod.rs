//! TLS on a node's ports and for its dials.
//!
//! The first byte of a connection shows whether it uses TLS, so one port serves both kinds. Every request carries its
//! connection's [`ConnectionInfo`]. A node that requires TLS still reads plaintext requests: it serves health probes,
//! and tells every other caller what is wrong.

mod report;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use drover_config::{Config, TlsStage};
use drover_kv::{Error, Reason};
use drover_seams::is_simulated;
use drover_tls::{Certificates, Dialer, Files, HandshakeError, Protocol, Stream, Subject, Throttle};
use tokio::net::TcpStream;

/// The first byte of a TLS handshake. No HTTP request starts with it.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The paths that Kubernetes probes, which it does in plaintext.
const PROBES: [&str; 5] =
    ["/healthz", "/readyz", "/readyz/traffic", "/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch"];

/// The facts about a connection. Each of its requests has them as an `Arc` in its extensions.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ConnectionInfo {
    /// The caller's address. A simulated connection has none.
    pub remote: Option<SocketAddr>,
    /// Whether the connection uses TLS.
    pub is_tls: bool,
    /// The subject of the caller's verified certificate.
    pub subject: Option<Subject>,
    /// Whether this node enforces authentication.
    pub enforces: bool,
}

impl ConnectionInfo {
    /// Whether the caller has a node certificate.
    pub fn is_node(&self) -> bool {
        self.subject == Some(Subject::Node)
    }

    /// Whether the caller connected from a loopback address.
    pub fn is_loopback(&self) -> bool {
        self.remote.is_some_and(|remote| remote.ip().is_loopback())
    }
}

/// A node's certificates and stage. The default is plaintext on loopback.
#[derive(Debug, Default)]
pub struct NodeTls {
    certificates: Option<Arc<Certificates>>,
    stage: Option<TlsStage>,
    dialer: Dialer,
    is_exposed: bool,
    /// The gRPC address that peers dial.
    advertised: String,
    refusals: AtomicU64,
    throttle: Throttle,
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
            certificates,
            stage,
            is_exposed: config.is_exposed() && !is_simulated(),
            advertised: config.advertised_grpc().into(),
            ..Self::default()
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

    /// Waits for the caller's first byte, and performs a handshake if it starts one. Needs a timeout.
    pub(crate) async fn accept(&self, tcp: TcpStream, protocol: Protocol) -> io::Result<(Stream, Arc<ConnectionInfo>)> {
        let remote = tcp.peer_addr().map(|remote| SocketAddr::new(remote.ip().to_canonical(), remote.port()))?;
        let enforces = self.stage == Some(TlsStage::Require);
        let mut info = ConnectionInfo { remote: Some(remote), enforces, ..ConnectionInfo::default() };
        let mut first = [0];
        tcp.peek(&mut first).await?;
        let stream = match (&self.certificates, first) {
            // Boxed, or the task of every connection would keep the space for a handshake.
            (Some(certificates), [HANDSHAKE_RECORD]) => match Box::pin(certificates.accept(tcp, protocol)).await {
                Ok(stream) => {
                    (info.is_tls, info.subject) = (true, stream.subject().cloned());
                    stream
                }
                Err(HandshakeError::Io(error)) => return Err(error),
                Err(error) => {
                    self.record_refusal(&info, &error.to_string());
                    return Err(io::Error::other(error));
                }
            },
            // The plaintext response to a handshake tells the caller the cause.
            _ => tcp.into(),
        };
        Ok((stream, Arc::new(info)))
    }

    /// Refuses a plaintext request for `path` if the node requires TLS.
    pub(crate) fn check_transport(&self, info: &ConnectionInfo, path: &str) -> Result<(), Error> {
        if info.is_tls || !info.enforces || PROBES.contains(&path) {
            return Ok(());
        }
        let cause = "this node requires TLS, but the connection is plaintext";
        self.record_refusal(info, cause);
        let message =
            format!("{cause}; nothing was changed. Connect with TLS (--certs-dir for drover, https:// for HTTP)");
        Err(Error::definite(Reason::FailedPrecondition, message))
    }

    fn record_refusal(&self, info: &ConnectionInfo, cause: &str) {
        self.refusals.fetch_add(1, Ordering::Relaxed);
        let remote = info.remote.map(|remote| remote.ip().to_string()).unwrap_or_default();
        if self.throttle.allows(format!("{remote} {cause}"), Instant::now()) {
            tracing::warn!(%remote, %cause, "refused a connection");
        }
    }
}
