//! Checks that each key is a linearizable register, including its versions.
//!
//! A history is linearizable if each key's is (Herlihy and Wing's locality), so keys are checked in parallel. `model`
//! is the sequential specification, and `wgl` searches for an order that satisfies it. The value of an event has the
//! fields `key`, `action` (an [`Action`]) and, on success, `answer` (a [`Reply`]).

mod bits;
mod model;
mod operation;
mod verdict;
mod wgl;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

pub use operation::{Action, Expect, Reply, Seen};
use operation::{Completion, Operation};
use serde_json::Value;
use verdict::Verdict;

use crate::history::{Event, Op, Process, Type, operations};
use crate::{Finding, Report};

/// Checks all keys within `budget`.
pub fn check(events: &[Event], budget: Duration) -> Report {
    let mut keys: BTreeMap<String, Vec<Operation>> = BTreeMap::new();
    for op in operations(events) {
        let Some(operation) = operation(&op) else {
            return Report { unknown: Some("not a register history".to_owned()), ..Report::default() };
        };
        keys.entry(operation.key.clone()).or_default().push(operation);
    }
    let mut report = Report::default();
    for verdict in search(&Vec::from_iter(keys), Instant::now() + budget) {
        match verdict {
            Verdict::Correct => {}
            Verdict::Unknown { key } => report.unknown = Some(format!("the checker timed out at key {key}")),
            Verdict::Violation(violation) => {
                let events = violation.linearized.iter().chain(&violation.stuck);
                let events = events.flat_map(|op| std::iter::once(op.called).chain(op.returned)).collect();
                report.findings.push(Finding::new("not-linearizable", violation.to_string(), events));
            }
        }
    }
    // Keys are checked in parallel, so the order of findings varies.
    report.findings.sort_by(|one, other| one.explanation.cmp(&other.explanation));
    report
}

fn search(keys: &[(String, Vec<Operation>)], deadline: Instant) -> Vec<Verdict> {
    let next = AtomicUsize::new(0);
    let work = || {
        let claimed = std::iter::from_fn(|| keys.get(next.fetch_add(1, Ordering::Relaxed)));
        claimed.map(|(key, operations)| wgl::check(key, operations, deadline)).collect::<Vec<_>>()
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("the search does not panic")).collect()
    })
}

fn operation(op: &Op<'_>) -> Option<Operation> {
    let Event { value, index, process, .. } = op.invoke;
    let action: Action = serde_json::from_value(value["action"].clone()).ok()?;
    let answer = |value: &Value| serde_json::from_value::<Reply>(value["answer"].clone()).ok();
    let ended = match op.end {
        None => None,
        Some(end) => Some(match end.kind {
            Type::Ok => Completion::Answered(answer(&end.value)?),
            Type::Fail => Completion::Refused,
            Type::Invoke | Type::Info => Completion::Unknown,
        }),
    };
    Some(Operation {
        client: match process {
            Process::Client(number) => *number,
            Process::Nemesis(_) => return None,
        },
        key: value["key"].as_str()?.to_owned(),
        action,
        called: *index,
        returned: op.end.map(|end| end.index),
        ended,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::history::Type::{Fail, Info, Invoke, Ok};
    use crate::testing::history;

    fn request(action: Action) -> Value {
        json!({"key": "x", "action": action})
    }

    fn got(action: Action, answer: Reply) -> Value {
        json!({"key": "x", "action": action, "answer": answer})
    }

    #[test]
    fn only_linearizable_histories_pass() {
        let write = Action::Write { value: 7 };
        let seen = |commit_ts| Reply::Read(Some(Seen { value: Some(7), commit_ts: Some(commit_ts) }));
        let unversioned = |value| Reply::Read(Some(Seen { value: Some(value), commit_ts: None }));
        let cas = Action::Cas { expect: Expect::Version(10), update: Some(8) };
        let table = [
            ("read what was written", vec![(1, Ok, Action::Read, Some(seen(10)))], true),
            ("read another version", vec![(1, Ok, Action::Read, Some(seen(11)))], false),
            ("read it without a version", vec![(1, Ok, Action::Read, Some(unversioned(7)))], true),
            ("read another value without a version", vec![(1, Ok, Action::Read, Some(unversioned(8)))], false),
            ("read nothing", vec![(1, Ok, Action::Read, Some(Reply::Read(None)))], false),
            (
                "a comparison by version holds",
                vec![
                    (1, Ok, cas, Some(Reply::Written { commit_ts: Some(12) })),
                    (2, Ok, write, Some(Reply::Written { commit_ts: Some(13) })),
                ],
                true,
            ),
            (
                "a comparison fails that must hold",
                vec![(1, Ok, cas, Some(Reply::CompareFailed(Some(Seen { value: Some(7), commit_ts: Some(10) }))))],
                false,
            ),
            (
                "an unknown write may be visible",
                vec![
                    (1, Info, Action::Delete, None),
                    (2, Ok, Action::Read, Some(seen(10))),
                    (3, Ok, Action::Read, Some(Reply::Read(None))),
                ],
                true,
            ),
            (
                "a rejected write must not be visible",
                vec![(1, Fail, Action::Delete, None), (3, Ok, Action::Read, Some(Reply::Read(None)))],
                false,
            ),
        ];
        for (case, rest, valid) in table {
            let mut lines = vec![
                (0, Invoke, "write", request(write), 0),
                (0, Ok, "write", got(write, Reply::Written { commit_ts: Some(10) }), 10),
            ];
            for (process, kind, action, answer) in rest {
                lines.push((process, Invoke, "op", request(action), 0));
                lines.push((process, kind, "op", answer.map_or(request(action), |answer| got(action, answer)), 0));
            }
            let report = check(&history("register", &lines), Duration::from_secs(60));
            assert_eq!((report.findings.is_empty(), report.unknown), (valid, None), "{case}");
        }
    }
}
