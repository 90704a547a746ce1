//! Checks FIFO queues of unique elements: each is delivered once and in order, and only an empty queue seems empty.
//!
//! The final read delivers what remains. A pop with an unknown outcome may have taken one element, at any time after it
//! was sent.

use std::collections::BTreeMap;

use drover_checkers::history::{Op, Type};

use super::{Finding, indices, may_have_happened};

/// An operation that succeeded in taking an element, or in finding none.
struct Delivery<'a> {
    element: Option<u64>,
    /// When it began and ended: an index of the history, and the element's place in the final read.
    began: (u64, usize),
    ended: (u64, usize),
    op: &'a Op<'a>,
}

pub fn check(ops: &[Op<'_>]) -> Vec<Finding> {
    let mut queues: BTreeMap<&str, Vec<Op<'_>>> = BTreeMap::new();
    for op in ops {
        queues.entry(op.invoke.value["key"].as_str().unwrap_or_default()).or_default().push(*op);
    }
    queues.iter().flat_map(|(key, ops)| check_queue(key, ops)).collect()
}

/// In the order in which they ended.
fn deliveries<'a>(ops: &'a [Op<'a>]) -> Vec<Delivery<'a>> {
    let mut all = Vec::new();
    for (op, end) in ops.iter().filter(|op| op.invoke.f != "push").filter_map(|op| Some((op, op.ok()?))) {
        let mut elements = end.value["elements"].as_array().into_iter().flatten().map(serde_json::Value::as_u64);
        if op.invoke.f == "pop" {
            let began = (op.invoke.index, 0);
            let ended = (end.index, 0);
            all.push(Delivery { element: elements.next().flatten(), began, ended, op });
            continue;
        }
        for (place, element) in elements.chain([None]).enumerate() {
            all.push(Delivery { element, began: (end.index, place), ended: (end.index, place), op });
        }
    }
    all.sort_by_key(|delivery| delivery.ended);
    all
}

fn check_queue(key: &str, ops: &[Op<'_>]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut report = |name: &str, what: String, ops: &[&Op<'_>]| {
        findings.push(Finding::new(name, format!("{key}: {what}"), ops.iter().flat_map(|op| indices(op)).collect()));
    };
    let pushes: BTreeMap<u64, &Op<'_>> =
        ops.iter().filter_map(|op| Some((op.invoke.value["element"].as_u64()?, op))).collect();
    let deliveries = deliveries(ops);
    let mut delivered = BTreeMap::new();
    for (element, delivery) in deliveries.iter().filter_map(|delivery| Some((delivery.element?, delivery))) {
        if let Some(earlier) = delivered.insert(element, delivery) {
            report("duplicate", format!("{element} was delivered twice"), &[earlier.op, delivery.op]);
        }
        if !pushes.get(&element).is_some_and(|push| may_have_happened(push) && push.invoke.index < delivery.ended.0) {
            report("never-pushed", format!("{element} was refused, or had not been sent"), &[delivery.op]);
        }
    }
    // Acknowledged pushes, by when they ended.
    let mut acknowledged: BTreeMap<u64, u64> =
        pushes.iter().filter_map(|(element, push)| Some((push.ok()?.index, *element))).collect();
    let mut unknown_pops = ops.iter().filter(|op| op.invoke.f == "pop" && op.kind() == Type::Info).peekable();
    for delivery in &deliveries {
        // Whatever was pushed before this delivery's element, or before it found none, must have left the queue.
        let Some(later) = delivery.element.map_or(Some(&delivery.op), |element| pushes.get(&element)) else { continue };
        for (_, element) in acknowledged.extract_if(..later.invoke.index, |_, _| true) {
            let involved = [pushes[&element], delivery.op];
            match delivered.get(&element) {
                Some(own) if own.began < delivery.ended => {}
                Some(_) if delivery.element.is_some() => {
                    report("reordered", format!("{element} was overtaken"), &involved)
                }
                Some(_) => report("falsely-empty", format!("a pop missed {element}"), &involved),
                None if unknown_pops.next_if(|pop| pop.invoke.index < delivery.ended.0).is_some() => {}
                None => report("lost", format!("{element} was acknowledged, and no pop took it"), &involved),
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::Type::{Fail, Info, Invoke, Ok};
    use drover_checkers::history::operations;
    use drover_checkers::testing::{history, sequence};
    use serde_json::json;

    use super::*;

    #[test]
    fn each_anomaly_is_found_and_an_unknown_pop_explains_one_element() {
        let push = |kind, element: u64| (kind, "push", json!({"element": element}), json!({}), 0);
        let pop = |kind, elements: &[u64]| (kind, "pop", json!({}), json!({"elements": elements}), 0);
        // What follows the pushes of 1 and 2, what remains, the findings.
        let table: [(Vec<_>, &[u64], &[&str]); 13] = [
            (vec![pop(Ok, &[1])], &[2], &[]),
            (vec![push(Info, 3), push(Info, 4), push(Ok, 5)], &[1, 2, 5, 3], &[]),
            (vec![pop(Info, &[])], &[2], &[]),
            (vec![pop(Info, &[])], &[], &["lost"]),
            (vec![pop(Fail, &[])], &[2], &["lost"]),
            (vec![pop(Ok, &[2]), pop(Info, &[])], &[], &["lost"]),
            (vec![], &[1], &["lost"]),
            (vec![pop(Ok, &[1])], &[1, 2], &["duplicate"]),
            (vec![push(Fail, 3)], &[1, 2, 3], &["never-pushed"]),
            (vec![], &[1, 2, 3], &["never-pushed"]),
            (vec![pop(Ok, &[2])], &[1], &["reordered"]),
            (vec![], &[2, 1], &["reordered"]),
            (vec![pop(Ok, &[1]), pop(Ok, &[])], &[2], &["falsely-empty"]),
        ];
        for (ops, remaining, expected) in table {
            let last = (Ok, "remaining", json!({}), json!({"elements": remaining}), 0);
            let ops = [vec![push(Ok, 1), push(Ok, 2)], ops, vec![last]].concat();
            let findings = check(&operations(&sequence("queue", &ops)));
            assert_eq!(findings.iter().map(|finding| &finding.name).collect::<Vec<_>>(), expected, "{ops:?}");
        }
    }

    #[test]
    fn concurrent_pops_may_end_in_either_order() {
        let push = |kind, element: u64| (0, kind, "push", json!({"element": element}), 0);
        let pop = |kind, element: u64| (element, kind, "pop", json!({"elements": [element]}), 0);
        let pushes = [push(Invoke, 1), push(Ok, 1), push(Invoke, 2), push(Ok, 2)];
        let pops = [pop(Invoke, 2), pop(Invoke, 1), pop(Ok, 2), pop(Ok, 1)];
        assert_eq!(check(&operations(&history("queue", &[pushes, pops].concat()))), []);
    }
}
