//! Manual backups. A manual backup must not shorten the previous backup's hold or leave a gap in the restorable time
//! range.

use std::time::Duration;

use drover_client::Timestamp;

use super::{CreateOptions, Created, MAX_HOLD, MIN_LEASE};
use crate::plan::create::{can_extend, discontinuity, lost_snapshot};
use crate::share::Stage;
use crate::{BackupJob, Error, Holds, Result, Runner};

impl Runner {
    /// Extends `options.hold` to at least the remaining time of the hold that this backup will replace.
    pub async fn inherit_hold(&self, options: &mut CreateOptions) -> Result<()> {
        if let Some((open, holds)) = self.previous(options).await?
            && can_extend(&open, &holds)
            && let Some(end) = holds.expires_at.get(&open.id.hold())
        {
            let left = Duration::from_millis(end.physical().unix_ms().saturating_sub(holds.now.physical().unix_ms()));
            options.hold = options.hold.max(left).min(MAX_HOLD);
        }
        Ok(())
    }

    /// Like [`Runner::create`], but keeps every point in time since the last backup restorable. A full backup releases
    /// the hold on that history, so this first closes the open chain with an incremental backup. Returns the last
    /// backup taken, and calls `note` if the chain cannot be closed.
    pub async fn create_without_gap(&self, options: &CreateOptions, note: impl Fn(String)) -> Result<Created> {
        let previous = if options.incremental { None } else { self.previous(options).await? };
        // Check the stage after reading `previous`, which may be the shared backup itself if this worker is late.
        let has_begun = self.has_begun(Stage::Backup).await?;
        let Some((previous, holds)) = previous.filter(|_| !has_begun) else {
            return self.create_stage(Stage::Backup, options).await;
        };
        // Include tokens if the previous backup did, or a standby would keep the old ones. This needs recipients,
        // because a plaintext backup with tokens is refused.
        let runner = self.clone().with_tokens(self.with_tokens || (previous.tokens && !self.recipients.is_empty()));
        // Another worker may have closed the chain since `holds` was read.
        let can_close = can_extend(&previous, &holds) || self.has_begun(Stage::Closing).await?;
        if can_close && options.at.is_none_or(|at| previous.at < at) {
            let why = match runner.close_and_create(&previous, options, &note).await? {
                Ok(created) => return Ok(created),
                Err(why) => why,
            };
            let id = previous.id;
            note(format!("warning: {why}, so the moments between backup {id} and this one cannot be restored"));
        }
        runner.create_stage(Stage::Backup, options).await
    }

    /// The inner error says why a gap is unavoidable. The caller then still has to take the backup.
    async fn close_and_create(
        &self,
        open: &BackupJob,
        options: &CreateOptions,
        note: &impl Fn(String),
    ) -> Result<Result<Created, String>> {
        let found = self.cluster.keyspaces().await?;
        if let Some(why) = discontinuity(open, &found) {
            return Ok(Err(why));
        }
        let first = CreateOptions { hold: options.hold.max(MIN_LEASE), ..options.clone() };
        let error = match self.create_stage(Stage::Closing, &CreateOptions { incremental: true, ..first.clone() }).await
        {
            Ok(closed) => {
                let BackupJob { id, at, .. } = closed.backup.job;
                let full = CreateOptions { at: Some(at), ..options.clone() };
                return Ok(Ok(Created { closing: Some(id), ..self.create_stage(Stage::Backup, &full).await? }));
            }
            Err(error) => error,
        };
        let has_history = matches!(error, Error::BrokenChain(_) | Error::OtherRecipients(_));
        let why = error.ends_chain()?;
        if !has_history || lost_snapshot(open, &found).is_some() {
            return Ok(Err(why));
        }
        // The old chain cannot be extended, so start a new chain where it ends. Start one tick later, so that the new
        // chain sorts after the old one.
        let start = Timestamp::from_raw(open.at.raw() + 1);
        let full = match self.create_stage(Stage::NewChain, &CreateOptions { at: Some(start), ..first }).await {
            Ok(full) => full,
            Err(error) => return Ok(Err(error.ends_chain()?)),
        };
        note(format!("{why}, so full backup {} starts a new chain where that one ends", full.backup.job.id));
        if options.at == Some(start) {
            return Ok(Ok(full));
        }
        self.create_stage(Stage::Backup, &CreateOptions { incremental: true, ..options.clone() }).await.map(Ok)
    }

    /// The newest backup in the series of `options`.
    async fn previous(&self, options: &CreateOptions) -> Result<Option<(BackupJob, Holds)>> {
        let holds = self.cluster.holds().await?;
        let catalog = self.repository.catalog().await?;
        let newest = catalog.newest(&self.draft(&catalog, options, holds.now).await?);
        Ok(newest.map(|newest| (newest.job.clone(), holds)))
    }
}
