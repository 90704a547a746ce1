//! Analyzes a run and writes its reports. The only inputs are the test, the history and the recorded facts, so the
//! analysis is repeatable.
//!
//! The checkers give each workload a verdict. The files here report problems beyond consistency: unavailability, log
//! warnings and exits that no fault explains, and requested faults that never happened. A run is valid only if every
//! verdict is valid and there is no problem.

pub mod adoption;
mod availability;
mod bad_disk;
mod coverage;
mod fault_free;
mod lines;
mod liveness;
mod power;
mod replicas;
mod required;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};
pub use availability::too_few_successes;
use availability::{by_clients, longest_unavailable, never_served, unavailable};
pub(crate) use bad_disk::never_harmed;
use coverage::{crashes_at_steps, crashes_in_phase, in_flight_at_cutover, not_covered};
use drover_checkers::history::{Event, Process, operations};
use fault_free::{disruptions, is_fault_free};
use lines::is_expected;
pub use lines::{PANIC, is_explained, warnings};
use liveness::not_live;
pub use liveness::{EPISODE, EPISODE_LIMIT_MS, Episode, Sample, Series};
pub(crate) use power::{is_in_flight, never_interrupted};
use required::{never_happened, planner_work};
pub(crate) use required::{never_moved, never_woken, without_action};
use serde::{Deserialize, Serialize};

use crate::check::{self, Finding, Valid, Verdict};
use crate::cluster::Exit;
use crate::nemesis::{BOTH, NOT_REPLACED, Outcome, SECOND, WRONG, Work, points};
use crate::ownership::Ownership;
use crate::run::{Comparisons, Facts, Interventions, Test};
use crate::workload::Kind;
use crate::{plot, timeline};

/// Problem prefix: a node did not detect corrupted data.
pub const UNNOTICED: &str = "undetected corruption:";
/// Problem prefix: two moves of one range ran concurrently.
pub const TWO_MOVES: &str = "a second move started on a range that job";
/// Problem prefix: a probe got an incorrect result.
pub const WRONG_RESPONSE: &str = "wrong response";
/// Problem prefix: a process exited and no fault explains it.
pub const UNEXPECTED_EXIT: &str = "unexpected exit: node";

/// The outcome counts of one nemesis.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actions {
    /// Attempts that injected the fault.
    pub installed: u64,
    /// Attempts that found nothing to act on.
    pub skipped: u64,
    /// Attempts with an unknown effect.
    pub unclear: u64,
}

/// The results of a run, saved as `results.json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Results {
    /// The overall result. Only `true` passes.
    pub valid: Valid,
    /// The verdict for each workload.
    pub workloads: BTreeMap<String, Verdict>,
    /// Timestamp anomalies across all workloads.
    pub timestamps: Vec<Finding>,
    /// Other problems: recovery, replicas, routes, logs, and faults that never happened.
    pub problems: Vec<String>,
    /// Outcome counts per nemesis.
    pub nemeses: BTreeMap<String, Actions>,
    /// The kind of network used.
    pub network: String,
    /// The number of successful operations.
    pub acknowledged: u64,
    /// The p50, p99 and maximum latency of successful operations, in microseconds.
    pub latency_us: [u64; 3],
    /// Intervals before healing in which no request succeeded, in milliseconds since the run began.
    pub unavailable_ms: Vec<[u64; 2]>,
    /// The longest outage of each workload and key prefix.
    #[serde(default)]
    pub longest_unavailable_ms: BTreeMap<String, [u64; 2]>,
    /// Transactions certainly in flight at each cutover whose time is known precisely enough.
    pub in_flight_at_cutover: BTreeMap<u64, u64>,
    /// Milliseconds from healing until all nodes were ready, and until no moves or locks remained.
    pub recovery_ms: [Option<u64>; 2],
    /// The operator actions that moves needed after healing.
    #[serde(default)]
    pub interventions: Interventions,
    /// Counts of replica comparisons under load.
    #[serde(default)]
    pub comparisons: Comparisons,
    /// Counts of log lines at WARN or above.
    pub warnings: BTreeMap<String, u64>,
    /// The number of route map versions observed.
    pub maps_seen: u64,
    /// Route map versions that nodes skipped, summed over nodes.
    #[serde(default)]
    pub maps_skipped: u64,
    /// The number of distinct (key, acquired version) pairs observed.
    pub owners_seen: u64,
    /// Kills, crashes and power failures that affected a move, by phase.
    pub crashes_in_phase: BTreeMap<String, u64>,
    /// The number of crashes at each crash point.
    #[serde(default)]
    pub crashed_at: BTreeMap<String, u64>,
    /// Crash points that were armed but never reached.
    #[serde(default)]
    pub not_come_to: Vec<String>,
    /// The number of crash points reached, and the number that this run's nemeses can arm.
    #[serde(default)]
    pub steps_covered: [u64; 2],
    /// How often the planner did each kind of work.
    #[serde(default)]
    pub planner: BTreeMap<Work, u64>,
    /// The result of the ownership check on the node logs.
    #[serde(default)]
    pub ownership: Option<Ownership>,
}

