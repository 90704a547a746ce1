//! etcd's JSON gateway, as a translation between JSON and encoded protobuf.
//!
//! # Model
//!
//! A body is a sequence of JSON objects. `split` finds where each ends, `parse` translates it by its message's schema,
//! and `print` translates the responses. A stream sends one `{"result": …}` line per chunk, and may end with
//! `{"error": …}`.
//!
//! # Invariants
//!
//! - No JSON tree is built, so memory is proportional to the text.
//! - An error before a stream's first result has an HTTP error status. Patroni takes a keep-alive with status 200 and
//!   no TTL for a lost lease.

mod parse;
mod print;
mod split;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use drover_front::Received;
use drover_kit::socket::grpc::HEADER_BYTES;
use drover_kit::socket::{Flow, Inbound, Outbound};
use futures::{StreamExt, TryStreamExt, stream};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONTENT_TYPE, HeaderValue, ORIGIN};
use hyper::http::request::Parts;
use hyper::{Method, Response, StatusCode};
pub(crate) use parse::parse;
use print::print;
use serde_json::{Value, json};
pub(crate) use split::Splitter;
use tonic::{Code, Status};

use crate::port::Reply;
use crate::schema::Schema;
use crate::{Error, Result};

pub(crate) const JSON: &str = "application/json";

/// The part of a gateway path that names the method.
pub(crate) fn method_path(path: &str) -> Option<&str> {
    path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/"))
}

/// Accepts only a POST without an `Origin` header. This prevents cross-site request forgery: any web page could
/// otherwise use a browser's network access and client certificate.
pub(crate) fn check_head(head: &Parts) -> Result<()> {
    if head.method != Method::POST {
        return Err(Error::new(Code::Unimplemented, "Method Not Allowed"));
    }
    if head.headers.contains_key(ORIGIN) {
        let message = "etcdserver: requests from web pages are refused; nothing was changed; omit the Origin header";
        return Err(Error::new(Code::PermissionDenied, message));
    }
    Ok(())
}

/// Reads the next JSON object of a body and converts it to protobuf. The text may exceed `limit` by a third, to allow
/// for base64.
pub(crate) async fn next_request(
    body: &mut Inbound,
    schema: &Schema,
    limit: usize,
) -> Result<Option<(Bytes, Received)>> {
    let mut splitter = Splitter::default();
    match body.next_text(limit / 3 * 4, |part| splitter.end_in(part)).await {
        Ok(None) => Ok(None),
        Ok(Some((text, charge))) => Ok(Some((parse(schema, &text)?.into(), charge))),
        // `Internal` is how a framing error is reported for gRPC. In JSON, it can only mean a truncated body.
        Err(Error { code: Code::Internal, .. }) => Err(Error::new(Code::InvalidArgument, "unexpected EOF")),
        Err(error) => Err(error),
    }
}

pub(crate) async fn respond(flow: &Arc<Flow>, schema: &'static Schema, reply: Reply) -> Result<Response<Outbound>> {
    let text = move |before: &str, message: Bytes, after: &str| {
        let mut text = String::with_capacity(message.len() / 3 * 4 + 256) + before;
        print(schema, &message[HEADER_BYTES..], &mut text);
        // Shrink the buffer, because only its length is charged to the memory budget.
        Bytes::from((text + after).into_bytes().into_boxed_slice())
    };
    let mut responses = match reply {
        Reply::One(message, _charge) => return Ok(whole(flow, StatusCode::OK, JSON, text("", message, ""))),
        Reply::Long(long) => {
            let parts = print::parts(&long);
            // The status is already sent, so an error aborts the chunked body and the client sees it as truncated.
            let frames =
                long.send(flow, parts).map_ok(Frame::data).map_err(|error| Status::new(error.code, error.message));
            return Ok(response(StatusCode::OK, JSON, StreamBody::new(frames).boxed_unsync()));
        }
        Reply::Stream(responses) => responses,
    };
    let flow = Arc::clone(flow);
    let first = responses.try_next().await?;
    let frames = stream::iter(first.map(Ok)).chain(responses).map(move |next| {
        let line = next.map_or_else(|error| last_line(&error), |message| text(r#"{"result":"#, message, "}\n"));
        Ok(Frame::data(flow.charge(line, None)))
    });
    Ok(response(StatusCode::OK, JSON, StreamBody::new(frames).boxed_unsync()))
}

pub(crate) fn refuse(flow: &Flow, error: &Error) -> Response<Outbound> {
    let fields = describe(error, json!({ "error": error.message }));
    whole(flow, http_status(error.code), JSON, fields.to_string().into())
}

fn last_line(error: &Error) -> Bytes {
    let code = i32::from(error.code);
    let status = http_status(error.code);
    let older = json!({ "grpc_code": code, "http_code": status.as_u16(), "http_status": status.canonical_reason() });
    format!("{}\n", json!({ "error": describe(error, older) })).into()
}

/// Completes an error body. `fields` has the fields of grpc-gateway v1, and this adds those of v2, since builds of etcd
/// 3.5 use either.
fn describe(error: &Error, mut fields: Value) -> Value {
    fields["code"] = json!(i32::from(error.code));
    fields["message"] = json!(error.message);
    if let Some(cause) = &error.cause {
        fields["drover"] = json!({ "reason": cause.reason.as_str(), "message": cause.message });
    }
    fields
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// A response of known length.
pub(crate) fn whole(flow: &Flow, status: StatusCode, content_type: &'static str, body: Bytes) -> Response<Outbound> {
    response(status, content_type, Full::new(flow.charge(body, None)).map_err(|never| match never {}).boxed_unsync())
}

fn response(status: StatusCode, content_type: &'static str, body: Outbound) -> Response<Outbound> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
