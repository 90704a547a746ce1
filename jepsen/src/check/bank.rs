//! The total stays, nobody owes, and from one snapshot to the next the accounts change by the transfers that were committed in between.
//!
//! Of a transfer without an answer nobody knows whether it was one of these. It may have been as long as somebody can be at work on it,
//! and what changed otherwise has to be the work of such ones, each of them once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included};

use serde_json::Value;

use super::{Finding, Outcome, indices, may_have_happened};
use crate::event::{Event, Op};
use crate::workload::{ACCOUNTS, EACH};

/// What each account holds, or what it gets.
type Accounts = [i64; ACCOUNTS as usize];

/// For how long somebody may commit a transfer that its client has given up, in nanoseconds: meanwhile nodes roll back what is on its way.
const GIVEN_UP_NS: u64 = 60_000_000_000;
/// Of more transfers without an answer it takes too long to find out what they may have come to together.
const MOST: usize = 24;

/// All accounts at one timestamp.
struct Snapshot<'a> {
    op: &'a Op<'a>,
    end: &'a Event,
    at: u64,
    held: Accounts,
}

pub fn check(ops: &[Op<'_>]) -> Outcome {
    let (mut findings, mut snapshots) = (Vec::new(), Vec::new());
    for op in ops.iter().filter(|op| op.invoke.f != "transfer") {
        let Some(end) = op.ok() else { continue };
        match snapshot(op, end) {
            Ok(snapshot) => snapshots.push(snapshot),
            Err(finding) => findings.push(finding),
        }
    }
    snapshots.sort_by_key(|snapshot| snapshot.at);
    let (wrong, left_out) = changes(ops, &snapshots);
    findings.extend(wrong);
    Outcome { findings, unknown: None, left_out }
}

/// What a read has seen, unless that can never have been.
fn snapshot<'a>(op: &'a Op<'a>, end: &'a Event) -> Result<Snapshot<'a>, Finding> {
    let total = EACH * i64::try_from(ACCOUNTS).unwrap_or(0);
    let how = if op.invoke.f == "scan" { "a scan" } else { "a multi-get" };
    let (at, accounts) = (end.value["read_ts"].as_u64(), end.value["accounts"].as_object());
    let Some((at, accounts)) = at.zip(accounts) else {
        // Such a history was written by another build; what cannot be judged is no pass.
        return Err(Finding::new("no-snapshot", format!("{how} does not say what it has read when"), indices(op)));
    };
    let held: Vec<i64> = accounts.values().filter_map(Value::as_i64).collect();
    let (count, sum) = (held.len(), held.iter().sum::<i64>());
    let Ok(held) = Accounts::try_from(held) else {
        let what = format!("{how} found {count} accounts, there are {ACCOUNTS}: {accounts:?}");
        return Err(Finding::new("missing-accounts", what, indices(op)));
    };
    if sum != total {
        let what = format!("{how} found {sum} in all accounts together, it is always {total}: {accounts:?}");
        return Err(Finding::new("wrong-total", what, indices(op)));
    }
    if held.iter().any(|held| *held < 0) {
        return Err(Finding::new("negative", format!("{how} found a debt: {accounts:?}"), indices(op)));
    }
    Ok(Snapshot { op, end, at, held })
}

