//! History checkers, which decide whether the clients' observations are possible. All are pure functions from events to
//! a [`Verdict`].

mod bank;
mod clear;
mod counter;
mod expiry;
mod isolation;
mod once;
mod pairs;
mod registers;
mod sets;
mod settle;
mod timestamps;
pub mod watch;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::event::{Event, Op, Type, operations};
use crate::workload::Kind;

/// Time limit for one check.
pub const BUDGET: Duration = Duration::from_secs(120);
/// Maximum number of findings that one check reports in full.
const MAX_FINDINGS: usize = 20;

/// The result of a check. Callers must treat `Unknown` as a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Valid {
    /// The history is possible.
    True,
    /// The checker gave up or had nothing to check.
    Unknown,
    /// The history is impossible.
    False,
}

/// An anomaly in a history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The kind of anomaly.
    pub name: String,
    /// A human-readable explanation.
    pub explanation: String,
    /// The indices of the events involved.
    pub events: Vec<u64>,
}

impl Finding {
    pub(crate) fn new(name: &str, explanation: impl Into<String>, events: Vec<u64>) -> Self {
        Self { name: name.to_owned(), explanation: explanation.into(), events }
    }
}

/// The result of checking one workload's history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The overall result.
    pub valid: Valid,
    /// The anomalies found.
    pub findings: Vec<Finding>,
    /// Operation counts by function and outcome.
    pub counts: BTreeMap<String, u64>,
    /// Why the check was inconclusive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unknown: Option<String>,
}

/// Checks the history of one workload.
pub fn workload(kind: Kind, events: &[Event], budget: Duration) -> Verdict {
    let own: Vec<Event> =
        events.iter().filter(|event| event.workload.as_deref() == Some(kind.name())).cloned().collect();
    let ops = operations(&own);
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for op in &ops {
        *counts.entry(format!("{} {}", op.invoke.f, op.kind().as_str())).or_default() += 1;
    }
    let mut outcome = match kind {
        Kind::Append | Kind::Wr => isolation::check(kind, &own, budget),
        Kind::Register | Kind::Delete | Kind::Stale => registers::check(&ops, budget),
        Kind::Bank => bank::check(&ops),
        Kind::Set => sets::check(&ops).into(),
        Kind::Counter => counter::check(&ops).into(),
        Kind::Monotonic => timestamps::lost(&ops).into(),
        Kind::LongFork => pairs::long_fork(&ops).into(),
        Kind::Predicate => pairs::predicate(&ops).into(),
        Kind::Expiry => expiry::check(&ops).into(),
        Kind::Settle => settle::check(&ops).into(),
        Kind::Clear => clear::check(&ops).into(),
        Kind::Once => once::check(&ops).into(),
    };
    outcome.findings.extend(timestamps::check(&ops));
    outcome.findings.extend(strange_values(&ops));
    if outcome.omitted > 0 {
        counts.insert("changes left out".to_owned(), outcome.omitted);
    }
    if !ops.iter().any(|op| op.ok().is_some()) {
        outcome.unknown.get_or_insert("no operation succeeded".to_owned());
    }
    outcome.verdict(counts)
}

/// Checks timestamps across all workloads.
pub fn all_timestamps(events: &[Event]) -> Vec<Finding> {
    let mut found = timestamps::check(&operations(events));
    shorten(&mut found);
    found
}

/// Truncates `findings` and appends a count of the omitted ones, by kind, to the last.
fn shorten(findings: &mut Vec<Finding>) {
    let more = findings.split_off(findings.len().min(MAX_FINDINGS));
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    more.iter().for_each(|finding| *counts.entry(&finding.name).or_default() += 1);
    if let Some(last) = findings.last_mut().filter(|_| !more.is_empty()) {
        let counts: Vec<String> = counts.iter().map(|(name, count)| format!("{count} {name}")).collect();
        last.explanation.push_str(&format!("\nnot shown: {} more ({})", more.len(), counts.join(", ")));
    }
}

#[derive(Debug, Default)]
struct Outcome {
    findings: Vec<Finding>,
    unknown: Option<String>,
    /// The number of changes left unchecked because too many outcomes were unknown.
    omitted: u64,
}

