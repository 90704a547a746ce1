//! The steps of a schedule: find what is due, take that backup or one that can succeed, and prune.

use std::time::Duration;

use crate::format::fact::Fact;
use crate::{BackupJob, Created, Due, Error, Pruned, Result, Retention, Runner, Schedule, State};

impl Runner {
    /// Returns the next step of a schedule.
    pub async fn due(&self, schedule: &Schedule) -> Result<Due> {
        self.check_token_backup(&schedule.full()).await?;
        let catalog = self.repository.catalog().await?;
        let holds = self.cluster.holds().await?;
        let keyspaces = self.cluster.keyspaces().await?;
        schedule.due(&catalog, &self.draft(&catalog, &schedule.full(), holds.now).await?, &holds, &keyspaces)
    }

    /// Takes a full backup of the present if `error` shows that the chain cannot continue, after telling `warn` why.
    /// Returns any other error.
    pub async fn start_over(&self, schedule: &Schedule, error: Error, warn: impl FnOnce(String)) -> Result<Created> {
        warn(error.ends_chain()?);
        self.create(&schedule.full()).await
    }

    /// Prunes the backups in the series of `newest` that are more than `age` older. That includes unfinished ones
    /// without a hold, which cannot be resumed and would keep the files of their chains for ever.
    pub async fn prune_before(&self, newest: &BackupJob, age: Duration) -> Result<Pruned> {
        let catalog = self.repository.catalog().await?;
        let holds = self.cluster.holds().await?;
        let now_unix_ms = newest.at.physical().unix_ms();
        let is_lost = |job: &&BackupJob| {
            job.same_series(newest)
                && Duration::from_millis(now_unix_ms.saturating_sub(job.at.physical().unix_ms())) > age
                && !holds.at.contains_key(&job.id.hold())
        };
        let unfinished = catalog.backups().filter(|backup| backup.state == State::Unfinished);
        let lost: Vec<_> = unfinished.map(|backup| &backup.job).filter(is_lost).map(|job| job.id.clone()).collect();
        self.repository.record(&lost.iter().cloned().map(Fact::Retired).collect::<Vec<_>>()).await?;
        let mut pruned = self.repository.prune(&Retention::For { age, now_unix_ms }, Some(newest)).await?;
        pruned.retired.extend(lost);
        Ok(pruned)
    }
}
