//! The nodes that advertise a protocol in the catalog.

use std::time::{Duration, Instant};

use drover_catalog::CatalogRow;
use drover_types::{Error, NodeId};
use drover_wire::CatalogPart;
use parking_lot::Mutex;

use crate::status::NodeView;

const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The catalog's rows of nodes, and a revision that they are at least as new as.
#[derive(Default)]
pub(super) struct Directory(Mutex<(u64, Vec<CatalogRow>)>);

impl Directory {
    /// The address at which each node serves `keyspace`. Reads the catalog only if it has changed.
    pub async fn addresses(
        &self,
        view: &NodeView,
        protocol: &str,
        keyspace: &str,
    ) -> Result<Vec<(NodeId, String)>, Error> {
        let revision = view.topology.current().revision;
        if self.0.lock().0 < revision {
            let deadline = Instant::now() + READ_TIMEOUT;
            let rows = view.front.coordinator().catalog_rows(CatalogPart::Nodes, u32::MAX, deadline).await?;
            *self.0.lock() = (revision, rows);
        }
        let address = |row: &CatalogRow| {
            let CatalogRow::Node(node) = row else { return None };
            let port =
                node.presence.as_ref()?.ports().find(|port| port.protocol == protocol && port.keyspace == keyspace)?;
            Some((node.id, port.address.to_owned()))
        };
        Ok(self.0.lock().1.iter().filter_map(address).collect())
    }

    /// Whether a node was being drained or decommissioned at the last read.
    pub fn is_leaving(&self, id: NodeId) -> bool {
        self.0.lock().1.iter().any(|row| match row {
            CatalogRow::Node(node) => node.id == id && node.draining,
            _ => *row == CatalogRow::Decommission(id),
        })
    }
}
