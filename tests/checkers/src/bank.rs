//! Checks the bank: the total is constant, no balance is negative, and consecutive snapshots differ by exactly the
//! transfers committed between them.
//!
//! A transfer with an unknown outcome may commit for as long as a node can still be working on it. Such transfers, each
//! applied at most once, must explain any remaining difference.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included};

use serde_json::Value;

use crate::history::{Event, Op, indices, may_have_happened, operations};
use crate::{Finding, Report};

/// The number of accounts in a history.
pub const ACCOUNTS: u64 = 8;
/// The initial balance of each account.
pub const INITIAL_BALANCE: i64 = 100;
/// The sum of all balances.
pub const TOTAL: i64 = INITIAL_BALANCE * ACCOUNTS as i64;

/// The balance, or the change in balance, of each account.
type Accounts = [i64; ACCOUNTS as usize];

/// How long a transfer may still commit after its client gave up, in nanoseconds. Nodes roll back pending transactions
/// within this time.
const COMMIT_WINDOW_NS: u64 = 60_000_000_000;
/// Maximum number of unknown transfers whose subsets are searched. More would take too long.
const MAX_UNKNOWN: usize = 24;

/// All accounts at one timestamp.
struct Snapshot<'a> {
    op: &'a Op<'a>,
    end: &'a Event,
    at: u64,
    held: Accounts,
}

/// Checks a history of transfers and reads. A read whose timestamp is `null` is checked alone, and counted as omitted.
pub fn check(events: &[Event]) -> Report {
    let ops = operations(events);
    let mut report = Report::default();
    let mut snapshots = Vec::new();
    for op in ops.iter().filter(|op| op.invoke.f != "transfer") {
        let Some(end) = op.ok() else { continue };
        match (balances(&end.value), end.value["read_ts"].as_u64()) {
            (Ok(held), Some(at)) => snapshots.push(Snapshot { op, end, at, held }),
            (Ok(_), None) => report.omitted += 1,
            (Err((name, why)), _) => report.findings.push(Finding::new(name, why, indices(op))),
        }
    }
    snapshots.sort_by_key(|snapshot| snapshot.at);
    let (wrong, omitted) = changes(&ops, &snapshots);
    report.findings.extend(wrong);
    report.omitted += omitted;
    report
}

/// Checks one snapshot of a bank of any size.
///
/// # Errors
/// Returns the name of the anomaly and an explanation.
pub fn check_snapshot(balances: &[i64], accounts: usize, total: i64) -> Result<(), (&'static str, String)> {
    let count = balances.len();
    let sum = balances.iter().sum::<i64>();
    if count != accounts {
        return Err(("missing-accounts", format!("found {count} accounts, expected {accounts}: {balances:?}")));
    }
    if sum != total {
        return Err(("wrong-total", format!("found a total of {sum}, expected {total}: {balances:?}")));
    }
    if balances.iter().any(|balance| *balance < 0) {
        return Err(("negative", format!("found a negative balance: {balances:?}")));
    }
    Ok(())
}

/// Returns the balances that a read observed, unless they are impossible.
fn balances(read: &Value) -> Result<Accounts, (&'static str, String)> {
    let (Some(_), Some(accounts)) = (read.get("read_ts"), read["accounts"].as_object()) else {
        // Another build wrote this history. A history that cannot be checked must not pass.
        return Err(("no-snapshot", "the read recorded no accounts or no read timestamp".to_owned()));
    };
    let held: Vec<i64> = accounts.values().filter_map(Value::as_i64).collect();
    check_snapshot(&held, ACCOUNTS as usize, TOTAL)?;
    Ok(std::array::from_fn(|n| held[n]))
}

