//! Atomic operations.

use drover_types::WriteOp;
use drover_wire::atomic::{
    AtomicOp, AtomicOutcome, AtomicReplace, Change, Evaluation, HeaderField, Mismatch, Replaced, Rule, Scale, TooLarge,
};
use drover_wire::proto::v1;
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::{GroupOp, GroupReply};

use super::{Case, case, group};

pub fn cases() -> Vec<Case> {
    let (key, value, options) = (|| "k".into(), || "v".into(), || Some(v1::Options::default()));
    let call = |name, call| case(name, v1::SessionCall { id: 0, call: Some(call) });
    let answer = |name, answer| case(name, v1::SessionAnswer { answer: Some(answer), ..Default::default() });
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
        call(
            "SessionCall/increment",
            Call::Increment(v1::IncrementRequest { key: key(), by: -1, ttl_ms: 3, options: options() }),
        ),
        call(
            "SessionCall/append",
            Call::Append(v1::AppendValueRequest { key: key(), value: value(), ttl_ms: 3, options: options() }),
        ),
        call(
            "SessionCall/swap",
            Call::Swap(v1::SwapRequest { key: key(), value: value(), ttl_ms: 3, options: options() }),
        ),
        answer("SessionAnswer/increment", Answer::Increment(v1::IncrementResponse { commit_ts: 9, count: -1 })),
        answer("SessionAnswer/append", Answer::Append(v1::AppendValueResponse { commit_ts: 9, length: 1 })),
        answer(
            "SessionAnswer/swap",
            Answer::Swap(v1::SwapResponse { commit_ts: 9, previous: Some(Default::default()) }),
        ),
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
