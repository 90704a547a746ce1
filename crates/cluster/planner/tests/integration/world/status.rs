//! The simulated nodes' answers to a poll.

use std::collections::BTreeMap;

use drover_catalog::{ReplicaRole, Route};
use drover_types::{GroupId, NodeId};
use drover_wire::proto::v1;
use drover_wire::proto::v1::replica_status::Role;
use rand::RngExt;

use super::{GIB, Key, World, key};

impl World {
    pub fn statuses(&mut self) -> Vec<v1::NodeStatus> {
        let served = self.served();
        let mut resources = self.resources();
        for spare in resources.values_mut().filter_map(|node| node.cpu_spare_millicores.as_mut()) {
            *spare = *spare * self.rng.random_range(100 - self.noise_percent..=100 + self.noise_percent) / 100;
        }
        let mut routes: BTreeMap<GroupId, Vec<_>> = BTreeMap::new();
        for route in self.catalog.routes().unwrap().routes() {
            let percent = self.rng.random_range(100 - self.noise_percent..=100 + self.noise_percent);
            routes.entry(route.group).or_default().push(self.measure(route, percent as f64 * served));
        }
        let mut replicas: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
        for group in self.catalog.groups() {
            let mut routes = routes.remove(&group.id).unwrap_or_default();
            let bytes = routes.iter().filter_map(|route| route.bytes).sum();
            for (node, replica) in &group.replicas {
                let state_bytes = if replica.role == ReplicaRole::Voter { bytes } else { 0 };
                let mut status = v1::ReplicaStatus { group_id: group.id.0, state_bytes, ..Default::default() };
                match self.leaders.get(&group.id) {
                    _ if !self.works(group, *node) => status.set_role(Role::Stopped),
                    Some((leader, complete_at)) if leader == node => {
                        status.set_role(Role::Leader);
                        status.apply_ms = self.apply_times.get(&group.id).map_or(0, |time| time.as_millis() as u64);
                        status.follower_lag = group.replicas.keys().map(|node| (node.0, 0)).collect();
                        status.statistics = Some(v1::GroupStatistics {
                            load: routes.iter().map(|route| route.load).sum(),
                            write_load: routes.iter().map(|route| route.write_load).sum(),
                            bytes: Some(bytes),
                            routes: std::mem::take(&mut routes),
                            complete: self.time >= *complete_at,
                        });
                    }
                    _ if replica.role == ReplicaRole::Learner => status.set_role(Role::Learner),
                    _ => status.set_role(Role::Follower),
                }
                replicas.entry(*node).or_default().push(status);
            }
        }
        let status = |node| self.status(node, replicas.remove(&node).unwrap_or_default(), resources.remove(&node));
        self.catalog.nodes().map(|node| node.id).map(status).collect()
    }

    fn status(
        &self,
        node: NodeId,
        replicas: Vec<v1::ReplicaStatus>,
        resources: Option<v1::NodeResources>,
    ) -> v1::NodeStatus {
        let machine = &self.machines[&node];
        if !machine.is_up {
            return v1::NodeStatus { node_id: node.0, error: "unreachable".to_owned(), ..Default::default() };
        }
        let used = machine.other_bytes + replicas.iter().map(|replica| replica.state_bytes).sum::<u64>();
        let mut status = v1::NodeStatus {
            node_id: node.0,
            uptime_ms: (self.time - machine.started).as_millis() as u64,
            clock_unix_ms: self.time.as_millis() as u64,
            disk_used_bytes: used,
            disk_free_bytes: machine.capacity.saturating_sub(used),
            disk_reserve_bytes: GIB / 4,
            zone: machine.zone.to_owned(),
            replicas,
            resources,
            ..Default::default()
        };
        if let Some(edit) = machine.edit {
            edit(&mut status);
        }
        status
    }

    fn measure(&self, route: &Route, percent: f64) -> v1::RouteStatistics {
        let range = self.keys_of(&route.interval);
        // Entry `n` has the sums of the route's first `n` keys.
        let mut below = Vec::new();
        let mut total = Key { bytes: 0, load: 0 };
        let mut hottest = (0, 0);
        for (key, load) in self.keys[range.clone()].iter().zip(self.loads(route)) {
            let load = (load as f64 * percent) as u64 / 100;
            if load > hottest.1 {
                hottest = (below.len(), load);
            }
            below.push(total);
            total = Key { bytes: total.bytes + key.bytes, load: total.load + load };
        }
        let scaled = |rate: f64| (rate * percent / 100.0) as u64;
        let point = |n: usize| {
            let sum = below.get(n).filter(|_| n > 0)?;
            Some(v1::SplitPoint {
                key: key(range.start + n).into(),
                load_below: Some(sum.load),
                bytes_below: sum.bytes,
                crossing_below: scaled(self.crossing(route, range.start..range.start + n)),
                crossing_above: scaled(self.crossing(route, range.start + n..range.end)),
            })
        };
        let tail = self.tail.filter(|tail| range.contains(tail));
        let (n, load) = hottest;
        let hot_key = (2 * load > total.load && tail.is_none()).then(|| {
            let split = point(if 2 * below[n].load > total.load - load { n } else { n + 1 });
            v1::HotKey { key: key(range.start + n).into(), load, split: split.filter(|_| load < total.load) }
        });
        let is_divisible = self.is_steady && tail.is_none() && hot_key.is_none();
        let twelfths = (1..12).filter(|_| is_divisible && self.costs.is_some());
        let quantiles = twelfths.filter_map(|n| point(below.partition_point(|sum| 12 * sum.load < n * total.load)));
        // A leader moves its quantiles to where few transactions cross.
        let starts =
            self.flows.iter().flat_map(|flow| &flow.keys).filter_map(|keys| keys.start.checked_sub(range.start));
        v1::RouteStatistics {
            load_quantiles: quantiles.chain(starts.filter_map(point)).collect(),
            write_load: Some(total.load * self.write_percent / 100),
            txn_load: Some(scaled(self.txn_load(&range))),
            links: self.links(route, percent / 100.0),
            route_id: route.id.0,
            start: route.interval.start().clone(),
            end: route.interval.end().as_key().cloned(),
            load: Some(total.load),
            bytes: Some(total.bytes),
            load_split: point(below.partition_point(|sum| 2 * sum.load < total.load)).filter(|_| is_divisible),
            size_split: point(below.partition_point(|sum| 2 * sum.bytes < total.bytes)),
            tail_split: tail.and_then(|tail| point(tail - range.start)),
            hot_key,
            ..Default::default()
        }
    }
}
