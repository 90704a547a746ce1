//! The client's side of a handshake, and gRPC channels over it.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_seams::net;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::client::Resumption;
use tokio::io::AsyncBufReadExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::ConnectError;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::util::BoxService;

use crate::certificate::server_name;
use crate::certificates::Current;
use crate::{Certificates, HandshakeError, Protocol, Stream};

/// Connects to nodes. The default uses plaintext, and its channels use the simulated network in a simulation.
#[derive(Debug, Clone, Default)]
pub struct Dialer(Option<Arc<Certificates>>);

impl Dialer {
    /// A dialer that uses TLS and never falls back to plaintext.
    pub fn new(certificates: Arc<Certificates>) -> Self {
        Self(Some(certificates))
    }

    /// Whether connections use TLS.
    pub fn is_tls(&self) -> bool {
        self.0.is_some()
    }

    /// Connects to `address` (`host:port`). The caller must apply a timeout.
    ///
    /// A TLS 1.3 client finishes its handshake before the server has seen its certificate. For gRPC, this therefore
    /// waits for the server's first frame, so that a refusal cannot leave a request with an unknown outcome.
    ///
    /// # Errors
    /// If either side refuses the other, or the connection fails.
    pub fn open<'a>(&'a self, address: &'a str, protocol: Protocol) -> BoxFuture<'a, Result<Stream, HandshakeError>> {
        Box::pin(async move {
            let tcp = TcpStream::connect(address).await?;
            tcp.set_nodelay(true)?;
            let Some(certificates) = &self.0 else { return Ok(tcp.into()) };
            let secured = handshake(certificates, tcp, address, protocol).await;
            if let Err(HandshakeError::Refused(cause)) = &secured
                && certificates.dial_failures.allows(format!("{address} {cause}"), Instant::now())
            {
                tracing::warn!(address, %cause, "cannot connect with TLS");
            }
            secured
        })
    }

    /// Connects a channel. See [`Endpoint::connect`].
    ///
    /// # Errors
    /// As [`Dialer::open`].
    pub fn connect(&self, endpoint: Endpoint) -> BoxFuture<'static, Result<Channel, tonic::transport::Error>> {
        match self.is_tls() {
            true => Channel::connect(self.connector(&endpoint), endpoint).boxed(),
            false => net::connect(endpoint).boxed(),
        }
    }

    /// Creates a channel that connects on first use. See [`Endpoint::connect_lazy`].
    pub fn connect_lazy(&self, endpoint: Endpoint) -> Channel {
        if self.is_tls() { Channel::new(self.connector(&endpoint), endpoint) } else { net::connect_lazy(endpoint) }
    }

    /// Applies the timeout itself, because tonic's would not be a [`ConnectError`], the proof that nothing was sent.
    fn connector(&self, endpoint: &Endpoint) -> BoxService<Uri, TokioIo<Stream>, ConnectError> {
        let (dialer, timeout) = (self.clone(), endpoint.get_connect_timeout().unwrap_or(Duration::MAX));
        BoxService::new(tower::service_fn(move |uri: Uri| {
            let (dialer, address) = (dialer.clone(), uri.authority().map(ToString::to_string).unwrap_or_default());
            async move {
                let opened = tokio::time::timeout(timeout, dialer.open(&address, Protocol::Grpc)).await;
                let opened = opened.unwrap_or_else(|elapsed| Err(io::Error::from(elapsed).into()));
                opened.map(TokioIo::new).map_err(|error| ConnectError(error.into()))
            }
        }))
    }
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
