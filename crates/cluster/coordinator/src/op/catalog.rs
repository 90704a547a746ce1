//! Catalog commands whose caller needs their reply. Any other [`CatalogCommandKind`] runs as it is, and returns `()`.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use drover_catalog::job::SplitJob;
use drover_catalog::keyspace::KeyspaceRecord;
use drover_catalog::{
    CatalogCommandKind as Kind, CatalogReply, CompatOutcome, CompatState, GroupDescriptor, Hold, HoldCommand,
    PlacementCommand, RegisterNode, Route, Split, Version,
};
use drover_types::{CatalogVersion, GroupId, NodeId, RouteId, Timestamp};

use super::{Expected, Op};

/// A catalog command whose reply is an `R`.
pub type Command<R> = Op<Kind, R>;

const GROUP: Expected<CatalogReply, GroupDescriptor> = expected!(write, CatalogReply::Group(group) => group);

impl From<Kind> for Command<()> {
    fn from(kind: Kind) -> Self {
        Op::new(kind, Expected::write(|_| Ok(())))
    }
}

/// Splits a route at `key`.
pub fn split_range(expected_version: CatalogVersion, route: RouteId, key: Bytes) -> Command<Box<Split>> {
    Op::new(Kind::SplitRange { expected_version, route, key }, expected!(write, CatalogReply::Split(split) => split))
}

/// Merges adjacent routes. Returns the new version of the map, and the merged route.
pub fn merge_routes(
    expected_version: CatalogVersion,
    left: RouteId,
    right: RouteId,
) -> Command<(CatalogVersion, Box<Route>)> {
    let expected = expected!(write, CatalogReply::Merged { version, route } => (version, route));
    Op::new(Kind::MergeRoutes { expected_version, left, right }, expected)
}

/// Registers a node, and returns its id.
pub fn register_node(registration: RegisterNode) -> Command<NodeId> {
    Op::new(Kind::RegisterNode(registration), expected!(write, CatalogReply::Registered { node, .. } => node))
}

/// Starts or stops draining a node. Returns whether that changed anything.
pub fn drain_node(node: NodeId, on: bool) -> Command<bool> {
    Op::new(Kind::DrainNode { node, on }, expected!(write, CatalogReply::Drain { changed, .. } => changed))
}

/// Adds a replica, and returns its group.
pub fn add_replica(group: GroupId, node: NodeId) -> Command<GroupDescriptor> {
    Op::new(Kind::AddReplica { group, node }, GROUP)
}

/// Removes replicas, and returns their group.
pub fn remove_replicas(group: GroupId, nodes: BTreeSet<NodeId>) -> Command<GroupDescriptor> {
    Op::new(Kind::RemoveReplicas { group, nodes }, GROUP)
}

/// Raises the garbage collection floor, and returns the result.
pub fn advance_floor(to: Timestamp) -> Command<Timestamp> {
    Op::new(Kind::Hold(HoldCommand::AdvanceFloor { to }), expected!(write, CatalogReply::GcFloor(floor) => floor))
}

/// A [`PlacementCommand::CreateGroup`]. Returns the group.
pub fn create_group(command: PlacementCommand) -> Command<GroupDescriptor> {
    Op::new(Kind::Placement(command), GROUP)
}

/// A [`HoldCommand::Set`]. Returns the hold.
pub fn set_hold(command: HoldCommand) -> Command<Arc<Hold>> {
    Op::new(Kind::Hold(command), expected!(write, CatalogReply::Hold(hold) => hold))
}

/// A [`HoldCommand::Renew`]. Returns the hold, unless it no longer exists.
pub fn renew_hold(command: HoldCommand) -> Command<Option<Arc<Hold>>> {
    let expected = expected!(
        write,
        CatalogReply::Hold(hold) => Some(hold),
        CatalogReply::Done { changed: false } => None,
    );
    Op::new(Kind::Hold(command), expected)
}

/// A node's registration or heartbeat. Returns the cluster version.
pub fn presence(kind: Kind) -> Command<Option<Version>> {
    let expected = expected!(
        write,
        CatalogReply::Registered { cluster_version, .. } => cluster_version,
        CatalogReply::Heard { cluster_version, .. } => cluster_version,
    );
    Op::new(kind, expected)
}

/// A command that starts or changes a job. Returns the job.
pub fn job(kind: Kind) -> Command<Box<SplitJob>> {
    Op::new(kind, expected!(write, CatalogReply::Job(job) => job))
}

/// A command on one keyspace. Returns the keyspace.
pub fn keyspace(kind: Kind) -> Command<Arc<KeyspaceRecord>> {
    Op::new(kind, expected!(write, CatalogReply::Keyspace(record) => record))
}

/// A command that freezes, unfreezes or reads the cluster version.
pub fn compat(kind: Kind) -> Command<(CompatOutcome, CompatState)> {
    Op::new(kind, expected!(write, CatalogReply::Compat { outcome, state } => (outcome, state)))
}

/// A command whose only result is whether it changed the catalog.
pub fn change(kind: Kind) -> Command<bool> {
    Op::new(kind, expected!(write, CatalogReply::Done { changed } => changed))
}
