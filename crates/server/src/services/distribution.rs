//! `drover.v1.Distribution`: lists, watches, splits and moves routes.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::job::{JobEvent, JobOptions};
use drover_catalog::{CatalogCommandKind, CatalogReply, RequestId, Route, RouteMap};
use drover_coordinator::{Repeat, RouteCache};
use drover_front::{Caller, Permissions};
use drover_keys::{CatalogVersion, ClusterId, GroupId, Interval, RouteId};
use drover_kv::{Error, Reason};
use drover_wire::proto::v1::distribution_server::Distribution;
use drover_wire::proto::v1::{self, route_event::Event};
use drover_wire::{
    GroupOp, GroupReply, OwnershipFacts, RangeFacts, decode_key_range, encode_route, encode_route_delta,
    error_to_status,
};
use futures::Stream;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status};

use super::Sessions;
use super::jobs::Jobs;
use super::keyspaces::routes::{locations, mapping, mapping_in};
use super::{Front, Nodes};

/// Maximum routes per response or snapshot part.
const PAGE: usize = 1_000;
/// Maximum deltas read from the cache at a time.
const DELTAS: usize = 256;
/// Timeout for a group to describe its ranges. A listing may incur it on every page.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a newly started node waits for routes before it sends the client to another node.
const ROUTES_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for calls that specify none.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// `drover.v1.Distribution`.
pub struct DistributionService {
    sessions: Sessions,
    cluster: ClusterId,
    front: Arc<Front>,
    jobs: Jobs,
}

type Events = Pin<Box<dyn Stream<Item = Result<v1::RouteEvent, Status>> + Send>>;

impl DistributionService {
    /// Creates the service. `defaults` supplies the move options that a request omits.
    pub(crate) fn with(
        sessions: Sessions,
        cluster: ClusterId,
        front: Arc<Front>,
        nodes: Arc<Nodes>,
        defaults: JobOptions,
    ) -> Self {
        let jobs = Jobs::new(Arc::clone(&front), nodes, defaults);
        Self { sessions, cluster, front, jobs }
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
        Err(Error::definite(Reason::Unavailable, message))
    }

    fn route_message(&self, route: &Route) -> v1::Route {
        route_message(&self.front, route)
    }

    async fn list(&self, caller: Caller, request: v1::ListRoutesRequest) -> Result<v1::ListRoutesResponse, Error> {
        let deadline = deadline(request.timeout_ms);
        let permissions = caller.listing_permissions().await?;
        let map = self.map(deadline).await?;
        if request.version != 0 && map.version().0 != request.version {
            return Err(version_mismatch(CatalogVersion(request.version), &map));
        }
        let limit = match request.limit {
            0 => PAGE,
            limit => usize::try_from(limit).unwrap_or(PAGE).min(PAGE),
        };
        let rest = Interval::new(request.start, drover_keys::End::Unbounded)
            .map_err(|error| Error::definite(Reason::InvalidArgument, error.to_string()))?;
        // A page starts at a route boundary.
        let visible = map.intersecting(&rest).flat_map(|route| permissions.visible_parts(route));
        let mut found = visible.filter(|route| route.interval.start() >= rest.start());
        let page: Vec<Route> = found.by_ref().take(limit).collect();
        let next = found.next().map(|route| route.interval.start().clone());
        let facts = match request.with_sizes && permissions.sees_all_keys() {
            true => facts(&self.front, &page, deadline).await,
            false => Vec::new(),
        };
        // Encode after fetching the facts, which refreshes the leader hints.
        let mut routes: Vec<v1::Route> = page.iter().map(|route| self.route_message(route)).collect();
        for (route, facts) in routes.iter_mut().zip(facts) {
            route.approximate_bytes = facts.as_ref().map(|facts| facts.approximate_bytes);
            route.acquired_version =
                facts.and_then(|facts| facts.owned.iter().map(|owned| owned.acquired_version.0).max());
        }
        let keyspaces = if rest.start().is_empty() { locations(&map, &permissions) } else { Vec::new() };
        Ok(v1::ListRoutesResponse { version: map.version().0, routes, next, keyspaces })
    }

    async fn ownership(&self, request: v1::GetRouteOwnershipRequest) -> Result<v1::GetRouteOwnershipResponse, Error> {
        let deadline = deadline(request.timeout_ms);
        let key = mapping(&self.front, request.keyspace_id, deadline).await?.route_key(&request.key);
        let map = self.map(deadline).await?;
        let route = map.route_of(&key);
        let facts = describe(&self.front, route.group, vec![Interval::point(key)], deadline).await?;
        let ownership = facts.into_iter().flat_map(|facts| facts.owned).next().map(|owned| ownership(&owned));
        Ok(v1::GetRouteOwnershipResponse {
            version: map.version().0,
            route: Some(self.route_message(route)),
            ownership,
        })
    }

