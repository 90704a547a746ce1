//! Lists, watches and splits routes.

use std::sync::Arc;

use bytes::Bytes;
use drover_types::{CatalogVersion, Error, RouteId};
use drover_wire::proto::v1::route_event::Event;
use drover_wire::proto::v1::{
    GetRouteOwnershipRequest, GetRouteOwnershipResponse, ListRoutesRequest, ListRoutesResponse, Route, RouteEvent,
    SplitRangeRequest, SplitRangeResponse, WatchRoutesRequest,
};
use tonic::Status;

use crate::Client;
use crate::cluster::node_error;
use crate::keyspace::Locations;
use crate::node::Node;

/// One node's view of the route map.
#[derive(Debug, Clone, PartialEq)]
pub struct Routes {
    /// Catalog version.
    pub version: CatalogVersion,
    /// The routes in key order. They tile the key space, unless the user may see only the parts within its grants.
    pub routes: Vec<Route>,
}

/// A stream of route map events: a full snapshot, then each change.
pub struct RouteWatch {
    node: Arc<Node>,
    events: tonic::Streaming<RouteEvent>,
}

impl RouteWatch {
    /// Returns the next event, or `None` if the node closes the stream to shut down.
    ///
    /// # Errors
    /// Fails if the connection breaks. A new watch from the last known version resumes without a gap.
    pub async fn next(&mut self) -> Result<Option<RouteEvent>, Error> {
        self.events.message().await.map_err(|status| node_error(&self.node, &status).for_read())
    }
}

/// Reads the whole route map and the locations of the keyspaces from one node.
///
/// # Errors
/// Returns the node's error status.
pub(crate) async fn all_routes(node: &Node, with_sizes: bool, timeout_ms: u32) -> Result<(Routes, Locations), Status> {
    let page = async |start| {
        let request = ListRoutesRequest { start, with_sizes, timeout_ms, ..ListRoutesRequest::default() };
        Ok::<ListRoutesResponse, Status>(node.distribution().list_routes(request).await?.into_inner())
    };
    let first = page(Bytes::new()).await?;
    let locations = Locations::new(first.keyspaces);
    if first.next.is_none() {
        return Ok((Routes { version: CatalogVersion(first.version), routes: first.routes }, locations));
    }
    // During rapid splits each page may come from a different map version. A watch's initial snapshot is consistent.
    let mut map = snapshot(node).await?;
    if with_sizes {
        // These pages are newer than the snapshot, so its routes may have been split or merged.
        let mut details = Vec::new();
        let mut next = Some(Bytes::new());
        while let Some(start) = next {
            let further = page(start).await?;
            details.extend(further.routes);
            next = further.next;
        }
        merge_details(&mut map.routes, &details);
    }
    Ok((map, locations))
}

/// Reads the initial snapshot of a route watch.
async fn snapshot(node: &Node) -> Result<Routes, Status> {
    let mut events = node.distribution().watch_routes(WatchRoutesRequest::default()).await?.into_inner();
    let mut routes = Vec::new();
    while let Some(event) = events.message().await? {
        let Some(Event::Snapshot(part)) = event.event else {
            return Err(Status::internal("the route watch did not start with a snapshot"));
        };
        routes.extend(part.routes);
        if !part.more {
            return Ok(Routes { version: CatalogVersion(part.version), routes });
        }
    }
    Err(Status::unavailable("the node stopped before sending all routes"))
}

/// Merges into each route the size, acquired version and leader of the newer routes that start inside it, since it may
/// have been split. A merged route counts towards its first part. Both slices are in key order.
fn merge_details(routes: &mut [Route], details: &[Route]) {
    for route in routes {
        let first = details.partition_point(|other| other.start < route.start);
        let ends = |other: &Route| route.end.as_ref().is_some_and(|end| other.start >= *end);
        for other in details[first..].iter().take_while(|other| !ends(other)) {
            let bytes = other.approximate_bytes.map(|bytes| bytes.saturating_add(route.approximate_bytes.unwrap_or(0)));
            route.approximate_bytes = bytes.or(route.approximate_bytes);
            let bytes = other.row_bytes.map(|bytes| bytes.saturating_add(route.row_bytes.unwrap_or(0)));
            route.row_bytes = bytes.or(route.row_bytes);
            route.acquired_version = route.acquired_version.max(other.acquired_version);
            route.leader = if other.leader == 0 { route.leader } else { other.leader };
        }
    }
}

