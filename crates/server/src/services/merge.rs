//! `drover.v1.Merge`. A merge has no record of its own: each call derives the next step from the routes and the jobs.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use drover_catalog::job::{JobOptions, SplitJob};
use drover_catalog::{
    CatalogCommand, CatalogCommandKind, CatalogRefusal, CatalogRow, RequestId, Route, RouteMap, StartJob,
};
use drover_coordinator::JoinOutcome;
use drover_front::{Caller, Front, op};
use drover_report::hidden::StandIn;
use drover_types::{CatalogVersion, Error, GroupId, Reason, RouteId};
use drover_wire::proto::v1;
use drover_wire::proto::v1::advance_merge_response::State;
use drover_wire::proto::v1::merge_server::Merge;
use drover_wire::{catalog_refusal_to_error, encode_job};
use rand::RngExt;
use tonic::Request;

use super::call::{self, Reply, respond};
use super::cluster::membership;
use super::command::{actor, deadline};
use super::jobs::request::adjustment;
use super::jobs::{Jobs, all_jobs, job_of};
use super::mask::{Mask, masked, reveal};
use super::ranges::route_message;
use crate::status::Nodes;

pub(crate) struct MergeService {
    front: Arc<Front>,
    jobs: Jobs,
}

/// The next step of a merge.
enum Step {
    /// Wait for a job that is moving one of the routes.
    Follow(Box<SplitJob>),
    /// Send a command that starts the first of these moves.
    Start(Box<CatalogCommandKind>, Vec<v1::MergeMove>),
    /// Join the intervals and merge the routes.
    Join,
}

impl MergeService {
    /// Creates the service. `defaults` supplies the move options that a request omits.
    pub(crate) fn new(front: Arc<Front>, nodes: Arc<Nodes>, defaults: JobOptions) -> Self {
        Self { jobs: Jobs::new(Arc::clone(&front), nodes, defaults), front }
    }

    async fn plan(
        &self,
        caller: &Caller,
        request: &v1::PlanMergeRequest,
        deadline: Instant,
    ) -> Result<v1::MergePlan, Error> {
        let options = options(self.jobs.defaults, &request.options)?;
        let map = self.current_map(deadline).await?;
        let pair = map.adjacent(RouteId(request.left_route_id), RouteId(request.right_route_id)).map_err(refused)?;
        let (job_id, moves) = match self.next_step(&map, pair, options, deadline).await? {
            Step::Follow(job) => (job.id.0, Vec::new()),
            Step::Start(_, moves) => (0, moves),
            Step::Join => (0, Vec::new()),
        };
        let boundary = match Mask::new(caller.current_permissions()?, Arc::clone(&map)).shows(pair[1].interval.start())
        {
            true => pair[1].interval.start().clone(),
            // The merge removes the right route, so this also names the left one.
            false => StandIn { place: pair[0].id.0, route: pair[1].id.0, is_start: true }.after(&[]).into(),
        };
        Ok(v1::MergePlan { boundary, moves, job_id })
    }

