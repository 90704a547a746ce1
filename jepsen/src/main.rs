//! The command line of the harness.

#![allow(clippy::print_stdout, reason = "a command-line tool")]

use std::os::unix::process::{CommandExt, parent_id};
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use clap::{Args, Parser, Subcommand};
use drover_guards::CrashPoint;
use drover_jepsen::analysis::{self, Results};
use drover_jepsen::check::Valid;
use drover_jepsen::matrix::{self, Options, Part, Tier};
use drover_jepsen::nemesis::{Activity, Fault, Probe, Target};
use drover_jepsen::net::Net;
use drover_jepsen::run::{self, Paths, Test};
use drover_jepsen::{disk, selftest, serve};
use tokio_util::sync::CancellationToken;

/// How often the janitor checks whether its harness is alive.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the janitor waits for the harness to be reaped. Until then it still appears alive.
const REAP_DELAY: Duration = Duration::from_secs(2);

/// Test a real Drover cluster for consistency under faults.
#[derive(Debug, Parser)]
#[command(name = "drover-jepsen", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one test. Exits with 0 only if the run is valid.
    Run(Box<RunArgs>),
    /// Analyze a saved run again.
    Check {
        /// The run's directory, `store/TEST/TIME`.
        dir: PathBuf,
    },
    /// Run a tier of tests and print one line for each.
    Matrix {
        #[command(flatten)]
        paths: PathArgs,
        /// The tier to run.
        #[arg(long, value_enum, default_value = "ci")]
        tier: Tier,
        /// Run only cells whose name contains this text.
        #[arg(long)]
        only: Option<String>,
        /// Run only the Kth of N parts, into which the seed divides the tier.
        #[arg(long, value_name = "K/N")]
        part: Option<Part>,
        /// Count the newest complete result of a cell in --store, valid or not, instead of running it again.
        #[arg(long)]
        resume: bool,
        /// Override the duration of each run, in seconds.
        #[arg(long)]
        time: Option<u64>,
        /// Random seed of the first cell.
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Check that the harness detects disabled guards. Needs a debug server built with
    /// `--features drover-guards/fault-injection`.
    SelfTest {
        #[command(flatten)]
        paths: PathArgs,
        /// Run only mutants whose guard list contains this text.
        #[arg(long)]
        only: Option<String>,
        /// Random seed.
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Serve saved results over HTTP.
    Serve {
        /// The results directory.
        #[arg(long, default_value = "jepsen/store")]
        store: PathBuf,
        /// The address to listen on.
        #[arg(long, default_value = "127.0.0.1:8080")]
        listen: String,
    },
    /// Wait for the parent harness to exit, and clean up if it was killed.
    #[command(hide = true)]
    Janitor {
        /// The harness's process ID.
        harness: u32,
        /// The harness's work directory.
        work: PathBuf,
    },
}

#[derive(Debug, Args)]
struct PathArgs {
    /// The server binary. Defaults to `drover` next to this program.
    #[arg(long, env = "DROVER_BIN")]
    drover: Option<PathBuf>,
    /// The results directory.
    #[arg(long, default_value = "jepsen/store")]
    store: PathBuf,
    /// The directory for temporary node data.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    work: PathBuf,
}

#[derive(Debug, Args)]
struct RunArgs {
    #[command(flatten)]
    paths: PathArgs,
    /// Comma-separated workloads: append, wr, register, bank, set, counter, monotonic, delete, long-fork, predicate,
    /// stale, expiry, settle, clear, once, tally, sparse.
    #[arg(long, value_delimiter = ',', required = true)]
    workload: Vec<String>,
    /// Comma-separated faults, or none (the default). The stale workload adds stale-routes if this flag is omitted or
    /// includes move.
    #[arg(long)]
    nemesis: Option<String>,
    /// Run only this many faults at a time, in rotation. Defaults to all.
    #[arg(long)]
    at_once: Option<usize>,
    /// Require a node crash in every move phase and a transaction in flight at every cutover.
    #[arg(long)]
    covers_moves: bool,
    /// Watch the workloads' keys, and check the events against the stored data.
    #[arg(long)]
    watch: bool,
    /// Mirror the workloads' keys through a feed, and compare the mirror with the store. Use it without expiry.
    #[arg(long, conflicts_with_all = ["aged", "etcd", "redis", "aws", "s3"])]
    feed: bool,
    /// Ingest files, and make moves link into empty groups. Needs three nodes, the fault move, and kill or partition.
    /// Implies --feed.
    #[arg(long, conflicts_with_all = ["aged", "etcd", "redis", "aws", "s3"])]
    bulk: bool,
    /// Run among deleted and expired keys, under a hold. Use it with the workloads set, clear and predicate.
    #[arg(long, conflicts_with_all = ["watch", "etcd", "redis", "aws", "s3"])]
    aged: bool,
    /// Make the fault planner also gather routes and join groups. Use it with the workloads bank and set.
    #[arg(long, conflicts_with_all = ["etcd", "redis", "aws", "s3"])]
    gather: bool,
    /// Keep a standby, kill its follower and nodes, and compare it with the backups. Use it without expiry and delete.
    #[arg(long, conflicts_with_all = ["etcd", "redis", "aws", "s3"])]
    standby: bool,
    /// Use the etcd port, with the workloads append, wr, register, bank and lease. Implies --watch.
    #[arg(long)]
    etcd: bool,
    /// Use the Redis port, with the workloads append, wr, register, bank, queue, stream and large.
    #[arg(long, conflicts_with_all = ["etcd", "watch"])]
    redis: bool,
    /// Use the AWS port, with the workloads append, index and fifo.
    #[arg(long, conflicts_with_all = ["etcd", "redis", "watch"])]
    aws: bool,
    /// Use the S3 port, with the workloads swap, create and overwrite.
    #[arg(long, conflicts_with_all = ["etcd", "redis", "aws", "watch"])]
    s3: bool,
    /// Comma-separated targets for faults that accept one: one, minority, majority, all, leader, default-leader,
    /// coordinator, source, target. Defaults to any.
    #[arg(long, value_delimiter = ',')]
    target: Vec<String>,
    /// Comma-separated crash points for crash-txn, crash-move, late-request, late-txn and late-move, as named in
    /// `results.json`. Defaults to any.
    #[arg(long, value_delimiter = ',')]
    step: Vec<String>,
    /// Comma-separated probes for the `probe` nemesis (see docs/internals/jepsen-faults.md). Defaults to the quick
    /// probes.
    #[arg(long, value_delimiter = ',')]
    probe: Vec<String>,
    /// Comma-separated activities that the `power` nemesis waits for, and must each interrupt.
    #[arg(long, value_enum, value_delimiter = ',')]
    power_during: Vec<Activity>,
    /// Duration in seconds.
    #[arg(long, default_value_t = 60)]
    time: u64,
    /// Total operations per second.
    #[arg(long, default_value_t = 100)]
    rate: u64,
    /// Number of nodes.
    #[arg(long, default_value_t = 5)]
    nodes: u64,
    /// Clients per workload.
    #[arg(long, default_value_t = 10)]
    clients: u64,
    /// Random seed. Process and network timing still vary between runs.
    #[arg(long)]
    seed: Option<u64>,
    /// `netns` or `loopback`. Defaults to namespaces where permitted.
    #[arg(long)]
    net: Option<String>,
    /// A node setting, as section.name=value. Repeatable.
    #[arg(long)]
    set: Vec<String>,
    /// An environment variable for the nodes, as NAME=value. Repeatable.
    #[arg(long)]
    env: Vec<String>,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let done = runtime.context("starting the runtime").and_then(|runtime| runtime.block_on(execute(cli.command)));
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            drover_jepsen::diagnostic(&format!("error: {error:#}"));
            ExitCode::from(2)
        }
    }
}

