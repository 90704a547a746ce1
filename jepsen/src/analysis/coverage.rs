//! Measures coverage: transactions in flight at cutovers, node crashes per move phase, and crash points reached.

use std::collections::BTreeMap;

use drover_checkers::history::{Event, Op, is_transaction, operations};
use serde_json::Value;

use super::replicas::Replicas;
use crate::nemesis::{UNWATCHED, phase};

/// The phases of a move that take time.
const PHASES: [&str; 5] = ["backfill", "fence", "delta_copy", "cutover", "cleanup"];
/// How long an observed phase stays reliable after the copy, in nanoseconds; no fence lasts longer. This is also the
/// precision required of a cutover's time.
const MAX_STALENESS_NS: u64 = 1_000_000_000;

/// The first observation of a move in a phase. Transitions go unobserved while the job cannot be polled.
struct Observation<'a> {
    index: u64,
    time: u64,
    phase: &'a str,
}

/// Returns the observations of each move.
fn observations(history: &[Event]) -> BTreeMap<u64, Vec<Observation<'_>>> {
    let mut moves: BTreeMap<u64, Vec<Observation<'_>>> = BTreeMap::new();
    for event in history.iter().filter(|event| event.f == "move-phase") {
        if let Some((job, phase)) = event.value["job"].as_u64().zip(event.value["phase"].as_str()) {
            moves.entry(job).or_default().push(Observation { index: event.index, time: event.time, phase });
        }
    }
    moves
}

/// Counts the transactions that were certainly in flight at each cutover.
///
/// Only the cutover's timestamp is known. It was issued after every operation with a lower timestamp began, and before
/// any with a higher one ended. A transaction counts if it spans that whole window. If none does and the window exceeds
/// a second, as in an outage, the move is omitted.
pub(super) fn in_flight_at_cutover(history: &[Event], handed_over: &BTreeMap<u64, u64>) -> BTreeMap<u64, u64> {
    let ops = operations(history);
    let written = ops.iter().filter_map(|op| op.ok().and_then(|end| Some((end.ts?, op.invoke.time, end.time))));
    let written: Vec<(u64, u64, u64)> = written.collect();
    let transactions: Vec<_> = ops.iter().filter(|op| is_transaction(&op.invoke.f)).collect();
    let count_in_flight = |at: u64| {
        let after = written.iter().filter(|(ts, ..)| *ts < at).map(|(_, began, _)| *began).max()?;
        let before = written.iter().filter(|(ts, ..)| *ts > at).map(|(.., ended)| *ended).min()?;
        let spans = |op: &&&Op<'_>| op.invoke.time <= after && op.end.is_none_or(|end| end.time >= before);
        let count = transactions.iter().filter(spans).count() as u64;
        (count > 0 || before.saturating_sub(after) <= MAX_STALENESS_NS).then_some(count)
    };
    handed_over.iter().filter_map(|(job, at)| Some((*job, count_in_flight(*at)?))).collect()
}

/// Reports coverage gaps: cutovers without a transaction in flight, and phases without a node crash.
pub(super) fn not_covered(in_flight: &BTreeMap<u64, u64>, crashes: &BTreeMap<String, u64>) -> Vec<String> {
    let none = in_flight.is_empty().then(|| "no cutover was observed".to_owned());
    let untouched = in_flight.iter().filter(|(_, count)| **count == 0);
    let untouched = untouched.map(|(job, _)| format!("no transaction spanned the cutover of job {job}"));
    let uncovered = PHASES.iter().filter(|phase| !crashes.contains_key(**phase));
    none.into_iter()
        .chain(untouched)
        .chain(uncovered.map(|phase| format!("no node was lost while a move was in {phase}")))
        .collect()
}

/// Counts, per phase, the crashes of nodes involved in a move.
pub(super) fn crashes_in_phase(history: &[Event], nodes: u64) -> BTreeMap<String, u64> {
    let moves = observations(history);
    let groups = groups(history);
    let mut replicas = Replicas::at_first(nodes);
    let mut found: BTreeMap<String, u64> = BTreeMap::new();
    for event in history {
        replicas.follow(event);
        let is_loss = matches!(&event.f[..], "start-kill" | "start-crash-txn" | "start-crash-move" | "start-power");
        if !is_loss || event.value["outcome"] != "installed" {
            continue;
        }
        let what = &event.value["what"];
        let concerns = |job: &u64| groups.get(job).is_some_and(|groups| is_concerned(what, *groups, &replicas));
        // Polling lags behind the job, while a crash point identifies the phase exactly.
        let point = what["point"].as_str().and_then(|point| point.parse().ok());
        let phases: Vec<&str> = match point.and_then(phase) {
            Some(phase) => vec![phase],
            None => {
                let concerned = moves.iter().filter(|(job, _)| concerns(job));
                concerned.filter_map(|(_, observations)| phase_at(observations, event)).collect()
            }
        };
        phases.into_iter().for_each(|phase| *found.entry(phase.to_owned()).or_default() += 1);
    }
    found
}

