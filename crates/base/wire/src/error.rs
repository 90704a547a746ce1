use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use drover_types::{Certainty, Error, NodeId, Reason};
use prost::Message;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

/// The `google.rpc.ErrorInfo.domain` of every Drover error.
pub const ERROR_DOMAIN: &str = "drover.v1";

/// Maximum error message length, in bytes. A status is sent in HTTP trailers, whose size is limited.
const MESSAGE_BYTES: usize = 1_024;

const CERTAINTY: &str = "certainty";
const DEFINITE: &str = "definite";
const UNKNOWN: &str = "unknown";
const LEADER_HINT: &str = "leader_hint";
const RETRY_AFTER_MS: &str = "retry_after_ms";

/// The gRPC code for a reason. The mapping must never change, because callers that ignore error details rely on it.
pub fn code_of(reason: Reason) -> Code {
    match reason {
        Reason::KeyEmpty
        | Reason::KeyTooLarge
        | Reason::ValueTooLarge
        | Reason::BatchTooLarge
        | Reason::RangeReversed
        | Reason::InvalidArgument
        | Reason::CursorInvalid => Code::InvalidArgument,
        Reason::UnknownGroup | Reason::UnknownNode | Reason::UnknownRoute | Reason::UnknownJob => Code::NotFound,
        Reason::VersionMismatch => Code::Aborted,
        Reason::WrongCluster
        | Reason::WrongNode
        | Reason::IdempotencyExpired
        | Reason::IdempotencySettled
        | Reason::IdempotencyReused
        | Reason::TxnReused
        | Reason::FailedPrecondition => Code::FailedPrecondition,
        Reason::NotLeader
        | Reason::Unavailable
        | Reason::RouteMoved
        | Reason::CutoverPending
        | Reason::StaleRoute
        | Reason::RouteFenced
        | Reason::ShuttingDown
        | Reason::ReplicaStopped => Code::Unavailable,
        Reason::TimestampTooLow | Reason::Locked | Reason::TxnConflict | Reason::TxnAborted => Code::Aborted,
        Reason::SnapshotTooOld | Reason::TimestampInFuture | Reason::TxnTooOld => Code::OutOfRange,
        Reason::Timeout => Code::DeadlineExceeded,
        Reason::TimeoutIndefinite => Code::Unknown,
        Reason::Overloaded | Reason::DiskFull => Code::ResourceExhausted,
        Reason::Internal => Code::Internal,
    }
}

/// The fallback reason for a status without one.
fn reason_of(code: Code) -> Reason {
    match code {
        Code::InvalidArgument | Code::OutOfRange => Reason::InvalidArgument,
        Code::NotFound | Code::AlreadyExists | Code::FailedPrecondition | Code::Unimplemented => {
            Reason::FailedPrecondition
        }
        Code::PermissionDenied | Code::Unauthenticated => Reason::FailedPrecondition,
        Code::Unavailable | Code::Cancelled | Code::Aborted => Reason::Unavailable,
        Code::DeadlineExceeded | Code::Unknown => Reason::TimeoutIndefinite,
        Code::ResourceExhausted => Reason::Overloaded,
        Code::Ok | Code::Internal | Code::DataLoss => Reason::Internal,
    }
}

