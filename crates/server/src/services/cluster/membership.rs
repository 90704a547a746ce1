//! Reads and changes the catalog's nodes and groups, and reads its audit log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use drover_catalog::{
    CatalogCommandKind, CatalogRefusal, CatalogRow, GroupDescriptor, GroupState, RegisterNode, Version,
};
use drover_coordinator::Coordinator;
use drover_front::op;
use drover_guards::{self as guards, Guard};
use drover_report::audit::readable_details;
use drover_types::{Error, GroupId, NodeId, Reason, StoreId};
use drover_wire::proto::v1;
use drover_wire::proto::v1::replica_status::Role;
use drover_wire::{CatalogPart, catalog_refusal_to_error, encode_replicas};

use super::{ClusterService, leaders};
use crate::services::cluster_id::check_cluster;
use crate::services::command::{actor, deadline, invalid, request_id};
use crate::services::compat::software_version;
use crate::services::failed_attempt;

/// Default number of audit events per response.
const EVENTS: u32 = 100;

impl ClusterService {
    /// Lists the nodes in the catalog.
    pub(crate) async fn nodes(&self, request: v1::ListNodesRequest) -> Result<v1::ListNodesResponse, Error> {
        let coordinator = self.front.coordinator();
        let deadline = deadline(request.timeout_ms);
        let Some(meta) = coordinator.read_meta(deadline).await? else { return Ok(v1::ListNodesResponse::default()) };
        let mut held: BTreeMap<NodeId, Vec<u64>> = BTreeMap::new();
        for group in groups(coordinator, deadline).await? {
            for node in group.replicas.keys() {
                held.entry(*node).or_default().push(group.id.0);
            }
        }
        let rows = coordinator.catalog_rows(CatalogPart::Nodes, u32::MAX, deadline).await?;
        let leaving: Vec<_> = rows.iter().filter(|row| matches!(row, CatalogRow::Decommission(_))).cloned().collect();
        let node = |row| {
            let CatalogRow::Node(node) = row else { return None };
            let live = node.live(meta.clock, &meta.settings).is_some();
            let groups = held.remove(&node.id).unwrap_or_default();
            let presence = node.presence.as_ref();
            Some(v1::RegisteredNode {
                node_id: node.id.0,
                live,
                version: presence.map(|presence| software_version(presence.version)),
                capabilities: presence.map(|presence| presence.build_capabilities()).unwrap_or_default(),
                renewed_unix_ms: presence.map_or(0, |presence| presence.renewed.unix_ms()),
                draining: node.draining,
                decommissioning: leaving.contains(&CatalogRow::Decommission(node.id)),
                grpc_address: node.address,
                admin_address: node.admin_address,
                groups,
            })
        };
        Ok(v1::ListNodesResponse { nodes: rows.into_iter().filter_map(node).collect() })
    }

    /// Registers a node, assigning an id if it has none.
    pub(crate) async fn register(&self, request: v1::RegisterNodeRequest) -> Result<v1::RegisterNodeResponse, Error> {
        check_cluster(self.cluster, &request.cluster_id)?;
        let id = request_id(&request.request_id)?;
        let actor = actor(request.actor.clone());
        let deadline = deadline(request.timeout_ms);
        let registration = registration(request)?;
        // Peers may have exchanged votes and entries with a data directory that never registered in the catalog.
        let store = registration.store;
        if let Some((node, registered)) =
            registration.node.and_then(|node| Some((node, self.peers.identities().get(node)?)))
            && registered != store
        {
            return Err(catalog_refusal_to_error(&CatalogRefusal::OtherStore { node, registered, store }));
        }
        let node = self.front.run_catalog(id, actor, op::catalog::register_node(registration), deadline).await?;
        Ok(v1::RegisterNodeResponse { node_id: node.0, cluster_id: self.cluster.to_string() })
    }

