//! `drover backup`, `drover restore` and `drover standby`. The work is in [`drover_backup`]; these are its arguments and its output.
//!
//! The data passes through this process, which reads the repository's credentials from its own environment.
//!
//! # Invariants
//!
//! - `list`, `show`, `verify` and `repair` need only the repository, and `status` and `retire` only the cluster.
//! - No repository is created unless the cluster responds.
//! - A backup or restore that stops and can be resumed says how.

mod args;
mod job;
mod keys;
mod report;
mod schedule;
pub mod standby;
mod status;

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use args::{BackupArgs, CreateArgs, PruneArgs, RepositoryArgs, ShareArgs, SpeedArgs};
pub use args::{Command, RestoreArgs, parse_lease};
use drover_backup::{
    Access, Catalog, Cluster, Connection, CreateOptions, Error, Existing, Id, Identities, Location, Progress,
    Repository, RestoreOptions, Restored, Retention, Runner, SharedRestore, Tally,
};
use drover_client::Reason;
pub use job::quoted;
use job::{Unit, with_bar};
pub use report::moment;

use super::notation::RangeArgs;
use super::{Exit, Global, Output, UsageError, notice};

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    match command {
        Command::Create(args) => create(global, args, output).await?,
        Command::List(repository) => {
            let repository = repository.open_and_warn(Access::Read).await?;
            let catalog = repository.catalog_with_progress().await.map_err(classify)?;
            report::list(global, &catalog, output)?;
        }
        Command::Show(BackupArgs { repository, id }) => {
            let catalog = repository.open_and_warn(Access::Read).await?.catalog().await.map_err(classify)?;
            let backup = id.map_or_else(|| catalog.usable(None), |id| catalog.backup(&id)).map_err(classify)?;
            report::show(global, &catalog, backup, &catalog.chain(&backup.job.id).map_err(classify)?, output)?;
        }
        Command::Verify { backup, identities } => return verify(global, backup, identities.load()?, output).await,
        Command::Repair(repository) => return repair(global, repository, output).await,
        Command::Prune(args) => prune(global, args, output).await?,
        Command::Schedule(args) => schedule::run(global, args, output).await?,
        Command::Status => return status::show(global, output).await,
        Command::Retire { label } => return status::retire(global, &label, output).await,
    }
    output.flush()?;
    Ok(Exit::Done)
}

/// Gives an error the type that selects its exit code.
pub fn classify(error: Error) -> anyhow::Error {
    match error {
        Error::Invalid(why) => UsageError(why).into(),
        Error::Refused(_) | Error::KeyspacesChanged(_) | Error::OtherRecipients(_) => {
            drover_client::Error::definite(Reason::FailedPrecondition, error.to_string()).into()
        }
        Error::Cluster(error) => error.into(),
        Error::Damaged(damage) => anyhow::anyhow!("{damage}; replace it from a copy, or use another backup"),
        error => error.into(),
    }
}

impl RepositoryArgs {
    fn parse(&self) -> anyhow::Result<Location> {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        let environment = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
        Location::parse(&self.location, environment, self.instance_credentials).map_err(classify)
    }

    async fn open(&self, access: Access) -> anyhow::Result<Repository> {
        Repository::open(&self.parse()?, access).await.map_err(classify)
    }

    async fn open_and_warn(&self, access: Access) -> anyhow::Result<Repository> {
        let repository = self.open(access).await?;
        self.warn_of_unlisted(&repository).await;
        Ok(repository)
    }

    /// Never fails: an unreadable file of another backup must not prevent a restore.
    async fn warn_of_unlisted(&self, repository: &Repository) {
        match repository.unlisted().await.as_deref() {
            Ok([]) => {}
            Ok(all @ [.., newest]) => notice(&format!(
                "warning: the catalog does not list {} backup(s) in the repository, the newest as of {}; they cannot \
                 be restored or pruned until you run `drover backup repair {}`",
                all.len(),
                moment(newest.at),
                quoted(&self.location)
            )),
            Err(error) => notice(&format!("warning: the catalog may not list every backup: {error}")),
        }
    }

    /// Opens both ends. Creates no repository unless the cluster responds.
    async fn connect(&self, global: &Global, access: Access) -> anyhow::Result<(Repository, Arc<dyn Cluster>)> {
        let location = self.parse()?;
        let cluster = Arc::new(Connection::new(global.connect_cluster().await?, global.actor()));
        let repository = Repository::open(&location, access).await.map_err(classify)?;
        if location.is_exposed() {
            let path = quoted(&location.to_string());
            notice(&format!("warning: other users have access to {location}; close it with `chmod o-rwx {path}`"));
        }
        self.warn_of_unlisted(&repository).await;
        Ok((repository, cluster))
    }
}

impl SpeedArgs {
    fn runner(&self, repository: &Repository, cluster: &Arc<dyn Cluster>) -> Runner {
        let runner = Runner::new(repository.clone(), Arc::clone(cluster));
        runner.parallel(self.parallel.map(usize::from)).max_rate(self.max_rate.as_u64())
    }
}

