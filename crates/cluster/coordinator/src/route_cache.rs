//! This node's cached copy of the route map.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;
use drover_catalog::{Catalog, DeltaError, Route, RouteDelta, RouteMap, RouteState};
use drover_guards::{Place, crash_point, is_held_at};
use drover_types::{CatalogVersion, GroupId, Interval, RouteId, ShardId};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Number of recent deltas kept for this node's watchers.
const MAX_DELTAS: usize = 4_096;

/// The newest route map that this node has received, as an immutable snapshot that is swapped atomically.
///
/// The version only increases, but the map may be stale. Groups reject requests routed by a map that is too old, and
/// those requests wait here for a newer one.
pub struct RouteCache {
    map: ArcSwap<RouteMap>,
    /// Contiguous deltas that lead to the current map. The lock also serialises writers.
    recent: Mutex<VecDeque<Arc<RouteDelta>>>,
    version: watch::Sender<CatalogVersion>,
    wanted: watch::Sender<Wanted>,
}

/// The map versions that requests are waiting for, with the number of waiters for each.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Wanted(BTreeMap<CatalogVersion, usize>);

impl Wanted {
    /// Whether any request waits for a version above `version`.
    pub fn is_above(&self, version: CatalogVersion) -> bool {
        self.0.last_key_value().is_some_and(|(wanted, _)| *wanted > version)
    }
}

/// Registers one waiter in [`Wanted`] until dropped.
struct Waiting<'a> {
    cache: &'a RouteCache,
    version: CatalogVersion,
}

impl<'a> Waiting<'a> {
    fn begin(cache: &'a RouteCache, version: CatalogVersion) -> Self {
        cache.wanted.send_modify(|wanted| *wanted.0.entry(version).or_default() += 1);
        Self { cache, version }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.cache.wanted.send_modify(|wanted| {
            let waiting = wanted.0.get_mut(&self.version).expect("a waiter keeps its entry above zero");
            *waiting -= 1;
            if *waiting == 0 {
                wanted.0.remove(&self.version);
            }
        });
    }
}

impl RouteCache {
    /// Creates a cache that holds `map`.
    pub fn new(map: RouteMap) -> Arc<Self> {
        let version = map.version();
        Arc::new(Self {
            map: ArcSwap::from_pointee(map),
            recent: Mutex::default(),
            version: watch::Sender::new(version),
            wanted: watch::Sender::default(),
        })
    }

    /// Creates a placeholder cache. It routes every key to the default group, at a version that all groups reject.
    pub fn unknown() -> Arc<Self> {
        let everything = Route {
            id: RouteId(0),
            interval: Interval::all(),
            group: GroupId::DEFAULT,
            shard: ShardId(0),
            state: RouteState::Active,
        };
        Self::new(
            RouteMap::new(CatalogVersion(0), vec![everything]).expect("one route that covers everything is a map"),
        )
    }

    /// Whether the cache has received a map from the catalog.
    pub fn is_known(&self) -> bool {
        self.map.load().version() >= CatalogVersion::FIRST
    }

    /// Catches up with a newer catalog, by deltas if possible and otherwise by replacing the map.
    pub fn follow(&self, catalog: &Catalog) {
        let Some(routes) = catalog.routes() else { return };
        if let Some(deltas) = catalog.deltas_since(self.map.load().version())
            && deltas.map(|delta| self.advance(delta)).all(|taken| taken.is_ok())
        {
            return;
        }
        self.replace(routes.clone());
    }

    /// The current map.
    pub fn current(&self) -> Arc<RouteMap> {
        self.map.load_full()
    }

    /// The current map, for a brief lookup that should not touch its shared reference count.
    pub(crate) fn peek(&self) -> arc_swap::Guard<Arc<RouteMap>> {
        self.map.load()
    }

    /// Subscribes to the current map's version.
    pub fn versions(&self) -> watch::Receiver<CatalogVersion> {
        self.version.subscribe()
    }

    /// Subscribes to the versions that requests wait for, so that the cache's feeder can fetch them promptly.
    pub fn wanted(&self) -> watch::Receiver<Wanted> {
        self.wanted.subscribe()
    }

    /// Applies the next delta. Returns false if the map already includes it.
    ///
    /// # Errors
    /// The delta does not follow the current map. The feeder must then fetch a full map.
    pub fn advance(&self, delta: &Arc<RouteDelta>) -> Result<bool, DeltaError> {
        let mut recent = self.recent.lock();
        let map = self.map.load();
        if delta.version <= map.version() {
            return Ok(false);
        }
        if !self.accepts_updates() {
            return Err(DeltaError::Gap { map: map.version(), delta: delta.version });
        }
        let next = map.apply(delta)?;
        recent.push_back(Arc::clone(delta));
        if recent.len() > MAX_DELTAS {
            recent.pop_front();
        }
        self.publish(next);
        Ok(true)
    }

    /// Installs `map` if it is newer, and returns whether it was installed.
    pub fn replace(&self, map: RouteMap) -> bool {
        let mut recent = self.recent.lock();
        if map.version() <= self.map.load().version() || !self.accepts_updates() {
            return false;
        }
        recent.clear();
        self.publish(map);
        true
    }

