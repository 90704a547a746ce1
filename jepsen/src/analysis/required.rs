//! Checks that every requested fault, target and probe was exercised.

use std::collections::{BTreeMap, BTreeSet};

use drover_checkers::history::{Event, Type};

use super::Actions;
use crate::nemesis::{AUDIT, Fault, Work};
use crate::run::Test;
use crate::workload::{BUCKET, CHUNKS, Kind};

/// Until this many large objects are written, a route of chunks may well be empty.
const OBJECTS_BEFORE_MOVES: usize = 10;
/// A group that has served nothing for this long is idle.
const IDLE_NS: u64 = 10_000_000_000;
const MIN_WAKES: usize = 10;

/// Reports the requested faults, targets and probes that never happened.
pub(super) fn never_happened(test: &Test, nemeses: &BTreeMap<String, Actions>, history: &[Event]) -> Vec<String> {
    let unsuccessful = |fault: &&Fault| nemeses.get(fault.name()).is_none_or(|actions| actions.installed == 0);
    let faults = test.nemeses.iter().filter(unsuccessful).map(|fault| format!("{} never happened", fault.name()));
    let targets = without_action("target", &test.targets, history);
    let probes = without_action("probe", &test.probes, history);
    faults.chain(targets).chain(probes).chain(never_shrunk(history)).chain(never_planned(test, history)).collect()
}

/// Reports a run with moves and large S3 objects that did not move both objects and chunks.
pub(crate) fn never_moved(test: &Test, history: &[Event]) -> Option<String> {
    let workload = Kind::Overwrite.name();
    if !test.nemeses.contains(&Fault::Move) || !test.workloads.iter().any(|name| name == workload) {
        return None;
    }
    let mut written = 0;
    let later = history.iter().skip_while(|event| {
        written +=
            usize::from(event.kind == Type::Ok && event.f == "write" && event.workload.as_deref() == Some(workload));
        written < OBJECTS_BEFORE_MOVES
    });
    let moves = later.filter(|event| event.f == "start-move" && event.value["outcome"] == "installed");
    let starts: Vec<_> = moves.filter_map(|event| event.value["what"]["start"].as_str()).collect();
    let rows = [("objects", BUCKET.to_owned()), ("chunks", CHUNKS.escape_ascii().to_string())];
    let (name, _) = rows.iter().find(|(_, prefix)| !starts.iter().any(|start| start.contains(prefix)))?;
    Some(format!("no range of {name} moved"))
}

/// Reports a run of `sparse` in which too few idle groups served a request during a fault.
pub(crate) fn never_woken(test: &Test, history: &[Event]) -> Option<String> {
    let workload = Kind::Sparse.name();
    if test.nemeses.is_empty() || !test.workloads.iter().any(|name| name == workload) {
        return None;
    }
    let mut faults = BTreeSet::new();
    let mut last_served = BTreeMap::new();
    let mut woken = 0;
    for event in history {
        if event.value["outcome"] == "installed" {
            faults.insert(event.value["number"].as_u64());
        } else if event.f.starts_with("stop-") {
            faults.remove(&event.value["number"].as_u64());
        } else if event.kind == Type::Ok && event.workload.as_deref() == Some(workload) {
            let before = last_served.insert(event.value["key"].as_str(), event.time);
            woken += usize::from(!faults.is_empty() && before.is_some_and(|time| time + IDLE_NS <= event.time));
        }
    }
    (woken < MIN_WAKES)
        .then(|| format!("idle groups woke {woken} times during faults, but a valid run needs {MIN_WAKES}"))
}

/// Counts the planner's work.
pub(super) fn planner_work(history: &[Event]) -> BTreeMap<Work, u64> {
    let mut counts = BTreeMap::new();
    for event in history.iter().filter(|event| event.f == AUDIT) {
        if let Ok(work) = serde_json::from_value(event.value["work"].clone()) {
            *counts.entry(work).or_default() += 1;
        }
    }
    counts
}

/// Reports the kinds of work that the planner should have done and did not.
fn never_planned(test: &Test, history: &[Event]) -> Option<String> {
    let done = planner_work(history);
    let missing: Vec<_> =
        Work::ON_NODES.iter().chain(Work::on_ranges(test.gather)).filter(|work| !done.contains_key(work)).collect();
    (test.nemeses.contains(&Fault::Planner) && !missing.is_empty())
        .then(|| format!("the audit log lacks this work of the planner: {missing:?}"))
}

/// Reports a run that added replicas but never removed one.
fn never_shrunk(history: &[Event]) -> Option<String> {
    let installed =
        history.iter().filter(|event| event.f == "start-membership" && event.value["outcome"] == "installed");
    let went: Vec<bool> = installed.map(|event| event.value["what"]["goes"].is_u64()).collect();
    (!went.is_empty() && !went.contains(&true)).then(|| "replicas were added, but none was removed".to_owned())
}

