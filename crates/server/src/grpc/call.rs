//! Serves one call: checks its cluster, applies its deadline, authorizes it, and routes it to a service.

use std::sync::Arc;
use std::time::Duration;

use drover_kv::{Error, Reason};
use drover_wire::error_to_status;
use drover_wire::proto::v1::{GetRequest, PutRequest};
use futures::TryStreamExt;
use hyper::body::Incoming;
use hyper::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tower::ServiceExt;

use super::connection::Connection;
use super::direct::DirectCall;
use super::inbound::Messages;
use super::outbound::{self, Outbound};
use super::peer::{is_from_peer, is_internal};
use crate::auth::Caller;
use crate::connections::Slot;
use crate::services::{CallMemory, check_cluster_header, grpc_timeout, kv, session, unread};

/// Cap on the part of a gRPC timeout that is left for the response to reach the client. A long timeout
/// leaves a sixteenth instead, since the call may have waited behind uploads before its headers arrived.
const MAX_MARGIN: Duration = Duration::from_millis(250);

pub(super) async fn serve(
    connection: Arc<Connection>,
    request: Request<Incoming>,
    slot: Arc<Slot>,
) -> Response<Outbound> {
    within_deadline(&connection, request, &slot).await.unwrap_or_else(Status::into_http)
}

async fn within_deadline(
    connection: &Arc<Connection>,
    mut request: Request<Incoming>,
    slot: &Slot,
) -> Result<Response<Outbound>, Status> {
    let mut head = tonic::Request::new(());
    *head.metadata_mut() = MetadataMap::from_headers(std::mem::take(request.headers_mut()));
    check_cluster_header(connection.server.cluster, head.metadata())?;
    // The service times out first, since only it knows whether anything changed. The client's own timer comes last.
    let backstop = grpc_timeout(head.metadata()).map(|timeout| {
        let margin = (timeout / 5).min(MAX_MARGIN.max(timeout / 16));
        head.set_timeout(timeout - margin);
        timeout - margin / 2
    });
    *request.headers_mut() = head.into_parts().0.into_headers();
    let routed = std::pin::pin!(route(connection, request, slot));
    match backstop {
        Some(backstop) => tokio::time::timeout(backstop, routed).await.map_err(|_| deadline_passed())?,
        None => routed.await,
    }
}

async fn route(
    connection: &Arc<Connection>,
    request: Request<Incoming>,
    slot: &Slot,
) -> Result<Response<Outbound>, Status> {
    let (server, is_peer, is_internal) = (&connection.server, is_from_peer(&request), is_internal(&request));
    let (mut head, body) = request.into_parts();
    let admitted = server.authority.admit(&head).await?;
    // A connection that has not authenticated stays replaceable, and takes no client's slot.
    if !(is_peer || admitted.is_probe || slot.keep_as_client()) {
        return Err(too_many_clients());
    }
    if is_internal {
        // Links charge each forwarded operation, and replication has its own limits.
        return Ok(generated(connection, Request::from_parts(head, Body::new(body))).await.map(outbound::uncharged));
    }
    let messages = Messages::new(Arc::clone(connection), body, &admitted);
    // tonic's codec would keep buffers of a session's largest messages for as long as the session lasts.
    if head.uri.path() == "/drover.v1.Kv/Session" {
        let responses = session::serve(Arc::clone(&server.front), admitted.caller, messages.into_session());
        return Ok(outbound::streamed(connection, responses));
    }
    if head.uri.path() == "/drover.v1.Watch/Watch" {
        let responses = server.watch.watch(admitted.caller, Arc::clone(&connection.responses), messages.into_stream());
        return Ok(outbound::streamed(connection, responses));
    }
    if head.uri.path() == "/drover.v1.Watch/WatchOne" {
        let timeout = grpc_timeout(&MetadataMap::from_headers(head.headers));
        return Box::pin(watch_one(connection, admitted.caller, messages, timeout)).await;
    }
    let memory = CallMemory::new(Arc::clone(&server.budget), Arc::clone(&connection.responses));
    // tonic's router and codec cost about a tenth of these calls. It still tells a compressing client to stop.
    if head.headers.get("grpc-encoding").is_none_or(|encoding| encoding == "identity") {
        let call = |headers| DirectCall { connection, caller: &admitted.caller, headers, memory: &memory };
        match head.uri.path() {
            "/drover.v1.Kv/Get" => return Box::pin(call(head.headers).run::<GetRequest, _>(messages, kv::get)).await,
            "/drover.v1.Kv/Put" => return Box::pin(call(head.headers).run::<PutRequest, _>(messages, kv::put)).await,
            _ => {}
        }
    }
    head.extensions.insert(Arc::clone(&memory));
    head.extensions.insert(admitted.caller.clone());
    let request = Request::from_parts(head, messages.into_body(Arc::clone(&memory)));
    let response = generated(connection, request).await;
    Ok(response.map(|body| outbound::charged(connection, admitted.until_revoked(body), memory.take_response())))
}

async fn watch_one(
    connection: &Arc<Connection>,
    caller: Caller,
    messages: Messages,
    timeout: Option<Duration>,
) -> Result<Response<Outbound>, Status> {
    let request = messages.into_stream().try_next().await?.ok_or_else(|| unread::malformed("it is missing"))?;
    let responses =
        connection.server.watch.watch_one(caller, Arc::clone(&connection.responses), request, timeout).await?;
    Ok(outbound::streamed(connection, responses))
}

/// Calls one of tonic's generated services.
async fn generated(connection: &Connection, request: Request<Body>) -> Response<Body> {
    let Ok(response) = connection.server.routes.clone().oneshot(request).await;
    unread::rewrite_response(response)
}

fn too_many_clients() -> Status {
    let message = "this node has too many client connections (server.max_connections, or its open file limit); nothing \
                   happened, close idle connections or use another node";
    error_to_status(&Error::definite(Reason::Overloaded, message).retry_after_ms(100))
}

fn deadline_passed() -> Status {
    let message =
        "the gRPC deadline passed; a change may have been applied: check the state, or retry with the same id";
    error_to_status(&Error::unknown(Reason::TimeoutIndefinite, message))
}
