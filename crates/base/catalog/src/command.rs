//! Catalog commands.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use drover_types::{
    CatalogVersion, GroupId, Interval, JobEpoch, JobId, NodeId, PhysicalMs, ReplicaId, RouteId, StoreId, Timestamp,
};

use crate::access::AccessCommand;
use crate::feed::FeedCommand;
use crate::job::{JobEvent, JobOptions, MAX_FAILURE_REASON_BYTES};
use crate::keyspace::KeyspaceCommand;
use crate::lineage::LineageCommand;
use crate::node_entry::{check_addresses, check_capabilities};
use crate::standby::StandbyCommand;
use crate::{
    Audit, CatalogRefusal, CatalogSettings, HoldCommand, MAX_PLAN_REASON_BYTES, PlacementCommand, Planned, Route,
    Version, features, legacy,
};

/// Maximum length of an actor name.
pub const MAX_ACTOR_BYTES: usize = 128;

/// The capability required to add or remove replicas: the node can open, hand off and destroy them.
pub const CHANGES_REPLICAS: &str = "replicas";

/// The capability required to move ranges: the node understands all move entries and can take part in a move.
pub const MOVES_RANGES: &str = "moves";

/// A random request id chosen by the caller. A retry after an unknown outcome reuses it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub [u8; 16]);

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RequestId({self})")
    }
}

/// A command in the log of the default group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CatalogCommand {
    /// The request id, for deduplication.
    pub request_id: RequestId,
    /// The caller's name, for the audit log.
    pub actor: String,
    /// The oracle time at which the leader proposed the command, never a system clock reading. Apply uses no other
    /// time.
    pub now: PhysicalMs,
    /// The epoch of the standby's follower that sent the command. The catalog refuses it once another follower has taken
    /// over. Set only if [`CatalogCommandKind::carries_follower`].
    pub follower: Option<u64>,
    /// If set, the catalog refuses the command unless a live hold has exactly this timestamp. A hold that is set without
    /// a timestamp gets a new one, which therefore works as a fencing token.
    pub hold: Option<Timestamp>,
    /// The operation.
    pub kind: CatalogCommandKind,
}

/// The operation of a catalog command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CatalogCommandKind {
    /// Creates the cluster. Repeating an identical bootstrap is a no-op.
    Bootstrap(Box<Bootstrap>),
    /// Splits a route at `key`, which becomes the first key of the right half. Both halves keep the group and shard.
    SplitRange {
        /// The route map version that the caller last read.
        expected_version: CatalogVersion,
        /// The route that holds the key.
        route: RouteId,
        /// The split key.
        key: Bytes,
    },
    /// Registers a node at startup.
    RegisterNode(RegisterNode),
    /// Renews a node's liveness.
    Heartbeat(Heartbeat),
    /// Starts or stops draining a node. A draining node gets no new replicas.
    DrainNode {
        /// The node id.
        node: NodeId,
        /// True to start draining, false to stop.
        on: bool,
    },
    /// Removes a node that holds no replicas. Its id is never reused.
    RemoveNode {
        /// The node id.
        node: NodeId,
    },
    /// Adds a replica of a group on a node.
    AddReplica {
        /// The replica's group.
        group: GroupId,
        /// The replica's node.
        node: NodeId,
    },
    /// Removes a group's replicas from the given nodes. Naming a joining node cancels the join.
    RemoveReplicas {
        /// The replica's group.
        group: GroupId,
        /// The nodes to remove replicas from.
        nodes: BTreeSet<NodeId>,
    },
    /// Records that Raft promoted a joining replica to voter.
    PromoteReplica {
        /// The replica's group.
        group: GroupId,
        /// The replica's node.
        node: NodeId,
        /// The replica id.
        replica: ReplicaId,
    },
    /// Records that Raft removed a leaving replica.
    DropReplica {
        /// The replica's group.
        group: GroupId,
        /// The replica's node.
        node: NodeId,
        /// The replica id.
        replica: ReplicaId,
    },
    /// Pins the cluster version.
    Freeze,
    /// Unpins the cluster version.
    Unfreeze,
    /// Returns the compatibility state and records an audit event.
    ReadCompat,
    /// Starts a job that moves a range to another group.
    StartJob(StartJob),
    /// Starts a job that moves a whole route into the shard of an adjacent route in another group.
    StartMerge {
        /// The route map version that the caller last read.
        expected_version: CatalogVersion,
        /// The route that moves.
        route: RouteId,
        /// The route that stays. The job holds it too.
        neighbour: RouteId,
        /// The pause and rate limits.
        options: JobOptions,
    },
    /// Merges adjacent routes of one shard. Their group must have joined them, or the merged route cannot move.
    MergeRoutes {
        /// The route map version that the caller read *before* the join.
        expected_version: CatalogVersion,
        /// The route that grows.
        left: RouteId,
        /// The route that disappears.
        right: RouteId,
    },
    /// Applies an event to a job.
    JobEvent {
        /// The job id.
        job: JobId,
        /// The driver's epoch, or `None` for an operator request.
        epoch: Option<JobEpoch>,
        /// The event to apply.
        event: JobEvent,
    },
    /// Creates a cluster that manages itself: like `Bootstrap`, with balance mode `full`.
    Found {
        /// The initial configuration.
        bootstrap: Box<Bootstrap>,
        /// The first cluster version, which is that of the founder's build.
        version: Version,
    },
    /// Changes the policy, or the lifecycle of a group or node.
    Placement(PlacementCommand),
    /// Changes a user, a role or a token.
    Access(AccessCommand),
    /// Changes a hold or the garbage collection floor.
    Hold(HoldCommand),
    /// Changes a keyspace or their registry.
    Keyspace(KeyspaceCommand),
    /// Applies a command of the planner, unless it is stale.
    Planned(Box<Planned>),
    /// Adds an event to the audit log, and changes nothing else.
    Audit(Audit),
    /// Changes the state of a standby.
    Standby(StandbyCommand),
    /// Changes the cluster's lineage.
    Lineage(LineageCommand),
    /// Replaces [`crate::Policy::leader_zones`].
    LeaderZones(Vec<String>),
    /// Stops all writes, or resumes them.
    StopWrites(bool),
}

