//! Restores a backup: check the target, record the job, find the files, write the rows, count them, record the end.
//!
//! A resumed restore compares every row again instead of trusting its recorded progress, because the target may have
//! been changed or rebuilt in between.

mod read;
mod write;

use std::time::Duration;

use drover_client::{Interval, Timestamp};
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
use crate::plan::restore as plan;
use crate::{Id, Read, RestoreJob, Result, Row, Runner, Settings};

/// How often to record the progress and fetch the routes.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// What to restore.
#[derive(Debug, Clone, Default)]
pub struct RestoreOptions {
    /// The backup, or the restore to resume. The default is the newest complete backup that has what is asked for.
    pub id: Option<Id>,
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
}

impl Runner {
    /// Restores a backup into an empty range. With read access to the repository, it records nothing.
    pub async fn restore(&self, options: &RestoreOptions) -> Result<Restored> {
        let job = self.define_restore(options).await?;
        let is_new = !options.resume && !self.repository.is_read_only;
        if is_new {
            self.repository.record(&[Fact::RestoreBegun(job.clone())]).await?;
        }
        self.set_resumable(Some(&job.id));
        let found = self.find_files(&job, is_new).await;
        if found.is_err() && is_new {
            self.give_up(&job.id).await?;
        }
        let (parts, settings) = found?;
        let (rows, expired) = self.write_rows(&job, parts).await?;
        self.check_open(&job.id).await?;
        if let Some(settings) = settings {
            self.cluster.set_settings(&settings).await?;
        }
        self.report(Fact::RestoreComplete(job.id.clone())).await?;
        self.set_resumable(None);
        Ok(Restored { job, rows, expired })
    }

    async fn define_restore(&self, options: &RestoreOptions) -> Result<RestoreJob> {
        let catalog = self.repository.catalog().await?;
        // Listing the holds also checks the cluster version and the caller's grant.
        let (cluster, now) = (self.cluster.id().await?, self.cluster.holds().await?.now);
        let job = match options.resume && !self.repository.is_read_only {
            true => plan::open_job(&catalog, options, &cluster)?.clone(),
            false => plan::new_job(&catalog, options, &cluster, Id::new(now, rand::random()))?,
        };
        if now <= job.at && guards::on(Guard::RestoreAfterItsTime) {
            refuse!(
                "the cluster's time, {now}, has not passed the time to restore, {}; nothing was changed; correct the \
                 clocks or wait",
                job.at
            );
        }
        if !options.resume {
            self.check_empty(&job.target).await?;
        }
        Ok(job)
    }

    async fn check_empty(&self, target: &Interval) -> Result<()> {
        let at = self.cluster.now().await?;
        let mut pages = self.cluster.read(Read { interval: target.clone(), at, since: None, after: None });
        while let Some(page) = pages.try_next().await? {
            if let Some(row) = page.first() {
                refuse!(
                    "the target range {target} is not empty: it has the key {}; nothing was changed; delete its keys, \
                     restore a smaller range, or use --prefix with --to-prefix",
                    escape(&row.key)
                );
            }
        }
        Ok(())
    }

    /// Returns the parts and settings that the job needs, after checking that they exist.
    async fn find_files(&self, job: &RestoreJob, is_new: bool) -> Result<(Vec<PartFile>, Option<Settings>)> {
        // This follows the record of the job, so a prune either shows here or sees the job.
        let catalog = self.repository.catalog().await?;
        if is_new {
            catalog.usable(Some(&job.backup))?;
        }
        let (mut parts, mut settings) = (Vec::new(), None);
        for backup in catalog.chain(&job.backup)? {
            let manifest = self.repository.manifest(backup).await?;
            let is_needed = |part: &PartFile| part.entry.rows > 0 && part.entry.keys.overlaps(&job.range);
            let needed: Vec<_> = part_files(&manifest).filter(is_needed).collect();
            self.repository.check_present(&backup.job.id, &needed).await?;
            parts.extend(needed);
            if job.settings && backup.job.at <= job.at {
                settings = manifest.settings;
            }
            if backup.job.at >= job.at {
                break;
            }
        }
        Ok((parts, settings))
    }

    /// Returns the numbers of restored and expired rows.
    async fn write_rows(&self, job: &RestoreJob, parts: Vec<PartFile>) -> Result<(u64, u64)> {
        let mut source = Rows::new(self, job, parts);
        let mut batcher = Batcher::new(job.target.clone(), self.cluster.route_starts().await?, self.batch_rows);
        let (mut writer, mut reported) = (Writer::new(self.clone(), job.id.clone()), Instant::now());
        while let Some(rows) = source.next().await? {
            for row in rows {
                if let Some(batch) = batcher.push(Row { key: job.target_key(row.key), ..row }) {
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