/// Analyzes a run.
///
/// # Errors
/// If a workload name is unknown.
pub fn analyze(test: &Test, facts: &Facts, history: &[Event]) -> Result<Results> {
    let mut problems = facts.problems.clone();
    let mut workloads = BTreeMap::new();
    for name in &test.workloads {
        let kind = Kind::by_name(name).with_context(|| format!("unknown workload {name}"))?;
        workloads.insert(name.clone(), check::workload(kind, history, check::BUDGET));
    }
    if test.watch {
        workloads.insert("watch".to_owned(), check::watch::check(&facts.watches, history, facts.healed_at));
    }
    if test.feed {
        workloads.insert("feed".to_owned(), check::feed::check(&facts.mirrored, facts.healed_at));
    }
    if test.bulk {
        workloads.insert("bulk".to_owned(), check::bulk::check(history));
    }
    if test.etcd {
        workloads.insert("etcd".to_owned(), check::etcd::check(&facts.watches, history));
    }
    let timestamps = check::all_timestamps(history);
    let nemeses = actions(history);
    problems.extend(never_happened(test, &nemeses, history));
    problems.extend(never_moved(test, history));
    problems.extend(never_woken(test, history));
    let uninterrupted = never_interrupted(&test.power_during, history);
    problems.extend(uninterrupted.iter().map(|activity| format!("power never failed during {activity:?}")));
    problems.extend(adoption::not_spanned(&test.nemeses, history));
    let client_ops = by_clients(history);
    problems.extend(never_served(&test.workloads, &client_ops, !test.redis && !test.aws && !test.s3));
    problems.extend(too_few_successes(history, test.min_successes));
    // A run that never reached healing ends with its history.
    let healed = if facts.healed_at > 0 { facts.healed_at } else { history.last().map_or(0, |event| event.time) };
    let unavailable_ms = unavailable(&client_ops, healed);
    let longest_unavailable_ms = longest_unavailable(&client_ops, healed);
    if is_fault_free(&test.nemeses) {
        problems.extend(disruptions(facts, history, &client_ops, &unavailable_ms, &longest_unavailable_ms));
    }
    problems.extend(damage_not_noticed(history).map(|file| format!("{UNNOTICED} {file} was damaged")));
    problems.extend(bad_disk::not_healed(history));
    problems.extend(never_harmed(&test.nemeses, history).iter().map(|harm| format!("{harm:?} never happened")));
    problems.extend(failures_not_noticed(history));
    problems.extend(not_replaced(history));
    problems.extend(moves_at_once(history));
    problems.extend(not_live(history));
    problems.extend(wrong_answers(history));
    if let Some(ownership) = &facts.ownership {
        problems.extend(ownership.problems.iter().map(|problem| format!("ownership: {problem}")));
    }
    let unexpected = facts.warnings.iter().filter(|(line, _)| !is_expected(line, &test.nemeses));
    problems.extend(unexpected.map(|(line, times)| format!("log, {times} times: {line}")));
    let after_recovery = facts.warnings_after_recovery.iter().filter(|(line, _)| !is_expected(line, &[]));
    problems.extend(after_recovery.map(|(line, times)| format!("log, {times} times after recovery: {line}")));
    let ended = facts.exits.iter().filter(|exit| !is_explained(exit, &test.nemeses));
    problems
        .extend(ended.map(|Exit { node, status, message }| format!("{UNEXPECTED_EXIT} {node}, {status}: {message}")));
    let handed_over = facts.ownership.as_ref().map(|found| found.handed_over.clone()).unwrap_or_default();
    let in_flight_at_cutover = in_flight_at_cutover(history, &handed_over);
    let crashes_in_phase = crashes_in_phase(history, test.nodes);
    if test.covers_moves {
        problems.extend(not_covered(&in_flight_at_cutover, &crashes_in_phase));
    }
    let mut valid = workloads.values().map(|verdict| verdict.valid).max().unwrap_or(Valid::Unknown);
    if !timestamps.is_empty() || !problems.is_empty() {
        valid = Valid::False;
    }
    let ok: Vec<_> = operations(history).into_iter().filter(|op| op.ok().is_some()).collect();
    let mut latencies: Vec<u64> = ok.iter().filter_map(|op| Some((op.end?.time - op.invoke.time) / 1_000)).collect();
    latencies.sort_unstable();
    let at = |part: usize| latencies.get((latencies.len().saturating_sub(1)) * part / 1000).copied().unwrap_or(0);
    let (crashed_at, not_come_to) = crashes_at_steps(history);
    let of_all: usize = test.nemeses.iter().filter(|fault| fault.crashes_at_points()).map(|f| points(*f).len()).sum();
    Ok(Results {
        valid,
        workloads,
        timestamps,
        problems,
        nemeses,
        network: facts.network.clone(),
        acknowledged: ok.len() as u64,
        latency_us: [at(500), at(990), at(1000)],
        unavailable_ms,
        longest_unavailable_ms,
        in_flight_at_cutover,
        recovery_ms: [facts.ready_after_ms, facts.quiescent_after_ms],
        interventions: facts.interventions,
        comparisons: facts.comparisons,
        warnings: facts.warnings.clone(),
        maps_seen: facts.maps_seen,
        maps_skipped: facts.maps_skipped,
        owners_seen: facts.owners_seen,
        crashes_in_phase,
        steps_covered: [crashed_at.len() as u64, of_all as u64],
        crashed_at,
        not_come_to,
        planner: planner_work(history),
        ownership: facts.ownership.clone(),
    })
}

