//! The headers and the framing of gRPC.

use std::time::Duration;

use bytes::{BufMut, Bytes};
use futures::stream::{self, Stream, StreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use prost::Message;
use tonic::Status;
use tonic::metadata::GRPC_CONTENT_TYPE;

use crate::socket::{Chunk, Outbound};

static ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
static TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// The header of a gRPC message: a compression flag and a length.
pub const HEADER_BYTES: usize = 5;
/// The most that is subtracted from a gRPC timeout, for the response to reach the client. For a long timeout the limit
/// is a sixteenth of it instead, since the call may have queued behind uploads before its headers arrived.
const MAX_MARGIN: Duration = Duration::from_millis(250);

/// The response to a request that must not run because of its method, content type or compression.
pub fn protocol_refusal<B, R: Default>(
    request: &Request<B>,
    malformed: fn(&'static str) -> Status,
) -> Option<Response<R>> {
    let headers = request.headers();
    let suffix = headers.get(CONTENT_TYPE).and_then(|value| value.as_bytes().strip_prefix(b"application/grpc"));
    let mut response;
    if request.method() != Method::POST {
        response = malformed("gRPC needs the method POST").into_http();
        *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("POST"));
    } else if !matches!(suffix, Some([] | [b'+' | b';', ..])) {
        response = malformed("gRPC needs the content type application/grpc").into_http();
        *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    } else if headers.get(&ENCODING).is_some_and(|encoding| encoding != "identity") {
        response = Status::unimplemented("compression is not supported; nothing was changed; turn it off").into_http();
        response.headers_mut().insert("grpc-accept-encoding", HeaderValue::from_static("identity"));
    } else {
        return None;
    }
    Some(response)
}

/// Parses the `grpc-timeout` header. Ignores a header that does not follow the gRPC syntax.
pub fn timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(&TIMEOUT)?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if !(1..=8).contains(&digits.len()) || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let n: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(n * 3_600),
        "M" => Duration::from_secs(n * 60),
        "S" => Duration::from_secs(n),
        "m" => Duration::from_millis(n),
        "u" => Duration::from_micros(n),
        "n" => Duration::from_nanos(n),
        _ => return None,
    })
}

/// Derives two shorter timeouts from the client's: one for the handler, and a later one as the port's backstop. The
/// handler must time out first, since only it can say whether anything was written.
pub fn stagger(timeout: Duration) -> (Duration, Duration) {
    let margin = (timeout / 5).min(MAX_MARGIN.max(timeout / 16));
    (timeout - margin, timeout - margin / 2)
}

/// The response of a successful unary call.
pub fn unary(message: Chunk) -> Response<Outbound> {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(Status::GRPC_STATUS, const { HeaderValue::from_static("0") });
    let frames = [Frame::data(message), Frame::trailers(trailers)];
    response(StreamBody::new(stream::iter(frames.map(Ok))).boxed_unsync())
}

/// The messages of a stream, followed by its final status.
pub fn streamed(messages: impl Stream<Item = Result<Chunk, Status>> + Send + 'static) -> Response<Outbound> {
    // hyper ends the body at the first trailers, so the appended OK status is not sent after an error.
    let frames = messages.chain(stream::iter([Err(Status::ok(""))])).map(|next| match next {
        Ok(chunk) => Ok(Frame::data(chunk)),
        Err(status) => {
            let mut trailers = HeaderMap::new();
            status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
        }
    });
    response(StreamBody::new(frames).boxed_unsync())
}

fn response(body: Outbound) -> Response<Outbound> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

/// Encodes a message, preceded by its gRPC message header.
pub fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut out = Vec::with_capacity(HEADER_BYTES + length);
    out.put_u8(0);
    out.put_u32(u32::try_from(length).expect("the request limits keep a response far below 4 GiB"));
    message.encode(&mut out).expect("a vector grows as needed");
    out.into()
}
