//! The arguments of `drover backup` and `drover restore`.

use std::time::Duration;

use bytesize::ByteSize;
use clap::{ArgGroup, Args, Subcommand, value_parser};
use drover_backup::{Id, MAX_HOLD, Worker};
use drover_catalog::LastBackup;
use drover_client::Timestamp;

use super::keys::{IdentityArgs, RecipientArgs};
use crate::cli::notation::{RangeArgs, parse_period, parse_time};
use crate::cli::{UsageError, scope};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Take a full or incremental backup, or resume one
    Create(CreateArgs),
    /// List the backups and the unfinished restores
    List(RepositoryArgs),
    /// Show a backup, its chain and the times that it can restore
    Show(BackupArgs),
    /// Read one backup's whole chain; exit with 1 if it is damaged
    Verify {
        #[command(flatten)]
        backup: BackupArgs,
        #[command(flatten)]
        identities: IdentityArgs,
    },
    /// Rebuild a lost catalog from the backups' manifests
    Repair(RepositoryArgs),
    /// Delete old backups, or abandon an unfinished backup or restore
    Prune(PruneArgs),
    /// Take and prune backups periodically, until stopped
    Schedule(ScheduleArgs),
    /// Show the age of the last backup in each repository
    ///
    /// Asks the cluster, not the repositories. Exits with 1 if a schedule is overdue.
    Status,
    /// Stop monitoring a repository; its backups stay
    Retire {
        /// The repository's label, as in `drover backup status`
        #[arg(value_parser = parse_label)]
        label: String,
    },
}

#[derive(Debug, Args)]
pub struct RepositoryArgs {
    /// A directory, or s3://BUCKET/PREFIX with the endpoint, region and keys in AWS_* variables
    #[arg(value_name = "REPO")]
    pub location: String,
    /// Without AWS keys, use the role of this machine, container or service account
    #[arg(long)]
    pub instance_credentials: bool,
}

#[derive(Debug, Args)]
pub struct SpeedArgs {
    /// Ranges to back up [default: one per core, 4 to 16], or transactions to restore [default: up to 16 per group], at once;
    /// with 1, a restore sends no table files
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..))]
    pub parallel: Option<u16>,
    /// Maximum uncompressed bytes per second, such as 20MiB; 0 for no limit
    #[arg(long, value_name = "BYTES", default_value = "0", value_parser = crate::cli::notation::parse_rate)]
    pub max_rate: ByteSize,
}

#[derive(Debug, Args)]
pub struct ShareArgs {
    /// Share the work with the other processes that use this name; each new job needs a new name
    #[arg(long, value_name = "NAME", value_parser = parse_share, conflicts_with = "resume")]
    #[arg(requires_all = ["worker", "workers"])]
    pub share: Option<Id>,
    /// The number of this process, from 0
    #[arg(long, value_name = "I", requires = "share")]
    pub worker: Option<u32>,
    /// How many processes share the work
    #[arg(long, value_name = "N", requires = "share", value_parser = value_parser!(u32).range(1..=64))]
    pub workers: Option<u32>,
}

impl ShareArgs {
    /// Returns `None` if the process works alone.
    pub fn load(&self) -> Result<Option<Worker>, UsageError> {
        let Self { share: Some(name), worker: Some(index), workers: Some(count) } = self else { return Ok(None) };
        Worker::new(name.clone(), *index, *count).map(Some).map_err(|error| UsageError(error.to_string()))
    }
}

#[derive(Debug, Args)]
pub struct TakeArgs {
    /// Include the tokens and access keys, without their secrets; needs a --recipient
    #[arg(long)]
    pub with_tokens: bool,
    /// The repository's name in metrics and `drover backup status` [default: a digest of its location and the range]
    #[arg(long, value_name = "NAME", value_parser = parse_label)]
    pub label: Option<String>,
}

#[derive(Debug, Args)]
pub struct BackupArgs {
    #[command(flatten)]
    pub repository: RepositoryArgs,
    /// The backup [default: the newest complete one]
    pub id: Option<Id>,
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    #[command(flatten)]
    pub repository: RepositoryArgs,
    #[command(flatten)]
    pub range: RangeArgs,
    /// Copy only the changes since the newest backup of this cluster, keyspace and range
    #[arg(long)]
    pub incremental: bool,
    /// Back up as of this timestamp or RFC 3339 time [default: now]
    #[arg(long, value_name = "TIMESTAMP", value_parser = parse_time)]
    pub at: Option<Timestamp>,
    /// How long the cluster keeps history for the next incremental backup [default: 1h]
    ///
    /// Without it, the hold also lasts as long as that of the previous backup would have.
    #[arg(long, value_name = "DURATION", value_parser = parse_lease)]
    pub hold: Option<Duration>,
    /// Finish an interrupted backup
    #[arg(long, value_name = "ID", conflicts_with_all = ["start", "end", "prefix", "incremental", "at", "with_tokens"])]
    pub resume: Option<Id>,
    #[command(flatten)]
    pub take: TakeArgs,
    #[command(flatten)]
    pub recipients: RecipientArgs,
    #[command(flatten)]
    pub speed: SpeedArgs,
    #[command(flatten)]
    pub sharing: ShareArgs,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("retention").required(true)))]
