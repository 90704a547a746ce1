//! The plan of one round as it grows: its budgets, its effect on each node, and the checks that every action passes.

use std::collections::BTreeSet;

use drover_catalog::ReplicaState;
use drover_types::{GroupId, NodeId};

use crate::budget::Budget;
use crate::cluster::{Cluster, Group, Node, is_running};
use crate::observations::Attempt;
use crate::{Action, Blocked, Plan, Rule, Step, Subject};

/// A step, or the obstacle to it.
pub(crate) type Proposal = Result<Step, String>;

pub(crate) struct Round<'a> {
    pub cluster: &'a Cluster<'a>,
    pub plan: Plan,
    pub budget: Budget<'a>,
    /// The groups that wait to split.
    pub splitting: BTreeSet<GroupId>,
    /// The groups between which a route waits to be gathered.
    pub gathering: BTreeSet<GroupId>,
    usage: Vec<Usage>,
    acted: BTreeSet<GroupId>,
}

/// A node's state once the running and planned changes are complete.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    pub replicas: usize,
    pub incoming_bytes: u64,
    pub outgoing_bytes: u64,
}

impl<'a> Round<'a> {
    pub fn new(cluster: &'a Cluster<'a>) -> Self {
        let mut round = Self {
            cluster,
            plan: Plan::default(),
            budget: Budget::new(cluster),
            splitting: BTreeSet::new(),
            gathering: BTreeSet::new(),
            usage: vec![Usage::default(); cluster.nodes.len()],
            acted: BTreeSet::new(),
        };
        for group in cluster.groups.values() {
            let bytes = group.record.state_bytes.unwrap_or(0);
            for (node, replica) in &group.descriptor.replicas {
                round.arrive(*node, if replica.state == ReplicaState::Joining { bytes } else { 0 });
                if !group.members.contains(node) {
                    round.depart(*node, bytes);
                }
            }
            // Work that cannot advance takes no slot, or it would stop all other work.
            if group.descriptor.in_change().is_some() && !group.is_lost() && !cluster.is_stalled(group) {
                round.budget.add_change(group, group.joining());
            }
            for job in group.jobs.iter().filter(|job| job.target == group.id && is_running(job)) {
                let source = &cluster.groups[&job.source];
                if !group.is_lost() && !source.is_lost() {
                    round.budget.add_move(source, group);
                }
                // Linked files are already on the disk.
                let route = source.routes.iter().find(|route| route.interval.covers(&job.interval) && !job.is_linked());
                round.reserve(group, route.and_then(|route| source.route_bytes(route).ok()).unwrap_or(0));
            }
        }
        round
    }

    pub fn usage(&self, node: &Node) -> Usage {
        self.usage[node.index]
    }

    /// Accounts for a new replica.
    pub fn arrive(&mut self, node: NodeId, bytes: u64) {
        let usage = &mut self.usage[self.cluster.node(node).index];
        usage.replicas += 1;
        usage.incoming_bytes = usage.incoming_bytes.saturating_add(bytes);
    }

    fn depart(&mut self, node: NodeId, bytes: u64) {
        let usage = &mut self.usage[self.cluster.node(node).index];
        usage.replicas -= 1;
        usage.outgoing_bytes = usage.outgoing_bytes.saturating_add(bytes);
    }

    /// Accounts for a range that is copied to `target`.
    pub fn reserve(&mut self, target: &Group, bytes: u64) {
        for node in &target.members {
            let usage = &mut self.usage[self.cluster.node(*node).index];
            usage.incoming_bytes = usage.incoming_bytes.saturating_add(bytes);
        }
    }

    pub fn has_acted(&self, group: &Group) -> bool {
        self.acted.contains(&group.id)
    }

    /// Refuses if the plan already has an action for the group. That action has not started, and never does while the
    /// planner is paused, so the obstacle must not describe it as a change in the cluster.
    pub fn check_unplanned(&self, group: &Group) -> Result<(), String> {
        match self.has_acted(group) {
            true => Err(format!("the plan has another action for group {} first", group.id)),
            false => Ok(()),
        }
    }

