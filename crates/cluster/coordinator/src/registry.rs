//! Access to the catalog's keyspaces.

use std::sync::Arc;
use std::time::Instant;

use drover_catalog::CatalogRow;
use drover_catalog::keyspace::{KeyspaceRecord, Registry};
use drover_types::Error;
use drover_wire::CatalogPart;

use crate::coordinator::Coordinator;
use crate::op::mismatch;

impl Coordinator {
    /// Reads the current registry and keyspaces.
    ///
    /// # Errors
    /// If the catalog cannot be read; definite.
    pub async fn read_keyspaces(&self, deadline: Instant) -> Result<(Registry, Vec<Arc<KeyspaceRecord>>), Error> {
        let mut registry = Registry::default();
        let mut records = Vec::new();
        for row in self.catalog_rows(CatalogPart::Keyspaces, u32::MAX, deadline).await? {
            match row {
                CatalogRow::Registry(row) => registry = Arc::unwrap_or_clone(row),
                CatalogRow::Keyspace(record) => records.push(record),
                other => return Err(mismatch(&other, true)),
            }
        }
        Ok((registry, records))
    }
}