pub struct PruneArgs {
    #[command(flatten)]
    pub repository: RepositoryArgs,
    /// Keep this many backups of each history, keyspace and range
    #[arg(long, value_name = "N", group = "retention", value_parser = value_parser!(u32).range(1..))]
    pub keep_last: Option<u32>,
    /// Keep the backups up to this age, and always the newest
    #[arg(long, value_name = "DURATION", group = "retention", value_parser = parse_period)]
    pub keep_for: Option<Duration>,
    /// End an unfinished backup or restore, or delete all backups of a source that `drover backup list` shows
    #[arg(long, value_name = "ID", group = "retention")]
    pub abandon: Option<Id>,
    /// Show what would be deleted
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Debug, Args)]
pub struct ScheduleArgs {
    #[command(flatten)]
    pub repository: RepositoryArgs,
    #[command(flatten)]
    pub range: RangeArgs,
    /// Time between backups
    #[arg(long, value_name = "DURATION", value_parser = parse_lease)]
    pub every: Duration,
    /// Time between full backups
    #[arg(long, value_name = "DURATION", value_parser = parse_period)]
    pub full_every: Duration,
    /// Prune older backups of this cluster, keyspace and range [default: keep all]
    #[arg(long, value_name = "DURATION", value_parser = parse_period)]
    pub keep_for: Option<Duration>,
    /// Exit after failing for this long; repeated refusals end the schedule sooner
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_period)]
    pub retry_for: Duration,
    #[command(flatten)]
    pub take: TakeArgs,
    #[command(flatten)]
    pub recipients: RecipientArgs,
    #[command(flatten)]
    pub speed: SpeedArgs,
}

#[derive(Debug, Args)]
pub struct RestoreArgs {
    #[command(flatten)]
    pub repository: RepositoryArgs,
    /// The backup, or the restore to resume [default: the newest complete backup with these keys and this time]
    pub id: Option<Id>,
    /// Use the backups of this history or cluster; needed if the repository has unrelated ones
    #[arg(long, value_name = "ID", conflicts_with = "id")]
    pub source: Option<String>,
    #[command(flatten)]
    pub range: RangeArgs,
    /// Restore as of this timestamp or RFC 3339 time [default: the backup's]
    #[arg(long, value_name = "TIMESTAMP", value_parser = parse_time)]
    pub at: Option<Timestamp>,
    /// Replace the --prefix of each key with this one
    #[arg(long, value_name = "KEY", requires = "prefix", conflicts_with_all = ["start", "end"])]
    pub to_prefix: Option<String>,
    /// Restore the keys of --keyspace into this keyspace, which is created if necessary
    #[arg(long, value_name = "NAME", value_parser = scope::parse_name)]
    pub to_keyspace: Option<String>,
    /// Restore into a range that is in use, and write only the keys that it lacks
    #[arg(long)]
    pub missing_only: bool,
    /// Like --missing-only, but also replace the values that differ; deletes no key
    #[arg(long, conflicts_with = "missing_only")]
    pub overwrite: bool,
    /// Show what would be restored, and write nothing
    #[arg(long, conflicts_with_all = ["resume", "share"])]
    pub dry_run: bool,
    #[command(flatten)]
    pub identities: IdentityArgs,
    /// Also restore users, roles, quotas, and the balance and keyspace policies
    #[arg(long)]
    pub with_settings: bool,
    /// Like --with-settings, and also restore the tokens and access keys, even those revoked since the backup
    #[arg(long)]
    pub with_tokens: bool,
    /// Finish an interrupted restore
    #[arg(long)]
    pub resume: bool,
    /// Write nothing to the repository; a concurrent prune can then make the restore fail
    #[arg(long, conflicts_with = "share")]
    pub read_only: bool,
    #[command(flatten)]
    pub speed: SpeedArgs,
    #[command(flatten)]
    pub sharing: ShareArgs,
}

fn parse_share(text: &str) -> Result<Id, String> {
    text.parse().map_err(|_| "a name has 1 to 64 letters, digits and hyphens".to_owned())
}

fn parse_label(text: &str) -> Result<String, String> {
    LastBackup::check_label(text).map(|()| text.to_owned())
}

pub fn parse_lease(text: &str) -> Result<Duration, String> {
    let is_allowed = |lease: &Duration| (Duration::from_secs(1)..=MAX_HOLD).contains(lease);
    Some(parse_period(text)?).filter(is_allowed).ok_or_else(|| "it must be between 1s and 366d".to_owned())
}
