//! Converts atomic operations and their outcomes to and from the stored messages. `rpc` does so for those of clients.

mod rpc;

use bytes::Bytes;
use drover_types::atomic::{AtomicOp, Change, Evaluation, Replace, Rule};
use drover_types::{Outcome, Timestamp, Versioned};

use crate::WireError;
use crate::proto::storage::v1 as pb;
use crate::proto::storage::v1::atomic_op::Change as PbChange;
use crate::proto::storage::v1::atomic_outcome::{Evaluation as PbEvaluation, Replaced, TooLarge};
use crate::proto::storage::v1::header_field::{Rule as PbRule, Scale};
use crate::request::ttl;
use crate::version::{optional_ts, raw_ts};

/// Encodes an operation on `key`. In a transaction the key is empty, because the mutation has it.
pub fn encode_atomic(key: Bytes, op: &AtomicOp) -> pb::AtomicOp {
    let change = Some(match &op.change {
        Change::Increment(by) => PbChange::Increment(*by),
        Change::Append => PbChange::Append(Default::default()),
        Change::Replace(replace) => PbChange::Replace(pb::AtomicReplace {
            header: replace.header.iter().map(encode_rule).collect(),
            version: replace.version.map(Timestamp::raw),
            returns_previous: replace.returns_previous,
            requires_absence: replace.requires_absence,
        }),
    });
    let AtomicOp { ttl_ms, max_value_bytes, reserved_bytes, .. } = *op;
    pb::AtomicOp { key, value: op.value.clone(), ttl_ms: ttl_ms.unwrap_or(0), max_value_bytes, reserved_bytes, change }
}

/// Decodes a key and its operation. Refuses an unknown change or rule, which a later build would evaluate differently.
pub(crate) fn decode_atomic(op: pb::AtomicOp) -> Result<(Bytes, Box<AtomicOp>), WireError> {
    let pb::AtomicOp { key, value, ttl_ms, max_value_bytes, reserved_bytes, change } = op;
    let change = match change.ok_or(WireError::Missing("change"))? {
        PbChange::Increment(by) => Change::Increment(by),
        PbChange::Append(_) => Change::Append,
        PbChange::Replace(replace) => Change::Replace(Replace {
            header: replace.header.into_iter().map(decode_rule).collect::<Result<_, _>>()?,
            version: replace.version.map(Timestamp::from_raw),
            returns_previous: replace.returns_previous,
            requires_absence: replace.requires_absence,
        }),
    };
    Ok((key, Box::new(AtomicOp { change, value, ttl_ms: ttl(ttl_ms), max_value_bytes, reserved_bytes })))
}

fn encode_rule(rule: &Rule) -> pb::HeaderField {
    let rule = match *rule {
        Rule::Constant(number) => PbRule::Constant(number),
        Rule::Counter => PbRule::Counter(Default::default()),
        Rule::Created { base, origin, step } => PbRule::Created(Scale { base, origin, step }),
    };
    pb::HeaderField { rule: Some(rule) }
}

fn decode_rule(field: pb::HeaderField) -> Result<Rule, WireError> {
    Ok(match field.rule.ok_or(WireError::Missing("rule"))? {
        PbRule::Constant(number) => Rule::Constant(number),
        PbRule::Counter(_) => Rule::Counter,
        PbRule::Created(Scale { base, origin, step }) => Rule::Created { base, origin, step },
    })
}

/// Encodes the fields of an [`Outcome::Atomic`].
pub fn encode_atomic_outcome(commit_ts: Option<Timestamp>, evaluation: Evaluation) -> pb::AtomicOutcome {
    let evaluation = match evaluation {
        Evaluation::Count(count) => PbEvaluation::Count(count),
        Evaluation::Length(length) => PbEvaluation::Length(length),
        Evaluation::Replaced(None) => PbEvaluation::Replaced(Replaced::default()),
        Evaluation::Replaced(Some(Versioned { value, commit_ts, expire_at })) => {
            PbEvaluation::Replaced(Replaced { value, commit_ts: commit_ts.raw(), expire_at: raw_ts(expire_at) })
        }
        Evaluation::Mismatch => PbEvaluation::Mismatch(Default::default()),
        Evaluation::Overflow(count) => PbEvaluation::Overflow(count),
        Evaluation::TooLarge { bytes, limit } => PbEvaluation::TooLarge(TooLarge { bytes, limit }),
        Evaluation::NeedsBytes(bytes) => PbEvaluation::NeedsBytes(bytes),
    };
    pb::AtomicOutcome { commit_ts: raw_ts(commit_ts), evaluation: Some(evaluation) }
}

/// Decodes an [`Outcome::Atomic`].
///
/// # Errors
/// If the evaluation is missing or unknown.
pub fn decode_atomic_outcome(outcome: pb::AtomicOutcome) -> Result<Outcome, WireError> {
    let evaluation = match outcome.evaluation.ok_or(WireError::Missing("evaluation"))? {
        PbEvaluation::Count(count) => Evaluation::Count(count),
        PbEvaluation::Length(length) => Evaluation::Length(length),
        PbEvaluation::Replaced(Replaced { value, commit_ts, expire_at }) => {
            Evaluation::Replaced(optional_ts(commit_ts).map(|commit_ts| Versioned {
                value,
                commit_ts,
                expire_at: optional_ts(expire_at),
            }))
        }
        PbEvaluation::Mismatch(_) => Evaluation::Mismatch,
        PbEvaluation::Overflow(count) => Evaluation::Overflow(count),
        PbEvaluation::TooLarge(TooLarge { bytes, limit }) => Evaluation::TooLarge { bytes, limit },
        PbEvaluation::NeedsBytes(bytes) => Evaluation::NeedsBytes(bytes),
    };
    Ok(Outcome::Atomic { commit_ts: optional_ts(outcome.commit_ts), evaluation })
}