    async fn intersecting(
        &self,
        caller: Caller,
        request: v1::GetIntersectingRoutesRequest,
    ) -> Result<v1::GetIntersectingRoutesResponse, Error> {
        let interval = decode_key_range(Some(v1::KeyRange { start: request.start, end: request.end }))?;
        let (version, deadline) = (CatalogVersion(request.version), deadline(request.timeout_ms));
        if let Some(before) = version.0.checked_sub(1) {
            self.routes().newer_than(CatalogVersion(before), deadline).await;
        }
        let map = self.map(deadline).await?;
        if map.version() != version {
            return Err(version_mismatch(version, &map));
        }
        let interval = mapping_in(&map, request.keyspace_id)?.route_interval(&interval);
        let permissions = caller.listing_permissions().await?;
        let visible = map.intersecting(&interval).flat_map(|route| permissions.visible_parts(route));
        // A part outside the interval would show that no boundary lies between the two.
        let visible = visible.filter(|part| part.interval.overlaps(&interval));
        let routes = visible.map(|part| self.route_message(&part)).collect();
        Ok(v1::GetIntersectingRoutesResponse { routes })
    }

    async fn split(&self, request: v1::SplitRangeRequest) -> Result<v1::SplitRangeResponse, Error> {
        let deadline = deadline(request.timeout_ms);
        let id = request_id(&request.request_id)?;
        let kind = CatalogCommandKind::SplitRange {
            expected_version: CatalogVersion(request.expected_version),
            route: RouteId(request.route_id),
            key: mapping(&self.front, request.keyspace_id, deadline).await?.route_key(&request.key),
        };
        match self.front.change_catalog(id, actor(request.actor), kind, deadline).await? {
            CatalogReply::Split(split) => Ok(v1::SplitRangeResponse {
                version: split.version.0,
                left: Some(self.route_message(&split.left)),
                right: Some(self.route_message(&split.right)),
            }),
            other => Err(unexpected_reply(&other)),
        }
    }
}

/// Fetches facts about the routes from their groups' leaders, concurrently. A group that does not respond within a
/// second yields `None`, because operators need the listing most when a group is down.
pub(super) async fn facts(front: &Front, routes: &[Route], deadline: Instant) -> Vec<Option<RangeFacts>> {
    let until = deadline.min(Instant::now() + DESCRIBE_TIMEOUT);
    let mut by_group: BTreeMap<GroupId, Vec<usize>> = BTreeMap::new();
    for (index, route) in routes.iter().enumerate() {
        by_group.entry(route.group).or_default().push(index);
    }
    let requested = by_group.into_iter().map(|(group, indexes)| async move {
        let intervals = indexes.iter().map(|index| routes[*index].interval.clone()).collect();
        let facts = describe(front, group, intervals, until).await;
        let facts = facts.inspect_err(|error| tracing::debug!(%group, %error, "a group failed to describe its ranges"));
        (indexes, facts.unwrap_or_default())
    });
    let mut found = vec![None; routes.len()];
    for (indexes, facts) in futures::future::join_all(requested).await {
        for (index, facts) in indexes.into_iter().zip(facts) {
            found[index] = Some(facts);
        }
    }
    found
}

/// Requests facts about `intervals` from a group's leader. The results are in input order.
pub(super) async fn describe(
    front: &Front,
    group: GroupId,
    intervals: Vec<Interval>,
    deadline: Instant,
) -> Result<Vec<RangeFacts>, Error> {
    let count = intervals.len();
    let dispatcher = front.coordinator().dispatcher();
    match dispatcher.call(group, GroupOp::Describe { intervals }, Repeat::Read, deadline).await? {
        GroupReply::Described(facts) if facts.len() == count => Ok(facts),
        other => Err(Error::definite(Reason::Internal, format!("unexpected response from the group: {other:?}"))),
    }
}

/// Parses a request id.
pub(super) fn request_id(bytes: &Bytes) -> Result<RequestId, Error> {
    let id: [u8; 16] = bytes.as_ref().try_into().map_err(|_| {
        let message = format!("request_id has {} bytes; send 16, the same in every attempt", bytes.len());
        Error::definite(Reason::InvalidArgument, message)
    })?;
    Ok(RequestId(id))
}

/// Refuses a caller that expects another cluster. A node that followed another cluster's catalog would delete replicas
/// that it must keep.
pub(super) fn check_cluster(cluster: ClusterId, requested: &str) -> Result<(), Error> {
    if requested.is_empty() || requested == cluster.to_string() {
        return Ok(());
    }
    let message = format!("this is cluster {cluster}, not {requested}; nothing was changed");
    Err(Error::definite(Reason::WrongCluster, message))
}

