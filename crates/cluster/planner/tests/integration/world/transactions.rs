//! Transactions of two keys: the load that they cause, and what a leader's samples would show of them.

use std::ops::Range;

use drover_catalog::Route;
use drover_wire::proto::v1;

use super::World;

/// Transactions that write a random key of each range. The first is the primary.
#[derive(Clone)]
pub struct Flow {
    pub keys: [Range<usize>; 2],
    pub rate: u64,
}

/// The part of `keys` that lies in `part`.
fn share(keys: &Range<usize>, part: &Range<usize>) -> f64 {
    keys.end.min(part.end).saturating_sub(keys.start.max(part.start)) as f64 / keys.len() as f64
}

impl World {
    fn routes(&self) -> impl Iterator<Item = &Route> {
        self.catalog.routes().unwrap().routes()
    }

    /// The load on each key of a route. A commit is one request in one group, or two in each of two.
    pub(super) fn loads(&self, route: &Route) -> Vec<u64> {
        let range = self.keys_of(&route.interval);
        let mut loads: Vec<f64> = self.keys[range.clone()].iter().map(|key| key.load as f64).collect();
        for Flow { keys: [first, second], rate } in &self.flows {
            for (own, other) in [(first, second), (second, first)] {
                let near = self.routes().filter(|near| near.group == route.group);
                let local: f64 = near.map(|near| share(other, &self.keys_of(&near.interval))).sum();
                for key in range.clone().filter(|key| own.contains(key)) {
                    loads[key - range.start] += *rate as f64 / own.len() as f64 * (0.5 * local + 2.0 * (1.0 - local));
                }
            }
        }
        loads.into_iter().map(|load| load.round() as u64).collect()
    }

    /// The rate of the transactions with their primary key in `first` and their other key in `second`.
    fn between(&self, first: &Range<usize>, second: &Range<usize>) -> f64 {
        self.flows
            .iter()
            .map(|flow| flow.rate as f64 * share(&flow.keys[0], first) * share(&flow.keys[1], second))
            .sum()
    }

    fn touching_both(&self, one: &Range<usize>, other: &Range<usize>) -> f64 {
        self.between(one, other) + self.between(other, one)
    }

    pub(super) fn txn_load(&self, keys: &Range<usize>) -> f64 {
        self.touching_both(keys, &(0..self.keys.len())) - self.between(keys, keys)
    }

    /// The rate of the transactions between `part` and the rest of the route's group.
    pub(super) fn crossing(&self, route: &Route, part: Range<usize>) -> f64 {
        let near = self.routes().take_while(|_| !self.flows.is_empty()).filter(|near| near.group == route.group);
        let all: f64 = near.map(|near| self.touching_both(&part, &self.keys_of(&near.interval))).sum();
        all - self.touching_both(&part, &part)
    }

    pub(super) fn links(&self, route: &Route, scale: f64) -> Vec<v1::RouteLink> {
        let own = self.keys_of(&route.interval);
        let others = self.routes().take_while(|_| !self.flows.is_empty()).filter(|other| other.id != route.id);
        let links = others.map(|other| {
            let keys = self.keys_of(&other.interval);
            let rate =
                if other.group == route.group { self.touching_both(&keys, &own) } else { self.between(&keys, &own) };
            v1::RouteLink { route_id: other.id.0, load: (rate * scale) as u64 }
        });
        links.filter(|link| link.load > 0).collect()
    }
}
