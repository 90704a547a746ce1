//! Reconciles a group's Raft membership with its desired replicas.
//!
//! The driver on the group's leader loops: it observes the membership, computes a step and executes it. Steps are
//! idempotent and no state is kept between them, so a new leader computes the same step after a crash.

use std::collections::{BTreeMap, BTreeSet};

use drover_guards::{self as guards, Guard};
use drover_types::NodeId;

use crate::{CatalogCommandKind, GroupDescriptor, ReplicaState};

#[cfg(test)]
mod tests;

/// The members of a Raft group, as its leader sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RaftMembership {
    /// One voter set, or two during joint consensus (old, then new).
    pub voters: Vec<BTreeSet<NodeId>>,
    /// Each learner's lag in entries. `None` if the learner has not responded to the leader.
    pub learners: BTreeMap<NodeId, Option<u64>>,
}

/// The next reconciliation step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipStep {
    /// The membership matches the catalog.
    None,
    /// Add a node as a learner.
    AddLearner(NodeId),
    /// Poll again later, because a learner is too far behind to vote.
    WaitForLearner {
        /// The learner's node.
        node: NodeId,
        /// The lag in entries, if known.
        lag: Option<u64>,
    },
    /// Change to this voter set, which either adds one voter or removes all leaving voters.
    ChangeVoters(BTreeSet<NodeId>),
    /// Complete a voter change that is in joint consensus.
    LeaveJoint,
    /// Remove a learner.
    RemoveLearner(NodeId),
    /// Report a completed change to the catalog.
    Command(CatalogCommandKind),
}

/// A node's role in a group's Raft membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Member {
    Absent,
    Learner { lag: Option<u64> },
    Voter,
}

/// The next step towards `descriptor`. A learner may vote when it is at most `max_lag` entries behind.
pub fn next_membership_step(descriptor: &GroupDescriptor, observed: &RaftMembership, max_lag: u64) -> MembershipStep {
    let voters = match observed.voters.as_slice() {
        // Without voters there is no leader to take a step.
        [] => return MembershipStep::None,
        [voters] => voters,
        [..] => return MembershipStep::LeaveJoint,
    };
    let member = |node: &NodeId| match observed.learners.get(node) {
        _ if voters.contains(node) => Member::Voter,
        Some(lag) => Member::Learner { lag: *lag },
        None => Member::Absent,
    };
    // Remove all leaving voters in one change. If some of them are dead, removing them one by one could pass through a
    // voter set with no live majority and get stuck. The catalog has checked that the remaining voters have one.
    let is_wanted =
        |node: &NodeId| descriptor.replicas.get(node).is_some_and(|replica| replica.state != ReplicaState::Leaving);
    let staying: BTreeSet<NodeId> = voters.iter().copied().filter(is_wanted).collect();
    // Handle active and joining replicas first, so that the group grows before it shrinks. Members that the catalog
    // does not list come last.
    let wanted = [ReplicaState::Active, ReplicaState::Joining, ReplicaState::Leaving]
        .into_iter()
        .flat_map(|state| descriptor.nodes_in(state).map(move |node| (node, Some(state))));
    let unlisted = voters.iter().chain(observed.learners.keys());
    let unlisted = unlisted.filter(|node| !descriptor.replicas.contains_key(node)).map(|node| (*node, None));

    let is_lagging = |lag: Option<u64>| lag.is_none_or(|lag| lag > max_lag) && guards::on(Guard::CaughtUpBeforeVote);
    let group = descriptor.id;
    let id_on = |node| descriptor.replicas[&node].id;
    let steps = wanted.chain(unlisted).map(|(node, state)| match (state, member(&node)) {
        (Some(ReplicaState::Active), Member::Voter) => MembershipStep::None,
        (Some(ReplicaState::Active | ReplicaState::Joining), Member::Absent) => MembershipStep::AddLearner(node),
        (Some(ReplicaState::Active | ReplicaState::Joining), Member::Learner { lag }) if is_lagging(lag) => {
            MembershipStep::WaitForLearner { node, lag }
        }
        (Some(ReplicaState::Active | ReplicaState::Joining), Member::Learner { .. }) => {
            MembershipStep::ChangeVoters(voters.iter().copied().chain([node]).collect())
        }
        (Some(ReplicaState::Joining), Member::Voter) => {
            MembershipStep::Command(CatalogCommandKind::PromoteReplica { group, node, replica: id_on(node) })
        }
        (Some(ReplicaState::Leaving) | None, Member::Voter) if staying.is_empty() => MembershipStep::None,
        (Some(ReplicaState::Leaving) | None, Member::Voter) => MembershipStep::ChangeVoters(staying.clone()),
        (Some(ReplicaState::Leaving) | None, Member::Learner { .. }) => MembershipStep::RemoveLearner(node),
        (Some(ReplicaState::Leaving), Member::Absent) => {
            MembershipStep::Command(CatalogCommandKind::DropReplica { group, node, replica: id_on(node) })
        }
        (None, Member::Absent) => MembershipStep::None,
    });
    // Take the first step, but wait for a learner only if there is nothing else to do.
    let is_wait = |step: &MembershipStep| matches!(step, MembershipStep::WaitForLearner { .. });
    steps.filter(|step| *step != MembershipStep::None).min_by_key(is_wait).unwrap_or(MembershipStep::None)
}
