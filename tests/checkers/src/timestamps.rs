//! Checks that commit timestamps are unique and follow real time across all keys. A snapshot must be at or above every
//! earlier acknowledged write, and below every later one.

use std::collections::BTreeMap;

use crate::history::{Event, Op, Type, indices, operations};
use crate::{Finding, Report};

/// Checks the successful operations that have a commit timestamp or a `read_ts` field.
pub fn check(history: &[Event]) -> Report {
    let ops = operations(history);
    let mut found = Vec::new();
    let mut owners: BTreeMap<u64, &Op<'_>> = BTreeMap::new();
    // Calls and returns in the order in which they happened.
    let mut events: Vec<(u64, bool, usize)> = Vec::new();
    for (number, op) in ops.iter().enumerate() {
        let Some((end, _, _)) = stamp(op) else { continue };
        events.push((op.invoke.index, true, number));
        events.push((end, false, number));
    }
    events.sort_unstable();
    let mut highest: Option<(u64, usize)> = None;
    let mut floors: BTreeMap<usize, Option<(u64, usize)>> = BTreeMap::new();
    for (_, is_call, number) in events {
        if is_call {
            floors.insert(number, highest);
            continue;
        }
        let op = &ops[number];
        let Some((_, ts, is_write)) = stamp(op) else { continue };
        if is_write && let Some(other) = owners.insert(ts, op) {
            let what = format!("commit timestamp {ts} was issued twice");
            found.push(Finding::new("timestamp-twice", what, [indices(other), indices(op)].concat()));
        }
        if let Some(Some((floor, other))) = floors.get(&number)
            && (ts < *floor || (is_write && ts == *floor))
        {
            let what = format!("{ts} was issued after {floor} had been returned");
            found.push(Finding::new("timestamp-back", what, [indices(&ops[*other]), indices(op)].concat()));
        }
        if highest.is_none_or(|(high, _)| ts > high) {
            highest = Some((ts, number));
        }
    }
    found.into()
}

/// When an operation ended, its timestamp, and whether it wrote.
fn stamp(op: &Op<'_>) -> Option<(u64, u64, bool)> {
    let end = op.end.filter(|end| end.kind == Type::Ok)?;
    let read = end.value.get("read_ts").and_then(serde_json::Value::as_u64);
    end.ts.map(|ts| (end.index, ts, true)).or(read.map(|ts| (end.index, ts, false)))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};

    use super::*;
    use crate::history::{Completion, Span, from_spans};

    #[test]
    fn timestamps_follow_real_time_and_are_unique() {
        let span = |times: [u64; 2], completion| Span {
            times: times.map(Duration::from_millis),
            request: Value::Null,
            completion,
        };
        let write = |began, ended, ts| span([began, ended], Completion::ok(Value::Null).at(ts));
        let read = |began, ended, ts: u64| span([began, ended], Completion::ok(json!({"read_ts": ts})));
        let table = [
            (vec![write(0, 1, 1), write(2, 3, 2), read(4, 5, 2), read(6, 7, 2), write(8, 9, 3)], true),
            (vec![write(0, 5, 20), write(1, 2, 10)], true),
            (vec![write(0, 1, 20), write(1, 2, 10)], true),
            (vec![write(0, 1, 20), write(2, 3, 10)], false),
            (vec![write(0, 1, 20), write(2, 3, 20)], false),
            (vec![write(0, 5, 20), write(1, 3, 20)], false),
            (vec![write(4, 5, 12), write(0, 1, 10), write(2, 3, 13)], false),
            (vec![write(0, 1, 2), read(2, 3, 1)], false),
            (vec![read(0, 1, 2), write(2, 3, 2)], false),
        ];
        for (spans, valid) in table {
            assert_eq!(check(&from_spans("op", &spans)).findings.is_empty(), valid, "{spans:?}");
        }
    }
}
