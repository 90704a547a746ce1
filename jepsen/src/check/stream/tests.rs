use drover_checkers::history::Type::{self, Fail, Info, Invoke, Ok};
use drover_checkers::history::operations;
use drover_checkers::testing::{history, sequence};
use serde_json::{Value, json};

use super::check;

/// An outcome, a function, a request, a response and a timestamp.
type Step = (Type, &'static str, Value, Value, u64);

fn entry(element: u64) -> Value {
    json!({"id": format!("{element}-0"), "element": element})
}

fn add(kind: Type, element: u64) -> Step {
    (kind, "add", json!({"key": "s", "element": element}), entry(element), 0)
}

fn read(kind: Type, f: &'static str, elements: &[u64]) -> Step {
    let messages: Value = elements.iter().copied().map(entry).collect();
    (kind, f, json!({"key": "s", "group": "g", "count": elements.len().max(1)}), json!({"messages": messages}), 0)
}

fn take(elements: &[u64]) -> Step {
    read(Ok, "take", elements)
}

fn ack(kind: Type, element: u64, removed: bool) -> Step {
    (kind, "ack", json!({"key": "s", "group": "g", "element": element}), json!({"removed": removed}), 0)
}

/// The findings if `steps` follow the adds of 1 and 2 and the delivery of 1.
fn findings(steps: &[Step], remaining: &[u64]) -> String {
    let steps = [&[add(Ok, 1), add(Ok, 2), take(&[1])], steps, &[read(Ok, "remaining", remaining)]].concat();
    let report = check(&operations(&sequence("stream", &steps)));
    assert_eq!(report.unknown, None);
    report.findings.into_iter().map(|finding| finding.name).collect::<Vec<_>>().join(" ")
}

#[test]
fn only_an_acknowledgement_explains_a_missing_entry() {
    assert_eq!(findings(&[take(&[2]), ack(Ok, 1, true)], &[2]), "");
    assert_eq!(findings(&[take(&[2]), ack(Info, 1, false), ack(Ok, 1, false)], &[2]), "");
    assert_eq!(findings(&[take(&[2]), add(Info, 3)], &[1, 2]), "");
    assert_eq!(findings(&[take(&[2]), ack(Fail, 1, false)], &[2]), "lost");
    assert_eq!(findings(&[take(&[2]), ack(Ok, 1, false)], &[2]), "lost");
    assert_eq!(findings(&[read(Info, "take", &[])], &[1]), "lost");
}

#[test]
fn an_acknowledged_entry_never_returns() {
    for again in ["claim", "history"].map(|f| read(Ok, f, &[1])) {
        assert_eq!(findings(&[take(&[2]), ack(Info, 1, false), again.clone()], &[2]), "");
        assert_eq!(findings(&[take(&[2]), ack(Ok, 1, true), again], &[2]), "returned");
    }
    for removed in [false, true] {
        assert_eq!(findings(&[take(&[2]), ack(Ok, 1, removed)], &[1, 2]), "returned");
        assert_eq!(findings(&[take(&[2]), ack(Ok, 1, removed), ack(Ok, 1, true)], &[2]), "acknowledged-twice");
    }
}

#[test]
fn an_entry_is_new_once_and_in_order() {
    assert_eq!(findings(&[add(Ok, 10), take(&[2, 10]), take(&[])], &[1, 2, 10]), "");
    assert_eq!(findings(&[take(&[1, 2])], &[1, 2]), "duplicate");
    assert_eq!(findings(&[add(Ok, 3), take(&[3]), take(&[2])], &[1, 2, 3]), "reordered");
    assert_eq!(findings(&[add(Ok, 3), take(&[3, 2])], &[1, 2, 3]), "reordered");
    assert_eq!(findings(&[read(Info, "take", &[]), read(Ok, "claim", &[2]), take(&[2])], &[1, 2]), "reordered");
    assert_eq!(findings(&[take(&[]), take(&[2])], &[1, 2]), "falsely-empty");
}

#[test]
fn a_lost_reply_explains_as_many_pending_entries_as_its_take_asked_for() {
    assert_eq!(findings(&[read(Info, "take", &[])], &[1, 2]), "");
    assert_eq!(findings(&[read(Fail, "take", &[])], &[1, 2]), "never-taken");
    assert_eq!(findings(&[add(Ok, 3), read(Info, "take", &[])], &[1, 2, 3]), "never-taken");
    assert_eq!(findings(&[read(Ok, "claim", &[2]), read(Info, "take", &[])], &[1, 2]), "never-taken");
}

#[test]
fn an_entry_comes_from_one_add() {
    assert_eq!(findings(&[add(Info, 3), take(&[2, 3])], &[1, 2, 3]), "");
    assert_eq!(findings(&[add(Fail, 3), take(&[2, 3]), ack(Ok, 3, true)], &[1, 2]), "never-added");
    let mut copy = take(&[2]);
    copy.3["messages"][0]["id"] = "2-1".into();
    assert_eq!(findings(&[copy], &[1, 2]), "added-twice");
}

#[test]
fn every_group_gets_every_entry() {
    let mut other = [take(&[1, 2, 3]), ack(Ok, 1, true), read(Ok, "remaining", &[2, 3])];
    other.iter_mut().for_each(|step| step.2["group"] = "other".into());
    let steps = |own| [&[add(Info, 3), own][..], &other].concat();
    assert_eq!(findings(&steps(take(&[2, 3])), &[1, 2, 3]), "");
    assert_eq!(findings(&steps(take(&[2])), &[1, 2]), "lost");
}

#[test]
fn concurrent_calls_may_end_in_any_order_and_a_group_needs_its_final_read() {
    let steps = [ack(Ok, 1, false), ack(Ok, 1, true), take(&[2]), read(Ok, "claim", &[1]), take(&[1])];
    let steps = [&steps[..], &[add(Ok, 2), add(Ok, 1)]].concat();
    let invokes = steps.iter().zip(0..).map(|(step, process)| (process, Invoke, step.1, step.2.clone(), 0));
    let ends = steps.iter().zip(0..).map(|(step, process)| (process, Ok, step.1, step.3.clone(), 0));
    let report = check(&operations(&history("stream", &Vec::from_iter(invokes.chain(ends)))));
    assert_eq!(report.findings, []);
    assert_eq!(report.unknown.unwrap(), "group g of s has no final read");
}
