//! Checks pairs of keys for long forks and pairs of ranges for phantoms.

use std::collections::BTreeMap;

use drover_checkers::history::Op;
use drover_workloads::check::{Observation, no_long_fork};
use serde_json::Value;

use super::{Finding, indices, may_have_happened};

pub fn long_fork(ops: &[Op<'_>]) -> Vec<Finding> {
    let mut pairs: BTreeMap<u64, Vec<(Observation, &Op<'_>)>> = BTreeMap::new();
    for op in ops {
        if let Some(observation) = observation(op) {
            pairs.entry(observation.pair).or_default().push((observation, op));
        }
    }
    let mut found = lost(ops);
    found.extend(pairs.values().flat_map(|observations| forks(observations)));
    found
}

fn observation(op: &Op<'_>) -> Option<Observation> {
    let value = &op.ok().filter(|end| end.f == "read")?.value;
    let seen = value["seen"].as_array()?;
    Some(Observation {
        pair: value["pair"].as_u64()?,
        how: format!("the read that began at event {}", op.invoke.index),
        seen: [seen.first()?.as_bool()?, seen.get(1)?.as_bool()?],
    })
}

/// Reports a pair whose writes were observed in both orders, citing the first read that saw each write alone.
fn forks(observations: &[(Observation, &Op<'_>)]) -> Vec<Finding> {
    let all: Vec<Observation> = observations.iter().map(|(observation, _)| observation.clone()).collect();
    let Err(forks) = no_long_fork(&all) else { return Vec::new() };
    let first = |only: [bool; 2]| {
        observations.iter().find(|(observation, _)| observation.seen == only).map(|(_, op)| indices(op))
    };
    let events: Vec<u64> = [[true, false], [false, true]].into_iter().filter_map(first).flatten().collect();
    forks.0.into_iter().map(|what| Finding::new("long-fork", what, events.clone())).collect()
}

/// Finds reads that miss a key that was acknowledged or observed before they began.
fn lost(ops: &[Op<'_>]) -> Vec<Finding> {
    // For each key, the first completion event that proves it exists, and its operation.
    let mut there: BTreeMap<(u64, u64), (u64, &Op<'_>)> = BTreeMap::new();
    for op in ops {
        let Some(end) = op.ok() else { continue };
        for key in shown(op) {
            let first = there.entry(key).or_insert((end.index, op));
            if end.index < first.0 {
                *first = (end.index, op);
            }
        }
    }
    let mut found = Vec::new();
    for observation in ops.iter().filter(|op| op.invoke.f == "read" && op.ok().is_some()) {
        let pair = number(&observation.invoke.value, "pair");
        let seen = shown(observation);
        for key in [(pair, 0), (pair, 1)].into_iter().filter(|key| !seen.contains(key)) {
            let Some((since, first)) = there.get(&key).filter(|(since, _)| *since < observation.invoke.index) else {
                continue;
            };
            let what = format!("key {} of pair {pair} existed at event {since}, but a later read misses it", key.1);
            found.push(Finding::new("lost", what, [indices(first), indices(observation)].concat()));
        }
    }
    found
}

/// Returns the (pair, key) tuples that an operation proves to exist.
fn shown(op: &Op<'_>) -> Vec<(u64, u64)> {
    let Some(end) = op.ok() else { return Vec::new() };
    let pair = number(&op.invoke.value, "pair");
    if op.invoke.f == "write" {
        return vec![(pair, number(&op.invoke.value, "which"))];
    }
    let seen = end.value["seen"].as_array().into_iter().flatten();
    (0..).zip(seen).filter(|(_, exists)| **exists == true).map(|(which, _)| (pair, which)).collect()
}

fn number(value: &Value, name: &str) -> u64 {
    value[name].as_u64().unwrap_or(0)
}

pub fn predicate(ops: &[Op<'_>]) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut inserted: BTreeMap<u64, &Op<'_>> = BTreeMap::new();
    let mut possible: BTreeMap<u64, &Op<'_>> = BTreeMap::new();
    for op in ops.iter().filter(|op| op.invoke.f == "insert" && may_have_happened(op)) {
        let pair = number(&op.invoke.value, "pair");
        let row = number(&op.invoke.value, "row");
        possible.insert(row, op);
        if op.ok().is_none() {
            continue;
        }
        if let Some(other) = inserted.insert(pair, op) {
            let what = format!("two transactions both found pair {pair} empty and put a row into it");
            found.push(Finding::new("phantom", what, [indices(other), indices(op)].concat()));
        }
    }
    for op in ops.iter().filter(|op| op.invoke.f == "read") {
        let Some(end) = op.ok() else { continue };
        let pair = number(&end.value, "pair");
        let rows: Vec<u64> = end.value["rows"].as_array().into_iter().flatten().filter_map(Value::as_u64).collect();
        let acknowledged = inserted.get(&pair).map(|op| number(&op.invoke.value, "row"));
        if rows.len() > 1 {
            let what = format!("pair {pair} holds {} rows, each put into it when it was empty: {rows:?}", rows.len());
            found.push(Finding::new("phantom", what, indices(op)));
        } else if acknowledged.is_some() && rows.first().copied() != acknowledged {
            let what = format!("pair {pair} holds {rows:?}; {acknowledged:?} was acknowledged");
            found.push(Finding::new("lost-row", what, indices(op)));
        } else if let Some(row) = rows.first().filter(|row| !possible.contains_key(row)) {
            found.push(Finding::new("refused-row", format!("pair {pair} holds {row}, which was refused"), indices(op)));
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
    fn long_forks_and_lost_writes_are_found() {
        let write = |kind, which: u64| {
            let value = json!({"pair": 0, "which": which});
            (kind, "write", value.clone(), value, 0)
        };
        let observation =
            |one: bool, other: bool| (Ok, "read", json!({"pair": 0}), json!({"pair": 0, "seen": [one, other]}), 0);
        let table: [(Vec<_>, &[&str]); 9] = [
            (vec![observation(false, false), observation(true, false), observation(true, true)], &[]),
            (vec![observation(true, false), observation(false, true)], &["lost", "long-fork"]),
            (vec![write(Ok, 1), observation(false, true)], &[]),
            (vec![write(Ok, 1), observation(false, false)], &["lost"]),
            // A write with an unknown outcome counts once a read has observed it.
            (vec![write(Info, 1), observation(false, false)], &[]),
            (vec![write(Info, 1), observation(false, false), observation(false, true)], &[]),
            (vec![write(Info, 1), observation(false, true), observation(false, false)], &["lost"]),
            (vec![write(Info, 1), observation(false, true), write(Ok, 1), observation(false, false)], &["lost"]),
            (vec![observation(true, true), observation(false, false)], &["lost", "lost"]),
        ];
        for (ops, expect) in table {
            let verdict = workload(Kind::LongFork, &sequence("long-fork", &ops), BUDGET);
            let names: Vec<&str> = verdict.findings.iter().map(|finding| &finding.name[..]).collect();
            assert_eq!(names, expect, "{ops:?}");
            assert!(verdict.findings.iter().all(|finding| finding.events.len() == 4), "{verdict:?}");
        }
    }

    #[test]
    fn concurrent_reads_can_fork_without_losing_writes() {
        let request = json!({"pair": 0});
        let seen = |seen: [bool; 2]| json!({"pair": 0, "seen": seen});
        let lines = [
            (0, Invoke, "read", request.clone(), 0),
            (1, Invoke, "read", request, 0),
            (0, Ok, "read", seen([true, false]), 0),
            (1, Ok, "read", seen([false, true]), 0),
        ];
        let findings = workload(Kind::LongFork, &history("long-fork", &lines), BUDGET).findings;
        let found: Vec<_> = findings.iter().map(|finding| (&finding.name[..], &finding.events[..])).collect();
        assert_eq!(found, [("long-fork", &[0, 2, 1, 3][..])]);
    }

    #[test]
    fn only_one_transaction_finds_both_ranges_empty() {
        let insert = |kind, row: u64| {
            let value = json!({"pair": 3, "which": 0, "row": row});
            (kind, "insert", value.clone(), value, 0)
        };
        let read = |rows: serde_json::Value| (Ok, "read", json!({"pair": 3}), json!({"pair": 3, "rows": rows}), 0);
        let table = [
            (vec![insert(Ok, 1), insert(Fail, 2), read(json!([1]))], Valid::True),
            (vec![insert(Info, 1), insert(Fail, 2), read(json!([1]))], Valid::True),
            (vec![insert(Info, 1), read(json!([]))], Valid::True),
            (vec![insert(Ok, 1), insert(Ok, 2), read(json!([1, 2]))], Valid::False),
            (vec![insert(Info, 1), insert(Info, 2), read(json!([1, 2]))], Valid::False),
            (vec![insert(Ok, 1), read(json!([]))], Valid::False),
            (vec![insert(Fail, 1), read(json!([1]))], Valid::False),
        ];
        for (ops, valid) in table {
            assert_eq!(workload(Kind::Predicate, &sequence("predicate", &ops), BUDGET).valid, valid, "{ops:?}");
        }
    }
}