/// An interceptor that refuses any request whose metadata names another cluster, before its body is read.
pub fn require_cluster(
    cluster: ClusterId,
) -> impl Fn(tonic::Request<()>) -> Result<tonic::Request<()>, Status> + Clone {
    move |request| check_cluster_header(cluster, request.metadata()).map(|()| request)
}

/// Refuses a request whose metadata names another cluster.
pub(crate) fn check_cluster_header(cluster: ClusterId, metadata: &tonic::metadata::MetadataMap) -> Result<(), Status> {
    let Some(expected) = metadata.get(drover_wire::CLUSTER_HEADER) else { return Ok(()) };
    check_cluster(cluster, &String::from_utf8_lossy(expected.as_encoded_bytes()))
        .map_err(|error| error_to_status(&error))
}

/// The caller's name for the audit log.
pub(super) fn actor(named: String) -> String {
    if named.is_empty() { "unnamed".to_owned() } else { named }
}

pub(super) fn unexpected_reply(reply: &CatalogReply) -> Error {
    tracing::error!(?reply, "unexpected reply from the catalog");
    Error::unknown(Reason::Internal, "unexpected reply from the catalog; the request may have been applied")
}

pub(super) fn deadline(timeout_ms: u32) -> Instant {
    let timeout = if timeout_ms == 0 { DEFAULT_TIMEOUT } else { Duration::from_millis(u64::from(timeout_ms)) };
    Instant::now() + timeout
}

pub(super) fn version_mismatch(wanted: CatalogVersion, map: &RouteMap) -> Error {
    let known = map.version();
    let message = format!(
        "this node knows version {known} of the catalog, not {wanted}; nothing was changed, read the routes again"
    );
    Error::definite(Reason::VersionMismatch, message)
}

fn ownership(owned: &OwnershipFacts) -> v1::Ownership {
    v1::Ownership {
        start: owned.interval.start().clone(),
        end: owned.interval.end().as_key().cloned(),
        shard_id: owned.shard.0,
        acquired_version: owned.acquired_version.0,
        floor_ts: owned.floor_ts.raw(),
        history_start: owned.history_start.raw(),
        safe_point: owned.safe_point.raw(),
    }
}

/// Encodes a route with its group's leader hint.
pub(super) fn route_message(front: &Front, route: &Route) -> v1::Route {
    encode_route(route, front.coordinator().dispatcher().believed_leader(route.group))
}

