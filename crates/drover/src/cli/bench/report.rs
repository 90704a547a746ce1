use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::{Map, Value, json};

use super::target::Hit;
use super::txn::Execution;
use super::usage::Usage;
use super::{Args, ClientKind, Output, System};

/// Upper bound of the latency histograms, in microseconds.
const LONGEST_US: u64 = 120_000_000;
/// Significant decimal digits of the latency histograms.
const DIGITS: u8 = 3;

/// The type of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
}

impl Kind {
    const COUNT: usize = 9;
    const ALL: [Kind; Kind::COUNT] =
        [Kind::Put, Kind::Get, Kind::Cas, Kind::Rmw, Kind::TxnOne, Kind::TxnTwo, Kind::Bank, Kind::Insert, Kind::Scan];

    /// Whether the request is a transaction, which may take several attempts.
    pub fn is_transaction(self) -> bool {
        matches!(self, Kind::Rmw | Kind::TxnOne | Kind::TxnTwo | Kind::Bank)
    }

    fn name(self) -> &'static str {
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
        }
    }
}

/// One client's measurements.
#[derive(Debug)]
pub struct Sample {
    latencies_us: [Histogram<u64>; Kind::COUNT],
    /// Requests with a negative result, such as an absent key or a failed comparison.
    missed: u64,
    /// Total attempts of the transactions that committed.
    runs: u64,
    failed: u64,
    first_failure: Option<String>,
}

impl Sample {
    pub fn new() -> anyhow::Result<Self> {
        let one = Histogram::new_with_bounds(1, LONGEST_US, DIGITS)?;
        let latencies_us = std::array::from_fn(|_| one.clone());
        Ok(Self { latencies_us, missed: 0, runs: 0, failed: 0, first_failure: None })
    }

    /// Records one request. Failed requests are left out of the latencies.
    pub fn record(&mut self, kind: Kind, latency: Duration, result: anyhow::Result<Execution>) {
        match result {
            Ok(Execution { hit, runs }) => {
                let latency_us = u64::try_from(latency.as_micros()).unwrap_or(LONGEST_US);
                self.latencies_us[kind as usize].saturating_record(latency_us);
                self.missed += u64::from(hit == Hit::No);
                self.runs += if kind.is_transaction() { runs } else { 0 };
            }
            Err(error) => {
                self.failed += 1;
                self.first_failure.get_or_insert_with(|| format!("{error:#}"));
            }
        }
    }
}

/// The combined measurements of all clients.
#[derive(Debug)]
pub struct Report {
    total: Sample,
    measured: Duration,
    /// The usage of the nodes at the start and the end of the measurement.
    pub usage: Option<(Usage, Usage)>,
    pub failed: u64,
    pub first_failure: Option<String>,
}

impl Report {
    pub fn new(measured: Duration) -> anyhow::Result<Self> {
        Ok(Self { total: Sample::new()?, measured, usage: None, failed: 0, first_failure: None })
    }

    pub fn add(&mut self, sample: &Sample) -> anyhow::Result<()> {
        for (total, part) in self.total.latencies_us.iter_mut().zip(&sample.latencies_us) {
            total.add(part)?;
        }
        self.total.missed += sample.missed;
        self.total.runs += sample.runs;
        self.failed += sample.failed;
        if self.first_failure.is_none() {
            self.first_failure.clone_from(&sample.first_failure);
        }
        Ok(())
    }

    fn kinds(&self) -> impl Iterator<Item = (Kind, &Histogram<u64>)> {
        Kind::ALL.into_iter().zip(&self.total.latencies_us).filter(|(_, latencies)| !latencies.is_empty())
    }

    /// The fraction of transaction attempts that conflicted and were retried; `None` without transactions.
    fn abort_share(&self) -> Option<f64> {
        let completed: u64 = self.kinds().filter(|(kind, _)| kind.is_transaction()).map(|(_, hit)| hit.len()).sum();
        (self.total.runs > 0).then(|| 1.0 - completed as f64 / self.total.runs as f64)
    }

    fn completed(&self) -> u64 {
        self.total.latencies_us.iter().map(Histogram::len).sum()
    }

    /// The CPU time of all nodes per completed request.
    fn node_cpu_us(&self) -> Option<f64> {
        let (from, to) = self.usage.filter(|_| self.completed() > 0)?;
        Some((to.cpu_seconds - from.cpu_seconds) * 1e6 / self.completed() as f64)
    }

    fn per_second(&self, requests: u64) -> f64 {
        requests as f64 / self.measured.as_secs_f64()
    }