/// Starts a job that moves a range to another group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartJob {
    /// The route map version that the caller last read.
    pub expected_version: CatalogVersion,
    /// The route that holds the range.
    pub route: RouteId,
    /// The interval to move: part or all of the route.
    pub interval: Interval,
    /// The target group.
    pub target: GroupId,
    /// The pause and rate limits.
    pub options: JobOptions,
}

/// The initial configuration of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Bootstrap {
    /// Settings that cannot change after bootstrap.
    pub settings: CatalogSettings,
    /// The routes, in any order. They must tile the key space and be active.
    pub routes: Vec<Route>,
    /// The voters of each group. Must include the default group.
    pub groups: BTreeMap<GroupId, BTreeSet<NodeId>>,
    /// The nodes. Their data directories become known when they register.
    pub nodes: BTreeMap<NodeId, BootstrapNode>,
}

/// A node of a new cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapNode {
    /// The address for clients and other nodes.
    pub address: String,
    /// The address for health checks and metrics. May be empty.
    pub admin_address: String,
}

/// Registers a node at startup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisterNode {
    /// The node id, or `None` to allocate one.
    pub node: Option<NodeId>,
    /// The id of the node's data directory.
    pub store: StoreId,
    /// The address for clients and other nodes.
    pub address: String,
    /// The address for health checks and metrics. May be empty.
    pub admin_address: String,
    /// The version of the node's build.
    pub version: Version,
    /// The capabilities of the node's build.
    pub capabilities: BTreeSet<String>,
}

/// Renews a node's liveness.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    /// The node id.
    pub node: NodeId,
    /// The id of the node's data directory.
    pub store: StoreId,
    /// The version of the node's build.
    pub version: Version,
    /// The capabilities of the node's build.
    pub capabilities: BTreeSet<String>,
    /// Whether the node is serving requests.
    pub serving: bool,
}

impl CatalogCommand {
    /// Creates a command whose time the leader fills in.
    pub fn new(request_id: RequestId, actor: String, kind: CatalogCommandKind) -> Self {
        Self { request_id, actor, now: PhysicalMs::default(), follower: None, hold: None, kind }
    }

    /// Runs the checks that do not depend on catalog state. The leader calls this before proposing, to keep oversized
    /// commands out of the log, and apply calls it again.
    ///
    /// # Errors
    /// If a field has an invalid size or contains invalid characters.
    pub fn check(&self) -> Result<(), CatalogRefusal> {
        match self.actor.len() {
            1..=MAX_ACTOR_BYTES => self.kind.check(),
            bytes => Err(CatalogRefusal::Actor { bytes }),
        }
    }

    /// The minimum cluster version for logging this command.
    pub(crate) fn required_version(&self) -> Option<Version> {
        let of_follower = self.follower.map(|_| legacy::STANDBYS);
        let of_hold = self.hold.map(|_| features::HOLD_CONDITIONS);
        self.kind.required_version().max(of_follower).max(of_hold)
    }
}

