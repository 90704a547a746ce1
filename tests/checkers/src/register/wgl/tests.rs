use std::time::{Duration, Instant};

use proptest::prelude::*;

use super::*;
use crate::register::{Expect, Reply, Seen};

fn operation(called: u64, returned: u64, action: Action, completion: Completion) -> Operation {
    let returned = (completion != Completion::Unknown).then_some(returned);
    Operation { client: called, key: "k".to_owned(), action, called, returned, ended: Some(completion) }
}

fn write(called: u64, returned: u64, value: u64, commit_ts: u64) -> Operation {
    operation(
        called,
        returned,
        Action::Write { value },
        Completion::Answered(Reply::Written { commit_ts: Some(commit_ts) }),
    )
}

fn lost_write(called: u64, value: u64) -> Operation {
    operation(called, 0, Action::Write { value }, Completion::Unknown)
}

fn delete(called: u64, returned: u64, commit_ts: u64) -> Operation {
    operation(called, returned, Action::Delete, Completion::Answered(Reply::Written { commit_ts: Some(commit_ts) }))
}

fn read(called: u64, returned: u64, seen: Option<(u64, u64)>) -> Operation {
    let seen = seen.map(|(value, commit_ts)| Seen { value: Some(value), commit_ts: Some(commit_ts) });
    operation(called, returned, Action::Read, Completion::Answered(Reply::Read(seen)))
}

fn cas(called: u64, returned: u64, expect: Expect, update: u64, commit_ts: u64) -> Operation {
    let action = Action::Cas { expect, update: Some(update) };
    operation(called, returned, action, Completion::Answered(Reply::Written { commit_ts: Some(commit_ts) }))
}

fn failed_cas(called: u64, returned: u64, expect: Expect, current: Option<(Option<u64>, u64)>) -> Operation {
    let action = Action::Cas { expect, update: Some(99) };
    let current = current.map(|(value, commit_ts)| Seen { value, commit_ts: Some(commit_ts) });
    operation(called, returned, action, Completion::Answered(Reply::CompareFailed(current)))
}

fn verdict(operations: &[Operation]) -> Verdict {
    check("k", operations, Instant::now() + Duration::from_secs(60))
}

#[test]
fn known_good_histories_are_accepted() {
    let histories = [
        ("nothing", vec![]),
        ("an absent key", vec![read(1, 2, None)]),
        (
            "a read that overlaps a write sees either value",
            vec![write(1, 2, 1, 10), write(3, 8, 2, 11), read(4, 5, Some((1, 10))), read(6, 7, Some((2, 11)))],
        ),
        (
            "two writes take effect in the order of their timestamps, not of their calls",
            vec![write(1, 6, 1, 11), write(2, 5, 2, 10), read(7, 8, Some((1, 11)))],
        ),
        (
            "a lost write is seen late",
            vec![lost_write(1, 1), write(2, 3, 2, 10), read(4, 5, Some((2, 10))), read(6, 7, Some((1, 12)))],
        ),
        ("a lost write is never seen", vec![lost_write(1, 1), write(2, 3, 2, 10), read(4, 5, Some((2, 10)))]),
        (
            "two lost writes, seen in the other order",
            vec![lost_write(1, 1), lost_write(2, 2), read(3, 4, Some((2, 5))), read(5, 6, Some((1, 6)))],
        ),
        ("delete, then absent", vec![write(1, 2, 1, 10), delete(3, 4, 11), read(5, 6, None)]),
        (
            "compare-and-set by version after a lost write",
            vec![lost_write(1, 1), cas(2, 3, Expect::Version(7), 2, 8), read(4, 5, Some((2, 8)))],
        ),
        (
            "a failed comparison returns the current version",
            vec![
                write(1, 2, 1, 10),
                failed_cas(3, 4, Expect::Absent, Some((Some(1), 10))),
                failed_cas(5, 6, Expect::Version(9), Some((None, 10))),
                failed_cas(7, 8, Expect::Value(3), Some((Some(1), 10))),
            ],
        ),
        ("a failed comparison with an absent key", vec![failed_cas(1, 2, Expect::Present, None)]),
    ];
    for (name, operations) in histories {
        assert_eq!(verdict(&operations), Verdict::Correct, "{name}");
    }
}

