//! Atomic operations, as released programs pass them to the functions that take a [`WriteKind`] or return an [`Outcome`].
//!
//! Those types have no variant for them, so an operation is packed into a compare-and-set, and its outcome into that of
//! a range delete. A number that cannot otherwise occur marks each. They are unpacked before they reach the node.

use std::mem::take;

use drover_hlc::Timestamp;
use drover_kv::{Error, Expectation, Outcome, Update, Versioned, WriteKind};
use prost::Message;

use super::Released;
pub use crate::proto::storage::v1::atomic_op::Change;
pub use crate::proto::storage::v1::atomic_outcome::{Evaluation, Mismatch, Replaced, TooLarge};
pub use crate::proto::storage::v1::header_field::{Rule, Scale};
pub use crate::proto::storage::v1::{AtomicOp, AtomicOutcome, AtomicReplace, HeaderField};
use crate::proto::v1;
use crate::version::optional_ts;

/// How the refusal of a cluster below version 0.4 starts. Clients then use compare-and-set.
pub const UNSUPPORTED: &str = "atomic operations need";

/// The bytes that apply may copy for a write, besides its payload.
pub fn reserved_bytes(kind: &WriteKind) -> usize {
    AtomicOp::unpack(kind).map_or(0, |op| op.reserved_bytes as usize)
}

/// Far above any TTL that a release accepts, and any number of keys in a batch.
pub(super) const MARKER: u64 = 0b11 << 62;

impl AtomicOp {
    /// Whether the outcome includes the replaced value.
    pub fn returns_previous(&self) -> bool {
        matches!(&self.change, Some(Change::Replace(replace)) if replace.returns_previous)
    }

    /// Whether apply copies the current value, for which the operation must reserve bytes.
    pub fn copies_value(&self) -> bool {
        self.returns_previous() || matches!(self.change, Some(Change::Append(_)))
    }

    fn validated(self) -> Option<Self> {
        crate::atomics::decode_atomic(self.clone()).is_ok().then_some(self)
    }

    /// The operation as a write.
    pub fn pack(mut self) -> WriteKind {
        let (key, update) = (take(&mut self.key), Update::Put { value: take(&mut self.value), ttl_ms: Some(MARKER) });
        WriteKind::CompareAndSet { key, expect: Expectation::Value(self.encode_to_vec().into()), update }
    }

    /// The inverse of [`AtomicOp::pack`], or `None` for any other write.
    pub fn unpack(kind: &WriteKind) -> Option<Self> {
        let WriteKind::CompareAndSet { key, expect: Expectation::Value(rest), update } = kind else { return None };
        let Update::Put { value, ttl_ms: Some(MARKER) } = update else { return None };
        Self { key: key.clone(), value: value.clone(), ..Self::decode(&rest[..]).ok()? }.validated()
    }

    /// The operation as an update of a transaction, whose mutation has the key. From cluster version 0.5, a protocol may
    /// commit it within one group. Across groups, or if the operation fails, the transaction has a conflict.
    pub fn into_update(self) -> Update {
        Update::Put { value: self.encode_to_vec().into(), ttl_ms: Some(MARKER) }
    }

    /// The inverse of [`AtomicOp::into_update`], or `None` for any other update.
    pub fn from_update(update: &Update) -> Option<Self> {
        let Update::Put { value, ttl_ms: Some(MARKER) } = update else { return None };
        Self::decode(value.clone()).ok()?.validated()
    }
}

impl AtomicOutcome {
    /// The outcome of an operation that wrote nothing.
    pub fn unwritten(evaluation: Evaluation) -> Self {
        Self { commit_ts: 0, evaluation: Some(evaluation) }
    }

    /// The size of the replaced value that the outcome includes.
    pub fn previous_bytes(&self) -> usize {
        if let Some(Evaluation::Replaced(previous)) = &self.evaluation { previous.value.len() } else { 0 }
    }

    /// The outcome as that of a write.
    pub fn pack(&self) -> Outcome {
        let commit_ts = Timestamp::from_raw(self.commit_ts);
        Outcome::RangeDeleted { commit_ts, deleted: MARKER, resume: Some(self.encode_to_vec().into()) }
    }

    /// The inverse of [`AtomicOutcome::pack`], or `None` for any other outcome.
    pub fn unpack(outcome: &Outcome) -> Option<Self> {
        let Outcome::RangeDeleted { deleted: MARKER, resume: Some(encoded), .. } = outcome else { return None };
        Self::decode(encoded.clone()).ok()
    }
}

impl Replaced {
    /// The previous version, if the outcome has one.
    pub fn into_version(self) -> Option<Versioned> {
        let (commit_ts, expire_at) = (optional_ts(self.commit_ts)?, optional_ts(self.expire_at));
        Some(Versioned { value: self.value, commit_ts, expire_at })
    }
}

macro_rules! responses {
    ($($response:ident)*) => {$(
        impl TryFrom<Outcome> for v1::$response {
            type Error = Error;

            fn try_from(outcome: Outcome) -> Result<Self, Error> {
                Ok(outcome.into_node().try_into()?)
            }
        }
    )*};
}

responses!(IncrementResponse AppendValueResponse SwapResponse);

#[cfg(test)]
mod tests {
    use super::*;

    use crate::proto::storage::v1 as pb;
    use crate::{Request, decode_operation};

    #[test]
    fn no_message_passes_a_compare_and_set_off_as_an_atomic_operation() {
        let rest = || AtomicOp { change: Some(Change::Increment(1)), ..Default::default() }.encode_to_vec().into();
        for (ttl_ms, is_valid) in [(1, true), (MARKER, false)] {
            let request = v1::CompareAndSetRequest {
                expect: Some(v1::Expectation { expect: Some(v1::expectation::Expect::Value(rest())) }),
                update: Some(v1::compare_and_set_request::Update::Put(v1::PutUpdate { value: "v".into(), ttl_ms })),
                ..Default::default()
            };
            assert_eq!(Request::try_from(request).is_ok(), is_valid);
            let kind = Some(pb::operation::Kind::CompareAndSet(pb::CompareAndSetOp {
                key: "k".into(),
                expect: Some(pb::compare_and_set_op::Expect::Value(rest())),
                put_value: Some("v".into()),
                ttl_ms: Some(ttl_ms),
            }));
            assert_eq!(decode_operation(pb::Operation { kind, ..Default::default() }).is_ok(), is_valid);
        }
    }
}
