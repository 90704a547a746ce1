use std::time::Duration;

use adya::{History, Opts, Valid, Workload};

use super::Findings;
use crate::workload::Kind;

/// Checks a transaction history for strict serializability. The input is in Jepsen's format, one JSON object per line.
///
/// # Errors
/// Lists the anomalies. A check that is inconclusive or exceeds `budget` also fails.
pub fn strictly_serializable(history: &str, kind: Kind, budget: Duration) -> Result<(), Findings> {
    let history = History::from_json(history).map_err(|error| Findings(vec![error.to_string()]))?;
    let workload = match kind {
        Kind::List => Workload::ListAppend,
        Kind::Register => Workload::RwRegister,
    };
    let opts = Opts {
        models: vec!["strict-serializable".into()],
        timeout: budget,
        wfr_keys: kind == Kind::Register,
        linearizable_keys: kind == Kind::Register,
        ..Opts::default()
    };
    let report = adya::check(&history, workload, &opts);
    let verdict = match report.valid {
        Valid::True => return Ok(()),
        Valid::False => "not strictly serializable",
        Valid::Unknown => "inconclusive",
    };
    let mut found = vec![format!("{verdict}: {}", report.anomaly_types.join(", "))];
    found.extend(report.anomalies.values().flatten().map(|anomaly| anomaly.explanation.clone()));
    Err(Findings(found))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const BUDGET: Duration = Duration::from_secs(10);

    /// Builds a history from (process, completion type, operations). The transactions all overlap if `concurrent`, and
    /// run serially otherwise.
    fn history(concurrent: bool, transactions: &[(u64, &str, Value)]) -> String {
        let begin =
            |(process, _, value): &(u64, &str, Value)| json!({"type": "invoke", "process": process, "value": value});
        let end =
            |(process, kind, value): &(u64, &str, Value)| json!({"type": kind, "process": process, "value": value});
        let events: Vec<Value> = match concurrent {
            true => transactions.iter().map(begin).chain(transactions.iter().map(end)).collect(),
            false => transactions.iter().flat_map(|one| [begin(one), end(one)]).collect(),
        };
        events.iter().map(|event| format!("{event}\n")).collect()
    }

    fn check(kind: Kind, concurrent: bool, transactions: &[(u64, &str, Value)]) -> Result<(), Findings> {
        strictly_serializable(&history(concurrent, transactions), kind, BUDGET)
    }

    #[test]
    fn list_anomalies_are_detected() {
        let valid = [
            (0, "ok", json!([["append", "x", 1], ["append", "y", 1]])),
            (1, "ok", json!([["r", "x", [1]], ["append", "x", 2]])),
            (2, "info", json!([["append", "x", 3]])),
            (3, "ok", json!([["r", "x", [1, 2]], ["r", "y", [1]]])),
        ];
        assert_eq!(check(Kind::List, false, &valid), Ok(()));
        let table = [
            (
                "write skew",
                true,
                vec![
                    (0, "ok", json!([["r", "x", []], ["append", "y", 1]])),
                    (1, "ok", json!([["r", "y", []], ["append", "x", 1]])),
                    (2, "ok", json!([["r", "x", [1]], ["r", "y", [1]]])),
                ],
            ),
            (
                "a fractured read",
                false,
                vec![
                    (0, "ok", json!([["append", "x", 1], ["append", "y", 1]])),
                    (1, "ok", json!([["r", "x", [1]], ["r", "y", []]])),
                ],
            ),
            (
                "a stale read",
                false,
                vec![
                    (0, "ok", json!([["append", "x", 1]])),
                    (1, "ok", json!([["r", "x", []]])),
                    (2, "ok", json!([["r", "x", [1]]])),
                ],
            ),
            (
                "an aborted read",
                false,
                vec![(0, "fail", json!([["append", "x", 1]])), (1, "ok", json!([["r", "x", [1]]]))],
            ),
            (
                "a lost write",
                false,
                vec![
                    (0, "ok", json!([["append", "x", 1]])),
                    (1, "ok", json!([["append", "x", 2]])),
                    (2, "ok", json!([["r", "x", [2]]])),
                ],
            ),
        ];
        for (case, concurrent, transactions) in table {
            assert!(check(Kind::List, concurrent, &transactions).is_err(), "{case}");
        }
    }

    #[test]
    fn register_anomalies_are_detected() {
        let valid = [
            (0, "ok", json!([["w", "x", 1], ["w", "y", 1]])),
            (1, "ok", json!([["r", "x", 1], ["w", "x", 2]])),
            (2, "ok", json!([["r", "x", 2], ["r", "y", 1]])),
        ];
        assert_eq!(check(Kind::Register, false, &valid), Ok(()));
        let stale = [
            (0, "ok", json!([["r", "x", null], ["w", "x", 1]])),
            (1, "ok", json!([["r", "x", 1], ["w", "x", 2]])),
            (2, "ok", json!([["r", "x", 1]])),
        ];
        assert!(check(Kind::Register, false, &stale).is_err());
        let half = [
            (0, "ok", json!([["r", "x", null], ["r", "y", null], ["w", "x", 1], ["w", "y", 1]])),
            (1, "ok", json!([["r", "x", 1], ["r", "y", null]])),
        ];
        assert!(check(Kind::Register, false, &half).is_err());
    }

    #[test]
    fn an_inconclusive_or_malformed_history_fails() {
        let nothing = check(Kind::List, false, &[(0, "info", json!([["append", "x", 1]]))]).unwrap_err();
        assert!(nothing.to_string().contains("inconclusive"), "{nothing}");
        assert!(strictly_serializable("{", Kind::List, BUDGET).is_err());
    }
}
