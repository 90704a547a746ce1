//! Serves one connection, from its handshake until either side closes it.

use std::convert::Infallible;
use std::io::{self, Cursor};
use std::pin::pin;
use std::sync::Arc;

use drover_front::Memory;
use drover_seams::net;
use drover_tls::Protocol;
use drover_wire::error_to_status;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::service::Service;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::cork::Cork;
use super::outbound::{Outbound, Progress};
use super::peer::{PingTimer, is_from_peer};
use super::{GrpcServer, call};
use crate::tls::{ConnectionInfo, NodeTls};

/// The length of the bytes that open every HTTP/2 connection.
const PREFACE_BYTES: usize = 24;
/// Sessions per connection that may wait for request memory. The connection's flow control window is four times a
/// stream's, so their unread data cannot block the requests that they wait for.
const WAITING_SESSIONS: usize = 2;

/// A socket's place on the port. Tasks that can outlive the socket keep only a [`Connection`].
pub(super) type Slot = drover_front::Connection;

/// An accepted connection.
pub(super) enum Socket {
    Tcp(TcpStream),
    Simulated(net::Stream),
}

trait Duplex: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Duplex for T {}

/// The state that the calls of one connection share.
pub(super) struct Connection {
    pub server: Arc<GrpcServer>,
    pub memory: Memory,
    pub progress: Arc<Progress>,
    pub waiting_sessions: Semaphore,
}

/// Classifies a connection by its calls, and starts them.
struct Calls {
    connection: Arc<Connection>,
    slot: Arc<Slot>,
    pings: PingTimer,
    info: Arc<ConnectionInfo>,
}

impl Service<Request<Incoming>> for Calls {
    type Response = Response<Outbound>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        if let Err(error) = self.connection.server.tls.check_transport(&self.info, request.uri().path()) {
            return std::future::ready(Ok(error_to_status(&error).into_http())).boxed();
        }
        request.extensions_mut().insert(Arc::clone(&self.info));
        if is_from_peer(&request) {
            self.slot.keep_as_peer();
            self.pings.start();
        }
        call::serve(Arc::clone(&self.connection), request, Arc::clone(&self.slot)).map(Ok).boxed()
    }
}

pub(super) async fn serve(server: Arc<GrpcServer>, socket: Socket, slot: Slot, stop: CancellationToken) {
    let connection = Arc::new(Connection {
        memory: slot.memory().clone(),
        progress: Arc::default(),
        waiting_sessions: Semaphore::new(WAITING_SESSIONS),
        server,
    });
    let slot = Arc::new(slot);
    tokio::select! {
        biased;
        () = slot.replaced() => {}
        ended = run(&connection, socket, Arc::clone(&slot), stop) => {
            if let Err(error) = ended {
                tracing::debug!(%error, "a connection failed");
            }
        }
        () = blocks_others(&connection) => {
            tracing::info!("closing the connection of a client that does not read, because memory is exhausted");
            slot.record_close("slow_client");
        }
    }
}

async fn run(connection: &Arc<Connection>, socket: Socket, slot: Arc<Slot>, stop: CancellationToken) -> io::Result<()> {
    let server = &connection.server;
    let opened = tokio::time::timeout(server.handshake_timeout, handshake(&server.tls, socket)).await;
    let (stream, info) = opened.inspect_err(|_| slot.record_close("handshake_timeout"))??;
    let _counted = (!info.is_tls).then(|| server.front.metrics().tls.plaintext());
    let (mut http2, pings, connection) = (server.http2.clone(), PingTimer::default(), Arc::clone(connection));
    http2.timer(pings.clone());
    let service = Calls { connection, slot, pings, info };
    let cork = Cork::new(stream);
    let mut serving = pin!(http2.serve_connection(TokioIo::new(cork.clone()), service));
    tokio::select! {
        biased;
        ended = cork.drive(serving.as_mut()) => return ended?.map_err(io::Error::other),
        () = stop.cancelled() => {}
    }
    serving.as_mut().graceful_shutdown();
    cork.drive(serving).await?.map_err(io::Error::other)
}

/// Turns an accepted socket into the stream that HTTP/2 runs on, once the client has begun to speak. Runs in the
/// connection's own task, within its slot and the handshake timeout.
async fn handshake(tls: &NodeTls, socket: Socket) -> io::Result<(Box<dyn Duplex>, Arc<ConnectionInfo>)> {
    match socket {
        Socket::Simulated(stream) => Ok((after_preface(stream).await?, Arc::default())),
        Socket::Tcp(tcp) => match tls.accept(tcp, Protocol::Grpc).await? {
            // The client waits for the first frame, which shows that its certificate was accepted.
            (stream, info) if info.is_tls => Ok((Box::new(stream), info)),
            (stream, info) => Ok((after_preface(stream).await?, info)),
        },
    }
}

async fn after_preface(stream: impl Duplex) -> io::Result<Box<dyn Duplex>> {
    let (mut reader, writer) = tokio::io::split(stream);
    let mut preface = [0; PREFACE_BYTES];
    reader.read_exact(&mut preface).await?;
    Ok(Box::new(tokio::io::join(Cursor::new(preface).chain(reader), writer)))
}

/// Completes when the client has stopped reading and the node needs the memory of its responses.
async fn blocks_others(connection: &Connection) {
    loop {
        let due = connection.progress.due();
        tokio::time::sleep(connection.server.slow_client_timeout).await;
        if connection.progress.sent() < due && connection.memory.are_responses_exhausted() {
            return;
        }
    }
}
