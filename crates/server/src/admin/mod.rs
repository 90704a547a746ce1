//! HTTP endpoints for health probes and metrics.
//!
//! | path | 200 | otherwise |
//! |---|---|---|
//! | `/healthz` | the process is alive | no response |
//! | `/readyz` | the node can serve; the body lists the checks | 503; the body shows which checks fail |
//! | `/readyz/traffic` | the node accepts requests, even if some replicas are down | as above |
//! | `/metrics` | Prometheus text | 500 |
//!
//! The server starts before storage opens, so a probe can distinguish a long recovery from a dead process. The node
//! defines readiness by implementing [`Readiness`].

mod readiness;

use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::get;
use drover_seams::blocking;
use drover_tls::Protocol;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;

pub use readiness::{Check, Readiness, ReadinessReport, ReadinessSlot};

use crate::connections::{ConnectionLimits, Connections, Slot};
use crate::listen::{ListenError, accept, listen};
use crate::metrics::Metrics;
use crate::tls::NodeTls;

/// A connection that sends no request for this long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The HTTP server, bound to the admin port.
#[derive(Debug)]
pub struct AdminServer {
    listener: TcpListener,
    address: SocketAddr,
    tls: Arc<NodeTls>,
}

#[derive(Clone)]
struct Shared {
    readiness: Arc<ReadinessSlot>,
    metrics: Arc<Metrics>,
}

impl AdminServer {
    /// Opens the port.
    ///
    /// # Errors
    /// See [`listen`].
    pub async fn bind(address: SocketAddr) -> Result<Self, ListenError> {
        const SETTING: &str = "node.admin_listen";
        let listener = listen(SETTING, address).await?;
        let address = listener.local_addr().map_err(|source| ListenError::Io { address, setting: SETTING, source })?;
        Ok(Self { listener, address, tls: Arc::default() })
    }

    pub(crate) fn with_tls(self, tls: Arc<NodeTls>) -> Self {
        Self { tls, ..self }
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
        let connections = Connections::new(0, ConnectionLimits::of_process().admin, metrics.admission.port("admin"));
        let router = Router::new()
            .route("/healthz", get(|| async { "alive\n" }))
            .route("/readyz", get(ready))
            .route("/readyz/traffic", get(ready_for_traffic))
            .route("/metrics", get(render))
            .with_state(Shared { readiness, metrics });
        let (tasks, stopping) = (TaskTracker::new(), CancellationToken::new());
        let accepting = async {
            loop {
                let stream = accept(&self.listener).await;
                if let Some(slot) = connections.admit().await {
                    tasks.spawn(serve_connection(
                        stream,
                        slot,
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

/// Serves one connection. It never keeps its slot, so that a probe always gets in.
async fn serve_connection(
    stream: TcpStream,
    slot: Slot,
    tls: Arc<NodeTls>,
    router: Router,
    stopping: CancellationToken,
) {
    let accepted = tokio::select! {
        accepted = tokio::time::timeout(IDLE_TIMEOUT, tls.accept(stream, Protocol::Http)) => accepted,
        () = slot.replaced() => return,
        () = stopping.cancelled() => return,
    };
    // `accept` logs a refusal.
    let Ok(Ok((stream, info))) = accepted else { return };
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(Arc::clone(&info));
        let (checked, router) = (tls.check_transport(&info, request.uri().path()), router.clone());
        async move {
            match checked {
                Ok(()) => router.oneshot(request).await,
                Err(error) => Ok((StatusCode::BAD_REQUEST, error.message + "\n").into_response()),
            }
        }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let ended = tokio::select! {
        ended = &mut connection => ended,
        () = slot.replaced() => Ok(()),
        () = stopping.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an admin connection failed");
    }
}

async fn ready(State(shared): State<Shared>) -> Response {
    respond(shared.readiness.report())
}

async fn ready_for_traffic(State(shared): State<Shared>) -> Response {
    respond(shared.readiness.report().for_traffic())
}

fn respond(report: ReadinessReport) -> Response {
    let status = if report.is_ready() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(report)).into_response()
}

async fn render(State(shared): State<Shared>) -> Response {
    // A scrape may read from the disk.
    let rendered = blocking::aside(move || shared.metrics.render()).await;
    match rendered.map_err(|error| error.to_string()).and_then(|text| text.map_err(|error| error.to_string())) {
        Ok(text) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(error) => {
            tracing::error!(%error, "cannot render metrics");
            (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response()
        }
    }
}
