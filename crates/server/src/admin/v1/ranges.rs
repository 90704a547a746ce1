//! Routes, and the load on them.

use std::cmp::Reverse;

use axum::Json;
use drover_report::health::leader_of;
use drover_report::json::{Key, present};
use drover_types::{Error, Reason, RouteId};
use drover_wire::encode_route;
use drover_wire::proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::fields::{InQuery, limit};
use super::kv::fields::QueryKey;
use crate::admin::call::Call;
use crate::admin::error::Reply;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct RoutesQuery {
    /// `next` of the previous page.
    #[param(value_type = Option<Key>)]
    start: Option<QueryKey>,
    /// `version` of the previous page. The request fails with 409 if the routes have changed since.
    #[param(format = "uint64", maximum = 18446744073709551615u64)]
    version: Option<u64>,
    #[param(minimum = 1, maximum = 1000, default = 1000)]
    limit: Option<u32>,
}

#[derive(Serialize, ToSchema)]
pub struct Routes {
    version: u64,
    routes: Vec<Route>,
    /// Null on the last page.
    next: Option<Key>,
}

/// The keys from `start` up to `end`, which is excluded. A null `end` is unbounded.
#[derive(Serialize, ToSchema)]
struct Route {
    route_id: u64,
    start: Key,
    end: Option<Key>,
    group_id: u64,
    /// The job that holds the route's writes at the moment.
    fenced_by_job: Option<u64>,
}

impl From<v1::Route> for Route {
    fn from(route: v1::Route) -> Self {
        let v1::Route { route_id, start, end, group_id, job_id, .. } = route;
        Self { route_id, start: Key(start), end: end.map(Key), group_id, fenced_by_job: present(job_id) }
    }
}

/// List routes in key order
#[utoipa::path(get, path = "/v1/routes", params(RoutesQuery), responses((status = OK, body = Routes)))]
pub async fn list_routes(call: Call, query: InQuery<RoutesQuery>) -> Reply<Routes> {
    let query = query?.0;
    let request = v1::ListRoutesRequest {
        start: query.start.unwrap_or_default().0,
        limit: limit(query.limit.unwrap_or(1_000), 1_000)?,
        version: query.version.unwrap_or(0),
        ..Default::default()
    };
    let page = call.services.distribution.list(call.session.caller(), request).await?;
    let routes = page.routes.into_iter().map(Route::from).collect();
    Ok(Json(Routes { version: page.version, routes, next: page.next.map(Key) }))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct HotQuery {
    #[param(minimum = 1, maximum = 10000, default = 20)]
    limit: Option<u32>,
}

/// Load is counted per second: one for each request, plus one for each 4 KiB. A null figure is unknown.
#[derive(Serialize, ToSchema)]
pub struct HotRanges {
    ranges: Vec<HotRange>,
    groups: Vec<GroupLoad>,
    total_routes: usize,
    /// The number of routes whose load no leader has reported.
    unknown_routes: usize,
}

#[derive(Serialize, ToSchema)]
struct HotRange {
    route: Route,
    /// The load of the last few seconds.
    recent_load: Option<u64>,
    /// The average load, on which the planner acts.
    load: Option<u64>,
    /// False while the average is an early estimate.
    complete: bool,
    bytes: Option<u64>,
    /// A key that takes over half of the load.
    hot_key: Option<Key>,
    /// A key that has divided the load steadily.
    split_key: Option<Key>,
}

#[derive(Serialize, ToSchema)]
struct GroupLoad {
    group_id: u64,
    load: Option<u64>,
    bytes: Option<u64>,
}

/// List the measured routes, busiest first
#[utoipa::path(get, path = "/v1/hot-ranges", params(HotQuery), responses((status = OK, body = HotRanges)))]
pub async fn list_hot_ranges(call: Call, query: InQuery<HotQuery>) -> Reply<HotRanges> {
    let limit = limit(query?.limit.unwrap_or(20), 10_000)?;
    let view = call.services.nodes.view();
    let routes = view.front.coordinator().routes();
    if !routes.is_known() {
        return Err(Error::definite(Reason::Unavailable, "this node does not know the routes yet; try again").into());
    }
    let status = call.services.cluster.status(v1::GetStatusRequest { statistics: true }).await;
    let map = routes.current();
    let mut ranges = Vec::new();
    let mut groups = Vec::new();
    let mask = call.mask()?;
    for (group, descriptor) in &view.topology.current().groups {
        let members = status.nodes.iter().filter(|node| descriptor.replicas.keys().any(|id| id.0 == node.node_id));
        let leader = leader_of(members, group.0);
        let measured = leader.and_then(|(_, replica)| replica.statistics.clone()).unwrap_or_default();
        groups.push(GroupLoad { group_id: group.0, load: measured.load, bytes: measured.bytes });
        ranges.extend(measured.routes.into_iter().filter_map(|one| {
            let route = encode_route(map.route(RouteId(one.route_id))?, None);
            let is_unchanged = (route.group_id, &route.start, &route.end) == (group.0, &one.start, &one.end);
            is_unchanged.then(|| hot_range(mask.apply(route).into(), mask.apply(one), measured.complete))
        }));
    }
    let total_routes = map.routes().count();
    let unknown_routes = total_routes.saturating_sub(ranges.iter().filter(|range| range.load.is_some()).count());
    ranges.sort_by_key(|range| Reverse((range.recent_load, range.load, range.bytes)));
    ranges.truncate(limit as usize);
    Ok(Json(HotRanges { ranges, groups, total_routes, unknown_routes }))
}

fn hot_range(route: Route, measured: v1::RouteStatistics, complete: bool) -> HotRange {
    let v1::RouteStatistics { recent_load, load, bytes, hot_key, load_split, .. } = measured;
    let hot_key = hot_key.map(|hot| Key(hot.key));
    let split_key = load_split.map(|split| Key(split.key));
    HotRange { route, recent_load, load, complete, bytes, hot_key, split_key }
}
