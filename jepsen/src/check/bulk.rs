//! Checks that each ingested file is in the store whole or not at all, as its call has reported.
//!
//! The run is inconclusive unless files were ingested and declined, a split was linked, and faults began during both.

use std::collections::BTreeMap;
use std::ops::Range;

use drover_checkers::Report;
use drover_checkers::history::Event;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Finding, Verdict, verdict};
use crate::nemesis::LINKED;

/// The name of an event with a [`Call`].
pub const CALL: &str = "ingestion";
/// The name of an event with a [`Read`].
pub const READ: &str = "ingestion-read";
/// The number of rows in each file.
pub const ROWS: usize = 72;

/// One ingestion. Times are in nanoseconds since the run began.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// The start of the file's keys. No other file has it.
    pub prefix: String,
    /// Whether the put of a key between its rows was acknowledged before the call.
    pub is_occupied: bool,
    /// When the call began.
    pub began: u64,
    /// When it returned.
    pub ended: u64,
    /// What it reported.
    pub outcome: Outcome,
}

/// How an ingestion ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The rows were written.
    Ingested,
    /// Nothing was changed, for this reason.
    Declined(String),
    /// A definite error, so nothing was changed.
    Failed(String),
    /// The rows may be written, also later.
    Unknown(String),
}

/// A scan of one file's keys. It ended at the time of its event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    /// See [`Call::prefix`].
    pub prefix: String,
    /// When the scan began, in nanoseconds since the run began.
    pub began: u64,
    /// How many of the file's rows it returned.
    pub rows: usize,
    /// The keys that had a wrong value, and the occupying key if that was missing.
    pub wrong: Vec<String>,
}

/// Checks the ingestions and the linked splits of a history.
pub fn check(history: &[Event]) -> Verdict {
    let reads = events::<Read>(history, READ);
    let mut findings = Vec::new();
    for (event, call) in events::<Call>(history, CALL) {
        // The earliest time at which the rows were known to exist.
        let mut present_at = (call.outcome == Outcome::Ingested).then_some(call.ended);
        for (read_event, read) in reads.iter().filter(|(_, read)| read.prefix == call.prefix) {
            if let Some(name) = anomaly(&call, read, present_at) {
                let what = format!("a file has {ROWS} rows; {call:?} and {read:?}");
                findings.push(Finding::new(name, what, vec![event.index, read_event.index]));
            }
            if read.rows > 0 {
                present_at = Some(read_event.time.min(present_at.unwrap_or(u64::MAX)));
            }
        }
    }
    let totals = coverage(history).into_iter().map(|(what, count)| (what.to_owned(), count as u64)).collect();
    verdict(Report { unknown: missing(history), ..findings.into() }, totals)
}

/// Says what the history lacks to be conclusive.
pub fn missing(history: &[Event]) -> Option<String> {
    coverage(history).into_iter().find(|(_, count)| *count == 0).map(|(what, _)| format!("the run had no {what}"))
}

fn anomaly(call: &Call, read: &Read, present_at: Option<u64>) -> Option<&'static str> {
    let is_refused = matches!(call.outcome, Outcome::Declined(_) | Outcome::Failed(_));
    match read.rows {
        _ if !read.wrong.is_empty() => Some("wrong-row"),
        0 => present_at.is_some_and(|time| time < read.began).then_some("lost-file"),
        _ if is_refused => Some("refused-file-appeared"),
        _ if call.is_occupied => Some("file-around-live-key"),
        ROWS => None,
        _ => Some("torn-file"),
    }
}

fn events<'a, T: DeserializeOwned>(history: &'a [Event], name: &str) -> Vec<(&'a Event, T)> {
    let named = history.iter().filter(|event| event.f == name);
    named.map(|event| (event, serde_json::from_value(event.value.clone()).expect("the loader wrote it"))).collect()
}

