//! Serves one call: checks its cluster, applies its deadline, and routes it to a service.

use std::sync::Arc;
use std::time::Duration;

use drover_kv::{Error, Reason};
use drover_wire::error_to_status;
use hyper::body::Incoming;
use hyper::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tower::ServiceExt;

use super::connection::Connection;
use super::inbound::Messages;
use super::outbound::{self, Outbound};
use super::peer::is_internal;
use crate::services::{CallMemory, check_cluster_header, grpc_timeout, session, unread};

/// Cap on the part of a gRPC timeout that is left for the response to reach the client. A long timeout
/// leaves a sixteenth instead, since the call may have waited behind uploads before its headers arrived.
const MAX_MARGIN: Duration = Duration::from_millis(250);

pub(super) async fn serve(
    connection: Arc<Connection>,
    request: Request<Incoming>,
    is_admitted: bool,
) -> Response<Outbound> {
    let response = if is_admitted { within_deadline(&connection, request).await } else { Err(too_many_clients()) };
    response.unwrap_or_else(Status::into_http)
}

async fn within_deadline(
    connection: &Arc<Connection>,
    mut request: Request<Incoming>,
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
    let routed = route(connection, request);
    match backstop {
        Some(backstop) => tokio::time::timeout(backstop, routed).await.map_err(|_| deadline_passed()),
        None => Ok(routed.await),
    }
}

async fn route(connection: &Arc<Connection>, request: Request<Incoming>) -> Response<Outbound> {
    let server = &connection.server;
    if is_internal(&request) {
        // Links charge each forwarded operation, and replication has its own limits.
        return generated(connection, request.map(Body::new)).await.map(outbound::uncharged);
    }
    let (mut head, body) = request.into_parts();
    let messages = Messages::new(Arc::clone(connection), body);
    // tonic's codec would keep buffers of a session's largest messages for as long as the session lasts.
    if head.uri.path() == "/drover.v1.Kv/Session" {
        return outbound::session(connection, session::serve(Arc::clone(&server.front), messages.into_session()));
    }
    let memory = CallMemory::new(Arc::clone(&server.budget), Arc::clone(&connection.responses));
    head.extensions.insert(Arc::clone(&memory));
    let request = Request::from_parts(head, messages.into_body(Arc::clone(&memory)));
    let response = generated(connection, request).await;
    response.map(|body| outbound::charged(connection, body, memory.take_response()))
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
