//! The cluster's record of the last backup in each repository, for monitoring.

use std::time::Duration;

use drover_types::{Error, Timestamp};
use drover_wire::proto::v1;

use crate::Client;
use crate::request::millis;

/// The newest complete backup in a repository.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LastBackup {
    /// The repository's label.
    pub repository: String,
    /// The backup's id.
    pub id: String,
    /// The backup's snapshot.
    pub at: Timestamp,
    /// The age of that snapshot by the cluster's time.
    pub age: Duration,
    /// The time between backups, if a schedule takes them.
    pub period: Option<Duration>,
    /// Whether it covers only one keyspace or range. Unknown if it was recorded below cluster version 0.8.
    pub is_partial: Option<bool>,
}

impl Client {
    /// Records that the backup `id` of the snapshot `at` is complete, unless a newer one is recorded under this label.
    ///
    /// `scope` is zero for a backup of every key, and otherwise a digest of its keyspace and range.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, as for a partial backup under the label of another scope, or `TIMESTAMP_IN_FUTURE`. Unknown if
    /// a response was lost; the call is safe to repeat.
    pub async fn record_backup(
        &self,
        label: &str,
        id: &str,
        at: Timestamp,
        period: Option<Duration>,
        scope: u64,
    ) -> Result<(), Error> {
        let at = at.raw();
        let period_ms = period.map_or(0, millis);
        let scope = Some(scope);
        let call = self.call_any_node(|node, timeout_ms| async move {
            let backup = Some(v1::LastBackup { repository: label.to_owned(), id: id.to_owned(), at, period_ms, scope });
            node.history().record_backup(v1::RecordBackupRequest { backup, timeout_ms }).await
        });
        call.await.map(drop)
    }

    /// Stops monitoring a repository until its next backup, and returns whether it was monitored.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`. Unknown if a response was lost.
    pub async fn retire_repository(&self, label: &str, actor: &str) -> Result<bool, Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            let request = v1::RetireRepositoryRequest { repository: label.to_owned(), request_id, actor, timeout_ms };
            node.history().retire_repository(request).await
        });
        Ok(call.await?.changed)
    }

    /// Lists the last backup in each repository, by label.
    ///
    /// # Errors
    /// Always definite.
    pub async fn last_backups(&self) -> Result<Vec<LastBackup>, Error> {
        let call = self.read_any_node(|node, timeout_ms| async move {
            node.history().list_last_backups(v1::ListLastBackupsRequest { timeout_ms }).await
        });
        let v1::ListLastBackupsResponse { backups, now } = call.await?;
        let unix_ms = |raw| Timestamp::from_raw(raw).physical().unix_ms();
        let decode = |v1::LastBackup { repository, id, at, period_ms, scope }| LastBackup {
            repository,
            id,
            at: Timestamp::from_raw(at),
            age: Duration::from_millis(unix_ms(now).saturating_sub(unix_ms(at))),
            period: (period_ms > 0).then(|| Duration::from_millis(period_ms)),
            is_partial: scope.map(|scope| scope != 0),
        };
        Ok(backups.into_iter().map(decode).collect())
    }
}
