//! Access to the catalog's keyspaces.

use std::sync::Arc;
use std::time::Instant;

use drover_catalog::keyspace::{KEYSPACES_SINCE, KeyspaceRecord, Registry};
use drover_catalog::{CatalogRow, HISTORY_SINCE};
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
}
