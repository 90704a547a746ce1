//! The server's side of TLS. The first byte of a connection shows whether it uses TLS, so one port serves both kinds.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use drover_front::Credentials;
use drover_front::audit::LocalEvents;
use drover_tls::{Certificates, HandshakeError, Protocol, Stream, Subject, Throttle};
use drover_types::{Error, Reason};
use tokio::net::TcpStream;

/// The first byte of a TLS handshake. No HTTP request starts with it.
const HANDSHAKE_RECORD: u8 = 0x16;

/// A connection's remote address and TLS identity.
#[derive(Debug, Clone, Default)]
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
    /// The caller's credentials, before any token.
    pub fn credentials(&self) -> Credentials<'_> {
        match self.is_tls {
            true => Credentials::tls(self.remote, self.subject.as_ref()),
            false => Credentials::plaintext(self.remote),
        }
    }

    /// Whether the caller has a node certificate.
    pub fn is_node(&self) -> bool {
        self.subject == Some(Subject::Node)
    }

    /// Whether the caller connected from a loopback address.
    pub fn is_loopback(&self) -> bool {
        self.remote.is_some_and(|remote| remote.ip().is_loopback())
    }
}

/// Performs the handshakes of all ports of a node. The default accepts only plaintext.
#[derive(Debug, Default)]
pub struct Acceptor {
    certificates: Option<Arc<Certificates>>,
    enforces: bool,
    refusals: AtomicU64,
    throttle: Throttle,
    events: OnceLock<Arc<LocalEvents>>,
}

impl Acceptor {
    /// Creates the acceptor of a node, which requires TLS if it `enforces` authentication.
    pub fn new(certificates: Option<Arc<Certificates>>, enforces: bool) -> Arc<Self> {
        Arc::new(Self { certificates, enforces, ..Self::default() })
    }

    /// Audits each later refusal as a failed login.
    pub fn audit_in(&self, events: Arc<LocalEvents>) {
        self.events.get_or_init(|| events);
    }

    /// The number of refused handshakes and plaintext requests.
    pub fn refusals(&self) -> u64 {
        self.refusals.load(Ordering::Relaxed)
    }

    /// Waits for the client's first byte, and performs a TLS handshake if that starts one. The caller must apply a
    /// timeout.
    pub async fn accept(&self, tcp: TcpStream, protocol: Protocol) -> io::Result<(Stream, Arc<ConnectionInfo>)> {
        let remote = tcp.peer_addr().map(|remote| SocketAddr::new(remote.ip().to_canonical(), remote.port()))?;
        let mut info = ConnectionInfo { remote: Some(remote), enforces: self.enforces, ..ConnectionInfo::default() };
        let mut first = [0];
        tcp.peek(&mut first).await?;
        let stream = match (&self.certificates, first) {
            // Boxed, or the task of every connection would keep the space for a handshake.
            (Some(certificates), [HANDSHAKE_RECORD]) => {
                match Box::pin(certificates.accept_or_identify(tcp, protocol)).await {
                    Ok(stream) => {
                        info.is_tls = true;
                        info.subject = stream.subject().cloned();
                        stream
                    }
                    Err((HandshakeError::Io(error), _)) => return Err(error),
                    Err((error, claimed)) => {
                        self.record_refusal(&info, claimed.as_ref().map_or("", Subject::name), &error.to_string());
                        return Err(io::Error::other(error));
                    }
                }
            }
            // A node without certificates answers a TLS handshake in plaintext, from which the client can tell what is
            // wrong.
            _ => tcp.into(),
        };
        Ok((stream, Arc::new(info)))
    }

    /// Refuses a plaintext request if the node requires TLS. `how` tells the port's clients how to turn it on.
    pub fn check_transport(&self, info: &ConnectionInfo, how: &str) -> Result<(), Error> {
        if info.is_tls || !info.enforces {
            return Ok(());
        }
        let cause = "this node requires TLS, but the connection is plaintext";
        self.record_refusal(info, "", cause);
        Err(Error::definite(
            Reason::FailedPrecondition,
            format!("{cause}; nothing was changed. Connect with TLS ({how})"),
        ))
    }

    fn record_refusal(&self, info: &ConnectionInfo, claimed: &str, cause: &str) {
        self.refusals.fetch_add(1, Ordering::Relaxed);
        if let Some(events) = self.events.get() {
            events.failed_login("tls", info.remote, claimed, cause);
        }
        let remote = info.remote.map(|remote| remote.ip().to_string()).unwrap_or_default();
        if self.throttle.allows(format!("{remote} {cause}"), Instant::now()) {
            tracing::warn!(%remote, %cause, "refused a connection");
        }
    }
}
