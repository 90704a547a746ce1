//! Health probes and metrics.

use std::sync::Arc;

use axum::Extension;
use axum::extract::Path;
use axum::extract::rejection::PathRejection;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Json, Response};
use drover_front::metrics::Metrics;
use drover_seams::blocking;
use drover_types::{Error, Reason};

use super::error::ApiError;
use super::{ReadinessReport, ReadinessSlot};

#[derive(Clone)]
pub(super) struct Probes {
    pub readiness: Arc<ReadinessSlot>,
    pub metrics: Arc<Metrics>,
}

/// Check that the process is alive
#[utoipa::path(get, path = "/healthz", responses((status = OK, body = String)))]
pub(super) async fn alive() -> &'static str {
    "alive\n"
}

/// Check that the node and all its replicas can serve
#[utoipa::path(get, path = "/readyz", responses(
    (status = OK, body = ReadinessReport),
    (status = SERVICE_UNAVAILABLE, body = ReadinessReport),
))]
pub(super) async fn ready(Extension(probes): Extension<Probes>) -> Response {
    respond(probes.readiness.report())
}

/// Check that the node accepts requests, even if some replicas are down
#[utoipa::path(get, path = "/readyz/traffic", responses(
    (status = OK, body = ReadinessReport),
    (status = SERVICE_UNAVAILABLE, body = ReadinessReport),
))]
pub(super) async fn ready_for_traffic(Extension(probes): Extension<Probes>) -> Response {
    respond(probes.readiness.report().for_traffic())
}

/// Check that the node can serve the clients of one port or protocol
#[utoipa::path(get, path = "/readyz/{port}", params(("port" = String, Path, example = "redis")), responses(
    (status = OK, body = ReadinessReport),
    (status = NOT_FOUND, body = ApiError),
    (status = SERVICE_UNAVAILABLE, body = ReadinessReport),
))]
pub(super) async fn port_ready(
    Extension(probes): Extension<Probes>,
    port: Result<Path<String>, PathRejection>,
) -> Result<Response, ApiError> {
    port.ok().and_then(|port| probes.readiness.report_port(&port)).map(respond).ok_or_else(ApiError::not_found)
}

fn respond(report: ReadinessReport) -> Response {
    let status = if report.is_ready() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(report)).into_response()
}

/// Get this node's metrics as Prometheus text
#[utoipa::path(get, path = "/metrics", responses((status = OK, body = String)))]
pub(super) async fn metrics(Extension(probes): Extension<Probes>) -> Result<Response, ApiError> {
    // A scrape may read from the disk.
    let rendered = blocking::aside(move || probes.metrics.render()).await;
    match rendered.map_err(|error| error.to_string()).and_then(|text| text.map_err(|error| error.to_string())) {
        Ok(text) => Ok(([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response()),
        Err(error) => {
            tracing::error!(%error, "cannot render metrics");
            Err(Error::definite(Reason::Internal, error).into())
        }
    }
}
