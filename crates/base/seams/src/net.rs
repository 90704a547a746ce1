//! Connections to other nodes.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::TryFutureExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Error, Uri};

use crate::simulated;

/// A simulated network.
pub trait Network: Send + Sync + 'static {
    /// Connects the calling node to `address`, given as `host:port`.
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Stream>>;

    /// Listens on a port of the calling node and returns the incoming connections.
    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Incoming>>;
}

/// A stream of incoming connections.
pub type Incoming = BoxStream<'static, io::Result<Stream>>;

trait Duplex: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> Duplex for T {}

/// A simulated connection.
pub struct Stream(Pin<Box<dyn Duplex>>);

impl Stream {
    /// Wraps `stream` as a connection.
    pub fn new(stream: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        Self(Box::pin(stream))
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.0.as_mut().poll_read(cx, buf)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.0.as_mut().poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.as_mut().poll_shutdown(cx)
    }
}

impl Connected for Stream {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

/// Connects a channel. See [`Endpoint::connect`].
///
/// # Errors
/// If the connection fails.
pub async fn connect(endpoint: Endpoint) -> Result<Channel, Error> {
    match simulated() {
        Some(network) => endpoint.connect_with_connector(connector(network)).await,
        None => endpoint.connect().await,
    }
}

/// Creates a channel that connects on first use. See [`Endpoint::connect_lazy`].
pub fn connect_lazy(endpoint: Endpoint) -> Channel {
    match simulated() {
        Some(network) => endpoint.connect_with_connector_lazy(connector(network)),
        None => endpoint.connect_lazy(),
    }
}

type Connecting = BoxFuture<'static, io::Result<TokioIo<Stream>>>;

fn connector(
    network: &Arc<dyn Network>,
) -> impl tower::Service<Uri, Response = TokioIo<Stream>, Error = io::Error, Future = Connecting> + Clone + Send + 'static
{
    let network = Arc::clone(network);
    tower::service_fn(move |uri: Uri| {
        let address = uri.authority().map(ToString::to_string).unwrap_or_default();
        Box::pin(network.connect(address).map_ok(TokioIo::new)) as Connecting
    })
}
