//! `drover bench watch`: the time from sending a put to receiving its event.
//!
//! The loop is open: puts start at a fixed rate, whatever their latency. Each value holds the time at which it was sent.

use std::time::Duration;

use anyhow::{Context, bail};
use bytes::{Buf, Bytes};
use drover_client::{Interval, WatchBatch};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use hdrhistogram::Histogram;
use serde_json::json;
use tokio::time::Instant;

use super::target::Target;
use super::usage::Usage;
use super::{ClientKind, Exit, Global, Output, PREFILL_PARALLEL, System};

const VALUE_BYTES: usize = 256;
const MAX_PUTS_IN_FLIGHT: usize = 4_096;

/// The values of the events in each response.
pub type Values = BoxStream<'static, anyhow::Result<Vec<Bytes>>>;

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
    let target = Target::connect(global, args.target, ClientKind::Native, true).await?;
    let idle = Usage::read(&args.metrics).await?;
    let mut values = stream::select_all(watch(&target, args.watchers, global.endpoints.len()).await?);
    let before = Usage::read(&args.metrics).await?;
    let (start, puts) = (Instant::now(), args.rate * args.seconds);
    let mut latencies_us = Histogram::<u64>::new(3)?;
    let receive = async {
        while latencies_us.len() < u64::from(puts) {
            let next = tokio::time::timeout(global.timeout + Duration::from_secs(1), values.try_next()).await;
            for mut value in next.context("an event did not arrive in time")??.context("a watch ended")? {
                latencies_us.record(micros_since(start).saturating_sub(value.try_get_u64()?))?;
            }
        }
        anyhow::Ok(())
    };
    tokio::try_join!(send(&target, &args, start), receive)?;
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

fn key(number: u32) -> Bytes {
    Bytes::from(format!("bench-watch/{number:07}"))
}

fn micros_since(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX)
}

async fn watch(target: &Target, watchers: u32, endpoints: usize) -> anyhow::Result<Vec<Values>> {
    match target {
        Target::Drover(client) => {
            let values = |batch: WatchBatch| batch.events.into_iter().filter_map(|e| Some(e.version?.value)).collect();
            let watches = stream::iter(0..watchers).map(|number| client.watch(Interval::point(key(number))));
            let watches: Vec<_> = watches.buffer_unordered(PREFILL_PARALLEL as usize).try_collect().await?;
            Ok(watches.into_iter().map(|watch| watch.into_stream().map_ok(values).err_into().boxed()).collect())
        }
        Target::Etcd(etcd) => {
            let mut streams = Vec::new();
            for node in 0..endpoints.min(watchers as usize) {
                streams.push(etcd.watch(node, (0..watchers).skip(node).step_by(endpoints).map(key).collect()).await?);
            }
            Ok(streams)
        }
        Target::Unary(_) => bail!("watches need the native client"),
    }
}

async fn send(target: &Target, args: &Args, start: Instant) -> anyhow::Result<()> {
    let due = stream::iter(0..args.rate * args.seconds).then(|number| async move {
        tokio::time::sleep_until(start + Duration::from_secs(number.into()) / args.rate).await;
        anyhow::Ok(number)
    });
    let put = |number: u32| async move {
        let mut value = micros_since(start).to_be_bytes().to_vec();
        value.resize(VALUE_BYTES, 0);
        target.put(number as usize, key(number % args.watchers), value.into()).await.map(drop)
    };
    due.try_for_each_concurrent(MAX_PUTS_IN_FLIGHT, put).await
}