async fn close(repository: Repository) {
    if let Err(error) = repository.close().await {
        notice(&format!("warning: {error}; nothing is lost"));
    }
}

async fn create(global: &Global, args: CreateArgs, output: &mut Output) -> anyhow::Result<()> {
    let keyspace = global.keyspace.clone();
    let range = args.range.interval(global.notation())?;
    let hold = args.hold.unwrap_or(CreateOptions::default().hold);
    let mut options = CreateOptions { keyspace, range, incremental: args.incremental, at: args.at, hold };
    let worker = args.sharing.load()?;
    let recipients = args.recipients.load()?;
    let keys: String = recipients.names().iter().map(|name| format!(" --recipient {name}")).collect();
    let access = if args.incremental || args.resume.is_some() { Access::Write } else { Access::Create };
    let (repository, cluster) = args.repository.connect(global, access).await?;
    let runner = args.speed.runner(&repository, &cluster).encrypt_to(recipients).with_tokens(args.take.with_tokens);
    if args.hold.is_none() && args.resume.is_none() {
        runner.inherit_hold(&mut options).await.map_err(classify)?;
    }
    let work = async {
        match (&args.resume, worker) {
            (Some(id), _) => runner.resume(id, options.hold).await,
            (None, Some(worker)) => runner.create_shared(worker, &options, |note| notice(&note)).await,
            (None, None) => runner.create_without_gap(&options, |note| notice(&note)).await,
        }
    };
    let advice = |id: &Id| {
        let label = args.take.label.as_ref().map(|label| format!(" --label {label}")).unwrap_or_default();
        let rest = format!("--resume {id} --hold {}s{keys}{label}", options.hold.as_secs());
        let command = job::command(global, "backup create", &args.repository, &args.speed, &rest);
        format!("backup {id} is unfinished; {} `{command}`", how_to_continue(&args.sharing))
    };
    let created = job::run(runner.progress(), Unit::Spans, work, advice).await?;
    status::announce(&runner, &created, &args.take, None).await;
    close(repository).await;
    Ok(report::created(global, &created, output)?)
}

/// The words before the command that resumes a job.
fn how_to_continue(sharing: &ShareArgs) -> &'static str {
    if sharing.share.is_some() { "repeat this command, or continue in one process with" } else { "continue it with" }
}

pub async fn restore(global: &Global, args: RestoreArgs, output: &mut Output) -> anyhow::Result<Exit> {
    if args.to_keyspace.is_some() && global.keyspace.is_none() {
        return Err(UsageError("--to-keyspace needs --keyspace, which may be default".to_owned()).into());
    }
    let interval = |range: &RangeArgs| (!range.is_unbounded()).then(|| range.interval(global.notation())).transpose();
    let options = RestoreOptions {
        id: args.id,
        source: args.source,
        keyspace: global.keyspace.clone(),
        to_keyspace: args.to_keyspace,
        range: interval(&args.range)?,
        to_prefix: interval(&RangeArgs { prefix: args.to_prefix, ..RangeArgs::default() })?,
        at: args.at,
        settings: args.with_settings,
        resume: args.resume,
    };
    let worker = args.sharing.load()?;
    let identities = args.identities.load()?;
    let access = if args.read_only || args.dry_run { Access::Read } else { Access::Write };
    let (repository, cluster) = args.repository.connect(global, access).await?;
    let repository = repository.decrypt_with(identities);
    let catalog = repository.catalog().await.map_err(classify)?;
    let existing = args.missing_only.then_some(Existing::Keep).or(args.overwrite.then_some(Existing::Overwrite));
    let runner = args.speed.runner(&repository, &cluster).existing(existing).with_tokens(args.with_tokens);
    let advice = |id: &Id| match args.read_only {
        true if args.overwrite => String::from(
            "the restore is unfinished, and some rows may be written; with --read-only, repeating the command also \
             overwrites what clients have written since this run began",
        ),
        true => "the restore is unfinished, and some rows may be written; repeat the command with --resume".to_owned(),
        false => {
            let rest = format!("{id} --resume{}", args.identities.flags());
            let command = job::command(global, "restore", &args.repository, &args.speed, &rest);
            format!(
                "restore {id} is unfinished, and some rows may be written; {} `{command}`",
                how_to_continue(&args.sharing)
            )
        }
    };
    let progress = runner.progress();
    let restored = match worker {
        Some(worker) => job::run(progress, Unit::Bytes, runner.restore_shared(worker, &options), advice).await?,
        None if args.dry_run => {
            let restored = with_bar(progress, Unit::Bytes, runner.preview_restore(&options)).await;
            SharedRestore::Completed(Box::new(restored.map_err(classify)?))
        }
        None => {
            let restored = job::run(progress, Unit::Bytes, runner.restore(&options), advice).await?;
            SharedRestore::Completed(Box::new(restored))
        }
    };
    close(repository).await;
    match restored {
        SharedRestore::Completed(restored) => {
            warn_of_omissions(&catalog, &options, &restored)?;
            report::restored(global, &restored, args.dry_run, output)?;
        }
        SharedRestore::CompletedElsewhere { id, rows } => report::restored_elsewhere(global, &id, rows, output)?,
    }
    Ok(Exit::Done)
}

