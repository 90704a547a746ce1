//! `drover.v1.Distribution`: lists, watches and splits routes. Its methods about moves are in `jobs`.
//!
//! # Model
//!
//! Reads come from this node's route cache, which may lag behind the catalog, so they name the version of their map. A
//! split is one catalog command that expects a version.
//!
//! # Invariants
//!
//! - No caller receives the placeholder map that a node uses before it knows the catalog.
//! - A listing or a watch shows only the parts of routes that the caller may see, with masked bounds. Requests
//!   are compared with the masked bounds too, or a search with them would find the real ones.

mod grpc;
mod watch;

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::job::JobOptions;
use drover_catalog::{Route, RouteMap};
use drover_coordinator::RouteCache;
use drover_front::{Caller, Front, Permissions, op};
use drover_types::{CatalogVersion, ClusterId, Error, Interval, Reason, RouteId};
use drover_wire::proto::v1;
use drover_wire::{decode_key_range, encode_ownership};

use crate::services::command::{actor, deadline, request_id};
use crate::services::jobs::Jobs;
use crate::services::keyspaces::routes::{locations, mapping, mapping_in};
use crate::services::mask::{Mask, reveal};
use crate::services::ranges::{describe, facts, route_message, version_mismatch};
use crate::status::Nodes;
use crate::status::topology::TopologyCache;

/// Maximum routes per response or snapshot part.
const PAGE: usize = 1_000;
/// How long a newly started node waits for routes before it sends the client to another node.
const ROUTES_TIMEOUT: Duration = Duration::from_secs(1);

/// `drover.v1.Distribution`.
pub struct DistributionService {
    cluster: ClusterId,
    front: Arc<Front>,
    topology: Arc<TopologyCache>,
    pub(crate) jobs: Jobs,
}

impl DistributionService {
    /// Creates the service. `defaults` supplies the move options that a request omits.
    pub(crate) fn new(cluster: ClusterId, front: Arc<Front>, nodes: Arc<Nodes>, defaults: JobOptions) -> Self {
        let topology = Arc::clone(&nodes.view().topology);
        let jobs = Jobs::new(Arc::clone(&front), nodes, defaults);
        Self { cluster, front, topology, jobs }
    }

    fn routes(&self) -> &Arc<RouteCache> {
        self.front.coordinator().routes()
    }

    /// The cached route map. Never returns the placeholder map that the node uses before it knows the catalog.
    async fn map(&self, deadline: Instant) -> Result<Arc<RouteMap>, Error> {
        let cache = self.routes();
        if cache.is_known() || cache.newer_than(CatalogVersion(0), deadline.min(Instant::now() + ROUTES_TIMEOUT)).await
        {
            return Ok(cache.current());
        }
        let message = "this node does not know the routes yet; nothing happened, retry or use another node";
        Err(Error::definite(Reason::Unavailable, message).retry_after_ms(100))
    }

    pub(crate) async fn list(
        &self,
        caller: &Caller,
        request: v1::ListRoutesRequest,
    ) -> Result<v1::ListRoutesResponse, Error> {
        let deadline = deadline(request.timeout_ms);
        let permissions = caller.refreshed_permissions().await?;
        let map = self.map(deadline).await?;
        if request.version != 0 && map.version().0 != request.version {
            return Err(version_mismatch(CatalogVersion(request.version), &map));
        }
        let limit = match request.limit {
            0 => PAGE,
            limit => usize::try_from(limit).unwrap_or(PAGE).min(PAGE),
        };
        let rest = Interval::new(request.start, drover_types::End::Unbounded)
            .map_err(|error| Error::definite(Reason::InvalidArgument, error.to_string()))?;
        // A page starts at a route boundary.
        let mask = Mask::new(Arc::clone(&permissions), Arc::clone(&map));
        let visible = candidates(&map, &rest, &permissions).flat_map(|route| permissions.visible_parts(route));
        let mut found = visible.filter(|route| mask.key(route.interval.start()) >= *rest.start());
        let page: Vec<Route> = found.by_ref().take(limit).collect();
        let next = found.next().map(|route| mask.key(route.interval.start()));
        let facts = match request.with_sizes && permissions.sees_all_routes() {
            true => facts(&self.front, &page, deadline).await,
            false => Vec::new(),
        };
        // Encode after fetching the facts, which refreshes the leader hints.
        let mut routes: Vec<v1::Route> = page.iter().map(|route| route_message(&self.front, route)).collect();
        for (route, facts) in routes.iter_mut().zip(facts) {
            route.row_bytes = facts.as_ref().map(|facts| facts.row_bytes.max(facts.approximate_bytes));
            route.approximate_bytes = facts.as_ref().map(|facts| facts.approximate_bytes);
            route.acquired_version =
                facts.and_then(|facts| facts.owned.iter().map(|owned| owned.acquired_version.0).max());
        }
        let keyspaces = if rest.start().is_empty() { locations(&map, &permissions) } else { Vec::new() };
        Ok(v1::ListRoutesResponse { version: map.version().0, routes: mask.apply(routes), next, keyspaces })
    }

