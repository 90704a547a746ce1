//! `drover bench`: a closed-loop benchmark for Drover or etcd. `drover bench move` measures clients of a moving range.
//!
//! Each client picks keys uniformly and sends its next request when the previous one returns. Both systems get the same
//! setup: one connection per endpoint, the same prefilled keys, the same loop and linearizable reads. Latency is
//! measured around each call. Because the loop is closed, the latencies apply only to the throughput that the run
//! reached.

mod cas;
mod etcd;
mod move_report;
mod moves;
mod report;
mod target;
mod txn;

use std::time::Duration;

use anyhow::Context;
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
use cas::Versions;
use report::{Kind, Report, Sample};
use target::Target;
use txn::{Execution, Transactions};

/// Concurrent requests during the prefill.
const PREFILL_PARALLEL: u64 = 256;

/// Which system is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum System {
    Drover,
    Etcd,
}

/// The workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Mix {
    Put,
    Get,
    /// Half puts, half gets.
    #[value(name = "50-50")]
    Half,
    /// Compare-and-set against a cached version; on etcd, a Txn that compares the revision and puts.
    Cas,
    /// Transactions that read and write one key; on etcd a get and a Txn that compares and puts.
    Rmw,
    /// Transactions that read and write two keys of one group.
    TxnOneGroup,
    /// Transactions that read and write two keys of two groups.
    TxnTwoGroups,
    /// Transfers between two of --accounts accounts; the total is checked in one snapshot at the end.
    Bank,
}

impl Mix {
    fn is_transactional(self) -> bool {
        matches!(self, Mix::Rmw | Mix::TxnOneGroup | Mix::TxnTwoGroups | Mix::Bank)
    }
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
}

#[derive(Debug, Clone, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Args {
    #[command(subcommand)]
    what: Option<Benchmark>,
    /// Number of clients, each with one request in flight
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..))]
    clients: u32,
    /// Number of keys, picked uniformly
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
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
    /// Whether writes to Drover carry idempotency keys; if off, a write with an unknown outcome is not retried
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
    if let Some(Benchmark::Move(args)) = args.what.take() {
        return moves::run(global, args, output).await;
    }
    if args.target == System::Etcd && !matches!(args.mix, Mix::Put | Mix::Get | Mix::Half | Mix::Cas | Mix::Rmw) {
        return Err(UsageError("--target etcd supports only --mix put, get, 50-50, cas and rmw".to_owned()).into());
    }
    let target = Target::connect(global, args.target, args.idempotency_keys == Keyed::On).await?;
    if !args.no_prefill {
        prefill(&target, &args).await?;
    }
    let work = Workload::prepare(target, &args).await?;
    let report = measure(&work, &args).await?;
    if args.mix == Mix::Bank {
        work.transactions()?.audit().await?;
    }
    report.print(global.json, &args, output)?;
    if let Some(first) = &report.first_failure {
        notice(&format!("{} requests failed; the first: {first}", report.failed));
        return Ok(Exit::No);
    }
    Ok(Exit::Done)
}

fn key(number: u64) -> Bytes {
    Bytes::from(format!("bench/{number:012}"))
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
        let kind = kind_of(args.mix, &mut random);
        let value = values[random.random_range(0..values.len())].clone();
        let (started, result) = if kind.is_transaction() {
            work.transaction(number as usize, kind, value, &mut random).await?
        } else {
            work.request(number as usize, kind, random.random_range(0..args.keys), value).await
        };
        let ended = Instant::now();
        if (from..to).contains(&ended) {
            sample.record(kind, ended - started, result);
        }
    }
    Ok(sample)
}

fn kind_of(mix: Mix, random: &mut StdRng) -> Kind {
    match mix {
        Mix::Put => Kind::Put,
        Mix::Get => Kind::Get,
        Mix::Half if random.random_bool(0.5) => Kind::Put,
        Mix::Half => Kind::Get,
        Mix::Cas => Kind::Cas,
        Mix::Rmw => Kind::Rmw,
        Mix::TxnOneGroup => Kind::TxnOne,
        Mix::TxnTwoGroups => Kind::TxnTwo,
        Mix::Bank => Kind::Bank,
    }
}

/// The state that all clients share.
#[derive(Clone)]
struct Workload {
    target: Target,
    /// Set for transactional workloads on Drover.
    transactions: Option<Transactions>,
    /// Set for the `cas` workload.
    versions: Option<Versions>,
    keys: u64,
}

impl Workload {
    async fn prepare(target: Target, args: &Args) -> anyhow::Result<Workload> {
        let transactions = match &target {
            Target::Drover(client) if args.mix.is_transactional() => {
                Some(Transactions::on(client.clone(), args.keys, args.accounts).await?)
            }
            Target::Drover(_) | Target::Etcd(_) => None,
        };
        let versions = match args.mix {
            Mix::Cas => Some(Versions::read(&target, args.keys).await?),
            _ => None,
        };
        let work = Workload { target, transactions, versions, keys: args.keys };
        if args.mix == Mix::Bank {
            work.transactions()?.open_accounts().await?;
        }
        Ok(work)
    }

    fn transactions(&self) -> anyhow::Result<&Transactions> {
        self.transactions.as_ref().context("this workload requires --target drover")
    }

    /// Picks keys and retries a transaction until it commits. Returns the start time and the result.
    ///
    /// # Errors
    /// If no suitable keys exist. The inner result reports a failure of the transaction itself.
    async fn transaction(
        &self,
        client: usize,
        kind: Kind,
        value: Bytes,
        random: &mut StdRng,
    ) -> anyhow::Result<(Instant, anyhow::Result<Execution>)> {
        if let Target::Etcd(etcd) = &self.target {
            let key = key(random.random_range(0..self.keys));
            let started = Instant::now();
            return Ok((started, txn::read_modify_write_etcd(etcd, client, key, value).await));
        }
        let transactions = self.transactions()?;
        let numbers = transactions.draw(kind, random)?;
        let amount = txn::draw_amount(random);
        let started = Instant::now();
        let ran = match (kind, &numbers[..]) {
            (Kind::Bank, [from, to]) => transactions.transfer(*from, *to, amount).await,
            _ => transactions.read_modify_write(&numbers, &value).await,
        };
        Ok((started, ran))
    }

    /// Sends a single request. Returns the send time and the result.
    async fn request(
        &self,
        client: usize,
        kind: Kind,
        number: u64,
        value: Bytes,
    ) -> (Instant, anyhow::Result<Execution>) {
        if let Some(versions) = &self.versions {
            return versions.compare_and_set(&self.target, client, number, value).await;
        }
        let started = Instant::now();
        let result = match kind {
            Kind::Get => self.target.get(client, key(number)).await,
            _ => self.target.put(client, key(number), value).await,
        };
        (started, result.map(|hit| Execution { hit, runs: 1 }))
    }
}
