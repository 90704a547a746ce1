//! Checks that each key is linearizable, including its versions.

use std::time::Duration;

use drover_testkit::check::{Verdict, linearizable_keys};
use drover_testkit::history::{Action, Completion, History, Operation, Reply};
use serde_json::Value;

use super::{Finding, Outcome};
use crate::event::{Event, Op, Type};

pub fn check(ops: &[Op<'_>], budget: Duration) -> Outcome {
    let operations: Option<Vec<Operation>> = ops.iter().map(operation).collect();
    let Some(operations) = operations else {
        return Outcome { unknown: Some("not a register history".to_owned()), ..Outcome::default() };
    };
    let mut outcome = Outcome::default();
    for verdict in linearizable_keys(&History { operations }, budget) {
        match verdict {
            Verdict::Correct => {}
            Verdict::Unknown { key } => outcome.unknown = Some(format!("the checker timed out at key {key}")),
            Verdict::Violation(violation) => {
                let events = violation.linearized.iter().chain(&violation.stuck);
                let events = events.flat_map(|op| std::iter::once(op.called).chain(op.returned)).collect();
                outcome.findings.push(Finding::new("not-linearizable", violation.to_string(), events));
            }
        }
    }
    // Keys are checked in parallel, so the order of findings varies.
    outcome.findings.sort_by(|one, other| one.explanation.cmp(&other.explanation));
    outcome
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
            crate::event::Process::Client(number) => *number,
            crate::event::Process::Nemesis(_) => return None,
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
    use drover_testkit::history::{Expect, Seen};
    use serde_json::json;

    use super::*;
    use crate::check::testing::history;
    use crate::check::{BUDGET, Valid, workload};
    use crate::event::Type::{Fail, Info, Invoke, Ok};
    use crate::workload::Kind;

    fn request(action: Action) -> Value {
        json!({"key": "x", "action": action})
    }

    fn got(action: Action, answer: Reply) -> Value {
        json!({"key": "x", "action": action, "answer": answer})
    }

    #[test]
    fn only_linearizable_histories_pass() {
        let write = Action::Write { value: 7 };
        let seen = |commit_ts| Reply::Read(Some(Seen { value: Some(7), commit_ts }));
        let cas = Action::Cas { expect: Expect::Version(10), update: Some(8) };
        let table = [
            ("read what was written", vec![(1, Ok, Action::Read, Some(seen(10)))], Valid::True),
            ("read another version", vec![(1, Ok, Action::Read, Some(seen(11)))], Valid::False),
            ("read nothing", vec![(1, Ok, Action::Read, Some(Reply::Read(None)))], Valid::False),
            (
                "a comparison by version holds",
                vec![
                    (1, Ok, cas, Some(Reply::Written { commit_ts: 12 })),
                    (2, Ok, write, Some(Reply::Written { commit_ts: 13 })),
                ],
                Valid::True,
            ),
            (
                "a comparison fails that must hold",
                vec![(1, Ok, cas, Some(Reply::CompareFailed(Some(Seen { value: Some(7), commit_ts: 10 }))))],
                Valid::False,
            ),
            (
                "an unknown write may be visible",
                vec![
                    (1, Info, Action::Delete, None),
                    (2, Ok, Action::Read, Some(seen(10))),
                    (3, Ok, Action::Read, Some(Reply::Read(None))),
                ],
                Valid::True,
            ),
            (
                "a rejected write must not be visible",
                vec![(1, Fail, Action::Delete, None), (3, Ok, Action::Read, Some(Reply::Read(None)))],
                Valid::False,
            ),
        ];
        for (case, rest, valid) in table {
            let mut lines = vec![
                (0, Invoke, "write", request(write), 0),
                (0, Ok, "write", got(write, Reply::Written { commit_ts: 10 }), 10),
            ];
            for (process, kind, action, answer) in rest {
                lines.push((process, Invoke, "op", request(action), 0));
                lines.push((process, kind, "op", answer.map_or(request(action), |answer| got(action, answer)), 0));
            }
            assert_eq!(workload(Kind::Register, &history("register", &lines), BUDGET).valid, valid, "{case}");
        }
    }
}
