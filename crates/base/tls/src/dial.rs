//! The client's side of a handshake, and gRPC channels over it.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_seams::{is_simulated, net};
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::client::Resumption;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;
use tonic::ConnectError;
use tonic::codegen::http::uri::Authority;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::util::BoxService;

use crate::certificate::server_name;
use crate::certificates::Current;
use crate::{Certificates, HandshakeError, Protocol, Stream, race};

/// What an HTTP/2 client sends first: the preface and an empty `SETTINGS` frame.
const HTTP2_GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Connects to nodes. The default uses plaintext, and its channels use the simulated network in a simulation.
#[derive(Debug, Clone, Default)]
pub struct Dialer {
    certificates: Option<Arc<Certificates>>,
    target: Option<SocketAddr>,
}

impl Dialer {
    /// A dialer that uses TLS and never falls back to plaintext.
    pub fn new(certificates: Arc<Certificates>) -> Self {
        Self { certificates: Some(certificates), target: None }
    }

    /// Whether connections use TLS.
    pub fn is_tls(&self) -> bool {
        self.certificates.is_some()
    }

    /// Returns one dialer for each IP address of `address` (`host:port`), and at least one. Each connects only to its
    /// own, and still verifies the host name. They are for callers that need more than any node that responds.
    ///
    /// # Errors
    /// If the name does not resolve.
    pub async fn resolve(&self, address: &str) -> io::Result<Vec<Self>> {
        if is_simulated() {
            return Ok(vec![self.clone()]);
        }
        let targets = self.targets(address).await?;
        Ok(targets.into_iter().map(|target| Self { target: Some(target), ..self.clone() }).collect())
    }

    /// The IP address of a dialer from [`Dialer::resolve`].
    pub fn target(&self) -> Option<SocketAddr> {
        self.target
    }

    async fn targets(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Some(target) = self.target {
            return Ok(vec![target]);
        }
        let mut seen = BTreeSet::new();
        let targets: Vec<_> = lookup_host(address).await?.filter(|target| seen.insert(*target)).collect();
        if targets.is_empty() { Err(io::Error::other("the name has no address")) } else { Ok(targets) }
    }

    /// Connects to the first IP address of `address` (`host:port`) that responds. The caller must apply a timeout.
    ///
    /// A TLS 1.3 client finishes its handshake before the server has seen its certificate. For gRPC, this therefore
    /// waits for the server's first frame, so that a refusal cannot leave a request with an unknown outcome.
    ///
    /// # Errors
    /// If either side refuses the other, or the connection fails.
    pub fn open<'a>(&'a self, address: &'a str, protocol: Protocol) -> BoxFuture<'a, Result<Stream, HandshakeError>> {
        Box::pin(async move {
            let opened = self.open_any(&self.targets(address).await?, address, protocol).await;
            if let (Err(HandshakeError::Refused(cause)), Some(certificates)) = (&opened, &self.certificates)
                && certificates.dial_failures.allows(format!("{address} {cause}"), Instant::now())
            {
                tracing::warn!(address, %cause, "cannot connect with TLS");
            }
            opened
        })
    }

    async fn open_any(
        &self,
        targets: &[SocketAddr],
        address: &str,
        protocol: Protocol,
    ) -> Result<Stream, HandshakeError> {
        let attempt = |target: SocketAddr| async move {
            let tcp = match targets.len() > 1 && !self.is_tls() && protocol == Protocol::Grpc {
                true => tokio::try_join!(TcpStream::connect(target), greet(target))?.0,
                false => TcpStream::connect(target).await?,
            };
            tcp.set_nodelay(true)?;
            match &self.certificates {
                Some(certificates) => handshake(certificates, tcp, address, protocol).await,
                None => Ok(tcp.into()),
            }
        };
        let attempts = targets.iter().copied().map(attempt).collect();
        race(attempts, |error| matches!(error, HandshakeError::Refused(_))).await
    }