#[test]
fn known_bad_histories_are_rejected() {
    let histories = [
        ("a value that was never written", vec![read(1, 2, Some((1, 10)))]),
        ("a stale read", vec![write(1, 2, 1, 10), write(3, 4, 2, 11), read(5, 6, Some((1, 10)))]),
        ("a lost acknowledged write", vec![write(1, 2, 1, 10), read(3, 4, None)]),
        (
            "two reads that see two writes in different orders",
            vec![write(1, 8, 1, 10), write(2, 9, 2, 11), read(3, 4, Some((2, 11))), read(5, 6, Some((1, 10)))],
        ),
        (
            "a value that comes back after a delete",
            vec![write(1, 2, 1, 10), delete(3, 4, 11), read(5, 6, Some((1, 10)))],
        ),
        ("a write with a timestamp below the version before it", vec![write(1, 2, 1, 10), write(3, 4, 2, 9)]),
        ("the right value at the wrong timestamp", vec![write(1, 2, 1, 10), read(3, 4, Some((1, 11)))]),
        (
            "one lost write at two timestamps",
            vec![lost_write(1, 1), read(2, 3, Some((1, 5))), read(4, 5, Some((1, 6)))],
        ),
        ("a lost write seen before its call", vec![read(1, 2, Some((1, 5))), lost_write(3, 1)]),
        (
            "two compare-and-sets that both found the key absent",
            vec![cas(1, 4, Expect::Absent, 1, 10), cas(2, 3, Expect::Absent, 2, 11)],
        ),
        (
            "two compare-and-sets from one version",
            vec![write(1, 2, 1, 10), cas(3, 6, Expect::Version(10), 2, 11), cas(4, 5, Expect::Version(10), 3, 12)],
        ),
        (
            "a comparison that failed although it held",
            vec![write(1, 2, 1, 10), failed_cas(3, 4, Expect::Value(1), Some((Some(1), 10)))],
        ),
        (
            "a reply of the wrong kind",
            vec![operation(1, 2, Action::Read, Completion::Answered(Reply::Written { commit_ts: Some(1) }))],
        ),
    ];
    for (name, operations) in histories {
        assert!(matches!(verdict(&operations), Verdict::Violation(_)), "{name}");
    }
}

#[test]
fn a_violation_names_the_operations_that_cannot_come_next() {
    let refused = operation(5, 6, Action::Write { value: 3 }, Completion::Refused);
    let lost = lost_write(7, 4);
    let stale = read(8, 9, Some((1, 10)));
    let linearized = [write(1, 2, 1, 10), write(3, 4, 2, 11)];
    let operations = [&linearized[..], &[refused, lost.clone(), stale.clone()]].concat();
    let Verdict::Violation(violation) = verdict(&operations) else { panic!("a stale read") };
    let message = violation.to_string();
    assert_eq!(
        (violation.linearized, violation.stuck),
        (vec![linearized[0].clone(), linearized[1].clone(), lost], vec![stale])
    );
    assert_eq!(violation.overlapping, operations, "refused operations are listed too");
    assert!(message.find("[8..9]") < message.find("[1..2]"), "{message}");
}

#[test]
fn a_timeout_is_not_reported_as_correct() {
    // Many lost writes and a read of an unwritten value force the search to try every subset and order.
    let mut operations: Vec<Operation> = (0..40).map(|n| lost_write(n + 1, n)).collect();
    operations.push(read(100, 101, Some((777, 5))));
    let verdict = check("k", &operations, Instant::now());
    assert_eq!(verdict, Verdict::Unknown { key: "k".to_owned() });
}

#[test]
fn refused_writes_and_unanswered_reads_are_ignored() {
    let refused = operation(1, 2, Action::Write { value: 1 }, Completion::Refused);
    let unanswered = operation(3, 0, Action::Read, Completion::Unknown);
    assert_eq!(verdict(&[refused.clone(), unanswered, read(4, 5, None)]), Verdict::Correct);
    std::assert_matches!(verdict(&[refused, read(4, 5, Some((1, 1)))]), Verdict::Violation(_));
}

