//! What operators and the planner intend for groups and nodes: the commands, their rows and the queries.
//!
//! These rows are separate from those of groups and nodes, which keep the format of cluster version 0.2.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_types::{GroupId, NodeId};

use crate::{Catalog, CatalogCommandKind, CatalogRow, GroupDescriptor, Policy, PolicySetting};

/// The actor of the planner's commands and jobs.
pub const PLANNER_ACTOR: &str = "drover-planner";
/// Maximum length of [`Planned::reason`].
pub const MAX_PLAN_REASON_BYTES: usize = 512;

/// A command that changes the policy, or the lifecycle of a group or node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlacementCommand {
    /// Sets one value of the policy.
    SetPolicy { setting: PolicySetting, value: u64 },
    /// Records a new group. `founder`, which is one of `nodes`, founds it alone, and the planner adds the others.
    CreateGroup { founder: NodeId, nodes: BTreeSet<NodeId>, pinned: bool },
    /// Lets a new group accept moves.
    ActivateGroup { group: GroupId },
    /// Starts or stops emptying a group in order to remove it.
    RetireGroup { group: GroupId, on: bool },
    /// Replaces a retiring group with a tombstone, once no route or running job names it.
    RemoveGroup { group: GroupId },
    /// Pins or unpins a group.
    PinGroup { group: GroupId, on: bool },
    /// Starts or stops emptying a node in order to remove it.
    Decommission { node: NodeId, on: bool },
    /// Audits a leader transfer that the planner is about to request. Leaders are not catalog state.
    TransferLeader { group: GroupId, to: NodeId },
}

/// A command of the planner, with the state that it assumed. It is refused if that state has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    /// The term of the default group in which the planner ran. The state machine checks it against the entry's.
    pub term: u64,
    /// See [`Policy::revision`].
    pub policy_revision: u64,
    /// The groups that the command concerns.
    pub groups: Vec<GroupDescriptor>,
    /// For an added replica, the node whose replica it replaces. For a removal, the node whose replica is rebuilt.
    pub replaces: Option<NodeId>,
    /// The rule and its figures, for the audit log.
    pub reason: String,
    /// The operation.
    pub kind: CatalogCommandKind,
}

impl Planned {
    /// Creates a command that assumes nothing about groups.
    pub fn new(term: u64, policy_revision: u64, reason: String, kind: CatalogCommandKind) -> Self {
        Self { term, policy_revision, groups: Vec::new(), replaces: None, reason, kind }
    }
}

/// The lifecycle state of a group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum GroupState {
    /// The group is growing to its first replicas and accepts no moves.
    Creating,
    /// The group serves ranges and accepts more.
    #[default]
    Active,
    /// The group's routes are moving away, and it accepts no moves.
    Retiring,
}

impl GroupState {
    /// The name that operators see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Creating => "creating",
            Self::Active => "active",
            Self::Retiring => "retiring",
        }
    }
}

/// The intent for one group. A group without a row has the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupPlacement {
    /// The lifecycle state.
    pub state: GroupState,
    /// The nodes chosen for a new group. Empty once it has been activated.
    pub first_nodes: BTreeSet<NodeId>,
    /// Whether the planner only repairs the group and finishes what operators started.
    pub pinned: bool,
    /// Whether the planner created the group, and so may remove it.
    pub automatic: bool,
    /// The nodes of a new replica and of the replica that it replaces, until the join is cancelled or any voter starts
    /// to leave. The same node twice is a rebuild: its replica was removed first, and the group is owed a voter.
    pub replacement: Option<(NodeId, NodeId)>,
}

impl GroupPlacement {
    const UNSET: &Self = &Self {
        state: GroupState::Active,
        first_nodes: BTreeSet::new(),
        pinned: false,
        automatic: false,
        replacement: None,
    };
}

/// The placement rows of a catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Placement {
    pub(crate) policy: Option<Policy>,
    pub(crate) groups: BTreeMap<GroupId, GroupPlacement>,
    pub(crate) removed_groups: BTreeSet<GroupId>,
    pub(crate) decommissioning: BTreeSet<NodeId>,
    /// The keys at which the planner has split a route, or is about to.
    pub(crate) boundaries: BTreeSet<Bytes>,
}

impl Placement {
    pub(crate) fn policy(&self) -> &Policy {
        self.policy.as_ref().unwrap_or(Policy::UNSET)
    }

    pub(crate) fn group(&self, id: GroupId) -> &GroupPlacement {
        self.groups.get(&id).unwrap_or(GroupPlacement::UNSET)
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = CatalogRow> {
        (self.policy.iter().cloned().map(CatalogRow::Policy))
            .chain(self.groups.iter().map(|(id, placement)| CatalogRow::Placement(*id, placement.clone())))
            .chain(self.removed_groups.iter().copied().map(CatalogRow::RemovedGroup))
            .chain(self.decommissioning.iter().copied().map(CatalogRow::Decommission))
            .chain(self.boundaries.iter().cloned().map(CatalogRow::Boundary))
    }
}

impl Catalog {
    /// The balance policy.
    pub fn policy(&self) -> &Policy {
        self.contents.as_ref().map_or(Policy::UNSET, |contents| contents.placement.policy())
    }

    /// The intent for a group.
    pub fn placement(&self, group: GroupId) -> &GroupPlacement {
        self.contents.as_ref().map_or(GroupPlacement::UNSET, |contents| contents.placement.group(group))
    }

    /// The ids of removed groups.
    pub fn removed_groups(&self) -> impl Iterator<Item = GroupId> {
        self.contents.iter().flat_map(|contents| contents.placement.removed_groups.iter().copied())
    }

    /// Whether a node is being emptied and removed.
    pub fn is_decommissioning(&self, node: NodeId) -> bool {
        self.contents.as_ref().is_some_and(|contents| contents.placement.decommissioning.contains(&node))
    }

    /// Whether the planner made the route boundary at `key`, and so may remove it.
    pub fn is_automatic_boundary(&self, key: &[u8]) -> bool {
        self.contents.as_ref().is_some_and(|contents| contents.placement.boundaries.contains(key))
    }
}
