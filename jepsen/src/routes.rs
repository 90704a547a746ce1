//! Watches the route map on every node. Each version must tile the key space and be identical on all nodes.
//!
//! Also polls key ownership. No two groups may acquire a key at the same version, and that version must never decrease.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use drover_client::{CatalogVersion, Client, Route, RouteEvent, RouteEventKind};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::ownership::{contains, key_text};

/// Interval between polls, and before restarting a broken watch.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of problems reported. A defect in one map often repeats in later ones.
const MAX_PROBLEMS: usize = 20;

/// A route's ID, bounds, group and shard.
type Known = (u64, Bytes, Option<Bytes>, u64, u64);

/// A range and its owner in a route map.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The first key.
    pub start: String,
    /// The exclusive end key; empty means unbounded.
    pub end: String,
    /// The owning group.
    pub group: u64,
}

impl Row {
    /// Whether a key is in the range.
    pub fn holds(&self, key: &str) -> bool {
        contains(&self.start, &self.end, key)
    }
}

/// The keys whose ownership is polled.
const KEYS: [&str; 8] = ["bank/1", "bank/5", "c/x", "k/x", "p/x", "set/b", "set/m", "set/u"];

/// The observed route maps and owners.
#[derive(Debug, Default)]
pub struct Maps {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    versions: BTreeMap<u64, Vec<Known>>,
    /// The owning group and shard, by key and acquired version.
    owners: BTreeMap<(String, u64), (u64, u64)>,
    /// The highest acquired version observed for each key.
    newest: BTreeMap<String, u64>,
    /// The last map version that each node reported, if any.
    shown: BTreeMap<usize, Option<u64>>,
    /// Versions skipped because a watch resumed with a full map.
    skipped: u64,
    problems: Vec<String>,
}

impl Maps {
    /// Registers a node that must report a map.
    fn register(&self, node: usize) {
        self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner).shown.entry(node).or_default();
    }

    /// Records a map reported by node `by`.
    pub fn add(&self, version: u64, routes: &[Route], by: usize) {
        let row =
            |route: &Route| (route.route_id, route.start.clone(), route.end.clone(), route.group_id, route.shard_id);
        let rows: Vec<Known> = routes.iter().map(row).collect();
        let mut inner = self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if let Some(before) = inner.shown.insert(by, Some(version)).flatten() {
            inner.skipped += version.saturating_sub(before + 1);
        }
        match inner.versions.get(&version) {
            Some(known) if *known == rows => {}
            Some(known) => {
                let what = format!("node {by} disagrees on map {version}: {rows:?}, others have {known:?}");
                inner.problems.push(what);
            }
            None => {
                if hole(routes).is_some() {
                    inner.problems.push(format!("map {version} does not cover every key once: {rows:?}"));
                }
                inner.versions.insert(version, rows);
            }
        }
    }

    /// Returns the highest acquired version observed for a key.
    pub fn owned_since(&self, key: &str) -> u64 {
        let inner = self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        inner.newest.get(key).copied().unwrap_or(0)
    }

    /// Records that `owner`, a group and shard, acquired `key` at version `since`. `before` is the value of
    /// [`Maps::owned_since`] when the request was sent.
    pub fn own(&self, key: &str, since: u64, owner: (u64, u64), before: u64) {
        let mut inner = self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if since < before {
            let what = format!("group {} acquired {key} at version {since}, but {before} was seen earlier", owner.0);
            inner.problems.push(what);
        }
        let known = *inner.owners.entry((key.to_owned(), since)).or_insert(owner);
        if known != owner {
            let what = format!("group and shard {owner:?} and {known:?} both own {key} since version {since}");
            inner.problems.push(what);
        }
        let newest = inner.newest.entry(key.to_owned()).or_default();
        *newest = since.max(*newest);
    }

    /// Returns the number of distinct (key, acquired version) pairs observed.
    pub fn owners_seen(&self) -> u64 {
        self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner).owners.len() as u64
    }

    /// Returns the number of map versions observed.
    pub fn seen(&self) -> u64 {
        self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner).versions.len() as u64
    }

    /// Returns the number of skipped versions, summed over nodes. These could not be compared.
    pub fn skipped(&self) -> u64 {
        self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner).skipped
    }

    /// Returns the observed maps by version.
    pub fn rows(&self) -> BTreeMap<u64, Vec<Row>> {
        let text = |key: &Bytes| key_text(key);
        let row = |(_, start, end, group, _): &Known| Row {
            start: text(start),
            end: end.as_ref().map(text).unwrap_or_default(),
            group: *group,
        };
        let inner = self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        inner.versions.iter().map(|(version, rows)| (*version, rows.iter().map(row).collect())).collect()
    }

    fn report(&self, problem: String) {
        self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner).problems.push(problem);
    }

    /// Returns the violations found.
    pub fn problems(&self) -> Vec<String> {
        let inner = self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let silent = inner.shown.iter().filter(|(_, last)| last.is_none());
        let silent = silent.map(|(node, _)| format!("node {node} reported no route map"));
        silent.chain(inner.problems.iter().take(MAX_PROBLEMS).cloned()).collect()
    }
}

