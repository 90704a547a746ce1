//! `drover standby`: follows the backups of another cluster, and takes its place.

use std::time::{Duration, Instant};

use drover_backup::{
    Access, Applied, Connection, CreateOptions, Follower, Identities, Promoted, ReusedIds, Runner, Step,
};
use drover_client::{Reason, Timestamp};
use drover_report::json::Standby;
use serde_json::json;

use super::args::{RepositoryArgs, SpeedArgs, TakeArgs};
use super::job::{Unit, with_bar};
use super::keys::{IdentityArgs, RecipientArgs};
use super::status::announce;
use super::{classify, close, moment};
use crate::cli::interrupt::until_signal;
use crate::cli::{Exit, Global, Output, UsageError, format_error, notice};

/// The first and the longest pause after a failure.
const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The follower exits on rejected credentials after this many failures in a row. Only a restart can pick up new
/// environment variables.
const DENIALS: u32 = 5;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Make a new cluster a standby, and keep applying backups
    ///
    /// The cluster refuses clients' writes, and its ports refuse everything, until it is promoted. The command then
    /// exits with 0.
    Follow {
        #[command(flatten)]
        repository: RepositoryArgs,
        #[command(flatten)]
        options: Options,
    },
    /// Show the last applied backup and the lag
    ///
    /// Exits with 1 if the follower keeps failing, the lag is over three periods of the backups and a minute, or the
    /// cluster never was a standby.
    Status,
    /// Apply the newest backup, and open the standby to its clients
    Promote {
        /// A directory, or s3://BUCKET/PREFIX with the endpoint, region and keys in AWS_* variables
        #[arg(value_name = "REPO", required_unless_present = "last_applied")]
        location: Option<String>,
        /// Without AWS keys, use the role of this machine, container or service account
        #[arg(long)]
        instance_credentials: bool,
        /// If the repository is lost or damaged: use the last backup that the standby has applied whole
        #[arg(long, conflicts_with_all = ["location", "source"])]
        last_applied: bool,
        /// Promote even if the source's keyspace ids name other keyspaces here, which can happen below cluster version 0.9
        #[arg(long)]
        keep_keyspace_ids: bool,
        /// Confirm that the first cluster and its clients are stopped
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        options: Options,
    },
    /// Refuse writes, and take the last backup for a switch of sites
    ///
    /// The cluster then refuses writes and reads of its present data, and users, tokens, keyspaces and policies cannot
    /// change. Backups still work.
    StopWrites(StopArgs),
    /// Undo stop-writes, unless another cluster has taken over
    ResumeWrites,
}

#[derive(Debug, clap::Args)]
pub struct Options {
    /// Use the backups of this history or cluster [default: the one that the standby follows, or its successor]
    ///
    /// If the repository has unrelated histories, `promote` and a first `follow` list them and refuse to run without it.
    #[arg(long, value_name = "ID")]
    source: Option<String>,
    #[command(flatten)]
    identities: IdentityArgs,
    #[command(flatten)]
    speed: SpeedArgs,
}

#[derive(Debug, clap::Args)]
pub struct StopArgs {
    #[command(flatten)]
    repository: RepositoryArgs,
    #[command(flatten)]
    recipients: RecipientArgs,
    #[command(flatten)]
    speed: SpeedArgs,
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    match command {
        Command::Follow { repository, options } => {
            let followed = until_signal(follow(global, &repository, &options, output)).await?.transpose()?;
            notice(match followed {
                Some(()) => "the cluster was promoted, so there is nothing left to follow",
                None => "stopped; the cluster stays a standby, and the same command continues",
            });
        }
        Command::Status => return status(global, output).await,
        Command::StopWrites(args) => stop_writes(global, args, output).await?,
        Command::ResumeWrites => {
            global.connect_cluster().await?.set_writes_stopped(false, &global.actor()).await?;
            global.print(output, "writes are accepted", json!({ "writes_stopped": false }))?;
        }
        Command::Promote { yes: false, .. } => {
            let why =
                "a promotion is final, and nothing stops the first cluster; stop that and its clients, then add --yes";
            return Err(UsageError(why.to_owned()).into());
        }
        Command::Promote { location, instance_credentials, keep_keyspace_ids, options, .. } => {
            let ids = if keep_keyspace_ids { ReusedIds::Keep } else { ReusedIds::Refuse };
            let repository = location.map(|location| RepositoryArgs { location, instance_credentials });
            let Some(promoted) = until_signal(promote(global, repository, ids, &options)).await?.transpose()? else {
                let message = "interrupted; repeat the command to complete the promotion";
                return Err(drover_client::Error::unknown(Reason::TimeoutIndefinite, message).into());
            };
            let Promoted { source, backup, at, warnings } = promoted;
            warnings.iter().for_each(|warning| notice(&format!("warning: {warning}")));
            let text = format!("promoted with the data of backup {backup} of cluster {source}, as of {}", moment(at));
            let object = json!({ "source": source, "backup": backup, "backup_time": at.to_string() });
            global.print(output, &text, object)?;
        }
    }
    Ok(Exit::Done)
}