/// Converts an error to a gRPC status. The `google.rpc` details always include `ErrorInfo`, and `RetryInfo` if a retry
/// delay is known. Messages are truncated to 1,024 bytes.
pub fn error_to_status(error: &Error) -> Status {
    let certainty = match error.certainty {
        Certainty::Definite => DEFINITE,
        Certainty::Unknown => UNKNOWN,
    };
    let mut metadata = HashMap::from([(CERTAINTY.to_owned(), certainty.to_owned())]);
    if let Some(node) = error.leader_hint {
        metadata.insert(LEADER_HINT.to_owned(), node.to_string());
    }
    if let Some(ms) = error.retry_after_ms {
        metadata.insert(RETRY_AFTER_MS.to_owned(), ms.to_string());
    }
    crate::error_detail::encode(error, &mut metadata);
    let mut details = ErrorDetails::with_error_info(error.name(), ERROR_DOMAIN, metadata);
    if let Some(ms) = error.retry_after_ms {
        details.set_retry_info(Some(Duration::from_millis(ms)));
    }
    let code = match error.reason {
        _ if error.is_unauthenticated() => Code::Unauthenticated,
        _ if error.is_permission_denied() => Code::PermissionDenied,
        reason => code_of(reason),
    };
    Status::with_error_details(code, &error.message[..error.message.floor_char_boundary(MESSAGE_BYTES)], details)
}

/// Converts a gRPC status to an error. The outcome is unknown if Drover's details are missing or unreadable.
pub fn status_to_error(status: &Status) -> Error {
    let Some(info) = status.get_details_error_info().filter(|info| info.domain == ERROR_DOMAIN) else {
        return Error::unknown(reason_of(status.code()), status.message());
    };
    let certainty = match info.metadata.get(CERTAINTY).map(String::as_str) {
        Some(DEFINITE) => Certainty::Definite,
        _ => Certainty::Unknown,
    };
    let number = |name: &str| info.metadata.get(name).and_then(|text| text.parse::<u64>().ok());
    let reason = Reason::parse(&info.reason).unwrap_or_else(|| reason_of(status.code()));
    let mut error = Error::definite(reason, status.message()).with_certainty(certainty);
    error.retry_after_ms = number(RETRY_AFTER_MS);
    error.leader_hint(number(LEADER_HINT).map(NodeId)).with_detail(crate::error_detail::decode(&info))
}

/// Encodes an error as a `google.rpc.Status`, for use inside a stream.
pub fn error_to_status_bytes(error: &Error) -> Bytes {
    Bytes::copy_from_slice(error_to_status(error).details())
}