/// Encodes what the caller may see of a map as snapshot parts, of which there is at least one.
fn snapshot(front: &Front, map: &RouteMap, permissions: &Permissions) -> Vec<v1::RouteEvent> {
    let visible = map.routes().flat_map(|route| permissions.visible_parts(route));
    let routes: Vec<v1::Route> = visible.map(|route| route_message(front, &route)).collect();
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

/// The next events for a watcher at version `known`, and its version after them. Deltas do not apply to a map that
/// `is_clipped` to the watcher's grants.
fn next_events(
    front: &Front,
    known: CatalogVersion,
    permissions: &Permissions,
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

#[tonic::async_trait]
impl Distribution for DistributionService {
    type WatchRoutesStream = Events;
    type WatchSplitJobStream = BoxStream<'static, Result<v1::SplitJobStatus, Status>>;

    async fn list_routes(
        &self,
        request: Request<v1::ListRoutesRequest>,
    ) -> Result<Response<v1::ListRoutesResponse>, Status> {
        self.list(self.sessions.caller(&request)?, request.into_inner())
            .await
            .map(Response::new)
            .map_err(|error| error_to_status(&error))
    }

    async fn watch_routes(&self, request: Request<v1::WatchRoutesRequest>) -> Result<Response<Events>, Status> {
        let front = Arc::clone(&self.front);
        let drained = self.front.drained();
        let (caller, request) = (self.sessions.caller(&request)?, request.into_inner());
        let permissions = caller.listing_permissions().await.map_err(|error| error_to_status(&error))?;
        check_cluster(self.cluster, &request.cluster_id).map_err(|error| error_to_status(&error))?;
        let known = CatalogVersion(request.known_version);
        let start = (known, std::collections::VecDeque::new(), !permissions.sees_all_keys());
        let events = futures::stream::unfold(start, move |(mut known, mut queue, mut is_clipped)| {
            let (front, drained, caller) = (Arc::clone(&front), drained.clone(), caller.clone());
            async move {
                let cache = front.coordinator().routes();
                let mut versions = cache.versions();
                // Wait for the catalog, so that the watcher never receives the placeholder map.
                if !cache.is_known() {
                    tokio::select! {
                        () = drained.cancelled() => return None,
                        changed = versions.wait_for(|version| *version >= CatalogVersion::FIRST) => {
                            if changed.is_err() {
                                return None;
                            }
                        }
                    }
                }
                while queue.is_empty() {
                    let permissions = match caller.permissions() {
                        Ok(permissions) => permissions,
                        Err(error) => return Some((Err(error_to_status(&error)), (known, queue, is_clipped))),
                    };
                    is_clipped |= !permissions.sees_all_keys();
                    let (events, then) = next_events(&front, known, &permissions, is_clipped);
                    known = then;
                    queue.extend(events);
                    if !queue.is_empty() {
                        break;
                    }
                    tokio::select! {
                        () = drained.cancelled() => return None,
                        changed = versions.wait_for(|version| *version > known) => if changed.is_err() { return None },
                    }
                }
                let event = queue.pop_front()?;
                Some((Ok(event), (known, queue, is_clipped)))
            }
        });
        Ok(Response::new(Box::pin(events)))
    }

    async fn get_route_ownership(
        &self,
        request: Request<v1::GetRouteOwnershipRequest>,
    ) -> Result<Response<v1::GetRouteOwnershipResponse>, Status> {
        self.ownership(request.into_inner()).await.map(Response::new).map_err(|error| error_to_status(&error))
    }

    async fn get_intersecting_routes(
        &self,
        request: Request<v1::GetIntersectingRoutesRequest>,
    ) -> Result<Response<v1::GetIntersectingRoutesResponse>, Status> {
        self.intersecting(self.sessions.caller(&request)?, request.into_inner())
            .await
            .map(Response::new)
            .map_err(|error| error_to_status(&error))
    }

    async fn split_range(
        &self,
        request: Request<v1::SplitRangeRequest>,
    ) -> Result<Response<v1::SplitRangeResponse>, Status> {
        self.split(request.into_inner()).await.map(Response::new).map_err(|error| error_to_status(&error))
    }

    async fn start_split_migration(
        &self,
        request: Request<v1::StartSplitMigrationRequest>,
    ) -> Result<Response<v1::StartSplitMigrationResponse>, Status> {
        self.jobs.start(request.into_inner()).await.map(Response::new).map_err(|error| error_to_status(&error))
    }

    async fn get_split_job(
        &self,
        request: Request<v1::GetSplitJobRequest>,
    ) -> Result<Response<v1::SplitJobStatus>, Status> {
        self.jobs.get(request.into_inner()).await.map(Response::new).map_err(|error| error_to_status(&error))
    }

    async fn list_split_jobs(
        &self,
        request: Request<v1::ListSplitJobsRequest>,
    ) -> Result<Response<v1::ListSplitJobsResponse>, Status> {
        self.jobs.list(request.into_inner()).await.map(Response::new).map_err(|error| error_to_status(&error))
    }

    async fn abandon_split_job(
        &self,
        request: Request<v1::ChangeSplitJobRequest>,
    ) -> Result<Response<v1::ChangeSplitJobResponse>, Status> {
        self.jobs
            .change(request.into_inner(), JobEvent::Abandon)
            .await
            .map(Response::new)
            .map_err(|error| error_to_status(&error))
    }

    async fn retry_split_job(
        &self,
        request: Request<v1::ChangeSplitJobRequest>,
    ) -> Result<Response<v1::ChangeSplitJobResponse>, Status> {
        self.jobs
            .change(request.into_inner(), JobEvent::Retry)
            .await
            .map(Response::new)
            .map_err(|error| error_to_status(&error))
    }

    async fn pause_split_job(
        &self,
        request: Request<v1::ChangeSplitJobRequest>,
    ) -> Result<Response<v1::ChangeSplitJobResponse>, Status> {
        self.jobs
            .change(request.into_inner(), JobEvent::Pause)
            .await
            .map(Response::new)
            .map_err(|error| error_to_status(&error))
    }

    async fn resume_split_job(
        &self,
        request: Request<v1::ChangeSplitJobRequest>,
    ) -> Result<Response<v1::ChangeSplitJobResponse>, Status> {
        self.jobs
            .change(request.into_inner(), JobEvent::Resume)
            .await
            .map(Response::new)
            .map_err(|error| error_to_status(&error))
    }

    async fn adjust_split_job(
        &self,
        request: Request<v1::AdjustSplitJobRequest>,
    ) -> Result<Response<v1::ChangeSplitJobResponse>, Status> {
        self.jobs.adjust(request.into_inner()).await.map(Response::new).map_err(|error| error_to_status(&error))
    }

    async fn watch_split_job(
        &self,
        request: Request<v1::WatchSplitJobRequest>,
    ) -> Result<Response<Self::WatchSplitJobStream>, Status> {
        let watched = self.jobs.watch(request.into_inner()).await;
        watched.map(Response::new).map_err(|error| error_to_status(&error))
    }
}