    /// Refuses unless a range can start to move out of `source`.
    pub fn check_move_from(&self, source: &Group) -> Result<(), String> {
        self.check_free(source)?;
        self.cluster.check_backoff(Attempt::Move(source.id))?;
        self.budget.check_move(source.leader.as_slice())
    }

    /// Refuses unless a range can start to move into `target`.
    pub fn check_move_to(&self, target: &Group) -> Result<(), String> {
        self.check_free(target)?;
        self.budget.check_move(&target.members)
    }

    /// Refuses unless the group can take part in a new move.
    pub fn check_free(&self, group: &Group) -> Result<(), String> {
        match group.jobs.first() {
            Some(job) => {
                let state = if job.paused { "paused" } else { job.phase.name() };
                Err(format!("group {} is waiting for job {} ({state})", group.id, job.id))
            }
            None => {
                self.check_unplanned(group).and_then(|()| group.check_quorum()).and_then(|()| group.check_undisputed())
            }
        }
    }

    /// Proposes to remove a voter, if the others can commit without it. An undamaged replica outlasts the damaged ones.
    pub fn removal(&self, group: &Group, node: NodeId) -> Proposal {
        group.check_source()?;
        if group.descriptor.in_change().is_some() {
            return Err("waiting for the group's current replica change".to_owned());
        }
        let is_live = group.live.contains(&node);
        if is_live && let Some(other) = group.voters().find(|voter| !group.live.contains(voter)) {
            return Err(format!("the replica on node {node} stays while the one on node {other} is not live"));
        }
        if is_live {
            group.check_undisputed()?;
        }
        let damaged = &group.record.damaged;
        if is_live && !damaged.contains(&node) && !damaged.is_empty() {
            return Err(format!("the replica on node {node} stays while another one is damaged"));
        }
        group.record.quorum.check_removal(&Vec::from_iter(group.voters()), node)?;
        Ok(Step::RemoveReplica { group: group.id, node })
    }

    /// Adds the step that meets `need`, or reports the obstacle. Returns whether it added the step.
    pub fn propose(&mut self, rule: Rule, subject: Subject, need: String, proposal: Proposal) -> bool {
        match proposal.and_then(|step| self.cluster.check_backoff(Attempt::of(&step)).map(|()| step)) {
            Ok(step) => {
                self.account(&step);
                self.plan.actions.push(Action { rule, subject, step, reason: need });
                true
            }
            Err(obstacle) => {
                self.block(rule, subject, format!("{need}; {obstacle}"));
                false
            }
        }
    }

    pub fn block(&mut self, rule: Rule, subject: Subject, reason: String) {
        self.plan.blocked.push(Blocked { rule, subject, reason });
    }

    fn account(&mut self, step: &Step) {
        let groups = &self.cluster.groups;
        for group in step.groups() {
            let is_first = self.acted.insert(group);
            debug_assert!(is_first, "a second action for group {group}: {step}");
        }
        match *step {
            Step::AddReplica { group, node, replaces } => self.account_change(&groups[&group], Some(node), replaces),
            Step::RemoveReplica { group, node } => self.account_change(&groups[&group], None, Some(node)),
            Step::Move { route, source, target, .. } | Step::MoveIntoNeighbour { route, source, target, .. } => {
                let source = &groups[&source];
                let route = source.routes.iter().find(|other| other.id == route);
                self.reserve(&groups[&target], route.and_then(|route| source.route_bytes(route).ok()).unwrap_or(0));
                self.budget.add_move(source, &groups[&target]);
            }
            _ => {}
        }
    }

    fn account_change(&mut self, group: &Group, added: Option<NodeId>, removed: Option<NodeId>) {
        let bytes = group.record.state_bytes.unwrap_or(0);
        if let Some(node) = added {
            self.arrive(node, bytes);
        }
        if let Some(node) = removed.filter(|node| group.members.contains(node)) {
            self.depart(node, bytes);
        }
        self.budget.add_change(group, added);
    }
}
