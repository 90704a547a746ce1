//! Refuses requests that are not uncompressed gRPC, as the gRPC specification prescribes.

use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use tonic::Status;

use crate::services::unread::malformed;

/// The response to a request that must not run because of its method, content type or compression.
pub fn protocol_refusal<B, R: Default>(request: &Request<B>) -> Option<Response<R>> {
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
    } else if headers.get("grpc-encoding").is_some_and(|encoding| encoding != "identity") {
        response = Status::unimplemented("compression is not supported; nothing was changed; turn it off").into_http();
        response.headers_mut().insert("grpc-accept-encoding", HeaderValue::from_static("identity"));
    } else {
        return None;
    }
    Some(response)
}
