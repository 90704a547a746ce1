//! Checks that, in every snapshot, each counter equals the sum of what the snapshot's rows have added to it.
//!
//! The rows must also behave as a set. Together, this shows that each increment applies once if its transaction
//! commits, and otherwise never.

use std::collections::BTreeMap;

use drover_checkers::history::Op;
use serde::Deserialize;

use super::{Finding, indices, sets};
use crate::workload::Insert;

pub fn check(ops: &[Op<'_>]) -> Vec<Finding> {
    let inserts = ops.iter().filter_map(|op| <(u64, u64, Insert)>::deserialize(&op.invoke.value).ok());
    let inserts: BTreeMap<u64, Insert> = inserts.map(|(_, row, insert)| (row, insert)).collect();
    let mut found = sets::check(ops);
    for (op, end) in ops.iter().filter(|op| op.invoke.f == "read").filter_map(|op| Some((op, op.ok()?))) {
        let Ok((set, rows, counters)) = <(u64, Vec<u64>, BTreeMap<String, u64>)>::deserialize(&end.value) else {
            found.push(Finding::new("no-snapshot", "the result lacks its rows or counters", indices(op)));
            continue;
        };
        let mut sums = BTreeMap::new();
        // `sets::check` reports a row that no client has inserted.
        for (counter, amount) in rows.iter().filter_map(|row| inserts.get(row)).flat_map(|insert| &insert.amounts) {
            *sums.entry(counter.clone()).or_default() += u64::from(*amount);
        }
        if counters != sums {
            let what = format!("the counters of set {set} are {counters:?}, but its rows add up to {sums:?}");
            found.push(Finding::new("wrong-sum", what, indices(op)));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::Type::{Fail, Info, Ok};
    use drover_checkers::history::operations;
    use drover_checkers::testing::sequence;
    use serde_json::{Value, json};

    use super::check;

    #[test]
    fn lost_repeated_and_partial_increments_are_reported() {
        let insert = |kind, row: u64, amounts: Value| {
            let request = json!([0, row, {"range": "c", "amounts": amounts, "reads": false}]);
            (kind, "insert", request.clone(), request, 0)
        };
        let table: [(_, &[u64], Value, &[&str]); 13] = [
            (Ok, &[1, 2], json!({"c": 8, "k": 4}), &[]),
            (Info, &[1, 2], json!({"c": 8, "k": 4}), &[]),
            (Info, &[1], json!({"c": 5}), &[]),
            (Fail, &[1], json!({"c": 5}), &[]),
            // An increment is lost, repeated, or missing in one group.
            (Ok, &[1, 2], json!({"c": 3, "k": 4}), &["wrong-sum"]),
            (Info, &[1, 2], json!({"c": 11, "k": 4}), &["wrong-sum"]),
            (Ok, &[1, 2], json!({"c": 8}), &["wrong-sum"]),
            // An increment applies without its row.
            (Info, &[1], json!({"c": 5, "k": 4}), &["wrong-sum"]),
            (Fail, &[1], json!({"c": 8}), &["wrong-sum"]),
            // The sums are right, but the transactions are not.
            (Ok, &[1], json!({"c": 5}), &["lost"]),
            (Fail, &[1, 2], json!({"c": 8, "k": 4}), &["never-added"]),
            (Fail, &[1, 3], json!({"c": 5}), &["never-added"]),
            (Fail, &[1], Value::Null, &["no-snapshot"]),
        ];
        for (outcome, rows, counters, expect) in table {
            let read = (Ok, "read", json!([0, null]), json!([0, rows, counters]), 0);
            let ops = [insert(Ok, 1, json!({"c": 5})), insert(outcome, 2, json!({"c": 3, "k": 4})), read];
            let found = check(&operations(&sequence("tally", &ops)));
            assert_eq!(Vec::from_iter(found.iter().map(|finding| &finding.name)), expect, "{ops:?}");
        }
    }
}