async fn execute(command: Command) -> Result<bool> {
    match command {
        Command::Run(args) => {
            let test = args.test()?;
            let paths = args.paths.paths()?;
            let stop = begin(&paths)?;
            let began = std::time::Instant::now();
            let (dir, results) = run::run(&test, &paths, &stop).await?;
            print_findings(&results);
            println!("{}", matrix::line(&test, &results, began.elapsed().as_secs(), &dir));
            println!("{}", dir.display());
            Ok(results.valid == Valid::True)
        }
        Command::Check { dir } => {
            let results = analysis::analyze_saved(&dir)?;
            print_findings(&results);
            println!("{}", serde_json::to_value(results.valid)?.as_str().unwrap_or_default());
            Ok(results.valid == Valid::True)
        }
        Command::Matrix { paths, tier, only, part, resume, time, seed } => {
            let mut cells = matrix::cells(tier, seed, time);
            if let Some(part) = part {
                cells = part.of(cells, seed);
            }
            let cells = matrix::choose(cells, only.as_deref())?;
            let paths = paths.paths()?;
            let stop = begin(&paths)?;
            Ok(matrix::run_all(&cells, &paths, Options { resume, is_part: part.is_some() }, &stop).await == 0)
        }
        Command::SelfTest { paths, only, seed } => {
            let exists = |only: &String| selftest::MUTANTS.iter().any(|mutant| mutant.guards.contains(only));
            ensure!(only.as_ref().is_none_or(exists), "no mutant matches --only");
            let paths = paths.paths()?;
            selftest::check_binary(&paths.drover)?;
            let stop = begin(&paths)?;
            Ok(selftest::run_all(&paths, only.as_deref(), seed, &stop).await? == 0)
        }
        Command::Serve { store, listen } => serve::serve(&store, &listen).await.map(|()| true),
        Command::Janitor { harness, work } => clean_up_after(harness, &work).await.map(|()| true),
    }
}

