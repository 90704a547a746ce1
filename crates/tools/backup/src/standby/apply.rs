//! Brings a standby to the state of one backup.
//!
//! A *round* applies one backup. It first writes the rows, which can be undone from MVCC history. It then *commits* by
//! saving a position that lists the remaining, irreversible changes to keyspaces and settings. Any follower or
//! promotion can finish the round from that position.

use std::sync::Arc;
use std::time::Duration;

use drover_catalog::standby::MAX_POSITION_BYTES;
use drover_client::Timestamp;

use super::Applied;
use super::claim::{Claim, Misfit};
use super::settings::Update;
use crate::error::refuse;
use crate::plan::cadence::Period;
use crate::plan::pieces::Mode;
use crate::plan::standby::{Partial, Position, Round};
use crate::restore::source::Source;
use crate::{Backup, BackupJob, Catalog, Cluster, Error, RestoreJob, Result, Runner, Status};

/// How long to wait for the standby's clock to pass a backup's.
const MAX_CLOCK_WAIT: Duration = Duration::from_secs(10);

impl Claim {
    /// Applies `target`. If the standby already has its rows, this only finishes the last round.
    pub async fn apply(&mut self, runner: &Runner, catalog: &Catalog, target: &Backup) -> Result<Applied> {
        if self.position.has(&target.job) {
            let warnings = self.finish().await?;
            return Ok(Applied { backup: self.applied()?.clone(), rows: 0, compared: false, warnings });
        }
        // Publish the previous round first: a promotion may roll this round back to the held snapshot, which must match
        // `applied`. Skip its pending settings, because the cluster may refuse them permanently; this round brings its
        // own.
        if self.position.is_unfinished() && self.position.partial.is_none() {
            self.finish_keyspaces().await?;
            self.publish().await?;
        }
        let chain = catalog.chain(&target.job.id)?;
        match self.run_round(runner, catalog, target).await {
            // The damage is in an older chain, which was read only for its changes. Fall back to a full comparison,
            // which needs only the target's chain.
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
        let version = self.connection.version().await?;
        self.wait_until_after(target.job.at).await?;
        let found = self.connection.keyspaces().await?;
        let Round { job, is_reversible, drops, keyspaces, staged, reads, during, applied, mut warnings } =
            Round::new(catalog, target, &self.position, &found, self.progress.consistent_at.is_some())?;
        let mut sources = Vec::new();
        for (pieces, backups) in &reads {
            pieces.iter().filter_map(|piece| piece.served.as_ref()).try_for_each(|one| one.check_version(version))?;
            sources.extend(runner.survey(&job, pieces, runner.find_parts(backups, pieces).await?).await?);
        }
        sources.retain(|source| source.piece.mode == Mode::Compare || !source.parts.is_empty());
        let compared = sources.iter().any(|source| source.piece.mode == Mode::Compare);
        let settings = runner.repository.manifest(target).await?.read_settings(&runner.repository.identities)?;
        let update = Update::new(settings, &applied, &self.position.imported)?;
        self.check_limits(&runner, &job, &sources).await?;

        // Save the position first, so that a crash leaves the rows marked partial.
        self.may_have_writes_in_flight = true;
        self.position = during;
        self.progress.source = applied.cluster.clone();
        self.progress.period_ms = Period::of(catalog, &target.job).ms;
        self.progress.consistent_at.take_if(|_| !is_reversible);
        self.record().await?;

        self.connection.drop_keyspaces(&drops).await?;
        self.connection.set_up_keyspaces(&keyspaces).await?;
        if self.position.applied.is_none() {
            warnings.extend(runner.place(&job.id, &sources).await?);
        }
        let rows = runner.write_rows(&job, sources).await?.written();

        let settings = update.map(|update| update.announce(&mut self.position.imported));
        let whole =
            Position { applied: Some(applied.clone()), partial: None, staged, settings, ..self.position.clone() };
        self.commit(whole).await?;
        warnings.extend(self.finish().await?);
        Ok(Applied { backup: applied, rows, compared, warnings })
    }

    /// Checks that the backup's rows fit the cluster's size limits. A refusal may last for days, so a refused backup is
    /// read again only if the limits change, and checks of later backups are rate-limited.
    async fn check_limits(&mut self, runner: &Runner, job: &RestoreJob, sources: &[Source]) -> Result<()> {
        // No quota applies to a follower.
        let fit = runner.read_fit(|_| false, false).await?;
        let limits = fit.as_ref().map(|fit| [fit.key_bytes, fit.value_bytes, fit.batch_bytes]);
        if let Some(last) = self.misfit.as_ref().filter(|last| last.backup == job.backup && last.limits == limits) {
            return Err(Error::Refused(last.why.clone()));
        }
        let checked = runner.check_fit(job, sources, fit, self.misfit.is_some()).await;
        match &checked {
            Ok(()) => self.misfit = None,
            Err(Error::Refused(why)) => {
                self.misfit = Some(Misfit { backup: job.backup.clone(), limits, why: why.clone() });
            }
            Err(_) => {}
        }
        checked
    }

    /// Commits the round by saving `position` with its pending steps. If the cluster cannot store it, this releases the
    /// snapshot of the previous backup instead, so that a promotion without the repository is refused until the round
    /// ends.
    async fn commit(&mut self, position: Position) -> Result<()> {
        if position.is_unfinished() {
            let is_stored = position.encode().len() <= MAX_POSITION_BYTES;
            // Staging releases the held snapshot too: a keyspace that replaces one of the same name would look empty at
            // that snapshot.
            let has_staged = position.staged.as_ref().is_some_and(|staged| !staged.is_empty());
            self.progress.consistent_at.take_if(|_| !is_stored || has_staged);
            if is_stored {
                self.position = position.clone();
            }
            self.record().await?;
        }
        self.position = position;
        Ok(())
    }

    /// Completes a round whose rows are written, without the repository. Returns warnings.
    pub async fn finish(&mut self) -> Result<Vec<String>> {
        self.finish_keyspaces().await?;
        // Apply the settings after the keyspaces, because grants and quotas refer to keyspaces.
        let applied = self.applied()?.clone();
        let settings = self.position.settings.take();
        let warnings = match Update::new(settings, &applied, &self.position.imported)? {
            Some(update) => update.apply(&self.connection, &applied, &mut self.position.imported).await?,
            None => Vec::new(),
        };
        self.publish().await?;
        self.may_have_writes_in_flight = false;
        Ok(warnings)
    }

    async fn finish_keyspaces(&mut self) -> Result<()> {
        self.may_have_writes_in_flight = true;
        let Some(staged) = self.position.staged.take() else { return Ok(()) };
        match self.position.renumbering.take() {
            Some(settings) => self.connection.finish_renumbering(self.applied()?, &staged, &settings).await,
            None => self.connection.change_keyspaces(self.applied()?, &staged).await,
        }
    }

    /// Records the applied backup for the status, and the snapshot at which readers see exactly that backup.
    async fn publish(&mut self) -> Result<()> {
        let (id, at) = self.applied().map(|applied| (applied.id.to_string(), applied.at.raw()))?;
        // A promotion keeps the existing snapshot of this backup. With a later one, watches would deliver the writes of
        // a round that the promotion has rolled back.
        let is_shown = self.progress.consistent_at.is_some() && self.progress.backup.as_ref() == Some(&id);
        if !(self.promotes && is_shown) {
            self.progress.consistent_at = Some(self.connection.now().await?.raw());
        }
        self.progress.backup = Some(id);
        self.progress.backup_at = at;
        self.record().await
    }

    pub fn applied(&self) -> Result<&BackupJob> {
        let Some(applied) = &self.position.applied else { refuse!("the standby has applied no backup") };
        Ok(applied)
    }

    /// Waits until the standby's clock has passed `at`. Otherwise keys would outlive their expiry, and times stored by
    /// the protocol ports would be in the future. It also records how far the source's clock is ahead,
    /// which a promotion needs.
    async fn wait_until_after(&mut self, at: Timestamp) -> Result<()> {
        let mut now = self.connection.now().await?;
        if self.position.note_lead(at, now) && self.position.applied.is_some() {
            self.record().await?;
        }
        while now <= at {
            let behind = Duration::from_millis(at.physical().unix_ms() - now.physical().unix_ms() + 1);
            if behind > MAX_CLOCK_WAIT {
                refuse!(
                    "the cluster's time, {now}, has not passed the time of the backup, {at}; nothing was changed; \
                     correct the clocks or wait"
                );
            }
            tokio::time::sleep(behind).await;
            now = self.connection.now().await?;
        }
        Ok(())
    }
}
