//! Atomic operations.

use drover_types::atomic::{AtomicOp, Change, Evaluation, Replace, Rule};
use drover_types::{Outcome, Timestamp, Versioned, WriteKind, WriteOp};
use drover_wire::{GroupOp, GroupReply};

use super::{Case, group};

pub fn cases() -> Vec<Case> {
    let ts = Timestamp::from_raw;
    let write = |name, change| {
        let op = AtomicOp { change, value: "v".into(), ttl_ms: Some(3), max_value_bytes: 4, reserved_bytes: 5 };
        let kind = WriteKind::Atomic { key: "k".into(), op: Box::new(op) };
        group::call(name, GroupOp::Write(WriteOp { kind, observed_version: None, idempotency: None }))
    };
    let outcome = |name, commit_ts, evaluation| {
        group::answer(name, Ok(GroupReply::Written(Outcome::Atomic { commit_ts, evaluation })))
    };
    let header = vec![Rule::Constant(0), Rule::Counter, Rule::Created { base: 1, origin: 2, step: 3 }];
    let replace = Replace { header, version: Some(ts(7)), returns_previous: true, requires_absence: false };
    let replaced = Versioned { value: "v".into(), commit_ts: ts(7), expire_at: Some(ts(10)) };
    vec![
        write("GroupRequest/increment", Change::Increment(-1)),
        write("GroupRequest/append", Change::Append),
        write("GroupRequest/replace", Change::Replace(replace)),
        write("GroupRequest/create", Change::Replace(Replace { requires_absence: true, ..Default::default() })),
        outcome("GroupResponse/atomic_count", Some(ts(9)), Evaluation::Count(-1)),
        outcome("GroupResponse/atomic_length", Some(ts(9)), Evaluation::Length(1)),
        outcome("GroupResponse/atomic_replaced", Some(ts(9)), Evaluation::Replaced(Some(replaced))),
        outcome("GroupResponse/atomic_mismatch", None, Evaluation::Mismatch),
        outcome("GroupResponse/atomic_overflow", None, Evaluation::Overflow(-1)),
        outcome("GroupResponse/atomic_too_large", None, Evaluation::TooLarge { bytes: 5, limit: 4 }),
        outcome("GroupResponse/atomic_needs_bytes", None, Evaluation::NeedsBytes(6)),
    ]
}
