use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;

use super::txn::Execution;

/// Upper bound of the latency histograms, in microseconds.
const LONGEST_US: u64 = 120_000_000;
/// Significant decimal digits of the latency histograms.
const DIGITS: u8 = 3;

/// The type of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Put,
    Get,
    Cas,
    /// A transaction that reads and writes one key.
    Rmw,
    /// A transaction that reads and writes two keys of one group.
    TxnOne,
    /// A transaction that reads and writes two keys of two groups.
    TxnTwo,
    /// A transfer between two accounts.
    Bank,
    /// A put of a new key.
    Insert,
    Scan,
    Increment,
}

impl Kind {
    /// Whether the request is a transaction, which may take several attempts.
    pub(super) fn is_transaction(self) -> bool {
        matches!(self, Kind::Rmw | Kind::TxnOne | Kind::TxnTwo | Kind::Bank)
    }

    pub fn name(self) -> &'static str {
        match self {
            Kind::Put => "put",
            Kind::Get => "get",
            Kind::Cas => "cas",
            Kind::Rmw => "rmw",
            Kind::TxnOne => "txn-one-group",
            Kind::TxnTwo => "txn-two-groups",
            Kind::Bank => "bank",
            Kind::Insert => "insert",
            Kind::Scan => "scan",
            Kind::Increment => "increment",
        }
    }
}

/// The measurements of one client, or of all clients together.
#[derive(Debug, Default)]
pub struct Report {
    measured: Duration,
    latencies_us: BTreeMap<Kind, Histogram<u64>>,
    /// Requests with a negative result, such as an absent key or a failed comparison.
    missed: u64,
    /// Total attempts of the transactions that committed.
    runs: u64,
    pub failed: u64,
    pub first_failure: Option<String>,
}

impl Report {
    pub(super) fn new(measured: Duration) -> Self {
        Self { measured, ..Self::default() }
    }

    fn latencies_of(&mut self, kind: Kind) -> &mut Histogram<u64> {
        let empty = || Histogram::new_with_bounds(1, LONGEST_US, DIGITS).expect("these bounds are valid");
        self.latencies_us.entry(kind).or_insert_with(empty)
    }

    /// Records one request. Failed requests are left out of the latencies.
    pub(super) fn record(&mut self, kind: Kind, latency: Duration, result: anyhow::Result<Execution>) {
        match result {
            Ok(Execution { hit, runs }) => {
                let latency_us = u64::try_from(latency.as_micros()).unwrap_or(LONGEST_US);
                self.latencies_of(kind).saturating_record(latency_us);
                self.missed += u64::from(!hit);
                self.runs += if kind.is_transaction() { runs } else { 0 };
            }
            Err(error) => {
                self.failed += 1;
                self.first_failure.get_or_insert_with(|| format!("{error:#}"));
            }
        }
    }

    pub(super) fn add(&mut self, other: Report) {
        for (kind, latencies) in other.latencies_us {
            self.latencies_of(kind).add(latencies).expect("both have the same bounds");
        }
        self.missed += other.missed;
        self.runs += other.runs;
        self.failed += other.failed;
        self.first_failure = self.first_failure.take().or(other.first_failure);
    }

    /// The latencies of each type of request that completed, in microseconds.
    pub fn kinds(&self) -> impl Iterator<Item = (Kind, &Histogram<u64>)> {
        self.latencies_us.iter().map(|(kind, latencies)| (*kind, latencies))
    }

    /// The fraction of transaction attempts that conflicted and were retried; `None` without transactions.
    pub fn abort_share(&self) -> Option<f64> {
        let completed: u64 = self.kinds().filter(|(kind, _)| kind.is_transaction()).map(|(_, hit)| hit.len()).sum();
        (self.runs > 0).then(|| 1.0 - completed as f64 / self.runs as f64)
    }

    pub fn completed(&self) -> u64 {
        self.latencies_us.values().map(Histogram::len).sum()
    }

    /// The number of requests with a negative result.
    pub fn missed(&self) -> u64 {
        self.missed
    }

    pub fn per_second(&self, requests: u64) -> f64 {
        requests as f64 / self.measured.as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_add_up_and_failures_have_no_latency() {
        let mut report = Report::new(Duration::from_secs(2));
        for (ms, hit) in [(1, true), (3, false)] {
            let mut sample = Report::default();
            sample.record(Kind::Get, Duration::from_millis(ms), Ok(Execution { hit, runs: 1 }));
            sample.record(Kind::Put, Duration::from_millis(900), Err(anyhow::anyhow!("broken {ms}")));
            report.add(sample);
        }
        let kinds: Vec<_> = report.kinds().map(|(kind, latencies)| (kind, latencies.len())).collect();
        assert_eq!(kinds, [(Kind::Get, 2)]);
        assert_eq!(report.per_second(2), 1.0);
        assert_eq!((report.failed, report.missed), (2, 1));
        assert_eq!(report.first_failure.as_deref(), Some("broken 1"));
        assert_eq!(report.abort_share(), None);
    }

    #[test]
    fn abort_share_is_conflicts_over_attempts() {
        let mut report = Report::default();
        let mut sample = Report::default();
        for runs in [1, 1, 3] {
            sample.record(Kind::Bank, Duration::from_millis(1), Ok(Execution { hit: true, runs }));
        }
        report.add(sample);
        assert_eq!(report.abort_share(), Some(1.0 - 3.0 / 5.0));
    }

    #[test]
    fn latency_saturates_at_the_histogram_bound() {
        let mut sample = Report::default();
        sample.record(Kind::Put, Duration::MAX, Ok(Execution { hit: true, runs: 1 }));
        assert_eq!(sample.completed(), 1);
    }
}
