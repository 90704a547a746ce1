//! Serves the gRPC port of a waiting node: `Init`, health checks, and an explanation for every other call.

use std::sync::Arc;
use std::time::Duration;

use drover_config::Config;
use drover_front::Connection;
use drover_kit::socket::grpc::protocol_refusal;
use drover_kit::socket::{Flow, HttpSettings, Outbound, Service, Version, accept, serve_http};
use drover_tls::Protocol;
use drover_types::Reason;
use drover_wire::proto::v1::init_server::InitServer;
use drover_wire::{CLUSTER_HEADER, error_to_status};
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::{Request, Response};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::service::Routes;
use tower::ServiceExt;

use super::waiting::Waiting;
use crate::access::admit;
use crate::connections::ConnectionLimits;
use crate::grpc::{is_from_peer, uncharged};
use crate::listen::Incoming;
use crate::node::{Ports, set_health};
use crate::services::unread::malformed;
use crate::tls::ConnectionInfo;

/// The largest request. None of the available calls has a payload.
const MESSAGE_BYTES: usize = 1 << 10;
const STREAM_WINDOW_BYTES: u32 = 64 << 10;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long calls may continue after the wait has ended. A health watch would never end by itself.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Accepts connections until it is dropped. They then close gracefully, and new ones queue for the node's own server.
pub(super) async fn serve(config: &Config, ports: &mut Ports, waiting: &Arc<Waiting>) -> ! {
    let Incoming::Tcp(listener) = &ports.grpc else { unreachable!("simulated nodes have configured ids") };
    let (health, health_service) = tonic_health::server::health_reporter();
    set_health(&health, false).await;
    let init = InitServer::from_arc(Arc::clone(waiting)).max_decoding_message_size(MESSAGE_BYTES);
    let routes = Routes::new(init).add_service(health_service.max_decoding_message_size(MESSAGE_BYTES)).prepare();
    let port = ports.ingress.transient_port("grpc", ConnectionLimits::of_process().reserved);
    let http = Arc::new(HttpSettings::of(&config.server, STREAM_WINDOW_BYTES));
    let ended = CancellationToken::new();
    let _end_on_drop = ended.clone().drop_guard();
    loop {
        let stream = accept(listener).await;
        if let Some(slot) = port.connect().await {
            let http = Arc::clone(&http);
            let waiting = Arc::clone(waiting);
            tokio::spawn(connection(stream, Arc::new(slot), http, routes.clone(), waiting, ended.clone()));
        }
    }
}

async fn connection(
    stream: TcpStream,
    slot: Arc<Connection>,
    http: Arc<HttpSettings>,
    routes: Routes,
    waiting: Arc<Waiting>,
    ended: CancellationToken,
) {
    let accepted = tokio::select! {
        accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, waiting.tls.acceptor.accept(stream, Protocol::Grpc)) => accepted,
        () = slot.replaced() => return,
    };
    // `accept` logs a refusal.
    let Ok(Ok((stream, info))) = accepted else { return };
    let calls = Calls { flow: Flow::new(&slot, &http), slot: Arc::clone(&slot), info, routes, waiting };
    let serving = serve_http(Box::new(stream), Version::Http2(http.http2.clone()), Box::new(calls), ended.clone());
    let result = tokio::select! {
        result = serving => result,
        () = slot.replaced() => Ok(()),
        () = ended.cancelled().then(|()| tokio::time::sleep(CLOSE_TIMEOUT)) => Ok(()),
    };
    if let Err(error) = result {
        tracing::debug!(%error, "a connection failed");
    }
}

/// The state that the calls of one connection share.
#[derive(Clone)]
struct Calls {
    flow: Arc<Flow>,
    slot: Arc<Connection>,
    info: Arc<ConnectionInfo>,
    routes: Routes,
    waiting: Arc<Waiting>,
}

impl Service for Calls {
    fn call(&self, request: Request<hyper::body::Incoming>) -> BoxFuture<'static, Response<Outbound>> {
        let response = call(request.map(Body::new), self.clone()).map(|Ok(response)| response.map(uncharged));
        self.flow.streams().admit(response, |error| error_to_status(&error).into_http())
    }

    fn flow(&self) -> Option<Arc<Flow>> {
        Some(Arc::clone(&self.flow))
    }
}

async fn call(mut request: Request<Body>, calls: Calls) -> Result<Response<Body>, !> {
    let Calls { slot, info, routes, waiting, .. } = calls;
    if let Err(error) = waiting.tls.check_transport(&info, request.uri().path()) {
        return Ok(error_to_status(&error).into_http());
    }
    if let Some(refusal) = protocol_refusal(&request, malformed) {
        return Ok(refusal);
    }
    request.extensions_mut().insert(info);
    let (head, body) = request.into_parts();
    if let Err(status) = admit(&slot, &head).await {
        return Ok(status.into_http());
    }
    let request = Request::from_parts(head, body);
    let path = request.uri().path();
    if path.starts_with("/drover.v1.Init/") || path.starts_with("/grpc.health.v1.Health/") {
        return routes.oneshot(request).await;
    }
    // Other waiting nodes call only `Init` here.
    if is_from_peer(&request) {
        waiting.record_call();
    }
    let mut error = waiting.unavailable();
    // With this reason, a client of the previous node at this address knows that its session's calls were not read.
    if request.headers().contains_key(CLUSTER_HEADER) {
        error.reason = Reason::WrongCluster;
    }
    Ok(error_to_status(&error).into_http())
}