impl Client {
    /// Returns the route map. With `with_sizes`, each group also reports the size of its routes and the catalog version
    /// at which it acquired them.
    ///
    /// In a named keyspace, the routes are cut to it, and their bounds are its keys, as [`Client::split_route`] and
    /// [`Client::start_move`] take them. Each size is still that of the whole route.
    ///
    /// # Errors
    /// Always definite.
    pub async fn list_routes(&self, with_sizes: bool) -> Result<Routes, Error> {
        let this = &self.pinned();
        let call = this.read_any_node(|node, timeout_ms| async move {
            all_routes(&node, with_sizes, timeout_ms).await.map(tonic::Response::new)
        });
        let (map, locations) = call.await?;
        Ok(match &this.keyspace {
            Some(keyspace) => Routes { routes: locations.cut(keyspace, map.routes), ..map },
            None => map,
        })
    }

    /// Returns the route map without sizes.
    ///
    /// # Errors
    /// Always definite.
    pub async fn routes(&self) -> Result<Routes, Error> {
        self.list_routes(false).await
    }

    /// Returns a key's owner according to the catalog, and the ownership recorded in that group's log.
    ///
    /// # Errors
    /// Always definite.
    pub async fn route_ownership(&self, key: impl Into<Bytes>) -> Result<GetRouteOwnershipResponse, Error> {
        let this = &self.pinned();
        let key = key.into();
        this.read_any_node(|node, timeout_ms| {
            let request = GetRouteOwnershipRequest { key: key.clone(), timeout_ms, keyspace_id: this.keyspace_id() };
            async move { node.distribution().get_route_ownership(request).await }
        })
        .await
    }

    /// Watches the routes of all keyspaces from a known version, or starting with a full snapshot.
    ///
    /// # Errors
    /// Fails if no node responds.
    pub async fn watch_routes(&self, known: Option<CatalogVersion>) -> Result<RouteWatch, Error> {
        self.read_any_node(|node, _| async move {
            let request =
                WatchRoutesRequest { known_version: known.map_or(0, |version| version.0), cluster_id: String::new() };
            let response = node.distribution().watch_routes(request).await?;
            Ok(response.map(|events| RouteWatch { node, events }))
        })
        .await
    }

    /// Splits a route at `key`, which becomes the first key of the right half. Both halves stay in the same group. The
    /// catalog must be at version `expected`. All attempts share a request id, so a retry after an unknown outcome gets
    /// the original response.
    ///
    /// # Errors
    /// `VERSION_MISMATCH`, `UNKNOWN_ROUTE`, `INVALID_ARGUMENT` if the key is outside the route or already starts one,
    /// `FAILED_PRECONDITION` if the route is fenced. Unknown if a response was lost.
    pub async fn split_route(
        &self,
        expected: CatalogVersion,
        route: RouteId,
        key: impl Into<Bytes>,
        actor: &str,
    ) -> Result<SplitRangeResponse, Error> {
        let this = &self.pinned();
        let key = key.into();
        this.change_as(actor, |node, request_id, actor, timeout_ms| {
            let request = SplitRangeRequest {
                expected_version: expected.0,
                route_id: route.0,
                keyspace_id: this.keyspace_id(),
                key: key.clone(),
                request_id,
                actor,
                timeout_ms,
            };
            async move { node.distribution().split_range(request).await }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_sums_the_sizes_of_its_splits() {
        let route = |start: &'static str, end: Option<&'static str>, approximate_bytes: Option<u64>| Route {
            start: start.into(),
            end: end.map(Bytes::from),
            approximate_bytes,
            row_bytes: approximate_bytes,
            acquired_version: approximate_bytes,
            leader: approximate_bytes.map_or(0, |_| 2),
            ..Route::default()
        };
        let mut map = [route("", Some("c"), None), route("c", Some("m"), None), route("m", None, None)];
        let sized = [
            route("", Some("b"), Some(1)),
            route("b", Some("c"), Some(2)),
            route("c", Some("m"), None),
            route("m", Some("x"), Some(8)),
            route("x", None, Some(16)),
        ];
        merge_details(&mut map, &sized);
        assert!(map.iter().all(|route| route.row_bytes == route.approximate_bytes));
        let facts = map.map(|route| (route.approximate_bytes, route.acquired_version, route.leader));
        assert_eq!(facts, [(Some(3), Some(2), 2), (None, None, 0), (Some(24), Some(16), 2)]);
    }
}
