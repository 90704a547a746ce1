//! The planner's output, and its translation to catalog commands.

use std::collections::BTreeSet;
use std::fmt;

use drover_catalog::job::{JobEvent, JobOptions};
use drover_catalog::{
    Catalog, CatalogCommandKind, MAX_PLAN_REASON_BYTES, PlacementCommand, Planned, PolicySetting, StartJob,
};
use drover_types::{GroupId, Interval, JobId, NodeId, RouteId};

/// The result of one round.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// What to do now, in order. An action that may end the planner's term comes last.
    pub actions: Vec<Action>,
    /// What is needed, but is impossible or has to wait.
    pub blocked: Vec<Blocked>,
}

/// A step and its cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Action {
    /// The rule that asks for the step.
    pub rule: Rule,
    /// Whose need the step meets. The step itself may not name it.
    pub subject: Subject,
    /// What to do.
    pub step: Step,
    /// The figures behind the decision.
    pub reason: String,
}

/// A need that no action meets in this round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocked {
    /// The rule that is not met.
    pub rule: Rule,
    /// What the need concerns.
    pub subject: Subject,
    /// The need and the obstacle.
    pub reason: String,
}

/// The planner's rules, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// Completes or cancels a replica change or a move that has started.
    Finish,
    /// Replaces dead and stopped replicas.
    Repair,
    /// Removes a stopped replica and copies it again, because no node is spare.
    Rebuild,
    /// Empties and removes a node.
    Decommission,
    /// Grows and activates a new group.
    Create,
    /// Empties and removes a group.
    Retire,
    /// Grows or shrinks a group to `replicas`.
    Replicas,
    /// Spreads a group over zones.
    Zones,
    /// Relieves a disk that is nearly full, or too small for one of its replicas.
    Disk,
    /// Keeps a voter of each group, and its leader, in the policy's `leader_zones`.
    LeaderZones,
    /// Evens out replica counts, and moves a follower off a node that is short of CPU.
    ReplicaBalance,
    /// Evens out leader counts.
    LeaderBalance,
    /// Swaps leaders to even out load, or to lead the busiest group beside the oracle.
    LoadBalance,
    /// Moves a range back, because its [`Rule::CpuSplit`] did harm.
    UndoSplit,
    /// Moves part of a group that exceeds the policy's limits to another.
    Split,
    /// Moves part of a group that is saturated, or whose leader is short of CPU. Its outcome is checked.
    CpuSplit,
    /// Moves a route to the group that its transactions also touch.
    Gather,
    /// Empties a group that the planner made into another that can do the work of both.
    JoinGroups,
    /// Merges small, idle routes and retires empty groups.
    Merge,
}

impl Rule {
    /// The name in output, metrics and the audit log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Finish => "finish",
            Self::Repair => "repair",
            Self::Rebuild => "rebuild",
            Self::Decommission => "decommission",
            Self::Create => "create",
            Self::Retire => "retire",
            Self::Replicas => "replicas",
            Self::Zones => "zones",
            Self::Disk => "disk",
            Self::LeaderZones => "leader-zones",
            Self::ReplicaBalance => "replica-balance",
            Self::LeaderBalance => "leader-balance",
            Self::LoadBalance => "load-balance",
            Self::UndoSplit => "undo-split",
            Self::Split | Self::CpuSplit => "split",
            Self::Gather => "gather",
            Self::JoinGroups => "join-groups",
            Self::Merge => "merge",
        }
    }
}

/// A part of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// One node.
    Node(NodeId),
    /// One group.
    Group(GroupId),
    /// One route.
    Route(RouteId),
    /// The whole cluster.
    Cluster,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(f, "node {node}"),
            Self::Group(group) => write!(f, "group {group}"),
            Self::Route(route) => write!(f, "route {route}"),
            Self::Cluster => f.write_str("cluster"),
        }
    }
}

/// One change to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Adds a replica. The one on `replaces` is removed once the new one votes.
    AddReplica { group: GroupId, node: NodeId, replaces: Option<NodeId> },
    /// Removes a replica or cancels a join.
    RemoveReplica { group: GroupId, node: NodeId },
    /// Transfers a group's leadership.
    TransferLeader { group: GroupId, from: NodeId, to: NodeId },
    /// Creates an empty group, to which a part of `source` is to move.
    CreateGroup { founder: NodeId, nodes: BTreeSet<NodeId>, source: GroupId },
    /// Lets a new group accept moves.
    ActivateGroup { group: GroupId },
    /// Marks a group for removal.
    RetireGroup { group: GroupId },
    /// Removes an empty, retiring group.
    RemoveGroup { group: GroupId },
    /// Removes an empty node.
    RemoveNode { node: NodeId },
    /// Moves part or all of a route.
    Move { route: RouteId, interval: Interval, source: GroupId, target: GroupId },
    /// Moves a route into the shard of an adjacent one.
    MoveIntoNeighbour { route: RouteId, neighbour: RouteId, source: GroupId, target: GroupId },
    /// Merges adjacent routes of one shard. The driver first joins their intervals in the group.
    MergeRoutes { left: RouteId, right: RouteId, group: GroupId },
    /// Abandons one of the planner's own moves.
    AbandonJob { job: JobId },
}