/// Counts the outcomes of each nemesis.
pub fn actions(history: &[Event]) -> BTreeMap<String, Actions> {
    let mut all: BTreeMap<String, Actions> = BTreeMap::new();
    for event in history.iter().filter(|event| matches!(event.process, Process::Nemesis(_))) {
        let Some(name) = event.f.strip_prefix("start-") else { continue };
        let actions = all.entry(name.to_owned()).or_default();
        match serde_json::from_value(event.value["outcome"].clone()) {
            Ok(Outcome::Installed) => actions.installed += 1,
            Ok(Outcome::Skipped) => actions.skipped += 1,
            Ok(Outcome::Unclear) => actions.unclear += 1,
            Err(_) => {}
        }
    }
    all
}

/// Returns the corrupted files that no node reported.
fn damage_not_noticed(history: &[Event]) -> impl Iterator<Item = &str> {
    let damage = history.iter().filter(|event| matches!(&event.f[..], "start-damage" | "start-bad-disk"));
    let damage = damage.map(|event| &event.value["what"]);
    let unsuccessful = damage.filter(|what| what["noticed"].is_null() && what["needed"] != false);
    unsuccessful.filter_map(|what| what["file"].as_str())
}

/// Reports nodes that lost their disk and could not be replaced.
fn not_replaced(history: &[Event]) -> impl Iterator<Item = String> {
    let lost = history.iter().map(|event| &event.value["what"]);
    lost.filter_map(|what| Some(format!("node {} was not replaced: {}", what["node"], what[NOT_REPLACED].as_str()?)))
}

