//! Checks that every acknowledged or observed element appears in all later reads of its set.

use std::collections::{BTreeMap, BTreeSet};

use drover_checkers::history::Op;
use serde_json::Value;

use super::{Finding, may_have_happened};

pub fn check(ops: &[Op<'_>]) -> Vec<Finding> {
    let mut sets: BTreeMap<u64, Vec<&Op<'_>>> = BTreeMap::new();
    let mut found = Vec::new();
    for op in ops {
        match op.invoke.value[0].as_u64() {
            Some(set) => sets.entry(set).or_default().push(op),
            // Another build wrote this history. A history that cannot be checked must not pass.
            None => found.push(Finding::new("no-set", "the operation names no set", vec![op.invoke.index])),
        }
    }
    found.extend(sets.values().flat_map(|ops| check_one(ops)));
    found
}

fn check_one(ops: &[&Op<'_>]) -> Vec<Finding> {
    let added = |op: &&Op<'_>| op.invoke.value[1].as_u64().filter(|_| op.invoke.f != "read");
    let adds: BTreeMap<u64, &Op<'_>> = ops.iter().filter_map(|op| Some((added(op)?, *op))).collect();
    // The event from which each element must exist: its add was acknowledged or a client read it.
    let mut since: BTreeMap<u64, u64> = BTreeMap::new();
    for (element, op) in &adds {
        if let Some(end) = op.ok() {
            since.insert(*element, end.index);
        }
    }
    let mut reads: Vec<(&Op<'_>, u64, BTreeSet<u64>)> = Vec::new();
    for op in ops.iter().filter(|op| op.invoke.f == "read") {
        let Some(end) = op.ok() else { continue };
        let seen: BTreeSet<u64> = end.value[1].as_array().into_iter().flatten().filter_map(Value::as_u64).collect();
        reads.push((op, end.index, seen));
    }
    for (_, ended, seen) in &reads {
        for element in seen {
            let first = since.entry(*element).or_insert(*ended);
            *first = (*first).min(*ended);
        }
    }
    let mut found = Vec::new();
    for (op, ended, seen) in &reads {
        let lost: Vec<u64> = since
            .iter()
            .filter(|(element, since)| **since < op.invoke.index && !seen.contains(element))
            .map(|(element, _)| *element)
            .collect();
        if let Some(first) = lost.first() {
            let what = format!(
                "this read misses {} elements that existed before it began: {:?}; {first} has existed since event {}",
                lost.len(),
                &lost[..lost.len().min(10)],
                since[first],
            );
            found.push(Finding::new("lost", what, vec![since[first], op.invoke.index, *ended]));
        }
        let unexpected = seen
            .iter()
            .filter(|element| adds.get(element).is_none_or(|add| !may_have_happened(add) || add.invoke.index > *ended));
        let unexpected: Vec<u64> = unexpected.copied().collect();
        if !unexpected.is_empty() {
            let what = format!("elements that were refused, or not added yet, were read: {unexpected:?}");
            found.push(Finding::new("never-added", what, vec![op.invoke.index, *ended]));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::Type::{Fail, Info, Invoke, Ok};
    use drover_checkers::testing::{history, sequence};
    use serde_json::json;

    use crate::check::{BUDGET, Valid, workload};
    use crate::workload::Kind;

    #[test]
    fn added_or_observed_elements_appear_in_later_reads() {
        let read = |seen: serde_json::Value| (Ok, "read", json!([0, null]), json!([0, seen]), 0);
        let add = |kind, n: u64| (kind, "add", json!([0, n]), json!([0, n]), 0);
        let table = [
            (vec![add(Ok, 1), read(json!([1]))], Valid::True),
            (vec![add(Ok, 1), read(json!([]))], Valid::False),
            (vec![add(Info, 1), read(json!([])), read(json!([1]))], Valid::True),
            (vec![add(Info, 1), read(json!([1])), read(json!([]))], Valid::False),
            (vec![add(Fail, 1), read(json!([1]))], Valid::False),
            (vec![add(Ok, 1), read(json!([1, 2]))], Valid::False),
        ];
        for (ops, valid) in table {
            assert_eq!(workload(Kind::Set, &sequence("set", &ops), BUDGET).valid, valid, "{ops:?}");
        }
        // Another set holds other elements.
        let other = (Ok, "read", json!([1, null]), json!([1, []]), 0);
        assert_eq!(workload(Kind::Set, &sequence("set", &[add(Ok, 1), other]), BUDGET).valid, Valid::True);
        // The read names no set.
        let none = (Ok, "read", json!(null), json!([]), 0);
        assert_eq!(workload(Kind::Set, &sequence("set", &[none]), BUDGET).valid, Valid::False);
        // A read may miss a concurrent add.
        let concurrent = history(
            "set",
            &[
                (0, Invoke, "add", json!([0, 1]), 0),
                (1, Invoke, "read", json!([0, null]), 0),
                (0, Ok, "add", json!([0, 1]), 0),
                (1, Ok, "read", json!([0, []]), 0),
            ],
        );
        assert_eq!(workload(Kind::Set, &concurrent, BUDGET).valid, Valid::True);
    }
}
