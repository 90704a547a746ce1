//! `drover recover`: rebuilds a cluster from the data directories of stopped nodes. It contacts no node.
//!
//! `inspect` writes a file for each survivor, `plan` combines these files, and `apply` rewrites each survivor by the
//! plan. `export` and `release` deal with the replicas of a lost history. The work is in [`drover_recovery`].
//!
//! # Invariants
//!
//! - Only `apply` and `release` change a node's data.
//! - An output replaces only an empty file or one of its own kind, so a mistyped path destroys nothing.

mod report;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail, ensure};
use clap::Subcommand;
use drover_client::{ClusterId, Timestamp};
use drover_datadir::{durable, offline};
use drover_recovery::{Inspection, Plan, PlanOptions, RecoveryError};
use tokio::task::spawn_blocking;

use super::notation::parse_duration;
use super::{Exit, Global, Output, UsageError};

/// The start of the year 2000. An earlier timestamp is a mistake, such as a plain Unix time.
const EARLIEST_MS: u64 = 946_684_800_000;

/// The steps of a recovery.
#[derive(Debug, Subcommand)]
#[command(
    after_help = "To recover, stop all nodes and follow docs/operating/recovery.md. After a fork, see docs/operating/forks.md."
)]
pub enum Command {
    /// Summarize a stopped node without changing its data
    Inspect {
        /// The node's data directory
        #[arg(long, value_name = "DIR")]
        data: PathBuf,
        /// Inspect file to write
        #[arg(short, long, value_name = "FILE")]
        output: PathBuf,
    },
    /// Decide what survives, and report what may be lost
    Plan {
        /// One inspect file from each surviving node
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
        /// Plan file to write
        #[arg(short, long, value_name = "PLAN")]
        output: PathBuf,
        /// Issue only timestamps above this one: MILLISECONDS.LOGICAL or RFC 3339
        #[arg(long, value_name = "TS", value_parser = parse_time)]
        time_above: Option<Timestamp>,
        /// The cluster's oracle.ceiling_ahead_ms
        #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = default_ceiling_ahead())]
        ceiling_ahead: Duration,
        /// Recreate the ranges that no survivor holds, without their data
        #[arg(long)]
        accept_empty: bool,
        /// Keep users, tokens and access keys even if a revocation may be lost
        #[arg(long)]
        keep_users: bool,
    },
    /// Rewrite a stopped node by the plan; safe to repeat
    Apply {
        /// The plan, which must be the same on every node
        plan: PathBuf,
        /// The node's data directory
        #[arg(long, value_name = "DIR")]
        data: PathBuf,
        /// Confirm that acknowledged writes may be lost, as the plan reports
        #[arg(long, required = true)]
        accept_data_loss: bool,
    },
    /// Make a one-node cluster of the forked replicas on a node
    ///
    /// The node may run. If it has no forked replica, it must be stopped, and all its replicas are copied.
    Export {
        /// The node's data directory, which is not changed
        #[arg(long, value_name = "DIR")]
        data: PathBuf,
        /// The data directory to create
        #[arg(long, value_name = "COPY")]
        to: PathBuf,
    },
    /// Delete the files of a node's forked replicas; the node may run
    Release {
        /// The node's data directory
        #[arg(long, value_name = "DIR")]
        data: PathBuf,
        /// Confirm that writes which only these files have are lost
        #[arg(long, required = true)]
        accept_data_loss: bool,
    },
}