    /// Connects a channel. See [`Endpoint::connect`].
    ///
    /// # Errors
    /// As [`Dialer::open`].
    pub fn connect(&self, endpoint: Endpoint) -> BoxFuture<'static, Result<Channel, tonic::transport::Error>> {
        match self.needs_connector(&endpoint) {
            true => Channel::connect(self.connector(&endpoint), endpoint).boxed(),
            false => net::connect(endpoint).boxed(),
        }
    }

    /// Creates a channel that connects on first use. See [`Endpoint::connect_lazy`].
    pub fn connect_lazy(&self, endpoint: Endpoint) -> Channel {
        match self.needs_connector(&endpoint) {
            true => Channel::new(self.connector(&endpoint), endpoint),
            false => net::connect_lazy(endpoint),
        }
    }

    /// tonic's own connector lacks TLS, and stays with a name's first address that accepts, even if it never responds.
    fn needs_connector(&self, endpoint: &Endpoint) -> bool {
        let is_name = |host: &Authority| host.port().is_some() && host.as_str().parse::<SocketAddr>().is_err();
        self.is_tls() || (!is_simulated() && endpoint.uri().authority().is_some_and(is_name))
    }

    /// Applies the timeout itself, because tonic's would not be a [`ConnectError`], the proof that nothing was sent.
    fn connector(&self, endpoint: &Endpoint) -> BoxService<Uri, TokioIo<Stream>, ConnectError> {
        let dialer = self.clone();
        let timeout = endpoint.get_connect_timeout().unwrap_or(Duration::MAX);
        BoxService::new(tower::service_fn(move |uri: Uri| {
            let dialer = dialer.clone();
            let address = uri.authority().map(ToString::to_string).unwrap_or_default();
            async move {
                let opened = tokio::time::timeout(timeout, dialer.open(&address, Protocol::Grpc)).await;
                let opened = opened.unwrap_or_else(|elapsed| Err(io::Error::from(elapsed).into()));
                opened.map(TokioIo::new).map_err(|error| ConnectError(error.into()))
            }
        }))
    }
}

/// Waits until a plaintext HTTP/2 server responds, since the kernel also accepts connections for a frozen process. This
/// takes a separate connection, because the caller's must start with its own greeting.
async fn greet(target: SocketAddr) -> io::Result<()> {
    let mut tcp = TcpStream::connect(target).await?;
    tcp.write_all(HTTP2_GREETING).await?;
    let closed = |_| io::Error::other("the connection closed without a response; check that this is the gRPC port");
    tcp.read_u8().await.map(drop).map_err(closed)
}

async fn handshake(
    certificates: &Arc<Certificates>,
    tcp: TcpStream,
    address: &str,
    protocol: Protocol,
) -> Result<Stream, HandshakeError> {
    let invalid = || HandshakeError::Refused(format!("no certificate can name the host of {address}"));
    let name = server_name(address).ok_or_else(invalid)?;
    let Current { trust, identity, .. } = certificates.current();
    let builder = ClientConfig::builder_with_provider(Arc::clone(&trust.provider))
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(trust.clone());
    let mut config = match &identity {
        Some(identity) => builder.with_client_cert_resolver(identity.resolver()),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = protocol.alpn();
    config.resumption = Resumption::disabled();
    let explain = |error: io::Error| match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
            io::Error::new(error.kind(), "the connection closed during the TLS handshake").into()
        }
        _ => HandshakeError::explain(error, "node", identity.as_ref().map(|own| own.validity())),
    };
    let mut tls = TlsConnector::from(Arc::new(config)).connect(name, tcp).await.map_err(explain)?;
    if protocol == Protocol::Grpc {
        tls.fill_buf().await.map_err(explain)?;
    }
    Ok(Stream::secured(tls.into(), trust, certificates))
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[tokio::test]
    async fn a_dial_passes_dead_and_silent_addresses() {
        let dead = TcpSocket::new_v4().unwrap();
        dead.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let live = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let targets = [dead.local_addr(), silent.local_addr(), live.local_addr()].map(Result::unwrap);
        tokio::spawn(async move {
            let mut open = Vec::new();
            while let Ok((mut tcp, _)) = live.accept().await {
                tcp.write_u8(7).await.unwrap();
                open.push(tcp);
            }
        });
        let dialer = Dialer::default();
        let read = async { dialer.open_any(&targets, "name:1", Protocol::Grpc).await.unwrap().read_u8().await };
        assert_eq!(tokio::time::timeout(Duration::from_secs(60), read).await.unwrap().unwrap(), 7);
        assert!(dialer.open_any(&[targets[0]; 2], "name:1", Protocol::Grpc).await.is_err());
    }
}
