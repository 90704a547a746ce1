//! What a run has come to: operations under way while ranges changed hands, nodes that were lost in each phase, steps at which
//! nodes ended themselves.

use std::collections::BTreeMap;

use serde_json::Value;

use super::replicas::Replicas;
use crate::event::{Event, Op, is_transaction, operations};
use crate::nemesis::{UNWATCHED, phase};

/// The phases of a move that take time.
const PHASES: [&str; 5] = ["backfill", "fence", "delta_copy", "cutover", "cleanup"];
/// For how long a look at a move tells where it stands, once the copy is made: no fence stands for longer. How exactly it has to be known
/// when a range changed hands. In nanoseconds.
const FRESH_NS: u64 = 1_000_000_000;

/// A phase in which a move was seen first. While it cannot be asked for, nobody sees the next one.
struct Look<'a> {
    index: u64,
    time: u64,
    phase: &'a str,
}

/// What was seen of each move.
fn looks(history: &[Event]) -> BTreeMap<u64, Vec<Look<'_>>> {
    let mut moves: BTreeMap<u64, Vec<Look<'_>>> = BTreeMap::new();
    for event in history.iter().filter(|event| event.f == "move-phase") {
        if let Some((job, phase)) = event.value["job"].as_u64().zip(event.value["phase"].as_str()) {
            moves.entry(job).or_default().push(Look { index: event.index, time: event.time, phase });
        }
    }
    moves
}

/// Transactions that were certainly under way while a range changed hands. When that was nobody has seen, but what its timestamp is: it was
/// issued after every operation had begun that has a lower one, and before any had ended that has a higher one. Those count that were under
/// way for all of that time. Where there is none and it is more than a second, as while nobody is served, the move is left out.
pub(super) fn in_flight_at_cutover(history: &[Event], handed_over: &BTreeMap<u64, u64>) -> BTreeMap<u64, u64> {
    let ops = operations(history);
    let written = ops.iter().filter_map(|op| op.ok().and_then(|end| Some((end.ts?, op.invoke.time, end.time))));
    let written: Vec<(u64, u64, u64)> = written.collect();
    let transactions: Vec<_> = ops.iter().filter(|op| is_transaction(&op.invoke.f)).collect();
    let under_way = |at: u64| {
        let after = written.iter().filter(|(ts, ..)| *ts < at).map(|(_, began, _)| *began).max()?;
        let before = written.iter().filter(|(ts, ..)| *ts > at).map(|(.., ended)| *ended).min()?;
        let spans = |op: &&&Op<'_>| op.invoke.time <= after && op.end.is_none_or(|end| end.time >= before);
        let count = transactions.iter().filter(spans).count() as u64;
        (count > 0 || before.saturating_sub(after) <= FRESH_NS).then_some(count)
    };
    handed_over.iter().filter_map(|(job, at)| Some((*job, under_way(*at)?))).collect()
}

/// What moves did not have to bear that they should: transactions under way while a range changed hands, and the loss of a node in
/// each phase.
pub(super) fn not_covered(in_flight: &BTreeMap<u64, u64>, crashes: &BTreeMap<String, u64>) -> Vec<String> {
    let none = in_flight.is_empty().then(|| "no range was seen to change hands".to_owned());
    let untouched = in_flight.iter().filter(|(_, count)| **count == 0);
    let untouched = untouched.map(|(job, _)| format!("no transaction was under way while job {job} changed hands"));
    let calm = PHASES.iter().filter(|phase| !crashes.contains_key(**phase));
    none.into_iter()
        .chain(untouched)
        .chain(calm.map(|phase| format!("no node was lost while a move was in {phase}")))
        .collect()
}

