//! The requests and responses of `Increment`, `Append` and `Swap`.

use drover_kv::{Error, Outcome};

use super::{AtomicOp, AtomicOutcome, AtomicReplace, Change, Evaluation};
use crate::proto::v1;
use crate::request::{keyspace_of, write_options};
use crate::response::wrong_outcome;
use crate::{Request, WireError, encode_version};

fn request(op: AtomicOp, options: Option<v1::Options>) -> Result<Request, WireError> {
    let keyspace = keyspace_of(options.as_ref());
    Ok(Request::Write { kind: op.pack(), options: write_options(options)? }.in_keyspace(keyspace))
}

impl TryFrom<v1::IncrementRequest> for Request {
    type Error = WireError;

    fn try_from(v1::IncrementRequest { key, by, ttl_ms, options }: v1::IncrementRequest) -> Result<Self, WireError> {
        request(AtomicOp { key, ttl_ms, change: Some(Change::Increment(by)), ..Default::default() }, options)
    }
}

impl TryFrom<v1::AppendValueRequest> for Request {
    type Error = WireError;

    fn try_from(
        v1::AppendValueRequest { key, value, ttl_ms, options }: v1::AppendValueRequest,
    ) -> Result<Self, WireError> {
        let change = Some(Change::Append(Default::default()));
        request(AtomicOp { key, value, ttl_ms, change, ..Default::default() }, options)
    }
}

impl TryFrom<v1::SwapRequest> for Request {
    type Error = WireError;

    fn try_from(v1::SwapRequest { key, value, ttl_ms, options }: v1::SwapRequest) -> Result<Self, WireError> {
        let change = Some(Change::Replace(AtomicReplace { returns_previous: true, ..Default::default() }));
        request(AtomicOp { key, value, ttl_ms, change, ..Default::default() }, options)
    }
}

impl TryFrom<Outcome> for v1::IncrementResponse {
    type Error = Error;

    fn try_from(outcome: Outcome) -> Result<Self, Error> {
        match AtomicOutcome::unpack(&outcome) {
            Some(AtomicOutcome { commit_ts, evaluation: Some(Evaluation::Count(count)) }) => {
                Ok(Self { commit_ts, count })
            }
            _ => Err(wrong_outcome("call of Increment", &outcome)),
        }
    }
}

impl TryFrom<Outcome> for v1::AppendValueResponse {
    type Error = Error;

    fn try_from(outcome: Outcome) -> Result<Self, Error> {
        match AtomicOutcome::unpack(&outcome) {
            Some(AtomicOutcome { commit_ts, evaluation: Some(Evaluation::Length(length)) }) => {
                Ok(Self { commit_ts, length })
            }
            _ => Err(wrong_outcome("call of Append", &outcome)),
        }
    }
}

impl TryFrom<Outcome> for v1::SwapResponse {
    type Error = Error;

    fn try_from(outcome: Outcome) -> Result<Self, Error> {
        match AtomicOutcome::unpack(&outcome) {
            Some(AtomicOutcome { commit_ts, evaluation: Some(Evaluation::Replaced(replaced)) }) => {
                Ok(Self { commit_ts, previous: replaced.into_version().map(encode_version) })
            }
            _ => Err(wrong_outcome("call of Swap", &outcome)),
        }
    }
}
