//! Checks that each index holds exactly the items of its table that have an index key.
//!
//! A snapshot lists the `table` and its `indexes`. Each entry is an item's key, its index key or null, and its checksum.

use std::collections::BTreeMap;

use drover_checkers::Report;
use drover_checkers::history::Op;
use serde_json::Value;

use super::{Finding, indices};

pub fn check(ops: &[Op<'_>]) -> Report {
    let mut report = Report::default();
    let mut compared = 0;
    for (op, snapshot) in ops.iter().filter_map(|op| Some((op, &op.ok()?.value))) {
        for (number, index) in entries(&snapshot["indexes"]).enumerate() {
            let mut surplus = BTreeMap::<String, i64>::new();
            let expected = entries(&snapshot["table"]).filter(|item| !item[1].is_null());
            expected.for_each(|item| *surplus.entry(item.to_string()).or_default() -= 1);
            entries(index).for_each(|item| *surplus.entry(item.to_string()).or_default() += 1);
            compared += surplus.len();
            for (item, surplus) in surplus.into_iter().filter(|(_, surplus)| *surplus != 0) {
                let name = if surplus < 0 { "missing-from-index" } else { "only-in-index" };
                report.findings.push(Finding::new(name, format!("index {number}: {item}"), indices(op)));
            }
        }
    }
    report.unknown = (compared == 0).then(|| "no index entry was compared".to_owned());
    report
}

fn entries(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::{Type, operations};
    use drover_checkers::testing::sequence;
    use serde_json::json;

    use super::*;

    #[test]
    fn missing_stale_and_repeated_entries_are_found() {
        let item = json!(["a", "1", 7]);
        let unindexed = json!(["b", null, 8]);
        let cases: [(Value, &[&str]); 6] = [
            (json!([item]), &[]),
            (json!([]), &["missing-from-index"]),
            (json!([item, item]), &["only-in-index"]),
            (json!([item, unindexed]), &["only-in-index"]),
            (json!([item, ["a", "0", 6]]), &["only-in-index"]),
            (json!([["a", "1", 9]]), &["missing-from-index", "only-in-index"]),
        ];
        for (index, expected) in cases {
            let snapshot = json!({"table": [item, unindexed], "indexes": [[item], index]});
            let report = check(&operations(&sequence("index", &[(Type::Ok, "audit", Value::Null, snapshot, 0)])));
            assert_eq!(Vec::from_iter(report.findings.iter().map(|finding| &finding.name)), expected, "{index}");
            assert_eq!(report.unknown, None);
        }
    }

    #[test]
    fn a_history_without_a_snapshot_is_inconclusive() {
        assert!(
            check(&operations(&sequence("index", &[(Type::Ok, "write", json!({}), json!({}), 0)]))).unknown.is_some()
        );
    }
}
