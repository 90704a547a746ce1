//! Where nothing breaks, or ranges only move and are divided, clients are to notice nothing of it.

use std::collections::{BTreeMap, BTreeSet};

use drover_client::Reason;

use crate::event::{Event, Op, Type};
use crate::nemesis::{Fault, LONGER_PAUSE};
use crate::run::Facts;

/// For so long nothing may succeed that clients ask for, on a machine that has other things to do.
const PAUSE_MS: u64 = 5_000;
/// The same of one workload, or of one range of keys, of which less is asked.
const PART_MS: u64 = 10_000;
/// Of so many operations one may run out of time, on such a machine.
const LATE: usize = 20;
/// Workloads whose clients give operations up on purpose.
const HASTY: [&str; 3] = ["settle", "counter", "once"];
/// Of so many comparisons of replicas one has to come about.
const OFTEN: u64 = 3;

/// Of so many moves one has to come to its end within the pause that moves are allowed by themselves.
const SOME_MOVES: usize = 4;

/// Refusals that tell of a fault, or that nodes and clients keep to themselves and try again.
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

/// Whether clients are to notice nothing of these faults.
pub(super) fn is_calm(faults: &[Fault]) -> bool {
    faults.iter().all(|fault| matches!(fault, Fault::Move | Fault::Split))
}

