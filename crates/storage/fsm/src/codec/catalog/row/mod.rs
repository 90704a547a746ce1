//! `drover.storage.v1.CatalogRow` and its storage keys.
//!
//! ```text
//! key = 1                       the single metadata row
//!     | 2 | start of the route  routes, in key order
//!     | tag (1) | number (8, BE)
//!         3 delta version, 4 node, 5 removed node, 6 group, 7 audit event, 8 request record, 9 job,
//!         11 group placement, 12 removed group, 13 decommissioning node
//!     | 10                      the balance policy
//!     | 14 | key                a boundary that the planner made
//!     | 40 | …                  users, roles and tokens: see `access.rs`
//!     | 50 | name               a hold
//!     | 51                      the garbage collection floor
//!     | 52 | label              the last backup in a repository
//!     | 53 | owner | 0 | name    a feed
//!     | 80                      the keyspace registry
//!     | 81 | id (8, BE)         a keyspace
//! ```
//!
//! Tags match the protobuf field numbers and are never reused. Encoded keys sort in [`RowKey`] order.

use std::sync::Arc;

use bytes::Bytes;
use drover_catalog::{
    AuditEvent, CatalogRow, Meta, NodeEntry, Presence, RemovedNode, RequestId, RequestRecord, RouteDelta, RowKey,
};
use drover_types::{CatalogVersion, GroupId, JobId, NodeId, RouteId, ShardId, StoreId, Timestamp};
use drover_wire::proto::storage::v1 as pb;
use pb::catalog_row::Row;
use prost::Message;

use super::parts::{
    bytes16, decode_freeze, decode_group, decode_known_version, decode_route, decode_routes, decode_settings,
    decode_version, encode_freeze, encode_group, encode_route, encode_settings, encode_version, missing, set, time,
};
use super::{access, feed, hold, job, keyspace, placement, reply};
use crate::ApplyError;

/// Encodes a row's storage key.
pub fn encode_key(key: &RowKey) -> Vec<u8> {
    let numbered = |tag: u8, number: u64| [&[tag][..], &number.to_be_bytes()].concat();
    match key {
        RowKey::Meta => vec![1],
        RowKey::Route(start) => [&[2][..], start].concat(),
        RowKey::Delta(version) => numbered(3, version.0),
        RowKey::Node(node) => numbered(4, node.0),
        RowKey::RemovedNode(node) => numbered(5, node.0),
        RowKey::Group(group) => numbered(6, group.0),
        RowKey::Audit(seq) => numbered(7, *seq),
        RowKey::Request(seq) => numbered(8, *seq),
        RowKey::Job(job) => numbered(9, job.0),
        RowKey::Policy => vec![10],
        RowKey::Placement(group) => numbered(11, group.0),
        RowKey::RemovedGroup(group) => numbered(12, group.0),
        RowKey::Decommission(node) => numbered(13, node.0),
        RowKey::Boundary(key) => [&[14][..], key].concat(),
        RowKey::Access(key) => access::encode_key(key),
        RowKey::Hold(name) => [&[50][..], name.as_bytes()].concat(),
        RowKey::GcFloor => vec![51],
        RowKey::LastBackup(label) => [&[52][..], label.as_bytes()].concat(),
        RowKey::Feed(feed) => [&[53][..], feed.owner.as_bytes(), &[0], feed.name.as_bytes()].concat(),
        RowKey::Registry => vec![80],
        RowKey::Keyspace(id) => numbered(81, (*id).into()),
    }
}

