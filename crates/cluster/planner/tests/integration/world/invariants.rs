//! What every action must respect, checked against the true state rather than the planner's view.

use std::collections::BTreeSet;

use drover_catalog::{BalanceMode, PolicySetting};
use drover_planner::{Action, Rule, Step};
use drover_types::{GroupId, NodeId};

use super::World;

impl World {
    pub(super) fn check(&self, action: &Action) {
        let rule = action.rule;
        let policy = self.catalog.policy();
        let group = |id| self.catalog.group(id).unwrap();
        let live = |id| group(id).active().into_iter().filter(|node| self.works(group(id), *node)).count();
        if rule >= Rule::Replicas {
            assert_eq!(policy.mode(), BalanceMode::Full, "{action:?}");
            assert!(action.step.groups().iter().all(|id| !self.catalog.placement(*id).pinned), "pinned: {action:?}");
        }
        match action.step {
            Step::AddReplica { group: id, node, replaces } => {
                assert!(self.machines[&node].is_up && self.leaders.contains_key(&id), "{action:?}");
                // An edited status reports a fault that the simulation does not model.
                if rule == Rule::Repair && self.machines[&replaces.unwrap()].edit.is_none() {
                    assert!(!self.works(group(id), replaces.unwrap()), "false death: {action:?}");
                }
                if rule >= Rule::Zones {
                    let before = group(id).active();
                    let after = before.iter().copied().filter(|old| Some(*old) != replaces).chain([node]).collect();
                    assert!(self.zone_count(&after) >= self.zone_count(&before), "fewer zones: {action:?}");
                    let routes = self.catalog.routes().unwrap().routes();
                    let held = routes.filter(|route| route.group == id || self.stays_on(route.group, node));
                    let bytes: u64 =
                        held.flat_map(|route| &self.keys[self.keys_of(&route.interval)]).map(|key| key.bytes).sum();
                    let machine = &self.machines[&node];
                    assert!(4 * (machine.other_bytes + bytes) < 3 * machine.capacity, "fills a disk: {action:?}");
                }
            }
            Step::RemoveReplica { group: id, node } if group(id).active().contains(&node) => {
                let voters = group(id).active().len();
                let works = self.works(group(id), node);
                assert!(2 * (live(id) - usize::from(works)) > voters - 1, "no majority: {action:?}");
                assert!(!works || live(id) == voters, "keeps a failed replica instead: {action:?}");
                let is_spare =
                    self.catalog.placement(id).replacement.is_some() || voters > policy.count(PolicySetting::Replicas);
                assert!(is_spare || (rule == Rule::Rebuild && !works), "less redundancy: {action:?}");
            }
            Step::TransferLeader { group: id, from, to } => {
                assert!(self.rank(to) <= self.rank(from), "a worse zone: {action:?}");
                assert!(
                    self.leaders[&id].0 == from && group(id).active().contains(&to) && self.works(group(id), to),
                    "{action:?}"
                );
            }
            Step::Move { source, target, .. } | Step::MoveIntoNeighbour { source, target, .. } => {
                assert_ne!(target, GroupId::DEFAULT);
                assert!(live(target) >= live(source).min(policy.count(PolicySetting::Replicas)), "weaker: {action:?}");
            }
            _ => {}
        }
    }

    fn stays_on(&self, group: GroupId, node: NodeId) -> bool {
        let replica = self.catalog.group(group).unwrap().replicas.get(&node);
        replica.is_some_and(|replica| replica.state != drover_catalog::ReplicaState::Leaving)
    }

    /// The position of the node's zone in `leader_zones`.
    pub fn rank(&self, node: NodeId) -> usize {
        let zone = self.machines[&node].zone;
        self.leader_zones.find(zone).filter(|_| !zone.is_empty()).unwrap_or(usize::MAX)
    }

    pub fn zone_count(&self, nodes: &BTreeSet<NodeId>) -> usize {
        nodes.iter().map(|node| self.machines[node].zone).collect::<BTreeSet<_>>().len()
    }
}