/// How often nodes were lost while a move was in each phase that concerned them.
pub(super) fn crashes_in_phase(history: &[Event], nodes: u64) -> BTreeMap<String, u64> {
    let (moves, groups, mut replicas) = (looks(history), groups(history), Replicas::at_first(nodes));
    let mut found: BTreeMap<String, u64> = BTreeMap::new();
    for event in history {
        replicas.follow(event);
        let is_loss = matches!(&event.f[..], "start-kill" | "start-crash-txn" | "start-crash-move" | "start-power");
        if !is_loss || event.value["outcome"] != "installed" {
            continue;
        }
        let what = &event.value["what"];
        let concerns = |job: &u64| groups.get(job).is_some_and(|groups| is_concerned(what, *groups, &replicas));
        // Who looks at a job is late; a step tells its phase.
        let point = what["point"].as_str().and_then(|point| point.parse().ok());
        let phases: Vec<&str> = match point.and_then(phase) {
            Some(phase) => vec![phase],
            None => {
                let concerned = moves.iter().filter(|(job, _)| concerns(job));
                concerned.filter_map(|(_, looks)| phase_at(looks, event)).collect()
            }
        };
        phases.into_iter().for_each(|phase| *found.entry(phase.to_owned()).or_default() += 1);
    }
    found
}

/// Source and target of each move, as far as a nemesis has told them.
fn groups(history: &[Event]) -> BTreeMap<u64, [u64; 2]> {
    let told = history.iter().flat_map(|event| {
        let what = &event.value["what"];
        [&event.value, what, &what["again"], &what["move"], &what["back"]]
    });
    let number = |what: &Value, name: &str| what[name].as_u64();
    told.filter_map(|what| Some((number(what, "job")?, [number(what, "source")?, number(what, "target")?]))).collect()
}

/// Whether a loss of nodes can be in the way of a move between these groups: one of them holds a replica, or leads the default group,
/// which drives the move.
fn is_concerned(what: &Value, groups: [u64; 2], replicas: &Replicas) -> bool {
    let mut lost = what["nodes"].as_array().into_iter().flatten().filter_map(Value::as_u64);
    what["target"] == "default-leader" || lost.any(|node| replicas.holds(node, groups))
}

/// The phase in which a move was when something happened; `None` if it was in none, or if that is not known.
fn phase_at<'a>(looks: &[Look<'a>], event: &Event) -> Option<&'a str> {
    let (before, behind) = looks.split_at(looks.partition_point(|look| look.index < event.index));
    let seen = before.last()?;
    let is_known = match seen.phase {
        // It may take long. If the range had changed hands when somebody looked again, nobody knows since when.
        "planned" | "backfill" => behind.first().is_none_or(|next| !matches!(next.phase, "cleanup" | "done")),
        "done" | "abandoned" | UNWATCHED => false,
        _ => event.time - seen.time <= FRESH_NS,
    };
    is_known.then_some(seen.phase)
}

