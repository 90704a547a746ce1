//! Follows the map of routes through every node: at every version the routes tile the key space, and all nodes know the same map
//! by the same version. And asks the groups what they own: no two own a key since the same version, and nobody owns it since an
//! older one once a newer one was seen.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use drover_client::{CatalogVersion, Client, Route, RouteEvent, RouteEventKind};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::ownership::{contains, key_text};

/// Between two questions to a node, and before a watch that broke off is begun again.
const LOOK: Duration = Duration::from_millis(200);
/// How long a node may take to answer.
const ANSWERS: Duration = Duration::from_millis(500);
/// So many problems are told: what is wrong with one map is often wrong with those behind it.
const MOST: usize = 20;

/// A route, as far as the catalog says: id, bounds, group, shard.
type Known = (u64, Bytes, Option<Bytes>, u64, u64);

/// Which group a map names for a range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The first key.
    pub start: String,
    /// The first one behind it; empty: there is none.
    pub end: String,
    /// The group.
    pub group: u64,
}

impl Row {
    /// Whether a key is in the range.
    pub fn holds(&self, key: &str) -> bool {
        contains(&self.start, &self.end, key)
    }
}

/// Keys whose owners are asked for.
const KEYS: [&str; 8] = ["bank/1", "bank/5", "c/x", "k/x", "p/x", "set/b", "set/m", "set/u"];

/// The maps that were seen.
#[derive(Debug, Default)]
pub struct Maps {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    versions: BTreeMap<u64, Vec<Known>>,
    /// The group and the shard that own a key since a version.
    owners: BTreeMap<(String, u64), (u64, u64)>,
    /// Since which version each key is owned, at least.
    newest: BTreeMap<String, u64>,
    /// Which map each node has shown last; none: it has shown none yet.
    shown: BTreeMap<usize, Option<u64>>,
    /// Versions that a node has left out, as its watch went on with a whole map.
    skipped: u64,
    problems: Vec<String>,
}

impl Maps {
    /// A node is asked for its maps from now on.
    fn asks(&self, node: usize) {
        self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner).shown.entry(node).or_default();
    }

    /// Takes a map that a node showed.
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
                let what = format!("node {by} knows another map {version} than others: {rows:?}, they: {known:?}");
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

    /// Since which version a key is owned, at least, as far as was seen.
    pub fn owned_since(&self, key: &str) -> u64 {
        let inner = self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        inner.newest.get(key).copied().unwrap_or(0)
    }

    /// Takes what the log of a group says of a key: `since` is the version, `owner` the group and the shard. `before` is what
    /// [`Maps::owned_since`] was when it was asked for.
    pub fn own(&self, key: &str, since: u64, owner: (u64, u64), before: u64) {
        let mut inner = self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if since < before {
            let what = format!("group {} owns {key} since {since}, after it was owned since {before}", owner.0);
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

    /// How often the owner of a key was another one than before.
    pub fn owners_seen(&self) -> u64 {
        self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner).owners.len() as u64
    }

    /// How many versions.
    pub fn seen(&self) -> u64 {
        self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner).versions.len() as u64
    }

    /// How many versions nodes have left out, each counted for itself: of these nobody knows whether it knew them as the others did.
    pub fn skipped(&self) -> u64 {
        self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner).skipped
    }

    /// Which group each of them names for which range.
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

    fn tell(&self, problem: String) {
        self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner).problems.push(problem);
    }

    /// What was wrong with them.
    pub fn problems(&self) -> Vec<String> {
        let inner = self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let silent = inner.shown.iter().filter(|(_, last)| last.is_none());
        let silent = silent.map(|(node, _)| format!("node {node} has shown no map of routes"));
        silent.chain(inner.problems.iter().take(MOST).cloned()).collect()
    }
}

/// The first key that routes, in their order, do not cover exactly once.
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

/// The map of one node, as a watch tells it.
#[derive(Debug, Default)]
struct Told {
    version: u64,
    /// In key order.
    routes: Vec<Route>,
    /// Parts of a whole map whose last one is still to come.
    parts: Vec<Route>,
}

impl Told {
    /// From where another watch goes on.
    fn resume(&mut self) -> Option<CatalogVersion> {
        self.parts.clear();
        (self.version > 0).then_some(CatalogVersion(self.version))
    }

