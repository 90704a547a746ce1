//! Gives a standby the keyspaces of a backup. The served ones stay detached, and marked as importing.

use std::time::Duration;

use drover_client::KeyspaceState;

use crate::cluster::{is_temporary, retry};
use crate::{Cluster, Connection, Keyspace, Result, ServedChange};

const DROP_POLL: Duration = Duration::from_millis(50);

impl Connection {
    /// Returns when these keyspaces are gone, and any that an earlier follower began to drop.
    pub(super) async fn drop_keyspaces(&self, keyspaces: &[Keyspace]) -> Result<()> {
        for keyspace in keyspaces {
            if keyspace.served.is_some() {
                self.change_served(keyspace, ServedChange::Detach).await?;
            } else if keyspace.is_forwarded() && !keyspace.alias {
                self.set_up_keyspace(&Keyspace { refuse: true, ..keyspace.clone() }).await?;
            }
            // A repeated drop would be refused once the keyspace is gone.
            self.client.drop_keyspace(&keyspace.name, &self.actor).await?;
        }
        while retry!(self.client.keyspaces(false))?.keyspaces.iter().any(|one| one.state() == KeyspaceState::Dropping) {
            tokio::time::sleep(DROP_POLL).await;
        }
        Ok(())
    }

    /// Sends no command for a keyspace that needs none, since this runs for every backup.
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
                retry!(self.client.set_keyspace_history(&keyspace.name, history, &self.actor))?;
            }
        }
        Ok(())
    }
}
