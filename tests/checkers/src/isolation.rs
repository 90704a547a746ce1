//! Checks transactions on lists and registers for strict serializability, using the `adya` crate.

use std::collections::HashSet;
use std::time::Duration;

use adya::{History, Opts, Valid, Workload};
use serde_json::{Value, json};

use crate::history::{Event, Type, operations};
use crate::{Finding, Report};

/// What each key holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Datatype {
    /// A list. Transactions consist of `["append", key, element]` and `["r", key, list]`.
    List,
    /// One number. Transactions consist of `["w", key, value]` and `["r", key, value]`.
    Register,
}

/// Checks a history of `txn` operations, which write no value twice to one key.
pub fn check(datatype: Datatype, events: &[Event], budget: Duration) -> Report {
    let mut report = serializable(datatype, events, budget);
    report.findings.extend(garbage_reads(events));
    report
}

/// Finds reads of values that no client had begun to write to that key (Kingsbury and Alvaro, "Elle", 2020, section
/// 6.1). Such a value has no writer, so it appears in no cycle.
fn garbage_reads(events: &[Event]) -> Vec<Finding> {
    let mut written = HashSet::new();
    let mut found = Vec::new();
    for event in events {
        for step in event.value.as_array().into_iter().flatten() {
            let key = &step[1];
            let value = &step[2];
            match (event.kind, step[0] == "r") {
                (Type::Invoke, false) => {
                    written.insert((key, value));
                }
                (Type::Ok, true) => {
                    let read: &[Value] = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
                    let garbage = read.iter().find(|value| !value.is_null() && !written.contains(&(key, *value)));
                    found.extend(garbage.map(|value| {
                        let why = format!("{value} was read from {key}, but no client wrote it there");
                        Finding::new("garbage-read", why, vec![event.index])
                    }));
                }
                _ => {}
            }
        }
    }
    found
}

