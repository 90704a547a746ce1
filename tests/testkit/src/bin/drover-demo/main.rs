//! The demo that `scripts/demo` runs. It loads a real data set into a three-node cluster, kills a data group's leader
//! during the load, and verifies every record. It then moves half of that group's data to another group under traffic,
//! kills the default group's leader during the move, and lets a fourth node join and take load. It then verifies
//! everything again.

mod growth;
mod histogram;
mod moving;
mod outage;
mod report;
mod scenario;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

/// Loads a data set into a three-node cluster and moves a range under traffic. Kills a leader during each step, adds a
/// fourth node, and verifies every record.
#[derive(Debug, Parser)]
struct Args {
    /// File of `key;value` lines, such as Debian's UnicodeData.txt.
    #[arg(long)]
    data: PathBuf,
    /// Number of concurrent clients that load the data.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Load only this many records.
    #[arg(long)]
    records: Option<usize>,
    /// Filler data to add to the range before it moves, in megabytes (1,000,000 bytes).
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u64).range(8..))]
    page_megabytes: u64,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let outcome = match runtime {
        Ok(runtime) => runtime.block_on(scenario::run(&args)),
        Err(error) => Err(error.into()),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