/// The steps at which nodes ended themselves, with how often; and those that were armed in vain.
pub(super) fn crashes_at_steps(history: &[Event]) -> (BTreeMap<String, u64>, Vec<String>) {
    let mut come_to: BTreeMap<String, u64> = BTreeMap::new();
    let mut in_vain = Vec::new();
    for event in history.iter().filter(|event| event.f.starts_with("start-crash-")) {
        let Some(point) = event.value["what"]["point"].as_str() else { continue };
        match event.value["outcome"].as_str() {
            Some("installed") => *come_to.entry(point.to_owned()).or_default() += 1,
            _ => in_vain.push(point.to_owned()),
        }
    }
    in_vain.retain(|point| !come_to.contains_key(point));
    in_vain.sort();
    in_vain.dedup();
    (come_to, in_vain)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::event::{Ended, Recorder, Who};

    /// What was taken down, each event so many milliseconds after the one before.
    fn every(ms: u64, recorder: &Recorder) -> Vec<Event> {
        let mut history = recorder.history();
        history.iter_mut().for_each(|event| event.time = event.index * ms * 1_000_000);
        history
    }

    #[test]
    fn transactions_under_way_while_a_range_changes_hands_are_counted() {
        let recorder = Recorder::new();
        let who = |process| Who { process, workload: "set", node: None };
        let begin = |process, f: &str| recorder.invoke(&who(process), f, json!(process));
        let end = |process, f: &str, ts: u64| recorder.end(&who(process), f, Ended::ok(json!(process)).at(ts));
        begin(1, "txn");
        end(1, "txn", 10);
        begin(2, "transfer");
        begin(3, "add");
        begin(4, "txn");
        end(3, "add", 20);
        end(2, "transfer", 40);
        begin(5, "txn");
        end(5, "txn", 50);
        // The fourth one never ends.
        let counted = |ms, at| in_flight_at_cutover(&every(ms, &recorder), &BTreeMap::from([(7, at)])).get(&7).copied();
        for (at, expect) in [(30, Some(1)), (45, Some(0)), (15, Some(0)), (5, None), (60, None)] {
            assert_eq!(counted(10, at), expect, "the range changes hands at {at}");
        }
        assert_eq!(counted(400, 30), Some(1), "whenever it was in those 1.2 seconds");
        assert_eq!(counted(400, 15), None, "it may have been at any time in 2 seconds");
    }

    #[test]
    fn nodes_that_are_lost_count_for_the_phase_of_the_moves_that_concern_them() {
        // What is seen of a move from group 2 to group 3, how many milliseconds before a node is lost, which one is lost, and what is
        // seen next.
        let node = |node: u64| json!({"target": "one", "nodes": [node]});
        let leader = json!({"target": "default-leader", "nodes": [1]});
        let table = [
            ("backfill", 5_000, node(2), "fence", Some("backfill")),
            ("backfill", 5_000, node(2), "done", None),
            ("backfill", 5_000, node(1), "fence", None),
            ("backfill", 5_000, leader, "fence", Some("backfill")),
            ("cutover", 100, node(5), "cleanup", Some("cutover")),
            ("cutover", 5_000, node(5), "cleanup", None),
            ("done", 100, node(2), "done", None),
            (UNWATCHED, 100, node(2), "done", None),
            ("backfill", 100, json!({"nodes": [1], "point": "move.seal.applied"}), "fence", Some("fence")),
        ];
        for (seen, ms, what, next, expect) in table {
            let recorder = Recorder::new();
            let phase = |phase: &str| recorder.nemesis("move-phase", json!({"job": 1, "phase": phase}));
            phase(seen);
            for outcome in ["installed", "skipped"] {
                recorder.nemesis("start-kill", json!({"outcome": outcome, "what": what}));
            }
            phase(next);
            let moved = json!({"job": 1, "source": 2, "target": 3});
            recorder.nemesis("start-move", json!({"outcome": "installed", "what": moved}));
            let found = crashes_in_phase(&every(ms, &recorder), 5);
            let expect: BTreeMap<String, u64> = expect.into_iter().map(|phase| (phase.to_owned(), 1)).collect();
            assert_eq!(found, expect, "{seen}, {ms} ms, {what}, {next}");
        }
    }

    #[test]
    fn what_moves_did_not_have_to_bear_is_named() {
        let all = BTreeMap::from(PHASES.map(|phase| (phase.to_owned(), 1)));
        assert_eq!(not_covered(&BTreeMap::from([(1, 1), (2, 3)]), &all), [""; 0]);
        assert_eq!(not_covered(&BTreeMap::new(), &all), ["no range was seen to change hands"]);
        let mut most = all;
        most.remove("fence");
        let expect =
            ["no transaction was under way while job 1 changed hands", "no node was lost while a move was in fence"];
        assert_eq!(not_covered(&BTreeMap::from([(1, 0), (2, 5)]), &most), expect);
    }

    #[test]
    fn steps_count_as_covered_when_a_node_ended_there() {
        let recorder = Recorder::new();
        let crash = |outcome: &str, point: &str| {
            recorder.nemesis("start-crash-move", json!({"outcome": outcome, "what": {"point": point}}));
        };
        crash("installed", "move.arm.applied");
        crash("skipped", "move.clear.unsent");
        crash("skipped", "move.seal.unsent");
        crash("installed", "move.seal.unsent");
        recorder.nemesis("start-crash-move", json!({"asked": true}));
        let text = str::to_owned;
        let expect = BTreeMap::from([(text("move.arm.applied"), 1), (text("move.seal.unsent"), 1)]);
        assert_eq!(crashes_at_steps(&recorder.history()), (expect, vec![text("move.clear.unsent")]));
    }
}
