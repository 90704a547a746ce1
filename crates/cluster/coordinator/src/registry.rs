//! Access to the catalog's keyspaces.

use std::sync::Arc;
use std::time::Instant;

use drover_catalog::keyspace::{KEYSPACES_SINCE, KeyspaceCommand, KeyspaceRecord, Registry};
use drover_catalog::{CatalogCommandKind, CatalogReply, CatalogRow, HISTORY_SINCE, RequestId};
use drover_types::Error;
use drover_wire::CatalogPart;

use crate::coordinator::{Coordinator, unexpected_response};

// One cached check of the cluster version serves both features.
const _: () = assert!(matches!(KEYSPACES_SINCE, HISTORY_SINCE));

impl Coordinator {
    /// Reads the current registry and keyspaces.
    ///
    /// # Errors
    /// If the cluster version is too low, or the catalog cannot be read; definite.
    pub async fn read_keyspaces(&self, deadline: Instant) -> Result<(Registry, Vec<Arc<KeyspaceRecord>>), Error> {
        self.require_history(deadline).await?;
        let (mut registry, mut records) = (Registry::default(), Vec::new());
        for row in self.catalog_rows(CatalogPart::Keyspaces, u32::MAX, deadline).await? {
            match row {
                CatalogRow::Registry(row) => registry = Arc::unwrap_or_clone(row),
                CatalogRow::Keyspace(record) => records.push(record),
                other => return Err(unexpected_response(&other).for_read()),
            }
        }
        Ok((registry, records))
    }

    /// Runs a keyspace command. It never reaches a leader that may be too old to decode it.
    ///
    /// # Errors
    /// As for [`Coordinator::change_catalog`].
    pub async fn change_keyspace(
        &self,
        request_id: RequestId,
        actor: String,
        command: KeyspaceCommand,
        deadline: Instant,
    ) -> Result<CatalogReply, Error> {
        self.require_history(deadline).await?;
        self.change_catalog(request_id, actor, CatalogCommandKind::Keyspace(command), deadline).await
    }
}
