//! Checks that a snapshot shows each key's newest write at or below its timestamp, unless that write had expired. This
//! covers latest reads, historical reads, and a transaction's reads as of its commit. Only timestamps measure time.

use std::collections::BTreeMap;

use drover_checkers::history::Op;
use drover_client::Timestamp;
use serde_json::Value;

use super::{Finding, indices, may_have_happened};

/// A write that happened, or may have.
struct Write<'a> {
    op: &'a Op<'a>,
    /// The value put, or `None` for a delete.
    value: Option<u64>,
    /// Whether it may delete.
    deletes: bool,
    ttl_ms: Option<u64>,
}

/// What one operation saw of one key.
struct View<'a> {
    op: &'a Op<'a>,
    key: &'a str,
    at: u64,
    seen: Option<u64>,
}

/// The writes to one key: those with a known timestamp, and those without.
#[derive(Default)]
struct Writes<'a> {
    at: BTreeMap<u64, Write<'a>>,
    open: Vec<Write<'a>>,
}

pub fn check(ops: &[Op<'_>]) -> Vec<Finding> {
    // Readers reveal the timestamps of writes whose response was lost.
    let mut observed_ts: BTreeMap<u64, u64> = BTreeMap::new();
    for version in
        ops.iter().filter_map(Op::ok).filter_map(|end| end.value["versions"].as_object()).flat_map(|v| v.values())
    {
        observed_ts.extend(version[0].as_u64().zip(version[1].as_u64()));
    }
    let mut writes: BTreeMap<&str, Writes<'_>> = BTreeMap::new();
    for op in ops.iter().filter(|op| may_have_happened(op)) {
        let Some((key, write)) = write(op) else { continue };
        let of_key = writes.entry(key).or_default();
        match op.ok().map_or_else(|| observed_ts.get(&write.value?).copied(), |end| end.ts) {
            Some(ts) => drop(of_key.at.insert(ts, write)),
            None => of_key.open.push(write),
        }
    }
    let none = Writes::default();
    let shown = shown(ops);
    let checked = |view: View<'_>| check_view(&view, writes.get(view.key).unwrap_or(&none), &shown);
    ops.iter().flat_map(views).filter_map(checked).collect()
}

/// Maps the key and commit timestamp of each observed version to its value and the newest snapshot that showed it. The
/// key cannot have had another value in between.
type Shown<'a> = BTreeMap<(&'a str, u64), (u64, u64)>;

fn shown<'a>(ops: &'a [Op<'a>]) -> Shown<'a> {
    let mut shown = Shown::new();
    for view in ops.iter().flat_map(views) {
        let version = view.op.ok().map(|end| &end.value["versions"][view.key]);
        if let Some((value, since)) = version.and_then(|version| version[0].as_u64().zip(version[1].as_u64())) {
            let (_, until) = shown.entry((view.key, since)).or_insert((value, view.at));
            *until = view.at.max(*until);
        }
    }
    shown
}

fn write<'a>(op: &'a Op<'a>) -> Option<(&'a str, Write<'a>)> {
    let request = &op.invoke.value;
    let (value, deletes) = match op.invoke.f.as_str() {
        "put" => (request["value"].as_u64(), false),
        "delete" => (None, true),
        // A copy puts if it read a value, and deletes otherwise.
        "copy" => match op.ok() {
            Some(end) => {
                (request["value"].as_u64().filter(|_| !end.value["read"].is_null()), end.value["read"].is_null())
            }
            None => (request["value"].as_u64(), true),
        },
        _ => return None,
    };
    Some((request["key"].as_str()?, Write { op, value, deletes, ttl_ms: request["ttl_ms"].as_u64() }))
}

