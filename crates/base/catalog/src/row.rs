//! The catalog's row representation. A command writes only the rows that it changes.

use std::sync::Arc;

use bytes::Bytes;
use drover_types::{CatalogVersion, GroupId, JobId, NodeId, PhysicalMs, RouteId, ShardId, Timestamp};

use crate::access::{AccessKey, AccessRow};
use crate::feed::{Feed, FeedName};
use crate::job::SplitJob;
use crate::keyspace::{KeyspaceRecord, Registry};
use crate::{
    CatalogReply, CatalogSettings, Freeze, GroupDescriptor, GroupPlacement, Hold, LastBackup, NodeEntry, Policy,
    RemovedNode, RequestId, Route, RouteDelta, Version,
};

/// A catalog row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CatalogRow {
    /// The catalog's singleton state: settings, counters and versions.
    Meta(Box<Meta>),
    /// A route.
    Route(Route),
    /// A route change retained for watchers.
    Delta(Arc<RouteDelta>),
    /// A node.
    Node(NodeEntry),
    /// The tombstone of a removed node.
    RemovedNode(RemovedNode),
    /// The replicas of a group.
    Group(GroupDescriptor),
    /// An audit event.
    Audit(Arc<AuditEvent>),
    /// A reply recorded for retries.
    Request(Arc<RequestRecord>),
    /// A live or ended move job.
    Job(Arc<SplitJob>),
    /// The balance policy.
    Policy(Policy),
    /// The intent for a group.
    Placement(GroupId, GroupPlacement),
    /// The tombstone of a removed group.
    RemovedGroup(GroupId),
    /// A node that is being emptied and removed.
    Decommission(NodeId),
    /// A route boundary that the planner made.
    Boundary(Bytes),
    /// A user, a role, a token, or their revision.
    Access(AccessRow),
    /// A garbage collection hold.
    Hold(Arc<Hold>),
    /// The timestamp up to which groups may collect garbage.
    GcFloor(Timestamp),
    /// The last backup in a repository.
    LastBackup(LastBackup),
    /// A feed.
    Feed(Arc<Feed>),
    /// The state that all keyspaces share.
    Registry(Arc<Registry>),
    /// A keyspace.
    Keyspace(Arc<KeyspaceRecord>),
}

/// One row to write or to delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CatalogChange {
    /// Inserts or replaces a row.
    Put(CatalogRow),
    /// Deletes an existing row.
    Delete(RowKey),
}

/// The key of a catalog row. Keys sort as their encodings do.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowKey {
    /// The single meta row.
    Meta,
    /// A route, by start key.
    Route(Bytes),
    /// A delta, by the version it produced.
    Delta(CatalogVersion),
    /// A node, by id.
    Node(NodeId),
    /// A node tombstone, by id.
    RemovedNode(NodeId),
    /// A group, by id.
    Group(GroupId),
    /// An audit event, by sequence number.
    Audit(u64),
    /// A recorded reply, by sequence number.
    Request(u64),
    /// A job, by id.
    Job(JobId),
    /// The single policy row.
    Policy,
    /// A group's placement, by id.
    Placement(GroupId),
    /// A group tombstone, by id.
    RemovedGroup(GroupId),
    /// A decommissioning node, by id.
    Decommission(NodeId),
    /// A boundary, by key.
    Boundary(Bytes),
    /// A user, a role, a token, or their revision.
    Access(AccessKey),
    /// A hold, by name.
    Hold(String),
    /// The single garbage collection floor.
    GcFloor,
    /// A last backup, by the label of its repository.
    LastBackup(String),
    /// A feed, by owner and name.
    Feed(FeedName),
    /// The single keyspace registry.
    Registry,
    /// A keyspace, by id.
    Keyspace(u32),
}

/// The catalog's singleton state: settings, counters and versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Meta {
    /// The settings fixed at bootstrap.
    pub settings: CatalogSettings,
    /// The fingerprint of the bootstrap configuration.
    pub bootstrap: u128,
    /// The route map version.
    pub version: CatalogVersion,
    /// Increases with every observable change, not only route changes.
    pub revision: u64,
    /// The id of the next route.
    pub next_route: RouteId,
    /// The id of the next shard.
    pub next_shard: ShardId,
    /// The id of the next group.
    pub next_group: GroupId,
    /// The id of the next node.
    pub next_node: NodeId,
    /// The id of the next job.
    pub next_job: JobId,
    /// The sequence number of the next audit event.
    pub next_audit: u64,
    /// The sequence number of the next recorded reply.
    pub next_request: u64,
    /// The highest time that a command has carried.
    pub clock: PhysicalMs,
    /// See [`crate::CompatState`].
    pub cluster_version: Option<Version>,
    /// See [`crate::CompatState`].
    pub high_water: Version,
    /// See [`crate::CompatState`].
    pub freeze: Option<Freeze>,
}

/// An entry in the audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditEvent {
    /// The sequence number, assigned consecutively.
    pub seq: u64,
    /// The catalog time of the event.
    pub at: PhysicalMs,
    /// The actor who sent the command.
    pub actor: String,
    /// The command name.
    pub action: String,
    /// The object that the command affected.
    pub subject: String,
    /// A description of the result.
    pub details: String,
}

/// A reply recorded for retries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestRecord {
    /// The sequence number, assigned consecutively.
    pub seq: u64,
    /// The request id.
    pub id: RequestId,
    /// A hash of the actor and command. Distinguishes a retry from reuse of the id.
    pub fingerprint: u128,
    /// The original reply.
    pub reply: CatalogReply,
}

impl CatalogRow {
    /// The row's key.
    pub fn key(&self) -> RowKey {
        match self {
            CatalogRow::Meta(_) => RowKey::Meta,
            CatalogRow::Route(route) => RowKey::Route(route.interval.start().clone()),
            CatalogRow::Delta(delta) => RowKey::Delta(delta.version),
            CatalogRow::Node(node) => RowKey::Node(node.id),
            CatalogRow::RemovedNode(node) => RowKey::RemovedNode(node.id),
            CatalogRow::Group(group) => RowKey::Group(group.id),
            CatalogRow::Audit(event) => RowKey::Audit(event.seq),
            CatalogRow::Request(record) => RowKey::Request(record.seq),
            CatalogRow::Job(job) => RowKey::Job(job.id),
            CatalogRow::Policy(_) => RowKey::Policy,
            CatalogRow::Placement(group, _) => RowKey::Placement(*group),
            CatalogRow::RemovedGroup(group) => RowKey::RemovedGroup(*group),
            CatalogRow::Decommission(node) => RowKey::Decommission(*node),
            CatalogRow::Boundary(key) => RowKey::Boundary(key.clone()),
            CatalogRow::Access(row) => RowKey::Access(row.key()),
            CatalogRow::Hold(hold) => RowKey::Hold(hold.name.clone()),
            CatalogRow::GcFloor(_) => RowKey::GcFloor,
            CatalogRow::LastBackup(last) => RowKey::LastBackup(last.repository.clone()),
            CatalogRow::Feed(feed) => RowKey::Feed(feed.name.clone()),
            CatalogRow::Registry(_) => RowKey::Registry,
            CatalogRow::Keyspace(record) => RowKey::Keyspace(record.keyspace.id),
        }
    }
}
