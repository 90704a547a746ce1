//! Computes what an atomic operation writes and returns, from the key's live value.
//!
//! Logs replay through these rules, so they must never change.

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::atomic::{AtomicOp, Change, CounterError, Evaluation, Replace, Rule, add_to_counter};
use drover_types::{Outcome, Refusal, TxnUpdate, Versioned, WriteKind};
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};

const MAX_FIELD: u64 = i64::MAX as u64;

/// Returns the new value and the result, or why nothing is written.
pub fn evaluate(op: &AtomicOp, current: Option<&Versioned>) -> Result<(Bytes, Evaluation), Evaluation> {
    let old = current.map(|current| current.value.clone()).unwrap_or_default();
    let (head, result) = match &op.change {
        Change::Increment(by) => {
            let sum = add_to_counter(current.map(|_| &old[..]), *by).map_err(|error| match error {
                CounterError::NotACounter => Evaluation::Mismatch,
                CounterError::Overflow { count, .. } => Evaluation::Overflow(count),
            })?;
            (sum.to_string().into(), Evaluation::Count(sum))
        }
        Change::Append => (old.clone(), Evaluation::Length((old.len() + op.value.len()) as u64)),
        Change::Replace(replace) => {
            let previous = current.filter(|_| replace.returns_previous).cloned();
            (next_header(replace, current).ok_or(Evaluation::Mismatch)?, Evaluation::Replaced(previous))
        }
    };
    let bytes = (head.len() + op.value.len()) as u64;
    let limit = op.max_value_bytes;
    if bytes > limit {
        return Err(Evaluation::TooLarge { bytes, limit });
    }
    if op.copies_value() {
        check_reserved(&old, op.reserved_bytes as usize)?;
    }
    Ok(([head, op.value.clone()].concat().into(), result))
}

/// The put that a transaction's increment of `key` amounts to. It keeps the expiry of the `current` value, and
/// only a new counter gets `ttl_ms`.
pub(crate) fn sum(key: &Bytes, current: Option<Versioned>, by: i64, ttl_ms: Option<u64>) -> Result<TxnUpdate, Refusal> {
    let sum = add_to_counter(current.as_ref().map(|current| &current.value[..]), by);
    let sum = if guards::on(Guard::TxnSumChecked) { sum } else { sum.or(Ok(by)) };
    let value = sum.map_err(|error| Refusal::Counter { key: key.clone(), error })?.to_string().into();
    Ok(match current.map(|current| current.expire_at) {
        Some(Some(expire_at)) => TxnUpdate::PutUntil { value, expire_at },
        Some(None) => TxnUpdate::Put { value, ttl_ms: None },
        None => TxnUpdate::Put { value, ttl_ms },
    })
}

/// The reply to a retry or a settle of an operation with the outcome `recorded`.
pub fn replay(recorded: Outcome, kind: &WriteKind) -> Outcome {
    let Outcome::Atomic { commit_ts, evaluation } = &recorded else { return recorded };
    match (kind, evaluation) {
        // A settle needs no read grant, so it learns only whether the key was written.
        (WriteKind::Settle { .. }, _) => {
            commit_ts.map_or(Outcome::CompareFailed { current: None }, |commit_ts| Outcome::Written { commit_ts })
        }
        (_, Evaluation::Replaced(Some(previous))) => match check_reserved(&previous.value, kind.reserved_bytes()) {
            Ok(()) => recorded,
            Err(evaluation) => Outcome::Atomic { commit_ts: None, evaluation },
        },
        _ => recorded,
    }
}

/// Without this check, one small entry could make every replica hold hundreds of large values.
fn check_reserved(copied: &[u8], reserved_bytes: usize) -> Result<(), Evaluation> {
    match copied.len() > reserved_bytes && guards::on(Guard::AtomicBytesReserved) {
        true => Err(Evaluation::NeedsBytes(u32::try_from(copied.len()).unwrap_or(u32::MAX))),
        false => Ok(()),
    }
}

