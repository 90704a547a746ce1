//! An atomic operation as a call, and its result. Does no I/O.

use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, Idempotency, Limits, Timestamp, Versioned};
use drover_wire::decode_version;
use drover_wire::proto::v1;
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::session_call::Call;

use crate::Class;
use crate::drive::malformed;
use crate::request::{millis, write_options};

/// A change that the cluster computes from a key's current value.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Atomic {
    /// Adds to a counter. `ttl` applies only if this creates the key.
    Increment { by: i64, ttl: Option<Duration> },
    /// Adds bytes to the end of the value. `ttl` applies only if this creates the key.
    Append { value: Bytes, ttl: Option<Duration> },
    /// Replaces the value and its expiry.
    Swap { value: Bytes, ttl: Option<Duration> },
}

/// The result of an [`Atomic`] operation.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum AtomicAnswer {
    /// `count` is the sum.
    Incremented { commit_ts: Timestamp, count: i64 },
    /// `length` is the size of the whole value, in bytes.
    Appended { commit_ts: Timestamp, length: u64 },
    /// `previous` is the version that was replaced.
    Swapped { commit_ts: Timestamp, previous: Option<Versioned> },
}

impl Atomic {
    pub(super) fn check(&self, key: &[u8], limits: &Limits) -> Result<(), Error> {
        limits.check_key(key)?;
        match self {
            Self::Increment { .. } => Ok(()),
            Self::Append { value, .. } | Self::Swap { value, .. } => limits.check_value(value),
        }
    }

    pub(super) fn call(&self, key: Bytes, idempotency: &Idempotency) -> Call {
        let (Self::Increment { ttl, .. } | Self::Append { ttl, .. } | Self::Swap { ttl, .. }) = self;
        let ttl_ms = ttl.map_or(0, |ttl| millis(ttl).max(1));
        let options = write_options(Some(idempotency));
        match self.clone() {
            Self::Increment { by, .. } => Call::Increment(v1::IncrementRequest { key, by, ttl_ms, options }),
            Self::Append { value, .. } => Call::Append(v1::AppendValueRequest { key, value, ttl_ms, options }),
            Self::Swap { value, .. } => Call::Swap(v1::SwapRequest { key, value, ttl_ms, options }),
        }
    }
}

impl AtomicAnswer {
    /// The timestamp of the new version.
    pub fn commit_ts(&self) -> Timestamp {
        match self {
            Self::Incremented { commit_ts, .. }
            | Self::Appended { commit_ts, .. }
            | Self::Swapped { commit_ts, .. } => *commit_ts,
        }
    }

    pub(super) fn decode(answer: Answer) -> Result<Self, Error> {
        let at = Timestamp::from_raw;
        Ok(match answer {
            Answer::Increment(done) => Self::Incremented { commit_ts: at(done.commit_ts), count: done.count },
            Answer::Append(done) => Self::Appended { commit_ts: at(done.commit_ts), length: done.length },
            Answer::Swap(done) => {
                Self::Swapped { commit_ts: at(done.commit_ts), previous: done.previous.map(decode_version) }
            }
            _ => return Err(unexpected()),
        })
    }
}

pub(super) fn unexpected() -> Error {
    malformed(Class::NamedWrite, "an unexpected response to an atomic operation")
}
