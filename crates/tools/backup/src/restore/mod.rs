//! Restores a backup: check the target, record the job, find the files, set up the keyspaces, place the target,
//! write the rows, count them, record the descent, attach the served keyspaces, record the end.
//!
//! A resumed restore compares every row again instead of trusting its recorded progress, because the target may have
//! been changed or rebuilt in between.

mod budget;
mod check;
mod claim;
mod files;
mod in_place;
mod lanes;
pub(crate) mod mirror;
mod place;
mod read;
mod served;
mod shared;
pub(crate) mod source;
mod targets;
mod write;

use std::collections::BTreeSet;

use drover_client::{DEFAULT_KEYSPACE, Interval, Timestamp};
use drover_guards::{self as guards, Guard};
use drover_types::escape;
use futures::{StreamExt, TryStreamExt, stream};

pub use self::shared::SharedRestore;
use self::source::Source;
use crate::chain::{PartFile, part_files};
use crate::cluster::first_row;
use crate::error::refuse;
use crate::format::fact::Fact;
use crate::format::note::{InPlace, Note};
use crate::limits::replaced_quotas;
use crate::plan::pieces::{Piece, Pieces};
use crate::plan::restore as plan;
use crate::{
    Backup, Damage, Error, Id, Keyspace, Keyspaces, Outcome, RestoreJob, Result, Row, Runner, Settings, Tally,
};

const MANIFESTS_AT_ONCE: usize = 16;

/// What to restore.
#[derive(Debug, Clone, Default)]
pub struct RestoreOptions {
    /// The backup, or the restore to resume. The default is the newest complete backup that has what is asked for.
    pub id: Option<Id>,
    /// Without an id, the lineage or the cluster whose backups to use. The default is the one that has replaced all others.
    pub source: Option<String>,
    /// The default is every keyspace of the backup, or `default` if there is a range.
    pub keyspace: Option<String>,
    /// Restore into this keyspace instead, which is created if necessary.
    pub to_keyspace: Option<String>,
    /// The default is the backup's range.
    pub range: Option<Interval>,
    /// The keys of the prefix that replaces `range`, which must then be the keys of a prefix too.
    pub to_prefix: Option<Interval>,
    /// The default is the backup's snapshot.
    pub at: Option<Timestamp>,
    /// Also restore users, roles, quotas and the policies.
    pub settings: bool,
    /// Continue an unfinished restore.
    pub resume: bool,
}

/// A complete restore.
#[derive(Debug, Clone)]
pub struct Restored {
    pub job: RestoreJob,
    /// Includes the rows that an earlier run wrote.
    pub rows: u64,
    /// Further rows that were live at the point in time, but have expired since.
    pub expired: u64,
    /// The keyspaces that it wrote to.
    pub keyspaces: BTreeSet<String>,
    /// What the operator might expect, but was not restored.
    pub warnings: Vec<String>,
    /// What became of each row.
    pub tally: Tally,
}

impl Restored {
    fn new(job: RestoreJob, pieces: Vec<Piece>, tally: Tally, warnings: Vec<String>) -> Self {
        let names = pieces.into_iter().map(|piece| piece.to_keyspace.unwrap_or_else(|| DEFAULT_KEYSPACE.to_owned()));
        let rows = tally.written();
        let expired = tally.count(Outcome::Expired);
        Self { job, rows, expired, keyspaces: names.collect(), warnings, tally }
    }
}

/// The parts of each piece, and the settings to restore.
struct Files {
    parts: Vec<Vec<PartFile>>,
    settings: Option<Settings>,
}

/// A restore whose indexes have been read.
struct Work {
    job: RestoreJob,
    /// The plain keyspaces to set up.
    keyspaces: Vec<Keyspace>,
    pieces: Vec<Piece>,
    /// One for each piece.
    sources: Vec<Source>,
    settings: Option<Settings>,
    /// The keyspaces whose quotas the settings replace.
    replaced_quotas: BTreeSet<String>,
    warnings: Vec<String>,
}

impl Work {
    fn sources_of(&self, pieces: &[usize]) -> Vec<Source> {
        pieces.iter().map(|index| self.sources[*index].clone()).collect()
    }
}

impl Runner {
    /// Restores a backup into an empty range, or as [`Runner::existing`] allows. With read access to the repository, it
    /// records nothing.
    pub async fn restore(&self, options: &RestoreOptions) -> Result<Restored> {
        let options = &RestoreOptions { settings: options.settings || self.with_tokens, ..options.clone() };
        let (job, pieces) = self.define_restore(options).await?;
        match job.in_place.as_ref().map(|how| how.began) {
            Some(began) => self.restore_in_place(options, job, pieces, began).await,
            None => self.run_restore(options, job, pieces).await,
        }
    }

    /// Returns what [`Runner::restore`] would do. Changes neither a key nor the repository.
    pub async fn preview_restore(&self, options: &RestoreOptions) -> Result<Restored> {
        let mut runner = self.clone();
        runner.is_dry_run = true;
        runner.repository.is_read_only = true;
        runner.restore(options).await
    }