impl Outcome {
    fn verdict(mut self, counts: BTreeMap<String, u64>) -> Verdict {
        let valid = match (self.findings.is_empty(), &self.unknown) {
            (false, _) => Valid::False,
            (true, Some(_)) => Valid::Unknown,
            (true, None) => Valid::True,
        };
        shorten(&mut self.findings);
        Verdict { valid, findings: self.findings, counts, unknown: self.unknown }
    }
}

impl From<Vec<Finding>> for Outcome {
    fn from(findings: Vec<Finding>) -> Self {
        Outcome { findings, ..Outcome::default() }
    }
}

/// Values that no client wrote.
fn strange_values(ops: &[Op<'_>]) -> Vec<Finding> {
    let ends = ops.iter().filter_map(|op| op.end);
    let strange = ends.filter(|end| end.error.as_ref().is_some_and(|error| error.contains("STRANGE VALUE")));
    strange.map(|end| Finding::new("strange-value", end.error.clone().unwrap_or_default(), vec![end.index])).collect()
}

/// The indices of an operation's events.
fn indices(op: &Op<'_>) -> Vec<u64> {
    std::iter::once(op.invoke.index).chain(op.end.map(|end| end.index)).collect()
}

/// Whether an operation may have had an effect.
fn may_have_happened(op: &Op<'_>) -> bool {
    matches!(op.kind(), Type::Ok | Type::Info)
}

#[cfg(test)]
pub(crate) mod testing {
    use serde_json::Value;

    use crate::event::{ClientInfo, Completion, Event, Recorder, Type};

    /// Builds a history from (process, type, f, value, timestamp) tuples.
    pub fn history(workload: &'static str, lines: &[(u64, Type, &str, Value, u64)]) -> Vec<Event> {
        let recorder = Recorder::new();
        for (process, kind, f, value, ts) in lines {
            let who = ClientInfo { process: *process, workload, node: None, in_keyspace: false };
            match kind {
                Type::Invoke => recorder.invoke(&who, f, value.clone()),
                _ => {
                    let ended = Completion { kind: *kind, value: value.clone(), ts: None, error: None };
                    recorder.end(&who, f, ended.at(*ts));
                }
            }
        }
        recorder.history()
    }

    /// Builds a sequential history from (outcome, f, request, response, timestamp) tuples.
    pub fn sequence(workload: &'static str, ops: &[(Type, &str, Value, Value, u64)]) -> Vec<Event> {
        let lines: Vec<_> = ops
            .iter()
            .zip(0..)
            .flat_map(|((kind, f, request, got, ts), process)| {
                [(process, Type::Invoke, *f, request.clone(), 0), (process, *kind, *f, got.clone(), *ts)]
            })
            .collect();
        history(workload, &lines)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_history_without_successes_is_unknown() {
        let verdict = workload(Kind::Set, &[], BUDGET);
        assert_eq!(verdict.valid, Valid::Unknown);
        let refused = testing::sequence("set", &[(Type::Fail, "add", json!([0, 1]), json!([0, 1]), 0)]);
        assert_eq!(workload(Kind::Set, &refused, BUDGET).valid, Valid::Unknown);
    }

    #[test]
    fn the_last_finding_counts_the_omitted_ones() {
        for (count, expect) in [(0, None), (MAX_FINDINGS, None), (MAX_FINDINGS + 2, Some("not shown: 2 more (2 lost)"))]
        {
            let mut findings = vec![Finding::new("lost", "1 is gone", Vec::new()); count];
            shorten(&mut findings);
            assert_eq!(findings.len(), count.min(MAX_FINDINGS));
            let reported = findings.iter().filter_map(|finding| Some(finding.explanation.split_once('\n')?.1));
            assert_eq!(reported.collect::<Vec<_>>(), Vec::from_iter(expect));
        }
    }

    #[test]
    fn an_unwritten_value_is_reported() {
        let mut events = testing::sequence("bank", &[(Type::Fail, "read", json!(null), json!(null), 0)]);
        events[1].error = Some("INTERNAL: STRANGE VALUE b\"x\"".to_owned());
        assert_eq!(workload(Kind::Bank, &events, BUDGET).valid, Valid::False);
    }
}