/// Returns the first key that the sorted routes do not cover exactly once.
pub(crate) fn hole(routes: &[Route]) -> Option<Bytes> {
    let mut next = Some(Bytes::new());
    for route in routes {
        if next.as_ref() != Some(&route.start) {
            return Some(next.map_or_else(|| route.start.clone(), |next| next.min(route.start.clone())));
        }
        next.clone_from(&route.end);
    }
    next
}

/// A node's route map, rebuilt from watch events.
#[derive(Debug, Default)]
struct WatchedMap {
    version: u64,
    /// The routes in key order.
    routes: Vec<Route>,
    /// The parts of an incomplete snapshot.
    parts: Vec<Route>,
}

impl WatchedMap {
    /// Drops any incomplete snapshot and returns the version to resume from.
    fn resume(&mut self) -> Option<CatalogVersion> {
        self.parts.clear();
        (self.version > 0).then_some(CatalogVersion(self.version))
    }

    /// Applies a watch event. Returns whether it completed a new map.
    ///
    /// # Errors
    /// If a delta skips a version.
    fn take(&mut self, event: RouteEvent) -> Result<bool, String> {
        match event.event {
            Some(RouteEventKind::Snapshot(part)) => {
                self.parts.extend(part.routes);
                if part.more {
                    return Ok(false);
                }
                self.version = part.version;
                self.routes = std::mem::take(&mut self.parts);
            }
            Some(RouteEventKind::Delta(delta)) => {
                if delta.version != self.version + 1 {
                    return Err(format!("map {} was followed by the delta for map {}", self.version, delta.version));
                }
                let is_new = |id: u64| delta.upserted.iter().any(|route| route.route_id == id);
                self.routes.retain(|route| !delta.removed.contains(&route.route_id) && !is_new(route.route_id));
                self.routes.extend(delta.upserted);
                self.routes.sort_by_key(|route| route.start.clone());
                self.version = delta.version;
            }
            None => return Ok(false),
        }
        Ok(true)
    }
}

/// Watches routes and polls ownership through every node until `stop`.
pub async fn watch(gateways: Vec<Client>, prefix: &'static str, maps: Arc<Maps>, stop: CancellationToken) {
    let mut watchers = JoinSet::new();
    for (node, gateway) in (1..).zip(gateways) {
        let maps = Arc::clone(&maps);
        let stop = stop.clone();
        maps.register(node);
        watchers.spawn(async move {
            let gateway = gateway.with_deadline(REQUEST_TIMEOUT);
            let tasks =
                async { tokio::join!(follow(&gateway, node, &maps), poll_owners(&gateway, prefix, node, &maps)) };
            stop.run_until_cancelled(tasks).await;
        });
    }
    watchers.join_all().await;
}