    pub fn print(&self, as_json: bool, args: &Args, output: &mut Output) -> std::io::Result<()> {
        if as_json {
            return output.json(&self.json(args));
        }
        let rows = self.kinds().map(|(kind, latencies)| {
            let ms = |quantile| format!("{:.2}", latencies.value_at_quantile(quantile) as f64 / 1_000.0);
            vec![
                kind.name().to_owned(),
                latencies.len().to_string(),
                format!("{:.0}", self.per_second(latencies.len())),
                ms(0.5),
                ms(0.99),
                ms(0.999),
                ms(1.0),
            ]
        });
        output.table(&["request", "count", "per second", "p50 ms", "p99 ms", "p99.9 ms", "max ms"], rows.collect())?;
        output.line(&format!("{} failed, {} with a negative result", self.failed, self.total.missed))?;
        if let Some(cpu_us) = self.node_cpu_us() {
            output.line(&format!("the nodes used {cpu_us:.1} µs of CPU per request"))?;
        }
        match self.abort_share() {
            Some(share) => output.line(&format!("{:.2} % of transaction attempts conflicted", share * 100.0)),
            None => Ok(()),
        }
    }

    fn json(&self, args: &Args) -> Value {
        let completed = self.completed();
        let kinds: Map<String, Value> = self
            .kinds()
            .map(|(kind, latencies)| {
                let us = |quantile| latencies.value_at_quantile(quantile);
                let figures = json!({
                    "count": latencies.len(),
                    "per_second": self.per_second(latencies.len()),
                    "mean_us": latencies.mean(),
                    "p50_us": us(0.5),
                    "p99_us": us(0.99),
                    "p999_us": us(0.999),
                    "max_us": us(1.0),
                });
                (kind.name().to_owned(), figures)
            })
            .collect();
        json!({
            "target": if args.target == System::Drover { "drover" } else { "etcd" },
            "client": name(&if args.target == System::Drover { args.client } else { ClientKind::Unary }),
            "mix": name(&args.mix),
            "distribution": name(&args.distribution.unwrap_or(args.mix.default_distribution())),
            "clients": args.clients,
            "keys": args.keys,
            "value_bytes": args.value_bytes,
            "seconds": args.seconds,
            "requests": completed,
            "per_second": self.per_second(completed),
            "failed": self.failed,
            "missed": self.total.missed,
            "abort_share": self.abort_share(),
            "node_cpu_us": self.node_cpu_us(),
            "node_bytes": self.usage.map(|(_, end)| end.resident_bytes as u64),
            "by_request": kinds,
        })
    }
}

/// A value as it is written on the command line.
fn name(value: &impl clap::ValueEnum) -> Option<String> {
    value.to_possible_value().map(|value| value.get_name().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_add_up_and_failures_have_no_latency() {
        let mut report = Report::new(Duration::from_secs(2)).unwrap();
        for (ms, hit) in [(1, Hit::Yes), (3, Hit::No)] {
            let mut sample = Sample::new().unwrap();
            sample.record(Kind::Get, Duration::from_millis(ms), Ok(Execution { hit, runs: 1 }));
            sample.record(Kind::Put, Duration::from_millis(900), Err(anyhow::anyhow!("broken {ms}")));
            report.add(&sample).unwrap();
        }
        let kinds: Vec<_> = report.kinds().map(|(kind, latencies)| (kind, latencies.len())).collect();
        assert_eq!(kinds, [(Kind::Get, 2)]);
        assert_eq!(report.per_second(2), 1.0);
        assert_eq!((report.failed, report.total.missed), (2, 1));
        assert_eq!(report.first_failure.as_deref(), Some("broken 1"));
        assert_eq!(report.abort_share(), None);
    }

    #[test]
    fn abort_share_is_conflicts_over_attempts() {
        let mut report = Report::new(Duration::from_secs(1)).unwrap();
        let mut sample = Sample::new().unwrap();
        for runs in [1, 1, 3] {
            sample.record(Kind::Bank, Duration::from_millis(1), Ok(Execution { hit: Hit::Yes, runs }));
        }
        report.add(&sample).unwrap();
        assert_eq!(report.abort_share(), Some(1.0 - 3.0 / 5.0));
    }

    #[test]
    fn latency_saturates_at_the_histogram_bound() {
        let mut sample = Sample::new().unwrap();
        sample.record(Kind::Put, Duration::MAX, Ok(Execution { hit: Hit::Yes, runs: 1 }));
        assert_eq!(sample.latencies_us[Kind::Put as usize].len(), 1);
    }
}
