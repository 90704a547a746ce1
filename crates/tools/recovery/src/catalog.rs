//! Rebuilds the catalog from a plan and the surviving catalog, which may be empty.

use std::sync::Arc;

use drover_catalog::access::AccessRow;
use drover_catalog::legacy;
use drover_catalog::{
    AuditEvent, Catalog, CatalogRow, CatalogSettings, GroupDescriptor, GroupState, InvalidCatalog, Meta, NodeEntry,
    RemovedNode, Replica, ReplicaRole, ReplicaState, Route, RouteDelta, RouteState, Version,
};
use drover_types::{CatalogVersion, ReplicaId};

use crate::keyspace_rows;
use crate::plan::{Condition, Plan, ranges_from};

pub fn rebuild(old: &Catalog, plan: &Plan) -> Result<Catalog, InvalidCatalog> {
    let meta = meta(old.meta(), plan);
    let kept: Vec<_> = old.rows().filter_map(|row| carry_over(row, old, plan, &meta)).collect();
    let mut rows = keyspace_rows::rebuild(old, plan);
    for range in &plan.ranges {
        let group = range.group;
        let shard = range.shard;
        let state = RouteState::Active;
        let routes = range.routes.iter().cloned();
        rows.extend(
            routes.map(|one| CatalogRow::Route(Route { id: one.id, interval: one.interval, group, shard, state })),
        );
    }
    for group in &plan.groups {
        let voter = Replica { id: group.replica, role: ReplicaRole::Voter, state: ReplicaState::Active };
        let replicas = [(group.voter, voter)].into();
        let next_replica = ReplicaId(group.replica.0 + 1);
        rows.push(CatalogRow::Group(GroupDescriptor { id: group.id, replicas, next_replica }));
    }
    for (id, address) in plan.survivors.iter().filter_map(|one| Some((one.node, one.address.clone()?))) {
        let new = NodeEntry { id, address, admin_address: String::new(), draining: false, presence: None };
        rows.push(CatalogRow::Node(old.node(id).cloned().unwrap_or(new)));
    }
    for &id in plan.lost_nodes.iter().filter(|id| old.removed_nodes().all(|removed| removed.id != **id)) {
        let store = old.node(id).and_then(|node| Some(node.presence.as_ref()?.store));
        rows.push(CatalogRow::RemovedNode(RemovedNode { id, store, at: meta.clock }));
    }
    // The format requires a delta for each recent version. No node of the new cluster has an older map to apply them to.
    let versions = (CatalogVersion::FIRST.0 + 1..=meta.version.0).rev().take(meta.settings.delta_log as usize);
    let empty = |version| RouteDelta { version: CatalogVersion(version), removed: Vec::new(), upserted: Vec::new() };
    rows.extend(versions.map(|version| CatalogRow::Delta(Arc::new(empty(version)))));
    rows.push(CatalogRow::Audit(Arc::new(audit_event(plan, &meta))));
    rows.push(CatalogRow::Meta(Box::new(meta)));
    Catalog::from_rows(kept.into_iter().chain(rows))
}

/// Decides the fate of each kind of row. There is no wildcard, so that a new kind needs a decision.
fn carry_over(mut row: CatalogRow, old: &Catalog, plan: &Plan, meta: &Meta) -> Option<CatalogRow> {
    let keep = match &mut row {
        // The plan replaces these.
        CatalogRow::Meta(_) | CatalogRow::Route(_) | CatalogRow::Delta(_) => false,
        CatalogRow::Node(_) | CatalogRow::Group(_) => false,
        CatalogRow::Registry(_) | CatalogRow::Keyspace(_) => false,
        CatalogRow::Access(AccessRow::Role(_, grants)) => {
            grants.retain(|grant| keyspace_rows::keeps_grant(grant, old, plan));
            true
        }
        // A role gives no right without a user, so it stays for the operator to review.
        CatalogRow::Access(AccessRow::User(..) | AccessRow::Token(_)) => plan.keeps_users,
        // Work in flight ends with the old cluster.
        CatalogRow::Job(_) | CatalogRow::Request(_) | CatalogRow::Decommission(_) => false,
        // History may have gaps now, so no backup may continue from a hold.
        CatalogRow::Hold(_) | CatalogRow::GcFloor(_) => false,
        // Positions and history may be lost. The name stays, or its consumer would start again at the present.
        CatalogRow::Feed(feed) => {
            Arc::make_mut(feed)
                .broken
                .get_or_insert_with(|| "the cluster was recovered after a loss of quorum".to_owned());
            true
        }
        // A schedule that does not follow to the new cluster must raise its alert.
        CatalogRow::LastBackup(_) => true,
        CatalogRow::Access(AccessRow::Revision(_)) | CatalogRow::Policy(_) | CatalogRow::RemovedGroup(_) => true,
        CatalogRow::RemovedNode(removed) => plan.survivors.iter().all(|survivor| survivor.node != removed.id),
        CatalogRow::Audit(event) => {
            old.audit().next() != Some(&**event) || old.audit().count() < meta.settings.audit_log as usize
        }
        CatalogRow::Boundary(key) => {
            ranges_from(&plan.ranges, key)[0].routes.iter().any(|route| route.interval.start() == &*key)
        }
        CatalogRow::Placement(_, placement) => {
            if placement.state == GroupState::Creating {
                placement.state = GroupState::Active;
            }
            placement.first_nodes.clear();
            placement.replacement = None;
            true
        }
    };
    keep.then_some(row)
}

/// Without a surviving catalog, the cluster version is unknown until all nodes have registered.
fn meta(old: Option<&Meta>, plan: &Plan) -> Meta {
    // Keyspaces prove a version that an old catalog may not have reached.
    let served = plan.keyspace_map.iter().any(|keyspace| keyspace.served.is_some()).then_some(legacy::SERVED);
    let has_keyspaces = plan.keyspace_map.marker().is_some() || !plan.keyspaces.is_empty();
    let proven = has_keyspaces.then_some(legacy::KEYSPACES).max(served);
    let proven = proven
        .max(plan.keyspace_map.standby().map(|fence| if fence.is_stop { legacy::LINEAGES } else { legacy::STANDBYS }));
    Meta {
        settings: old.map_or_else(CatalogSettings::default, |old| old.settings),
        bootstrap: old.map_or(0, |old| old.bootstrap),
        version: plan.catalog_version,
        revision: old.map_or(0, |old| old.revision) + 1,
        next_route: plan.next.route,
        next_shard: plan.next.shard,
        next_group: plan.next.group,
        next_node: plan.next.node,
        next_job: plan.next.job,
        next_audit: old.map_or(1, |old| old.next_audit) + 1,
        next_request: 1,
        clock: plan.ceiling.physical(),
        cluster_version: old.and_then(|old| old.cluster_version).max(proven),
        high_water: old.map_or_else(Version::default, |old| old.high_water).max(proven.unwrap_or_default()),
        freeze: old.filter(|old| old.cluster_version >= proven).and_then(|old| old.freeze.clone()),
    }
}

fn audit_event(plan: &Plan, meta: &Meta) -> AuditEvent {
    let [intact, damaged, lost] = [Condition::Intact, Condition::Damaged, Condition::Lost]
        .map(|condition| plan.ranges.iter().filter(|range| range.condition == condition).count());
    AuditEvent {
        seq: meta.next_audit - 1,
        at: meta.clock,
        actor: "drover-recover".to_owned(),
        action: "recover".to_owned(),
        subject: "cluster".to_owned(),
        details: format!("from cluster {}; ranges: {intact} intact, {damaged} damaged, {lost} lost", plan.old_cluster),
    }
}
