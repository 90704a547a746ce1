//! Serves one connection, from its handshake until either side closes it.

use std::io;
use std::pin::pin;
use std::sync::Arc;

use drover_front::pause;
use drover_kit::socket::{Duplex, Flow, Inbound, Outbound, Service, Version, serve_http, sniff_http2};
use drover_seams::net;
use drover_tls::Protocol;
use drover_wire::error_to_status;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::{Request, Response};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use super::inbound::RequestBody;
use super::peer::{PingTimer, is_from_peer, is_internal};
use super::{GrpcServer, call};
use crate::tls::{ConnectionInfo, NodeTls};

/// A socket's place on the port. Tasks that can outlive the socket keep only a [`Connection`].
pub(super) type Slot = drover_front::Connection;

/// An accepted connection.
pub(super) enum Socket {
    Tcp(TcpStream),
    Simulated(net::Stream),
}

/// The state that the calls of one connection share.
pub(super) struct Connection {
    pub server: Arc<GrpcServer>,
    pub flow: Arc<Flow>,
}

/// Classifies a connection by its calls, and starts them.
struct Calls {
    connection: Arc<Connection>,
    slot: Arc<Slot>,
    pings: PingTimer,
    info: Arc<ConnectionInfo>,
}

impl Service for Calls {
    fn call(&self, mut request: Request<Incoming>) -> BoxFuture<'static, Response<Outbound>> {
        if let Err(error) = self.connection.server.tls.check_transport(&self.info, request.uri().path()) {
            return std::future::ready(error_to_status(&error).into_http()).boxed();
        }
        // A new session is read only after the node has caught up, when the calls from the pause would look fresh.
        if request.uri().path() == "/drover.v1.Kv/Session"
            && let Err(error) = pause::check()
        {
            return std::future::ready(error_to_status(&error).into_http()).boxed();
        }
        request.extensions_mut().insert(Arc::clone(&self.info));
        let is_peer = is_from_peer(&request);
        if is_peer {
            self.slot.keep_as_peer();
            self.pings.start();
        }
        let flow = &self.connection.flow;
        let request = match is_internal(&request) {
            true => request.map(RequestBody::Internal),
            false => request.map(|body| RequestBody::Client(Inbound::new(Arc::clone(flow), body))),
        };
        let response = call::serve(Arc::clone(&self.connection), request, Arc::clone(&self.slot));
        if is_peer {
            // Clients that hold all shared streams must not make a peer's call fail.
            return response.boxed();
        }
        flow.streams().admit(response, |error| error_to_status(&error).into_http())
    }

    fn flow(&self) -> Option<Arc<Flow>> {
        Some(Arc::clone(&self.connection.flow))
    }
}

pub(super) async fn serve(server: Arc<GrpcServer>, socket: Socket, slot: Slot, stop: CancellationToken) {
    let connection = Arc::new(Connection { flow: Flow::new(&slot, &server.http), server });
    let slot = Arc::new(slot);
    connection.flow.supervise(&slot, pin!(run(&connection, socket, Arc::clone(&slot), stop))).await;
}

async fn run(connection: &Arc<Connection>, socket: Socket, slot: Arc<Slot>, stop: CancellationToken) -> io::Result<()> {
    let server = &connection.server;
    let opened = tokio::time::timeout(server.http.handshake_timeout, handshake(&server.tls, socket)).await;
    let (stream, info) = opened.inspect_err(|_| slot.record_close("handshake_timeout"))??;
    let _counted = (!info.is_tls).then(|| server.front.metrics().tls.plaintext());
    let mut http2 = server.http.http2.clone();
    let pings = PingTimer::default();
    let connection = Arc::clone(connection);
    http2.timer(pings.clone());
    serve_http(stream, Version::Http2(http2), Box::new(Calls { connection, slot, pings, info }), stop).await
}

/// Turns an accepted socket into the stream that HTTP/2 runs on, once the client has begun to speak. Runs in the
/// connection's own task, within its slot and the handshake timeout.
async fn handshake(tls: &NodeTls, socket: Socket) -> io::Result<(Box<dyn Duplex>, Arc<ConnectionInfo>)> {
    match socket {
        Socket::Simulated(stream) => Ok((sniff_http2(stream).await?.0, Arc::default())),
        Socket::Tcp(tcp) => match tls.acceptor.accept(tcp, Protocol::Grpc).await? {
            // The client waits for the first frame, which shows that its certificate was accepted.
            (stream, info) if info.is_tls => Ok((Box::new(stream), info)),
            (stream, info) => Ok((sniff_http2(stream).await?.0, info)),
        },
    }
}
