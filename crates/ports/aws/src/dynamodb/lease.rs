//! Schema leases, which let a node use a cached table definition instead of reading it in every transaction.
//!
//! Reading a definition grants a lease for [`LEASE_MS`] from that snapshot, during which the schema cannot change. A
//! schema change first *suspends* the granting of leases, and waits for the existing ones to end. A request without a
//! valid lease still succeeds: its transaction reads and validates the definition.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use drover_kit::adapter::{Result, Txn};
use drover_types::Timestamp;
use tokio::time::Instant;

use crate::dynamodb::rows;
use crate::dynamodb::table::Table;

/// The length of a lease. All nodes must agree on it, so treat it as part of the stored format.
pub(crate) const LEASE_MS: u64 = 1000;
/// A node reads the definition again at this age.
const RENEW_MS: u64 = 500;
/// A transaction uses a lease only if this much time remains for its commit.
const MARGIN_MS: u64 = 250;
const _: () = assert!(RENEW_MS + MARGIN_MS < LEASE_MS);

/// The last timestamp of a lease that starts at `start`.
pub(crate) fn end_of(start: Timestamp) -> Timestamp {
    Timestamp::new(start.physical().saturating_add_ms(LEASE_MS), 0)
}

/// A definition, and when it was read.
#[derive(Clone)]
pub(crate) struct Lease {
    table: Arc<Table>,
    pub snapshot: Timestamp,
    /// The local time at which the read started, which is before its snapshot.
    requested: Instant,
}

impl Deref for Lease {
    type Target = Table;

    fn deref(&self) -> &Table {
        &self.table
    }
}

impl Lease {
    pub fn new(table: Table, snapshot: Timestamp, requested: Instant) -> Self {
        Self { table: Arc::new(table), snapshot, requested }
    }

    /// The last timestamp at which the schema is certainly current. `None` if leases were suspended.
    pub fn end(&self) -> Option<Timestamp> {
        self.suspension.is_none().then(|| end_of(self.snapshot))
    }

    /// Whether a request that arrived at `arrived` may start with this definition.
    pub fn is_fresh(&self, arrived: Instant) -> bool {
        let max_age_ms = if self.suspension.is_none() { RENEW_MS } else { 0 };
        arrived < self.requested + Duration::from_millis(max_age_ms)
    }

    /// Ensures that `txn` commits only under this schema, by bounding its commit timestamp or else by validating the
    /// definition. Returns false if the schema has already changed. `txn` must have begun after the lease.
    pub async fn protect(&self, txn: &mut Txn) -> Result<bool> {
        match self.end().filter(|end| txn.now().physical().saturating_add_ms(MARGIN_MS) < end.physical()) {
            Some(end) => txn.commit_by(end).map(|()| true),
            None => Ok(read_table(txn, &self.name).await?.is_some_and(|current| current.has_schema_of(self))),
        }
    }
}

/// Reads a definition, which the commit validates.
pub(crate) async fn read_table(txn: &mut Txn, name: &str) -> Result<Option<Table>> {
    txn.get(&rows::definition_key(name)).await?.map(|row| Table::decode(&row.value)).transpose()
}
