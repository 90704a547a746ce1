//! Runs the model checker from the command line, including with bounds that are too large for tests.
//!
//! `scripts/cargo run --package drover-model --example check -- --bound large` checks all large scenarios. `--scenario NAME`
//! selects one.

#![allow(clippy::print_stdout)]

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::{Parser, ValueEnum};
use drover_model::MoveModel;
use drover_model::scenario::{HUGE, LARGE, SMALL, Scenario};
use stateright::report::WriteReporter;
use stateright::{Checker, HasDiscoveries, Model};

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Bound {
    /// The bounds that the tests use.
    Small,
    /// Larger bounds that can still be explored completely.
    Large,
    /// Bounds that have never been explored completely. Use `--seconds` to limit the run.
    Huge,
}

/// Model-check a range move.
#[derive(Debug, Parser)]
struct Arguments {
    /// Size of the scenarios.
    #[arg(long, default_value = "small")]
    bound: Bound,
    /// Check only this scenario.
    #[arg(long)]
    scenario: Option<String>,
    /// Stop each scenario after this many seconds and report it as incomplete.
    #[arg(long)]
    seconds: Option<u64>,
    /// Number of checker threads.
    #[arg(long, default_value_t = 2)]
    threads: usize,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let all: &[Scenario] = match arguments.bound {
        Bound::Small => &SMALL,
        Bound::Large => &LARGE,
        Bound::Huge => &HUGE,
    };
    let is_wanted = |scenario: &&Scenario| arguments.scenario.as_ref().is_none_or(|name| name == scenario.name);
    let wanted: Vec<&Scenario> = all.iter().filter(is_wanted).collect();
    if wanted.is_empty() {
        let names: Vec<&str> = all.iter().map(|scenario| scenario.name).collect();
        bail!("unknown scenario; choose one of {}", names.join(", "));
    }
    for scenario in wanted {
        explore(*scenario, &arguments)?;
    }
    Ok(())
}

fn explore(scenario: Scenario, arguments: &Arguments) -> Result<()> {
    println!("{scenario:?}");
    let began = Instant::now();
    let limit = arguments.seconds.map(Duration::from_secs);
    let mut builder =
        MoveModel::new(scenario).checker().threads(arguments.threads).finish_when(HasDiscoveries::AnyFailures);
    if let Some(limit) = limit {
        builder = builder.timeout(limit);
    }
    let checker = builder.spawn_bfs().join_and_report(&mut WriteReporter::new(&mut std::io::stdout()));
    let is_complete = limit.is_none_or(|limit| began.elapsed() < limit);
    let failed: Vec<&str> = checker
        .discoveries()
        .into_keys()
        .filter(|name| checker.model().property(name).expectation.discovery_is_failure())
        .collect();
    println!(
        "{}: {} states, {} deep, {} s, {}",
        scenario.name,
        checker.unique_state_count(),
        checker.max_depth(),
        began.elapsed().as_secs(),
        if is_complete { "complete" } else { "INCOMPLETE" },
    );
    if !failed.is_empty() {
        bail!("properties violated: {}", failed.join(", "));
    }
    Ok(())
}
