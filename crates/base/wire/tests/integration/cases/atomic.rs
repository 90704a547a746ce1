//! Atomic operations.

use drover_types::WriteOp;
use drover_wire::atomic::{
    AtomicOp, AtomicOutcome, AtomicReplace, Change, Evaluation, HeaderField, Mismatch, Replaced, Rule, Scale, TooLarge,
};
use drover_wire::{GroupOp, GroupReply};

use super::{Case, group};

pub fn cases() -> Vec<Case> {
    let (key, value) = (|| "k".into(), || "v".into());
    let write = |name, change| {
        let op = AtomicOp {
            key: key(),
            value: value(),
            ttl_ms: 3,
            max_value_bytes: 4,
            reserved_bytes: 5,
            change: Some(change),
        };
        group::call(name, GroupOp::Write(WriteOp { kind: op.pack(), observed_version: None, idempotency: None }))
    };
    let outcome = |name, commit_ts, evaluation| {
        group::answer(name, Ok(GroupReply::Written(AtomicOutcome { commit_ts, evaluation: Some(evaluation) }.pack())))
    };
    let rules =
        [Rule::Constant(0), Rule::Counter(Default::default()), Rule::Created(Scale { base: 1, origin: 2, step: 3 })];
    let header = rules.map(|rule| HeaderField { rule: Some(rule) }).into();
    vec![
        write("GroupRequest/increment", Change::Increment(-1)),
        write("GroupRequest/append", Change::Append(Default::default())),
        write(
            "GroupRequest/replace",
            Change::Replace(AtomicReplace {
                header,
                version: Some(7),
                returns_previous: true,
                requires_absence: false,
            }),
        ),
        write("GroupRequest/create", Change::Replace(AtomicReplace { requires_absence: true, ..Default::default() })),
        outcome("GroupResponse/atomic_count", 9, Evaluation::Count(-1)),
        outcome("GroupResponse/atomic_length", 9, Evaluation::Length(1)),
        outcome(
            "GroupResponse/atomic_replaced",
            9,
            Evaluation::Replaced(Replaced { value: value(), commit_ts: 7, expire_at: 10 }),
        ),
        outcome("GroupResponse/atomic_mismatch", 0, Evaluation::Mismatch(Mismatch {})),
        outcome("GroupResponse/atomic_overflow", 0, Evaluation::Overflow(-1)),
        outcome("GroupResponse/atomic_too_large", 0, Evaluation::TooLarge(TooLarge { bytes: 5, limit: 4 })),
        outcome("GroupResponse/atomic_needs_bytes", 0, Evaluation::NeedsBytes(6)),
    ]
}