    async fn advance(
        &self,
        caller: &Caller,
        request: &v1::AdvanceMergeRequest,
        deadline: Instant,
    ) -> Result<v1::AdvanceMergeResponse, Error> {
        let key = boundary(request)?;
        let options = options(self.jobs.defaults, &request.options)?;
        let response =
            |version: CatalogVersion, state| v1::AdvanceMergeResponse { version: version.0, state: Some(state) };
        let map = self.current_map(deadline).await?;
        let key = match StandIn::parse(key) {
            None => reveal(caller, &map, &mut key.clone()).await.map(|()| key)?,
            Some(StandIn { place: left, route: right, .. }) => match [left, right].map(|id| map.route(RouteId(id))) {
                [_, Some(right)] => right.interval.start(),
                [Some(left), None] => {
                    return Ok(response(map.version(), State::Merged(route_message(&self.front, left))));
                }
                [None, None] => return Err(refused(CatalogRefusal::UnknownRoute { route: RouteId(left) })),
            },
        };
        let version = map.version();
        let right = map.route_of(key);
        let Some(left) = map.route_before(key).filter(|left| left.id != right.id) else {
            return Ok(response(version, State::Merged(route_message(&self.front, right))));
        };
        let actor = actor(request.actor.clone());
        match self.next_step(&map, [left, right], options, deadline).await? {
            Step::Follow(job) => Ok(response(version, State::Moving(encode_job(&job)))),
            Step::Start(kind, _) => {
                let job = self.front.run_catalog(new_id(), actor, op::catalog::job(*kind), deadline).await?;
                Ok(response(version, State::Moving(encode_job(&job))))
            }
            Step::Join => {
                let merge = op::catalog::merge_routes(version, left.id, right.id);
                let coordinator = self.front.coordinator();
                // A request that the catalog refuses must not change the group.
                coordinator.dry_run(new_id(), actor.clone(), merge.clone(), deadline).await?;
                if let JoinOutcome::Waiting(why) = coordinator.join_routes(left, right, deadline).await? {
                    return Ok(response(version, State::Waiting(why)));
                }
                let (version, route) = self.front.run_catalog(new_id(), actor, merge, deadline).await?;
                Ok(response(version, State::Merged(route_message(&self.front, &route))))
            }
        }
    }

    /// Returns a map that includes every earlier change. A stale one could lack a boundary that exists.
    async fn current_map(&self, deadline: Instant) -> Result<Arc<RouteMap>, Error> {
        let coordinator = self.front.coordinator();
        let version = coordinator.read_routes_version(deadline).await?;
        if !coordinator.routes().newer_than(CatalogVersion(version.0.saturating_sub(1)), deadline).await {
            let message = "this node has not received the current routes; nothing was changed, use another node";
            return Err(Error::definite(Reason::Unavailable, message));
        }
        Ok(coordinator.routes().current())
    }

    /// Chooses the next step, and checks that its moves would be accepted.
    async fn next_step(
        &self,
        map: &RouteMap,
        [left, right]: [&Route; 2],
        options: JobOptions,
        deadline: Instant,
    ) -> Result<Step, Error> {
        let rows = self.front.coordinator().catalog_rows(all_jobs(), u32::MAX, deadline).await?;
        if let Some(job) = job_to_follow(map, [left, right], &rows).map_err(refused)? {
            return Ok(Step::Follow(Box::new(job.clone())));
        }
        if left.shares_shard_with(right) {
            return Ok(Step::Join);
        }
        let left_size = self.jobs.size(left.group, &left.interval, deadline).await?;
        let right_size = self.jobs.size(right.group, &right.interval, deadline).await?;
        let voters = self.voters(deadline).await?;
        // The smaller route moves, unless that would leave it with fewer replicas.
        let moves_left = (voters.get(&left.group), left_size.files) < (voters.get(&right.group), right_size.files);
        let (route, neighbour, size) = if moves_left { (left, right, left_size) } else { (right, left, right_size) };
        let hop = |source: GroupId, target: GroupId| v1::MergeMove {
            route_id: route.id.0,
            source_group: source.0,
            target_group: target.0,
            approximate_bytes: size.files,
            row_bytes: Some(size.rows),
        };
        if route.group == neighbour.group {
            let start = self.detour(map, route, &voters, options, deadline).await?;
            let moves = vec![hop(route.group, start.target), hop(start.target, route.group)];
            return Ok(Step::Start(Box::new(CatalogCommandKind::StartJob(start)), moves));
        }
        let kind = CatalogCommandKind::StartMerge {
            expected_version: map.version(),
            route: route.id,
            neighbour: neighbour.id,
            options,
        };
        self.check_start(kind.clone(), deadline).await?;
        Ok(Step::Start(Box::new(kind), vec![hop(route.group, neighbour.group)]))
    }

    /// The number of voters of each group.
    async fn voters(&self, deadline: Instant) -> Result<BTreeMap<GroupId, usize>, Error> {
        let groups = membership::groups(self.front.coordinator(), deadline).await?;
        Ok(groups.iter().map(|group| (group.id, group.active().len())).collect())
    }