/// Reports the `names` that no installed action recorded in `field`, unless no action records that field.
pub(crate) fn without_action(field: &str, names: &[String], history: &[Event]) -> Vec<String> {
    let installed = history.iter().filter(|event| event.value["outcome"] == "installed");
    let noted: BTreeSet<&str> = installed.filter_map(|event| event.value["what"][field].as_str()).collect();
    let left = names.iter().filter(|name| !noted.is_empty() && !noted.contains(name.as_str()));
    left.map(|name| format!("no action was installed for the {field} {name}")).collect()
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::{ClientInfo, Completion, Recorder};
    use serde_json::json;

    use super::*;
    use crate::analysis::actions;

    #[test]
    fn objects_and_chunks_must_both_move_after_they_are_written() {
        let test = Test { workloads: vec!["overwrite".into()], nemeses: vec![Fault::Move], ..Test::default() };
        let recorder = Recorder::new();
        let chunks = r"s3\x00\x00dU";
        let moved = |outcome: &str, start: &str| {
            recorder.nemesis("start-move", json!({"outcome": outcome, "what": {"start": start}}));
            never_moved(&test, &recorder.history())
        };
        assert_eq!(moved("installed", chunks).unwrap(), "no range of objects moved");
        for _ in 0..OBJECTS_BEFORE_MOVES {
            recorder.end(&ClientInfo::new(0, "overwrite"), "write", Completion::ok(json!({})));
        }
        assert_eq!(moved("installed", "s3objects/k").unwrap(), "no range of chunks moved");
        assert!(moved("unclear", chunks).is_some());
        assert_eq!(moved("installed", chunks), None);
    }

    #[test]
    fn the_planner_must_do_every_kind_of_work() {
        for gather in [false, true] {
            let test = Test { nemeses: vec![Fault::Planner], gather, ..Test::default() };
            let recorder = Recorder::new();
            for work in Work::ON_NODES.iter().chain(Work::on_ranges(gather)) {
                assert!(never_planned(&test, &recorder.history()).unwrap().contains(&format!("[{work:?}")));
                recorder.nemesis(AUDIT, json!({"work": work}));
            }
            assert_eq!(never_planned(&test, &recorder.history()), None);
        }
    }

    #[test]
    fn targets_probes_and_replica_removals_must_happen() {
        const LEADER: &str = "no action was installed for the target leader";
        const CURSOR: &str = "no action was installed for the probe cursor";
        const GROWN: &str = "replicas were added, but none was removed";
        let target = |outcome, name: &str| (outcome, json!({"target": name}));
        let probe = |outcome, name: &str| (outcome, json!({"probe": name}));
        let no_node = || ("skipped", json!({"why": "no such node"}));
        let members = |outcome, what: &str| (outcome, json!({what: 4}));
        // The fault, its outcomes, the expected problem.
        let table = [
            (Fault::Kill, vec![target("installed", "source"), target("installed", "leader")], None),
            (Fault::Kill, vec![target("installed", "source"), no_node()], Some(LEADER)),
            (Fault::Kill, vec![target("installed", "source"), target("unclear", "leader")], Some(LEADER)),
            // This fault does not record its target.
            (Fault::Replace, vec![("installed", json!({"place": 3}))], None),
            (Fault::Probe, vec![probe("installed", "forgotten"), probe("unclear", "cursor")], Some(CURSOR)),
            (Fault::Probe, vec![probe("installed", "forgotten"), probe("installed", "cursor")], None),
            (Fault::Membership, vec![members("installed", "comes"), members("unclear", "goes")], Some(GROWN)),
            (Fault::Membership, vec![members("installed", "comes"), members("installed", "goes")], None),
        ];
        for (fault, outcomes, expect) in table {
            let recorder = Recorder::new();
            for (outcome, what) in &outcomes {
                recorder.nemesis(&format!("start-{}", fault.name()), json!({"asked": true}));
                recorder.nemesis(&format!("start-{}", fault.name()), json!({"outcome": outcome, "what": what}));
            }
            let texts = |names: [&str; 2]| names.map(str::to_owned).to_vec();
            let targets = texts(["leader", "source"]);
            let probes = texts(["cursor", "forgotten"]);
            let test = Test { nemeses: vec![fault], targets, probes, ..Test::default() };
            let history = recorder.history();
            let found = never_happened(&test, &actions(&history), &history);
            assert_eq!(found, Vec::from_iter(expect), "{} {outcomes:?}", fault.name());
        }
    }
}