/// What has changed from one snapshot to the next, in the order of their timestamps, and by no transfer; and how many changes were not
/// judged, as too many transfers without an answer may have made them.
fn changes(ops: &[Op<'_>], snapshots: &[Snapshot<'_>]) -> (Vec<Finding>, u64) {
    let mut committed: BTreeMap<u64, Accounts> = BTreeMap::new();
    let mut unclear: Vec<(&Op<'_>, Accounts)> = Vec::new();
    for op in ops.iter().filter(|op| op.invoke.f == "transfer" && may_have_happened(op)) {
        let change = transfer(&op.invoke.value);
        match op.ok().and_then(|end| end.ts) {
            Some(ts) => committed.extend([(ts, change)]),
            None => unclear.push((op, change)),
        }
    }
    let (mut found, mut left_out) = (Vec::new(), 0);
    let mut before: Option<&Snapshot<'_>> = None;
    for snapshot in snapshots {
        let (since, held) = before.map_or((0, [EACH; ACCOUNTS as usize]), |before| (before.at, before.held));
        let between = committed.range((Excluded(since), Included(snapshot.at)));
        let expected = between.fold(held, |held, (_, change)| plus(held, *change));
        // It gets its timestamp while it is under way, and so did the snapshot before.
        let may_lie_between = |(op, _): &&(&Op<'_>, Accounts)| {
            let began = before.map_or(0, |before| before.op.invoke.time);
            op.invoke.index < snapshot.end.index && op.end.is_none_or(|end| end.time + GIVEN_UP_NS >= began)
        };
        let (of, may): (Vec<u64>, Vec<Accounts>) =
            unclear.iter().filter(may_lie_between).map(|(op, change)| (op.invoke.index, *change)).unzip();
        let changed = minus(snapshot.held, expected);
        let made = needed(changed, &may);
        unclear.retain(|(op, _)| !made.iter().any(|n| of[*n] == op.invoke.index));
        left_out += u64::from(changed != Accounts::default() && may.len() > MOST);
        if !may_come_to(changed, &may) {
            let what = format!(
                "all accounts together held {:?} at {}; by the transfers since {since} it is {expected:?}, and {} without an answer \
                 do not explain that",
                snapshot.held,
                snapshot.at,
                may.len()
            );
            let events = before.map(|before| indices(before.op)).unwrap_or_default();
            found.push(Finding::new("wrong-balance", what, [events, indices(snapshot.op)].concat()));
        }
        before = Some(snapshot);
    }
    (found, left_out)
}

/// What a transfer changes.
fn transfer(asked: &Value) -> Accounts {
    let mut change = Accounts::default();
    let amount = asked["amount"].as_i64().unwrap_or(0);
    for (name, gets) in [("from", -amount), ("to", amount)] {
        let account = asked[name].as_u64().and_then(|account| change.get_mut(usize::try_from(account).ok()?));
        account.into_iter().for_each(|account| *account += gets);
    }
    change
}

/// Those of these changes without which the others do not come to that: they were made, and are not made again.
fn needed(wanted: Accounts, changes: &[Accounts]) -> Vec<usize> {
    if wanted == Accounts::default() || changes.len() > MOST || !may_come_to(wanted, changes) {
        return Vec::new();
    }
    let without = |n: &usize| [&changes[..*n], &changes[n + 1..]].concat();
    (0..changes.len()).filter(|n| !may_come_to(wanted, &without(n))).collect()
}

/// Whether some of these changes, each at most once, come to that together.
fn may_come_to(wanted: Accounts, changes: &[Accounts]) -> bool {
    if wanted == Accounts::default() || changes.len() > MOST {
        return true;
    }
    let (some, others) = changes.split_at(changes.len() / 2);
    let others = sums(others);
    sums(some).into_iter().any(|sum| others.contains(&minus(wanted, sum)))
}

/// What all selections of these changes come to.
fn sums(changes: &[Accounts]) -> BTreeSet<Accounts> {
    let mut sums = BTreeSet::from([Accounts::default()]);
    for change in changes {
        let more: Vec<Accounts> = sums.iter().map(|sum| plus(*sum, *change)).collect();
        sums.extend(more);
    }
    sums
}

fn plus(one: Accounts, other: Accounts) -> Accounts {
    std::array::from_fn(|n| one[n] + other[n])
}

fn minus(one: Accounts, other: Accounts) -> Accounts {
    std::array::from_fn(|n| one[n] - other[n])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::check::testing::{history, sequence};
    use crate::check::{BUDGET, workload};
    use crate::event::Type::{self, Fail, Info, Invoke, Ok};
    use crate::workload::Kind;

    /// What a read comes to, by what the first accounts hold; the others hold what they did at first.
    fn seen(at: u64, first: &[i64]) -> Value {
        let held = |n: u64| first.get(n as usize).copied().unwrap_or(EACH);
        let accounts = (0..ACCOUNTS).map(|n| (n.to_string(), json!(held(n))));
        json!({"read_ts": at, "accounts": accounts.collect::<serde_json::Map<_, _>>()})
    }

    fn names(events: &[Event]) -> Vec<String> {
        workload(Kind::Bank, events, BUDGET).findings.into_iter().map(|finding| finding.name).collect()
    }

    #[test]
    fn money_that_is_made_or_lost_is_found() {
        let mut less = seen(9, &[]);
        less["accounts"].as_object_mut().unwrap().remove("3");
        let table = [
            (seen(9, &[]), None),
            (seen(9, &[95]), Some("wrong-total")),
            (seen(9, &[-5, 205]), Some("negative")),
            (less, Some("missing-accounts")),
            (seen(9, &[])["accounts"].clone(), Some("no-snapshot")),
        ];
        for (seen, expect) in table {
            for f in ["read", "scan"] {
                let events = sequence("bank", &[(Ok, f, json!(null), seen.clone(), 0)]);
                assert_eq!(names(&events), Vec::from_iter(expect), "{seen}");
            }
        }
    }

    /// Five from the first account to the second one.
    fn moved(kind: Type, ts: u64) -> (Type, &'static str, Value, Value, u64) {
        let asked = json!({"from": 0, "to": 1, "amount": 5});
        (kind, "transfer", asked.clone(), asked, ts)
    }

    #[test]
    fn every_transfer_that_was_acknowledged_is_in_every_later_snapshot_and_nothing_else() {
        let read = |at, first: &[i64]| (Ok, "read", json!(null), seen(at, first), 0);
        let table = [
            (vec![moved(Ok, 3), read(9, &[95, 105])], 0),
            // It has vanished as a whole.
            (vec![moved(Ok, 3), read(9, &[])], 1),
            (vec![moved(Ok, 3), read(5, &[95, 105]), moved(Ok, 6), read(9, &[95, 105])], 1),
            // A snapshot of before; the next one is right, and differs from it.
            (vec![moved(Ok, 3), read(5, &[95, 105]), read(6, &[]), read(9, &[95, 105])], 2),
            (vec![moved(Fail, 0), read(9, &[])], 0),
            (vec![moved(Fail, 0), read(9, &[95, 105])], 1),
            (vec![moved(Info, 0), read(5, &[]), read(9, &[95, 105])], 0),
            (vec![moved(Info, 0), moved(Info, 0), read(9, &[90, 110])], 0),
            (vec![moved(Info, 0), read(9, &[90, 110])], 1),
            (vec![moved(Info, 0), moved(Ok, 3), read(9, &[])], 1),
            // It was made twice.
            (vec![moved(Info, 0), read(5, &[95, 105]), read(9, &[90, 110])], 1),
            (vec![moved(Info, 0), moved(Info, 0), read(5, &[95, 105]), read(9, &[90, 110])], 0),
            // It was asked for when everything had been read.
            (vec![read(9, &[95, 105]), moved(Info, 0)], 1),
        ];
        for (ops, expect) in table {
            assert_eq!(names(&sequence("bank", &ops)), vec!["wrong-balance"; expect], "{ops:?}");
        }
    }

    #[test]
    fn timestamps_say_which_transfers_a_snapshot_holds_and_not_the_order_of_the_answers() {
        let (_, f, asked, ..) = moved(Ok, 0);
        let at_once = |ts, held: &[i64]| {
            let lines = [
                (0, Invoke, f, asked.clone(), 0),
                (1, Invoke, "scan", json!(null), 0),
                (0, Ok, f, asked.clone(), ts),
                (1, Ok, "scan", seen(5, held), 0),
            ];
            names(&history("bank", &lines)).len()
        };
        assert_eq!([at_once(4, &[95, 105]), at_once(6, &[]), at_once(4, &[]), at_once(6, &[95, 105])], [0, 0, 1, 1]);
    }

    #[test]
    fn a_transfer_without_an_answer_explains_nothing_any_more_when_it_was_given_up_long_ago() {
        let read = |at, first: &[i64]| (Ok, "read", json!(null), seen(at, first), 0);
        for (later, expect) in [(GIVEN_UP_NS, 0), (GIVEN_UP_NS + 1, 1)] {
            let mut events = sequence("bank", &[moved(Info, 0), read(5, &[]), read(9, &[95, 105])]);
            events.iter_mut().for_each(|event| event.time = if event.index < 2 { 0 } else { later });
            assert_eq!(names(&events).len(), expect);
        }
    }

    #[test]
    fn changes_come_to_something_together_each_at_most_once() {
        let change = |from: u64, to: u64| transfer(&json!({"from": from, "to": to, "amount": 2}));
        let both = plus(change(0, 1), change(1, 2));
        assert!(may_come_to(both, &[change(3, 4), change(1, 2), change(0, 1)]) && may_come_to(both, &[change(0, 2)]));
        assert!(!may_come_to(both, &[change(0, 1)]) && !may_come_to(change(1, 0), &[change(0, 1), change(2, 0)]));
        assert!(may_come_to(change(1, 0), &[change(0, 1); MOST + 1]), "nobody can tell");
        // One of two that are equal is not needed; and what comes to nothing may be nothing.
        let three = [change(0, 1), change(1, 2), change(0, 1)];
        assert_eq!(
            [needed(both, &three), needed(both, &three[1..]), needed(Accounts::default(), &three)],
            [vec![1], vec![0, 1], vec![]]
        );
    }

    #[test]
    fn changes_that_too_many_transfers_may_have_made_are_counted() {
        let read = |at, first: &[i64]| (Ok, "read", json!(null), seen(at, first), 0);
        for (unclear, expect) in [(MOST, None), (MOST + 1, Some(&1))] {
            let mut ops = vec![moved(Info, 0); unclear];
            ops.extend([read(5, &[95, 105]), read(9, &[95, 105])]);
            let verdict = workload(Kind::Bank, &sequence("bank", &ops), BUDGET);
            assert_eq!((verdict.findings.len(), verdict.counts.get("changes left out")), (0, expect));
        }
    }
}
