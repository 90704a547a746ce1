//! Reads the users, roles, tokens and keyspaces from the catalog's leader, which proves its leadership for each read.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::CatalogRow;
use drover_catalog::access::Access;
use drover_catalog::keyspace::{KeyspaceState, Keyspaces, Registry};
use drover_coordinator::Coordinator;
use drover_types::{Error, PhysicalMs};
use drover_wire::CatalogPart;

/// Timeout for reading the revision. It is short, so that the next poll soon finds a new leader.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for reading all rows.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of one poll.
pub(super) struct Reading {
    /// `None` if the caller's revision is current.
    pub access: Option<(Access, Keyspaces)>,
    pub cluster_time: PhysicalMs,
}

/// Reads the oracle's time, and the rows unless their revision is `known`.
pub(super) async fn poll(coordinator: Arc<Coordinator>, known: Option<u64>) -> Result<Reading, Error> {
    let deadline = Instant::now() + POLL_TIMEOUT;
    let cluster_time = coordinator.next_timestamp(deadline).await?.physical();
    let (first_row, _) = read_access(&coordinator, 1, deadline).await?;
    let access = match known == Some(first_row.revision) {
        true => None,
        false => Some(read_access(&coordinator, u32::MAX, Instant::now() + FETCH_TIMEOUT).await?),
    };
    Ok(Reading { access, cluster_time })
}

/// Reads up to `limit` rows.
pub async fn read_access(
    coordinator: &Coordinator,
    limit: u32,
    deadline: Instant,
) -> Result<(Access, Keyspaces), Error> {
    let mut access = Vec::new();
    let mut registry = Registry::default();
    let mut keyspaces = Vec::new();
    for row in coordinator.catalog_rows(CatalogPart::Access, limit, deadline).await? {
        match row {
            CatalogRow::Access(row) => access.push(row),
            CatalogRow::Registry(row) => registry = Arc::unwrap_or_clone(row),
            CatalogRow::Keyspace(row) if row.keyspace.state != KeyspaceState::Dropping => {
                keyspaces.push(row.keyspace.clone())
            }
            _ => {}
        }
    }
    Ok((Access::from_iter(access), Keyspaces::new(registry.version, registry.marker, registry.is_reserved, keyspaces)))
}