    /// Whether the cache accepts updates. Only a test can block them, and never the first map.
    fn accepts_updates(&self) -> bool {
        crash_point(Place::RoutesHeard);
        !self.is_known() || !is_held_at(Place::RoutesHeard.into())
    }

    fn publish(&self, map: RouteMap) {
        let version = map.version();
        self.map.store(Arc::new(map));
        self.version.send_replace(version);
    }

    /// Returns up to `max` deltas after `version`, oldest first. The list is empty if `version` is current. Returns
    /// `None` if the deltas are no longer kept.
    pub fn since(&self, version: CatalogVersion, max: usize) -> Option<Vec<Arc<RouteDelta>>> {
        let recent = self.recent.lock();
        if version >= self.map.load().version() {
            return Some(Vec::new());
        }
        let first = recent.front()?.version;
        let next = CatalogVersion(version.0 + 1);
        if next < first {
            return None;
        }
        let skip = usize::try_from(next.0 - first.0).unwrap_or(usize::MAX);
        Some(recent.iter().skip(skip).take(max).cloned().collect())
    }

    /// Waits for a map newer than `version`. Returns false if `deadline` passes first.
    pub async fn newer_than(&self, version: CatalogVersion, deadline: Instant) -> bool {
        let _waiting = Waiting::begin(self, CatalogVersion(version.0.saturating_add(1)));
        let mut versions = self.version.subscribe();
        tokio::time::timeout_at(deadline.into(), versions.wait_for(|known| *known > version)).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use drover_types::End;

    use super::*;

    fn route(id: u64, start: &[u8], end: Option<&[u8]>) -> Route {
        let end = end.map_or(End::Unbounded, |end| End::Key(end.to_vec().into()));
        Route {
            id: RouteId(id),
            interval: Interval::new(start.to_vec(), end).unwrap(),
            group: GroupId(2),
            shard: ShardId(1),
            state: RouteState::Active,
        }
    }

    fn first() -> RouteMap {
        RouteMap::new(CatalogVersion(1), vec![route(1, b"", None)]).unwrap()
    }

    /// Version `v` cuts the last route at the byte `v`.
    fn delta(v: u8) -> Arc<RouteDelta> {
        let start: &[u8] = if v == 2 { b"" } else { &[v - 1] };
        let upserted = vec![route(u64::from(v) - 1, start, Some(&[v])), route(u64::from(v), &[v], None)];
        Arc::new(RouteDelta { version: CatalogVersion(u64::from(v)), removed: vec![], upserted })
    }

    #[test]
    fn deltas_apply_once_in_order_and_are_served_without_gaps() {
        let cache = RouteCache::new(first());
        assert!(cache.advance(&delta(3)).is_err(), "a gap");
        assert_eq!(cache.current().version(), CatalogVersion(1));
        for v in 2..=6 {
            assert_eq!(cache.advance(&delta(v)), Ok(true));
            assert_eq!(cache.advance(&delta(v)), Ok(false), "again");
        }
        assert_eq!(cache.current().count(), 6);
        let since = |v, max| {
            cache.since(CatalogVersion(v), max).map(|deltas| deltas.iter().map(|d| d.version.0).collect::<Vec<_>>())
        };
        assert_eq!(since(1, 9), Some(vec![2, 3, 4, 5, 6]));
        assert_eq!(since(4, 9), Some(vec![5, 6]));
        assert_eq!(since(2, 2), Some(vec![3, 4]));
        assert_eq!(since(6, 9), Some(vec![]));
        assert_eq!(since(0, 9), None, "the change to version 1 is not kept");
    }

    #[test]
    fn only_a_newer_map_replaces_the_cache_and_clears_its_deltas() {
        let cache = RouteCache::new(first());
        cache.advance(&delta(2)).unwrap();
        assert!(!cache.replace(first()));
        assert_eq!(cache.current().version(), CatalogVersion(2));
        assert!(cache.replace(RouteMap::new(CatalogVersion(9), vec![route(1, b"", None)]).unwrap()));
        assert_eq!(cache.since(CatalogVersion(1), 9), None);
        assert_eq!(cache.since(CatalogVersion(8), 9), None);
    }

    #[tokio::test]
    async fn a_waiter_notifies_the_feeder_and_wakes_on_a_newer_map() {
        let cache = RouteCache::new(first());
        let soon = Instant::now() + Duration::from_millis(20);
        assert!(!cache.newer_than(CatalogVersion(1), soon).await);
        let mut wanted = cache.wanted();
        assert!(!wanted.borrow_and_update().is_above(CatalogVersion(0)), "no waiter is left");
        let waiting = tokio::spawn({
            let cache = Arc::clone(&cache);
            async move { cache.newer_than(CatalogVersion(1), Instant::now() + Duration::from_secs(60)).await }
        });
        let is_above = |version| move |wanted: &Wanted| wanted.is_above(CatalogVersion(version));
        assert!(!is_above(2)(&wanted.wait_for(is_above(1)).await.unwrap()));
        cache.advance(&delta(2)).unwrap();
        assert!(waiting.await.unwrap());
        assert_eq!(*wanted.borrow(), Wanted::default());
    }
}