/// Checks the definition by brute force: some order of all answered operations and a subset of the lost ones respects
/// real time and the register.
fn by_definition(operations: &[Operation]) -> bool {
    fn extend(left: &mut Vec<&Operation>, register: Register) -> bool {
        if left.iter().all(|operation| operation.completion() == Completion::Unknown) {
            return true;
        }
        for at in 0..left.len() {
            let next = left[at];
            let too_early = left.iter().any(|other| other.returned.is_some_and(|returned| returned < next.called));
            if too_early {
                continue;
            }
            if let Some(after) = register.step(next.action, &next.completion()) {
                left.remove(at);
                let found = extend(left, after);
                left.insert(at, next);
                if found {
                    return true;
                }
            }
        }
        false
    }
    let mut left: Vec<&Operation> = operations.iter().filter(|operation| matters(operation)).collect();
    extend(&mut left, Register::EMPTY)
}

fn any_seen() -> impl Strategy<Value = Option<Seen>> {
    let value = prop_oneof![4 => (0u64..3).prop_map(Some), 1 => Just(None)];
    proptest::option::weighted(
        0.7,
        (value, 1u64..5).prop_map(|(value, commit_ts)| Seen { value, commit_ts: Some(commit_ts) }),
    )
}

fn any_expect() -> impl Strategy<Value = Expect> {
    prop_oneof![
        Just(Expect::Absent),
        Just(Expect::Present),
        (0u64..3).prop_map(Expect::Value),
        (1u64..5).prop_map(Expect::Version),
    ]
}

/// Generates an operation with an arbitrary, possibly invalid, result.
fn any_operation() -> impl Strategy<Value = (Action, Completion)> {
    let action = prop_oneof![
        Just(Action::Read),
        (0u64..3).prop_map(|value| Action::Write { value }),
        Just(Action::Delete),
        (any_expect(), proptest::option::of(0u64..3)).prop_map(|(expect, update)| Action::Cas { expect, update }),
    ];
    (action, any_seen(), 1u64..5, 0u8..10).prop_map(|(action, seen, commit_ts, kind)| {
        let completion = match (action, kind) {
            (_, 0) => Completion::Refused,
            (_, 1..=3) => Completion::Unknown,
            (Action::Read, _) => Completion::Answered(Reply::Read(seen)),
            (Action::Cas { .. }, 4..=5) => Completion::Answered(Reply::CompareFailed(seen)),
            (Action::Write { .. } | Action::Delete | Action::Cas { .. }, _) => {
                Completion::Answered(Reply::Written { commit_ts: Some(commit_ts) })
            }
        };
        (action, completion)
    })
}

/// Generates a few overlapping operations.
fn small_history() -> impl Strategy<Value = Vec<Operation>> {
    proptest::collection::vec((any_operation(), 0u64..12, 1u64..6), 0..6).prop_map(|parts| {
        let times = parts.iter().enumerate();
        // Adding the operation's index keeps all times distinct.
        times
            .map(|(n, ((action, completion), called, length))| {
                let called = called * 100 + n as u64;
                operation(called, called + length * 100 + 50, *action, *completion)
            })
            .collect()
    })
}

/// The kind, timing and outcome of one operation in a generated execution.
#[derive(Debug, Clone)]
struct Shape {
    action: u8,
    before: u64,
    after: u64,
    outcome: u8,
}

