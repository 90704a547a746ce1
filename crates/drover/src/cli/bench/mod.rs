//! `drover bench`: a closed-loop benchmark for Drover or etcd. `drover bench move` measures clients of a moving range.
//!
//! Each client picks a key and sends its next request when the previous one returns. Both systems get the same
//! setup: one connection per endpoint, the same prefilled keys, the same loop and linearizable reads. Latency is
//! measured around each call. Because the loop is closed, the latencies apply only to the throughput that the run
//! reached.

mod cas;
mod channels;
mod etcd;
mod keys;
mod mix;
mod move_report;
mod moves;
mod report;
mod target;
mod txn;
mod unary;
mod usage;
mod watch;
mod workload;

use std::time::Duration;

use bytes::Bytes;
use clap::ValueEnum;
use indicatif::ProgressBar;
use rand::rngs::StdRng;
use rand::{Rng, RngCore, SeedableRng};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::exit::{Exit, UsageError};
use super::notation::parse_duration;
use super::output::Output;
use super::{Global, notice};
use keys::{Distribution, key};
use mix::Mix;
use report::{Report, Sample};
use target::Target;
use usage::Usage;
use workload::Workload;

/// Concurrent requests during the prefill.
const PREFILL_PARALLEL: u64 = 256;

/// Which system is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum System {
    Drover,
    Etcd,
}

/// How requests reach Drover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ClientKind {
    /// The Rust client, which multiplexes its calls and sends them to the leader.
    Native,
    /// A generated gRPC stub: one call per request, spread over the endpoints, without idempotency keys or TLS.
    Unary,
}

/// Whether Drover's writes carry idempotency keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Keyed {
    On,
    Off,
}

/// Benchmarks other than the default client loop.
#[derive(Debug, Clone, clap::Subcommand)]
enum Benchmark {
    /// Measure client latencies while a range moves back and forth
    Move(moves::Args),
    /// Measure the time from a put to its watch event
    Watch(watch::Args),
}

#[derive(Debug, Clone, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Args {
    #[command(subcommand)]
    what: Option<Benchmark>,
    /// Number of clients, each with one request in flight
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..))]
    clients: u32,
    /// Number of keys
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// How keys are picked [default: zipfian for the YCSB mixes, latest for ycsb-d, otherwise uniform]
    #[arg(long, value_enum)]
    distribution: Option<Distribution>,
    /// Number of accounts for --mix bank, spread evenly over the keys
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(2..))]
    accounts: u64,
    /// Size of each value
    #[arg(long, default_value_t = 256)]
    value_bytes: usize,
    /// Workload to run
    #[arg(long, value_enum, default_value_t = Mix::Half)]
    mix: Mix,
    /// Length of the measurement
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// How long the clients run before the measurement starts
    #[arg(long, default_value = "2s", value_parser = parse_duration, value_name = "DURATION")]
    warm_up: Duration,
    /// The system behind --endpoints
    #[arg(long, value_enum, default_value_t = System::Drover)]
    target: System,
    /// How requests reach Drover; etcd always gets unary calls
    #[arg(long, value_enum, default_value_t = ClientKind::Native)]
    client: ClientKind,
    /// Also report CPU time per request, from the plaintext /metrics of these nodes
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT,...")]
    metrics: Vec<String>,
    /// Whether native writes carry idempotency keys; if off, a write with an unknown outcome is not retried
    #[arg(long, value_enum, default_value_t = Keyed::On)]
    idempotency_keys: Keyed,
    /// Skip the prefill because the keys already exist
    #[arg(long)]
    no_prefill: bool,
    /// Random seed for picking keys
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