    /// Sets or clears a node's draining flag. A draining node gets no new replicas.
    pub(crate) async fn drain(&self, request: v1::DrainNodeRequest) -> Result<v1::DrainNodeResponse, Error> {
        let command = op::catalog::drain_node(NodeId(request.node_id), request.on);
        let id = request_id(&request.request_id)?;
        let changed = self.front.run_catalog(id, actor(request.actor), command, deadline(request.timeout_ms)).await?;
        Ok(v1::DrainNodeResponse { changed })
    }

    /// Removes a node that holds no replica from the catalog.
    pub(crate) async fn unregister(&self, request: v1::RemoveNodeRequest) -> Result<v1::RemoveNodeResponse, Error> {
        let kind = CatalogCommandKind::RemoveNode { node: NodeId(request.node_id) };
        let id = request_id(&request.request_id)?;
        self.front.run_catalog(id, actor(request.actor), kind, deadline(request.timeout_ms)).await?;
        Ok(v1::RemoveNodeResponse {})
    }

    /// Lists the groups, their desired replicas and their leaders.
    pub(crate) async fn groups(&self, request: v1::ListGroupsRequest) -> Result<v1::ListGroupsResponse, Error> {
        let coordinator = self.front.coordinator();
        let mut groups = BTreeMap::new();
        let deadline = deadline(request.timeout_ms);
        for row in coordinator.catalog_rows(CatalogPart::Groups, u32::MAX, deadline).await? {
            if let CatalogRow::Group(group) = &row {
                groups.insert(group.id, group_info(coordinator, group));
            } else if let CatalogRow::Placement(id, placement) = &row
                && let Some(info) = groups.get_mut(id)
            {
                info.creating = placement.state == GroupState::Creating;
                info.retiring = placement.state == GroupState::Retiring;
                info.pinned = placement.pinned;
            }
        }
        let ids: Vec<GroupId> = groups.keys().copied().collect();
        let leaders = leaders::find(&self.nodes, &ids, deadline.saturating_duration_since(Instant::now()) / 2).await;
        for (id, info) in &mut groups {
            let leader = leaders.get(id).filter(|node| info.replicas.iter().any(|replica| replica.node_id == node.0));
            info.leader = leader.map_or(0, |node| node.0);
        }
        Ok(v1::ListGroupsResponse { groups: groups.into_values().collect() })
    }

    /// Adds a replica of a group on a node.
    pub(crate) async fn add_member(&self, request: v1::AddReplicaRequest) -> Result<v1::AddReplicaResponse, Error> {
        let command = op::catalog::add_replica(GroupId(request.group_id), NodeId(request.node_id));
        let id = request_id(&request.request_id)?;
        let group = self.front.run_catalog(id, actor(request.actor), command, deadline(request.timeout_ms)).await?;
        Ok(v1::AddReplicaResponse { group: Some(group_info(self.front.coordinator(), &group)) })
    }

    /// Removes a group's replicas from the given nodes.
    pub(crate) async fn remove_members(
        &self,
        request: v1::RemoveReplicasRequest,
    ) -> Result<v1::RemoveReplicasResponse, Error> {
        let group = GroupId(request.group_id);
        let removed = request.node_ids.into_iter().map(NodeId).collect();
        let id = request_id(&request.request_id)?;
        let deadline = deadline(request.timeout_ms);
        self.check_remainder(group, &removed, deadline).await?;
        let command = op::catalog::remove_replicas(group, removed);
        let group = self.front.run_catalog(id, actor(request.actor), command, deadline).await?;
        Ok(v1::RemoveReplicasResponse { group: Some(group_info(self.front.coordinator(), &group)) })
    }

