//! Partitions a transaction by group. Does no I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_types::{CatalogVersion, GroupId, Mutation, ReadSet, RouteId};

/// One group's part of a transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Part {
    /// The writes to this group, in request order.
    pub mutations: Vec<Mutation>,
    /// The reads from this group.
    pub reads: ReadSet,
}

impl Part {
    pub fn keys(&self) -> Vec<Bytes> {
        self.mutations.iter().map(|mutation| mutation.key.clone()).collect()
    }
}

/// A transaction partitioned by group according to one route map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The version of the map.
    pub version: CatalogVersion,
    /// The group that owns the first written key.
    pub primary: GroupId,
    /// Each group's part.
    pub parts: BTreeMap<GroupId, Part>,
}

impl Plan {
    /// Partitions `mutations`, which must not be empty, and `reads` according to `routes`.
    pub fn new(routes: &RouteMap, mutations: &[Mutation], reads: &ReadSet) -> Self {
        let mut parts: BTreeMap<GroupId, Part> = BTreeMap::new();
        for mutation in mutations {
            let group = routes.route_of(&mutation.key).group;
            parts.entry(group).or_default().mutations.push(mutation.clone());
        }
        for (group, reads) in partition_reads(routes, reads) {
            parts.entry(group).or_default().reads = reads;
        }
        let primary = mutations.first().map_or(GroupId::DEFAULT, |first| routes.route_of(&first.key).group);
        Self { version: routes.version(), primary, parts }
    }

    /// The only part, if the transaction involves a single group.
    pub fn single(&self) -> Option<&Part> {
        self.parts.get(&self.primary).filter(|_| self.parts.len() == 1)
    }

    /// The groups with writes, in the order of their ids.
    pub fn written_groups(&self) -> Vec<GroupId> {
        self.parts.iter().filter(|(_, part)| !part.mutations.is_empty()).map(|(group, _)| *group).collect()
    }

    /// The groups with writes, starting with the primary's.
    pub fn writers(&self) -> impl Iterator<Item = (GroupId, &Part)> {
        let writers =
            self.parts.iter().filter(|(_, part)| !part.mutations.is_empty()).map(|(group, part)| (*group, part));
        let primary = writers.clone().filter(|(group, _)| *group == self.primary);
        primary.chain(writers.filter(|(group, _)| *group != self.primary))
    }
}

/// Partitions a read set by group.
pub fn partition_reads(routes: &RouteMap, reads: &ReadSet) -> BTreeMap<GroupId, ReadSet> {
    let mut parts: BTreeMap<GroupId, ReadSet> = BTreeMap::new();
    for key in &reads.keys {
        parts.entry(routes.route_of(key).group).or_default().keys.push(key.clone());
    }
    for interval in &reads.intervals {
        for route in routes.intersecting(interval) {
            let part = route.interval.intersection(interval).into_iter();
            parts.entry(route.group).or_default().intervals.extend(part);
        }
    }
    parts
}

/// Partitions keys by group.
pub fn partition_keys(routes: &RouteMap, keys: &[Bytes]) -> BTreeMap<GroupId, Vec<Bytes>> {
    let mut parts: BTreeMap<GroupId, Vec<Bytes>> = BTreeMap::new();
    for key in keys {
        parts.entry(routes.route_of(key).group).or_default().push(key.clone());
    }
    parts
}

pub fn partition_keys_by_route(routes: &RouteMap, keys: &[Bytes]) -> Vec<Vec<Bytes>> {
    let mut parts: BTreeMap<RouteId, Vec<Bytes>> = BTreeMap::new();
    for key in keys {
        parts.entry(routes.route_of(key).id).or_default().push(key.clone());
    }
    parts.into_values().collect()
}

#[cfg(test)]
mod tests {
    use drover_catalog::{Route, RouteState};
    use drover_types::{End, Interval, ShardId, TxnUpdate};

    use super::*;

    fn interval(start: &'static str, end: Option<&'static str>) -> Interval {
        Interval::new(start, end.map_or(End::Unbounded, |end| End::Key(end.into()))).unwrap()
    }

    /// Up to "h" in group 2, up to "p" in group 3, the rest in group 2 again.
    fn routes() -> RouteMap {
        let route = |id, interval, group| Route {
            id: RouteId(id),
            interval,
            group: GroupId(group),
            shard: ShardId(id),
            state: RouteState::Active,
        };
        let all = [
            route(1, interval("", Some("h")), 2),
            route(2, interval("h", Some("p")), 3),
            route(3, interval("p", None), 2),
        ];
        RouteMap::new(CatalogVersion(7), all.to_vec()).unwrap()
    }

    fn deletes(keys: &[&'static str]) -> Vec<Mutation> {
        keys.iter().map(|key| Mutation { key: Bytes::from_static(key.as_bytes()), update: TxnUpdate::Delete }).collect()
    }

    fn reads(keys: &[&'static str], intervals: &[Interval]) -> ReadSet {
        ReadSet { keys: keys.iter().copied().map(Bytes::from).collect(), intervals: intervals.to_vec() }
    }

    #[test]
    fn each_group_gets_what_it_owns_and_the_primary_is_the_first_key() {
        let plan = Plan::new(&routes(), &deletes(&["z", "k", "a"]), &reads(&["b", "i"], &[interval("g", Some("q"))]));
        let two = Part {
            mutations: deletes(&["z", "a"]),
            reads: reads(&["b"], &[interval("g", Some("h")), interval("p", Some("q"))]),
        };
        let three = Part { mutations: deletes(&["k"]), reads: reads(&["i"], &[interval("h", Some("p"))]) };
        let expect = Plan {
            version: CatalogVersion(7),
            primary: GroupId(2),
            parts: BTreeMap::from([(GroupId(2), two), (GroupId(3), three)]),
        };
        assert_eq!(plan, expect);
        assert_eq!(plan.single(), None);
        assert_eq!(plan.writers().map(|(group, _)| group.0).collect::<Vec<_>>(), [2, 3]);
        let other = Plan::new(&routes(), &deletes(&["k", "a"]), &ReadSet::default());
        assert_eq!(other.writers().map(|(group, _)| group.0).collect::<Vec<_>>(), [3, 2]);
    }

    #[test]
    fn a_read_only_group_is_part_of_the_plan() {
        let plan = Plan::new(&routes(), &deletes(&["a", "z"]), &ReadSet::default());
        assert_eq!(plan.single().map(|part| part.mutations.len()), Some(2));
        let plan = Plan::new(&routes(), &deletes(&["a", "z"]), &reads(&["k"], &[]));
        assert_eq!((plan.single(), plan.parts.len(), plan.writers().count()), (None, 2, 1));
    }

    #[test]
    fn keys_of_one_group_in_two_routes_are_two_parts() {
        let keys: Vec<Bytes> = ["z", "a", "k", "b"].map(Bytes::from).to_vec();
        assert_eq!(partition_keys(&routes(), &keys).len(), 2);
        let parts = partition_keys_by_route(&routes(), &keys);
        assert_eq!(parts, [vec!["a".into(), "b".into()], vec!["k".into()], vec![Bytes::from("z")]]);
    }
}
