//! Runs hyper's servers on one connection.

use std::io::{self, Cursor};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use drover_config::Server;
use drover_transport::MAX_PENDING_RESETS;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio_util::sync::CancellationToken;

use crate::socket::advertise::Advertiser;
use crate::socket::authority::AnyAuthority;
use crate::socket::burst::{MAX_ROUND_FRAMES, Round, round_frames};
use crate::socket::calls::{Call, Calls};
use crate::socket::cork::Cork;
use crate::socket::streams::StreamLimits;
use crate::socket::{Flow, Outbound, ReadAhead};

/// The bytes that open every HTTP/2 connection.
pub(super) const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Limits the request line and headers of an HTTP/1 request, which are not charged to the memory budget.
const HTTP1_BUFFER_BYTES: usize = 64 << 10;

/// A socket, after any TLS handshake.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Duplex for T {}

/// Responds to the requests of one connection.
pub trait Service: Send + 'static {
    /// Starts a request. The future is dropped if the client cancels it.
    fn call(&self, request: Request<Incoming>) -> BoxFuture<'static, Response<Outbound>>;

    /// The flow of the connection's bodies. An HTTP/2 connection needs it to outlast a burst of small frames.
    fn flow(&self) -> Option<Arc<Flow>> {
        None
    }
}

struct Adapter {
    service: Box<dyn Service>,
    calls: Calls,
}

impl hyper::service::Service<Request<Incoming>> for Adapter {
    type Response = Response<Outbound>;
    type Error = !;
    type Future = Call<Self::Response>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        self.calls.track(self.service.call(request))
    }
}

/// The `[server]` settings, as connections use them.
pub struct HttpSettings {
    /// The HTTP/2 server's settings. It sends no pings, and accepts any number.
    pub http2: http2::Builder<TokioExecutor>,
    /// The time that a client has to start speaking HTTP.
    pub handshake_timeout: Duration,
    /// Whether responses are read ahead into the memory pool for requests, as S3's downloads are. A slow reader is then
    /// disconnected if either pool is exhausted.
    pub reads_ahead: bool,
    /// The value of `server.slow_client_timeout_ms`.
    pub slow_client_timeout: Duration,
    pub(super) stream_window_bytes: usize,
    pub(super) streams: StreamLimits,
    pub(super) round_frames: usize,
}

impl HttpSettings {
    /// Reads the settings. The port chooses the `stream_window`, because peers need a larger one than clients.
    pub fn of(server: &Server, stream_window: u32) -> Self {
        let window = u32::try_from(server.http2_connection_window_bytes.0).unwrap_or(u32::MAX);
        let window = window.max(stream_window.saturating_mul(4));
        let streams = StreamLimits::of(server);
        let mut http2 = http2::Builder::new(TokioExecutor::new());
        http2
            .initial_stream_window_size(stream_window)
            .initial_connection_window_size(window)
            .max_concurrent_streams(streams.ceiling)
            // A cancelled request takes two frames, so no round reaches this.
            .max_pending_accept_reset_streams(MAX_PENDING_RESETS.max(MAX_ROUND_FRAMES))
            // No limit, because `h2` also counts data that was still in flight when its request was refused.
            .max_local_error_reset_streams(None);
        Self {
            http2,
            handshake_timeout: server.handshake_timeout,
            reads_ahead: false,
            slow_client_timeout: server.slow_client_timeout,
            stream_window_bytes: stream_window as usize,
            streams,
            round_frames: round_frames(window),
        }
    }
}

/// The protocol of a connection.
pub enum Version {
    /// HTTP/1.0 or 1.1. An idle connection stays open, because closing it would race with the client's next write.
    Http1,
    /// The same, with the names of response headers in lower case.
    Http1LowerCase,
    /// HTTP/2.
    Http2(http2::Builder<TokioExecutor>),
}

/// Waits until the client's first bytes show whether it speaks HTTP/2. The returned stream still yields them.
///
/// # Errors
/// If the connection fails or ends before that.
pub async fn sniff_http2(stream: impl Duplex) -> io::Result<(Box<dyn Duplex>, bool)> {
    let (mut reader, writer) = tokio::io::split(stream);
    let mut start = Vec::with_capacity(PREFACE.len());
    while start.len() < PREFACE.len() && PREFACE.starts_with(&start) {
        if reader.read_buf(&mut start).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let is_http2 = start.starts_with(PREFACE);
    Ok((Box::new(tokio::io::join(Cursor::new(start).chain(reader), writer)), is_http2))
}

/// Serves a connection until either side closes it. After `stop` it only finishes the requests in flight.
pub fn serve_http(
    stream: Box<dyn Duplex>,
    version: Version,
    service: Box<dyn Service>,
    stop: CancellationToken,
) -> BoxFuture<'static, io::Result<()>> {
    let calls = Calls::default();
    let service = Adapter { service, calls: calls.clone() };
    match version {
        Version::Http1 | Version::Http1LowerCase => {
            let stream = ReadAhead::for_http(stream);
            let cork = Cork::new(stream.clone());
            let mut http1 = http1::Builder::new();
            let io = TokioIo::new(cork.clone());
            http1.max_buf_size(HTTP1_BUFFER_BYTES).title_case_headers(matches!(version, Version::Http1));
            let mut connection =
                drive(cork, http1.serve_connection(io, service), http1::Connection::graceful_shutdown, stop).boxed();
            async move { stream.supervise(Pin::new(&mut connection)).await.unwrap_or(Ok(())) }.boxed()
        }
        Version::Http2(http2) => {
            let cork = Cork::new(stream);
            let flow = service.service.flow();
            let round = Round::default();
            let reader = AnyAuthority::new(cork.clone(), flow.is_some().then(|| round.clone()));
            let writer = Advertiser::new(cork.clone(), flow.as_ref().map(|flow| Arc::clone(&flow.streams().limit)));
            let io = TokioIo::new(tokio::io::join(reader, writer));
            let mut connection =
                drive(cork, http2.serve_connection(io, service), http2::Connection::graceful_shutdown, stop).boxed();
            if let Some(flow) = flow {
                connection = round.repeat(flow, connection).boxed();
            }
            calls.run_last(connection).boxed()
        }
    }
}

async fn drive<C: Future<Output = hyper::Result<()>>>(
    cork: Cork<impl Duplex>,
    connection: C,
    shut_down: fn(Pin<&mut C>),
    stop: CancellationToken,
) -> io::Result<()> {
    let mut connection = pin!(connection);
    tokio::select! {
        biased;
        ended = cork.drive(connection.as_mut()) => return ended?.map_err(io::Error::other),
        () = stop.cancelled() => {}
    }
    shut_down(connection.as_mut());
    cork.drive(connection).await?.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn sniffing_loses_no_byte_and_does_not_wait_for_more_than_a_short_request() {
        for (sent, expect) in [(&PREFACE[..], true), (b"POST / HTTP/1.0\r\n\r\n", false)] {
            let (near, mut far) = duplex(1);
            let mut read = vec![0; sent.len()];
            let sniffing = async {
                let (mut stream, is_http2) = sniff_http2(near).await?;
                stream.read_exact(&mut read).await.map(|_| is_http2)
            };
            assert_eq!(tokio::try_join!(sniffing, far.write_all(sent)).unwrap().0, expect);
            assert_eq!(read, sent);
        }
    }
}
