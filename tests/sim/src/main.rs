//! Deterministic simulation: runs a whole cluster on one thread, with simulated time and network and seeded faults.
//!
//! # Model
//!
//! The nodes run the unmodified `drover_server::node` on simulated machines ([`node`]), and the workloads use the real
//! client ([`clients`]). [turmoil](https://docs.rs/turmoil) gives each host its own runtime, advances time and delivers
//! messages. The seed determines the fault [`plan`]: crashes that lose all non-durable state, partitions, slow links,
//! stalled disks and clock jumps. Meanwhile, a client moves ranges. A liveness [`scenario`] holds one fault instead.
//! The [`properties`] are checked after each tick, and at the end.
//!
//! The same seed produces the same [`trace`]. `docs/internals/design/0011-simulation.md` explains how, and what the
//! simulation does not cover.
//!
//! # Invariants
//!
//! - Each process runs one seed, so static state cannot leak between runs.
//! - A run depends only on its arguments and the binary. The exception is the random ids that RocksDB writes into its
//!   files, which do not affect file sizes.

mod clients;
mod history;
mod machine;
mod net;
mod node;
mod plan;
mod properties;
mod queue;
mod scenario;
mod steps;
mod trace;
mod world;

use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::time::Instant;

use anyhow::{Context, Result};
use clap::{Parser, ValueEnum};
use scenario::{Episode, LivenessFault, Scenario};
use trace::Trace;
use tracing_subscriber::EnvFilter;

/// Run Drover in a deterministic simulation.
#[derive(Parser)]
struct Arguments {
    /// Number of seeds to run, each in its own process.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// First seed to run.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Number of seeds to run in parallel.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Hold this fault instead of injecting random ones, and check that the majority serves meanwhile.
    #[arg(long, value_name = "FAULT")]
    liveness: Option<LivenessFault>,
    /// Stop at the first failing seed, and fail if there is none. Use this with a disabled guard.
    #[arg(long)]
    until_red: bool,
    /// Run only this seed, in this process, and print its events.
    #[arg(long, conflicts_with_all = ["seeds", "from", "jobs", "until_red"])]
    seed: Option<u64>,
    /// Write the seed's trace to this file.
    #[arg(long, requires = "seed")]
    trace: Option<PathBuf>,
    /// Print only the result.
    #[arg(long, requires = "seed")]
    quiet: bool,
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    match arguments.seed {
        Some(seed) => run(seed, &arguments),
        None => run_each(&arguments),
    }
}

/// Runs one seed in this process.
fn run(seed: u64, arguments: &Arguments) -> Result<ExitCode> {
    let filter = EnvFilter::try_from_env("DROVER_SIM_LOG").unwrap_or_else(|_| EnvFilter::new("off"));
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).without_time().init();
    let root = tempfile::Builder::new().prefix("drover-sim-").tempdir().context("creating a temporary directory")?;
    let trace = Trace::new(arguments.trace.as_deref(), !arguments.quiet).context("creating the trace")?;
    // Exit on any panic. Otherwise a task's panic would go unnoticed unless another task awaits it.
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        hook(info);
        report(seed, "panic");
        exit(101);
    }));
    let scenario = arguments.liveness.map_or(Scenario::Random, |fault| Scenario::Liveness(Episode::draw(fault, seed)));
    // Use a fresh thread: hash maps and `rand` seed their thread-local state on first use and then keep it.
    let simulate = || world::run(seed, &scenario, root.path(), &trace);
    let ended = std::thread::scope(|scope| scope.spawn(simulate).join()).expect("a panic exits the process");
    let (lines, hash) = trace.digest();
    let summary = match &ended.verdict {
        Ok(()) => "ok".to_owned(),
        Err(error) => format!("RED {error:#}"),
    };
    report(seed, &format!("{:.3} s, {lines} lines, trace {hash:016x}, {summary}", ended.simulated.as_secs_f64()));
    drop(root);
    exit(i32::from(ended.verdict.is_err()))
}

/// Prints a seed's result line.
#[allow(clippy::print_stdout, reason = "results go to stdout")]
fn report(seed: u64, summary: &str) {
    println!("seed {seed}: {summary}");
}

/// Exits without closing the stores, whose files are temporary and no longer needed.
fn exit(code: i32) -> ! {
    use std::io::Write;
    let _ = std::io::stdout().flush();
    // SAFETY: `_exit` takes a plain integer and never returns.
    unsafe { libc::_exit(code) }
}

/// Runs each seed in its own process.
#[allow(clippy::print_stdout, reason = "results go to stdout")]
fn run_each(arguments: &Arguments) -> Result<ExitCode> {
    let program = std::env::current_exe().context("locating the simulator binary")?;
    let next = std::sync::atomic::AtomicU64::new(arguments.from);
    let red = std::sync::Mutex::new(Vec::new());
    let end = arguments.from.saturating_add(arguments.seeds);
    let without =
        std::env::var(drover_guards::VARIABLE).map_or_else(|_| String::new(), |off| format!("--without {off} "));
    let liveness = arguments.liveness.and_then(|fault| fault.to_possible_value());
    let liveness = liveness.map_or_else(String::new, |fault| format!("--liveness {} ", fault.get_name()));
    let began = Instant::now();
    let work = || -> Result<()> {
        loop {
            let seed = next.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            let enough = arguments.until_red && !red.lock().expect("lock is not poisoned").is_empty();
            if seed >= end || enough {
                return Ok(());
            }
            let mut command = Command::new(&program);
            command
                .args(["--quiet", "--seed", &seed.to_string()])
                .args(liveness.split_whitespace())
                .stdin(Stdio::null());
            let output = command.stderr(Stdio::piped()).output().context("starting a simulator process")?;
            print!("{}", String::from_utf8_lossy(&output.stdout));
            if !output.status.success() {
                eprint!("{}", String::from_utf8_lossy(&output.stderr));
                println!("       reproduce: scripts/sim {without}{liveness}--seed {seed}");
                red.lock().expect("lock is not poisoned").push(seed);
            }
        }
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..arguments.jobs.max(1)).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("workers do not panic"))
    })?;
    let red = red.into_inner().expect("lock is not poisoned");
    let ran = next.into_inner().min(end) - arguments.from;
    println!("{ran} seeds in {:.0} s, {} red {red:?}", began.elapsed().as_secs_f64(), red.len());
    Ok(if red.is_empty() != arguments.until_red { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