impl Step {
    /// The name of this kind of step.
    pub fn name(&self) -> &'static str {
        match self {
            Self::AddReplica { .. } => "add-replica",
            Self::RemoveReplica { .. } => "remove-replica",
            Self::TransferLeader { .. } => "transfer-leader",
            Self::CreateGroup { .. } => "create-group",
            Self::ActivateGroup { .. } => "activate-group",
            Self::RetireGroup { .. } => "retire-group",
            Self::RemoveGroup { .. } => "remove-group",
            Self::RemoveNode { .. } => "remove-node",
            Self::Move { .. } => "move",
            Self::MoveIntoNeighbour { .. } => "move-into-neighbour",
            Self::MergeRoutes { .. } => "merge-routes",
            Self::AbandonJob { .. } => "abandon-job",
        }
    }

    /// The groups that the step names.
    pub fn groups(&self) -> Vec<GroupId> {
        match *self {
            Self::AddReplica { group, .. }
            | Self::RemoveReplica { group, .. }
            | Self::TransferLeader { group, .. }
            | Self::ActivateGroup { group }
            | Self::RetireGroup { group }
            | Self::RemoveGroup { group }
            | Self::MergeRoutes { group, .. } => vec![group],
            Self::Move { source, target, .. } | Self::MoveIntoNeighbour { source, target, .. } => vec![source, target],
            Self::CreateGroup { .. } | Self::RemoveNode { .. } | Self::AbandonJob { .. } => Vec::new(),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddReplica { group, node, replaces: None } => {
                write!(f, "add a replica of group {group} on node {node}")
            }
            Self::AddReplica { group, node, replaces: Some(old) } => {
                write!(f, "move the replica of group {group} from node {old} to node {node}")
            }
            Self::RemoveReplica { group, node } => write!(f, "remove the replica of group {group} from node {node}"),
            Self::TransferLeader { group, from, to } => {
                write!(f, "transfer the leadership of group {group} from node {from} to node {to}")
            }
            Self::CreateGroup { nodes, .. } => {
                let list: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
                write!(f, "create a group on node{} {}", if list.len() == 1 { "" } else { "s" }, list.join(", "))
            }
            Self::ActivateGroup { group } => write!(f, "activate group {group}"),
            Self::RetireGroup { group } => write!(f, "retire group {group}"),
            Self::RemoveGroup { group } => write!(f, "remove group {group}"),
            Self::RemoveNode { node } => write!(f, "remove node {node}"),
            Self::Move { route, interval, source, target } => {
                write!(f, "move {interval} of route {route} from group {source} to group {target}")
            }
            Self::MoveIntoNeighbour { route, neighbour, source, target } => {
                write!(f, "move route {route} from group {source} next to route {neighbour} in group {target}")
            }
            Self::MergeRoutes { left, right, group } => write!(f, "merge routes {left} and {right} in group {group}"),
            Self::AbandonJob { job } => write!(f, "abandon job {job}"),
        }
    }
}

impl Action {
    /// The command for this action, which is refused if the policy or the step's groups have changed. `catalog` must
    /// be the one that was planned from; another may yield `None`. A leader transfer's command only audits it.
    pub fn command(&self, catalog: &Catalog, term: u64, options: JobOptions) -> Option<CatalogCommandKind> {
        use CatalogCommandKind as Kind;

        // An overloaded group commits slowly. With the budget of a manual move, it could never split.
        let max_pause_ms = u32::try_from(catalog.policy().get(PolicySetting::MaxPause)).unwrap_or(u32::MAX);
        let options = JobOptions { max_pause_ms, ..options };
        let expected_version = catalog.routes()?.version();
        let kind = match self.step.clone() {
            Step::TransferLeader { group, to, .. } => Kind::Placement(PlacementCommand::TransferLeader { group, to }),
            Step::AddReplica { group, node, .. } => Kind::AddReplica { group, node },
            Step::RemoveReplica { group, node } => Kind::RemoveReplicas { group, nodes: [node].into() },
            Step::CreateGroup { founder, nodes, .. } => {
                Kind::Placement(PlacementCommand::CreateGroup { founder, nodes, pinned: false })
            }
            Step::ActivateGroup { group } => Kind::Placement(PlacementCommand::ActivateGroup { group }),
            Step::RetireGroup { group } => Kind::Placement(PlacementCommand::RetireGroup { group, on: true }),
            Step::RemoveGroup { group } => Kind::Placement(PlacementCommand::RemoveGroup { group }),
            Step::RemoveNode { node } => Kind::RemoveNode { node },
            Step::Move { route, interval, target, .. } => {
                Kind::StartJob(StartJob { expected_version, route, interval, target, options })
            }
            Step::MoveIntoNeighbour { route, neighbour, .. } => {
                Kind::StartMerge { expected_version, route, neighbour, options }
            }
            Step::MergeRoutes { left, right, .. } => Kind::MergeRoutes { expected_version, left, right },
            Step::AbandonJob { job } => {
                Kind::JobEvent { job, epoch: Some(catalog.job(job)?.epoch), event: JobEvent::Abandon }
            }
        };
        let mut reason = format!("{}: {}", self.rule.name(), self.reason);
        reason.truncate(reason.floor_char_boundary(MAX_PLAN_REASON_BYTES));
        let mut planned = Planned::new(term, catalog.policy().revision, reason, kind);
        planned.groups = self.step.groups().into_iter().filter_map(|group| catalog.group(group).cloned()).collect();
        planned.replaces = match self.step {
            Step::AddReplica { replaces, .. } => replaces,
            Step::RemoveReplica { node, .. } if self.rule == Rule::Rebuild => Some(node),
            _ => None,
        };
        Some(Kind::Planned(Box::new(planned)))
    }
}
