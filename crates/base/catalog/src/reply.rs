//! Replies to catalog commands.

use std::sync::Arc;

use drover_types::{CatalogVersion, NodeId, PhysicalMs, Timestamp};

use crate::job::SplitJob;
use crate::keyspace::KeyspaceRecord;
use crate::{GroupDescriptor, Hold, Route, Version};

/// The reply to a command that applied, now or in an earlier attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CatalogReply {
    /// The cluster exists.
    Bootstrapped {
        /// The first version.
        version: CatalogVersion,
    },
    /// A route was split.
    Split(Box<Split>),
    /// Two routes were merged.
    Merged {
        /// The new route map version.
        version: CatalogVersion,
        /// The route that holds the keys of both.
        route: Box<Route>,
    },
    /// A node is registered.
    Registered {
        /// The node id.
        node: NodeId,
        /// See [`CompatState`].
        cluster_version: Option<Version>,
        /// See [`CompatState`].
        high_water: Version,
    },
    /// A heartbeat was recorded.
    Heard {
        /// See [`CompatState`].
        cluster_version: Option<Version>,
        /// See [`CompatState`].
        high_water: Version,
    },
    /// A node's draining flag was set or cleared.
    Drain {
        /// The node id.
        node: NodeId,
        /// Whether the node is now draining.
        on: bool,
        /// Whether the command changed the flag.
        changed: bool,
    },
    /// A node was removed.
    Removed {
        /// The node id.
        node: NodeId,
    },
    /// The replicas of a group, after the command.
    Group(GroupDescriptor),
    /// A job, after the command.
    Job(Box<SplitJob>),
    /// A hold, after the command.
    Hold(Arc<Hold>),
    /// The garbage collection floor, after the command.
    GcFloor(Timestamp),
    /// A keyspace, after the command.
    Keyspace(Arc<KeyspaceRecord>),
    /// The compatibility state, after the command.
    Compat {
        /// The command's outcome.
        outcome: CompatOutcome,
        /// The resulting state.
        state: CompatState,
    },
    /// A command with no other result was applied.
    Done {
        /// False if the catalog was already in the requested state.
        changed: bool,
    },
}

/// The result of splitting a route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Split {
    /// The catalog version that the split produced.
    pub version: CatalogVersion,
    /// The half that kept the id.
    pub left: Route,
    /// The half with a new id.
    pub right: Route,
}

/// The outcome of a compatibility command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompatOutcome {
    /// The version is frozen now.
    Frozen,
    /// The version was already frozen, and that freeze remains.
    AlreadyFrozen,
    /// The freeze was lifted.
    Unfrozen,
    /// Nothing was frozen.
    NothingFrozen,
    /// The state was read.
    Read,
}

/// The software versions in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompatState {
    /// The version that every node supports. Entries and formats up to this version may be used. `None` until the first
    /// nodes have stabilized. Never decreases, because nodes below [`CompatState::high_water`] are refused.
    pub cluster_version: Option<Version>,
    /// Nodes below this version are refused.
    pub high_water: Version,
    /// The freeze that pins the cluster version, if any.
    pub freeze: Option<Freeze>,
    /// The nodes, in id order.
    pub nodes: Vec<CompatNode>,
}

/// A pinned cluster version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Freeze {
    /// The pinned version.
    pub version: Version,
    /// The actor who requested the freeze.
    pub by: String,
    /// The time of the freeze.
    pub at: PhysicalMs,
}

/// A node's compatibility state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompatNode {
    /// The node id.
    pub node: NodeId,
    /// The last reported build version. `None` if the node never registered.
    pub version: Option<Version>,
    /// Whether the node has reported within its TTL.
    pub live: bool,
    /// The time since which the node has served continuously at this version.
    pub serving_since: Option<PhysicalMs>,
}