fn views<'a>(op: &'a Op<'a>) -> Vec<View<'a>> {
    let Some(end) = op.ok() else { return Vec::new() };
    let value = &end.value;
    match (op.invoke.f.as_str(), end.ts) {
        ("copy", Some(at)) => {
            let key = value["from"].as_str().unwrap_or_default();
            vec![View { op, key, at, seen: value["read"].as_u64() }]
        }
        ("read", _) => {
            let at = value["read_ts"].as_u64().or(value["as_of"].as_u64()).unwrap_or(0);
            let versions = &value["versions"];
            let keys = value["keys"].as_array().into_iter().flatten().filter_map(Value::as_str);
            keys.map(|key| View { op, key, at, seen: versions[key][0].as_u64() }).collect()
        }
        _ => Vec::new(),
    }
}

fn check_view(view: &View<'_>, writes: &Writes<'_>, shown: &Shown<'_>) -> Option<Finding> {
    let newest = writes.at.range(..=view.at).next_back();
    let exists = |(ts, write): &(&u64, &Write<'_>)| write.value.is_some() && !has_expired(**ts, write.ttl_ms, view.at);
    let expected = newest.filter(exists).and_then(|(_, write)| write.value);
    if view.seen == expected {
        return None;
    }
    let since = newest.map_or(0, |(ts, _)| *ts);
    let ended = view.op.end.map_or(u64::MAX, |end| end.index);
    let explains = |write: &Write<'_>| {
        let does = match view.seen {
            Some(seen) => write.value == Some(seen),
            // The write deleted the value, or overwrote it and then expired.
            None => write.deletes || has_expired(since, write.ttl_ms, view.at),
        };
        does && write.op.invoke.index < ended
    };
    let there = shown.range((view.key, 0)..=(view.key, view.at)).next_back();
    let is_missed = there.is_some_and(|(_, (value, until))| view.at <= *until && view.seen != Some(*value));
    if !is_missed && writes.open.iter().any(explains) {
        return None;
    }
    let name = match (view.seen, newest) {
        (None, _) => "lost",
        (Some(seen), Some((_, write))) if write.value == Some(seen) => "expired",
        _ => "wrong-version",
    };
    let show = |value: Option<u64>| value.map_or("nothing".to_owned(), |value| value.to_string());
    let by = newest.map_or("no write".to_owned(), |(ts, write)| {
        let ttl = write.ttl_ms.map_or(String::new(), |ms| format!(", with a TTL of {ms} ms"));
        format!("{} of {} at {}{ttl}", write.op.invoke.f, show(write.value), Timestamp::from_raw(*ts))
    });
    let key = view.key;
    let at = Timestamp::from_raw(view.at);
    let what = format!("{key} was {} at {at}, expected {}; newest write: {by}", show(view.seen), show(expected));
    let of_write = newest.map(|(_, write)| indices(write.op)).unwrap_or_default();
    Some(Finding::new(name, what, [of_write, indices(view.op)].concat()))
}

