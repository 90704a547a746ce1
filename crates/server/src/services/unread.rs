//! Turns tonic's errors for oversized or malformed requests into definite errors, so that the client knows that the
//! request did not run.

use std::fmt::Display;

use drover_types::{Error, Reason};
use drover_wire::error_to_status;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::{Code, Status};

/// Prefixes of tonic's messages for a request that fails to decode before any service sees it.
const UNREADABLE: [&str; 4] = [
    "failed to decode Protobuf message",
    "protocol error: received message with",
    "Unexpected EOF decoding stream",
    "Missing request message",
];

/// The definite error that replaces a tonic decoding error, or `None` for any other status.
pub fn refusal(original: &Status) -> Option<Status> {
    // Drover's own errors always carry details.
    if !original.details().is_empty() {
        return None;
    }
    let cause = original.message();
    match original.code() {
        Code::OutOfRange => Some(oversized(cause)),
        Code::Internal if UNREADABLE.iter().any(|known| cause.starts_with(known)) => Some(malformed(cause)),
        _ => None,
    }
}

pub(crate) fn oversized(cause: impl Display) -> Status {
    let what = "the message exceeds the request limits (limits.batch_bytes) and was not read";
    error_to_status(&Error::definite(Reason::BatchTooLarge, format!("{what}: {cause}; nothing was changed")))
}

pub(crate) fn malformed(cause: impl Display) -> Status {
    error_to_status(&malformed_error(cause))
}

pub(crate) fn malformed_error(cause: impl Display) -> Error {
    let what = "the message is not a valid request for this method and was not executed";
    Error::definite(Reason::InvalidArgument, format!("{what}: {cause}; nothing was changed"))
}

/// Replaces a tonic decoding error in an HTTP response with its [`refusal`].
pub fn rewrite_response(response: http::Response<Body>) -> http::Response<Body> {
    let original = Status::from_header_map(response.headers());
    match original.as_ref().and_then(refusal) {
        Some(status) => status.into_http(),
        None => response,
    }
}

#[cfg(test)]
mod tests {
    use drover_wire::status_to_error;

    use super::*;

    #[test]
    fn only_decoding_errors_become_definite_refusals() {
        let ours = error_to_status(&Error::definite(Reason::Timeout, "late"));
        let table = [
            (Status::out_of_range("found 9 bytes, the limit is: 8 bytes"), Some(Reason::BatchTooLarge)),
            (Status::new(Code::OutOfRange, "x"), Some(Reason::BatchTooLarge)),
            (Status::with_details(Code::OutOfRange, "ours", ours.details().to_vec().into()), None),
            (ours.clone(), None),
            (Status::internal("failed to decode Protobuf message: invalid varint"), Some(Reason::InvalidArgument)),
            (Status::internal("Unexpected EOF decoding stream."), Some(Reason::InvalidArgument)),
            (Status::internal("Missing request message."), Some(Reason::InvalidArgument)),
            (Status::with_details(Code::Internal, "failed to decode Protobuf", ours.details().to_vec().into()), None),
            (Status::unknown("failed to decode Protobuf message: x"), None),
            (Status::internal("a bug"), None),
        ];
        for (original, expect) in table {
            let rewritten = rewrite_response(original.clone().into_http());
            let error = status_to_error(&Status::from_header_map(rewritten.headers()).unwrap());
            match expect {
                Some(reason) => {
                    assert_eq!((error.reason, error.is_unknown()), (reason, false), "{original:?}");
                    assert!(error.message.contains(original.message()), "{error}");
                }
                None => assert_eq!(error, status_to_error(&original), "{original:?}"),
            }
        }
        assert!(Status::from_header_map(rewrite_response(http::Response::new(Body::empty())).headers()).is_none());
    }
}
