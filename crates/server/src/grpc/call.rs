//! Serves one call: checks its cluster, applies its deadline, authorizes it, and routes it to a service.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use drover_front::trace::{self, Command, NATIVE, RequestResult};
use drover_front::{FOLLOWER, HOLD};
use drover_kit::socket::{Outbound, grpc};
use drover_types::{Error, Reason, Timestamp};
use drover_wire::proto::v1::{GetRequest, PutRequest};
use drover_wire::{FOLLOWER_HEADER, HOLD_HEADER, error_to_status, status_to_error};
use hyper::header::{HeaderName, USER_AGENT};
use hyper::{HeaderMap, Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tower::ServiceExt;

use super::connection::{Connection, Slot};
use super::direct::DirectCall;
use super::inbound::{Messages, RequestBody};
use super::outbound;
use crate::access::{admit, check_open, command_name};
use crate::services::{Call, kv, lineage_check, unread};

static FOLLOWER_NAME: HeaderName = HeaderName::from_static(FOLLOWER_HEADER);
static HOLD_NAME: HeaderName = HeaderName::from_static(HOLD_HEADER);

pub(super) async fn serve(
    connection: Arc<Connection>,
    request: Request<RequestBody>,
    slot: Arc<Slot>,
) -> Response<Outbound> {
    if let Some(refusal) = grpc::protocol_refusal(&request, unread::malformed) {
        return refusal;
    }
    slot.name_client(|| Some(request.headers().get(USER_AGENT)?.as_bytes()));
    let name = command_name(request.uri().path());
    let work = std::pin::pin!(within_deadline(&connection, request, &slot));
    let Some(name) = name else { return work.await.unwrap_or_else(Status::into_http) };
    let mut command = Command::start(slot.memory(), NATIVE, name);
    let response = command.run(work).await.unwrap_or_else(Status::into_http);
    // Only a unary call that failed has its status in the headers.
    let failure = Status::from_header_map(response.headers());
    command.finish(failure.map_or(RequestResult::Ok, |status| trace::native_result(&status_to_error(&status))));
    response
}

async fn within_deadline(
    connection: &Arc<Connection>,
    request: Request<RequestBody>,
    slot: &Slot,
) -> Result<Response<Outbound>, Status> {
    let server = &connection.server;
    lineage_check::check(&server.front, server.cluster, request.uri().path(), request.headers()).await?;
    let (timeout, backstop) = grpc::timeout(request.headers()).map(grpc::stagger).unzip();
    let routed = std::pin::pin!(route(connection, request, timeout, slot));
    match backstop {
        Some(backstop) => tokio::time::timeout(backstop, routed).await.map_err(|_| deadline_passed())?,
        None => routed.await,
    }
}

async fn route(
    connection: &Arc<Connection>,
    request: Request<RequestBody>,
    timeout: Option<Duration>,
    slot: &Slot,
) -> Result<Response<Outbound>, Status> {
    let (mut head, body) = request.into_parts();
    let mut admitted = admit(slot, &head).await?;
    let follower = positive_number(&head.headers, &FOLLOWER_NAME)?;
    if let Some(session) = &admitted.session {
        check_open(session, head.uri.path()).map_err(|error| error_to_status(&error))?;
    }
    if let Some(epoch) = follower {
        admitted.session = admitted.session.map(|session| session.following(epoch));
    }
    let body = match body {
        RequestBody::Client(body) => body,
        RequestBody::Internal(body) => {
            let response = generated(connection, Request::from_parts(head, Body::new(body)), timeout).await;
            return Ok(response.map(outbound::uncharged));
        }
    };
    let turn = Arc::default();
    let messages = Messages::new(connection, body, &admitted, &turn);
    if let Some(session) = &admitted.session {
        let direct = |messages| DirectCall { connection, session, timeout, messages };
        match head.uri.path() {
            "/drover.v1.Kv/Session" => return Ok(direct(messages).multiplex()),
            "/drover.v1.Transactions/Run" => return Ok(direct(messages).transaction()),
            "/drover.v1.Watch/Watch" => return direct(messages).watch(),
            "/drover.v1.Watch/WatchOne" => return Box::pin(direct(messages).watch_one()).await,
            "/drover.v1.Feeds/Read" => return Box::pin(direct(messages).read_feed()).await,
            "/drover.v1.Kv/Get" => {
                return Box::pin(direct(messages).unary::<GetRequest, _>(kv::get)).await;
            }
            "/drover.v1.Kv/Put" => {
                return Box::pin(direct(messages).unary::<PutRequest, _>(kv::put)).await;
            }
            _ => {}
        }
    }
    let hold = positive_number(&head.headers, &HOLD_NAME)?.map(|raw| Timestamp::from_raw(raw.get()));
    let call = Call::new(admitted.session.clone());
    head.extensions.insert(Arc::clone(&call));
    let request = Request::from_parts(head, messages.into_body(Arc::clone(&call)));
    let response = match (follower.map(NonZeroU64::get), hold) {
        (None, None) => generated(connection, request, timeout).await,
        (Some(epoch), None) => Box::pin(FOLLOWER.scope(epoch, generated(connection, request, timeout))).await,
        (None, Some(at)) => Box::pin(HOLD.scope(at, generated(connection, request, timeout))).await,
        (Some(epoch), Some(at)) => {
            Box::pin(FOLLOWER.scope(epoch, HOLD.scope(at, generated(connection, request, timeout)))).await
        }
    };
    Ok(response.map(|body| outbound::charged(connection, admitted.until_revoked(body), call.response.lock().take())))
}

fn positive_number(headers: &HeaderMap, name: &HeaderName) -> Result<Option<NonZeroU64>, Status> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    let number = value.to_str().ok().and_then(|text| text.parse().ok());
    number.map(Some).ok_or_else(|| {
        let message = format!("the metadata {name} must be a positive number; nothing was changed");
        error_to_status(&Error::definite(Reason::InvalidArgument, message))
    })
}

/// Calls one of tonic's generated services, which read their `timeout` from the headers.
async fn generated(connection: &Connection, mut request: Request<Body>, timeout: Option<Duration>) -> Response<Body> {
    if let Some(timeout) = timeout {
        let mut head = tonic::Request::new(());
        *head.metadata_mut() = MetadataMap::from_headers(std::mem::take(request.headers_mut()));
        head.set_timeout(timeout);
        *request.headers_mut() = head.into_parts().0.into_headers();
    }
    let Ok(response) = connection.server.routes.clone().oneshot(request).await;
    unread::rewrite_response(response)
}

fn deadline_passed() -> Status {
    let message =
        "the gRPC deadline passed; a change may have been applied: check the state, or retry with the same id";
    error_to_status(&Error::unknown(Reason::TimeoutIndefinite, message))
}