impl Options {
    async fn open(
        &self,
        global: &Global,
        repository: &RepositoryArgs,
        identities: Identities,
    ) -> anyhow::Result<(Runner, Connection)> {
        let (repository, cluster) = repository.connect(global, Access::Read).await?;
        let runner = self.speed.runner(&repository.decrypt_with(identities), &cluster);
        let connection = cluster.connection().expect("a real cluster has a connection").clone();
        Ok((runner, connection))
    }
}

/// Returns once the cluster is promoted. After a failure, it opens the repository and the cluster again, and reads its
/// credentials and identities again.
async fn follow(
    global: &Global,
    repository: &RepositoryArgs,
    options: &Options,
    output: &mut Output,
) -> anyhow::Result<()> {
    let identities = options.identities.load()?;
    let (mut runner, connection) = options.open(global, repository, identities.clone()).await?;
    let mut follower = Follower::new(runner.clone(), connection, options.source.clone());
    if let Err(error) = follower.start().await.map_err(classify) {
        follower.report(&format_error(&error)).await;
        return Err(error);
    }
    let mut failures = 0_u32;
    let mut warned = Vec::new();
    loop {
        let reopened = async {
            if failures > 0 {
                let (opened, connection) =
                    options.open(global, repository, options.identities.reload(&identities)?).await?;
                follower.reopen(opened.clone(), connection).await.map_err(classify)?;
                runner = opened;
            }
            anyhow::Ok(())
        };
        // Step even if that failed, because the cluster may have been promoted without its repository.
        let reopened = reopened.await;
        let began = Instant::now();
        let (warnings, pause) = match with_bar(runner.progress(), Unit::Bytes, follower.step()).await {
            Ok(Step::Promoted) => return Ok(()),
            Ok(Step::Replaced) => {
                anyhow::bail!("another follower has taken over, so this one has stopped; run only one")
            }
            // Poll less often if the step was slow, because a large catalog is expensive to read.
            Ok(Step::Idle { warning, pause }) => {
                (Vec::from_iter(warning), (began.elapsed() * 2).clamp(pause, MAX_BACKOFF))
            }
            Ok(Step::Applied(applied)) => {
                // Convert the error to text, because the CLI treats a broken-pipe error as success.
                let printed = print_applied(global, &applied, output);
                printed.map_err(|error| anyhow::anyhow!("the follower cannot write its output: {error}"))?;
                (applied.warnings, Duration::ZERO)
            }
            Err(error) => {
                let error = reopened.err().unwrap_or_else(|| classify(error));
                let backoff = (MIN_BACKOFF * (1 << failures.min(8))).min(MAX_BACKOFF);
                failures += 1;
                // Report only repeated failures. A single one may just mean that the backup was pruned during the step.
                if failures > 1 {
                    follower.report(&format_error(&error)).await;
                }
                if failures >= DENIALS && is_denial(&error) {
                    return Err(error.context("the follower has stopped; start it again with valid credentials"));
                }
                notice(&format!("error: {}; trying again in {backoff:?}", format_error(&error)));
                tokio::time::sleep(backoff).await;
                continue;
            }
        };
        for warning in warnings {
            if !warned.contains(&warning) {
                notice(&format!("warning: {warning}"));
                warned.push(warning);
            }
        }
        // Some warnings name a backup, so the list must not grow for ever.
        warned.drain(..warned.len().saturating_sub(64));
        failures = 0;
        tokio::time::sleep(pause).await;
    }
}

fn is_denial(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(drover_backup::Error::is_denial)
        || error.downcast_ref().is_some_and(drover_client::Error::is_denial)
}

