//! Checks that a range delete removes every key put before it began and none put after it ended. Each key is put once.

use std::collections::BTreeSet;

use drover_checkers::history::{Event, Op, Type};
use serde_json::Value;

use super::{Finding, may_have_happened};

/// The event indices that bound when an element must or may exist.
struct Element {
    name: String,
    /// When its put began and when it was acknowledged (`NEVER` if the outcome is unknown).
    put: (u64, u64),
    /// When the first range delete that may remove it began, and when the first that must remove it ended.
    cleared: (u64, u64),
}

const NEVER: u64 = u64::MAX;

pub fn check(ops: &[Op<'_>]) -> Vec<Finding> {
    let clears: Vec<(&Op<'_>, &str, &str)> = ops
        .iter()
        .filter(|op| op.invoke.f == "clear" && may_have_happened(op))
        .filter_map(|op| Some((op, op.invoke.value["from"].as_str()?, op.invoke.value["to"].as_str()?)))
        .collect();
    let puts = ops.iter().filter(|op| op.invoke.f == "add" && may_have_happened(op));
    let elements: Vec<Element> = puts.filter_map(|put| element(put, &clears)).collect();
    ops.iter().filter(|op| op.invoke.f == "read").filter_map(|op| check_read(op, &elements)).collect()
}

fn element(put: &Op<'_>, clears: &[(&Op<'_>, &str, &str)]) -> Option<Element> {
    let name = put.invoke.value.as_str()?.to_owned();
    let put = (put.invoke.index, put.ok().map_or(NEVER, |end| end.index));
    let mut cleared = (NEVER, NEVER);
    for (clear, from, to) in clears {
        let done = clear.ok().map_or(NEVER, |end| end.index);
        // A delete that definitely failed may have removed keys, but has no later effect.
        let is_over = |end: &&Event| end.kind == Type::Ok || end.value["over"] == true;
        let over = clear.end.filter(is_over).map_or(NEVER, |end| end.index);
        // Bounds are single letters.
        if name.get(..1).is_some_and(|letter| (*from..*to).contains(&letter)) && over > put.0 {
            cleared.0 = cleared.0.min(clear.invoke.index);
            if clear.invoke.index > put.1 {
                cleared.1 = cleared.1.min(done);
            }
        }
    }
    Some(Element { name, put, cleared })
}

fn check_read(read: &Op<'_>, elements: &[Element]) -> Option<Finding> {
    let end = read.ok()?;
    let began = read.invoke.index;
    let ended = end.index;
    let seen: BTreeSet<&str> = end.value.as_array()?.iter().filter_map(Value::as_str).collect();
    let exists = |element: &&Element| seen.contains(&element.name[..]);
    let lost = elements.iter().filter(|e| e.put.1 < began && e.cleared.0 > ended).find(|e| !exists(e));
    if let Some(Element { name, put, .. }) = lost {
        let what = format!("{name} is missing, but was put before this read and no range delete over it had begun");
        return Some(Finding::new("lost", what, vec![put.1, began, ended]));
    }
    let back = elements.iter().filter(|e| e.cleared.1 < began).find(exists);
    if let Some(Element { name, put, cleared }) = back {
        let what = format!("{name} exists, but was put before a range delete over it that has completed");
        return Some(Finding::new("came-back", what, vec![put.1, cleared.1, began, ended]));
    }
    let unexpected = seen.iter().find(|name| !elements.iter().any(|e| e.name == **name && e.put.0 < ended));
    unexpected.map(|name| Finding::new("never-added", format!("no client had put {name}"), vec![began, ended]))
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::Type::{Fail, Info, Invoke, Ok};
    use drover_checkers::testing::{history, sequence};
    use serde_json::json;

    use crate::check::{BUDGET, Valid, workload};
    use crate::workload::Kind;

    #[test]
    fn a_range_delete_removes_what_was_there_and_nothing_else() {
        let add = |kind, name: &str| (kind, "add", json!(name), json!(name), 0);
        let clear = |kind, from: &str, to: &str| {
            let what = json!({"from": from, "to": to});
            (kind, "clear", what.clone(), what, 0)
        };
        let read = |seen: &[&str]| (Ok, "read", json!(null), json!(seen), 0);
        let over = (Info, "clear", json!({"from": "b", "to": "d"}), json!({"from": "b", "to": "d", "over": true}), 0);
        let table = [
            (vec![add(Ok, "c1"), read(&["c1"])], Valid::True),
            (vec![add(Ok, "c1"), read(&[])], Valid::False),
            (vec![add(Info, "c1"), read(&[])], Valid::True),
            (vec![add(Fail, "c1"), read(&["c1"])], Valid::False),
            (vec![add(Ok, "c1"), clear(Ok, "b", "d"), read(&[])], Valid::True),
            (vec![add(Ok, "c1"), clear(Ok, "b", "d"), read(&["c1"])], Valid::False),
            (vec![add(Ok, "c1"), clear(Ok, "c", "d"), read(&["c1"])], Valid::False),
            (vec![add(Ok, "c1"), clear(Ok, "b", "c"), read(&["c1"])], Valid::True),
            (vec![add(Ok, "c1"), clear(Ok, "b", "c"), read(&[])], Valid::False),
            (vec![add(Ok, "c1"), clear(Info, "b", "d"), read(&["c1"])], Valid::True),
            (vec![add(Ok, "c1"), clear(Info, "b", "d"), read(&[])], Valid::True),
            (vec![add(Ok, "c1"), clear(Fail, "b", "d"), read(&[])], Valid::False),
            (vec![clear(Ok, "b", "d"), add(Ok, "c1"), read(&[])], Valid::False),
            // The delete failed partway and was settled.
            (vec![over.clone(), add(Ok, "c1"), read(&[])], Valid::False),
            (vec![add(Ok, "c1"), over.clone(), read(&[])], Valid::True),
            (vec![add(Ok, "c1"), over, read(&["c1"])], Valid::True),
            // The delete may still apply.
            (vec![clear(Info, "b", "d"), add(Ok, "c1"), read(&[])], Valid::True),
            // One of the two deletes ended before the put.
            (vec![clear(Ok, "b", "d"), add(Ok, "c1"), clear(Ok, "a", "z"), read(&["c1"])], Valid::False),
            // A put with an unknown outcome may apply after the delete.
            (vec![add(Info, "c1"), clear(Ok, "b", "d"), read(&["c1"])], Valid::True),
        ];
        for (ops, valid) in table {
            assert_eq!(workload(Kind::Clear, &sequence("clear", &ops), BUDGET).valid, valid, "{ops:?}");
        }
        let what = json!({"from": "a", "to": "z"});
        let concurrent = |seen: serde_json::Value| {
            [
                (0, Invoke, "add", json!("c1"), 0),
                (1, Invoke, "clear", what.clone(), 0),
                (0, Ok, "add", json!("c1"), 0),
                (1, Ok, "clear", what.clone(), 0),
                (2, Invoke, "read", json!(null), 0),
                (2, Ok, "read", seen, 0),
            ]
        };
        for seen in [json!([]), json!(["c1"])] {
            assert_eq!(workload(Kind::Clear, &history("clear", &concurrent(seen)), BUDGET).valid, Valid::True);
        }
    }
}
