//! The version and the health checks. They need neither credentials nor TLS, because Kubernetes probes without them.

use std::sync::Arc;
use std::time::Duration;

use drover_kit::socket::grpc::encode;
use drover_kit::socket::{Inbound, Outbound};
use futures::{StreamExt, stream};
use hyper::http::request::Parts;
use hyper::{Method, Response, StatusCode};
use serde_json::json;
use tonic::Code;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::connection::Connection;
use super::reader::{PUBLIC_BYTES, next_frame};
use super::{Reply, Server};
use crate::gateway::{JSON, whole};
use crate::schema::{decode, malformed};
use crate::{Error, Result};

const TEXT: &str = "text/plain; charset=utf-8";
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

fn health(server: &Server) -> Result<()> {
    if server.listener.stopping().is_cancelled() { Err(Error::STOPPED) } else { server.node()?.health() }
}

/// Serves `/version`, `/health`, `/livez` and `/readyz`. Returns `None` for any other request.
pub(super) fn http(connection: &Connection, head: &Parts) -> Option<Response<Outbound>> {
    let has = |wanted| head.uri.query().is_some_and(|query| query.split('&').any(|pair| pair == wanted));
    // kubeadm's liveness probe excludes both a lost quorum and a full disk, so that neither restarts anything.
    let node = connection.server.node().ok();
    let is_local = has("serializable=true") || has("exclude=linearizable_read");
    let health = if is_local { Ok(()) } else { health(&connection.server) };
    let has_alarm = || !has("exclude=NOSPACE") && node.is_some_and(|node| !node.stores.full_nodes().is_empty());
    let ok = StatusCode::OK;
    let unavailable = StatusCode::SERVICE_UNAVAILABLE;
    // etcd also serves each check under its own path. Drover never reports a learner or the alarm `CORRUPT`, so those
    // checks always pass.
    let path = match head.uri.path() {
        "/livez/serializable_read" | "/readyz/non_learner" | "/readyz/data_corruption" => "/livez",
        "/readyz/serializable_read" | "/readyz/linearizable_read" => "/readyz",
        path => path,
    };
    let unhealthy = |reason: &str| (unavailable, JSON, json!({ "health": "false", "reason": reason }).to_string());
    let (status, kind, text) = match (path, health) {
        _ if head.method != Method::GET && head.method != Method::HEAD => return None,
        ("/version", _) => {
            let version = connection.server.version;
            (ok, JSON, format!(r#"{{"etcdserver":"{version}","etcdcluster":"{}"}}"#, version.of_cluster()))
        }
        ("/health", _) if has_alarm() => unhealthy("ALARM NOSPACE"),
        ("/health", Err(error)) if error == Error::NO_LEADER => unhealthy("RAFT NO LEADER"),
        ("/health", Err(error)) => unhealthy(&error.message),
        ("/health", Ok(())) => (ok, JSON, json!({ "health": "true", "reason": "" }).to_string()),
        ("/readyz", Err(error)) => (unavailable, TEXT, format!("[-]linearizable_read failed: {}\n", error.message)),
        ("/readyz", _) if has("verbose") && !is_local => (ok, TEXT, "[+]linearizable_read ok\nok\n".to_owned()),
        ("/readyz" | "/livez", _) => (ok, TEXT, "ok\n".to_owned()),
        _ => return None,
    };
    Some(whole(&connection.flow, status, kind, text.into()))
}

pub(super) async fn grpc_check(server: &Server, body: Inbound) -> Result<Reply> {
    check_service(body).await?;
    Ok(Reply::One(encode(&serving(server)), None))
}

pub(super) async fn grpc_watch(server: &Arc<Server>, body: Inbound) -> Result<Reply> {
    check_service(body).await?;
    let changes = stream::unfold((Arc::clone(server), None), |(server, sent)| async move {
        loop {
            let status = serving(&server);
            if sent != Some(status) {
                return Some((Ok(encode(&status)), (server, Some(status))));
            }
            server.listener.stopping().run_until_cancelled(tokio::time::sleep(WATCH_INTERVAL)).await?;
        }
    });
    Ok(Reply::Stream(changes.chain(stream::iter([Err(Error::STOPPED)])).boxed()))
}

fn serving(server: &Server) -> HealthCheckResponse {
    let status = if health(server).is_ok() { ServingStatus::Serving } else { ServingStatus::NotServing };
    HealthCheckResponse { status: status.into() }
}

/// Like etcd, the port knows only the empty name, which means all services.
async fn check_service(mut body: Inbound) -> Result<()> {
    let (message, _charge) = next_frame(&mut body, PUBLIC_BYTES).await?.ok_or_else(|| malformed("it is missing"))?;
    match decode::<HealthCheckRequest>(&message)?.service.is_empty() {
        true => Ok(()),
        false => Err(Error::new(Code::NotFound, "unknown service")),
    }
}
