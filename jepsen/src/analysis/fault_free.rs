//! Stricter checks for fault-free runs. Moves and splits do not count as faults: clients must not notice them.

use std::collections::{BTreeMap, BTreeSet};

use drover_checkers::history::{Event, Op, Type};
use drover_client::Reason;

use crate::nemesis::{Fault, LONGER_PAUSE};
use crate::run::Facts;

/// Limit on a total outage. It allows for a busy machine.
const MAX_OUTAGE_MS: u64 = 5_000;
/// Limit on an outage of one workload or key prefix, which sees fewer requests.
const MAX_PARTIAL_OUTAGE_MS: u64 = 10_000;
/// One in this many operations may time out on a busy machine.
const OPS_PER_TIMEOUT: usize = 20;
/// Workloads whose clients abandon operations on purpose.
const ABANDONING_WORKLOADS: [&str; 3] = ["settle", "counter", "once"];
/// After this many attempts, at least one replica comparison must have completed.
const MIN_COMPARISONS: u64 = 3;

/// After this many moves, at least one must have finished within the default write pause.
const MIN_MOVES: usize = 4;

/// Reasons that indicate a fault, or that nodes and clients must hide by retrying.
const HIDDEN: [Reason; 13] = [
    Reason::NotLeader,
    Reason::Unavailable,
    Reason::UnknownGroup,
    Reason::RouteMoved,
    Reason::CutoverPending,
    Reason::StaleRoute,
    Reason::RouteFenced,
    Reason::TimestampTooLow,
    Reason::Overloaded,
    Reason::DiskFull,
    Reason::ShuttingDown,
    Reason::ReplicaStopped,
    Reason::Internal,
];

/// Whether these nemeses must be invisible to clients.
pub(super) fn is_fault_free(faults: &[Fault]) -> bool {
    faults.iter().all(|fault| matches!(fault, Fault::Move | Fault::Split))
}

