//! How many replica changes and range moves run at once.
//!
//! `replica_changes` and `moves` limit the whole cluster if an operator has set them. Their defaults limit each node
//! instead, so that a larger cluster repairs and splits faster while no node does more than it would in a small one.

use std::collections::{BTreeMap, BTreeSet};

use drover_catalog::{GroupState, Policy, PolicySetting};
use drover_types::{GroupId, NodeId};

use crate::Rule;
use crate::cluster::{Cluster, Group};

/// The replica changes and moves that are running or planned.
pub(crate) struct Budget<'a> {
    policy: &'a Policy,
    /// The migrator would queue further moves, and the planner would then abandon them for making no progress.
    jobs_at_once: usize,
    changing: BTreeSet<GroupId>,
    moves: usize,
    nodes: BTreeMap<NodeId, NodeWork>,
}

#[derive(Clone, Copy, Default)]
struct NodeWork {
    /// The changing groups that the node leads. It sends their snapshots.
    sending: usize,
    /// The replicas that are joining on the node.
    receiving: usize,
    /// The moves whose source the node leads, or whose target it replicates.
    moves: usize,
}

impl<'a> Budget<'a> {
    pub fn new(cluster: &Cluster<'a>) -> Self {
        let jobs_at_once = cluster.observations.migrator.jobs_at_once;
        Self { policy: cluster.policy, jobs_at_once, changing: BTreeSet::new(), moves: 0, nodes: BTreeMap::new() }
    }

    /// Counts a replica change. A new group has nothing to copy, so its changes are free.
    pub fn add_change(&mut self, group: &Group, joining: Option<NodeId>) {
        if group.placement.state == GroupState::Creating {
            return;
        }
        if self.changing.insert(group.id)
            && let Some(leader) = group.leader
        {
            self.nodes.entry(leader).or_default().sending += 1;
        }
        if let Some(node) = joining {
            self.nodes.entry(node).or_default().receiving += 1;
        }
    }

    pub fn add_move(&mut self, source: &Group, target: &Group) {
        self.moves += 1;
        for node in target.members.iter().copied().chain(source.leader).collect::<BTreeSet<_>>() {
            self.nodes.entry(node).or_default().moves += 1;
        }
    }

    /// Refuses unless a replica change of `group` can start.
    pub fn check_change(&self, group: &Group, rule: Rule) -> Result<(), String> {
        self.check_changes(group.leader.map_or(0, |node| self.work(node).sending), "on the leader's node", rule)
    }

    /// Refuses unless a replica can start to join on `node`.
    pub fn check_join(&self, node: NodeId, rule: Rule) -> Result<(), String> {
        self.check_changes(self.work(node).receiving, "on the receiving node", rule)
    }

    fn check_changes(&self, on_node: usize, place: &str, rule: Rule) -> Result<(), String> {
        let limit = self.policy.count(PolicySetting::ReplicaChanges);
        let (running, place) = match self.policy.values.contains_key(&PolicySetting::ReplicaChanges) {
            true => (self.changing.len(), "in the cluster"),
            false => (on_node, place),
        };
        match running < limit + usize::from(rule <= Rule::Rebuild) {
            true => Ok(()),
            false => {
                Err(format!("waiting for running or planned replica changes {place} (replica_changes is {limit})"))
            }
        }
    }

    /// Refuses unless a move that involves `nodes` can start.
    pub fn check_move(&self, nodes: &[NodeId]) -> Result<(), String> {
        let limit = self.policy.count(PolicySetting::Moves);
        let (name, total) = if self.policy.values.contains_key(&PolicySetting::Moves) {
            ("moves", limit)
        } else if let Some(node) = nodes.iter().find(|node| self.work(**node).moves >= limit) {
            return Err(format!("waiting for running or planned moves on node {node} (moves is {limit})"));
        } else {
            ("migration.jobs_at_once", self.jobs_at_once)
        };
        if self.moves < total {
            Ok(())
        } else {
            Err(format!("waiting for running or planned moves ({name} is {total})"))
        }
    }

    fn work(&self, node: NodeId) -> NodeWork {
        self.nodes.get(&node).copied().unwrap_or_default()
    }
}
