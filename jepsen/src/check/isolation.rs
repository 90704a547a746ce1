//! Checks transactions on lists and registers for strict serializability, using the `adya` crate.

use std::collections::HashSet;
use std::time::Duration;

use adya::{History, Opts, Valid, Workload};
use serde_json::Value;

use super::{Finding, Outcome};
use crate::event::{Event, Type};
use crate::workload::Kind;

pub fn check(kind: Kind, events: &[Event], budget: Duration) -> Outcome {
    let mut outcome = serializable(kind, events, budget);
    outcome.findings.extend(garbage_reads(events));
    outcome
}

/// Finds reads of values that no client had begun to write to that key (Kingsbury and Alvaro, "Elle", 2020, section
/// 6.1). Such a value has no writer, so it appears in no cycle.
fn garbage_reads(events: &[Event]) -> Vec<Finding> {
    let (mut written, mut found) = (HashSet::new(), Vec::new());
    for event in events {
        for step in event.value.as_array().into_iter().flatten() {
            let (key, value) = (&step[1], &step[2]);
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

fn serializable(kind: Kind, events: &[Event], budget: Duration) -> Outcome {
    let text: String =
        events.iter().filter_map(|event| serde_json::to_string(event).ok()).map(|line| line + "\n").collect();
    let history = match History::from_json(&text) {
        Ok(history) => history,
        Err(error) => return Outcome { unknown: Some(error.to_string()), ..Outcome::default() },
    };
    let is_register = kind == Kind::Wr;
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
        Valid::True => Outcome::default(),
        Valid::False if findings.is_empty() => {
            vec![Finding::new("not-strictly-serializable", report.anomaly_types.join(", "), Vec::new())].into()
        }
        Valid::False => findings.into(),
        Valid::Unknown => Outcome {
            unknown: Some(format!("inconclusive: {}", report.anomaly_types.join(", "))),
            ..Outcome::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::check::testing::history;
    use crate::check::{BUDGET, Valid, workload};
    use crate::event::Type::{Info, Invoke, Ok};
    use crate::workload::Kind;

    #[test]
    fn garbage_reads_and_lost_writes_are_found() {
        let table = [
            (Kind::Wr, "w", json!(1), Valid::True),
            (Kind::Wr, "w", json!(2), Valid::False),
            (Kind::Wr, "w", json!(999), Valid::False),
            (Kind::Wr, "w", json!(null), Valid::False),
            (Kind::Append, "append", json!([1]), Valid::True),
            (Kind::Append, "append", json!([1, 2]), Valid::False),
            (Kind::Append, "append", json!([1, 999]), Valid::False),
            (Kind::Append, "append", json!([]), Valid::False),
        ];
        for (kind, write, read, expect) in table {
            let writes = json!([[write, "x", 1], [write, "y", 2]]);
            let events = [
                (0, Invoke, "txn", writes.clone(), 0),
                (0, Ok, "txn", writes, 0),
                (1, Invoke, "txn", json!([["r", "x", null]]), 0),
                (1, Ok, "txn", json!([["r", "x", read]]), 0),
            ];
            let verdict = workload(kind, &history(kind.name(), &events), BUDGET);
            assert_eq!(verdict.valid, expect, "{write}, then {read}: {verdict:?}");
        }
    }

    #[test]
    fn write_skew_is_explained_and_valid_histories_pass() {
        let skew = history(
            "append",
            &[
                (0, Invoke, "txn", json!([["r", "x", null], ["append", "y", 1]]), 0),
                (1, Invoke, "txn", json!([["r", "y", null], ["append", "x", 1]]), 0),
                (0, Ok, "txn", json!([["r", "x", []], ["append", "y", 1]]), 0),
                (1, Ok, "txn", json!([["r", "y", []], ["append", "x", 1]]), 0),
                (2, Invoke, "txn", json!([["r", "x", null], ["r", "y", null]]), 0),
                (2, Ok, "txn", json!([["r", "x", [1]], ["r", "y", [1]]]), 0),
            ],
        );
        let verdict = workload(Kind::Append, &skew, BUDGET);
        assert_eq!(verdict.valid, Valid::False);
        assert!(verdict.findings[0].explanation.contains("because"), "{verdict:?}");
        let fine = history(
            "wr",
            &[
                (0, Invoke, "txn", json!([["w", "x", 1]]), 0),
                (0, Ok, "txn", json!([["w", "x", 1]]), 0),
                (1, Invoke, "txn", json!([["w", "x", 2]]), 0),
                (1, Info, "txn", json!([["w", "x", 2]]), 0),
                (2, Invoke, "txn", json!([["r", "x", null]]), 0),
                (2, Ok, "txn", json!([["r", "x", 2]]), 0),
            ],
        );
        assert_eq!(workload(Kind::Wr, &fine, BUDGET).valid, Valid::True);
        let stale = history(
            "wr",
            &[
                (0, Invoke, "txn", json!([["r", "x", null], ["w", "x", 1]]), 0),
                (0, Ok, "txn", json!([["r", "x", null], ["w", "x", 1]]), 0),
                (2, Invoke, "txn", json!([["r", "x", null]]), 0),
                (2, Ok, "txn", json!([["r", "x", null]]), 0),
            ],
        );
        assert_eq!(workload(Kind::Wr, &stale, BUDGET).valid, Valid::False);
    }
}
