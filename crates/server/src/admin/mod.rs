//! The admin port: health probes, metrics, the HTTP API and the console.
//!
//! # Model
//!
//! `router.rs` lists every route with its rule, and both the router and `/openapi.json` come from that table. `gate.rs`
//! checks the request's origin, opens a session and applies the rule, which is that of the corresponding RPC. The
//! handler then converts JSON to a message, calls a method of a management service, and converts the result.
//!
//! The server starts before storage opens, so a probe can distinguish a long recovery from a dead process. The node
//! defines readiness by implementing [`Readiness`].
//!
//! # Invariants
//!
//! - A handler reaches the services only through a `Call`, which only the gate creates.
//! - Only the routes of `v1/kv/` read or write values, and only through the caller's session.
//! - Every error of the API has the one shape of `error.rs`, and says whether anything may have changed.

mod api;
mod attempts;
mod call;
mod compat;
mod console;
mod error;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod gate;
mod openapi;
mod origin;
mod probes;
mod router;
mod v1;

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use api::Api;
use axum::Router;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use drover_front::metrics::Metrics;
use drover_front::{Authority, Connection, Ingress};
use drover_kit::socket::{Chunk, Flow, ReadAhead, accept};
use drover_tls::Protocol;
use error::ApiError;
use http_body_util::BodyExt;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use probes::Probes;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;

use crate::connections::ConnectionLimits;
use crate::listen::{ListenError, listen};
pub use crate::status::{Check, Readiness, ReadinessReport, ReadinessSlot};
use crate::tls::NodeTls;

/// A connection that sends no request for this long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The HTTP server, bound to the admin port.
#[derive(Debug)]
pub struct AdminServer {
    listener: TcpListener,
    address: SocketAddr,
    tls: Arc<NodeTls>,
    api: Option<Arc<Api>>,
}

impl AdminServer {
    /// Opens the port.
    ///
    /// # Errors
    /// See [`listen`].
    pub async fn bind(address: SocketAddr) -> Result<Self, ListenError> {
        const SETTING: &str = "node.admin_listen";
        let listener = listen(SETTING, address).await?;
        let address = listener.local_addr().map_err(|cause| ListenError { address, setting: SETTING, cause })?;
        Ok(Self { listener, address, tls: Arc::default(), api: None })
    }

    /// Adds the API and the console, with their TLS and authorization.
    pub(crate) fn with_api(self, api: Arc<Api>) -> Self {
        Self { tls: Arc::clone(&api.tls), api: Some(api), ..self }
    }

    /// The bound address, with the actual port if the caller requested port 0.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves until `stop` completes, then finishes the requests in flight.
    ///
    /// # Errors
    /// If the listener fails.
    pub async fn serve(
        self,
        readiness: Arc<ReadinessSlot>,
        metrics: Arc<Metrics>,
        stop: impl Future<Output = ()> + Send + 'static,
    ) -> std::io::Result<()> {
        let ingress = match &self.api {
            Some(api) => Arc::clone(&api.ingress),
            // Only the probes are served, so this one never opens.
            None => Ingress::new(Arc::clone(&metrics), Authority::new(true), 0),
        };
        let port = ingress.transient_port("admin", ConnectionLimits::of_process().admin);
        let router = router::build(Probes { readiness, metrics }, self.api.as_ref());
        let tasks = TaskTracker::new();
        let stopping = CancellationToken::new();
        let accepting = async {
            loop {
                let stream = accept(&self.listener).await;
                if let Some(slot) = port.connect().await {
                    let flow = self.api.as_ref().map(|api| Flow::new(&slot, &api.http));
                    tasks.spawn(serve_connection(
                        stream,
                        Arc::new(slot),
                        flow,
                        Arc::clone(&self.tls),
                        router.clone(),
                        stopping.clone(),
                    ));
                }
            }
        };
        tokio::select! {
            () = accepting => {}
            () = stop => {}
        }
        drop(self.listener);
        stopping.cancel();
        tasks.close();
        tasks.wait().await;
        Ok(())
    }
}

/// Serves one connection. It has no `flow` if the port has only probes.
async fn serve_connection(
    stream: TcpStream,
    slot: Arc<Connection>,
    flow: Option<Arc<Flow>>,
    tls: Arc<NodeTls>,
    router: Router,
    stopping: CancellationToken,
) {
    let accepted = tokio::select! {
        accepted = tokio::time::timeout(IDLE_TIMEOUT, tls.acceptor.accept(stream, Protocol::Http)) => accepted,
        () = slot.replaced() => return,
        () = stopping.cancelled() => return,
    };
    // `accept` logs a refusal.
    let Ok(Ok((stream, info))) = accepted else { return };
    let service = service_fn(|mut request: Request<Incoming>| {
        request.extensions_mut().insert(Arc::clone(&info));
        request.extensions_mut().insert(Arc::clone(&slot));
        let checked = tls.check_transport(&info, request.uri().path());
        let router = router.clone();
        let flow = flow.clone();
        async move {
            let response = match checked {
                Ok(()) => router.oneshot(request).await?,
                Err(error) => ApiError::from(error).with_status(StatusCode::BAD_REQUEST).into_response(),
            };
            // A body with keys owns its charge. The flow only has to see how fast the client reads it.
            let chunk = move |bytes| match &flow {
                Some(flow) => flow.chunk(bytes, Vec::new()),
                None => Chunk::uncharged(bytes),
            };
            Ok::<_, !>(response.map(|body| body.map_frame(move |frame| frame.map_data(&chunk))))
        }
    });
    let mut builder = http1::Builder::new();
    // Without vectored writes, hyper would copy a body and drop its charge.
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).writev(true);
    let stream = ReadAhead::for_http(stream);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream.clone()), service));
    let evicted = async {
        match &flow {
            Some(flow) => flow.supervise(&slot, std::future::pending()).await,
            None => slot.replaced().await,
        }
    };
    let ended = tokio::select! {
        ended = stream.supervise(connection.as_mut()) => ended,
        () = evicted => None,
        () = stopping.cancelled() => {
            connection.as_mut().graceful_shutdown();
            stream.supervise(connection).await
        }
    };
    if let Some(Err(error)) = ended {
        tracing::debug!(%error, "an admin connection failed");
    }
}