fn print_applied(global: &Global, applied: &Applied, output: &mut Output) -> std::io::Result<()> {
    let Applied { backup, rows, compared, .. } = applied;
    let id = &backup.id;
    let source = &backup.cluster;
    let how = if *compared { "compared" } else { "changed" };
    let text = format!("applied backup {id} of cluster {source}, as of {}: {rows} rows {how}", moment(backup.at));
    let at = backup.at.to_string();
    let object = json!({ "source": source, "backup": id, "backup_time": at, "rows": rows, "compared": compared });
    global.print(output, &text, object)?;
    output.flush()
}

/// Takes a backup before the stop, and one after it. The first finds most mistakes while clients still write, and keeps
/// a promotion from using the repository until the second is complete.
async fn stop_writes(global: &Global, args: StopArgs, output: &mut Output) -> anyhow::Result<()> {
    let recipients = args.recipients.load()?;
    let (repository, cluster) = args.repository.connect(global, Access::Write).await?;
    let runner = args.speed.runner(&repository, &cluster).encrypt_to(recipients);
    let mut options = CreateOptions { incremental: true, ..CreateOptions::default() };
    runner.inherit_hold(&mut options).await.map_err(classify)?;
    let first = runner.clone().preceding_stop();
    with_bar(first.progress(), Unit::Spans, first.create(&options)).await.map_err(classify)?;
    global.connect_cluster().await?.set_writes_stopped(true, &global.actor()).await?;
    let last = with_bar(runner.progress(), Unit::Spans, runner.create(&options)).await.map_err(|error| {
        classify(error).context("writes are stopped, but the last backup has failed; repeat the command")
    })?;
    announce(&runner, &last, &TakeArgs { with_tokens: false, label: None }, None).await;
    close(repository).await;
    let id = &last.backup.job.id;
    let at = last.backup.job.at;
    let text = format!("writes are stopped, and backup {id} has them all, as of {}", moment(at));
    Ok(global.print(output, &text, json!({ "writes_stopped": true, "backup": id, "backup_time": at.to_string() }))?)
}

async fn promote(
    global: &Global,
    repository: Option<RepositoryArgs>,
    ids: ReusedIds,
    options: &Options,
) -> anyhow::Result<Promoted> {
    let Some(repository) = repository else {
        let connection = Connection::new(global.connect_cluster().await?, global.actor());
        return Follower::promote_last_applied(&connection, ids).await.map_err(classify);
    };
    let advise = |error: anyhow::Error| match error.downcast_ref::<drover_backup::Error>() {
        Some(drover_backup::Error::Store(_)) => {
            error.context("cannot read the repository; if it is lost, pass --last-applied in its place")
        }
        _ => error,
    };
    let (runner, connection) = options.open(global, &repository, options.identities.load()?).await.map_err(advise)?;
    let follower = Follower::new(runner.clone(), connection, options.source.clone());
    with_bar(runner.progress(), Unit::Bytes, follower.promote(ids)).await.map_err(classify)
}

async fn status(global: &Global, output: &mut Output) -> anyhow::Result<Exit> {
    let status = global.connect_cluster().await?.keyspaces(false).await?;
    let found = status.standby;
    let is_stopped = status.writes_stopped;
    let shown = found.clone().map(Standby::from);
    if global.json {
        output.json(&json!({ "standby": shown, "writes_stopped": is_stopped }))?;
    } else if let Some((shown, progress)) = shown.as_ref().zip(found.and_then(|found| found.progress)) {
        let as_of = |id| format!("{id}, as of {}", moment(Timestamp::from_raw(progress.backup_at)));
        let lag = |seconds| {
            let overdue = if shown.overdue { ", overdue: check the follower and the backups" } else { "" };
            format!("{}{overdue}", humantime::format_duration(Duration::from_secs(seconds)))
        };
        for (name, value) in [
            ("state", Some(shown.state.clone())),
            ("source", shown.source.clone()),
            ("backup", shown.backup.as_ref().map(as_of)),
            ("lag", shown.lag_seconds.map(lag)),
            ("consistent at", shown.consistent_at.clone()),
        ] {
            output.line(&format!("{name:14} {}", value.as_deref().unwrap_or("-")))?;
        }
        if let Some(failure) = &shown.failure {
            output.line(&format!("{:14} {failure}", "failure"))?;
        }
    } else {
        notice("the cluster is not a standby");
    }
    if is_stopped && !global.json {
        output.line("writes         stopped")?;
    }
    Ok(if shown.is_some_and(|shown| !shown.overdue && shown.failure.is_none()) { Exit::Done } else { Exit::No })
}