/// Records every map that a node reports. After a disconnect, resumes from the last version.
async fn follow(gateway: &Client, node: usize, maps: &Maps) {
    let mut watched = WatchedMap::default();
    loop {
        if let Ok(mut events) = gateway.watch_routes(watched.resume()).await {
            while let Ok(Some(event)) = events.next().await {
                match watched.take(event) {
                    Ok(true) => maps.add(watched.version, &watched.routes, node),
                    Ok(false) => {}
                    Err(gap) => {
                        maps.report(format!("node {node} skipped maps: {gap}"));
                        watched = WatchedMap::default();
                        break;
                    }
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Polls the owner of each key in turn through one node. Ignores failed requests.
async fn poll_owners(gateway: &Client, prefix: &str, node: usize, maps: &Maps) {
    for key in KEYS.into_iter().cycle().skip(node) {
        tokio::time::sleep(POLL_INTERVAL).await;
        let before = maps.owned_since(key);
        if let Ok(answer) = gateway.route_ownership(format!("{prefix}{key}")).await
            && let Some((ownership, route)) = answer.ownership.zip(answer.route)
        {
            // A node with a stale map queries the old owner, which reports the range until it releases it.
            let before = if answer.version < before { 0 } else { before };
            maps.own(key, ownership.acquired_version, (route.group_id, ownership.shard_id), before);
        }
    }
}

#[cfg(test)]
mod tests {
    use drover_client::{RouteDelta, RouteSnapshotPart};

    use super::*;

    #[test]
    fn watches_apply_deltas_and_report_gaps() {
        let route = |route_id, start: &'static str, end: Option<&'static str>| Route {
            route_id,
            start: start.into(),
            end: end.map(Bytes::from),
            ..Route::default()
        };
        let part = |more, routes| {
            RouteEventKind::Snapshot(RouteSnapshotPart { version: 4, routes, more, ..Default::default() })
        };
        let delta = |version, removed, upserted| RouteEventKind::Delta(RouteDelta { version, removed, upserted });
        let table = [
            (part(true, vec![route(9, "", Some("m"))]), Ok(false), 0),
            // The watch disconnects and starts over.
            (part(true, vec![route(1, "", Some("m"))]), Ok(false), 0),
            (part(false, vec![route(2, "m", None)]), Ok(true), 2),
            (delta(5, vec![], vec![route(3, "t", None), route(2, "m", Some("t"))]), Ok(true), 3),
            (delta(6, vec![1], vec![route(2, "", Some("t"))]), Ok(true), 2),
            (delta(8, vec![], vec![]), Err(()), 2),
        ];
        let mut watched = WatchedMap::default();
        let maps = Maps::default();
        for (step, (event, expect, routes)) in table.into_iter().enumerate() {
            if step == 1 {
                assert_eq!(watched.resume(), None);
            }
            let taken = watched.take(RouteEvent { event: Some(event) });
            if taken == Ok(true) {
                maps.add(watched.version, &watched.routes, 1);
            }
            assert_eq!((taken.map_err(drop), watched.routes.len()), (expect, routes), "step {step}");
        }
        assert_eq!((maps.problems(), maps.seen(), watched.resume()), (Vec::new(), 3, Some(CatalogVersion(6))));
    }

    #[test]
    fn holes_are_found_before_between_and_after_routes() {
        type Row = (&'static [(&'static str, Option<&'static str>)], Option<&'static str>);
        let table: [Row; 7] = [
            (&[("", Some("m")), ("m", None)], None),
            (&[("c", None)], Some("")),
            (&[("", Some("c")), ("m", None)], Some("c")),
            (&[("", Some("m")), ("c", None)], Some("c")),
            (&[("", None), ("c", None)], Some("c")),
            (&[("", Some("m"))], Some("m")),
            (&[], Some("")),
        ];
        for (bounds, expect) in table {
            let route = |(start, end): &(&'static str, Option<&'static str>)| Route {
                start: Bytes::from(*start),
                end: end.map(Bytes::from),
                ..Route::default()
            };
            assert_eq!(hole(&bounds.iter().map(route).collect::<Vec<_>>()), expect.map(Bytes::from), "{bounds:?}");
        }
    }

    #[test]
    fn gaps_overlaps_and_conflicting_maps_are_reported() {
        let route = |start: &'static str, end: Option<&'static str>, group_id| Route {
            start: start.into(),
            end: end.map(Bytes::from),
            group_id,
            ..Route::default()
        };
        let maps = Maps::default();
        maps.add(1, &[route("", Some("m"), 2), route("m", None, 3)], 1);
        maps.add(1, &[route("", Some("m"), 2), route("m", None, 3)], 2);
        assert_eq!(maps.problems(), Vec::<String>::new());
        maps.add(1, &[route("", Some("m"), 2), route("m", None, 2)], 3);
        maps.add(2, &[route("", Some("m"), 2), route("n", None, 3)], 1);
        maps.add(3, &[route("", Some("m"), 2), route("m", Some("z"), 3)], 1);
        assert_eq!((maps.problems().len(), maps.seen()), (3, 3));
    }

    #[test]
    fn silent_nodes_are_reported_and_skipped_versions_counted() {
        let whole = [Route::default()];
        let maps = Maps::default();
        [1, 2].into_iter().for_each(|node| maps.register(node));
        assert_eq!(maps.problems(), ["node 1 reported no route map", "node 2 reported no route map"]);
        // Node 1 restarts with an older map. Node 2 resumes with a full map.
        for (version, by) in [(7, 1), (8, 1), (6, 1), (7, 1), (8, 1), (3, 2), (6, 2)] {
            maps.add(version, &whole, by);
        }
        assert_eq!((maps.problems(), maps.skipped()), (Vec::new(), 2));
    }

    #[test]
    fn duplicate_and_regressing_owners_are_reported() {
        let maps = Maps::default();
        maps.own("k", 3, (2, 1), maps.owned_since("k"));
        let early = maps.owned_since("k");
        maps.own("k", 5, (3, 4), early);
        // This request was sent before the new owner was observed and returned afterwards.
        maps.own("k", 3, (2, 1), early);
        assert_eq!((maps.problems(), maps.owners_seen()), (Vec::new(), 2));
        maps.own("k", 5, (4, 4), maps.owned_since("k"));
        maps.own("k", 3, (2, 1), maps.owned_since("k"));
        assert_eq!(maps.problems().len(), 2);
    }
}
