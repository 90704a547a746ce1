//! Checks that a write sent several times with one idempotency key applies once.

use std::collections::BTreeMap;

use drover_checkers::history::{Op, Type};

use super::{Finding, indices, may_have_happened};

pub fn check(ops: &[Op<'_>]) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut known: BTreeMap<(&str, u64), &Op<'_>> = BTreeMap::new();
    let mut certain: BTreeMap<&str, u64> = BTreeMap::new();
    let mut possible: BTreeMap<&str, u64> = BTreeMap::new();
    for op in ops.iter().filter(|op| op.invoke.f == "add") {
        let Some(key) = op.invoke.value["key"].as_str() else { continue };
        *certain.entry(key).or_default() += u64::from(op.kind() == Type::Ok);
        *possible.entry(key).or_default() += u64::from(may_have_happened(op));
        let Some(holds) = op.ok().and_then(|end| end.value["holds"].as_u64()) else { continue };
        if let Some(other) = known.insert((key, holds), op) {
            let what = format!("two additions to {key} both made it {holds}");
            found.push(Finding::new("lost-addition", what, [indices(other), indices(op)].concat()));
        }
    }
    for (((key, lower), first), ((same, higher), second)) in known.iter().zip(known.iter().skip(1)) {
        let [before, after] = [first, second].map(|op| op.ok().and_then(|end| end.ts));
        if key == same && before > after {
            let what = format!("{key} became {higher} at an earlier timestamp than it became {lower}");
            found.push(Finding::new("counted-backwards", what, [indices(first), indices(second)].concat()));
        }
    }
    for op in ops.iter().filter(|op| op.invoke.f == "holds") {
        for (key, held) in op.ok().and_then(|end| end.value.as_object()).into_iter().flatten() {
            let of = |counts: &BTreeMap<&str, u64>| counts.get(key.as_str()).copied().unwrap_or(0);
            let least = of(&certain);
            let most = of(&possible);
            let held = held.as_u64().unwrap_or(0);
            if held < least || held > most {
                let what = format!(
                    "{key} holds {held}; {least} additions were acknowledged and {} may have happened",
                    most - least
                );
                found.push(Finding::new("miscounted", what, indices(op)));
            }
        }
    }
    for read in ops.iter().filter(|op| op.invoke.f == "sent") {
        let Some(held) = read.ok().map(|end| &end.value) else { continue };
        for op in ops.iter().filter(|op| op.invoke.f == "again" && op.ok().is_some()) {
            let key = op.invoke.value["key"].as_str().unwrap_or_default();
            if held[key] != 2 {
                let what = format!("the last put to {key} wrote 2, but it holds {}", held[key]);
                found.push(Finding::new("lost", what, [indices(op), indices(read)].concat()));
            }
        }
    }
    for op in ops.iter().filter(|op| op.invoke.f == "again") {
        let Some(end) = op.ok() else { continue };
        let value = &end.value;
        if value["first"] != value["again"] || value["holds"] != 2 {
            let what = format!(
                "a put was resent with its idempotency key after another put: it returned {} and then {}, and the key \
                 holds {}, expected 2",
                value["first"], value["again"], value["holds"]
            );
            found.push(Finding::new("applied-again", what, indices(op)));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::Type::{Fail, Info, Ok};
    use drover_checkers::testing::sequence;
    use serde_json::json;

    use crate::check::{BUDGET, Valid, workload};
    use crate::workload::Kind;

    #[test]
    fn additions_count_once() {
        let request = json!({"key": "c"});
        let add = |kind, n: u64| (kind, "add", request.clone(), json!({"key": "c", "holds": n}), 0);
        let add_at = |n: u64, ts| (Ok, "add", request.clone(), json!({"key": "c", "holds": n}), ts);
        let holds = |n: u64| (Ok, "holds", json!(null), json!({"c": n}), 0);
        let sent = |held: serde_json::Value| (Ok, "sent", json!(null), held, 0);
        let again = |ts: u64, holds: u64| {
            (Ok, "again", request.clone(), json!({"key": "c", "first": 5, "again": ts, "holds": holds}), 0)
        };
        let table = [
            (vec![add(Ok, 1), add(Ok, 2), holds(2)], Valid::True),
            (vec![add(Ok, 1), add(Info, 2), holds(2)], Valid::True),
            (vec![add(Ok, 1), add(Info, 2), holds(1)], Valid::True),
            (vec![add(Ok, 1), add(Ok, 2), holds(1)], Valid::False),
            (vec![add(Ok, 1), add(Fail, 2), holds(2)], Valid::False),
            (vec![add(Ok, 1), add(Ok, 1), holds(2)], Valid::False),
            (vec![add_at(1, 5), add_at(2, 6)], Valid::True),
            (vec![add_at(2, 5), add_at(1, 6)], Valid::False),
            (vec![again(5, 2)], Valid::True),
            (vec![again(5, 2), sent(json!({"c": 2}))], Valid::True),
            (vec![again(5, 2), sent(json!({"c": 1}))], Valid::False),
            (vec![again(5, 2), sent(json!({}))], Valid::False),
            (vec![again(9, 1)], Valid::False),
            (vec![again(5, 1)], Valid::False),
        ];
        for (ops, valid) in table {
            assert_eq!(workload(Kind::Counter, &sequence("counter", &ops), BUDGET).valid, valid, "{ops:?}");
        }
    }
}