/// Whether a value written at `since` has expired at `at`. It lives through the millisecond in which its TTL ends.
fn has_expired(since: u64, ttl_ms: Option<u64>, at: u64) -> bool {
    let ms = |raw: u64| Timestamp::from_raw(raw).physical().unix_ms();
    ttl_ms.is_some_and(|ttl| ms(at) > ms(since).saturating_add(ttl))
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::Type::{self, Info, Ok};
    use drover_checkers::testing::sequence;
    use serde_json::{Value, json};

    use crate::check::{BUDGET, Valid, workload};
    use crate::workload::Kind;

    /// The timestamp of a millisecond.
    fn at(ms: u64) -> u64 {
        ms << 16
    }

    fn put(kind: Type, value: u64, ttl_ms: Option<u64>, ms: u64) -> (Type, &'static str, Value, Value, u64) {
        let request = json!({"key": "k", "value": value, "ttl_ms": ttl_ms});
        (kind, "put", request.clone(), request, at(ms))
    }

    fn delete(kind: Type, ms: u64) -> (Type, &'static str, Value, Value, u64) {
        (kind, "delete", json!({"key": "k"}), json!({"key": "k"}), at(ms))
    }

    /// A historical read.
    fn read(ms: u64, seen: Option<(u64, u64)>) -> (Type, &'static str, Value, Value, u64) {
        let versions = seen.map_or(json!({}), |(value, ms)| json!({"k": [value, at(ms)]}));
        (Ok, "read", json!({"set": 0, "at": at(ms)}), json!({"keys": ["k"], "as_of": at(ms), "versions": versions}), 0)
    }

    fn copy(read: Option<u64>, ms: u64) -> (Type, &'static str, Value, Value, u64) {
        let request = json!({"from": "k", "key": "other", "value": 9});
        let mut done = request.clone();
        done["read"] = read.into();
        (Ok, "copy", request, done, at(ms))
    }

    #[test]
    fn a_snapshot_shows_the_newest_write_at_or_below_it_until_that_expires() {
        let all = [put(Ok, 1, None, 10), put(Ok, 2, Some(5), 20), put(Ok, 3, None, 40), delete(Ok, 50)];
        let table = [
            (read(9, None), Valid::True),
            (read(10, Some((1, 10))), Valid::True),
            (read(19, Some((1, 10))), Valid::True),
            (read(20, Some((1, 10))), Valid::False),
            (read(20, Some((2, 20))), Valid::True),
            (read(25, Some((2, 20))), Valid::True),
            (read(25, None), Valid::False),
            (read(26, Some((2, 20))), Valid::False),
            (read(26, Some((1, 10))), Valid::False),
            (read(26, None), Valid::True),
            (read(45, Some((3, 40))), Valid::True),
            (read(45, None), Valid::False),
            (read(50, None), Valid::True),
            (read(50, Some((3, 40))), Valid::False),
            (read(45, Some((7, 44))), Valid::False),
            // A transaction's reads must hold at its commit timestamp.
            (copy(Some(2), 25), Valid::True),
            (copy(Some(2), 26), Valid::False),
            (copy(None, 26), Valid::True),
            (copy(Some(1), 41), Valid::False),
        ];
        for (view, valid) in table {
            // Place a transaction in commit order.
            let place = all.iter().take_while(|write| view.4 == 0 || write.4 < view.4).count();
            let mut ops = all.to_vec();
            ops.insert(place, view.clone());
            assert_eq!(workload(Kind::Expiry, &sequence("expiry", &ops), BUDGET).valid, valid, "{view:?}");
        }
    }

    #[test]
    fn an_unknown_delete_does_not_hide_what_a_later_snapshot_shows() {
        let table =
            [(None, Some((1, 10)), Valid::False), (Some((1, 10)), None, Valid::True), (None, None, Valid::True)];
        for (early, late, valid) in table {
            let ops = [put(Ok, 1, None, 10), delete(Info, 0), read(30, late), read(20, early)];
            assert_eq!(workload(Kind::Expiry, &sequence("expiry", &ops), BUDGET).valid, valid, "{early:?} {late:?}");
        }
    }

    #[test]
    fn an_unknown_write_counts_once_observed() {
        let table = [
            (vec![put(Ok, 1, None, 10), delete(Info, 0), read(20, None)], Valid::True),
            (vec![put(Ok, 1, None, 10), put(Info, 2, None, 0), read(20, None)], Valid::False),
            (vec![put(Ok, 1, None, 10), put(Info, 2, Some(5), 0), read(20, None)], Valid::True),
            (vec![put(Ok, 1, None, 10), put(Info, 2, Some(50), 0), read(20, None)], Valid::False),
            (vec![put(Ok, 1, None, 10), put(Info, 2, None, 0), read(20, Some((2, 15)))], Valid::True),
            (
                vec![put(Ok, 1, None, 10), put(Info, 2, None, 0), read(20, Some((2, 15))), read(20, Some((1, 10)))],
                Valid::False,
            ),
            (
                vec![put(Ok, 1, None, 10), put(Info, 2, None, 0), read(14, Some((1, 10))), read(20, Some((2, 15)))],
                Valid::True,
            ),
            (vec![put(Type::Fail, 2, None, 0), read(20, Some((2, 15)))], Valid::False),
        ];
        for (ops, valid) in table {
            assert_eq!(workload(Kind::Expiry, &sequence("expiry", &ops), BUDGET).valid, valid, "{ops:?}");
        }
    }
}