    async fn run_restore(&self, options: &RestoreOptions, job: RestoreJob, pieces: Pieces) -> Result<Restored> {
        let is_new = !options.resume && !self.repository.is_read_only;
        if is_new {
            let note = job.in_place.clone().map(|how| Note::InPlace { id: job.id.clone(), how });
            self.repository.note(note.as_slice()).await?;
            self.repository.record(&[Fact::RestoreBegun(self.stored_restore(&job))]).await?;
        }
        self.set_resumable(Some(&job.id));
        let files = self.find_files(&job, &pieces.pieces, is_new).await;
        if files.is_err() && is_new {
            self.give_up(&job.id).await?;
        }
        let mut work = self.survey_work(job, pieces, files?).await?;
        if let Some(share) = &self.share {
            return Box::pin(self.run_shared(&share.worker, work)).await;
        }
        let adds_rows = work.job.in_place.is_none() && !options.resume;
        let fit = self.read_fit(|name| !work.replaced_quotas.contains(name), adds_rows).await?;
        if self.is_dry_run {
            let mut runner = self.clone();
            runner.fit = fit;
            runner.start_progress(&work.sources);
            let tally = runner.write_rows(&work.job, work.sources).await?;
            return Ok(Restored::new(work.job, work.pieces, tally, work.warnings));
        }
        let checked = self.check_fit(&work.job, &work.sources, fit, false).await;
        if is_new && matches!(checked, Err(Error::Refused(_))) {
            self.give_up(&work.job.id).await?;
        }
        checked?;
        let mut open = self.open_targets(&work, options.resume).await?;
        self.place_targets(&mut work, &open).await?;
        let tally = loop {
            let written = self.write_rows(&work.job, work.sources_of(&open)).await;
            match written {
                Ok(tally) => break tally,
                Err(error) => open = self.still_open(&work, &open, error).await?,
            }
        };
        self.finish_restore(work, &open, tally).await
    }

    async fn survey_work(&self, job: RestoreJob, pieces: Pieces, files: Files) -> Result<Work> {
        let Pieces { keyspaces, pieces, warnings } = pieces;
        let Files { parts, settings } = files;
        let sources = self.survey(&job, &pieces, parts).await?;
        let replaced_quotas =
            settings.as_ref().map(|settings| replaced_quotas(settings, &pieces)).transpose()?.unwrap_or_default();
        Ok(Work { job, keyspaces, pieces, sources, settings, replaced_quotas, warnings })
    }

    /// Hides the job's keys in an encrypted repository.
    fn stored_restore(&self, job: &RestoreJob) -> RestoreJob {
        let identities = &self.repository.identities;
        let hides = !identities.is_empty() && (job.range != Interval::all() || job.target != Interval::all());
        if hides { job.encrypted(identities) } else { job.clone() }
    }

    async fn define_restore(&self, options: &RestoreOptions) -> Result<(RestoreJob, Pieces)> {
        let catalog = self.repository.catalog().await?;
        // Listing the holds also checks the cluster version and the caller's grant.
        let cluster = self.cluster.id().await?;
        let now = self.cluster.holds().await?.now;
        self.check_takes_writes().await?;
        let found = self.cluster.keyspaces().await?;
        let job = match options.resume && !self.repository.is_read_only {
            true => plan::open_job(&catalog, options, &cluster)?.clone(),
            false => {
                let job = plan::new_job(&catalog, options, &cluster, &found, Id::new(now, rand::random()))?;
                let keyspaces = found.named.iter().map(|one| one.name.clone()).collect();
                let in_place = self.existing.map(|existing| InPlace { existing, began: now, keyspaces });
                RestoreJob { in_place, tokens: self.with_tokens, ..job }
            }
        };
        if self.existing.is_some() && self.existing != job.existing() {
            refuse!(
                "restore {0} began without this flag; nothing was changed; omit --missing-only and --overwrite, or end \
                 it with `drover backup prune REPO --abandon {0}` and start a new one",
                job.id
            );
        }
        if self.with_tokens || job.tokens {
            plan::check_tokens(&catalog, &job)?;
            // A missing role or an old cluster must show before the rows are written.
            self.check_token_import().await?;
        }
        self.repository.identities.check(&catalog.backup(&job.backup)?.job)?;
        if now <= job.at && guards::on(Guard::RestoreAfterItsTime) {
            refuse!(
                "the cluster's time, {now}, has not passed the time to restore, {}; nothing was changed; correct the \
                 clocks or wait",
                job.at
            );
        }
        let pieces = Pieces::of(&catalog, &job, &found)?;
        pieces.check(&found)?;
        let served: Vec<_> = pieces.pieces.iter().filter_map(|piece| piece.served.as_ref()).collect();
        let version = if served.is_empty() { None } else { self.cluster.version().await? };
        served.iter().try_for_each(|piece| piece.check_version(version))?;
        if !options.resume {
            for keyspace in pieces.claiming(&found) {
                self.check_unclaimed(keyspace).await?;
            }
        }
        if !options.resume && job.in_place.is_none() {
            for (keyspace, target) in pieces.targets(&found) {
                self.check_empty(keyspace, &target, &found).await?;
            }
        }
        Ok((job, pieces))
    }