/// Finds changes between snapshots, in timestamp order, that no transfer explains. Also counts the changes left
/// unchecked because too many unknown transfers could have caused them.
fn changes(ops: &[Op<'_>], snapshots: &[Snapshot<'_>]) -> (Vec<Finding>, u64) {
    let mut committed: BTreeMap<u64, Accounts> = BTreeMap::new();
    let mut unknown_transfers: Vec<(&Op<'_>, Accounts)> = Vec::new();
    for op in ops.iter().filter(|op| op.invoke.f == "transfer" && may_have_happened(op)) {
        let change = transfer(&op.invoke.value);
        match op.ok().and_then(|end| end.ts) {
            Some(ts) => committed.extend([(ts, change)]),
            None => unknown_transfers.push((op, change)),
        }
    }
    let mut found = Vec::new();
    let mut omitted = 0;
    let mut before: Option<&Snapshot<'_>> = None;
    for snapshot in snapshots {
        let (since, held) = before.map_or((0, [INITIAL_BALANCE; ACCOUNTS as usize]), |before| (before.at, before.held));
        let between = committed.range((Excluded(since), Included(snapshot.at)));
        let expected = between.fold(held, |held, (_, change)| plus(held, *change));
        // The transfer and the previous snapshot each got their timestamp while in flight.
        let may_lie_between = |(op, _): &&(&Op<'_>, Accounts)| {
            let began = before.map_or(0, |before| before.op.invoke.time);
            op.invoke.index < snapshot.end.index && op.end.is_none_or(|end| end.time + COMMIT_WINDOW_NS >= began)
        };
        let (of, may): (Vec<u64>, Vec<Accounts>) =
            unknown_transfers.iter().filter(may_lie_between).map(|(op, change)| (op.invoke.index, *change)).unzip();
        let changed = minus(snapshot.held, expected);
        let made = needed(changed, &may);
        unknown_transfers.retain(|(op, _)| !made.iter().any(|n| of[*n] == op.invoke.index));
        omitted += u64::from(changed != Accounts::default() && may.len() > MAX_UNKNOWN);
        if !may_sum_to(changed, &may) {
            let what = format!(
                "balances were {:?} at {}, but the transfers since {since} give {expected:?}, and {} unknown transfers \
                 do not explain the difference",
                snapshot.held,
                snapshot.at,
                may.len()
            );
            let events = before.map(|before| indices(before.op)).unwrap_or_default();
            found.push(Finding::new("wrong-balance", what, [events, indices(snapshot.op)].concat()));
        }
        before = Some(snapshot);
    }
    (found, omitted)
}

/// Returns a transfer's effect on each account.
fn transfer(request: &Value) -> Accounts {
    let mut change = Accounts::default();
    let amount = request["amount"].as_i64().unwrap_or(0);
    for (name, gets) in [("from", -amount), ("to", amount)] {
        let account = request[name].as_u64().and_then(|account| change.get_mut(usize::try_from(account).ok()?));
        account.into_iter().for_each(|account| *account += gets);
    }
    change
}

/// Returns the changes without which `wanted` is unreachable. They must have been applied, so they cannot apply again.
fn needed(wanted: Accounts, changes: &[Accounts]) -> Vec<usize> {
    if wanted == Accounts::default() || changes.len() > MAX_UNKNOWN || !may_sum_to(wanted, changes) {
        return Vec::new();
    }
    let without = |n: &usize| [&changes[..*n], &changes[n + 1..]].concat();
    (0..changes.len()).filter(|n| !may_sum_to(wanted, &without(n))).collect()
}

/// Whether a subset of `changes` may add up to `wanted`.
fn may_sum_to(wanted: Accounts, changes: &[Accounts]) -> bool {
    if wanted == Accounts::default() || changes.len() > MAX_UNKNOWN {
        return true;
    }
    let (some, others) = changes.split_at(changes.len() / 2);
    let others = sums(others);
    sums(some).into_iter().any(|sum| others.contains(&minus(wanted, sum)))
}

/// Returns all subset sums of `changes`.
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
    use crate::history::Type::{self, Fail, Info, Invoke, Ok};
    use crate::testing::{history, sequence};

    /// Builds a read result from the first balances. The other accounts keep their initial balance.
    fn seen(at: u64, first: &[i64]) -> Value {
        let held = |n: u64| first.get(n as usize).copied().unwrap_or(INITIAL_BALANCE);
        let accounts = (0..ACCOUNTS).map(|n| (n.to_string(), json!(held(n))));
        json!({"read_ts": at, "accounts": accounts.collect::<serde_json::Map<_, _>>()})
    }

    fn names(events: &[Event]) -> Vec<String> {
        check(events).findings.into_iter().map(|finding| finding.name).collect()
    }

    #[test]
    fn money_that_is_made_or_lost_is_found() {
        let mut less = seen(9, &[]);
        less["accounts"].as_object_mut().unwrap().remove("3");
        let table = [
            (seen(9, &[]), None),
            (seen(9, &[95]), Some("wrong-total")),
            (seen(9, &[-5, 205]), Some("negative")),
            (json!({"read_ts": null, "accounts": seen(9, &[95, 105])["accounts"]}), None),
            (json!({"read_ts": null, "accounts": seen(9, &[95])["accounts"]}), Some("wrong-total")),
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

    /// A transfer of 5 from account 0 to account 1.
    fn moved(kind: Type, ts: u64) -> (Type, &'static str, Value, Value, u64) {
        let request = json!({"from": 0, "to": 1, "amount": 5});
        (kind, "transfer", request.clone(), request, ts)
    }

    #[test]
    fn snapshots_contain_exactly_the_committed_transfers() {
        let read = |at, first: &[i64]| (Ok, "read", json!(null), seen(at, first), 0);
        let table = [
            (vec![moved(Ok, 3), read(9, &[95, 105])], 0),
            // The whole transfer was lost.
            (vec![moved(Ok, 3), read(9, &[])], 1),
            (vec![moved(Ok, 3), read(5, &[95, 105]), moved(Ok, 6), read(9, &[95, 105])], 1),
            // A stale snapshot. The next one is correct, so it differs too.
            (vec![moved(Ok, 3), read(5, &[95, 105]), read(6, &[]), read(9, &[95, 105])], 2),
            (vec![moved(Fail, 0), read(9, &[])], 0),
            (vec![moved(Fail, 0), read(9, &[95, 105])], 1),
            (vec![moved(Info, 0), read(5, &[]), read(9, &[95, 105])], 0),
            (vec![moved(Info, 0), moved(Info, 0), read(9, &[90, 110])], 0),
            (vec![moved(Info, 0), read(9, &[90, 110])], 1),
            (vec![moved(Info, 0), moved(Ok, 3), read(9, &[])], 1),
            // The transfer was applied twice.
            (vec![moved(Info, 0), read(5, &[95, 105]), read(9, &[90, 110])], 1),
            (vec![moved(Info, 0), moved(Info, 0), read(5, &[95, 105]), read(9, &[90, 110])], 0),
            // The transfer began after the read completed.
            (vec![read(9, &[95, 105]), moved(Info, 0)], 1),
        ];
        for (ops, expect) in table {
            assert_eq!(names(&sequence("bank", &ops)), vec!["wrong-balance"; expect], "{ops:?}");
        }
    }

    #[test]
    fn timestamps_decide_which_transfers_a_snapshot_contains() {
        let (_, f, request, ..) = moved(Ok, 0);
        let concurrent = |ts, held: &[i64]| {
            let lines = [
                (0, Invoke, f, request.clone(), 0),
                (1, Invoke, "scan", json!(null), 0),
                (0, Ok, f, request.clone(), ts),
                (1, Ok, "scan", seen(5, held), 0),
            ];
            names(&history("bank", &lines)).len()
        };
        assert_eq!(
            [concurrent(4, &[95, 105]), concurrent(6, &[]), concurrent(4, &[]), concurrent(6, &[95, 105])],
            [0, 0, 1, 1]
        );
    }

    #[test]
    fn an_old_unknown_transfer_explains_no_change() {
        let read = |at, first: &[i64]| (Ok, "read", json!(null), seen(at, first), 0);
        for (later, expect) in [(COMMIT_WINDOW_NS, 0), (COMMIT_WINDOW_NS + 1, 1)] {
            let mut events = sequence("bank", &[moved(Info, 0), read(5, &[]), read(9, &[95, 105])]);
            events.iter_mut().for_each(|event| event.time = if event.index < 2 { 0 } else { later });
            assert_eq!(names(&events).len(), expect);
        }
    }

    #[test]
    fn subset_sums_use_each_change_at_most_once() {
        let change = |from: u64, to: u64| transfer(&json!({"from": from, "to": to, "amount": 2}));
        let both = plus(change(0, 1), change(1, 2));
        assert!(may_sum_to(both, &[change(3, 4), change(1, 2), change(0, 1)]) && may_sum_to(both, &[change(0, 2)]));
        assert!(!may_sum_to(both, &[change(0, 1)]) && !may_sum_to(change(1, 0), &[change(0, 1), change(2, 0)]));
        assert!(may_sum_to(change(1, 0), &[change(0, 1); MAX_UNKNOWN + 1]), "too many to search");
        // Neither of two equal changes is required, and a zero difference requires none.
        let three = [change(0, 1), change(1, 2), change(0, 1)];
        assert_eq!(
            [needed(both, &three), needed(both, &three[1..]), needed(Accounts::default(), &three)],
            [vec![1], vec![0, 1], vec![]]
        );
    }

    #[test]
    fn unchecked_changes_are_counted() {
        let read = |at, first: &[i64]| (Ok, "read", json!(null), seen(at, first), 0);
        for (unknown_transfers, expect) in [(MAX_UNKNOWN, 0), (MAX_UNKNOWN + 1, 1)] {
            let mut ops = vec![moved(Info, 0); unknown_transfers];
            ops.extend([read(5, &[95, 105]), read(9, &[95, 105])]);
            let report = check(&sequence("bank", &ops));
            assert_eq!((report.findings.len(), report.omitted), (0, expect));
        }
    }
}
