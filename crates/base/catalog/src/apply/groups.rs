//! Commands that change a group's replicas. A group runs one change at a time, which ends when the reconciler on its
//! leader reports that Raft has completed it. The exception is a join, which may start while other replicas are
//! leaving.

use std::collections::BTreeSet;

use drover_guards::{self as guards, Guard};
use drover_types::{GroupId, NodeId, ReplicaId};

use super::{AuditNote, Decision, Evaluator, PendingReply, Plan};
use crate::row::CatalogRow;
use crate::{CatalogRefusal, CatalogReply, GroupDescriptor, MOVES_RANGES, Replica, ReplicaRole, ReplicaState};

impl Evaluator<'_> {
    pub(super) fn add_replica(&self, group: GroupId, node: NodeId) -> Result<Decision, CatalogRefusal> {
        let descriptor = self.group(group)?;
        self.node(node)?;
        if descriptor.replicas.contains_key(&node) {
            return Err(CatalogRefusal::AlreadyReplica { group, node });
        }
        // Leaving replicas do not block a join. If a remaining voter has since failed, the group may need the new
        // replica before it can complete the removal.
        if let Some(joining) = descriptor.nodes_in(ReplicaState::Joining).next() {
            return Err(CatalogRefusal::ChangeUnderWay { group, node: joining, state: ReplicaState::Joining });
        }
        self.check_accepts_replicas(node)?;
        // Every replica of a group that takes part in a move must support moves.
        if self.contents.jobs.values().any(|job| !job.phase.has_ended() && job.groups().contains(&group)) {
            self.check_capability_of(std::iter::once(node), MOVES_RANGES)?;
        }
        let id = descriptor.next_replica;
        let mut next = descriptor.clone();
        next.next_replica = ReplicaId(id.0 + 1);
        next.replicas.insert(node, Replica { id, role: ReplicaRole::Learner, state: ReplicaState::Joining });
        let plan = self.change_group(&next, "add-replica", format!("replica {id} joins on node {node}"));
        self.note_replica_change(plan, &next).decided()
    }

    /// Refuses a node that is not live, or that an operator wants to keep free of new replicas.
    pub(super) fn check_accepts_replicas(&self, node: NodeId) -> Result<(), CatalogRefusal> {
        let entry = self.node(node)?;
        if entry.live(self.now, &self.contents.meta.settings).is_none() {
            return Err(CatalogRefusal::NodeNotLive { node });
        }
        if entry.draining {
            return Err(CatalogRefusal::NodeDraining { node });
        }
        if self.contents.placement.decommissioning.contains(&node) {
            return Err(CatalogRefusal::NodeDecommissioning { node });
        }
        Ok(())
    }

    pub(super) fn remove_replicas(&self, group: GroupId, nodes: &BTreeSet<NodeId>) -> Result<Decision, CatalogRefusal> {
        let descriptor = self.group(group)?;
        if nodes.is_empty() {
            return Err(CatalogRefusal::NothingToRemove { group });
        }
        if let Some(&node) = nodes.iter().find(|node| !descriptor.replicas.contains_key(node)) {
            return Err(CatalogRefusal::NotAReplica { group, node });
        }
        if descriptor.founder().is_some() {
            return Err(CatalogRefusal::LastReplica { group });
        }
        let cancels_join = descriptor.nodes_in(ReplicaState::Joining).eq(nodes.iter().copied());
        if !cancels_join {
            check_idle(descriptor)?;
            check_remainder(descriptor, nodes.len())?;
            self.check_quorum(descriptor, nodes)?;
        }
        let mut next = descriptor.clone();
        for node in nodes {
            next.replicas.entry(*node).and_modify(|replica| replica.state = ReplicaState::Leaving);
        }
        let list: Vec<String> = nodes.iter().map(|node| format!("{} on node {node}", next.replicas[node].id)).collect();
        let suffix = if cancels_join { ", which was joining" } else { "" };
        let plan = self.change_group(&next, "remove-replicas", format!("replica {} leaves{suffix}", list.join(", ")));
        self.note_replica_change(plan, &next).decided()
    }

    pub(super) fn promote(&self, group: GroupId, node: NodeId, id: ReplicaId) -> Result<Decision, CatalogRefusal> {
        let descriptor = self.group(group)?;
        let wrong = |why| Err(CatalogRefusal::WrongReplica { group, node, replica: id, why });
        match state_of(descriptor, node, id) {
            Some(ReplicaState::Active) => Ok(Decision::Nothing(CatalogReply::Group(descriptor.clone()))),
            Some(ReplicaState::Leaving) => wrong("is leaving"),
            Some(ReplicaState::Joining) => {
                let mut next = descriptor.clone();
                next.replicas.insert(node, Replica { id, role: ReplicaRole::Voter, state: ReplicaState::Active });
                let plan = self.change_group(&next, "promote-replica", format!("replica {id} on node {node} votes"));
                self.note_promotion(plan, group).decided()
            }
            None => wrong("does not exist"),
        }
    }

    /// Drops a leaving replica. Ids are never reused, so an allocated id that is no longer listed was already dropped.
    pub(super) fn drop_replica(&self, group: GroupId, node: NodeId, id: ReplicaId) -> Result<Decision, CatalogRefusal> {
        let descriptor = self.group(group)?;
        let wrong = |why| Err(CatalogRefusal::WrongReplica { group, node, replica: id, why });
        match state_of(descriptor, node, id) {
            Some(ReplicaState::Active) => wrong("is active"),
            Some(ReplicaState::Joining) => wrong("is joining"),
            Some(ReplicaState::Leaving) => {
                let mut next = descriptor.clone();
                next.replicas.remove(&node);
                self.change_group(&next, "drop-replica", format!("replica {id} on node {node} is gone")).decided()
            }
            None if id == ReplicaId(0) || id >= descriptor.next_replica => wrong("never existed"),
            None => Ok(Decision::Nothing(CatalogReply::Group(descriptor.clone()))),
        }
    }

    /// Refuses a removal unless a majority of the remaining replicas are on live nodes. Otherwise it could never
    /// commit.
    fn check_quorum(&self, descriptor: &GroupDescriptor, removed: &BTreeSet<NodeId>) -> Result<(), CatalogRefusal> {
        let stays = |node: &NodeId| descriptor.replicas.contains_key(node) && !removed.contains(node);
        let voters = descriptor.replicas.keys().filter(|node| stays(node)).count();
        let live = self.contents.live(self.now).filter(|(node, _)| stays(&node.id)).count();
        match live > voters / 2 || !guards::on(Guard::QuorumStays) {
            true => Ok(()),
            false => Err(CatalogRefusal::NoQuorumLeft { group: descriptor.id, live, voters }),
        }
    }

    pub(super) fn group(&self, group: GroupId) -> Result<&GroupDescriptor, CatalogRefusal> {
        self.contents.groups.get(&group).ok_or(CatalogRefusal::UnknownGroup { group })
    }

    fn change_group(&self, next: &GroupDescriptor, action: &'static str, details: String) -> Plan {
        let note = AuditNote { action, subject: format!("group {}", next.id), details };
        let pending_reply = PendingReply::Ready(CatalogReply::Group(next.clone()));
        self.plan(pending_reply, Some(note)).put(CatalogRow::Group(next.clone()))
    }
}

/// The state of replica `id`, if the group lists it on `node`.
fn state_of(descriptor: &GroupDescriptor, node: NodeId, id: ReplicaId) -> Option<ReplicaState> {
    descriptor.replicas.get(&node).filter(|replica| replica.id == id).map(|replica| replica.state)
}

pub(super) fn check_idle(descriptor: &GroupDescriptor) -> Result<(), CatalogRefusal> {
    match descriptor.in_change() {
        Some((node, state)) => Err(CatalogRefusal::ChangeUnderWay { group: descriptor.id, node, state }),
        None => Ok(()),
    }
}

/// Checks that enough voters remain after removing `removed` of them in one change.
fn check_remainder(descriptor: &GroupDescriptor, removed: usize) -> Result<(), CatalogRefusal> {
    let group = descriptor.id;
    let voters = descriptor.replicas.len();
    match removed {
        _ if removed == voters => Err(CatalogRefusal::LastReplica { group }),
        _ if removed > voters / 2 => Err(CatalogRefusal::Majority { group, removed, voters }),
        _ => Ok(()),
    }
}
