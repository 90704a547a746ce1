//! `drover bench`: the flags, progress bars and reports of the benchmarks in `drover_bench`, which generates the load.
//!
//! Flags are checked before anything is sent. With `--metrics`, the nodes' usage is read at both ends of a measurement.

mod move_report;
mod moves;
mod report;
mod target;
mod usage;
mod watch;

use std::time::Duration;

use clap::ValueEnum;
use drover_bench::generator::{self, Distribution, Mix, Plan, Workload};
use indicatif::ProgressBar;
use report::Measurement;
use tokio::time::Instant;
use usage::Usage;

use super::notation::parse_duration;
use super::{Exit, Global, Output, UsageError, notice};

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
    /// Divide the accounts into this many ranges, and keep each transfer within one
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    tenants: u64,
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

impl Args {
    fn plan(&self) -> Plan {
        let Self { mix, keys, value_bytes, accounts, tenants, clients, seed, .. } = *self;
        let distribution = self.distribution.unwrap_or(mix.default_distribution());
        Plan { mix, distribution, keys, value_bytes, accounts, tenants, clients, seed }
    }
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
    if args.tenants > args.accounts / 2 {
        return Err(UsageError("each tenant needs two accounts; raise --accounts; nothing was sent".to_owned()).into());
    }
    if args.mix == Mix::Increment && !is_native {
        return Err(
            UsageError("this mix needs --target drover and --client native; nothing was sent".to_owned()).into()
        );
    }
    // Report a wrong address before the prefill.
    Usage::read(&args.metrics).await?;
    let target = target::connect(global, args.target, args.client, args.idempotency_keys == Keyed::On).await?;
    if !args.no_prefill {
        let bar = ProgressBar::new(args.keys).with_message("writing the keys");
        let progress = bar.clone();
        generator::prefill(&target, &args.plan(), move || progress.inc(1)).await?;
        bar.finish_and_clear();
    }
    let work = Workload::prepare(target, &args.plan()).await?;
    let measurement = measure(&work, &args).await?;
    work.audit().await?;
    measurement.print(global.json, &args, output)?;
    let report = measurement.report;
    if let Some(first) = &report.first_failure {
        notice(&format!("{} requests failed; the first: {first}", report.failed));
        return Ok(Exit::No);
    }
    Ok(Exit::Done)
}

async fn measure(work: &Workload, args: &Args) -> anyhow::Result<Measurement> {
    let from = Instant::now() + args.warm_up;
    let to = from + Duration::from_secs(args.seconds);
    let [before, after] = [from, to].map(|at| {
        let addresses = args.metrics.clone();
        tokio::spawn(async move {
            tokio::time::sleep_until(at).await;
            Usage::read(&addresses).await
        })
    });
    let mut clients = std::pin::pin!(generator::measure(work, from, to));
    let whole = args.warm_up + Duration::from_secs(args.seconds);
    let bar = ProgressBar::new(whole.as_secs()).with_message("measuring");
    let mut tick = tokio::time::interval(Duration::from_secs(1));
    let report = loop {
        tokio::select! {
            report = &mut clients => break report?,
            _ = tick.tick() => bar.set_position(whole.saturating_sub(to.saturating_duration_since(Instant::now())).as_secs()),
        }
    };
    bar.finish_and_clear();
    Ok(Measurement { report, usage: before.await??.zip(after.await??) })
}
