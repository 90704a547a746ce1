//! Tracks changes to the routes that a parked request waits for.

use bytes::Bytes;
use drover_catalog::{Route, RouteMap, RouteState};
use drover_types::CatalogVersion;

/// The state of a parked request's routes in a route map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RouteStatus {
    /// At least one route is write-fenced.
    Fenced,
    /// No route is fenced or has changed since the last observation, although a group reported a fence. Either the map
    /// or the group lags behind.
    Unclear,
    /// A retry may succeed: no route is fenced, and at least one has a new owner or is open again.
    Changed,
}

/// The routes that a request waits for, as last observed.
#[derive(Debug)]
pub struct Interest {
    /// Each route, with one of the request's keys in it.
    seen: Vec<(Bytes, Route)>,
    /// The version of the keyspaces, if the request waits for a switch.
    paused_at: Option<CatalogVersion>,
}

impl Interest {
    /// Looks up `keys` in `routes`, the map that routed the request.
    pub fn new<'a>(keys: impl IntoIterator<Item = &'a [u8]>, routes: &RouteMap) -> Self {
        let mut seen: Vec<(Bytes, Route)> = Vec::new();
        for key in keys {
            let known = seen.iter().any(|(_, route)| route.interval.contains(key));
            if !known {
                seen.push((Bytes::copy_from_slice(key), routes.route_of(key).clone()));
            }
        }
        Self { seen, paused_at: None }
    }

    /// Waits for the keyspaces of `routes` to change.
    pub(crate) fn in_keyspaces(routes: &RouteMap) -> Self {
        Self { seen: Vec::new(), paused_at: Some(routes.keyspaces().version()) }
    }

    /// Compares `routes` with the last observation and records the new state.
    pub fn observe(&mut self, routes: &RouteMap) -> RouteStatus {
        let mut fenced = self.paused_at == Some(routes.keyspaces().version());
        let mut changed = self.paused_at.is_some();
        for (key, seen) in &mut self.seen {
            let route = routes.route_of(key);
            fenced |= is_fenced(route);
            if route != seen {
                changed = true;
                *seen = route.clone();
            }
        }
        match (fenced, changed) {
            (true, _) => RouteStatus::Fenced,
            (false, true) => RouteStatus::Changed,
            (false, false) => RouteStatus::Unclear,
        }
    }
}

/// Whether `route` is write-fenced.
pub fn is_fenced(route: &Route) -> bool {
    matches!(route.state, RouteState::WriteFenced { .. })
}

#[cfg(test)]
pub(super) mod tests {
    use drover_types::{CatalogVersion, End, GroupId, Interval, JobId, RouteId, ShardId};

    use super::*;

    /// Each route's group and whether it is fenced.
    pub type Groups = [(u64, bool); 3];

    /// Builds three routes that start at "", "m" and "x".
    pub fn map(version: u64, routes: Groups) -> RouteMap {
        let bounds = ["", "m", "x"];
        let routes = routes.into_iter().enumerate().map(|(n, (group, fenced))| Route {
            id: RouteId(n as u64 + 1),
            interval: Interval::new(bounds[n], bounds.get(n + 1).map_or(End::Unbounded, |end| End::Key((*end).into())))
                .unwrap(),
            group: GroupId(group),
            shard: ShardId(group),
            state: if fenced { RouteState::WriteFenced { job: JobId(1) } } else { RouteState::Active },
        });
        RouteMap::new(CatalogVersion(version), routes.collect()).unwrap()
    }

    pub fn keys<'a>(keys: &'a [&'static str]) -> impl Iterator<Item = &'a [u8]> {
        keys.iter().map(|key| key.as_bytes())
    }

    pub const OPEN: Groups = [(2, false), (2, false), (2, false)];
    pub const LAST_FENCED: Groups = [(2, false), (2, false), (2, true)];
    pub const LAST_MOVED: Groups = [(2, false), (2, false), (3, false)];
    const FIRST_MOVED: Groups = [(4, false), (2, false), (2, false)];
    const MOVED_AND_FENCED: Groups = [(4, false), (2, false), (2, true)];

    #[test]
    fn a_request_resumes_when_a_route_has_changed_and_none_is_fenced() {
        use RouteStatus::{Changed, Fenced, Unclear};
        // Name, keys, the map that routed the request, then each later map with its expected status.
        type Case = (&'static str, &'static [&'static str], Groups, &'static [(Groups, RouteStatus)]);
        let table: [Case; 8] = [
            ("the map shows the fence late", &["z"], OPEN, &[(OPEN, Unclear), (LAST_FENCED, Fenced)]),
            ("it moves", &["z"], OPEN, &[(LAST_FENCED, Fenced), (LAST_MOVED, Changed)]),
            ("the fence is lifted", &["z"], LAST_FENCED, &[(LAST_FENCED, Fenced), (OPEN, Changed)]),
            ("the catalog is ahead of the group", &["z"], OPEN, &[(OPEN, Unclear), (OPEN, Unclear)]),
            ("the map was old", &["z"], OPEN, &[(LAST_MOVED, Changed)]),
            ("another route moves", &["z"], LAST_FENCED, &[(MOVED_AND_FENCED, Fenced)]),
            ("another route moves and the map shows no fence", &["z"], OPEN, &[(FIRST_MOVED, Unclear)]),
            ("one of two", &["a", "z"], OPEN, &[(MOVED_AND_FENCED, Fenced), (FIRST_MOVED, Changed)]),
        ];
        for (case, of, routed, maps) in table {
            let mut interest = Interest::new(keys(of), &map(1, routed));
            for (n, (routes, expect)) in maps.iter().enumerate() {
                assert_eq!(interest.observe(&map(2 + n as u64, *routes)), *expect, "{case}, map {n}");
            }
        }
    }

    #[test]
    fn a_route_with_several_keys_is_tracked_once() {
        let interest = Interest::new(keys(&["a", "b", "z", "c", "y"]), &map(1, OPEN));
        let seen: Vec<_> = interest.seen.iter().map(|(key, route)| (key.clone(), route.id.0)).collect();
        assert_eq!(seen, [("a".into(), 1), ("z".into(), 3)]);
    }
}
