//! Restores a backup: check the target, record the job, find the files, set up the keyspaces, write the rows, count
//! them, attach the served keyspaces, record the end.
//!
//! A resumed restore compares every row again instead of trusting its recorded progress, because the target may have
//! been changed or rebuilt in between.

mod read;
mod served;
mod write;

use std::collections::BTreeSet;
use std::time::Duration;

use drover_client::{DEFAULT_KEYSPACE, Interval, Timestamp};
use drover_guards::{self as guards, Guard};
use drover_keys::escape;
use futures::TryStreamExt;
use read::Rows;
use tokio::time::Instant;
use write::Writer;

use crate::chain::{PartFile, part_files};
use crate::error::refuse;
use crate::format::fact::Fact;
use crate::plan::batch::Batcher;
use crate::plan::pieces::{Piece, Pieces};
use crate::plan::restore as plan;
use crate::{Damage, Id, Keyspaces, Read, RestoreJob, Result, Row, Runner, Settings};

/// How often to record the progress and fetch the routes.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// What to restore.
#[derive(Debug, Clone, Default)]
pub struct RestoreOptions {
    /// The backup, or the restore to resume. The default is the newest complete backup that has what is asked for.
    pub id: Option<Id>,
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
    /// Also restore users, roles and the balance policy.
    pub settings: bool,
    /// Continue an unfinished restore.
    pub resume: bool,
}

/// A complete restore.
#[derive(Debug, Clone)]
#[non_exhaustive]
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
}

impl Runner {
    /// Restores a backup into an empty range. With read access to the repository, it records nothing.
    pub async fn restore(&self, options: &RestoreOptions) -> Result<Restored> {
        let (job, Pieces { keyspaces, pieces, mut warnings }) = self.define_restore(options).await?;
        let is_new = !options.resume && !self.repository.is_read_only;
        if is_new {
            self.repository.record(&[Fact::RestoreBegun(job.clone())]).await?;
        }
        self.set_resumable(Some(&job.id));
        let found = self.find_files(&job, &pieces, is_new).await;
        if found.is_err() && is_new {
            self.give_up(&job.id).await?;
        }
        let (parts, settings) = found?;
        self.progress.update(|status| status.total = parts.iter().flatten().map(|part| part.entry.bytes).sum());
        for keyspace in &keyspaces {
            self.check_open(&job.id).await?;
            self.cluster.set_up_keyspace(keyspace).await?;
        }
        let mut open = Vec::new();
        for (piece, parts) in pieces.iter().zip(parts) {
            if let Some(served) = &piece.served {
                self.check_open(&job.id).await?;
                if !self.begin_served(&job, served, options.resume).await? {
                    let name = &served.target.name;
                    warnings
                        .push(format!("an earlier restore has already opened keyspace {name}, so it stays as it is"));
                    continue;
                }
            }
            open.push((piece, parts));
        }
        let detached: Vec<_> = open.iter().filter_map(|(piece, _)| piece.served.as_ref()).collect();
        let (mut rows, mut expired) = (0, 0);
        for (piece, parts) in open {
            let written = self.in_keyspace(piece.to_keyspace.as_deref()).await?.write_rows(&job, piece, parts).await?;
            (rows, expired) = (rows + written.0, expired + written.1);
        }
        self.check_open(&job.id).await?;
        // The settings may take the right to attach from the caller.
        for served in detached {
            self.end_served(&job, served).await?;
        }
        if let Some(settings) = settings {
            for name in self.cluster.set_settings(&settings).await? {
                warnings.push(format!("the cluster has no keyspace {name}, so the grants on it were not restored"));
            }
        }
        self.report(Fact::RestoreComplete(job.id.clone())).await?;
        self.set_resumable(None);
        let names = pieces.into_iter().map(|piece| piece.to_keyspace.unwrap_or_else(|| DEFAULT_KEYSPACE.to_owned()));
        Ok(Restored { job, rows, expired, keyspaces: names.collect(), warnings })
    }

    async fn define_restore(&self, options: &RestoreOptions) -> Result<(RestoreJob, Pieces)> {
        let catalog = self.repository.catalog().await?;
        // Listing the holds also checks the cluster version and the caller's grant.
        let (cluster, now) = (self.cluster.id().await?, self.cluster.holds().await?.now);
        let found = self.cluster.keyspaces().await?;
        let job = match options.resume && !self.repository.is_read_only {
            true => plan::open_job(&catalog, options, &cluster)?.clone(),
            false => plan::new_job(&catalog, options, &cluster, &found, Id::new(now, rand::random()))?,
        };
        if now <= job.at && guards::on(Guard::RestoreAfterItsTime) {
            refuse!(
                "the cluster's time, {now}, has not passed the time to restore, {}; nothing was changed; correct the \
                 clocks or wait",
                job.at
            );
        }
        let pieces = Pieces::of(&catalog, &job, &found)?;
        pieces.check(&found)?;
        if !options.resume {
            for (keyspace, target) in pieces.targets(&found) {
                self.check_empty(keyspace, &target, &found).await?;
            }
        }
        Ok((job, pieces))
    }

