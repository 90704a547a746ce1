//! The version and the health checks. They need neither credentials nor TLS, because Kubernetes probes without them.

use std::sync::Arc;
use std::time::Duration;

use drover_socket::grpc::encode;
use drover_socket::{Inbound, Outbound};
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
use crate::cluster::VERSION;
use crate::gateway::{JSON, whole};
use crate::schema::{decode, malformed};
use crate::{Error, Result};

const TEXT: &str = "text/plain; charset=utf-8";
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

fn health(server: &Server) -> Result<()> {
    if server.listener.stopping().is_cancelled() { Err(Error::STOPPED) } else { server.node()?.health() }
}

/// `None` if the request is no probe.
pub(super) fn http(connection: &Connection, head: &Parts) -> Option<Response<Outbound>> {
    let has = |wanted| head.uri.query().is_some_and(|query| query.split('&').any(|pair| pair == wanted));
    // kubeadm's liveness probe asks for both, so that neither a lost quorum nor a full disk restarts anything.
    let health = if has("serializable=true") { Ok(()) } else { health(&connection.server) };
    let has_alarm = || !has("exclude=NOSPACE") && connection.server.node().is_ok_and(|node| node.stores.lacks_space());
    let (ok, unavailable) = (StatusCode::OK, StatusCode::SERVICE_UNAVAILABLE);
    let (status, kind, text) = match (head.uri.path(), health) {
        _ if head.method != Method::GET && head.method != Method::HEAD => return None,
        ("/version", _) => (ok, JSON, format!(r#"{{"etcdserver":"{VERSION}","etcdcluster":"3.5.0"}}"#)),
        ("/health", _) if has_alarm() => {
            (unavailable, JSON, json!({ "health": "false", "reason": "ALARM NOSPACE" }).to_string())
        }
        ("/health", Ok(())) => (ok, JSON, json!({ "health": "true", "reason": "" }).to_string()),
        ("/health", Err(error)) => {
            (unavailable, JSON, json!({ "health": "false", "reason": error.message }).to_string())
        }
        ("/livez", _) | ("/readyz", Ok(())) => (ok, TEXT, "ok\n".to_owned()),
        ("/readyz", Err(error)) => (unavailable, TEXT, format!("{}\n", error.message)),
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