pub async fn run(global: &Global, mut args: Args, output: &mut Output) -> anyhow::Result<Exit> {
    match args.what.take() {
        Some(Benchmark::Move(args)) => return moves::run(global, args, output).await,
        Some(Benchmark::Watch(args)) => return watch::run(global, args, output).await,
        None => {}
    }
    let is_native = args.target == System::Drover && args.client == ClientKind::Native;
    if args.mix.has_two_keys() && !(is_native && matches!(args.distribution, None | Some(Distribution::Uniform))) {
        let message = "this mix needs --target drover, --client native and uniform keys; nothing was sent";
        return Err(UsageError(message.to_owned()).into());
    }
    // Report a wrong address before the prefill.
    Usage::read(&args.metrics).await?;
    let target = Target::connect(global, args.target, args.client, args.idempotency_keys == Keyed::On).await?;
    if !args.no_prefill {
        prefill(&target, &args).await?;
    }
    let work = Workload::prepare(target, &args).await?;
    let report = measure(&work, &args).await?;
    work.audit().await?;
    report.print(global.json, &args, output)?;
    if let Some(first) = &report.first_failure {
        notice(&format!("{} requests failed; the first: {first}", report.failed));
        return Ok(Exit::No);
    }
    Ok(Exit::Done)
}

fn random_value(random: &mut StdRng, bytes: usize) -> Bytes {
    let mut value = vec![0; bytes];
    random.fill_bytes(&mut value);
    value.into()
}

async fn prefill(target: &Target, args: &Args) -> anyhow::Result<()> {
    let bar = ProgressBar::new(args.keys).with_message("writing the keys");
    let mut writers = JoinSet::new();
    for lane in 0..PREFILL_PARALLEL.min(args.keys) {
        let (target, bar) = (target.clone(), bar.clone());
        let (keys, bytes, seed) = (args.keys, args.value_bytes, args.seed);
        writers.spawn(async move {
            let mut random = StdRng::seed_from_u64(seed ^ (lane << 32));
            for number in (lane..keys).step_by(PREFILL_PARALLEL as usize) {
                target.put(lane as usize, key(number), random_value(&mut random, bytes)).await?;
                bar.inc(1);
            }
            anyhow::Ok(())
        });
    }
    while let Some(writer) = writers.join_next().await {
        writer??;
    }
    bar.finish_and_clear();
    Ok(())
}

async fn measure(work: &Workload, args: &Args) -> anyhow::Result<Report> {
    let from = Instant::now() + args.warm_up;
    let to = from + Duration::from_secs(args.seconds);
    let mut clients = JoinSet::new();
    for number in 0..args.clients {
        clients.spawn(run_client(work.clone(), args.clone(), number, from, to));
    }
    let [before, after] = [from, to].map(|at| {
        let addresses = args.metrics.clone();
        tokio::spawn(async move {
            tokio::time::sleep_until(at).await;
            Usage::read(&addresses).await
        })
    });
    let mut report = Report::new(Duration::from_secs(args.seconds))?;
    let whole = args.warm_up + Duration::from_secs(args.seconds);
    let bar = ProgressBar::new(whole.as_secs()).with_message("measuring");
    let mut tick = tokio::time::interval(Duration::from_secs(1));
    loop {
        tokio::select! {
            client = clients.join_next() => match client {
                Some(client) => report.add(&client??)?,
                None => break,
            },
            _ = tick.tick() => bar.set_position(whole.saturating_sub(to.saturating_duration_since(Instant::now())).as_secs()),
        }
    }
    bar.finish_and_clear();
    report.usage = before.await??.zip(after.await??);
    Ok(report)
}

/// Runs one client and records the requests that complete between `from` and `to`.
async fn run_client(work: Workload, args: Args, number: u32, from: Instant, to: Instant) -> anyhow::Result<Sample> {
    let mut random =
        StdRng::seed_from_u64(args.seed.wrapping_add(u64::from(number)).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let mut sample = Sample::new()?;
    // Generate values outside the measurement. A few are enough, as neither system compresses across values.
    let values: Vec<Bytes> = (0..4).map(|_| random_value(&mut random, args.value_bytes)).collect();
    while Instant::now() < to {
        let kind = args.mix.draw(&mut random);
        let value = values[random.random_range(0..values.len())].clone();
        let (started, result) = work.run(number as usize, kind, value, &mut random).await?;
        let ended = Instant::now();
        if (from..to).contains(&ended) {
            sample.record(kind, ended - started, result);
        }
    }
    Ok(sample)
}