/// Counts what a conclusive run needs.
fn coverage(history: &[Event]) -> [(&'static str, usize); 5] {
    let calls: Vec<Call> = events::<Call>(history, CALL).into_iter().map(|(_, call)| call).collect();
    let ingestions: Vec<Range<u64>> = calls.iter().map(|call| call.began..call.ended).collect();
    let links = linked_splits(history);
    let faults_during = |spans: &[Range<u64>]| {
        let faults = history.iter().filter(|event| matches!(&event.f[..], "start-kill" | "start-partition"));
        let installed = faults.filter(|event| event.value["outcome"] == "installed");
        installed.filter(|event| spans.iter().any(|span| span.contains(&event.time))).count()
    };
    [
        ("ingested files", calls.iter().filter(|call| call.outcome == Outcome::Ingested).count()),
        ("declined files", calls.iter().filter(|call| matches!(call.outcome, Outcome::Declined(_))).count()),
        ("linked splits", links.len()),
        ("faults during an ingestion", faults_during(&ingestions)),
        ("faults during a linked split", faults_during(&links)),
    ]
}

/// Returns the time from the first poll of each linked split until its end.
fn linked_splits(history: &[Event]) -> Vec<Range<u64>> {
    let mut began = BTreeMap::new();
    let mut spans = Vec::new();
    for event in history {
        let what = &event.value["what"];
        if event.f == "move-phase" {
            began.entry(event.value["job"].as_u64()).or_insert(event.time);
        } else if event.f == "start-move" && what[LINKED] == true && what["ended"] == "done" {
            spans.extend(began.get(&what["job"].as_u64()).map(|began| *began..event.time));
        }
    }
    spans
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::Recorder;
    use serde_json::{Value, json};

    use super::*;
    use crate::check::Valid;

    /// Builds a history from each event's time, name and value.
    fn history(events: Vec<(u64, &str, Value)>) -> Vec<Event> {
        let recorder = Recorder::new();
        for (_, name, value) in &events {
            recorder.nemesis(name, value.clone());
        }
        recorder.history().into_iter().zip(events).map(|(event, (time, ..))| Event { time, ..event }).collect()
    }

    /// A call from time 10 to 20.
    fn call(prefix: &str, is_occupied: bool, outcome: Outcome) -> (u64, &'static str, Value) {
        (20, CALL, json!(Call { prefix: prefix.to_owned(), is_occupied, began: 10, ended: 20, outcome }))
    }

    fn read(began: u64, rows: usize, wrong: Vec<String>) -> (u64, &'static str, Value) {
        (began + 1, READ, json!(Read { prefix: "a".to_owned(), began, rows, wrong }))
    }

    fn findings(events: Vec<(u64, &str, Value)>) -> Vec<String> {
        check(&history(events)).findings.into_iter().map(|finding| finding.name).collect()
    }

    #[test]
    fn a_file_is_whole_or_absent_as_its_call_has_reported() {
        let declined = || Outcome::Declined("Moving".to_owned());
        let unknown = || Outcome::Unknown("TIMEOUT_INDEFINITE".to_owned());
        // The outcome, the rows that reads found during the call and twice after it, and the finding.
        let table = [
            (Outcome::Ingested, [0, ROWS, ROWS], None),
            (Outcome::Ingested, [ROWS - 1, ROWS, ROWS], Some("torn-file")),
            (Outcome::Ingested, [0, 0, ROWS], Some("lost-file")),
            (Outcome::Ingested, [0, ROWS, 0], Some("lost-file")),
            (declined(), [0, 0, 0], None),
            (declined(), [0, 0, ROWS], Some("refused-file-appeared")),
            (Outcome::Failed("TIMEOUT".to_owned()), [0, 0, 1], Some("refused-file-appeared")),
            (unknown(), [0, 0, 0], None),
            (unknown(), [0, 0, ROWS], None),
            (unknown(), [0, 0, 1], Some("torn-file")),
            (unknown(), [ROWS, ROWS, 0], Some("lost-file")),
        ];
        for (outcome, rows, expect) in table {
            let mut events = vec![call("a", false, outcome.clone())];
            events.extend([15, 30, 40].into_iter().zip(rows).map(|(began, rows)| read(began, rows, Vec::new())));
            assert_eq!(findings(events), Vec::from_iter(expect), "{outcome:?} {rows:?}");
        }
    }

    #[test]
    fn a_file_changes_no_value_and_surrounds_no_live_key() {
        let wrong = read(30, ROWS, vec!["a000".to_owned()]);
        assert_eq!(findings(vec![call("a", false, Outcome::Ingested), wrong]), ["wrong-row"]);
        let whole = read(30, ROWS, Vec::new());
        assert_eq!(findings(vec![call("a", true, Outcome::Ingested), whole]), ["file-around-live-key"]);
    }

    #[test]
    fn a_run_needs_ingestions_and_a_link_that_met_faults() {
        let installed = json!({"outcome": "installed"});
        let moved = |linked: bool| (50, "start-move", json!({"what": {"job": 7, "ended": "done", LINKED: linked}}));
        let all = vec![
            (15, "start-kill", installed.clone()),
            call("a", false, Outcome::Ingested),
            call("b", true, Outcome::Declined("Occupied".to_owned())),
            (30, "move-phase", json!({"job": 7})),
            (40, "start-partition", installed),
            moved(true),
        ];
        assert_eq!(check(&history(all.clone())).valid, Valid::True);
        for left_out in 0..all.len() {
            let mut events = all.clone();
            events.remove(left_out);
            assert_eq!(check(&history(events)).valid, Valid::Unknown, "without {:?}", all[left_out]);
        }
        let copied = [&all[..5], &[moved(false)]].concat();
        assert_eq!(missing(&history(copied)).unwrap(), "the run had no linked splits");
    }
}