/// Warns of what the operator may have expected from a restore, but did not get.
fn warn_of_omissions(catalog: &Catalog, options: &RestoreOptions, restored: &Restored) -> anyhow::Result<()> {
    let source = &catalog.backup(&restored.job.backup).map_err(classify)?.job;
    let is_default_range = options.id.is_none() && !options.resume && options.range.is_none();
    let related = || catalog.complete().filter(|other| other.job.same_lineage(source) || !source.is_whole());
    if let Some(other) = related().find(|other| !restored.job.range.covers(&other.job.range))
        && is_default_range
    {
        notice(&format!("warning: only {} was restored; backup {} has other keys", restored.job.range, other.job.id));
    }
    let mut others = related().filter(|other| !other.job.same_series(source));
    if let Some(other) = others.find(|other| other.job.keyspace_names().any(|name| !restored.keyspaces.contains(name)))
        && is_default_range
        && options.keyspace.is_none()
    {
        notice(&format!("warning: backup {} has keyspaces that were not restored", other.job.id));
    }
    if restored.job.tokens {
        notice(
            "warning: this restore makes tokens that were revoked since the backup valid again; review `drover token \
             list`, and revoke them again",
        );
    }
    restored.warnings.iter().for_each(|warning| notice(&format!("warning: {warning}")));
    if restored.tally == Tally::default() && restored.warnings.is_empty() {
        notice("warning: the backup has no keys in this range at that time; check the range, the id and --at");
    }
    Ok(())
}

async fn verify(
    global: &Global,
    args: BackupArgs,
    identities: Identities,
    output: &mut Output,
) -> anyhow::Result<Exit> {
    let repository = args.repository.open_and_warn(Access::Read).await?.decrypt_with(identities);
    let progress = Progress::default();
    let work = repository.verify(args.id.as_ref(), &progress);
    let verified = with_bar(&progress, Unit::Bytes, work).await.map_err(classify)?;
    if !verified.is_recorded {
        let recorded = async {
            let repository = args.repository.open(Access::Write).await?;
            repository.record_verified(&verified).await?;
            close(repository).await;
            anyhow::Ok(())
        };
        if let Err(error) = recorded.await {
            notice(&format!("warning: `drover backup list` will not show this result: {error}"));
        }
    }
    if args.id.is_none() {
        let catalog = repository.catalog().await.map_err(classify)?;
        let checked = &catalog.backup(&verified.id).map_err(classify)?.job;
        for other in catalog.series().into_iter().filter(|other| !other.job.same_series(checked)) {
            let id = &other.job.id;
            notice(&format!("warning: backup {id} is of another keyspace, range or cluster, and was not checked"));
        }
        let unchecked = catalog.complete().filter(|other| !verified.chain.contains(&other.job.id)).count();
        if unchecked > 0 && !global.json {
            notice(&format!(
                "checked only the newest chain, and not {unchecked} other backup(s); to check one, add its id from \
                 `drover backup list`"
            ));
        }
    }
    let printed = report::verified(global, &verified, output).and_then(|()| output.flush());
    // A closed pipe must not turn damage into success.
    if verified.damage.is_empty() { Ok(printed.map(|()| Exit::Done)?) } else { Ok(Exit::No) }
}

async fn repair(global: &Global, args: RepositoryArgs, output: &mut Output) -> anyhow::Result<Exit> {
    let repository = args.open(Access::Repair).await?;
    let repaired = repository.repair().await.map_err(classify)?;
    close(repository).await;
    let printed = report::repaired(global, &repaired, output).and_then(|()| output.flush());
    let is_whole = repaired.skipped.is_empty() && repaired.damage.is_empty();
    if is_whole { Ok(printed.map(|()| Exit::Done)?) } else { Ok(Exit::No) }
}

async fn prune(global: &Global, args: PruneArgs, output: &mut Output) -> anyhow::Result<()> {
    let now_unix_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis().try_into()?;
    let by_age = args.keep_for.map(|age| Retention::For { age, now_unix_ms });
    let retention = by_age.or(args.keep_last.map(Retention::Last)).or(args.abandon.map(Retention::Abandon));
    let repository = args.repository.open_and_warn(if args.dry_run { Access::Read } else { Access::Write }).await?;
    let pruned = repository.prune(&retention.expect("clap requires one"), None).await.map_err(classify)?;
    close(repository).await;
    Ok(report::pruned(global, &pruned, args.dry_run, output)?)
}