/// Encodes a row for storage.
pub fn encode(row: &CatalogRow) -> Bytes {
    let row = match row {
        CatalogRow::Meta(meta) => Row::Meta(encode_meta(meta)),
        CatalogRow::Route(route) => Row::Route(encode_route(route)),
        CatalogRow::Delta(delta) => Row::Delta(pb::CatalogDelta {
            version: delta.version.0,
            removed: delta.removed.iter().map(|id| id.0).collect(),
            upserted: delta.upserted.iter().map(encode_route).collect(),
        }),
        CatalogRow::Node(node) => Row::Node(encode_node(node)),
        CatalogRow::RemovedNode(node) => Row::RemovedNode(pb::RemovedNode {
            node_id: node.id.0,
            store_id: node.store.map_or(Bytes::new(), |store| store.0.to_vec().into()),
            at_ms: node.at.unix_ms(),
        }),
        CatalogRow::Group(group) => Row::Group(encode_group(group)),
        CatalogRow::Audit(event) => Row::Audit(pb::AuditEvent {
            seq: event.seq,
            at_ms: event.at.unix_ms(),
            actor: event.actor.clone(),
            action: event.action.clone(),
            subject: event.subject.clone(),
            details: event.details.clone(),
        }),
        CatalogRow::Request(record) => Row::Request(pb::CatalogRequest {
            seq: record.seq,
            request_id: record.id.0.to_vec().into(),
            fingerprint: record.fingerprint.to_be_bytes().to_vec().into(),
            reply: Some(reply::encode(&record.reply)),
        }),
        CatalogRow::Job(job) => Row::Job(job::encode(job)),
        CatalogRow::Policy(policy) => Row::Policy(placement::encode_policy(policy)),
        CatalogRow::Placement(group, row) => Row::Placement(placement::encode_placement(*group, row)),
        CatalogRow::RemovedGroup(group) => Row::RemovedGroup(group.0),
        CatalogRow::Decommission(node) => Row::Decommission(node.0),
        CatalogRow::Boundary(key) => Row::Boundary(key.clone()),
        CatalogRow::Access(row) => Row::Access(access::encode_row(row)),
        CatalogRow::Hold(row) => Row::Hold(hold::encode(row)),
        CatalogRow::GcFloor(floor) => Row::GcFloor(floor.raw()),
        CatalogRow::LastBackup(row) => Row::LastBackup(hold::encode_backup(row)),
        CatalogRow::Feed(row) => Row::Feed(feed::encode(row)),
        CatalogRow::Registry(registry) => Row::Registry(keyspace::encode_registry(registry)),
        CatalogRow::Keyspace(record) => Row::Keyspace(keyspace::encode(record)),
    };
    pb::CatalogRow { row: Some(row) }.encode_to_vec().into()
}

/// Decodes a row from its stored key and value.
///
/// # Errors
/// [`ApplyError::Corrupt`] if the value is not a valid row or does not match the key.
pub fn decode(key: &[u8], bytes: Bytes) -> Result<CatalogRow, ApplyError> {
    let corrupt = |why: String| ApplyError::Corrupt { what: "catalog row", why };
    let message = pb::CatalogRow::decode(bytes).map_err(|e| corrupt(e.to_string()))?;
    let row = decode_row(message.row.ok_or_else(|| corrupt(missing("its content")()))?).map_err(corrupt)?;
    if encode_key(&row.key()) != key {
        return Err(corrupt(format!("{:?} is stored under the wrong key {:?}", row.key(), drover_types::escape(key))));
    }
    Ok(row)
}

fn decode_row(row: Row) -> Result<CatalogRow, String> {
    Ok(match row {
        Row::Meta(meta) => CatalogRow::Meta(Box::new(decode_meta(meta)?)),
        Row::Route(route) => CatalogRow::Route(decode_route(route)?),
        Row::Delta(delta) => CatalogRow::Delta(Arc::new(RouteDelta {
            version: CatalogVersion(delta.version),
            removed: delta.removed.into_iter().map(RouteId).collect(),
            upserted: decode_routes(delta.upserted)?,
        })),
        Row::Node(node) => CatalogRow::Node(decode_node(node)?),
        Row::RemovedNode(node) => CatalogRow::RemovedNode(RemovedNode {
            id: NodeId(node.node_id),
            store: match node.store_id.is_empty() {
                true => None,
                false => Some(StoreId(bytes16("the data directory's id", &node.store_id)?)),
            },
            at: time(node.at_ms)?,
        }),
        Row::Group(group) => CatalogRow::Group(decode_group(group)?),
        Row::Audit(event) => CatalogRow::Audit(Arc::new(AuditEvent {
            seq: event.seq,
            at: time(event.at_ms)?,
            actor: event.actor,
            action: event.action,
            subject: event.subject,
            details: event.details,
        })),
        Row::Request(request) => CatalogRow::Request(Arc::new(RequestRecord {
            seq: request.seq,
            id: RequestId(bytes16("the request id", &request.request_id)?),
            fingerprint: u128::from_be_bytes(bytes16("the fingerprint", &request.fingerprint)?),
            reply: reply::decode(request.reply)?,
        })),
        Row::Job(job) => CatalogRow::Job(Arc::new(job::decode(job)?)),
        Row::Policy(policy) => placement::decode_policy(&policy)?,
        Row::Placement(row) => placement::decode_placement(row)?,
        Row::RemovedGroup(group) => CatalogRow::RemovedGroup(GroupId(group)),
        Row::Decommission(node) => CatalogRow::Decommission(NodeId(node)),
        Row::Boundary(key) => CatalogRow::Boundary(key),
        Row::Access(row) => CatalogRow::Access(access::decode_row(row)?),
        Row::Hold(row) => CatalogRow::Hold(hold::decode(row)?),
        Row::GcFloor(floor) => CatalogRow::GcFloor(Timestamp::from_raw(floor)),
        Row::LastBackup(row) => CatalogRow::LastBackup(hold::decode_backup(row)),
        Row::Feed(row) => CatalogRow::Feed(Arc::new(feed::decode(row)?)),
        Row::Registry(registry) => CatalogRow::Registry(keyspace::decode_registry(registry)?),
        Row::Keyspace(record) => CatalogRow::Keyspace(keyspace::decode(record)?),
    })
}

