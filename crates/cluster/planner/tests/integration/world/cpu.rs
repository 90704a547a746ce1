//! What the load costs each node. Clients run in a closed loop, so the busiest node or group slows them all.

use std::collections::BTreeMap;

use drover_types::{GroupId, NodeId};
use drover_wire::proto::v1;

use super::World;

/// The CPU time of a unit of load in each role, in microseconds.
#[derive(Debug, Clone, Copy)]
pub struct Costs {
    pub leader: u64,
    pub follower: u64,
    pub oracle: u64,
    /// How many times as much a unit costs on a node that is too lightly loaded to form batches.
    pub unbatched: u64,
}

impl World {
    /// The millicores that each node would need for the whole load.
    fn demand(&self) -> BTreeMap<NodeId, u64> {
        let mut demand = BTreeMap::new();
        let Some(costs) = self.costs else { return demand };
        let leader = |group| self.leaders.get(&group).map(|(node, _)| *node);
        for route in self.catalog.routes().unwrap().routes() {
            let load: u64 = self.loads(route).iter().sum();
            let cost = |node| if leader(route.group) == Some(node) { costs.leader } else { costs.follower };
            let replicas = self.catalog.group(route.group).unwrap().replicas.keys().map(|node| (*node, cost(*node)));
            for (node, cost) in replicas.chain(leader(GroupId::DEFAULT).map(|node| (node, costs.oracle))) {
                *demand.entry(node).or_default() += load * cost * (100 + self.machines[&node].slower_percent) / 100_000;
            }
        }
        demand
    }

    /// The share of the time that each group would need to apply its whole load.
    pub(super) fn apply_demand(&self) -> BTreeMap<GroupId, f64> {
        let mut demand = BTreeMap::new();
        for route in self.catalog.routes().unwrap().routes().filter(|_| self.apply_us > 0) {
            let load: u64 = self.loads(route).iter().sum();
            *demand.entry(route.group).or_default() += (load * self.apply_us) as f64 / 1e6;
        }
        demand
    }

    /// The part of the load that the cluster serves.
    pub fn served(&self) -> f64 {
        let parts = self.demand().into_iter().map(|(node, need)| self.machines[&node].millicores as f64 / need as f64);
        parts.chain(self.apply_demand().into_values().map(f64::recip)).fold(1.0, f64::min)
    }

    /// The true figures of the nodes that report any.
    pub(super) fn resources(&self) -> BTreeMap<NodeId, v1::NodeResources> {
        let demand = self.demand();
        let served = self.served();
        let reports = self.machines.iter().filter(|_| self.costs.is_some()).map(|(node, machine)| {
            let used = demand.get(node).map_or(0, |need| (*need as f64 * served) as u64);
            let unbatched = used * self.costs.map_or(1, |costs| costs.unbatched);
            let used = unbatched.min((9 * machine.millicores + used) / 10);
            let resources = v1::NodeResources {
                cpu_used_millicores: Some(used),
                cpu_limit_millicores: machine.millicores,
                cpu_spare_millicores: Some(machine.millicores.saturating_sub(used)),
                ..Default::default()
            };
            (*node, resources)
        });
        reports.collect()
    }
}
