//! Makes a standby's keyspaces match those of a backup. Keyspaces that a protocol port serves stay detached and marked
//! as importing.

use std::time::Duration;

use drover_client::{DEFAULT_KEYSPACE, Interval, KeyspaceState};
use futures::TryStreamExt;

use crate::cluster::retry;
use crate::plan::batch::Batcher;
use crate::plan::staging::{Staged, unwanted};
use crate::restore::mirror::compare;
use crate::{BackupJob, Cluster, Connection, Cursor, Keyspace, Read, Result, ServedChange};

const DROP_POLL: Duration = Duration::from_millis(50);
const BATCH_ROWS: usize = 1_024;

impl Connection {
    /// Makes the irreversible keyspace changes: drops old keyspaces, sets up new ones and copies the staged rows into
    /// place. Repeat the call to finish after an interruption.
    pub(super) async fn change_keyspaces(&self, backup: &BackupJob, staged: &[Staged]) -> Result<()> {
        let found = self.keyspaces().await?;
        let is_staging = |one: &Keyspace| staged.iter().any(|staged| staged.keyspace == one.name);
        let (staging, old): (Vec<_>, Vec<_>) = unwanted(&found.named, backup).into_iter().partition(is_staging);
        self.drop_keyspaces(&old).await?;
        self.set_up_keyspaces(&backup.keyspaces).await?;
        for Staged { keyspace, to_keyspace, keys } in staged.iter().filter(|one| found.get(&one.keyspace).is_some()) {
            self.copy_rows(keyspace, to_keyspace.as_deref().unwrap_or(DEFAULT_KEYSPACE), keys).await?;
        }
        self.drop_keyspaces(&staging).await
    }

    /// Makes `keys` of the keyspace `to` equal to those of `from`.
    pub(super) async fn copy_rows(&self, from: &str, to: &str, keys: &Interval) -> Result<()> {
        let from = self.keyspace(from).await?;
        let to = self.keyspace(to).await?;
        let mut batcher = Batcher::new(keys.clone(), to.route_starts().await?, BATCH_ROWS);
        let mut after = None;
        loop {
            // Read each page at a new snapshot, because a single snapshot would expire during a long copy.
            let pages = from.read(Read { after, ..Read::new(keys.clone(), self.now().await?, None) });
            let page = pages.try_filter(|page| std::future::ready(!page.is_empty())).try_next().await?;
            let Some(page) = page else { break };
            after = page.last().map(|row| Cursor { key: row.key.clone(), commit_ts: row.commit_ts });
            for row in page {
                if let Some(batch) = batcher.push(row) {
                    compare(&*to, &batch).await?;
                }
            }
        }
        compare(&*to, &batcher.finish()).await?;
        Ok(())
    }

    /// Drops these keyspaces and waits until they are gone. Also waits for drops that an earlier follower began.
    pub(super) async fn drop_keyspaces(&self, keyspaces: &[Keyspace]) -> Result<()> {
        for keyspace in keyspaces {
            if keyspace.served.is_some() {
                self.change_served(keyspace, ServedChange::Detach).await?;
            } else if keyspace.is_adopted() {
                self.set_up_keyspace(&Keyspace { refuse: true, ..keyspace.clone() }).await?;
            }
            // Do not retry: the catalog refuses a second drop once the keyspace is gone.
            self.client.drop_keyspace(&keyspace.name, &self.actor).await?;
        }
        while retry!(self.client.keyspaces(false))?.keyspaces.iter().any(|one| one.state() == KeyspaceState::Dropping) {
            tokio::time::sleep(DROP_POLL).await;
        }
        Ok(())
    }

    /// Creates or updates the `wanted` keyspaces. It skips those that already match, because it runs for every backup.
    pub(super) async fn set_up_keyspaces(&self, wanted: &[Keyspace]) -> Result<()> {
        let found = self.keyspaces().await?;
        for keyspace in wanted {
            let old = found.get(&keyspace.name);
            let Some(served) = &keyspace.served else {
                if old.is_none_or(|old| old.refuse != keyspace.refuse || (old.alias && !keyspace.alias)) {
                    self.set_up_keyspace(keyspace).await?;
                }
                continue;
            };
            let old = old.and_then(|old| old.served.as_ref());
            if old.is_some_and(|old| old.attached) {
                self.change_served(keyspace, ServedChange::Detach).await?;
            }
            if old.is_none_or(|old| !old.importing) {
                self.change_served(keyspace, ServedChange::BeginImport).await?;
            }
            if old.is_some_and(|old| old.history_ms != served.history_ms) {
                let history = Duration::from_millis(served.history_ms);
                self.set_history(&keyspace.name, history).await?;
            }
        }
        Ok(())
    }
}
