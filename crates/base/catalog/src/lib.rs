//! The cluster catalog as a pure data structure: routes, nodes, replica placement and the cluster version.
//!
//! # Model
//!
//! A [`RouteMap`] is an immutable snapshot of the routes at one catalog version. The routes are in key order and tile
//! the route-key space. Coordinators look up keys in the map and attach its version to their requests. A [`RouteDelta`]
//! transforms one version into the next.
//!
//! A [`Catalog`] is the replicated state of the default group. [`Catalog::apply`] evaluates a [`CatalogCommand`] and
//! returns either a [`CatalogReply`] with the rows to write ([`CatalogChange`]) or a [`CatalogRefusal`].
//! [`Catalog::from_rows`] rebuilds the catalog from its rows.
//!
//! [`next_membership_step`] reconciles a group's Raft membership with the catalog. [`hosting_steps`] does the same for
//! the replicas on a node.
//!
//! # Invariants
//!
//! - Routes tile the key space: the first starts at the empty key, each starts where the previous one ends, and the
//!   last is unbounded. No other map can be constructed.
//! - Route ids are unique within a map. Routes may share a shard; a shard belongs to one group.
//! - Route, shard, group, node and replica ids are never reused.
//! - A refusal changes nothing, not even the clock. A request id applies once, and a retry gets the original reply.
//! - Every change of a route or a keyspace increments the version. Every observable change, except to holds and to an
//!   adoption's progress, increments the revision.
//! - The garbage collection floor never decreases, and never passes a hold.
//! - A group runs one replica change at a time. Learners catch up before they vote, and voters are added one by one.
//! - The cluster version never decreases, and nodes below it are refused.
//! - A node never recreates a voting replica from empty state, and never destroys a replica that the catalog lists.
//! - Applying all returned row changes in order yields exactly the catalog's rows.
//!
//! Commands are the only source of time ([`CatalogCommand::now`]), and catalog time never goes backwards.
//!
//! This crate knows nothing about clocks, storage, the wire protocol, Raft, or which node leads a group.

pub mod access;
mod apply;
mod audit;
mod catalog;
mod command;
pub mod features;
pub mod feed;
mod fingerprint;
mod group;
mod hold;
pub mod job;
pub mod keyspace;
mod last_backup;
pub mod legacy;
pub mod lineage;
mod load;
mod membership;
mod node_entry;
mod placement;
mod policy;
mod ports;
mod refusal;
mod reply;
mod routes;
mod row;
mod settings;
pub mod standby;
mod topology;
mod version;

pub use audit::Audit;
pub use catalog::Catalog;
pub use command::{
    Bootstrap, BootstrapNode, CHANGES_REPLICAS, CatalogCommand, CatalogCommandKind, Heartbeat, MAX_ACTOR_BYTES,
    MOVES_RANGES, RegisterNode, RequestId, StartJob,
};
pub use group::{GroupDescriptor, Replica, ReplicaRole, ReplicaState};
pub use hold::{Hold, HoldCommand, MAX_HOLDS};
pub use last_backup::LastBackup;
pub use load::InvalidCatalog;
pub use membership::{MembershipStep, RaftMembership, next_membership_step};
pub use node_entry::{MAX_ADDRESS_BYTES, MAX_CAPABILITIES, MAX_CAPABILITY_BYTES, NodeEntry, Presence, RemovedNode};
pub use placement::{GroupPlacement, GroupState, MAX_PLAN_REASON_BYTES, PLANNER_ACTOR, PlacementCommand, Planned};
pub use policy::{BalanceMode, LEADER_ZONES, Policy, PolicySetting, PolicyUnit};
pub use ports::AdvertisedPort;
pub use refusal::CatalogRefusal;
pub use reply::{CatalogReply, CompatNode, CompatOutcome, CompatState, Freeze, Split};
pub use routes::{DeltaError, Route, RouteDelta, RouteMap, RouteMapError, RouteState};
pub use row::{AuditEvent, CatalogChange, CatalogRow, Meta, RequestRecord, RowKey};
pub use settings::CatalogSettings;
pub use topology::{Holding, HostingStep, NodeAddresses, Topology, hosting_steps};
pub use version::Version;
