//! `drover bench watch`: the time from sending a put to receiving its event.

use std::time::{Duration, Instant};

use drover_bench::generator::Watchers;
use serde_json::json;

use super::usage::Usage;
use super::{ClientKind, Exit, Global, Output, System, target};

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Number of watchers, each on its own key
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    watchers: u32,
    /// Puts per second, spread over the watched keys
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// Length of the measurement
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    seconds: u32,
    /// The system behind --endpoints
    #[arg(long, value_enum, default_value_t = System::Drover)]
    target: System,
    /// Also report CPU time and memory, from the plaintext /metrics of these nodes
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT,...")]
    metrics: Vec<String>,
}

pub async fn run(global: &Global, args: Args, output: &mut Output) -> anyhow::Result<Exit> {
    let target = target::connect(global, args.target, ClientKind::Native, true).await?;
    let idle = Usage::read(&args.metrics).await?;
    let mut watchers = Watchers::open(target, args.watchers).await?;
    let before = Usage::read(&args.metrics).await?;
    let start = Instant::now();
    let puts = args.rate * args.seconds;
    let latencies_us = watchers.measure(args.rate, puts, global.timeout + Duration::from_secs(1)).await?;
    let per_second = f64::from(puts) / start.elapsed().as_secs_f64().max(f64::from(args.seconds));
    let after = Usage::read(&args.metrics).await?;

    let cpu_us = before.zip(after).map(|(from, to)| (to.cpu_seconds - from.cpu_seconds) * 1e6 / f64::from(puts));
    let added_bytes = idle.zip(after).map(|(from, to)| to.resident_bytes - from.resident_bytes);
    let [p50, p99, max] = [0.5, 0.99, 1.0].map(|quantile| latencies_us.value_at_quantile(quantile));
    if global.json {
        output.json(&json!({
            "watchers": args.watchers, "events": latencies_us.len(), "per_second": per_second,
            "p50_us": p50, "p99_us": p99, "max_us": max,
            "node_cpu_us": cpu_us, "added_node_bytes": added_bytes,
        }))?;
        return Ok(Exit::Done);
    }
    let mut row = vec![latencies_us.len().to_string(), format!("{per_second:.0}")];
    row.extend([p50, p99, max].map(|us| format!("{:.2}", us as f64 / 1_000.0)));
    output.table(&["events", "per second", "p50 ms", "p99 ms", "max ms"], vec![row])?;
    if let Some((cpu_us, bytes)) = cpu_us.zip(added_bytes) {
        let mib = bytes / f64::from(1 << 20);
        output.line(&format!(
            "the nodes used {cpu_us:.0} µs of CPU per put, and their memory changed by {mib:+.0} MiB"
        ))?;
    }
    Ok(Exit::Done)
}