/// Reports moves that started during another move of the same range.
fn moves_at_once(history: &[Event]) -> impl Iterator<Item = String> {
    let moves = history.iter().map(|event| &event.value["what"]).filter(|what| what[SECOND] == BOTH);
    moves.map(|what| format!("{TWO_MOVES} {} was moving", what["job"]))
}

/// Reports the violations that probes found.
fn wrong_answers(history: &[Event]) -> impl Iterator<Item = String> {
    let client_ops = history.iter().map(|event| &event.value["what"]);
    client_ops.filter_map(|what| Some(format!("{WRONG_RESPONSE} to {}: {}", what["probe"], what[WRONG].as_str()?)))
}

/// Reports failed writes and syncs that a node silently ignored.
fn failures_not_noticed(history: &[Event]) -> impl Iterator<Item = String> {
    let failing = history.iter().filter(|event| matches!(&event.f[..], "start-write-error" | "start-sync-error"));
    let calls = failing.filter_map(|event| event.value["what"]["calls"].as_array()).flatten();
    let unsuccessful =
        calls.filter(|call| call["needed"] == true && call["noticed"].is_null() && call["ended"] == false);
    unsuccessful.map(|call| {
        let text = |name: &str| call[name].as_str().unwrap_or_default().to_owned();
        format!("node {} continued after a {} of {} failed", call["node"], text("call"), text("file"))
    })
}

/// Writes the derived files of a run: results, explanations, plots and timeline.
///
/// # Errors
/// If a file cannot be written.
pub fn write(dir: &Path, test: &Test, results: &Results, history: &[Event]) -> Result<()> {
    let save = |name: &str, text: &str| {
        let path = dir.join(name);
        std::fs::write(&path, text).with_context(|| path.display().to_string())
    };
    save("results.json", &serde_json::to_string_pretty(results)?)?;
    save("latency.svg", &plot::latency(history))?;
    save("rate.svg", &plot::rate(history))?;
    let findings = results.workloads.values().flat_map(|verdict| &verdict.findings).chain(&results.timestamps);
    save("timeline.html", &timeline::page(&test.name(), history, &findings.collect::<Vec<_>>()))?;
    save("report.html", &timeline::report(test, results))?;
    save("explanations.txt", &explanations(results, history))
}

/// Renders each problem and anomaly as text, with the events involved.
pub fn explanations(results: &Results, history: &[Event]) -> String {
    let mut text = String::new();
    for problem in &results.problems {
        text.push_str(&format!("problem: {problem}\n\n"));
    }
    for (name, verdict) in &results.workloads {
        if let Some(why) = &verdict.unknown {
            text.push_str(&format!("{name}: unknown, which fails the run: {why}\n\n"));
        }
    }
    let of_workloads =
        results.workloads.iter().flat_map(|(name, verdict)| verdict.findings.iter().map(move |f| (name, f)));
    let all = "all workloads".to_owned();
    for (name, finding) in of_workloads.chain(results.timestamps.iter().map(|finding| (&all, finding))) {
        text.push_str(&format!("{name}: {}\n{}\n", finding.name, finding.explanation));
        let known: BTreeMap<u64, &Event> = history.iter().map(|event| (event.index, event)).collect();
        for event in finding.events.iter().take(40).filter_map(|index| known.get(index)) {
            let line = crate::edn::line(event);
            text.push_str(&format!("    {}\n", line.chars().take(600).collect::<String>()));
        }
        text.push('\n');
    }
    if text.is_empty() {
        text.push_str("nothing was found\n");
    }
    text
}

