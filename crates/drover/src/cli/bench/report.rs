use drover_bench::generator::Report;
use serde_json::{Map, Value, json};

use super::move_report::ms;
use super::usage::Usage;
use super::{Args, ClientKind, Output, System};

/// What the clients saw, and what it cost the nodes.
pub struct Measurement {
    pub report: Report,
    /// The usage of the nodes at the start and the end of the measurement.
    pub usage: Option<(Usage, Usage)>,
}

impl Measurement {
    /// The CPU time of all nodes per completed request.
    fn node_cpu_us(&self) -> Option<f64> {
        let (from, to) = self.usage.filter(|_| self.report.completed() > 0)?;
        Some((to.cpu_seconds - from.cpu_seconds) * 1e6 / self.report.completed() as f64)
    }

    pub fn print(&self, as_json: bool, args: &Args, output: &mut Output) -> std::io::Result<()> {
        if as_json {
            return output.json(&self.json(args));
        }
        let rows = self.report.kinds().map(|(kind, latencies)| {
            let at = |quantile| ms(latencies.value_at_quantile(quantile));
            let count = latencies.len().to_string();
            let per_second = self.report.per_second(latencies.len());
            vec![kind.name().to_owned(), count, format!("{per_second:.0}"), at(0.5), at(0.99), at(0.999), at(1.0)]
        });
        output.table(&["request", "count", "per second", "p50 ms", "p99 ms", "p99.9 ms", "max ms"], rows.collect())?;
        output.line(&format!("{} failed, {} with a negative result", self.report.failed, self.report.missed()))?;
        if let Some(cpu_us) = self.node_cpu_us() {
            output.line(&format!("the nodes used {cpu_us:.1} µs of CPU per request"))?;
        }
        match self.report.abort_share() {
            Some(share) => output.line(&format!("{:.2} % of transaction attempts conflicted", share * 100.0)),
            None => Ok(()),
        }
    }

    fn json(&self, args: &Args) -> Value {
        let completed = self.report.completed();
        let kinds = self.report.kinds().map(|(kind, latencies)| {
            let us = |quantile| latencies.value_at_quantile(quantile);
            let figures = json!({
                "count": latencies.len(),
                "per_second": self.report.per_second(latencies.len()),
                "mean_us": latencies.mean(),
                "p50_us": us(0.5),
                "p99_us": us(0.99),
                "p999_us": us(0.999),
                "max_us": us(1.0),
            });
            (kind.name().to_owned(), figures)
        });
        json!({
            "target": if args.target == System::Drover { "drover" } else { "etcd" },
            "client": name(&if args.target == System::Drover { args.client } else { ClientKind::Unary }),
            "mix": name(&args.mix),
            "distribution": name(&args.plan().distribution),
            "clients": args.clients,
            "keys": args.keys,
            "value_bytes": args.value_bytes,
            "seconds": args.seconds,
            "requests": completed,
            "per_second": self.report.per_second(completed),
            "failed": self.report.failed,
            "missed": self.report.missed(),
            "abort_share": self.report.abort_share(),
            "node_cpu_us": self.node_cpu_us(),
            "node_bytes": self.usage.map(|(_, end)| end.resident_bytes as u64),
            "by_request": Map::from_iter(kinds),
        })
    }
}

/// A value as it is written on the command line.
fn name(value: &impl clap::ValueEnum) -> Option<String> {
    value.to_possible_value().map(|value| value.get_name().to_owned())
}