    /// Finds another data group that accepts `route`. Rows change their shard only by moving between groups.
    async fn detour(
        &self,
        map: &RouteMap,
        route: &Route,
        voters: &BTreeMap<GroupId, usize>,
        options: JobOptions,
        deadline: Instant,
    ) -> Result<StartJob, Error> {
        let mut why = "there is none with as many replicas; nothing was changed. Run `drover group create`".to_owned();
        let is_safe = |group: &&GroupId| {
            ![GroupId::DEFAULT, route.group].contains(group) && voters.get(group) >= voters.get(&route.group)
        };
        for &target in voters.keys().filter(is_safe) {
            let interval = route.interval.clone();
            let start = StartJob { expected_version: map.version(), route: route.id, interval, target, options };
            match self.check_start(CatalogCommandKind::StartJob(start.clone()), deadline).await {
                Err(error) if error.reason == Reason::FailedPrecondition => why = error.message,
                checked => return checked.map(|()| start),
            }
        }
        let message = format!(
            "the routes are in different shards of group {}, so route {} must move through another data group, \
             but {why}",
            route.group, route.id
        );
        Err(Error::definite(Reason::FailedPrecondition, message))
    }

    async fn check_start(&self, kind: CatalogCommandKind, deadline: Instant) -> Result<(), Error> {
        self.jobs.check_start(CatalogCommand::new(new_id(), actor(String::new()), kind), deadline).await
    }
}

/// Returns the job that is moving the whole of either route. Any other job that holds one of them refuses the merge.
fn job_to_follow<'a>(
    map: &RouteMap,
    routes: [&Route; 2],
    rows: &'a [CatalogRow],
) -> Result<Option<&'a SplitJob>, CatalogRefusal> {
    let mut found = None;
    for job in rows.iter().filter_map(job_of) {
        let Some(held) = routes.iter().find(|route| job.holds(map, &route.interval)) else { continue };
        if routes.iter().all(|route| route.interval != job.interval) {
            return Err(CatalogRefusal::RouteInMove { route: held.id, job: job.id });
        }
        found = Some(job);
    }
    Ok(found)
}

/// Parses and checks move options.
pub(super) fn options(defaults: JobOptions, named: &HashMap<String, String>) -> Result<JobOptions, Error> {
    let options = defaults.adjusted(&adjustment(named.iter())?);
    options.check().map(|()| options).map_err(|why| refused(CatalogRefusal::BadJobOptions { why }))
}

/// Returns the boundary to remove.
pub(super) fn boundary(request: &v1::AdvanceMergeRequest) -> Result<&Bytes, Error> {
    if request.boundary.is_empty() {
        let message = "the boundary is empty; nothing was changed; send the first key of the right route";
        return Err(Error::definite(Reason::InvalidArgument, message));
    }
    Ok(&request.boundary)
}

fn new_id() -> RequestId {
    RequestId(rand::rng().random())
}

fn refused(refusal: CatalogRefusal) -> Error {
    catalog_refusal_to_error(&refusal)
}

/// Repeats `attempt` for as long as the routes change during it. The attempt's deadline ends the loop.
async fn on_stable_routes<T, F: Future<Output = Result<T, Error>>>(attempt: impl Fn() -> F) -> Result<T, Error> {
    loop {
        match attempt().await {
            Err(error) if error.reason == Reason::VersionMismatch && !error.is_unknown() => {}
            done => return done,
        }
    }
}

#[tonic::async_trait]
impl Merge for MergeService {
    async fn plan_merge(&self, request: Request<v1::PlanMergeRequest>) -> Reply<v1::MergePlan> {
        let caller = call::caller_of(&request)?;
        let request = request.into_inner();
        let deadline = deadline(request.timeout_ms);
        respond(masked(&caller, &self.front, on_stable_routes(|| self.plan(&caller, &request, deadline))).await)
    }

    async fn advance_merge(&self, request: Request<v1::AdvanceMergeRequest>) -> Reply<v1::AdvanceMergeResponse> {
        let caller = call::caller_of(&request)?;
        let request = request.into_inner();
        let deadline = deadline(request.timeout_ms);
        respond(masked(&caller, &self.front, on_stable_routes(|| self.advance(&caller, &request, deadline))).await)
    }
}
