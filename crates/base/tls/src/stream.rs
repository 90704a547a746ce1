//! A connection that lasts only as long as the other side's certificate is valid.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::SystemTime;

use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_rustls::TlsStream;

use crate::certificates::unix_time;
use crate::error::fault;
use crate::trust::{Side, Trust};
use crate::{Certificate, Certificates, Subject};

/// What runs over a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/2.
    Grpc,
    /// HTTP/1.
    Http,
    /// HTTP/2 or HTTP/1.
    AnyHttp,
    /// Redis's protocol, which has no ALPN name.
    Resp,
}

impl Protocol {
    pub(crate) fn alpn(self) -> Vec<Vec<u8>> {
        match self {
            Self::Grpc => vec![b"h2".to_vec()],
            Self::Http => vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()],
            Self::AnyHttp => [Self::Grpc.alpn(), Self::Http.alpn()].concat(),
            Self::Resp => Vec::new(),
        }
    }
}

/// A TCP connection, with or without TLS.
pub struct Stream(Inner);

enum Inner {
    Plain(TcpStream),
    Tls(Box<Secured>),
    Closed(String),
}

struct Secured {
    io: TlsStream<TcpStream>,
    subject: Option<Subject>,
    /// Receives the fault of the other side's certificate. Polling it takes no lock.
    invalid: Option<oneshot::Receiver<String>>,
    /// Keeps the polling alive.
    _certificates: Arc<Certificates>,
}

/// The certificate at the other side of an open stream.
pub(crate) struct Peer {
    side: Side,
    chain: Vec<CertificateDer<'static>>,
    /// The chain needs no verification while these CAs and lists are current and `expires` has not passed.
    verified_by: Arc<Trust>,
    expires: SystemTime,
    close: oneshot::Sender<String>,
}

impl Peer {
    /// Closes the stream unless its certificate is still valid. Returns `None` for a closed stream.
    pub fn keep_if_valid(self, trust: &Arc<Trust>, now: SystemTime) -> Option<Self> {
        if self.close.is_closed() {
            return None;
        }
        if Arc::ptr_eq(trust, &self.verified_by) && now <= self.expires {
            return Some(self);
        }
        if let Err(error) = trust.verify(self.side, &self.chain[0], &self.chain[1..], unix_time(now)) {
            // The stream may have closed meanwhile.
            let _ = self.close.send(fault(&error));
            return None;
        }
        // An expired intermediate that the verification did not need must not cause one in every poll.
        let pending = expiries(&self.chain).filter(|expiry| unix_time(*expiry) >= unix_time(now));
        Some(Self { verified_by: Arc::clone(trust), expires: pending.min().unwrap_or(now), ..self })
    }
}

/// A certificate that cannot be parsed counts as expiring now, so that the next poll verifies the chain.
fn expiries(chain: &[CertificateDer<'_>]) -> impl Iterator<Item = SystemTime> {
    chain.iter().map(|der| Certificate::parse(der).map_or_else(|_| SystemTime::now(), |one| one.validity.not_after))
}

trait Duplex: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Duplex for T {}

impl Stream {
    /// Wraps a connection whose other side `verified_by` has accepted.
    pub(crate) fn secured(io: TlsStream<TcpStream>, verified_by: Arc<Trust>, certificates: &Arc<Certificates>) -> Self {
        let side = if matches!(io, TlsStream::Client(_)) { Side::Server } else { Side::Client };
        let chain = io.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let subject = chain.first().and_then(|leaf| Certificate::parse(leaf).ok()?.subject.ok());
        let expires = expiries(&chain).min();
        let invalid = expires.map(|expires| {
            let (close, invalid) = oneshot::channel();
            certificates.peers.lock().push(Peer { side, chain, verified_by, expires, close });
            invalid
        });
        Self(Inner::Tls(Box::new(Secured { io, subject, invalid, _certificates: Arc::clone(certificates) })))
    }

    /// The subject of the other side's verified certificate.
    pub fn subject(&self) -> Option<&Subject> {
        match &self.0 {
            Inner::Tls(secured) => secured.subject.as_ref(),
            Inner::Plain(_) | Inner::Closed(_) => None,
        }
    }

    /// Whether a handshake selected HTTP/2.
    pub fn is_http2(&self) -> bool {
        matches!(&self.0, Inner::Tls(secured) if secured.io.get_ref().1.alpn_protocol() == Some(b"h2"))
    }

    /// The TCP connection, unless an invalid certificate has closed it. What TLS has buffered is dropped.
    pub fn into_tcp(self) -> Option<TcpStream> {
        match self.0 {
            Inner::Plain(tcp) => Some(tcp),
            Inner::Tls(secured) => Some(match secured.io {
                TlsStream::Client(io) => io.into_inner().0,
                TlsStream::Server(io) => io.into_inner().0,
            }),
            Inner::Closed(_) => None,
        }
    }

    fn io(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut dyn Duplex>> {
        if let Inner::Tls(secured) = &mut self.0
            && let Some(invalid) = &mut secured.invalid
            && let Poll::Ready(fault) = Pin::new(invalid).poll(cx)
        {
            self.0 = Inner::Closed(fault.unwrap_or_else(|_| "can no longer be verified".to_owned()));
        }
        let io: &mut dyn Duplex = match &mut self.0 {
            Inner::Plain(tcp) => tcp,
            Inner::Tls(secured) => &mut secured.io,
            Inner::Closed(fault) => {
                let message = format!("the other side's certificate {fault}");
                return Err(io::Error::new(io::ErrorKind::ConnectionAborted, message));
            }
        };
        Ok(Pin::new(io))
    }
}

impl From<TcpStream> for Stream {
    fn from(tcp: TcpStream) -> Self {
        Self(Inner::Plain(tcp))
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().io(cx)?.poll_read(cx, buf).map_err(|error| match error.kind() {
            // rustls reports a killed process with a link to its manual.
            io::ErrorKind::UnexpectedEof => io::ErrorKind::ConnectionReset.into(),
            _ => error,
        })
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().io(cx)?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().io(cx)?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().io(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().io(cx)?.poll_shutdown(cx)
    }
}