/// Decodes an error from a `google.rpc.Status`. Invalid bytes yield an internal error with an unknown outcome.
pub fn status_bytes_to_error(bytes: &Bytes) -> Error {
    match tonic_types::Status::decode(bytes.clone()) {
        Ok(status) => {
            let code = Code::from_i32(status.code);
            status_to_error(&Status::with_details(code, status.message, bytes.clone()))
        }
        Err(error) => {
            Error::unknown(Reason::Internal, format!("the peer sent an error that cannot be decoded: {error}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::strategies;

    #[test]
    fn each_reason_has_a_stable_grpc_code() {
        let table = [
            ("KEY_EMPTY", Code::InvalidArgument),
            ("KEY_TOO_LARGE", Code::InvalidArgument),
            ("VALUE_TOO_LARGE", Code::InvalidArgument),
            ("BATCH_TOO_LARGE", Code::InvalidArgument),
            ("RANGE_REVERSED", Code::InvalidArgument),
            ("INVALID_ARGUMENT", Code::InvalidArgument),
            ("CURSOR_INVALID", Code::InvalidArgument),
            ("UNKNOWN_GROUP", Code::NotFound),
            ("UNKNOWN_NODE", Code::NotFound),
            ("UNKNOWN_ROUTE", Code::NotFound),
            ("UNKNOWN_JOB", Code::NotFound),
            ("VERSION_MISMATCH", Code::Aborted),
            ("WRONG_CLUSTER", Code::FailedPrecondition),
            ("WRONG_NODE", Code::FailedPrecondition),
            ("NOT_LEADER", Code::Unavailable),
            ("UNAVAILABLE", Code::Unavailable),
            ("ROUTE_MOVED", Code::Unavailable),
            ("CUTOVER_PENDING", Code::Unavailable),
            ("STALE_ROUTE", Code::Unavailable),
            ("ROUTE_FENCED", Code::Unavailable),
            ("TIMESTAMP_TOO_LOW", Code::Aborted),
            ("SNAPSHOT_TOO_OLD", Code::OutOfRange),
            ("TIMESTAMP_IN_FUTURE", Code::OutOfRange),
            ("LOCKED", Code::Aborted),
            ("TXN_CONFLICT", Code::Aborted),
            ("TXN_ABORTED", Code::Aborted),
            ("TXN_TOO_OLD", Code::OutOfRange),
            ("TXN_REUSED", Code::FailedPrecondition),
            ("TIMEOUT", Code::DeadlineExceeded),
            ("TIMEOUT_INDEFINITE", Code::Unknown),
            ("IDEMPOTENCY_EXPIRED", Code::FailedPrecondition),
            ("IDEMPOTENCY_SETTLED", Code::FailedPrecondition),
            ("IDEMPOTENCY_REUSED", Code::FailedPrecondition),
            ("OVERLOADED", Code::ResourceExhausted),
            ("DISK_FULL", Code::ResourceExhausted),
            ("SHUTTING_DOWN", Code::Unavailable),
            ("REPLICA_STOPPED", Code::Unavailable),
            ("FAILED_PRECONDITION", Code::FailedPrecondition),
            ("INTERNAL", Code::Internal),
        ];
        let actual = Vec::from_iter(Reason::ALL.iter().map(|reason| (reason.as_str(), code_of(*reason))));
        assert_eq!(actual, table);
    }

    #[test]
    fn errors_carry_standard_grpc_details() {
        let error = Error::unknown(Reason::NotLeader, "no").retry_after_ms(25).leader_hint(Some(NodeId(3)));
        let details = error_to_status(&error).get_error_details();
        let info = details.error_info().unwrap();
        assert_eq!((info.reason.as_str(), info.domain.as_str()), ("NOT_LEADER", "drover.v1"));
        let expect = [("certainty", "unknown"), ("leader_hint", "3"), ("retry_after_ms", "25")];
        assert_eq!(info.metadata, expect.map(|(k, v)| (k.to_owned(), v.to_owned())).into());
        assert_eq!(details.retry_info().unwrap().retry_delay, Some(Duration::from_millis(25)));
    }

    #[test]
    fn a_third_party_status_has_an_unknown_outcome() {
        for code in (0..17).map(Code::from_i32) {
            assert!(status_to_error(&Status::new(code, "from a proxy")).is_unknown(), "{code:?}");
        }
        let metadata = HashMap::from([("certainty".to_owned(), "definite".to_owned())]);
        let foreign = ErrorDetails::with_error_info("TIMEOUT", "example.com", metadata.clone());
        assert!(status_to_error(&Status::with_error_details(Code::Aborted, "", foreign)).is_unknown());
        let newer = ErrorDetails::with_error_info("REASON_OF_THE_FUTURE", ERROR_DOMAIN, metadata);
        let error = status_to_error(&Status::with_error_details(Code::Unavailable, "", newer));
        assert_eq!((error.reason, error.is_unknown()), (Reason::Unavailable, false));
    }

    #[test]
    fn a_long_message_is_truncated_at_a_char_boundary() {
        let error = Error::definite(Reason::Internal, "é".repeat(5_000));
        let back = status_to_error(&error_to_status(&error));
        assert_eq!(back.message, "é".repeat(512));
    }

    proptest! {
        #[test]
        fn errors_round_trip_as_status_and_as_bytes(error in strategies::error()) {
            prop_assert_eq!(&status_to_error(&error_to_status(&error)), &error);
            prop_assert_eq!(&status_bytes_to_error(&error_to_status_bytes(&error)), &error);
        }

        #[test]
        fn arbitrary_bytes_decode_to_an_error_without_panic(bytes: Vec<u8>) {
            let _ = status_bytes_to_error(&bytes.clone().into());
            let _ = status_to_error(&Status::with_details(Code::Internal, "", bytes.into()));
        }
    }
}
