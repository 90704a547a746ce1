//! Serves one connection, from its handshake until either side closes it.

use std::convert::Infallible;
use std::io::{self, Cursor};
use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::service::Service;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::outbound::{Outbound, Progress};
use super::peer::{PingTimer, is_from_peer};
use super::{GrpcServer, call};
use crate::budget::Pool;
use crate::connections::Slot;

/// The length of the bytes that open every HTTP/2 connection.
const PREFACE_BYTES: usize = 24;
/// Sessions per connection that may wait for request memory. The connection's flow control window is four times a
/// stream's, so their unread data cannot block the requests that they wait for.
const WAITING_SESSIONS: usize = 2;

/// The state that the calls of one connection share.
pub(super) struct Connection {
    pub server: Arc<GrpcServer>,
    pub responses: Arc<Pool>,
    pub progress: Arc<Progress>,
    pub waiting_sessions: Semaphore,
}

/// Classifies a connection by its calls, and starts them.
struct Calls {
    connection: Arc<Connection>,
    slot: Arc<Slot>,
    pings: PingTimer,
}

impl Service<Request<Incoming>> for Calls {
    type Response = Response<Outbound>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let is_peer = is_from_peer(&request);
        if is_peer {
            self.slot.keep();
            self.pings.start();
        }
        let is_admitted = is_peer || self.slot.keep_as_client();
        call::serve(Arc::clone(&self.connection), request, is_admitted).map(Ok).boxed()
    }
}

pub(super) async fn serve(
    server: Arc<GrpcServer>,
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
    slot: Slot,
    stop: CancellationToken,
) {
    let connection = Arc::new(Connection {
        responses: Arc::new(server.budget.connection_responses()),
        progress: Arc::default(),
        waiting_sessions: Semaphore::new(WAITING_SESSIONS),
        server,
    });
    let slot = Arc::new(slot);
    tokio::select! {
        biased;
        () = slot.replaced() => {}
        ended = run(&connection, stream, Arc::clone(&slot), stop) => {
            if let Err(error) = ended {
                tracing::debug!(%error, "a connection failed");
            }
        }
        () = blocks_others(&connection) => {
            tracing::info!("closing the connection of a client that does not read, because memory is exhausted");
            connection.server.metrics.closed("slow_client");
        }
    }
}

async fn run(
    connection: &Arc<Connection>,
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
    slot: Arc<Slot>,
    stop: CancellationToken,
) -> io::Result<()> {
    let server = &connection.server;
    let opened = tokio::time::timeout(server.handshake_timeout, handshake(stream)).await;
    let stream = opened.inspect_err(|_| server.metrics.closed("handshake_timeout"))??;
    let (mut http2, pings, connection) = (server.http2.clone(), PingTimer::default(), Arc::clone(connection));
    http2.timer(pings.clone());
    let service = Calls { connection, slot, pings };
    let mut serving = pin!(http2.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        biased;
        ended = &mut serving => return ended.map_err(io::Error::other),
        () = stop.cancelled() => {}
    }
    serving.as_mut().graceful_shutdown();
    serving.await.map_err(io::Error::other)
}

/// Turns an accepted socket into the stream that HTTP/2 runs on, once the client has begun to speak. Runs in the
/// connection's own task, within its slot and the handshake timeout.
async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
) -> io::Result<impl AsyncRead + AsyncWrite + Unpin + Send + 'static> {
    let (mut reader, writer) = tokio::io::split(stream);
    let mut preface = [0; PREFACE_BYTES];
    reader.read_exact(&mut preface).await?;
    Ok(tokio::io::join(Cursor::new(preface).chain(reader), writer))
}

/// Completes when the client has stopped reading and the node needs the memory of its responses.
async fn blocks_others(connection: &Connection) {
    loop {
        let due = connection.progress.due();
        tokio::time::sleep(connection.server.slow_client_timeout).await;
        if connection.progress.sent() < due && connection.responses.is_exhausted() {
            return;
        }
    }
}