    async fn ownership(
        &self,
        caller: &Caller,
        request: v1::GetRouteOwnershipRequest,
    ) -> Result<v1::GetRouteOwnershipResponse, Error> {
        let deadline = deadline(request.timeout_ms);
        let mut key = mapping(&self.front, request.keyspace_id, deadline).await?.route_key(&request.key);
        let map = self.map(deadline).await?;
        reveal(caller, &map, &mut key).await?;
        let route = map.route_of(&key);
        let facts = describe(&self.front, route.group, vec![Interval::point(key)], deadline).await?;
        let ownership = facts.into_iter().flat_map(|facts| facts.owned).next().map(|owned| encode_ownership(&owned));
        Ok(v1::GetRouteOwnershipResponse {
            version: map.version().0,
            route: Some(route_message(&self.front, route)),
            ownership,
        })
    }

    async fn intersecting(
        &self,
        caller: &Caller,
        request: v1::GetIntersectingRoutesRequest,
    ) -> Result<v1::GetIntersectingRoutesResponse, Error> {
        let interval = decode_key_range(Some(v1::KeyRange { start: request.start, end: request.end }))?;
        let version = CatalogVersion(request.version);
        let deadline = deadline(request.timeout_ms);
        if let Some(before) = version.0.checked_sub(1) {
            self.routes().newer_than(CatalogVersion(before), deadline).await;
        }
        let map = self.map(deadline).await?;
        if map.version() != version {
            return Err(version_mismatch(version, &map));
        }
        let interval = mapping_in(&map, request.keyspace_id)?.route_interval(&interval);
        let permissions = caller.refreshed_permissions().await?;
        let mask = Mask::new(Arc::clone(&permissions), Arc::clone(&map));
        let visible = candidates(&map, &interval, &permissions).flat_map(|route| permissions.visible_parts(route));
        let mut routes: Vec<_> = visible.map(|part| mask.apply(route_message(&self.front, &part))).collect();
        // A part outside the interval would show that no boundary lies between the two.
        routes.retain(|part| {
            interval.end().is_above(&part.start) && part.end.as_ref().is_none_or(|end| end > interval.start())
        });
        Ok(v1::GetIntersectingRoutesResponse { routes })
    }

    async fn split(&self, caller: &Caller, request: v1::SplitRangeRequest) -> Result<v1::SplitRangeResponse, Error> {
        let deadline = deadline(request.timeout_ms);
        let id = request_id(&request.request_id)?;
        let mut key = mapping(&self.front, request.keyspace_id, deadline).await?.route_key(&request.key);
        reveal(caller, &self.routes().current(), &mut key).await?;
        let command =
            op::catalog::split_range(CatalogVersion(request.expected_version), RouteId(request.route_id), key);
        let split = self.front.run_catalog(id, actor(request.actor), command, deadline).await?;
        Ok(v1::SplitRangeResponse {
            version: split.version.0,
            left: Some(route_message(&self.front, &split.left)),
            right: Some(route_message(&self.front, &split.right)),
        })
    }
}

/// The routes whose masked bounds may overlap `keys`.
fn candidates<'a>(
    map: &'a RouteMap,
    keys: &Interval,
    permissions: &Permissions,
) -> impl Iterator<Item = &'a Route> + use<'a> {
    map.intersecting(&if permissions.sees_all_keys() { keys.clone() } else { Interval::all() })
}