/// Returns the disruptions that occurred. `pauses` holds the total outages and `longest` the longest outage per
/// workload or prefix, in milliseconds.
pub(super) fn disruptions(
    facts: &Facts,
    history: &[Event],
    ops: &[Op<'_>],
    pauses: &[[u64; 2]],
    longest: &BTreeMap<String, [u64; 2]>,
) -> Vec<String> {
    let all = pauses.iter().filter(|[from, to]| to - from >= MAX_OUTAGE_MS).map(|pause| ("any client", pause));
    let parts = longest
        .iter()
        .filter(|(_, [from, to])| to - from >= MAX_PARTIAL_OUTAGE_MS)
        .map(|(part, pause)| (&part[..], pause));
    let pauses = all.chain(parts);
    let mut problems: Vec<String> = pauses
        .map(|(of, [from, to])| format!("fault-free run: no operation of {of} succeeded from {from} to {to} ms"))
        .collect();
    problems.extend(refusals(ops));
    problems.extend(timeouts(ops));
    let failed = history.iter().filter(|event| event.f == "move-phase" && event.value["phase"] == "failed");
    let failed: BTreeSet<u64> = failed.filter_map(|event| event.value["job"].as_u64()).collect();
    problems.extend(failed.iter().map(|job| format!("fault-free run: job {job} failed")));
    let late = facts.interventions.retries;
    problems.extend((late > 0).then(|| format!("fault-free run: failed moves needed {late} retries at the end")));
    problems.extend(slow_moves(history));
    let compared = facts.comparisons;
    let unsuccessful = compared.asked >= MIN_COMPARISONS && compared.answered == 0;
    let message = || format!("none of {} replica comparisons under load completed", compared.asked);
    problems.extend(unsuccessful.then(message));
    problems
}

/// Reports a run in which every move needed a longer write pause. Some may, because commits are slow on a busy machine.
fn slow_moves(history: &[Event]) -> Option<String> {
    let moves = history.iter().filter(|event| event.f == "start-move").map(|event| &event.value["what"]);
    let ended: Vec<_> = moves.filter(|what| what["ended"] == "done").collect();
    let all_slow = ended.len() >= MIN_MOVES && ended.iter().all(|what| what[LONGER_PAUSE] == true);
    all_slow.then(|| format!("fault-free run: all {} moves needed a longer write pause", ended.len()))
}

/// Reports a run in which too many operations timed out.
fn timeouts(ops: &[Op<'_>]) -> Option<String> {
    let waits = |op: &&Op<'_>| op.invoke.workload.as_deref().is_none_or(|name| !ABANDONING_WORKLOADS.contains(&name));
    let ends: Vec<_> = ops.iter().filter(waits).filter_map(|op| op.end).collect();
    let is_late = |error: &String| error.starts_with(Reason::Timeout.as_str());
    let late = ends.iter().filter(|end| end.error.as_ref().is_some_and(is_late)).count();
    let message = || format!("fault-free run: {late} of {} operations timed out", ends.len());
    (late * OPS_PER_TIMEOUT > ends.len()).then(message)
}

/// Reports and counts the rejections that clients must not see.
fn refusals(ops: &[Op<'_>]) -> Vec<String> {
    let mut seen: BTreeMap<&str, (u64, &str)> = BTreeMap::new();
    for end in ops.iter().filter_map(|op| op.end).filter(|end| end.kind == Type::Fail) {
        let why = end.error.as_deref().unwrap_or_default();
        let name = why.split(':').next().unwrap_or_default();
        if Reason::parse(name).is_some_and(|reason| HIDDEN.contains(&reason)) {
            seen.entry(name).or_insert((0, why)).0 += 1;
        }
    }
    let message = |(times, first): (u64, &str)| format!("fault-free run: {times} requests were rejected: {first}");
    seen.into_values().map(message).collect()
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::{ClientInfo, Completion, Recorder, operations};
    use serde_json::json;

    use super::*;
    use crate::run::{Comparisons, Interventions};

    #[test]
    fn only_moves_and_splits_count_as_fault_free() {
        let table: [(&[Fault], bool); 4] = [
            (&[], true),
            (&[Fault::Move, Fault::Split, Fault::Move], true),
            (&[Fault::Move, Fault::Kill], false),
            (&[Fault::Abandon], false),
        ];
        for (faults, expect) in table {
            assert_eq!(is_fault_free(faults), expect, "{faults:?}");
        }
    }

    #[test]
    fn outages_failed_moves_and_missing_comparisons_are_reported() {
        let recorder = Recorder::new();
        recorder.nemesis("move-phase", json!({"job": 3, "phase": "fence"}));
        let healthy = recorder.history();
        recorder.nemesis("move-phase", json!({"job": 4, "phase": "failed"}));
        let part = |to: u64| BTreeMap::from([("c/".to_owned(), [100, to])]);
        let compared = |asked, answered| Facts { comparisons: Comparisons { asked, answered }, ..Facts::default() };
        let retried = Interventions { retries: 1, longer_pauses: 0 };
        let retried = Facts { interventions: retried, ..Facts::default() };
        // Facts, history, total outages, longest partial outage, expected number of problems.
        let table = [
            (compared(9, 1), &healthy, vec![[100, 5_099]], part(10_099), 0),
            (compared(2, 0), &healthy, vec![], part(100), 0),
            (compared(3, 0), &healthy, vec![], part(100), 1),
            (retried, &healthy, vec![], part(100), 1),
            (Facts::default(), &recorder.history(), vec![], part(100), 1),
            (Facts::default(), &healthy, vec![[0, 1_000], [100, 5_100]], part(100), 1),
            (Facts::default(), &healthy, vec![], part(10_100), 1),
        ];
        for (facts, history, pauses, longest, expect) in table {
            let found = disruptions(&facts, history, &[], &pauses, &longest);
            assert_eq!(found.len(), expect, "{found:?}");
        }
    }

    #[test]
    fn some_move_must_finish_within_the_default_pause() {
        let table = [(&[true; 4][..], true), (&[true, true, false, true], false), (&[true; 3], false), (&[], false)];
        for (longer, expect) in table {
            let recorder = Recorder::new();
            for longer in longer {
                let what = json!({"job": 1, "ended": "done", LONGER_PAUSE: longer});
                recorder.nemesis("start-move", json!({"outcome": "installed", "what": what}));
            }
            assert_eq!(slow_moves(&recorder.history()).is_some(), expect, "{longer:?}");
        }
    }

    #[test]
    fn occasional_timeouts_are_allowed() {
        for (workload, of, expect) in [("set", 20, false), ("set", 19, true), ("settle", 19, false)] {
            let recorder = Recorder::new();
            let who = ClientInfo { process: 0, workload, node: None, in_keyspace: false };
            for n in 0..of {
                recorder.invoke(&who, "add", json!(n));
                let (kind, error) = match n {
                    0 => (Type::Info, Some("TIMEOUT_INDEFINITE: no answer came in time".to_owned())),
                    _ => (Type::Ok, None),
                };
                recorder.end(&who, "add", Completion { kind, value: json!(n), ts: None, error });
            }
            assert_eq!(timeouts(&operations(&recorder.history())).is_some(), expect, "1 of {of} of {workload}");
        }
    }

    #[test]
    fn clients_may_see_conflicts_but_not_internal_rejections() {
        let table = [
            (Type::Fail, "UNAVAILABLE: no leader", true),
            (Type::Fail, "ROUTE_FENCED: writes are held back", true),
            (Type::Fail, "TXN_CONFLICT: another one was first", false),
            (Type::Fail, "TIMEOUT: the deadline passed; last answer: UNAVAILABLE", false),
            (Type::Fail, "not enough money", false),
            (Type::Info, "UNAVAILABLE: the connection was lost", false),
        ];
        for (kind, why, expect) in table {
            let recorder = Recorder::new();
            let who = ClientInfo { process: 0, workload: "set", node: None, in_keyspace: false };
            for _ in 0..2 {
                recorder.invoke(&who, "add", json!([0, 1]));
                let error = Some(why.to_owned());
                recorder.end(&who, "add", Completion { kind, value: json!([0, 1]), ts: None, error });
            }
            let found = refusals(&operations(&recorder.history()));
            let message = format!("fault-free run: 2 requests were rejected: {why}");
            assert_eq!(found, Vec::from_iter(expect.then_some(message)));
        }
    }
}
