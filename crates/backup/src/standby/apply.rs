//! Brings a standby to the state of one backup.

use std::sync::Arc;
use std::time::Duration;

use drover_client::Timestamp;

use super::Applied;
use super::claim::Claim;
use super::settings::Update;
use crate::error::refuse;
use crate::plan::pieces::Mode;
use crate::plan::standby::{Partial, Round};
use crate::{Backup, Catalog, Cluster, Error, Result, Runner, Status};

/// How long to wait for the standby's clock to pass a backup's.
const MAX_CLOCK_WAIT: Duration = Duration::from_secs(10);

impl Claim {
    pub async fn apply(&mut self, runner: &Runner, catalog: &Catalog, target: &Backup) -> Result<Applied> {
        let chain = catalog.chain(&target.job.id)?;
        match self.run_round(runner, catalog, target).await {
            // The changes came from an older chain, which a comparison does not need.
            Err(Error::Damaged(damage)) if chain.iter().all(|link| !damage.is_in(&link.job.id)) => {
                self.position.partial = Some(Partial::Anywhere);
                let mut applied = self.run_round(runner, catalog, target).await?;
                applied.warnings.push(format!("{damage}, so the standby was compared with a later chain"));
                Ok(applied)
            }
            result => result,
        }
    }

    async fn run_round(&mut self, runner: &Runner, catalog: &Catalog, target: &Backup) -> Result<Applied> {
        let mut runner = runner.clone();
        runner.cluster = Arc::new(self.connection.clone());
        runner.progress.update(|status| *status = Status::default());
        // Read and check everything first, so that a damaged or pruned backup mostly fails before the first change.
        let found = self.connection.keyspaces().await?;
        let Round { job, drops, ends_history, reads, during, applied, mut warnings } =
            Round::new(catalog, target, &self.position, &found)?;
        let (version, mut sources) = (self.connection.version().await?, Vec::new());
        for (pieces, backups) in &reads {
            pieces.iter().filter_map(|piece| piece.served.as_ref()).try_for_each(|one| one.check_version(version))?;
            sources.extend(runner.survey(&job, pieces, runner.find_parts(backups, pieces).await?).await?);
        }
        sources.retain(|source| source.piece.mode == Mode::Compare || !source.parts.is_empty());
        let compared = sources.iter().any(|source| source.piece.mode == Mode::Compare);
        let total = sources.iter().flat_map(|source| &source.parts).map(|part| part.entry.bytes).sum();
        runner.progress.update(|status| status.total = total);
        let settings = runner.repository.manifest(target).await?.read_settings(&runner.repository.identities)?;
        let update = Update::new(settings, &applied, &self.position.imported)?;
        self.wait_until_after(job.at).await?;

        // The record precedes the changes that it allows for.
        (self.is_spent, self.position, self.progress.source) = (true, during, applied.cluster.clone());
        update.iter().for_each(|update| update.announce(&mut self.position.imported));
        self.progress.consistent_at.take_if(|_| ends_history);
        self.record().await?;

        self.connection.drop_keyspaces(&drops).await?;
        self.connection.set_up_keyspaces(&applied.keyspaces).await?;
        if self.position.applied.is_none() {
            warnings.extend(runner.place(&job.id, &sources).await?);
        }
        let rows = runner.write_rows(&job, sources).await?.written();
        // The settings follow the keyspaces, because grants and quotas name them.
        if let Some(update) = update {
            let pieces: Vec<_> = reads.into_iter().flat_map(|(pieces, _)| pieces).collect();
            warnings.extend(update.apply(&runner, &self.connection, &job, &pieces, &mut self.position.imported).await?);
        }

        (self.progress.backup, self.progress.backup_at) = (Some(applied.id.to_string()), applied.at.raw());
        self.progress.consistent_at = Some(self.connection.now().await?.raw());
        (self.position.applied, self.position.partial) = (Some(applied.clone()), None);
        self.record().await?;
        self.is_spent = false;
        Ok(Applied { backup: applied, rows, compared, warnings })
    }

    /// On a clock that is behind, keys would outlive their expiry, and the ports' stored times would lie in the future.
    async fn wait_until_after(&self, at: Timestamp) -> Result<()> {
        loop {
            let now = self.connection.now().await?;
            if now > at {
                return Ok(());
            }
            let behind = Duration::from_millis(at.physical().unix_ms() - now.physical().unix_ms() + 1);
            if behind > MAX_CLOCK_WAIT {
                refuse!(
                    "the cluster's time, {now}, has not passed the time of the backup, {at}; nothing was changed; \
                     correct the clocks or wait"
                );
            }
            tokio::time::sleep(behind).await;
        }
    }
}