    async fn check_unclaimed(&self, Keyspace { name, prefix, .. }: &Keyspace) -> Result<()> {
        let Some(Row { key, .. }) = self.first_row(None, &Interval::under(prefix)).await? else { return Ok(()) };
        refuse!(
            "the new keyspace {name} would take a prefix of keyspace default that is not empty: it has the key {}; \
             nothing was changed; delete its keys, or use --keyspace with --to-keyspace",
            escape(&key)
        )
    }

    async fn check_empty(&self, keyspace: Option<&str>, target: &Interval, found: &Keyspaces) -> Result<()> {
        let name = keyspace.unwrap_or(DEFAULT_KEYSPACE);
        if let Some(served) = found.get(name).and_then(|found| found.served.as_ref()) {
            return self.check_served_is_empty(name, served).await;
        }
        let Some(Row { key, .. }) = self.first_row(keyspace, target).await? else { return Ok(()) };
        refuse!(
            "the target range {target} of keyspace {name} is not empty: it has the key {}; nothing was changed; pass \
             --missing-only or --overwrite, or restore elsewhere with --to-keyspace, or --prefix with --to-prefix",
            escape(&key)
        )
    }

    async fn first_row(&self, keyspace: Option<&str>, target: &Interval) -> Result<Option<Row>> {
        let at = self.cluster.now().await?;
        let cluster = self.in_keyspace(keyspace).await?.cluster;
        Ok(first_row(&*cluster, target, at).await?)
    }

    /// Returns the parts of each piece and the settings, after checking that they exist.
    async fn find_files(&self, job: &RestoreJob, pieces: &[Piece], is_new: bool) -> Result<Files> {
        // This follows the record of the job, so a prune either shows here or sees the job.
        let catalog = self.repository.catalog().await?;
        if is_new {
            catalog.usable(Some(&job.backup))?;
        }
        let chain = catalog.chain_to(&job.backup, job.at)?;
        let settings = match chain.iter().rfind(|backup| job.settings && backup.job.at <= job.at) {
            Some(backup) => self.repository.manifest(backup).await?.read_settings(&self.repository.identities)?,
            None => None,
        };
        Ok(Files { parts: self.find_parts(&chain, pieces).await?, settings })
    }

    /// Returns the parts that `backups` have of each piece, after checking that they exist.
    pub(crate) async fn find_parts(&self, backups: &[&Backup], pieces: &[Piece]) -> Result<Vec<Vec<PartFile>>> {
        let mut parts = vec![Vec::new(); pieces.len()];
        let reads: Vec<_> = backups.iter().map(|backup| self.parts_of(backup, pieces)).collect();
        let mut found = stream::iter(reads).buffered(MANIFESTS_AT_ONCE);
        while let Some(of_backup) = found.try_next().await? {
            of_backup.into_iter().for_each(|(piece, part)| parts[piece].push(part));
        }
        Ok(parts)
    }

    /// The parts of one backup, each with the index of a piece that needs it.
    async fn parts_of(&self, backup: &Backup, pieces: &[Piece]) -> Result<Vec<(usize, PartFile)>> {
        let manifest = self.repository.manifest(backup).await?;
        let spans = backup.job.spans().unwrap_or_default();
        let mut needed = Vec::new();
        for mut part in part_files(&manifest).filter(|part| part.entry.rows > 0) {
            let span = spans.get(part.entry.span as usize);
            let (keyspace, keys) = span.ok_or_else(|| Damage::new(&part.path, "the catalog lacks its span"))?;
            if !backup.job.recipients.is_empty() {
                part.entry.keys = keys.clone();
            }
            for (index, piece) in pieces.iter().enumerate() {
                if piece.stored_in == keyspace.map(|one| one.id) && part.entry.keys.overlaps(&piece.stored) {
                    needed.push((index, part.clone()));
                }
            }
        }
        let parts: Vec<_> = needed.iter().map(|(_, part)| part.clone()).collect();
        self.repository.check_present(&backup.job.id, &parts).await?;
        Ok(needed)
    }

    async fn report(&self, fact: Fact) -> Result<()> {
        if self.repository.is_read_only { Ok(()) } else { self.repository.record(&[fact]).await }
    }

    /// Fails if the job has ended, or another worker has finished this runner's slice. It fences a late runner only if
    /// it follows the snapshot or the claim that the runner's next change depends on.
    async fn check_open(&self, id: &Id) -> Result<()> {
        if self.repository.is_read_only || !guards::on(Guard::RestoreFenced) {
            return Ok(());
        }
        if self.repository.has_ended(id, true).await? {
            self.set_resumable(None);
            refuse!(
                "another process completed or abandoned restore {id}, so this one has stopped; see `drover backup list`"
            );
        }
        if let Some(slice) = self.slice
            && self.is_recorded(id, slice, false).await?
        {
            refuse!("another worker has finished this part of restore {id}");
        }
        Ok(())
    }
}
