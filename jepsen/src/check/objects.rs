//! Checks S3 objects as registers, and requires the race that each workload exists for.
//!
//! Linearizability implies one winner among a key's creators: a second would have found the object, and a loser needs a
//! winner. The client reports a torn body as an unexpected value.

use std::time::Duration;

use drover_checkers::Report;
use drover_checkers::history::{Event, Op, operations};
use drover_checkers::register::{self, Action, Expect, Reply};
use serde::Deserialize;

use crate::workload::Kind;

pub(super) fn check(kind: Kind, events: &[Event], budget: Duration) -> Report {
    let report = register::check(events, budget);
    Report { unknown: report.unknown.or_else(|| missing_race(kind, events)), ..report }
}

/// A successful operation.
#[derive(Deserialize)]
struct Answered<'a> {
    key: &'a str,
    action: Action,
    answer: Reply,
    #[serde(skip)]
    called: u64,
    #[serde(skip)]
    returned: u64,
}

impl<'a> Answered<'a> {
    fn new(op: &Op<'a>) -> Option<Self> {
        let end = op.ok()?;
        Some(Self { called: op.invoke.index, returned: end.index, ..Self::deserialize(&end.value).ok()? })
    }

    fn races_with(&self, kind: Kind, writer: &Self) -> bool {
        let is_rival = match (kind, writer.action, self.action, self.answer) {
            (Kind::Overwrite, Action::Write { value }, _, Reply::Read(Some(seen))) => seen.value != Some(value),
            (_, Action::Cas { expect, .. }, Action::Cas { expect: own, .. }, Reply::CompareFailed(_)) => {
                own == expect && matches!((kind, own), (Kind::Swap, Expect::Value(_)) | (Kind::Create, Expect::Absent))
            }
            _ => false,
        };
        is_rival && self.key == writer.key && self.called < writer.returned && writer.called < self.returned
    }
}

/// Describes the race that a workload's history still lacks.
pub(crate) fn missing_race(kind: Kind, history: &[Event]) -> Option<String> {
    let missing = match kind {
        Kind::Swap => "no writer lost to a concurrent one with the same If-Match",
        Kind::Create => "no creator lost to a concurrent one",
        Kind::Overwrite => "no object was read while it was overwritten",
        _ => return None,
    };
    let ops = operations(history).into_iter().filter(|op| op.invoke.workload.as_deref() == Some(kind.name()));
    let ops: Vec<_> = ops.filter_map(|op| Answered::new(&op)).collect();
    let mut writers = ops.iter().filter(|op| matches!(op.answer, Reply::Written { .. }));
    (!writers.any(|writer| ops.iter().any(|op| op.races_with(kind, writer)))).then(|| missing.to_owned())
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::Type;
    use drover_checkers::register::Seen;
    use drover_checkers::testing::history;
    use serde_json::json;

    use super::*;
    use crate::check::{BUDGET, Valid, workload};

    type Step = (Action, Result<Reply, Type>);

    const WON: Result<Reply, Type> = Ok(Reply::Written { commit_ts: None });
    const LOST: Result<Reply, Type> = Ok(Reply::CompareFailed(Some(Seen { value: None, commit_ts: None })));

    fn read(value: u64) -> Step {
        (Action::Read, Ok(Reply::Read(Some(Seen { value: Some(value), commit_ts: None }))))
    }

    /// The steps of each round are concurrent.
    fn verdict(kind: Kind, rounds: &[&[Step]]) -> Valid {
        let mut lines = Vec::new();
        let mut processes = 0..;
        for round in rounds {
            let start = lines.len();
            for ((action, result), process) in round.iter().zip(&mut processes) {
                let value = json!({"key": "x", "action": action, "answer": result.ok()});
                lines.insert(start, (process, Type::Invoke, "op", value.clone(), 0));
                lines.push((process, result.err().unwrap_or(Type::Ok), "op", value, 0));
            }
        }
        workload(kind, &history(kind.name(), &lines), BUDGET).valid
    }

    #[test]
    fn one_conditional_writer_wins_and_readers_see_it() {
        let first = [(Action::Write { value: 9 }, WON)];
        for (kind, expect, before) in [(Kind::Create, Expect::Absent, &[][..]), (Kind::Swap, Expect::Value(9), &first)]
        {
            let [one, two] = [1, 2].map(|value| Action::Cas { expect, update: Some(value) });
            let race = |a, b, after: &[Step]| verdict(kind, &[before, &[(one, a), (two, b)], after]);
            assert_eq!(race(WON, LOST, &[read(1)]), Valid::True);
            assert_eq!(race(WON, WON, &[]), Valid::False);
            assert_eq!(race(LOST, LOST, &[]), Valid::False);
            assert_eq!(race(WON, LOST, &[read(2)]), Valid::False);
            assert_eq!(race(WON, LOST, &[(Action::Read, Ok(Reply::Read(None)))]), Valid::False);
            assert_eq!(race(Err(Type::Fail), LOST, &[read(1)]), Valid::False);
            assert_eq!(race(Err(Type::Info), LOST, &[read(1)]), Valid::Unknown);
            assert_eq!(verdict(kind, &[before, &[(one, WON)], &[(two, LOST)]]), Valid::Unknown);
        }
    }

    #[test]
    fn a_read_must_meet_an_overwrite_and_return_a_current_version() {
        let [old, new] = [1, 2].map(|value| (Action::Write { value }, WON));
        assert_eq!(verdict(Kind::Overwrite, &[&[old], &[new, read(1)]]), Valid::True);
        assert_eq!(verdict(Kind::Overwrite, &[&[old], &[new, read(3)]]), Valid::False);
        assert_eq!(verdict(Kind::Overwrite, &[&[old], &[new], &[read(1)]]), Valid::False);
        assert_eq!(verdict(Kind::Overwrite, &[&[old], &[read(1)], &[new]]), Valid::Unknown);
    }
}