/// Returns the source and target of each move, where a nemesis recorded them.
fn groups(history: &[Event]) -> BTreeMap<u64, [u64; 2]> {
    let reported = history.iter().flat_map(|event| {
        let what = &event.value["what"];
        [&event.value, what, &what["again"], &what["move"], &what["back"]]
    });
    let number = |what: &Value, name: &str| what[name].as_u64();
    reported
        .filter_map(|what| Some((number(what, "job")?, [number(what, "source")?, number(what, "target")?])))
        .collect()
}

/// Whether a crash can affect a move between `groups`: a lost node holds one of their replicas, or leads the default
/// group and so drives the move.
fn is_concerned(what: &Value, groups: [u64; 2], replicas: &Replicas) -> bool {
    let mut lost = what["nodes"].as_array().into_iter().flatten().filter_map(Value::as_u64);
    what["target"] == "default-leader" || lost.any(|node| replicas.holds(node, groups))
}

/// Returns the move's phase at `event`, or `None` if it was not running or the phase is unknown.
fn phase_at<'a>(observations: &[Observation<'a>], event: &Event) -> Option<&'a str> {
    let (before, behind) =
        observations.split_at(observations.partition_point(|observation| observation.index < event.index));
    let seen = before.last()?;
    let is_known = match seen.phase {
        // These phases can be long. If the next observation is past the cutover, their end is unknown.
        "planned" | "backfill" => behind.first().is_none_or(|next| !matches!(next.phase, "cleanup" | "done")),
        "done" | "abandoned" | UNWATCHED => false,
        _ => event.time - seen.time <= MAX_STALENESS_NS,
    };
    is_known.then_some(seen.phase)
}

/// Returns the crash count per point, and the points that were armed but never reached.
pub(super) fn crashes_at_steps(history: &[Event]) -> (BTreeMap<String, u64>, Vec<String>) {
    let mut reached: BTreeMap<String, u64> = BTreeMap::new();
    let mut unreached = Vec::new();
    for event in history.iter().filter(|event| event.f.starts_with("start-crash-")) {
        let Some(point) = event.value["what"]["point"].as_str() else { continue };
        match event.value["outcome"].as_str() {
            Some("installed") => *reached.entry(point.to_owned()).or_default() += 1,
            _ => unreached.push(point.to_owned()),
        }
    }
    unreached.retain(|point| !reached.contains_key(point));
    unreached.sort();
    unreached.dedup();
    (reached, unreached)
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::{ClientInfo, Completion, Recorder};
    use serde_json::json;

    use super::*;

    /// Returns the history with its events spaced `ms` milliseconds apart.
    fn every(ms: u64, recorder: &Recorder) -> Vec<Event> {
        let mut history = recorder.history();
        history.iter_mut().for_each(|event| event.time = event.index * ms * 1_000_000);
        history
    }

    #[test]
    fn transactions_in_flight_at_a_cutover_are_counted() {
        let recorder = Recorder::new();
        let who = |process| ClientInfo { process, workload: "set", node: None, in_keyspace: false };
        let begin = |process, f: &str| recorder.invoke(&who(process), f, json!(process));
        let end = |process, f: &str, ts: u64| recorder.end(&who(process), f, Completion::ok(json!(process)).at(ts));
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
            assert_eq!(counted(10, at), expect, "cutover at {at}");
        }
        assert_eq!(counted(400, 30), Some(1), "it spans the whole 1.2 s window");
        assert_eq!(counted(400, 15), None, "the 2 s window is too wide");
    }

    #[test]
    fn crashes_count_toward_the_phase_of_affected_moves() {
        // For a move from group 2 to 3: observed phase, milliseconds until the crash, lost node, next phase, expected
        // phase.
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
    fn move_coverage_gaps_are_reported() {
        let all = BTreeMap::from(PHASES.map(|phase| (phase.to_owned(), 1)));
        assert_eq!(not_covered(&BTreeMap::from([(1, 1), (2, 3)]), &all), [""; 0]);
        assert_eq!(not_covered(&BTreeMap::new(), &all), ["no cutover was observed"]);
        let mut most = all;
        most.remove("fence");
        let expect = ["no transaction spanned the cutover of job 1", "no node was lost while a move was in fence"];
        assert_eq!(not_covered(&BTreeMap::from([(1, 0), (2, 5)]), &most), expect);
    }

    #[test]
    fn a_crash_point_is_covered_once_reached() {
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
