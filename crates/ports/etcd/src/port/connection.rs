//! Serves one socket, and routes its requests.

use std::io;
use std::pin::pin;
use std::sync::Arc;

use drover_kit::socket::grpc::protocol_refusal;
use drover_kit::socket::{ConnectionInfo, Duplex, Flow, Inbound, Outbound, Service, Version, serve_http, sniff_http2};
use drover_tls::Protocol;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::http::request::Parts;
use hyper::{Request, Response};
use tokio::net::TcpStream;
use tonic::Code;

use super::reader::Reader;
use super::{Server, dispatch, grpc, probes};
use crate::schema::malformed;
use crate::{Error, Result, gateway};

/// The state that the calls of one connection share.
pub(super) struct Connection {
    pub server: Arc<Server>,
    pub slot: Arc<drover_front::Connection>,
    pub flow: Arc<Flow>,
    pub info: Arc<ConnectionInfo>,
}

pub(super) async fn serve(server: Arc<Server>, socket: TcpStream, slot: drover_front::Connection) {
    let flow = Flow::new(&slot, &server.http);
    let slot = Arc::new(slot);
    let serving = pin!(async {
        let opening = tokio::time::timeout(server.http.handshake_timeout, handshake(&server, socket));
        let Some(opened) = server.listener.stopping().run_until_cancelled(opening).await else { return Ok(()) };
        let ((stream, is_http2), info) = opened.inspect_err(|_| slot.record_close("handshake_timeout"))??;
        let _counted = (!info.is_tls).then(|| server.metrics.tls.plaintext());
        let version = if is_http2 { Version::Http2(server.http.http2.clone()) } else { Version::Http1 };
        let stop = server.listener.stopping().child_token();
        let connection = Connection { server, slot: Arc::clone(&slot), flow: Arc::clone(&flow), info };
        serve_http(stream, version, Box::new(Router(Arc::new(connection))), stop).await
    });
    flow.supervise(&slot, serving).await;
}

async fn handshake(server: &Server, socket: TcpStream) -> io::Result<((Box<dyn Duplex>, bool), Arc<ConnectionInfo>)> {
    match server.acceptor.accept(socket, Protocol::AnyHttp).await? {
        // ALPN has chosen HTTP/2. Do not wait for the preface, since the client may be waiting for the server's first
        // frame.
        (stream, info) if stream.is_http2() => Ok(((Box::new(stream), true), info)),
        (stream, info) => Ok((sniff_http2(stream).await?, info)),
    }
}

struct Router(Arc<Connection>);

impl Service for Router {
    fn call(&self, request: Request<Incoming>) -> BoxFuture<'static, Response<Outbound>> {
        let is_grpc = request.version() == hyper::Version::HTTP_2
            && request.headers().get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        if is_grpc && let Some(refusal) = protocol_refusal(&request, |cause| grpc::status(malformed(cause))) {
            return std::future::ready(refusal).boxed();
        }
        let connection = Arc::clone(&self.0);
        let (head, body) = request.into_parts();
        let body = Inbound::new(Arc::clone(&connection.flow), body);
        let flow = &self.0.flow;
        if is_grpc {
            let response = async move { grpc::respond(&connection.flow, connection.grpc(&head, body).await) };
            return flow.streams().admit(response, |error| grpc::status(error.into()).into_http());
        }
        let response = async move {
            connection.http(&head, body).await.unwrap_or_else(|error| gateway::refuse(&connection.flow, &error))
        };
        flow.streams().admit(response, |error| gateway::refuse(flow, &error.into()))
    }

    fn flow(&self) -> Option<Arc<Flow>> {
        Some(Arc::clone(&self.0.flow))
    }
}

impl Connection {
    async fn grpc(&self, head: &Parts, body: Inbound) -> Result<dispatch::Reply> {
        match (self.server.grpc.get(head.uri.path()), head.uri.path()) {
            (Some(route), _) => {
                dispatch::run(self, route.as_ref().map_err(Error::clone)?, &head.headers, Reader::Grpc(body)).await
            }
            (None, "/grpc.health.v1.Health/Check") => probes::grpc_check(&self.server, body).await,
            (None, "/grpc.health.v1.Health/Watch") => probes::grpc_watch(&self.server, body).await,
            (None, _) => Err(unknown(Code::Unimplemented)),
        }
    }

    async fn http(&self, head: &Parts, mut body: Inbound) -> Result<Response<Outbound>> {
        body.linger();
        let Some(route) = gateway::method_path(head.uri.path()).and_then(|path| self.server.gateway.get(path)) else {
            return probes::http(self, head).ok_or_else(|| unknown(Code::NotFound));
        };
        gateway::check_head(head)?;
        let endpoint = route.as_ref().map_err(Error::clone)?;
        let reply = dispatch::run(self, endpoint, &head.headers, Reader::Json(body)).await?;
        gateway::respond(&self.flow, endpoint.response, reply).await
    }
}

fn unknown(code: Code) -> Error {
    let message = "etcdserver: unknown method; this port serves etcd's v3 API; use node.grpc_listen for Drover's own, \
                   and node.admin_listen for /metrics";
    Error::new(code, message)
}
