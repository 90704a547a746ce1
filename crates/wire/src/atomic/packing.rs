//! Carries atomic operations and their outcomes through a node.
//!
//! [`WriteKind`] and [`Outcome`] are released and cannot grow. An operation therefore travels as a compare-and-set,
//! whose routing and gates it needs anyway, and its outcome as that of a range delete, the only one with a commit
//! timestamp and bytes. A number that cannot otherwise occur marks each. This form exists only in memory: requests,
//! peer messages, logs and records have fields of their own.

use std::mem::take;

use drover_hlc::Timestamp;
use drover_kv::{Expectation, Outcome, Update, WriteKind};
use prost::Message;

use super::{AtomicOp, AtomicOutcome};
use crate::WireError;

/// Far above any TTL that a release accepts, and any number of keys in a batch.
const MARKER: u64 = 0b11 << 62;

/// Refuses an update that would pass for an atomic operation.
pub(crate) fn refuse_marker(update: Update) -> Result<Update, WireError> {
    match update {
        Update::Put { ttl_ms: Some(MARKER), .. } => {
            Err(WireError::Contradiction("the time to live is above the limit"))
        }
        update => Ok(update),
    }
}

impl AtomicOp {
    /// The operation as a write.
    pub fn pack(mut self) -> WriteKind {
        let (key, update) = (take(&mut self.key), Update::Put { value: take(&mut self.value), ttl_ms: Some(MARKER) });
        WriteKind::CompareAndSet { key, expect: Expectation::Value(self.encode_to_vec().into()), update }
    }

    /// The inverse of [`AtomicOp::pack`], or `None` for any other write.
    pub fn unpack(kind: &WriteKind) -> Option<Self> {
        let WriteKind::CompareAndSet { key, expect: Expectation::Value(rest), update } = kind else { return None };
        let Update::Put { value, ttl_ms: Some(MARKER) } = update else { return None };
        Self { key: key.clone(), value: value.clone(), ..Self::decode(&rest[..]).ok()? }.validated().ok()
    }

    /// The operation as an update of a transaction, whose mutation has the key. From cluster version 0.5, a protocol may
    /// commit it within one group. Across groups, or if the operation fails, the transaction has a conflict.
    pub fn into_update(self) -> Update {
        Update::Put { value: self.encode_to_vec().into(), ttl_ms: Some(MARKER) }
    }

    /// The inverse of [`AtomicOp::into_update`], or `None` for any other update.
    pub fn from_update(update: &Update) -> Option<Self> {
        let Update::Put { value, ttl_ms: Some(MARKER) } = update else { return None };
        Self::decode(value.clone()).ok()?.validated().ok()
    }
}

impl AtomicOutcome {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::atomic::Change;
    use crate::proto::{storage::v1 as pb, v1};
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
