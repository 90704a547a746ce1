//! Commands that change the policy, or the lifecycle of a group or node.

use std::collections::BTreeSet;

use drover_guards::{self as guards, Guard};
use drover_types::{GroupId, NodeId};

use super::{AuditNote, Decision, Evaluator, PendingReply, Plan};
use crate::job::{JobPhase, SplitJob};
use crate::{
    CatalogChange, CatalogRefusal, CatalogReply, CatalogRow, GroupDescriptor, GroupPlacement, GroupState,
    PlacementCommand, Policy, PolicySetting, PolicyUnit, RowKey,
};

impl Evaluator<'_> {
    pub(super) fn placement(&self, command: &PlacementCommand) -> Result<Decision, CatalogRefusal> {
        match command {
            PlacementCommand::SetPolicy { setting, value } => self.set_policy(*setting, *value),
            PlacementCommand::CreateGroup { founder, nodes, pinned } => self.create_group(*founder, nodes, *pinned),
            PlacementCommand::ActivateGroup { group } => self.activate_group(*group),
            PlacementCommand::RetireGroup { group, on } => self.retire_group(*group, *on),
            PlacementCommand::RemoveGroup { group } => self.remove_group(*group),
            PlacementCommand::PinGroup { group, on } => self.pin_group(*group, *on),
            PlacementCommand::Decommission { node, on } => self.decommission(*node, *on),
            PlacementCommand::TransferLeader { group, to } => self.group(*group).map(|_| {
                self.audited("transfer-leader", format!("group {group}"), &format!("requested, to node {to}"), false)
            }),
        }?
        .decided()
    }

    fn set_policy(&self, setting: PolicySetting, value: u64) -> Result<Plan, CatalogRefusal> {
        if setting.is_derived_by(value) {
            let mut policy = self.next_policy();
            let changed = policy.values.remove(&setting).is_some();
            return Ok(self
                .audited("set-policy", setting.name().to_owned(), "auto", changed)
                .put(CatalogRow::Policy(policy)));
        }
        if !setting.range().contains(&value) {
            let name = setting.name();
            let (low, high) = setting.range().into_inner();
            return Err(CatalogRefusal::BadCommand {
                why: format!("{name} is {value}; it must be from {low} to {high}"),
            });
        }
        let changed = self.contents.placement.policy().values.get(&setting) != Some(&value);
        let policy = self.next_policy().with(setting, value);
        let details = match setting.unit() {
            PolicyUnit::Mode => policy.mode().to_string(),
            PolicyUnit::Flag => (value != 0).to_string(),
            PolicyUnit::Millis => format!("{value} ms"),
            PolicyUnit::Bytes | PolicyUnit::Count | PolicyUnit::Rate => value.to_string(),
        };
        Ok(self.audited("set-policy", setting.name().to_owned(), &details, changed).put(CatalogRow::Policy(policy)))
    }

    pub(super) fn set_leader_zones(&self, zones: &[String]) -> Result<Decision, CatalogRefusal> {
        let changed = self.contents.placement.policy().leader_zones != zones;
        let policy = Policy { leader_zones: zones.to_vec(), ..self.next_policy() };
        let plan = self.audited("set-policy", crate::LEADER_ZONES.to_owned(), &zones.join(","), changed);
        plan.put(CatalogRow::Policy(policy)).decided()
    }

    fn create_group(&self, founder: NodeId, nodes: &BTreeSet<NodeId>, pinned: bool) -> Result<Plan, CatalogRefusal> {
        let most = *PolicySetting::Replicas.range().end();
        if !nodes.contains(&founder) || nodes.len() as u64 > most {
            return Err(CatalogRefusal::BadCommand { why: format!("a new group needs 1 to {most} nodes") });
        }
        nodes.iter().try_for_each(|node| self.check_accepts_replicas(*node))?;
        let id = self.contents.meta.next_group;
        let descriptor = GroupDescriptor::founding(id, founder);
        let placement = GroupPlacement {
            state: GroupState::Creating,
            first_nodes: nodes.clone(),
            pinned,
            automatic: self.planned.is_some(),
            replacement: None,
        };
        let list: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
        let details = format!("on nodes {}, founded by node {founder}", list.join(", "));
        let note = AuditNote { action: "create-group", subject: format!("group {id}"), details };
        let mut plan = self.plan(PendingReply::Ready(CatalogReply::Group(descriptor.clone())), Some(note));
        plan.meta.next_group = GroupId(id.0 + 1);
        Ok(plan.put(CatalogRow::Group(descriptor)).put(CatalogRow::Placement(id, placement)))
    }

    fn activate_group(&self, group: GroupId) -> Result<Plan, CatalogRefusal> {
        super::groups::check_idle(self.group(group)?)?;
        let before = self.expect_state(group, GroupState::Creating)?;
        let next = GroupPlacement { state: GroupState::Active, first_nodes: BTreeSet::new(), ..before.clone() };
        Ok(self.change_placement(group, next, "activate-group", "accepts moves"))
    }

    fn retire_group(&self, group: GroupId, on: bool) -> Result<Plan, CatalogRefusal> {
        self.group(group)?;
        let placement = &self.contents.placement;
        let can_take_routes = |other: &GroupId| {
            ![group, GroupId::DEFAULT].contains(other) && placement.group(*other).state == GroupState::Active
        };
        let before = placement.group(group);
        if on && group == GroupId::DEFAULT {
            return Err(CatalogRefusal::DefaultGroup);
        }
        if on && before.state == GroupState::Active && !self.contents.groups.keys().any(can_take_routes) {
            return Err(CatalogRefusal::LastGroup { group });
        }
        let state = match on {
            true => GroupState::Retiring,
            false if before.first_nodes.is_empty() => GroupState::Active,
            false => GroupState::Creating,
        };
        Ok(self.change_placement(group, GroupPlacement { state, ..before.clone() }, "retire-group", state.name()))
    }

    fn remove_group(&self, group: GroupId) -> Result<Plan, CatalogRefusal> {
        self.expect_state(group, GroupState::Retiring)?;
        let route = self.contents.routes.of_group(group).next().map(|route| format!("route {}", route.id));
        let job = self.contents.jobs.values().find(|job| job.needs_group(group));
        if let Some(by) = route.or(job.map(|job| format!("job {}", job.id)))
            && guards::on(Guard::RemoveOnlyUnusedGroup)
        {
            return Err(CatalogRefusal::GroupInUse { group, by });
        }
        let mut plan = self.audited("remove-group", format!("group {group}"), "removed", true);
        plan.rows.extend([RowKey::Group(group), RowKey::Placement(group)].map(CatalogChange::Delete));
        let abandoning =
            self.contents.jobs.values().filter(|job| job.target == group && job.phase == JobPhase::Abandoning);
        for job in abandoning {
            let ended = SplitJob { phase: JobPhase::Abandoned, changed: self.now, ..SplitJob::clone(job) };
            plan = plan.put(CatalogRow::Job(ended.into()));
        }
        Ok(plan.put(CatalogRow::RemovedGroup(group)))
    }

    fn pin_group(&self, group: GroupId, pinned: bool) -> Result<Plan, CatalogRefusal> {
        self.group(group)?;
        let next = GroupPlacement { pinned, ..self.contents.placement.group(group).clone() };
        Ok(self.change_placement(group, next, "pin-group", if pinned { "pinned" } else { "unpinned" }))
    }

    fn decommission(&self, node: NodeId, on: bool) -> Result<Plan, CatalogRefusal> {
        self.node(node)?;
        let leaving = &self.contents.placement.decommissioning;
        let changed = leaving.contains(&node) != on;
        let details = if on { "started" } else { "cancelled" };
        let mut plan = self.audited("decommission-node", format!("node {node}"), details, changed);
        plan.rows.extend(changed.then_some(match on {
            true => CatalogChange::Put(CatalogRow::Decommission(node)),
            false => CatalogChange::Delete(RowKey::Decommission(node)),
        }));
        Ok(plan.put(CatalogRow::Policy(self.next_policy())))
    }

    /// Refuses a move to a group that is being created or removed.
    pub(super) fn check_move_target(&self, group: GroupId) -> Result<(), CatalogRefusal> {
        self.expect_state(group, GroupState::Active).map(drop)
    }

    fn expect_state(&self, group: GroupId, expected: GroupState) -> Result<&GroupPlacement, CatalogRefusal> {
        self.group(group)?;
        match self.contents.placement.group(group) {
            placement if placement.state == expected => Ok(placement),
            placement => Err(CatalogRefusal::WrongGroupState { group, state: placement.state, expected }),
        }
    }

    fn change_placement(&self, group: GroupId, next: GroupPlacement, action: &'static str, details: &str) -> Plan {
        let changed = *self.contents.placement.group(group) != next;
        let plan = self.audited(action, format!("group {group}"), details, changed);
        let plan = plan.put(CatalogRow::Placement(group, next));
        if self.planned.is_some() { plan } else { plan.put(CatalogRow::Policy(self.next_policy())) }
    }

    fn audited(&self, action: &'static str, subject: String, details: &str, changed: bool) -> Plan {
        let note = AuditNote { action, subject, details: details.to_owned() };
        self.plan(PendingReply::Ready(CatalogReply::Done { changed }), Some(note))
    }

    /// The policy at its next revision, which invalidates the planner's commands in flight.
    fn next_policy(&self) -> Policy {
        let policy = self.contents.placement.policy();
        Policy { revision: policy.revision + 1, ..policy.clone() }
    }
}
