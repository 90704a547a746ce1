//! History checkers, which decide whether the clients' observations are possible. All are pure functions from events to
//! a [`Verdict`].
//!
//! [`workload`] selects one workload's events and runs its checker. Those for registers, transactions, the bank and
//! timestamps are in `drover-checkers`; the files here check what only this suite runs. Every workload is also checked
//! for timestamp order and malformed values. A history without a successful operation is never valid.

pub mod bulk;
mod clear;
mod counter;
pub mod etcd;
mod expiry;
pub mod feed;
mod fifo;
mod index;
mod monotonic;
pub(crate) mod objects;
mod once;
mod pairs;
mod queue;
mod sets;
mod settle;
mod stream;
mod tally;
pub mod watch;

use std::collections::BTreeMap;
use std::time::Duration;

pub use drover_checkers::Finding;
use drover_checkers::history::{Event, Op, indices, may_have_happened, operations};
use drover_checkers::isolation::{self, Datatype};
use drover_checkers::{Report, bank, register, timestamps};
use drover_workloads::UNEXPECTED_VALUE;
use serde::{Deserialize, Serialize};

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
    let mut report = match kind {
        Kind::Append => isolation::check(Datatype::List, &own, budget),
        Kind::Wr => isolation::check(Datatype::Register, &own, budget),
        Kind::Register | Kind::Delete | Kind::Stale | Kind::Sparse | Kind::Large => register::check(&own, budget),
        Kind::Bank => bank::check(&own),
        Kind::Set => sets::check(&ops).into(),
        Kind::Counter => counter::check(&ops).into(),
        Kind::Monotonic => monotonic::lost(&ops).into(),
        Kind::LongFork => pairs::long_fork(&ops).into(),
        Kind::Predicate => pairs::predicate(&ops).into(),
        Kind::Expiry => expiry::check(&ops).into(),
        Kind::Settle => settle::check(&ops).into(),
        Kind::Clear => clear::check(&ops).into(),
        Kind::Once => once::check(&ops).into(),
        Kind::Tally => tally::check(&ops).into(),
        Kind::Queue => queue::check(&ops).into(),
        Kind::Stream => stream::check(&ops),
        Kind::Index => index::check(&ops),
        Kind::Fifo => fifo::check(&ops).into(),
        Kind::Swap | Kind::Create | Kind::Overwrite => objects::check(kind, &own, budget),
        // `etcd::check` checks it, together with the watch events.
        Kind::Lease => Report::default(),
    };
    report.findings.extend(timestamps::check(&own).findings);
    report.findings.extend(unexpected_values(&ops));
    if report.omitted > 0 {
        counts.insert("changes left out".to_owned(), report.omitted);
    }
    if !ops.iter().any(|op| op.ok().is_some()) {
        report.unknown.get_or_insert("no operation succeeded".to_owned());
    }
    verdict(report, counts)
}

/// Checks timestamps across all workloads.
pub fn all_timestamps(events: &[Event]) -> Vec<Finding> {
    let mut found = timestamps::check(events).findings;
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

fn verdict(Report { mut findings, unknown, .. }: Report, counts: BTreeMap<String, u64>) -> Verdict {
    let valid = match (findings.is_empty(), &unknown) {
        (false, _) => Valid::False,
        (true, Some(_)) => Valid::Unknown,
        (true, None) => Valid::True,
    };
    shorten(&mut findings);
    Verdict { valid, findings, counts, unknown }
}

/// Values that no client wrote.
fn unexpected_values(ops: &[Op<'_>]) -> Vec<Finding> {
    let ends = ops.iter().filter_map(|op| op.end);
    let unexpected = ends.filter(|end| end.error.as_ref().is_some_and(|error| error.contains(UNEXPECTED_VALUE)));
    unexpected
        .map(|end| Finding::new("unexpected-value", end.error.clone().unwrap_or_default(), vec![end.index]))
        .collect()
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::Type;
    use drover_checkers::testing;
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
        events[1].error = Some("INTERNAL: UNEXPECTED VALUE b\"x\"".to_owned());
        assert_eq!(workload(Kind::Bank, &events, BUDGET).valid, Valid::False);
    }
}
