//! Keeps `Settle` from reporting a write as unapplied if it may have gone to a cluster that this one has replaced.
//!
//! A backup has a write's rows but not its idempotency record, and a recovery may lose either. A `Settle` does not say
//! when the write was sent; it has only `not_after`, which is later by any amount. So a missing record never proves
//! anything about a key that was taken over, unless the client knows that the write went to this lineage.

use std::time::Instant;

use drover_catalog::CatalogRow;
use drover_catalog::keyspace::Keyspaces;
use drover_catalog::lineage::{Descent, Lineage};
use drover_catalog::standby::Standby;
use drover_types::{Error, GroupId, Idempotency, Interval, KeyspaceId, Reason, Timestamp, WriteKind};
use drover_wire::CatalogPart;

use super::{Layout, Target, breaks};
use crate::coordinator::Coordinator;
use crate::dispatch::{Attempts, CallError};
use crate::routing::{Backoff, Reader};

impl Coordinator {
    /// Fails with an unknown outcome if this cluster has no record of the write but a predecessor may have had one.
    /// Writes no record itself, because that would give a later caller a definite answer that may be wrong.
    pub(crate) async fn check_foreign_settle(
        &self,
        keyspace: KeyspaceId,
        settle: &WriteKind,
        idempotency: &Idempotency,
        deadline: Instant,
    ) -> Result<(), Error> {
        // A coordinator over fixed routes has no catalog.
        if self.routes().is_known() && self.dispatcher().directory().members(GroupId::DEFAULT).is_empty() {
            return Ok(());
        }
        // Read the catalog, because the route map does not list recoveries and may be stale.
        let rows = self.catalog_rows(CatalogPart::Keyspaces, 1, deadline).await?;
        let Some(CatalogRow::Registry(registry)) = rows.first() else { return Ok(()) };
        if !registry.standby.as_ref().is_some_and(Standby::is_active) {
            let routes = self.routes().current();
            if !was_taken_over(&registry.lineage, routes.keyspaces(), keyspace, settle.record_key()) {
                return Ok(());
            }
        }
        let mut attempts = Attempts::default();
        let mut backoff = Backoff::default();
        loop {
            let routes = self.routes().current();
            match self.reader(&routes, &mut attempts, deadline).has_record(keyspace, settle, idempotency).await {
                Ok(true) => return Ok(()),
                Ok(false) => break,
                Err(error) => self.before_retry(error, routes.version(), &mut backoff, &mut attempts, deadline).await?,
            }
        }
        let message = format!(
            "this cluster has no record of the write, which may have applied before the promotion, restore or recovery \
             that brought its key here, or on this standby's source; nothing was changed; read its keys after {}",
            idempotency.not_after
        );
        Err(Error::unknown(Reason::IdempotencyExpired, message))
    }
}

impl Reader<'_> {
    /// Whether the write may have a record, under its present route key or a former one.
    async fn has_record(
        &mut self,
        keyspace: KeyspaceId,
        settle: &WriteKind,
        idempotency: &Idempotency,
    ) -> Result<bool, CallError> {
        let (target, _) = Target::new(&Layout::new(self.routes, keyspace)?, settle, Some(idempotency))?;
        let Target { mapping, key, mut earlier, .. } = target;
        earlier.push(mapping);
        for mapping in earlier {
            if self.has_outcome(&mapping.route_key(&key), idempotency).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Whether `key` was ever taken over from another lineage.
fn was_taken_over(lineage: &Lineage, all: &Keyspaces, keyspace: KeyspaceId, key: &[u8]) -> bool {
    let named = all.get(keyspace.0);
    let touches = |keys: &Interval| keys.contains(key);
    lineage.ancestors.iter().any(|ancestor| ancestor.descent == Descent::Recovery)
        || breaks::check(&lineage.breaks, Some(all), named, Timestamp::ZERO, touches).is_err()
}

#[cfg(test)]
mod tests {
    use drover_catalog::lineage::{Break, ClusterHistory};
    use drover_types::{CatalogVersion, ClusterId};

    use super::*;

    #[test]
    fn a_missing_record_proves_nothing_once_its_key_was_taken_over() {
        let long_ago = Timestamp::from_raw(9);
        let doubts = |lineage: Lineage| {
            [b"a", b"b"].map(|key| was_taken_over(&lineage, &Keyspaces::default(), KeyspaceId::DEFAULT, key))
        };
        let broken = |oldest, ranges| Lineage {
            breaks: vec![Break {
                ranges,
                held: vec![Timestamp::from_raw(5)],
                ..Break::of_all_keys(CatalogVersion(1), oldest)
            }],
            ..Lineage::default()
        };
        let ancestors = ClusterHistory::unknown(ClusterId([1; 16])).bequeath(Descent::Recovery, long_ago);

        assert_eq!(doubts(Lineage::default()), [false; 2]);
        assert_eq!(doubts(Lineage { ancestors, ..Lineage::default() }), [true; 2]);
        assert_eq!(doubts(broken(long_ago, Vec::new())), [true; 2]);
        assert_eq!(doubts(broken(Timestamp::MAX, Vec::new())), [true; 2]);
        assert_eq!(doubts(broken(long_ago, vec![(KeyspaceId::DEFAULT, Interval::prefix("a"))])), [true, false]);
    }
}