fn encode_meta(meta: &Meta) -> pb::CatalogMeta {
    pb::CatalogMeta {
        settings: Some(encode_settings(&meta.settings)),
        bootstrap: meta.bootstrap.to_be_bytes().to_vec().into(),
        version: meta.version.0,
        revision: meta.revision,
        next_route: meta.next_route.0,
        next_shard: meta.next_shard.0,
        next_group: meta.next_group.0,
        next_node: meta.next_node.0,
        next_audit: meta.next_audit,
        next_request: meta.next_request,
        clock_ms: meta.clock.unix_ms(),
        cluster_version: meta.cluster_version.map(encode_version),
        high_water: Some(encode_version(meta.high_water)),
        freeze: meta.freeze.as_ref().map(encode_freeze),
        jobs_begun: meta.next_job.0 - 1,
    }
}

fn decode_meta(meta: pb::CatalogMeta) -> Result<Meta, String> {
    Ok(Meta {
        settings: decode_settings(meta.settings)?,
        bootstrap: u128::from_be_bytes(bytes16("the bootstrap's fingerprint", &meta.bootstrap)?),
        version: CatalogVersion(meta.version),
        revision: meta.revision,
        next_route: RouteId(meta.next_route),
        next_shard: ShardId(meta.next_shard),
        next_group: GroupId(meta.next_group),
        next_node: NodeId(meta.next_node),
        next_job: JobId(meta.jobs_begun.checked_add(1).ok_or("there are too many jobs")?),
        next_audit: meta.next_audit,
        next_request: meta.next_request,
        clock: time(meta.clock_ms)?,
        cluster_version: decode_known_version(meta.cluster_version)?,
        high_water: decode_version(meta.high_water)?,
        freeze: meta.freeze.map(decode_freeze).transpose()?,
    })
}

fn encode_node(node: &NodeEntry) -> pb::CatalogNode {
    let presence = |presence: &Presence| pb::NodePresence {
        store_id: presence.store.0.to_vec().into(),
        version: Some(encode_version(presence.version)),
        capabilities: presence.capabilities.iter().cloned().collect(),
        renewed_ms: presence.renewed.unix_ms(),
        serving_since_ms: presence.serving_since.map(|since| since.unix_ms()),
    };
    pb::CatalogNode {
        node_id: node.id.0,
        address: node.address.clone(),
        admin_address: node.admin_address.clone(),
        draining: node.draining,
        presence: node.presence.as_ref().map(presence),
    }
}

fn decode_node(node: pb::CatalogNode) -> Result<NodeEntry, String> {
    let presence = |presence: pb::NodePresence| -> Result<Presence, String> {
        Ok(Presence {
            store: StoreId(bytes16("the data directory's id", &presence.store_id)?),
            version: decode_version(presence.version)?,
            capabilities: set("the capabilities", presence.capabilities)?,
            renewed: time(presence.renewed_ms)?,
            serving_since: presence.serving_since_ms.map(time).transpose()?,
        })
    };
    Ok(NodeEntry {
        id: NodeId(node.node_id),
        address: node.address,
        admin_address: node.admin_address,
        draining: node.draining,
        presence: node.presence.map(presence).transpose()?,
    })
}

#[cfg(test)]
mod tests;