/// Analyzes a saved run again and rewrites its reports.
///
/// # Errors
/// If `dir` does not hold a run.
pub fn analyze_saved(dir: &Path) -> Result<Results> {
    let read = |name: &str| {
        let path = dir.join(name);
        std::fs::read_to_string(&path).with_context(|| path.display().to_string())
    };
    let test: Test = serde_json::from_str(&read("test.json")?).context("test.json")?;
    let mut facts: Facts = serde_json::from_str(&read("facts.json")?).context("facts.json")?;
    let history = drover_checkers::history::load(&dir.join("history.jsonl"))?;
    if facts.ownership.is_some() {
        facts.take_logs(dir, &test, &history);
    }
    let results = analyze(&test, &facts, &history)?;
    write(dir, &test, &results, &history)?;
    Ok(results)
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::{ClientInfo, Completion, Recorder, Type};
    use serde_json::json;

    use super::*;
    use crate::nemesis::Fault;

    fn test(nemeses: Vec<Fault>) -> Test {
        Test { workloads: vec!["set".to_owned()], nemeses, nodes: 3, ..Test::default() }
    }

    fn recorder() -> Recorder {
        let recorder = Recorder::new();
        let who = |process| ClientInfo { process, workload: "set", node: None, in_keyspace: false };
        recorder.invoke(&who(0), "add", json!([0, 1]));
        recorder.end(&who(0), "add", Completion::ok(json!([0, 1])).at(7));
        // The final read uses its own process.
        recorder.invoke(&who(1), "read", json!([0, null]));
        recorder.end(&who(1), "read", Completion::ok(json!([0, [1]])));
        recorder
    }

    #[test]
    fn a_required_fault_that_never_happened_fails_the_run() {
        let recorder = recorder();
        let analyzed = |faults| analyze(&test(faults), &Facts::default(), &recorder.history()).unwrap();
        assert_eq!(analyzed(vec![]).valid, Valid::True);
        recorder.nemesis("start-kill", json!({"asked": true}));
        recorder.nemesis("start-kill", json!({"outcome": "skipped", "what": {}}));
        recorder.nemesis("start-kill", json!({"outcome": "unclear", "what": {}}));
        let results = analyzed(vec![Fault::Kill]);
        assert_eq!((results.valid, &results.problems[0][..]), (Valid::False, "kill never happened"));
        recorder.nemesis("start-kill", json!({"outcome": "installed", "what": {}}));
        let results = analyzed(vec![Fault::Kill]);
        assert_eq!(results.valid, Valid::True);
        assert_eq!(results.nemeses["kill"], Actions { installed: 1, skipped: 1, unclear: 1 });
    }

    #[test]
    fn a_workload_with_only_a_final_read_fails_the_run() {
        let mut history = recorder().history();
        history[1].kind = Type::Fail;
        history[3].value = json!([0, []]);
        let analyzed = analyze(&test(vec![]), &Facts::default(), &history).unwrap();
        assert_eq!((analyzed.valid, analyzed.workloads["set"].valid), (Valid::False, Valid::True));
        assert_eq!(analyzed.problems, ["set: no client write was acknowledged"]);
    }

    #[test]
    fn concurrent_moves_of_one_range_fail_the_run() {
        let recorder = recorder();
        let analyzed = || analyze(&test(vec![Fault::Move]), &Facts::default(), &recorder.history()).unwrap();
        for second in ["refused", "the first one was over"] {
            recorder.nemesis("start-move", json!({"outcome": "installed", "what": {"job": 3, SECOND: second}}));
        }
        assert_eq!(analyzed().valid, Valid::True);
        recorder.nemesis("start-move", json!({"outcome": "installed", "what": {"job": 4, SECOND: BOTH}}));
        assert_eq!(analyzed().problems, ["a second move started on a range that job 4 was moving"]);
    }

    #[test]
    fn a_node_that_cannot_be_replaced_fails_the_run() {
        let recorder = recorder();
        let analyzed = || analyze(&test(vec![Fault::Replace]), &Facts::default(), &recorder.history()).unwrap();
        recorder.nemesis("start-replace", json!({"outcome": "installed", "what": {"place": 1}}));
        assert_eq!(analyzed().valid, Valid::True);
        recorder.nemesis("start-replace", json!({"outcome": "unclear", "what": {"node": 2, NOT_REPLACED: "it stays"}}));
        assert_eq!(analyzed().problems, ["node 2 was not replaced: it stays"]);
    }

    #[test]
    fn a_probe_violation_fails_the_run() {
        let recorder = recorder();
        let analyzed = || analyze(&test(vec![Fault::Probe]), &Facts::default(), &recorder.history()).unwrap();
        recorder.nemesis("start-probe", json!({"outcome": "installed", "what": {"probe": "cursor"}}));
        assert_eq!(analyzed().valid, Valid::True);
        let what = json!({"probe": "cursor", WRONG: "it was taken"});
        recorder.nemesis("start-probe", json!({"outcome": "installed", "what": what}));
        assert_eq!(analyzed().problems, ["wrong response to \"cursor\": it was taken"]);
    }

    #[test]
    fn undetected_corruption_fails_the_run() {
        let recorder = recorder();
        let damage = |outcome: &str, noticed: Option<&str>| {
            let what = json!({"file": "7.sst", "noticed": noticed});
            recorder.nemesis("start-damage", json!({"outcome": outcome, "what": what}));
        };
        let analyzed = || analyze(&test(vec![Fault::Damage]), &Facts::default(), &recorder.history()).unwrap();
        damage("installed", Some("7.sst is damaged"));
        assert_eq!(analyzed().valid, Valid::True);
        let dead = json!({"file": "8.raftlog", "noticed": null, "needed": false});
        recorder.nemesis("start-damage", json!({"outcome": "skipped", "what": dead}));
        assert_eq!(analyzed().valid, Valid::True, "the node did not have to read those bytes");
        damage("unclear", None);
        assert_eq!(analyzed().problems, ["undetected corruption: 7.sst was damaged"]);
    }

    #[test]
    fn an_ignored_disk_failure_fails_the_run() {
        let analyzed = |noticed: Option<&str>, ended: bool, needed: bool| {
            let recorder = recorder();
            let call = json!({
                "node": 2, "call": "sync", "file": "a.raftlog", "noticed": noticed, "ended": ended, "needed": needed,
            });
            recorder.nemesis("start-sync-error", json!({"outcome": "installed", "what": {"calls": [call]}}));
            analyze(&test(vec![Fault::SyncError]), &Facts::default(), &recorder.history()).unwrap().problems
        };
        assert_eq!(analyzed(Some("os error 5"), true, true), [""; 0]);
        assert_eq!(analyzed(Some("the replica has stopped"), false, true), [""; 0]);
        assert_eq!(analyzed(None, false, false), [""; 0], "preallocation is only an optimization");
        assert_eq!(analyzed(None, true, true), [""; 0], "another fault may have killed it first");
        assert_eq!(analyzed(None, false, true), ["node 2 continued after a sync of a.raftlog failed"]);
    }

    #[test]
    fn recovery_problems_and_unexpected_warnings_fail_the_run() {
        let history = recorder().history();
        let logged = |line: &str| Facts { warnings: BTreeMap::from([(line.to_owned(), 1)]), ..Facts::default() };
        let ended = Exit { node: 1, status: "signal: 11 (SIGSEGV)".to_owned(), message: "hello".to_owned() };
        let table = [
            (Facts { problems: vec!["locks are left".to_owned()], ..Facts::default() }, Valid::False),
            (logged("ERROR drover: the disk is on fire"), Valid::False),
            (logged("ERROR drover: this server runs without safety guards"), Valid::True),
            (logged("WARN drover: peer cannot be used"), Valid::False),
            (logged("WARN drover: the machine was suspended"), Valid::False),
            (logged("thread panicked at peer cannot be used"), Valid::False),
            (
                Facts {
                    warnings_after_recovery: logged("WARN drover: peer cannot be used").warnings,
                    ..Facts::default()
                },
                Valid::False,
            ),
            (
                Facts { warnings_after_recovery: logged("WARN drover: the disk is full").warnings, ..Facts::default() },
                Valid::False,
            ),
            (Facts { exits: vec![ended], ..Facts::default() }, Valid::False),
        ];
        for (facts, valid) in table {
            assert_eq!(analyze(&test(vec![]), &facts, &history).unwrap().valid, valid, "{facts:?}");
        }
    }
}