pub async fn run(global: &Global, command: Command, out: &mut Output) -> anyhow::Result<Exit> {
    match command {
        Command::Inspect { data, output } => {
            check_output(&output, Inspection::decode)?;
            let now = at_ms(SystemTime::UNIX_EPOCH.elapsed()?.as_millis().try_into()?).physical();
            let inspection = spawn_blocking(move || drover_recovery::inspect(&data, now)).await??;
            check_cluster(global, inspection.cluster)?;
            write(&output, &inspection.encode())?;
            report::inspected(global, &inspection, &output, out)?;
        }
        Command::Plan { files, output, time_above, ceiling_ahead, accept_empty, keep_users } => {
            check_output(&output, Plan::decode)?;
            let inspections = files.iter().map(|file| read(file, Inspection::decode)).collect::<Result<Vec<_>, _>>()?;
            let mut options = PlanOptions::new(ceiling_ahead);
            options.time_above = time_above.unwrap_or_default();
            options.accept_empty = accept_empty;
            options.keep_users = keep_users;
            let plan = match drover_recovery::plan(&inspections, options) {
                Err(error @ RecoveryError::Unclaimed { .. }) => bail!(UsageError(error.to_string())),
                planned => planned?,
            };
            check_cluster(global, plan.old_cluster)?;
            write(&output, &plan.encode())?;
            report::planned(global, &plan, &output, out)?;
        }
        Command::Apply { plan, data, .. } => {
            let plan = read(&plan, Plan::decode)?;
            check_cluster(global, plan.old_cluster)?;
            let (recovered, plan) = spawn_blocking(move || (drover_recovery::apply(&plan, &data), plan)).await?;
            report::applied(global, &plan, &recovered?, out)?;
        }
        Command::Export { data, to } => {
            check_cluster(global, offline::identity(&data)?.cluster)?;
            let now = at_ms(SystemTime::UNIX_EPOCH.elapsed()?.as_millis().try_into()?).physical();
            let (plan, to) = spawn_blocking(move || (drover_recovery::export(&data, &to, now), to)).await?;
            report::exported(global, &plan?, &to, out)?;
        }
        Command::Release { data, .. } => {
            check_cluster(global, offline::identity(&data)?.cluster)?;
            report::released(global, &spawn_blocking(move || drover_recovery::release(&data)).await??, out)?;
        }
    }
    Ok(Exit::Done)
}

type Decode<T> = fn(&[u8]) -> Result<T, RecoveryError>;

fn read<T>(path: &Path, decode: Decode<T>) -> anyhow::Result<T> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}; nothing was changed", path.display()))?;
    decode(&bytes).with_context(|| path.display().to_string())
}

/// The files contain the catalog, with its users and the keys that bound routes.
fn write(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    durable::write_private(path, bytes).with_context(|| format!("cannot write {}; no data was changed", path.display()))
}

/// Lets an output replace only an empty file or one of its own kind, so that a mistyped path destroys nothing.
fn check_output<T>(path: &Path, decode: Decode<T>) -> anyhow::Result<()> {
    let problem = match path.metadata() {
        Ok(found) if found.is_file() && (found.len() == 0 || read(path, decode).is_ok()) => return Ok(()),
        Ok(_) => "exists, and is not an unchanged output of this command",
        Err(_) if path.with_file_name(".").is_dir() => return Ok(()),
        Err(_) => "is in a directory that does not exist",
    };
    bail!("{} {problem}; nothing was changed; pass another path to -o", path.display())
}

fn check_cluster(global: &Global, found: ClusterId) -> anyhow::Result<()> {
    let expected = global.expect_cluster.unwrap_or(found);
    ensure!(expected == found, "this is cluster {found}, but --expect-cluster is {expected}; nothing was changed");
    Ok(())
}

fn default_ceiling_ahead() -> &'static str {
    let setting = drover_config::all().find(|setting| setting.path == "oracle.ceiling_ahead_ms");
    setting.and_then(|setting| setting.default).expect("the setting has a default")
}

fn at_ms(unix_ms: u64) -> Timestamp {
    Timestamp::new(Timestamp::ZERO.physical().saturating_add_ms(unix_ms), 0)
}

fn parse_time(text: &str) -> Result<Timestamp, &'static str> {
    let time = super::notation::parse_time(text).ok().filter(|time| *time >= at_ms(EARLIEST_MS));
    time.ok_or("write a commit timestamp such as 1767225600000.0, or a time such as 2026-01-01T00:00:00Z")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn only_its_owner_can_read_an_output() {
        let dir = tempfile::tempdir().unwrap();
        write(&dir.path().join("plan"), b"users").unwrap();
        assert_eq!(dir.path().join("plan").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_time_is_a_timestamp_or_a_date_but_not_a_plain_unix_time() {
        let time = at_ms(1_767_225_600_000);
        for text in ["1767225600000.0", "2026-01-01T00:00:00Z", "2026-01-01T01:00:00+01:00", &time.raw().to_string()] {
            assert_eq!(parse_time(text), Ok(time));
        }
        for text in ["1767225600000", "1767225600.5", "2026-01-01", ""] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }
}