    /// Takes what a watch tells; whether there is another map then.
    ///
    /// # Errors
    /// If the map before that one was not told.
    fn take(&mut self, event: RouteEvent) -> Result<bool, String> {
        match event.event {
            Some(RouteEventKind::Snapshot(part)) => {
                self.parts.extend(part.routes);
                if part.more {
                    return Ok(false);
                }
                (self.version, self.routes) = (part.version, std::mem::take(&mut self.parts));
            }
            Some(RouteEventKind::Delta(delta)) => {
                if delta.version != self.version + 1 {
                    return Err(format!("behind map {} comes what changes in map {}", self.version, delta.version));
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

/// Looks through every node until `stop`.
pub async fn watch(doors: Vec<Client>, maps: Arc<Maps>, stop: CancellationToken) {
    let mut watchers = JoinSet::new();
    for (node, door) in (1..).zip(doors) {
        let (maps, stop) = (Arc::clone(&maps), stop.clone());
        maps.asks(node);
        watchers.spawn(async move {
            let door = door.with_deadline(ANSWERS);
            let looks = async { tokio::join!(follow(&door, node, &maps), ask_owners(&door, node, &maps)) };
            stop.run_until_cancelled(looks).await;
        });
    }
    watchers.join_all().await;
}

/// Takes every map that a node comes to know. When it was away, it is asked to go on behind the last one.
async fn follow(door: &Client, node: usize, maps: &Maps) {
    let mut told = Told::default();
    loop {
        if let Ok(mut events) = door.watch_routes(told.resume()).await {
            while let Ok(Some(event)) = events.next().await {
                match told.take(event) {
                    Ok(true) => maps.add(told.version, &told.routes, node),
                    Ok(false) => {}
                    Err(gap) => {
                        maps.tell(format!("node {node} leaves out maps: {gap}"));
                        told = Told::default();
                        break;
                    }
                }
            }
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Asks through a node who owns one key after the other. One that does not answer shows nothing.
async fn ask_owners(door: &Client, node: usize, maps: &Maps) {
    for key in KEYS.into_iter().cycle().skip(node) {
        tokio::time::sleep(LOOK).await;
        let before = maps.owned_since(key);
        if let Ok(answer) = door.route_ownership(key).await
            && let Some((ownership, route)) = answer.ownership.zip(answer.route)
        {
            // A node that goes by an older map asks the owner of then, which names the range until it has let it go.
            let before = before.min(answer.version);
            maps.own(key, ownership.acquired_version, (route.group_id, ownership.shard_id), before);
        }
    }
}

#[cfg(test)]
mod tests {
    use drover_client::{RouteDelta, RouteSnapshotPart};

    use super::*;

    #[test]
    fn a_map_is_followed_from_change_to_change_and_a_gap_is_told() {
        let route = |route_id, start: &'static str, end: Option<&'static str>| Route {
            route_id,
            start: start.into(),
            end: end.map(Bytes::from),
            ..Route::default()
        };
        let part = |more, routes| RouteEventKind::Snapshot(RouteSnapshotPart { version: 4, routes, more });
        let delta = |version, removed, upserted| RouteEventKind::Delta(RouteDelta { version, removed, upserted });
        let table = [
            (part(true, vec![route(9, "", Some("m"))]), Ok(false), 0),
            // The watch broke off, and the next one begins again.
            (part(true, vec![route(1, "", Some("m"))]), Ok(false), 0),
            (part(false, vec![route(2, "m", None)]), Ok(true), 2),
            (delta(5, vec![], vec![route(3, "t", None), route(2, "m", Some("t"))]), Ok(true), 3),
            (delta(6, vec![1], vec![route(2, "", Some("t"))]), Ok(true), 2),
            (delta(8, vec![], vec![]), Err(()), 2),
        ];
        let (mut told, maps) = (Told::default(), Maps::default());
        for (step, (event, expect, routes)) in table.into_iter().enumerate() {
            if step == 1 {
                assert_eq!(told.resume(), None);
            }
            let taken = told.take(RouteEvent { event: Some(event) });
            if taken == Ok(true) {
                maps.add(told.version, &told.routes, 1);
            }
            assert_eq!((taken.map_err(drop), told.routes.len()), (expect, routes), "step {step}");
        }
        assert_eq!((maps.problems(), maps.seen(), told.resume()), (Vec::new(), 3, Some(CatalogVersion(6))));
    }

    #[test]
    fn a_hole_is_found_in_front_of_routes_between_them_and_behind_them() {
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
    fn gaps_overlaps_and_different_maps_of_one_version_are_told() {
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
    fn a_node_that_shows_no_map_is_told_and_versions_that_are_left_out_are_counted() {
        let whole = [Route::default()];
        let maps = Maps::default();
        [1, 2].into_iter().for_each(|node| maps.asks(node));
        assert_eq!(maps.problems(), ["node 1 has shown no map of routes", "node 2 has shown no map of routes"]);
        // The first one goes back to an older map when it is started again; the second one goes on with a whole map.
        for (version, by) in [(7, 1), (8, 1), (6, 1), (7, 1), (8, 1), (3, 2), (6, 2)] {
            maps.add(version, &whole, by);
        }
        assert_eq!((maps.problems(), maps.skipped()), (Vec::new(), 2));
    }

    #[test]
    fn two_owners_since_one_version_and_one_that_comes_back_are_told() {
        let maps = Maps::default();
        maps.own("k", 3, (2, 1), maps.owned_since("k"));
        let early = maps.owned_since("k");
        maps.own("k", 5, (3, 4), early);
        // Asked before the new one was seen, answered afterwards.
        maps.own("k", 3, (2, 1), early);
        assert_eq!((maps.problems(), maps.owners_seen()), (Vec::new(), 2));
        maps.own("k", 5, (4, 4), maps.owned_since("k"));
        maps.own("k", 3, (2, 1), maps.owned_since("k"));
        assert_eq!(maps.problems().len(), 2);
    }
}
