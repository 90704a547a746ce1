//! The desired replica placement of a group.

use std::collections::{BTreeMap, BTreeSet};

use drover_types::{GroupId, NodeId, ReplicaId};

/// A group's desired replicas and their states.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDescriptor {
    /// The group.
    pub id: GroupId,
    /// The replicas, at most one per node.
    pub replicas: BTreeMap<NodeId, Replica>,
    /// The id of the next replica.
    pub next_replica: ReplicaId,
}

/// A replica of a group on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replica {
    /// The replica id, unique within the group.
    pub id: ReplicaId,
    /// The Raft role last reported to the catalog.
    pub role: ReplicaRole,
    /// The lifecycle state.
    pub state: ReplicaState,
}

/// A replica's Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaRole {
    /// Receives the log but does not vote.
    Learner,
    /// Receives the log and votes.
    Voter,
}

/// A replica's lifecycle state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaState {
    /// The replica is catching up to become a voter.
    Joining,
    /// The replica is a voter.
    Active,
    /// The replica is being removed.
    Leaving,
}

/// The only replica of a group that is being founded.
const FOUNDER: Replica = Replica { id: ReplicaId(1), role: ReplicaRole::Voter, state: ReplicaState::Joining };

impl GroupDescriptor {
    /// Creates a group with an active replica on each of `voters`.
    pub fn new(id: GroupId, voters: &BTreeSet<NodeId>) -> Self {
        let replica = |n| Replica { id: ReplicaId(n), role: ReplicaRole::Voter, state: ReplicaState::Active };
        let replicas = voters.iter().copied().zip((1..).map(replica)).collect();
        Self { id, replicas, next_replica: ReplicaId(voters.len() as u64 + 1) }
    }

    /// Creates a group that `node` has yet to found. Its only replica is both joining and a voter, until the group's
    /// first leader promotes it.
    pub fn founding(id: GroupId, node: NodeId) -> Self {
        Self { id, replicas: [(node, FOUNDER)].into(), next_replica: ReplicaId(2) }
    }

    /// The node that is to found the group, until the group has reported that it runs.
    pub fn founder(&self) -> Option<NodeId> {
        let (node, replica) = self.replicas.first_key_value()?;
        (*replica == FOUNDER && self.replicas.len() == 1 && self.next_replica == ReplicaId(2)).then_some(*node)
    }

    /// The tombstone of a removed group in a [`crate::Topology`]: every replica id is allocated and none is listed.
    pub fn tombstone(id: GroupId) -> Self {
        Self { id, replicas: BTreeMap::new(), next_replica: ReplicaId(u64::MAX) }
    }

    /// Whether this is the tombstone of a removed group.
    pub fn is_tombstone(&self) -> bool {
        *self == Self::tombstone(self.id)
    }

    /// The nodes with an active replica.
    pub fn active(&self) -> BTreeSet<NodeId> {
        self.nodes_in(ReplicaState::Active).collect()
    }

    /// The nodes whose replicas are in this state.
    pub fn nodes_in(&self, state: ReplicaState) -> impl Iterator<Item = NodeId> + Clone {
        self.replicas.iter().filter(move |(_, replica)| replica.state == state).map(|(node, _)| *node)
    }

    /// The first joining or leaving replica, or `None` if no change is in progress.
    pub fn in_change(&self) -> Option<(NodeId, ReplicaState)> {
        let mut changing = self.replicas.iter().filter(|(_, replica)| replica.state != ReplicaState::Active);
        changing.next().map(|(node, replica)| (*node, replica.state))
    }

    /// Checks the descriptor's invariants.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn validate(&self) -> Result<(), String> {
        if self.founder().is_some() {
            return Ok(());
        }
        let mut ids = BTreeSet::new();
        for (node, replica) in &self.replicas {
            if replica.id == ReplicaId(0) || replica.id >= self.next_replica {
                return Err(format!("replica {} on node {node} is not below {}", replica.id, self.next_replica));
            }
            if !ids.insert(replica.id) {
                return Err(format!("replica {} is on two nodes", replica.id));
            }
            match (replica.state, replica.role) {
                (ReplicaState::Joining, ReplicaRole::Voter) => {
                    return Err(format!("replica {} on node {node} is joining but is already a voter", replica.id));
                }
                (ReplicaState::Active, ReplicaRole::Learner) => {
                    return Err(format!("replica {} on node {node} is active but is not a voter", replica.id));
                }
                (ReplicaState::Joining, ReplicaRole::Learner)
                | (ReplicaState::Active, ReplicaRole::Voter)
                | (ReplicaState::Leaving, _) => {}
            }
        }
        if self.nodes_in(ReplicaState::Active).next().is_none() {
            return Err("no replica is active".to_owned());
        }
        let joining = self.nodes_in(ReplicaState::Joining).count();
        if joining > 1 {
            return Err(format!("{joining} replicas are joining; only one may join at a time"));
        }
        Ok(())
    }
}