    async fn check_empty(&self, keyspace: Option<&str>, target: &Interval, found: &Keyspaces) -> Result<()> {
        let Some(Row { key, .. }) = self.first_row(keyspace, target).await? else { return Ok(()) };
        let name = keyspace.unwrap_or(DEFAULT_KEYSPACE);
        if found.get(name).is_some_and(|found| found.served.is_some()) {
            return served::not_empty(name);
        }
        refuse!(
            "the target range {target} of keyspace {name} is not empty: it has the key {}; nothing was changed; delete \
             its keys, restore a smaller range, or use --to-keyspace, or --prefix with --to-prefix",
            escape(&key)
        )
    }

    async fn first_row(&self, keyspace: Option<&str>, target: &Interval) -> Result<Option<Row>> {
        let at = self.cluster.now().await?;
        let cluster = self.in_keyspace(keyspace).await?.cluster;
        let mut pages = cluster.read(Read { interval: target.clone(), at, since: None, after: None });
        while let Some(page) = pages.try_next().await? {
            if let Some(row) = page.into_iter().next() {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// Returns the parts of each piece and the settings, after checking that they exist.
    async fn find_files(
        &self,
        job: &RestoreJob,
        pieces: &[Piece],
        is_new: bool,
    ) -> Result<(Vec<Vec<PartFile>>, Option<Settings>)> {
        // This follows the record of the job, so a prune either shows here or sees the job.
        let catalog = self.repository.catalog().await?;
        if is_new {
            catalog.usable(Some(&job.backup))?;
        }
        let (mut parts, mut settings) = (vec![Vec::new(); pieces.len()], None);
        for backup in catalog.chain_to(&job.backup, job.at)? {
            let manifest = self.repository.manifest(backup).await?;
            let (spans, mut needed) = (backup.job.spans().unwrap_or_default(), Vec::new());
            for part in part_files(&manifest).filter(|part| part.entry.rows > 0) {
                let span = spans.get(part.entry.span as usize);
                let (keyspace, _) = span.ok_or_else(|| Damage::new(&part.path, "the catalog lacks its span"))?;
                for (piece, parts) in pieces.iter().zip(&mut parts) {
                    if piece.stored_in == keyspace.map(|one| one.id) && part.entry.keys.overlaps(&piece.stored) {
                        parts.push(part.clone());
                        needed.push(part.clone());
                    }
                }
            }
            self.repository.check_present(&backup.job.id, &needed).await?;
            if job.settings && backup.job.at <= job.at {
                settings = manifest.settings;
            }
        }
        Ok((parts, settings))
    }

    /// Returns the numbers of restored and expired rows.
    async fn write_rows(&self, job: &RestoreJob, piece: &Piece, parts: Vec<PartFile>) -> Result<(u64, u64)> {
        let mut source = Rows::new(self, &piece.stored, job.at, parts);
        let mut batcher = Batcher::new(piece.target.clone(), self.cluster.route_starts().await?, self.batch_rows);
        let (mut writer, mut reported) = (Writer::new(self.clone(), job.id.clone()), Instant::now());
        while let Some(rows) = source.next().await? {
            for row in rows {
                let row = match &piece.served {
                    Some(served) => served.convert(row),
                    None => Some(row),
                };
                let Some(row) = row else { continue };
                // The key that equals a prefix belongs to `default`.
                let Some(key) = piece.mapping.user_key(&row.key).filter(|key| !key.is_empty()) else { continue };
                if let Some(batch) = batcher.push(Row { key: job.target_key(key), ..row }) {
                    writer.start(batch).await?;
                }
            }
            if reported.elapsed() >= REPORT_INTERVAL {
                self.report(Fact::RestoreProgress { id: job.id.clone(), rows: self.progress.status().rows }).await?;
                batcher.route_starts = self.cluster.route_starts().await?;
                reported = Instant::now();
            }
        }
        writer.start(batcher.finish()).await?;
        writer.finish().await
    }

    async fn report(&self, fact: Fact) -> Result<()> {
        if self.repository.is_read_only { Ok(()) } else { self.repository.record(&[fact]).await }
    }

    async fn check_open(&self, id: &Id) -> Result<()> {
        if !self.repository.is_read_only
            && guards::on(Guard::RestoreFenced)
            && self.repository.has_ended(id, true).await?
        {
            self.set_resumable(None);
            refuse!("another process completed or abandoned restore {id}, so this one has stopped");
        }
        Ok(())
    }
}