/// The header of the new value, or `None` if the current one does not meet the conditions.
pub fn next_header(replace: &Replace, current: Option<&Versioned>) -> Option<Bytes> {
    let commit_ts = current.map(|current| current.commit_ts);
    let is_stale = replace.version.is_some() && replace.version != commit_ts;
    if (is_stale || replace.requires_absence && current.is_some()) && guards::on(Guard::CompareGate) {
        return None;
    }
    let mut rest = current.map(|current| &current.value[..]);
    let mut header = Vec::new();
    for rule in &replace.header {
        let old = if let Some(rest) = &mut rest { Some(take_field(rest)?) } else { None };
        let new = match (*rule, old) {
            (Rule::Constant(number), old) if old.is_none_or(|old| old == number) => number,
            (Rule::Counter, None) => 1,
            (Rule::Counter, Some(count @ 1..MAX_FIELD)) => count + 1,
            (Rule::Constant(_) | Rule::Counter, _) => return None,
            (Rule::Created { base, origin, step }, Some(0)) => {
                base.saturating_add(commit_ts?.raw().saturating_sub(origin).checked_div(step)?).min(MAX_FIELD)
            }
            (Rule::Created { .. }, old) => old.unwrap_or(0),
        };
        encode_varint(new, &mut header);
    }
    Some(header.into())
}

/// Reads a varint in its shortest form.
fn take_field(rest: &mut &[u8]) -> Option<u64> {
    let before = rest.len();
    let number = decode_varint(rest).ok()?;
    (number <= MAX_FIELD && before - rest.len() == encoded_len_varint(number)).then_some(number)
}

#[cfg(test)]
mod tests {
    use drover_types::Timestamp;

    use super::*;

    fn version(value: &'static [u8]) -> Versioned {
        Versioned { value: value.into(), commit_ts: Timestamp::from_raw(50), expire_at: None }
    }

    #[test]
    fn a_counter_is_a_decimal_integer_that_never_wraps() {
        let add = |value: &'static str, by| {
            let op = AtomicOp { max_value_bytes: 2, ..AtomicOp::new(Change::Increment(by), Bytes::new()) };
            evaluate(&op, Some(&version(value.as_bytes())))
        };
        assert_eq!(add("+007", -9), Ok(("-2".into(), Evaluation::Count(-2))));
        for value in ["", " 1", "1\n", "1.0", "1e3", "0x1", "9223372036854775808"] {
            assert_eq!(add(value, 1), Err(Evaluation::Mismatch), "{value:?}");
        }
        assert_eq!(add("1", i64::MAX), Err(Evaluation::Overflow(1)));
        assert_eq!(add("-1", i64::MIN), Err(Evaluation::Overflow(-1)));
        assert_eq!(add("99", 1), Err(Evaluation::TooLarge { bytes: 3, limit: 2 }));
    }

    #[test]
    fn a_header_follows_its_rules_or_does_not_match() {
        let rules = [Rule::Constant(1), Rule::Created { base: 3, origin: 10, step: 8 }, Rule::Counter];
        let next = |required: Option<u64>, value: Option<&'static [u8]>| {
            let replace =
                Replace { header: rules.into(), version: required.map(Timestamp::from_raw), ..Default::default() };
            next_header(&replace, value.map(version).as_ref()).map(Vec::from)
        };
        assert_eq!(next(None, None), Some(vec![1, 0, 1]));
        assert_eq!(next(None, Some(&[1, 0, 1, 99])), Some(vec![1, 8, 2]));
        assert_eq!(next(Some(50), Some(&[1, 5, 127])), Some(vec![1, 5, 128, 1]));
        assert_eq!(next(Some(49), Some(&[1, 5, 1])), None);
        assert_eq!(next(Some(50), None), None);
        let full: &[u8] = &[1, 5, 255, 255, 255, 255, 255, 255, 255, 255, 127];
        for foreign in [full, &[], &[2, 5, 1], &[129, 0, 5, 1], &[1, 5, 0], &[1, 5, 128]] {
            assert_eq!(next(None, Some(foreign)), None, "{foreign:?}");
        }
    }
}
