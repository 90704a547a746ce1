//! Tells the cluster of a complete backup, so that its metrics show when backups stop.

use std::time::Duration;

use drover_client::{Client, DEFAULT_KEYSPACE};

use crate::cluster::retry;
use crate::format::checksum;
use crate::{BackupJob, Connection, Id, Result, Runner};

impl Runner {
    /// Records a complete backup in the cluster, with the `period` of its schedule if it has one.
    pub async fn announce(&self, job: &BackupJob, label: Option<&str>, period: Option<Duration>) -> Result<()> {
        let Some(Connection { client, .. }) = self.cluster.connection() else { return Ok(()) };
        let inherited = if label.is_none() && period.is_none() { self.series_label(client, job).await? } else { None };
        let chosen = label.map(str::to_owned).or(inherited).unwrap_or_else(|| self.default_label(job));
        let id = job.id.to_string();
        Ok(retry!(client.record_backup(&chosen, &id, job.at, period, scope(job)))?)
    }

    /// The label of an earlier backup in the series. With a new label, a manual backup would later raise an alert.
    async fn series_label(&self, client: &Client, job: &BackupJob) -> Result<Option<String>> {
        let mut records = retry!(client.last_backups())?;
        let catalog = self.repository.catalog().await?;
        let is_in_series = |id: Id| catalog.backup(&id).is_ok_and(|backup| backup.job.same_series(job));
        records.retain(|last| last.id.parse().is_ok_and(is_in_series));
        Ok(records.into_iter().max_by_key(|last| (last.period.is_some(), last.at)).map(|last| last.repository))
    }

    /// A digest, so that nodes learn no path. It includes the range, or a partial backup would silence the alert for a
    /// missing full one.
    fn default_label(&self, BackupJob { keyspace, range, .. }: &BackupJob) -> String {
        let location = self.repository.canonical_name();
        let keyspace = keyspace.as_deref().unwrap_or_default();
        let end = range.end().as_key().cloned().unwrap_or_default();
        let parts = [location.as_bytes(), keyspace.as_bytes(), &range.start()[..], &end[..]];
        format!("repo-{:08x}", checksum(&parts.join(&0)) >> 32)
    }
}

/// Zero for a backup of every key, and otherwise a digest of its keyspace and range.
fn scope(job: &BackupJob) -> u64 {
    if job.is_whole() {
        return 0;
    }
    let keyspace = job.keyspace.as_deref().unwrap_or(DEFAULT_KEYSPACE);
    let end = job.range.end().as_key().cloned().unwrap_or_default();
    checksum(&[keyspace.as_bytes(), &job.range.start()[..], &end[..]].join(&0)).max(1)
}
