//! Builds the catalog's keyspace rows from a plan and the surviving catalog, which may be older than the plan's map.

use std::sync::Arc;

use drover_catalog::access::Grant;
use drover_catalog::keyspace::{Keyspace, KeyspaceRecord, KeyspaceState};
use drover_catalog::lineage::{Descent, Lineage};
use drover_catalog::standby::{Phase, Progress, Standby};
use drover_catalog::{Catalog, CatalogRow, legacy};
use drover_types::{Step, Timestamp};

use crate::plan::{self, Plan};

pub fn rebuild(old: &Catalog, plan: &Plan) -> Vec<CatalogRow> {
    let map = &plan.keyspace_map;
    let mut registry = old.keyspace_registry().cloned();
    // A catalog that may still roll back gets no lineage. Without a catalog, the nodes' own release decides the version.
    if old.meta().and_then(|meta| meta.cluster_version).is_none_or(|version| version >= legacy::LINEAGES) {
        let lineage = &mut Arc::make_mut(registry.get_or_insert_default()).lineage;
        let ancestors = lineage.of_cluster(plan.old_cluster).bequeath(Descent::Recovery, plan.issued_until);
        *lineage = Lineage { ancestors, ..Lineage::default() };
    }
    if map.version().0 == 0 {
        return Vec::from_iter(registry.map(CatalogRow::Registry));
    }
    let mut registry = Arc::unwrap_or_clone(registry.unwrap_or_default());
    registry.version = map.version();
    registry.marker = map.marker().cloned();
    registry.is_reserved = map.is_reserved();
    registry.freed = map.freed().to_vec();
    registry.lineage.breaks = map.breaks().to_vec();
    registry.last_id = map.iter().map(|keyspace| keyspace.id).fold(registry.last_id, u32::max);
    // Clients may hold the ids of keyspaces that no survivor knows.
    registry.skip_ids(plan.new_cluster.0);
    let old_standby = registry.standby.take();
    // The map may be newer than the catalog. Rows may be lost, so no snapshot equals a backup any more, and the next
    // follower compares everything, because the cluster has a new id.
    registry.standby = match map.standby().filter(|fence| !fence.is_stop) {
        Some(fence) => {
            let Standby { version, progress, .. } = old_standby.unwrap_or_default();
            let progress = Progress { backup: None, consistent_at: None, ..progress };
            Some(Standby {
                version: version + 1,
                fence,
                progress,
                since: plan.ceiling.physical(),
                ..Standby::default()
            })
        }
        None => old_standby.map(|old| Standby { phase: Phase::Promoted, ..old }),
    };
    // Writes stay stopped, because a standby may have taken over.
    registry.write_stop = map.standby().filter(|fence| fence.is_stop);
    // The catalog may be lost, or older than the step.
    let revisions = map.iter().find_map(|keyspace| keyspace.served.as_ref()?.revisions);
    registry.timestamp_step = registry.timestamp_step.or_else(|| Step::new(revisions?.step));
    // The grants may be older than an adoption, and repeating the bootstrap copy is harmless.
    registry.bootstrap_pending |= map.prefixed().any(|keyspace| keyspace.state != KeyspaceState::Alias);

    let records: Vec<_> = map
        .iter()
        .zip(&plan.keyspaces)
        .map(|(keyspace, planned)| record(old, keyspace, planned, plan.ceiling))
        .collect();
    // A first floor that the new cluster chose would lie above these holds.
    let floor = records.iter().filter(|record| record.holds_gc).map(|record| record.keyspace.history_start).min();
    let records = records.into_iter().map(Arc::new).map(CatalogRow::Keyspace);
    records.chain([CatalogRow::Registry(Arc::new(registry))]).chain(floor.map(CatalogRow::GcFloor)).collect()
}

fn record(old: &Catalog, keyspace: &Keyspace, planned: &plan::Keyspace, ceiling: Timestamp) -> KeyspaceRecord {
    let mut record = KeyspaceRecord::new(keyspace.clone());
    match old.keyspace(keyspace.id) {
        Some(before) if before.keyspace == *keyspace => record = KeyspaceRecord::clone(before),
        Some(before) => {
            record.options = before.options;
            record.tries = before.tries.clone();
        }
        None => {}
    }
    record.holds_gc = keyspace.state.is_adopting() || planned.purges;
    record.scans_records = keyspace.records_until == Timestamp::MAX;
    record.progressed_at = ceiling.physical();
    record
}

/// Whether a grant survives. It does not if the catalog has missed the drop that would have deleted it.
pub fn keeps_grant(grant: &Grant, old: &Catalog, plan: &Plan) -> bool {
    let Some(known) = old.routes().map(|routes| routes.keyspaces()) else { return true };
    let adopted = grant.fallback_of(known).filter(|keyspace| keyspace.state != KeyspaceState::Alias);
    let keyspace = grant.keyspace().and_then(|name| known.named(name)).or(adopted);
    keyspace.is_none_or(|before| {
        plan.keyspace_map
            .get(before.id)
            .is_some_and(|now| now.name == before.name && now.state != KeyspaceState::Dropping)
    })
}
