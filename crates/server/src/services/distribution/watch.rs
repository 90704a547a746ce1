//! Streams the changes of the route map: deltas while the cache has them, and otherwise a snapshot.

use std::collections::VecDeque;
use std::sync::Arc;

use drover_catalog::RouteMap;
use drover_front::{Caller, Front, Permissions};
use drover_types::{CatalogVersion, Error};
use drover_wire::encode_route_delta;
use drover_wire::proto::v1;
use drover_wire::proto::v1::route_event::Event;
use futures::Stream;

use super::{DistributionService, PAGE};
use crate::services::cluster_id::check_cluster;
use crate::services::mask::Mask;
use crate::services::ranges::route_message;

/// Maximum deltas read from the cache at a time.
const DELTAS: usize = 256;

impl DistributionService {
    pub(super) async fn watch(
        &self,
        caller: Caller,
        request: v1::WatchRoutesRequest,
    ) -> Result<impl Stream<Item = Result<v1::RouteEvent, Error>> + use<>, Error> {
        let is_clipped = !caller.refreshed_permissions().await?.sees_all_keys();
        check_cluster(self.cluster, &request.cluster_id)?;
        self.topology.released().await;
        let front = Arc::clone(&self.front);
        let known = CatalogVersion(request.known_version);
        let watch = Watch { front, caller, known, queue: VecDeque::new(), is_clipped };
        Ok(futures::stream::unfold(watch, |mut watch| async { Some((watch.next().await?, watch)) }))
    }
}

struct Watch {
    front: Arc<Front>,
    caller: Caller,
    /// The watcher's version once it has received the queue.
    known: CatalogVersion,
    queue: VecDeque<v1::RouteEvent>,
    /// Whether the watcher's grants have ever hidden a part of the map.
    is_clipped: bool,
}

impl Watch {
    /// The next event; `None` if the node stops.
    async fn next(&mut self) -> Option<Result<v1::RouteEvent, Error>> {
        // Wait for the catalog, so that the watcher never receives the placeholder map.
        if !self.front.coordinator().routes().is_known() {
            self.wait_for(|version| *version >= CatalogVersion::FIRST).await?;
        }
        while self.queue.is_empty() {
            let permissions = match self.caller.current_permissions() {
                Ok(permissions) => permissions,
                Err(error) => return Some(Err(error)),
            };
            self.is_clipped |= !permissions.sees_all_keys();
            let (events, known) = next_events(&self.front, self.known, &permissions, self.is_clipped);
            self.queue = events.into();
            self.known = known;
            if self.queue.is_empty() {
                self.wait_for(|version| *version > known).await?;
            }
        }
        self.queue.pop_front().map(Ok)
    }

    /// Waits for the cached map to reach a version; `None` if the node stops first.
    async fn wait_for(&self, is_reached: impl FnMut(&CatalogVersion) -> bool) -> Option<()> {
        let mut versions = self.front.coordinator().routes().versions();
        let drained = self.front.drained();
        tokio::select! {
            () = drained.cancelled() => None,
            reached = versions.wait_for(is_reached) => reached.ok().map(drop),
        }
    }
}

/// The next events for a watcher at version `known`, and its version after them. Deltas do not apply to a map that
/// `is_clipped` to the watcher's grants.
fn next_events(
    front: &Front,
    known: CatalogVersion,
    permissions: &Arc<Permissions>,
    is_clipped: bool,
) -> (Vec<v1::RouteEvent>, CatalogVersion) {
    let cache = front.coordinator().routes();
    let deltas = if known.0 == 0 { None } else { cache.since(known, DELTAS) };
    match deltas.filter(|deltas| deltas.is_empty() || !is_clipped) {
        Some(deltas) => {
            let then = deltas.last().map_or(known, |delta| delta.version);
            let event = |delta: &_| v1::RouteEvent { event: Some(Event::Delta(encode_route_delta(delta))) };
            (deltas.iter().map(|delta| event(delta.as_ref())).collect(), then)
        }
        None => {
            let map = cache.current();
            (snapshot(front, &map, permissions), map.version())
        }
    }
}

/// Encodes what the caller may see of a map as snapshot parts, of which there is at least one.
fn snapshot(front: &Front, map: &Arc<RouteMap>, permissions: &Arc<Permissions>) -> Vec<v1::RouteEvent> {
    let visible = map.routes().flat_map(|route| permissions.visible_parts(route));
    let mask = Mask::new(Arc::clone(permissions), Arc::clone(map));
    let routes: Vec<v1::Route> = visible.map(|route| mask.apply(route_message(front, &route))).collect();
    let parts: Vec<_> = routes.chunks(PAGE).chain(routes.is_empty().then_some(&[][..])).collect();
    let last = parts.len().saturating_sub(1);
    let event = |(at, routes): (usize, &[v1::Route])| v1::RouteEvent {
        event: Some(Event::Snapshot(v1::RouteSnapshotPart {
            version: map.version().0,
            routes: routes.to_vec(),
            more: at < last,
            keyspaces: match at == last && permissions.sees_all_keys() {
                true => drover_wire::encode_keyspaces(map.keyspaces()),
                false => Default::default(),
            },
        })),
    };
    parts.into_iter().enumerate().map(event).collect()
}