    /// Refuses a removal unless a majority of the remaining replicas is running. The catalog tracks live nodes but not
    /// stopped replicas.
    async fn check_remainder(
        &self,
        group: GroupId,
        removed: &BTreeSet<NodeId>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let groups = groups(self.front.coordinator(), deadline).await?;
        let active = groups.iter().find(|known| known.id == group).map(GroupDescriptor::active).unwrap_or_default();
        let left: Vec<NodeId> = active.difference(removed).copied().collect();
        // If the request removes no voter or all voters, let the catalog decide.
        if left.len() == active.len() || left.is_empty() || !guards::on(Guard::QuorumStays) {
            return Ok(());
        }
        let works = |replica: &v1::ReplicaStatus| {
            let idle = matches!(replica.role(), Role::Unspecified | Role::Stopped);
            replica.group_id == group.0 && !idle
        };
        let reports = self.nodes.statuses(&left).await;
        let working = reports.iter().filter(|node| node.replicas.iter().any(works)).count();
        if working > 0 && !reports.iter().flat_map(|node| &node.replicas).any(|one| works(one) && one.damage.is_empty())
        {
            let message = format!("group {group} would have only damaged replicas left; nothing was changed");
            return Err(Error::definite(Reason::FailedPrecondition, message));
        }
        if working > left.len() / 2 {
            return Ok(());
        }
        let message = format!(
            "only {working} of the {} replicas that group {group} would have left are running, fewer than a majority; \
         nothing was changed. Check `drover status` and replace the stopped replicas first",
            left.len()
        );
        Err(Error::definite(Reason::FailedPrecondition, message))
    }

    /// Lists events from the audit log.
    pub(crate) async fn audit_events(
        &self,
        request: v1::ListAuditEventsRequest,
    ) -> Result<v1::ListAuditEventsResponse, Error> {
        let limit = if request.limit == 0 { EVENTS } else { request.limit };
        let events = read_audit(self.front.coordinator(), limit, deadline(request.timeout_ms)).await?;
        Ok(v1::ListAuditEventsResponse { events })
    }
}

/// The newest `limit` audit events, oldest first.
pub async fn read_audit(coordinator: &Coordinator, limit: u32, until: Instant) -> Result<Vec<v1::AuditEvent>, Error> {
    let rows = coordinator.catalog_rows(CatalogPart::Audit, limit, until).await?;
    let event = |row| match row {
        CatalogRow::Audit(event) => Some(v1::AuditEvent {
            seq: event.seq,
            at_unix_ms: event.at.unix_ms(),
            actor: event.actor.clone(),
            action: event.action.clone(),
            subject: event.subject.clone(),
            details: readable_details(&event.action, &event.details),
        }),
        _ => None,
    };
    Ok(rows.into_iter().filter_map(event).map(failed_attempt::decode).collect())
}

pub async fn groups(coordinator: &Coordinator, deadline: Instant) -> Result<Vec<GroupDescriptor>, Error> {
    let rows = coordinator.catalog_rows(CatalogPart::Groups, u32::MAX, deadline).await?;
    let group = |row| match row {
        CatalogRow::Group(group) => Some(group),
        _ => None,
    };
    Ok(rows.into_iter().filter_map(group).collect())
}

fn group_info(coordinator: &Coordinator, group: &GroupDescriptor) -> v1::GroupInfo {
    let hint = coordinator.dispatcher().believed_leader(group.id);
    v1::GroupInfo {
        group_id: group.id.0,
        leader: hint.filter(|node| group.replicas.contains_key(node)).map_or(0, |node| node.0),
        replicas: encode_replicas(group),
        next_replica_id: group.next_replica.0,
        ..Default::default()
    }
}

/// Parses a registration request.
pub fn registration(request: v1::RegisterNodeRequest) -> Result<RegisterNode, Error> {
    Ok(RegisterNode {
        node: (request.node_id != 0).then_some(NodeId(request.node_id)),
        store: request
            .store_id
            .as_ref()
            .try_into()
            .map(StoreId)
            .map_err(|_| invalid("store_id is not 16 bytes long"))?,
        address: request.grpc_address,
        admin_address: request.admin_address,
        version: version_of(request.version).ok_or_else(|| invalid("the version is missing or too large"))?,
        capabilities: request.capabilities.into_iter().collect(),
    })
}

fn version_of(version: Option<v1::SoftwareVersion>) -> Option<Version> {
    let v1::SoftwareVersion { major, minor } = version?;
    Some(Version::new(u16::try_from(major).ok()?, u16::try_from(minor).ok()?))
}