impl CatalogCommandKind {
    pub(crate) fn check(&self) -> Result<(), CatalogRefusal> {
        match self {
            Self::Found { version, .. } if *version < legacy::KEYSPACES => {
                Err(CatalogRefusal::ClusterVersionTooLow { required: legacy::KEYSPACES, have: Some(*version) })
            }
            Self::Bootstrap(bootstrap) | Self::Found { bootstrap, .. } => bootstrap.check(),
            Self::Planned(planned) if planned.reason.len() > MAX_PLAN_REASON_BYTES => {
                Err(CatalogRefusal::LongReason { bytes: planned.reason.len() })
            }
            Self::Planned(planned) => match planned.kind {
                Self::Planned(_) => {
                    Err(CatalogRefusal::BadCommand { why: "a planned command contains another".to_owned() })
                }
                _ => planned.kind.check(),
            },
            Self::RegisterNode(node) => {
                check_addresses(&node.address, &node.admin_address)?;
                check_capabilities(&node.capabilities, false)
            }
            Self::Heartbeat(heartbeat) => check_capabilities(&heartbeat.capabilities, true),
            Self::Access(command) => command.check().map_err(|why| CatalogRefusal::BadCommand { why }),
            Self::Hold(command) => command.check(),
            Self::Standby(command) => command.check(),
            Self::Lineage(command) => command.check(),
            Self::LeaderZones(zones) => crate::policy::check_leader_zones(zones),
            Self::Keyspace(command) => command.check().map_err(|why| CatalogRefusal::BadCommand { why }),
            Self::SplitRange { .. }
            | Self::DrainNode { .. }
            | Self::RemoveNode { .. }
            | Self::AddReplica { .. }
            | Self::RemoveReplicas { .. }
            | Self::PromoteReplica { .. }
            | Self::DropReplica { .. }
            | Self::Freeze
            | Self::Unfreeze
            | Self::ReadCompat
            | Self::Placement(_)
            | Self::StartMerge { .. }
            | Self::MergeRoutes { .. }
            | Self::Audit(_)
            | Self::StopWrites(_)
            | Self::StartJob(_) => Ok(()),
            Self::JobEvent { event: JobEvent::Fail { why }, .. } if why.len() > MAX_FAILURE_REASON_BYTES => {
                Err(CatalogRefusal::LongReason { bytes: why.len() })
            }
            Self::JobEvent { .. } => Ok(()),
        }
    }

    /// Whether a standby's follower sends its epoch with this command. Release 0.7 ignores the epoch on the other kinds, so
    /// its replicas would apply a command that later ones refuse.
    pub fn carries_follower(&self) -> bool {
        match self {
            Self::Audit(_) | Self::Standby(_) | Self::Lineage(_) | Self::LeaderZones(_) | Self::StopWrites(_) => false,
            Self::Hold(command) => command.keyspaces().is_empty(),
            _ => true,
        }
    }

    /// Whether the reply is recorded for retries. Periodic commands are safe to repeat, and would displace the others.
    pub(crate) fn is_recorded(&self) -> bool {
        match self {
            Self::Heartbeat(_) | Self::Audit(_) | Self::Standby(_) => false,
            Self::Hold(HoldCommand::Renew { .. } | HoldCommand::AdvanceFloor { .. } | HoldCommand::RecordBackup(_)) => {
                false
            }
            Self::Hold(HoldCommand::Feed(FeedCommand::Update(_) | FeedCommand::Inherit(_))) => false,
            Self::Keyspace(command) => !command.is_internal(),
            Self::Lineage(command) => matches!(command, LineageCommand::Descend { .. }),
            _ => true,
        }
    }

    /// The capability that this command requires of every node that is live or holds a replica. This suffices for
    /// behaviour outside the log. New log entries also need [`CatalogCommandKind::required_version`], because
    /// capabilities ignore a freeze.
    pub fn required_capability(&self) -> Option<&'static str> {
        match self {
            Self::AddReplica { .. } | Self::RemoveReplicas { .. } => Some(CHANGES_REPLICAS),
            Self::StartJob(_) | Self::StartMerge { .. } => Some(MOVES_RANGES),
            // The later steps of a change need none: it must finish, even if an older node has since returned.
            _ => None,
        }
    }

    /// The minimum cluster version for logging this command, which is the version that introduced it. While the version
    /// is frozen, nodes may roll back to builds that lack later commands. `None` for commands that have always existed.
    pub fn required_version(&self) -> Option<Version> {
        match self {
            Self::Keyspace(KeyspaceCommand::If { .. }) => Some(features::KEYSPACE_EXPECTATIONS),
            Self::Bootstrap(_)
            | Self::Found { .. }
            | Self::SplitRange { .. }
            | Self::RegisterNode(_)
            | Self::Heartbeat(_)
            | Self::DrainNode { .. }
            | Self::RemoveNode { .. }
            | Self::AddReplica { .. }
            | Self::RemoveReplicas { .. }
            | Self::PromoteReplica { .. }
            | Self::DropReplica { .. }
            | Self::Freeze
            | Self::Unfreeze
            | Self::ReadCompat
            | Self::StartJob(_)
            | Self::JobEvent { .. }
            | Self::StartMerge { .. }
            | Self::MergeRoutes { .. }
            | Self::Placement(_)
            | Self::Planned(_)
            | Self::LeaderZones(_)
            | Self::Keyspace(_)
            | Self::Access(_)
            | Self::Hold(_)
            | Self::Lineage(_)
            | Self::Standby(_)
            | Self::StopWrites(_)
            | Self::Audit(_) => legacy::required_version(self),
        }
    }
}