/// What was noticed all the same. `pauses` and `longest`: when nothing succeeded for a while, in milliseconds, at all and of each part.
pub(super) fn noticed(
    facts: &Facts,
    history: &[Event],
    ops: &[Op<'_>],
    pauses: &[[u64; 2]],
    longest: &BTreeMap<String, [u64; 2]>,
) -> Vec<String> {
    let all = pauses.iter().filter(|[from, to]| to - from >= PAUSE_MS).map(|pause| ("any client", pause));
    let parts = longest.iter().filter(|(_, [from, to])| to - from >= PART_MS).map(|(part, pause)| (&part[..], pause));
    let pauses = all.chain(parts);
    let mut problems: Vec<String> = pauses
        .map(|(of, [from, to])| format!("nothing broke, and no operation of {of} succeeded from {from} to {to} ms"))
        .collect();
    problems.extend(refusals(ops));
    problems.extend(timeouts(ops));
    let failed = history.iter().filter(|event| event.f == "move-phase" && event.value["phase"] == "failed");
    let failed: BTreeSet<u64> = failed.filter_map(|event| event.value["job"].as_u64()).collect();
    problems.extend(failed.iter().map(|job| format!("nothing broke, and job {job} failed")));
    let late = facts.interventions.retries;
    problems.extend(
        (late > 0).then(|| format!("nothing broke, and failed moves were tried again {late} times at the end")),
    );
    problems.extend(slow_moves(history));
    let compared = facts.comparisons;
    let in_vain = compared.asked >= OFTEN && compared.answered == 0;
    let told = || format!("replicas were to be compared {} times while clients wrote, always in vain", compared.asked);
    problems.extend(in_vain.then(told));
    problems
}

/// Whether no move came to its end as moves are by themselves. Now and then commits take too long for that on a machine that has other
/// things to do.
fn slow_moves(history: &[Event]) -> Option<String> {
    let moves = history.iter().filter(|event| event.f == "start-move").map(|event| &event.value["what"]);
    let ended: Vec<_> = moves.filter(|what| what["ended"] == "done").collect();
    let all_slow = ended.len() >= SOME_MOVES && ended.iter().all(|what| what[LONGER_PAUSE] == true);
    all_slow.then(|| format!("nothing broke, and all of {} moves had to be allowed a longer pause", ended.len()))
}

/// Whether too many operations ran out of time.
fn timeouts(ops: &[Op<'_>]) -> Option<String> {
    let is_patient = |op: &&Op<'_>| op.invoke.workload.as_deref().is_none_or(|name| !HASTY.contains(&name));
    let ends: Vec<_> = ops.iter().filter(is_patient).filter_map(|op| op.end).collect();
    let is_late = |error: &String| error.starts_with(Reason::Timeout.as_str());
    let late = ends.iter().filter(|end| end.error.as_ref().is_some_and(is_late)).count();
    let told = || format!("nothing broke, and {late} of {} operations ran out of time", ends.len());
    (late * LATE > ends.len()).then(told)
}

/// The refusals that nobody is to see, each with how often it was seen.
fn refusals(ops: &[Op<'_>]) -> Vec<String> {
    let mut seen: BTreeMap<&str, (u64, &str)> = BTreeMap::new();
    for end in ops.iter().filter_map(|op| op.end).filter(|end| end.kind == Type::Fail) {
        let why = end.error.as_deref().unwrap_or_default();
        let name = why.split(':').next().unwrap_or_default();
        if Reason::parse(name).is_some_and(|reason| HIDDEN.contains(&reason)) {
            seen.entry(name).or_insert((0, why)).0 += 1;
        }
    }
    let told = |(times, first): (u64, &str)| format!("nothing broke, and clients were refused {times} times: {first}");
    seen.into_values().map(told).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::event::{Ended, Recorder, Who, operations};
    use crate::run::{Comparisons, Interventions};

    #[test]
    fn only_moves_and_divisions_are_calm() {
        let table: [(&[Fault], bool); 4] = [
            (&[], true),
            (&[Fault::Move, Fault::Split, Fault::Move], true),
            (&[Fault::Move, Fault::Kill], false),
            (&[Fault::Abandon], false),
        ];
        for (faults, expect) in table {
            assert_eq!(is_calm(faults), expect, "{faults:?}");
        }
    }

    #[test]
    fn long_pauses_failed_moves_and_replicas_that_are_never_compared_are_noticed() {
        let recorder = Recorder::new();
        recorder.nemesis("move-phase", json!({"job": 3, "phase": "fence"}));
        let calm = recorder.history();
        recorder.nemesis("move-phase", json!({"job": 4, "phase": "failed"}));
        let part = |to: u64| BTreeMap::from([("c/".to_owned(), [100, to])]);
        let compared = |asked, answered| Facts { comparisons: Comparisons { asked, answered }, ..Facts::default() };
        let retried = Interventions { retries: 1, longer_pauses: 0 };
        let retried = Facts { interventions: retried, ..Facts::default() };
        // What was seen besides, what happened, pauses of all, the longest pause of a part, how many problems there are.
        let table = [
            (compared(9, 1), &calm, vec![[100, 5_099]], part(10_099), 0),
            (compared(2, 0), &calm, vec![], part(100), 0),
            (compared(3, 0), &calm, vec![], part(100), 1),
            (retried, &calm, vec![], part(100), 1),
            (Facts::default(), &recorder.history(), vec![], part(100), 1),
            (Facts::default(), &calm, vec![[0, 1_000], [100, 5_100]], part(100), 1),
            (Facts::default(), &calm, vec![], part(10_100), 1),
        ];
        for (facts, history, pauses, longest, expect) in table {
            let found = noticed(&facts, history, &[], &pauses, &longest);
            assert_eq!(found.len(), expect, "{found:?}");
        }
    }

    #[test]
    fn one_move_at_least_needs_no_longer_pause() {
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
    fn an_operation_may_run_out_of_time_now_and_then() {
        for (workload, of, expect) in [("set", 20, false), ("set", 19, true), ("settle", 19, false)] {
            let (recorder, who) = (Recorder::new(), Who { process: 0, workload, node: None });
            for n in 0..of {
                recorder.invoke(&who, "add", json!(n));
                let (kind, error) = match n {
                    0 => (Type::Info, Some("TIMEOUT_INDEFINITE: no answer came in time".to_owned())),
                    _ => (Type::Ok, None),
                };
                recorder.end(&who, "add", Ended { kind, value: json!(n), ts: None, error });
            }
            assert_eq!(timeouts(&operations(&recorder.history())).is_some(), expect, "1 of {of} of {workload}");
        }
    }

    #[test]
    fn clients_may_meet_each_other_and_wait_and_nothing_else() {
        let table = [
            (Type::Fail, "UNAVAILABLE: no leader", true),
            (Type::Fail, "ROUTE_FENCED: writes are held back", true),
            (Type::Fail, "TXN_CONFLICT: another one was first", false),
            (Type::Fail, "TIMEOUT: the deadline passed; last answer: UNAVAILABLE", false),
            (Type::Fail, "not enough money", false),
            (Type::Info, "UNAVAILABLE: the connection was lost", false),
        ];
        for (kind, why, expect) in table {
            let (recorder, who) = (Recorder::new(), Who { process: 0, workload: "set", node: None });
            for _ in 0..2 {
                recorder.invoke(&who, "add", json!([0, 1]));
                let error = Some(why.to_owned());
                recorder.end(&who, "add", Ended { kind, value: json!([0, 1]), ts: None, error });
            }
            let found = refusals(&operations(&recorder.history()));
            let told = format!("nothing broke, and clients were refused 2 times: {why}");
            assert_eq!(found, Vec::from_iter(expect.then_some(told)));
        }
    }
}