/// Starts the janitor and returns a token that signals cancel. If the janitor fails to start, the next run cleans up.
fn begin(paths: &Paths) -> Result<CancellationToken> {
    let mut janitor = std::process::Command::new(std::env::current_exe()?);
    janitor.arg("janitor").arg(std::process::id().to_string()).arg(&paths.work);
    // Detach the janitor, so that it neither holds our output pipes open nor receives terminal signals.
    janitor.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    let _ = janitor.spawn();
    run::stop_by_signal()
}

async fn clean_up_after(harness: u32, work: &Path) -> Result<()> {
    while parent_id() == harness {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    tokio::time::sleep(REAP_DELAY).await;
    // Creating a network first removes those of dead harnesses.
    Net::new(0, Some("loopback"))?;
    if !Path::new(&format!("/proc/{harness}")).exists() {
        let left = work.join(format!("drover-jepsen-{harness}"));
        disk::unmount_below(&left);
        // The directory is usually gone already.
        let _ = std::fs::remove_dir_all(left);
    }
    Ok(())
}

fn print_findings(results: &Results) {
    for problem in &results.problems {
        println!("problem: {problem}");
    }
    for (name, verdict) in &results.workloads {
        if let Some(why) = &verdict.unknown {
            println!("{name}: unknown: {why}");
        }
        for finding in &verdict.findings {
            println!("{name}: {}: {}", finding.name, finding.explanation);
        }
    }
    for finding in &results.timestamps {
        println!("{}: {}", finding.name, finding.explanation);
    }
}

impl PathArgs {
    fn paths(self) -> Result<Paths> {
        let beside = || {
            let own = std::env::current_exe().context("locating this executable")?;
            Ok::<_, anyhow::Error>(own.with_file_name("drover"))
        };
        let drover = self.drover.map_or_else(beside, Ok)?;
        ensure!(drover.is_file(), "no server binary at {}; specify one with --drover", drover.display());
        let absolute = |path: PathBuf| std::path::absolute(&path).with_context(|| path.display().to_string());
        Ok(Paths { drover: absolute(drover)?, store: absolute(self.store)?, work: absolute(self.work)? })
    }
}

impl RunArgs {
    fn test(&self) -> Result<Test> {
        for name in &self.target {
            Target::by_name(name).ok_or_else(|| anyhow!("unknown target {name}"))?;
        }
        let nemeses = Fault::parse_for_workloads(&self.workload, self.nemesis.as_deref())?;
        let is_met = self.target.is_empty() || nemeses.iter().any(|fault| fault.takes_targets());
        let all = Fault::ALL.iter().filter(|fault| fault.takes_targets()).map(|fault| fault.name());
        ensure!(is_met, "--target needs one of these faults: {}", all.collect::<Vec<_>>().join(", "));
        for name in &self.step {
            name.parse::<CrashPoint>().map_err(|why| anyhow!("{why}"))?;
        }
        for name in &self.probe {
            let known: Vec<&str> = Probe::ALL.iter().map(|probe| probe.name()).collect();
            Probe::by_name(name).ok_or_else(|| anyhow!("unknown probe {name}; valid probes: {}", known.join(", ")))?;
        }
        ensure!((1..=100).contains(&self.nodes), "--nodes must be between 1 and 100");
        Ok(Test {
            workloads: self.workload.clone(),
            nemeses,
            at_once: self.at_once,
            covers_moves: self.covers_moves,
            watch: self.watch || self.etcd,
            aged: self.aged,
            gather: self.gather,
            feed: self.feed || self.bulk,
            bulk: self.bulk,
            standby: self.standby,
            etcd: self.etcd,
            redis: self.redis,
            aws: self.aws,
            s3: self.s3,
            time_s: self.time,
            min_successes: 0,
            rate: self.rate,
            nodes: self.nodes,
            clients: self.clients.max(1),
            seed: self.seed.unwrap_or_else(run::any_seed),
            targets: self.target.clone(),
            steps: self.step.clone(),
            probes: self.probe.clone(),
            power_during: self.power_during.clone(),
            net: self.net.clone(),
            settings: self.set.clone(),
            environment: self.env.clone(),
        })
    }
}
