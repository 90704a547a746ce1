//! Checks that a put's reported outcome is final: it committed at that timestamp, or never commits.

use std::collections::{BTreeMap, BTreeSet};

use drover_checkers::history::Op;

use super::Finding;

pub fn check(ops: &[Op<'_>]) -> Vec<Finding> {
    let ends = |is_last: bool| ops.iter().filter(move |op| (op.invoke.f == "held") == is_last).filter_map(Op::ok);
    // Each entry is a key, its commit timestamp (zero for never), and the reporting event.
    let mut reported: Vec<(&str, u64, u64)> = Vec::new();
    for end in ends(false) {
        let Some(key) = end.value["key"].as_str() else { continue };
        let outcomes = ["first", "settled", "again", "holds"].into_iter().filter_map(|name| end.value[name].as_u64());
        reported.extend(outcomes.map(|ts| (key, ts, end.index)));
    }
    let keys: BTreeSet<&str> = reported.iter().map(|(key, ..)| *key).collect();
    for end in ends(true) {
        reported.extend(keys.iter().map(|key| (*key, end.value[*key].as_u64().unwrap_or(0), end.index)));
    }
    let mut first: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    let mut found = Vec::new();
    for (key, ts, event) in reported {
        let (before, by) = *first.entry(key).or_insert((ts, event));
        if before != ts {
            let when = |ts| if ts == 0 { "never".to_owned() } else { format!("at {ts}") };
            let what = format!("{key} was first reported as committed {}, and later {}", when(before), when(ts));
            found.push(Finding::new("settled-wrongly", what, vec![by, event]));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::Type::{Info, Ok};
    use drover_checkers::testing::sequence;
    use serde_json::{Value, json};

    use crate::check::{BUDGET, Valid, workload};
    use crate::workload::Kind;

    #[test]
    fn a_settled_outcome_is_final() {
        let request = json!({"key": "k"});
        let settle = |outcomes: u64, again: Option<u64>, holds: Option<u64>| {
            let value = json!({"key": "k", "not_after": 9, "settled": outcomes, "again": again, "holds": holds});
            (Ok, "settle", request.clone(), value, 0)
        };
        // The put was acknowledged before the client gave up.
        let answered = |first: u64, outcomes: u64| {
            (
                Ok,
                "settle",
                request.clone(),
                json!({"key": "k", "first": first, "settled": outcomes, "holds": outcomes}),
                0,
            )
        };
        let late = |again: Option<u64>| (Ok, "late", request.clone(), json!({"key": "k", "again": again}), 0);
        let held = |held: Value| (Ok, "held", json!(null), held, 0);
        let table = [
            (vec![settle(5, Some(5), Some(5)), late(Some(5)), held(json!({"k": 5}))], Valid::True),
            (vec![settle(5, None, None), late(None), held(json!({"k": 5}))], Valid::True),
            (vec![settle(0, None, Some(0)), late(None), held(json!({}))], Valid::True),
            (vec![answered(5, 5), held(json!({"k": 5}))], Valid::True),
            (vec![answered(5, 0), held(json!({}))], Valid::False),
            (vec![settle(0, Some(7), None)], Valid::False),
            (vec![settle(0, None, Some(7))], Valid::False),
            (vec![settle(5, Some(7), None)], Valid::False),
            (vec![settle(5, None, Some(0))], Valid::False),
            (vec![settle(5, None, None), late(Some(7))], Valid::False),
            (vec![settle(0, None, None), late(Some(7))], Valid::False),
            (vec![settle(5, None, None), held(json!({}))], Valid::False),
            (vec![settle(0, None, None), held(json!({"k": 7}))], Valid::False),
            // No outcome was reported.
            (vec![(Info, "settle", request.clone(), request.clone(), 0), held(json!({"k": 7}))], Valid::True),
        ];
        for (ops, valid) in table {
            assert_eq!(workload(Kind::Settle, &sequence("settle", &ops), BUDGET).valid, valid, "{ops:?}");
        }
    }
}
