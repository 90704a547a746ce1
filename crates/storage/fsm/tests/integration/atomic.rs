//! Applies atomic operations.

use drover_types::atomic::{AtomicOp, Change, Evaluation, Replace};
use drover_types::{OpResult, Outcome, Refusal, Versioned, WriteKind};

use crate::support::*;

const MS: u64 = 1 << 16;

fn op(name: &str, value: &str, change: Change) -> WriteKind {
    let op = AtomicOp { max_value_bytes: 8, reserved_bytes: 3, ..AtomicOp::new(change, key(value)) };
    WriteKind::Atomic { key: key(name), op: op.into() }
}

fn edited(mut kind: WriteKind, edit: impl FnOnce(&mut AtomicOp)) -> WriteKind {
    let WriteKind::Atomic { op, .. } = &mut kind else { panic!("{kind:?}") };
    edit(op);
    kind
}

pub fn increment(name: &str) -> WriteKind {
    op(name, "", Change::Increment(1))
}

pub fn append(name: &str, value: &str) -> WriteKind {
    op(name, value, Change::Append)
}

pub fn swap(name: &str, value: &str) -> WriteKind {
    op(name, value, Change::Replace(Replace { returns_previous: true, ..Default::default() }))
}

fn result(commit_ts: u64, evaluation: Evaluation) -> OpResult {
    Ok(Outcome::Atomic { commit_ts: (commit_ts != 0).then(|| ts(commit_ts)), evaluation })
}

fn replaced(value: &str, commit_ts: u64, expire_at: u64) -> Evaluation {
    let expire_at = (expire_at != 0).then(|| ts(expire_at));
    Evaluation::Replaced(Some(Versioned { value: key(value), commit_ts: ts(commit_ts), expire_at }))
}

#[test]
fn the_operations_of_one_entry_build_on_each_other() {
    let (_dir, mut replica) = replica();
    let expiring = |ttl_ms, op| edited(op, |op| op.ttl_ms = Some(ttl_ms));
    let table = [
        (1, expiring(1, increment("k")), Evaluation::Count(1)),
        (2, expiring(9, append("k", "9")), Evaluation::Length(2)),
        (3, increment("k"), Evaluation::Count(20)),
        (4, swap("k", "5"), replaced("20", 3, 2 * MS - 1)),
        (5, expiring(9, increment("k")), Evaluation::Count(6)),
        (6, expiring(1, swap("k", "x")), replaced("6", 5, 0)),
        (2 * MS, increment("k"), Evaluation::Count(1)),
    ];
    let results = replica.writes(table.clone().map(|(now, op, _)| at(now, op)).into());
    assert_eq!(results, table.map(|(now, _, evaluation)| result(now, evaluation)));
}

/// Hazard H44.
#[test]
fn a_retry_gets_the_recorded_result_and_a_settle_only_the_timestamp() {
    let (_dir, mut replica) = replica();
    for now in [10, 20] {
        assert_eq!(replica.write(once(now, increment("k"), "a", 99)), result(10, Evaluation::Count(1)));
        assert_eq!(replica.write(once(now + 1, swap("k", "5"), "b", 99)), result(11, replaced("1", 10, 0)));
        replica.restart();
    }
    assert_eq!(replica.write(once(30, settle("k"), "b", 99)), Ok(Outcome::Written { commit_ts: ts(11) }));
    assert_eq!(replica.write(once(31, append("k", "5"), "b", 99)), Err(Refusal::IdempotencyReused));
}

/// Hazard H39.
#[test]
fn a_failure_is_a_read_and_is_final() {
    let (_dir, mut replica) = replica();
    let mismatch = result(0, Evaluation::Mismatch);
    replica.write(at(1, put("k", "x"))).unwrap();
    assert_eq!(replica.write(once(10, increment("k"), "a", 99)), mismatch);
    assert_eq!(replica.write(at(9, put("k", "1"))), Err(Refusal::TimestampTooLow { floor: ts(10) }));
    replica.write(at(11, put("k", "1"))).unwrap();
    assert_eq!(replica.write(once(12, increment("k"), "a", 99)), mismatch);
    assert_eq!(replica.write(once(13, settle("k"), "a", 99)), Ok(Outcome::CompareFailed { current: None }));
    let too_large = Evaluation::TooLarge { bytes: 9, limit: 8 };
    assert_eq!(replica.write(at(14, append("k", "12345678"))), result(0, too_large));
    assert_eq!(replica.write(at(15, append("k", "1234567"))), result(15, Evaluation::Length(8)));
}

#[test]
fn a_newer_version_or_a_lock_refuses_an_operation() {
    let (_dir, mut replica) = replica();
    replica.write(at(10, put("k", "1"))).unwrap();
    assert_eq!(replica.write(at(9, increment("k"))), Err(Refusal::TimestampTooLow { floor: ts(10) }));
    replica.write(step(12, prepare(txn(1, 1), 11, "k", puts(&[("k", "5")])))).unwrap();
    std::assert_matches!(replica.write(once(13, increment("k"), "a", 99)), Err(Refusal::Locked { .. }));
    replica.write(step(15, decide(txn(1, 1), 11, 14, &["k"], &[]))).unwrap();
    assert_eq!(replica.write(once(16, increment("k"), "a", 99)), result(16, Evaluation::Count(6)));
}

/// Hazard H15.
#[test]
fn a_value_is_copied_only_within_the_reserved_bytes() {
    let (_dir, mut replica) = replica();
    let needs = result(0, Evaluation::NeedsBytes(4));
    replica.write(at(1, put("k", "four"))).unwrap();
    assert_eq!(replica.write(at(2, append("k", "!"))), needs);
    // The second round copies from the record.
    for now in [10, 20] {
        assert_eq!(replica.write(once(now, swap("k", ""), "a", 99)), needs);
        let enough = edited(swap("k", ""), |op| op.reserved_bytes = 4);
        assert_eq!(replica.write(once(now + 1, enough, "a", 99)), result(11, replaced("four", 1, 0)));
    }
}
