//! The planner's commands, and the rows that tell its work from an operator's.

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{GroupId, Interval};

use super::{Decision, Evaluator, Plan};
use crate::{BalanceMode, CatalogChange, CatalogRefusal, CatalogRow, GroupDescriptor, Planned, ReplicaState, RowKey};

impl Evaluator<'_> {
    pub(super) fn planned(&self, planned: &Planned) -> Result<Decision, CatalogRefusal> {
        if guards::on(Guard::PlanIsCurrent) {
            let policy = self.contents.placement.policy();
            if policy.revision != planned.policy_revision || policy.is_paused() {
                return Err(CatalogRefusal::StalePlan { changed: "the policy".to_owned() });
            }
            if let Some(group) = planned.groups.iter().find(|group| self.contents.groups.get(&group.id) != Some(group))
            {
                return Err(CatalogRefusal::StalePlan { changed: format!("group {}", group.id) });
            }
        }
        let mut decision = Evaluator { planned: Some(planned), ..*self }.evaluate(&planned.kind)?;
        if let Decision::Execute(plan) = &mut decision
            && let Some(note) = &mut plan.note
        {
            note.details += &format!(" ({})", planned.reason);
        }
        Ok(decision)
    }

    /// Updates a group's placement for a replica change that starts now and yields `next`. An operator's change pins
    /// the group if the planner would otherwise undo it.
    pub(super) fn note_replica_change(&self, plan: Plan, next: &GroupDescriptor) -> Plan {
        let before = self.contents.placement.group(next.id);
        let mut placement = before.clone();
        placement.pinned |= self.planned.is_none() && self.contents.placement.policy().mode() == BalanceMode::Full;
        let joining = next.nodes_in(ReplicaState::Joining).next();
        let stays = |node| next.replicas.get(&node).is_some_and(|replica| replica.state != ReplicaState::Leaving);
        let voter_leaves = self.contents.groups[&next.id].nodes_in(ReplicaState::Active).any(|node| !stays(node));
        placement.replacement = match (self.planned.and_then(|planned| planned.replaces), before.replacement) {
            (Some(old), _) => joining.map_or(Some((old, old)), |new| stays(old).then_some((new, old))),
            (None, Some((new, old))) if !voter_leaves && (new == old || stays(new)) => Some((new, old)),
            (None, _) => None,
        };
        if placement == *before { plan } else { plan.put(CatalogRow::Placement(next.id, placement)) }
    }

    /// Ends a rebuild, because the group has gained a voter.
    pub(super) fn note_promotion(&self, plan: Plan, group: GroupId) -> Plan {
        let mut placement = self.contents.placement.group(group).clone();
        match placement.replacement.take_if(|(new, old)| new == old) {
            Some(_) => plan.put(CatalogRow::Placement(group, placement)),
            None => plan,
        }
    }

    /// Records who makes the boundaries of a job that moves `moved`.
    pub(super) fn note_boundaries(&self, plan: &mut Plan, moved: &Interval) {
        let contents = self.contents;
        let is_new = |key: &&Bytes| contents.routes.route_of(key).interval.start() != *key;
        let bounds = |interval: &Interval| [Some(interval.start().clone()), interval.end().as_key().cloned()];
        // A job that ended before it split its route leaves its boundaries behind.
        let running = contents.jobs.values().filter(|job| job.holds_range());
        let pending: Vec<Bytes> = running.flat_map(|job| bounds(&job.interval)).flatten().collect();
        for unused in contents.placement.boundaries.iter().filter(is_new).filter(|key| !pending.contains(key)) {
            self.forget_boundary(plan, unused);
        }
        if self.planned.is_some() {
            let bounds = bounds(moved);
            let made = bounds.iter().flatten().filter(is_new).cloned();
            plan.rows.extend(made.map(|key| CatalogChange::Put(CatalogRow::Boundary(key))));
        }
    }

    /// Drops the record, if there is one, that the planner made a boundary at `key`.
    pub(super) fn forget_boundary(&self, plan: &mut Plan, key: &Bytes) {
        if self.contents.placement.boundaries.contains(key) {
            plan.rows.push(CatalogChange::Delete(RowKey::Boundary(key.clone())));
        }
    }
}
