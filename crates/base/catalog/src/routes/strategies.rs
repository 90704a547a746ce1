//! Generators of route maps and changes, for property tests.

use std::collections::BTreeSet;

use drover_types::{CatalogVersion, End, GroupId, Interval, JobId, RouteId, ShardId};
use proptest::prelude::*;

use super::{Route, RouteDelta, RouteMap, RouteState};

/// The interval `[start, end)`. `None` means unbounded.
pub(crate) fn interval(start: impl Into<Vec<u8>>, end: Option<&[u8]>) -> Interval {
    let end = end.map_or(End::Unbounded, |end| End::Key(end.to_vec().into()));
    Interval::new(start.into(), end).unwrap()
}

pub(crate) fn route(id: u64, start: &str, end: Option<&str>) -> Route {
    Route {
        id: RouteId(id),
        interval: interval(start, end.map(str::as_bytes)),
        group: GroupId(2),
        shard: ShardId(id),
        state: RouteState::Active,
    }
}

/// Routes that start at the empty key and at `cuts`.
pub(crate) fn tiled(cuts: BTreeSet<Vec<u8>>) -> Vec<Route> {
    let mut bounds = vec![Vec::new()];
    bounds.extend(cuts.into_iter().filter(|cut| !cut.is_empty()));
    let route = |(n, start): (usize, &Vec<u8>)| Route {
        interval: interval(start.clone(), bounds.get(n + 1).map(Vec::as_slice)),
        ..self::route(n as u64 + 1, "", None)
    };
    bounds.iter().enumerate().map(route).collect()
}

pub(crate) fn any_map() -> impl Strategy<Value = RouteMap> {
    proptest::collection::btree_set(proptest::collection::vec(any::<u8>(), 1..3), 0..40)
        .prop_map(|cuts| RouteMap::new(CatalogVersion(7), tiled(cuts)).unwrap())
}

/// A change that can be applied to any map.
#[derive(Debug, Clone)]
pub(crate) enum Change {
    /// Split at the key, unless a route already starts there.
    Split(Vec<u8>),
    /// Merge the key's route with its right neighbour.
    Merge(Vec<u8>),
    /// Assign the key's route to a group.
    Move(Vec<u8>, u64),
    /// Fence the key's route.
    Fence(Vec<u8>, u64),
    /// Move the upper bound of the first key's route to the second key.
    Shift(Vec<u8>, Vec<u8>),
}

pub(crate) fn any_change() -> impl Strategy<Value = Change> {
    let key = || proptest::collection::vec(any::<u8>(), 0..3);
    prop_oneof![
        4 => key().prop_map(Change::Split),
        2 => key().prop_map(Change::Merge),
        1 => (key(), 1u64..9).prop_map(|(key, group)| Change::Move(key, group)),
        1 => (key(), 1u64..9).prop_map(|(key, job)| Change::Fence(key, job)),
        1 => (key(), key()).prop_map(|(at, to)| Change::Shift(at, to)),
    ]
}

/// The delta that applies `change` to `map`. `fresh` is the id for any new route or shard.
pub(crate) fn delta_of(map: &RouteMap, change: &Change, fresh: u64) -> RouteDelta {
    let version = CatalogVersion(map.version().0 + 1);
    let right_of = |route: &Route| route.interval.end().as_key().map(|end| map.route_of(end).clone());
    let (removed, upserted) = match change {
        Change::Split(key) => {
            let mut left = map.route_of(key).clone();
            if left.interval.start().as_ref() == key.as_slice() {
                (vec![], vec![])
            } else {
                let mut right = Route { id: RouteId(fresh), ..left.clone() };
                right.interval = Interval::new(key.clone(), left.interval.end().clone()).unwrap();
                left.interval = interval(left.interval.start().to_vec(), Some(key));
                (vec![], vec![right, left])
            }
        }
        Change::Merge(key) => {
            let mut left = map.route_of(key).clone();
            match right_of(&left) {
                None => (vec![], vec![]),
                Some(right) => {
                    left.interval = Interval::new(left.interval.start().clone(), right.interval.end().clone()).unwrap();
                    (vec![right.id], vec![left])
                }
            }
        }
        Change::Move(key, group) => {
            let route = map.route_of(key).clone();
            (vec![], vec![Route { group: GroupId(*group), shard: ShardId(fresh), ..route }])
        }
        Change::Fence(key, job) => {
            let state = RouteState::WriteFenced { job: JobId(*job) };
            (vec![], vec![Route { state, ..map.route_of(key).clone() }])
        }
        Change::Shift(at, to) => {
            let mut left = map.route_of(at).clone();
            match right_of(&left) {
                Some(mut right) if left.interval.start() < to && right.interval.end().is_above(to) => {
                    left.interval = interval(left.interval.start().to_vec(), Some(to));
                    right.interval = Interval::new(to.clone(), right.interval.end().clone()).unwrap();
                    (vec![], vec![left, right])
                }
                _ => (vec![], vec![]),
            }
        }
    };
    RouteDelta { version, removed, upserted }
}

/// The map after `delta`, rebuilt from scratch as a reference.
pub(crate) fn rebuilt(map: &RouteMap, delta: &RouteDelta) -> RouteMap {
    let replaced = |id: RouteId| delta.removed.contains(&id) || delta.upserted.iter().any(|route| route.id == id);
    let kept = map.routes().filter(|route| !replaced(route.id));
    RouteMap::new(delta.version, kept.chain(&delta.upserted).cloned().collect()).unwrap()
}