fn serializable(datatype: Datatype, events: &[Event], budget: Duration) -> Report {
    // `adya` ignores the writes of a transaction without a completion.
    let in_flight = operations(events).into_iter().filter(|op| op.end.is_none());
    let unknown: Vec<Event> = in_flight.map(|op| Event { kind: Type::Info, ..op.invoke.clone() }).collect();
    let text: String = events.iter().chain(&unknown).map(|event| format!("{}\n", json!(event))).collect();
    let history = match History::from_json(&text) {
        Ok(history) => history,
        Err(error) => return Report { unknown: Some(error.to_string()), ..Report::default() },
    };
    let is_register = datatype == Datatype::Register;
    let opts = Opts {
        models: vec!["strict-serializable".into()],
        timeout: budget,
        wfr_keys: is_register,
        linearizable_keys: is_register,
        ..Opts::default()
    };
    let workload = if is_register { Workload::RwRegister } else { Workload::ListAppend };
    let report = adya::check(&history, workload, &opts);
    let anomalies = report.anomalies.values().flatten();
    let findings: Vec<Finding> =
        anomalies.map(|anomaly| Finding::new(&anomaly.kind, &anomaly.explanation, anomaly.ops.clone())).collect();
    match report.valid {
        Valid::True => Report::default(),
        Valid::False if findings.is_empty() => {
            vec![Finding::new("not-strictly-serializable", report.anomaly_types.join(", "), Vec::new())].into()
        }
        Valid::False => findings.into(),
        Valid::Unknown => {
            Report { unknown: Some(format!("inconclusive: {}", report.anomaly_types.join(", "))), ..Report::default() }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Datatype::{List, Register};
    use super::*;
    use crate::history::Type::{Fail, Info, Ok};
    use crate::history::{Completion, Span, from_spans};

    const BUDGET: Duration = Duration::from_secs(60);

    fn txn(began: u64, ended: u64, kind: Type, steps: Value) -> Span {
        let completion = Completion { kind, ..Completion::ok(steps.clone()) };
        Span { times: [began, ended].map(Duration::from_millis), request: steps, completion }
    }

    /// A transaction that commits instantly.
    fn ok(at: u64, steps: Value) -> Span {
        txn(at, at, Ok, steps)
    }

    fn report(datatype: Datatype, spans: &[Span]) -> Report {
        check(datatype, &from_spans("txn", spans), BUDGET)
    }

    /// Whether the history is valid. The check must be conclusive.
    fn is_valid(datatype: Datatype, spans: &[Span]) -> bool {
        let Report { findings, unknown, .. } = report(datatype, spans);
        assert!(unknown.is_none() || !findings.is_empty(), "{unknown:?}");
        findings.is_empty()
    }

    /// Appends an element to the lists `x` and `y`.
    fn append(began: u64, ended: u64, kind: Type, element: u64) -> Span {
        txn(began, ended, kind, json!([["append", "x", element], ["append", "y", element]]))
    }

    fn read(at: u64, x: &[u64], y: &[u64]) -> Span {
        ok(at, json!([["r", "x", x], ["r", "y", y]]))
    }

    #[test]
    fn garbage_reads_and_lost_writes_are_found() {
        let table = [
            (Register, "w", [json!(1), json!(2), json!(999), json!(null)]),
            (List, "append", [json!([1]), json!([1, 2]), json!([1, 999]), json!([])]),
        ];
        for (datatype, write, reads) in table {
            let history = |read| [ok(1, json!([[write, "x", 1], [write, "y", 2]])), ok(2, json!([["r", "x", read]]))];
            assert_eq!(reads.map(|read| is_valid(datatype, &history(read))), [true, false, false, false], "{write}");
        }
    }

    #[test]
    fn list_anomalies_are_found() {
        let both = |at, list: &[u64]| read(at, list, list);
        let creates = |at, element: u64| ok(at, json!([["append", "x", element], ["r", "x", [element]]]));
        let first = |kind| append(1, 2, kind, 1);
        let second = |kind| append(3, 4, kind, 2);
        let table = [
            ("appended", vec![first(Ok), second(Ok), append(5, 6, Info, 3), both(7, &[1, 2])], true),
            ("concurrent", vec![first(Ok), both(2, &[])], true),
            ("unknown and late", vec![first(Info), both(3, &[]), both(5, &[1])], true),
            ("unknown and skipped", vec![first(Info), second(Ok), both(5, &[2])], true),
            ("fractured read", vec![first(Ok), read(3, &[1], &[])], false),
            ("unknown and fractured", vec![first(Info), read(3, &[1], &[])], false),
            ("lost", vec![first(Ok), both(3, &[])], false),
            ("stale read", vec![first(Ok), both(3, &[]), both(4, &[1])], false),
            ("overwritten", vec![first(Ok), second(Ok), both(5, &[2])], false),
            ("read, then lost", vec![append(1, 9, Info, 1), both(2, &[1]), both(4, &[])], false),
            ("refused, then read", vec![first(Fail), both(3, &[1])], false),
            ("read, then refused", vec![append(1, 4, Fail, 1), both(2, &[1])], false),
            ("read before it began", vec![both(0, &[1]), first(Info)], false),
            ("two orders", vec![first(Info), second(Info), both(5, &[1, 2]), both(5, &[2, 1])], false),
            ("one order per list", vec![first(Info), second(Info), read(5, &[1, 2], &[2, 1])], false),
            ("lost update", vec![creates(1, 1), creates(3, 2)], false),
        ];
        for (case, spans, valid) in table {
            assert_eq!(is_valid(List, &spans), valid, "{case}");
        }
    }

    #[test]
    fn a_transaction_in_flight_is_atomic() {
        for (y, valid) in [(&[1][..], true), (&[], false)] {
            let events = from_spans("txn", &[append(1, 9, Ok, 1), read(2, &[1], y)]);
            assert_eq!(check(List, &events[..3], BUDGET).findings.is_empty(), valid);
        }
    }

    #[test]
    fn write_skew_is_explained() {
        let skewed = |read: &str, write: &str| ok(1, json!([["r", read, []], ["append", write, 1]]));
        let why = report(List, &[skewed("x", "y"), skewed("y", "x"), read(2, &[1], &[1])]).into_result().unwrap_err();
        assert!(why.contains("because"), "{why}");
    }

    #[test]
    fn register_anomalies_are_found() {
        let create = || ok(1, json!([["r", "x", null], ["r", "y", null], ["w", "x", 1], ["w", "y", 1]]));
        let update = || ok(2, json!([["r", "x", 1], ["w", "x", 2]]));
        let table = [
            (vec![create(), update(), ok(3, json!([["r", "x", 2], ["r", "y", 1]]))], true),
            (vec![create(), txn(2, 2, Info, json!([["w", "x", 2]])), ok(3, json!([["r", "x", 2]]))], true),
            (vec![create(), update(), ok(3, json!([["r", "x", 1]]))], false),
            (vec![create(), ok(3, json!([["r", "x", null]]))], false),
            (vec![create(), ok(3, json!([["r", "x", 1], ["r", "y", null]]))], false),
        ];
        for (spans, valid) in table {
            assert_eq!(is_valid(Register, &spans), valid, "{spans:?}");
        }
    }

    #[test]
    fn an_inconclusive_or_malformed_history_fails() {
        for (span, expect) in [(append(1, 2, Info, 1), "inconclusive"), (ok(1, json!([["append"]])), "micro-op")] {
            let why = report(List, &[span]).into_result().unwrap_err();
            assert!(why.contains(expect), "{why}");
        }
    }
}