/// Runs the actions serially on a register. Each takes effect at its position, is called `before` positions earlier,
/// and returns `after` positions later.
fn execute(shapes: &[Shape]) -> Vec<Operation> {
    let mut newest: Option<(Option<u64>, u64)> = None;
    let mut history = Vec::new();
    for (position, shape) in (1u64..).zip(shapes) {
        let commit_ts = position * 2;
        let present = newest.and_then(|(value, ts)| value.map(|value| (value, ts)));
        let seen = present.map(|(value, commit_ts)| Seen { value: Some(value), commit_ts: Some(commit_ts) });
        let action = match shape.action {
            0..=3 => Action::Read,
            4..=6 => Action::Write { value: position },
            7 => Action::Delete,
            8 => Action::Cas { expect: Expect::Version(present.map_or(1, |(_, ts)| ts)), update: Some(position) },
            _ => Action::Cas { expect: Expect::Absent, update: Some(position) },
        };
        let holds = match action {
            Action::Read => false,
            Action::Write { .. } | Action::Delete => true,
            Action::Cas { expect: Expect::Absent, .. } => present.is_none(),
            Action::Cas { .. } => present.is_some(),
        };
        let response = match action {
            Action::Read => Reply::Read(seen),
            _ if holds => Reply::Written { commit_ts: Some(commit_ts) },
            _ => Reply::CompareFailed(seen),
        };
        let (completion, happened) = match shape.outcome {
            0 => (Completion::Refused, false),
            1 => (Completion::Unknown, false),
            2 => (Completion::Unknown, true),
            _ => (Completion::Answered(response), true),
        };
        if happened && holds {
            newest = match action {
                Action::Write { value } => Some((Some(value), commit_ts)),
                Action::Cas { update, .. } => Some((update, commit_ts)),
                Action::Delete | Action::Read => Some((None, commit_ts)),
            };
        }
        // The times are distinct and preserve the order of the positions.
        let called = (position * 1000).saturating_sub(shape.before * 1000) + position;
        let returned = position * 1000 + 500 + shape.after * 1000 + position;
        history.push(operation(called, returned, action, completion));
    }
    history
}

/// Generates short executions with few unknown outcomes, because each one doubles the work of proving that no order
/// exists.
fn shapes() -> impl Strategy<Value = Vec<Shape>> {
    let shape = (0u8..10, 0u64..6, 0u64..6, 0u8..40).prop_map(|(action, before, after, outcome)| Shape {
        action,
        before,
        after,
        outcome,
    });
    proptest::collection::vec(shape, 1..60)
}

/// Makes one read return a version whose overwrite was acknowledged before the read began. Returns `None` if no read
/// qualifies.
fn make_stale(history: &[Operation]) -> Option<Vec<Operation>> {
    let versions: Vec<(u64, u64, &Operation)> = history
        .iter()
        .filter_map(|operation| match (operation.action, operation.completion()) {
            (Action::Write { value }, Completion::Answered(Reply::Written { commit_ts: Some(commit_ts) })) => {
                Some((value, commit_ts, operation))
            }
            _ => None,
        })
        .collect();
    for (at, operation) in history.iter().enumerate().rev() {
        if !matches!(operation.completion(), Completion::Answered(Reply::Read(Some(_)))) {
            continue;
        }
        let known = versions.iter().filter(|(_, _, w)| w.returned.is_some_and(|r| r < operation.called));
        let Some(newest) = known.map(|(_, ts, _)| *ts).max() else { continue };
        if let Some((value, commit_ts, _)) = versions.iter().find(|(_, ts, _)| *ts < newest) {
            let mut stale = history.to_vec();
            let seen = Seen { value: Some(*value), commit_ts: Some(*commit_ts) };
            stale[at].ended = Some(Completion::Answered(Reply::Read(Some(seen))));
            return Some(stale);
        }
    }
    None
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn the_search_agrees_with_the_definition(history in small_history()) {
        prop_assert_eq!(verdict(&history) == Verdict::Correct, by_definition(&history), "{:#?}", history);
    }
}

proptest! {
    #[test]
    fn histories_of_real_executions_are_accepted(shapes in shapes()) {
        let history = execute(&shapes);
        prop_assert_eq!(verdict(&history), Verdict::Correct);
    }

    #[test]
    fn a_stale_read_in_a_real_execution_is_rejected(shapes in shapes()) {
        if let Some(stale) = make_stale(&execute(&shapes)) {
            prop_assert!(matches!(verdict(&stale), Verdict::Violation(_)));
        }
    }
}

#[test]
fn a_typical_execution_can_be_given_a_stale_read() {
    let shape = |n: u64| Shape { action: (n * 7 % 10) as u8, before: n % 3, after: n % 4, outcome: 9 };
    let history = execute(&(0..60).map(shape).collect::<Vec<_>>());
    assert!(make_stale(&history).is_some());
}
