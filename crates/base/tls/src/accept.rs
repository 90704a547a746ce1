//! The server's side of a handshake.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use rustls::version::{TLS12, TLS13};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::certificates::Current;
use crate::public::Selector;
use crate::trust::ClientVerifier;
use crate::{Certificates, HandshakeError, Protocol, Stream, Subject};

/// How long a refused client has to read the alert.
const LINGER: Duration = Duration::from_secs(1);

impl Certificates {
    /// Refuses TLS 1.2 in every later [`Certificates::accept`].
    pub fn require_tls13(&self) {
        self.requires_tls13.store(true, Ordering::Relaxed);
    }

    /// Performs a handshake, in which a client certificate is optional. The caller must apply a timeout. For gRPC, it
    /// must then write first; see [`Dialer::open`](crate::Dialer::open).
    ///
    /// # Errors
    /// If either side refuses the other, or the connection fails.
    pub async fn accept(self: &Arc<Self>, tcp: TcpStream, protocol: Protocol) -> Result<Stream, HandshakeError> {
        self.accept_or_identify(tcp, protocol).await.map_err(|(error, _)| error)
    }

    /// Like [`Certificates::accept`], but an error also has the subject of a refused certificate. That is only a claim.
    pub async fn accept_or_identify(
        self: &Arc<Self>,
        tcp: TcpStream,
        protocol: Protocol,
    ) -> Result<Stream, (HandshakeError, Option<Subject>)> {
        let Current { trust, identity, public, .. } = self.current();
        let Some(identity) = identity else {
            return Err((HandshakeError::Refused("a server needs a certificate".to_owned()), None));
        };
        let verifier = ClientVerifier::new(&trust);
        let versions: &[_] = if self.requires_tls13.load(Ordering::Relaxed) { &[&TLS13] } else { &[&TLS13, &TLS12] };
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&trust.provider))
            .with_protocol_versions(versions)
            .expect("ring supports both versions")
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(Arc::new(Selector { own: Arc::clone(&identity), public }));
        config.alpn_protocols = protocol.alpn();
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        match TlsAcceptor::from(Arc::new(config)).accept(tcp).into_fallible().await {
            Ok(tls) => Ok(Stream::secured(tls.into(), trust, self)),
            Err((error, mut tcp)) => {
                // Closing with unread data resets the connection, which would hide the alert.
                let linger = async {
                    tcp.shutdown().await?;
                    tokio::io::copy(&mut tcp, &mut tokio::io::sink()).await
                };
                let _ = tokio::time::timeout(LINGER, linger).await;
                let error = HandshakeError::explain(error, "client", Some(identity.validity()));
                Err((error, verifier.refused.get().cloned()))
            }
        }
    }
}
