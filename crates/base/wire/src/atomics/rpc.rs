//! The requests and responses of `Increment`, `Append` and `Swap`.

use bytes::Bytes;
use drover_types::atomic::{AtomicOp, Change, Evaluation, Replace};
use drover_types::{Error, Outcome, WriteKind};

use crate::proto::v1;
use crate::request::{keyspace_of, ttl, write_options};
use crate::response::wrong_outcome;
use crate::{Request, WireError, encode_version};

fn request(key: Bytes, op: AtomicOp, ttl_ms: u64, options: Option<v1::Options>) -> Result<Request, WireError> {
    let keyspace = keyspace_of(options.as_ref());
    let kind = WriteKind::Atomic { key, op: Box::new(AtomicOp { ttl_ms: ttl(ttl_ms), ..op }) };
    Ok(Request::Write { kind, options: write_options(options)? }.in_keyspace(keyspace))
}

impl TryFrom<v1::IncrementRequest> for Request {
    type Error = WireError;

    fn try_from(v1::IncrementRequest { key, by, ttl_ms, options }: v1::IncrementRequest) -> Result<Self, WireError> {
        request(key, AtomicOp::new(Change::Increment(by), Bytes::new()), ttl_ms, options)
    }
}

impl TryFrom<v1::AppendValueRequest> for Request {
    type Error = WireError;

    fn try_from(
        v1::AppendValueRequest { key, value, ttl_ms, options }: v1::AppendValueRequest,
    ) -> Result<Self, WireError> {
        request(key, AtomicOp::new(Change::Append, value), ttl_ms, options)
    }
}

impl TryFrom<v1::SwapRequest> for Request {
    type Error = WireError;

    fn try_from(v1::SwapRequest { key, value, ttl_ms, options }: v1::SwapRequest) -> Result<Self, WireError> {
        let change = Change::Replace(Replace { returns_previous: true, ..Default::default() });
        request(key, AtomicOp::new(change, value), ttl_ms, options)
    }
}

impl TryFrom<Outcome> for v1::IncrementResponse {
    type Error = Error;

    fn try_from(outcome: Outcome) -> Result<Self, Error> {
        match outcome {
            Outcome::Atomic { commit_ts: Some(at), evaluation: Evaluation::Count(count) } => {
                Ok(Self { commit_ts: at.raw(), count })
            }
            _ => Err(wrong_outcome("call of Increment", &outcome)),
        }
    }
}

impl TryFrom<Outcome> for v1::AppendValueResponse {
    type Error = Error;

    fn try_from(outcome: Outcome) -> Result<Self, Error> {
        match outcome {
            Outcome::Atomic { commit_ts: Some(at), evaluation: Evaluation::Length(length) } => {
                Ok(Self { commit_ts: at.raw(), length })
            }
            _ => Err(wrong_outcome("call of Append", &outcome)),
        }
    }
}

impl TryFrom<Outcome> for v1::SwapResponse {
    type Error = Error;

    fn try_from(outcome: Outcome) -> Result<Self, Error> {
        match outcome {
            Outcome::Atomic { commit_ts: Some(at), evaluation: Evaluation::Replaced(replaced) } => {
                Ok(Self { commit_ts: at.raw(), previous: replaced.map(encode_version) })
            }
            _ => Err(wrong_outcome("call of Swap", &outcome)),
        }
    }
}
