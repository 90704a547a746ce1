//! The move job RPCs of `drover.v1.Distribution`.
//!
//! The catalog validates every request. In a dry run, the leader of the default group evaluates the same command
//! without logging it. This module adds three steps: it expands a split key to the end of its route, checks that the
//! target has a leader, and checks that the target's nodes have space for the copy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::job::{JobAdjustment, JobEvent, JobOptions, JobPhase, JobProgress, JobRefusal, SplitJob};
use drover_catalog::{CatalogCommandKind, CatalogRefusal, CatalogReply, CatalogRow, RequestId, RouteMap, StartJob};
use drover_keys::{CatalogVersion, End, GroupId, Interval, JobId, RouteId};
use drover_kv::{Error, Reason};
use drover_wire::proto::v1::{self, start_split_migration_request::What};
use drover_wire::{
    CatalogPart, WireError, catalog_refusal_to_error, decode_key_range, encode_job, encode_job_progress,
    error_to_status,
};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::BoxStream;
use rand::Rng;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::copy_time::likely_copy_ms;
use super::distribution::{actor, deadline, describe, request_id, unexpected_reply, version_mismatch};
use super::job_list::{JobFilter, decode_token, encode_token};
use super::keyspaces::routes::translate_move;
use super::space::{RangeSize, check_space, set_pending, space_of};
use super::{Front, Nodes};

/// Default and maximum number of jobs per response.
const PAGE: usize = 100;
/// Jobs read from the catalog per batch while filtering.
const READ_BATCH: u32 = 256;
/// Interval between polls of a watched job.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for one poll or best-effort estimate.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the route cache to reach the caller's version.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

type Events = BoxStream<'static, Result<v1::SplitJobStatus, Status>>;

/// Handles client requests about jobs.
#[derive(Clone)]
pub(super) struct Jobs {
    front: Arc<Front>,
    nodes: Arc<Nodes>,
    /// Defaults for the options that a request omits.
    defaults: JobOptions,
}

impl Jobs {
    /// Creates the handler. `nodes` provides each node's free space.
    pub(super) fn new(front: Arc<Front>, nodes: Arc<Nodes>, defaults: JobOptions) -> Self {
        Self { front, nodes, defaults }
    }

    pub(super) async fn start(
        &self,
        mut request: v1::StartSplitMigrationRequest,
    ) -> Result<v1::StartSplitMigrationResponse, Error> {
        let deadline = deadline(request.timeout_ms);
        translate_move(&self.front, &mut request, deadline).await?;
        if request.dry_run {
            let plan = Some(self.plan(&request, deadline).await?);
            return Ok(v1::StartSplitMigrationResponse { job: None, plan });
        }
        let (id, actor) = (request_id(&request.request_id)?, actor(request.actor.clone()));
        let kind = CatalogCommandKind::StartJob(self.start_command(&request, deadline).await?);
        self.check_start(id, actor.clone(), kind.clone(), deadline).await?;
        let job = self.execute(id, actor, kind, deadline).await?;
        Ok(v1::StartSplitMigrationResponse { job: Some(job), plan: None })
    }

    /// Checks a command that starts a job, and the space for its copy. A retry of an applied request passes.
    pub(super) async fn check_start(
        &self,
        id: RequestId,
        actor: String,
        kind: CatalogCommandKind,
        deadline: Instant,
    ) -> Result<(), Error> {
        if let (CatalogReply::Job(job), true) = self.evaluate_start(id, actor, kind, deadline).await? {
            let size = self.size(job.source, &job.interval, deadline).await?;
            check_space(job.target, size, &self.target_space(job.target, None, deadline).await?.0)?;
        }
        Ok(())
    }

    /// Evaluates a start command without logging it. Returns the catalog's reply and whether the command would change
    /// anything. Also probes the target's leader, because the catalog tracks live nodes but not stopped replicas.
    async fn evaluate_start(
        &self,
        id: RequestId,
        actor: String,
        kind: CatalogCommandKind,
        deadline: Instant,
    ) -> Result<(CatalogReply, bool), Error> {
        let evaluated = self.front.coordinator().dry_run_catalog(id, actor, kind, deadline).await?;
        if let (CatalogReply::Job(job), true) = &evaluated {
            let now = Instant::now();
            // Allow half of the time for an election, and keep the rest for responding to the client.
            let timeout = deadline.saturating_duration_since(now) / 2;
            let led = describe(&self.front, job.target, Vec::new(), now + timeout).await;
            led.map_err(|error| leaderless(job.target, error))?;
        }
        Ok(evaluated)
    }

    async fn execute(
        &self,
        id: RequestId,
        actor: String,
        kind: CatalogCommandKind,
        deadline: Instant,
    ) -> Result<v1::SplitJob, Error> {
        match self.front.change_catalog(id, actor, kind, deadline).await? {
            CatalogReply::Job(job) => Ok(encode_job(&job)),
            other => Err(unexpected_reply(&other)),
        }
    }

    /// Plans a move for a dry run.
    async fn plan(&self, request: &v1::StartSplitMigrationRequest, deadline: Instant) -> Result<v1::MovePlan, Error> {
        let mut plan = v1::MovePlan { target_group: request.target_group, ..v1::MovePlan::default() };
        match self.fill(&mut plan, request, deadline).await {
            Ok(()) => {}
            Err(error) if is_refusal(&error) => {
                let (reason, message) = (error.reason.to_string(), error.message);
                plan.refusal = Some(v1::MoveRefusal { reason, message });
            }
            Err(error) => return Err(error),
        }
        Ok(plan)
    }

    /// Fills in as much of the plan as possible, and returns the error that the move would get.
    async fn fill(
        &self,
        plan: &mut v1::MovePlan,
        request: &v1::StartSplitMigrationRequest,
        deadline: Instant,
    ) -> Result<(), Error> {
        let start = self.start_command(request, deadline).await?;
        let (interval, target, options) = (start.interval.clone(), start.target, start.options);
        (plan.start, plan.end) = (interval.start().clone(), interval.end().as_key().cloned());
        let route = self.front.coordinator().routes().current().route(start.route).cloned();
        let kind = CatalogCommandKind::StartJob(start);
        let id = RequestId(rand::rng().random());
        let evaluated = self.evaluate_start(id, actor(request.actor.clone()), kind, deadline).await;
        let Some(route) = route.filter(|route| route.interval.covers(&interval)) else {
            // Estimates need a range that lies within one route.
            return evaluated.map(drop);
        };
        plan.source_group = route.group.0;
        let soon = deadline.min(Instant::now() + POLL_TIMEOUT);
        let size = match &evaluated {
            Ok(_) => Some(self.size(route.group, &interval, deadline).await?),
            // The refusal may be due to an unavailable group, so wait only briefly.
            Err(_) => self.size(route.group, &interval, soon).await.ok(),
        };
        let bytes = size.map(|size| size.files);
        plan.approximate_bytes = bytes;
        if let Some(size) = size {
            let rows = self.front.coordinator().read_catalog(all_jobs(), u32::MAX, deadline).await?;
            let earlier = rows.iter().filter_map(job_of).filter_map(|job| Some((job.changed, job.copied?)));
            plan.copy_ms = options.copy_ms(size.rows);
            plan.likely_copy_ms = likely_copy_ms(size.rows, &options, earlier);
        }
        plan.keys = if bytes.is_some() { self.keys(interval, soon).await } else { None };
        plan.rooms = self.target_space(target, None, deadline).await?.0;
        evaluated?;
        check_space(target, size.unwrap_or_default(), &plan.rooms)
    }

    /// Converts a request to a catalog command, resolving its split key if it has one.
    async fn start_command(
        &self,
        request: &v1::StartSplitMigrationRequest,
        deadline: Instant,
    ) -> Result<StartJob, Error> {
        let half = match &request.what {
            Some(What::SplitKey(key)) => {
                let (expected, route) = (CatalogVersion(request.expected_version), RouteId(request.route_id));
                Some(self.right_half(expected, route, key, deadline).await?)
            }
            Some(What::Range(_)) | None => None,
        };
        command(request, self.defaults, |_| Ok(half.expect("the split key was resolved above")))
    }

    /// The range from `key` to the end of the route, at the caller's map version.
    async fn right_half(
        &self,
        expected: CatalogVersion,
        route: RouteId,
        key: &Bytes,
        deadline: Instant,
    ) -> Result<Interval, Error> {
        let routes = self.front.coordinator().routes();
        if let Some(before) = expected.0.checked_sub(1) {
            routes.newer_than(CatalogVersion(before), deadline.min(Instant::now() + CATCH_UP_TIMEOUT)).await;
        }
        let map = routes.current();
        if map.version() < expected {
            return Err(version_mismatch(expected, &map));
        }
        if map.version() == expected {
            return right_half(&map, route, key);
        }
        // The version is stale, so the catalog refuses any interval unless this is a retry of an applied request. A
        // retry must repeat the original command, so recover the interval from its job.
        let rows = self.front.coordinator().read_catalog(all_jobs(), u32::MAX, deadline).await?;
        let mut earlier = rows.iter().filter_map(job_of).filter(|job| job.from_route == route);
        let interval = earlier.find(|job| job.interval.start() == key).map(|job| job.interval.clone());
        Ok(interval.unwrap_or_else(|| {
            Interval::new(key.clone(), End::Unbounded).expect("an unbounded end is above every key")
        }))
    }

    pub(super) async fn size(
        &self,
        source: GroupId,
        interval: &Interval,
        deadline: Instant,
    ) -> Result<RangeSize, Error> {
        let facts = describe(&self.front, source, vec![interval.clone()], deadline).await?;
        let files = facts.iter().map(|facts| facts.approximate_bytes).sum();
        Ok(RangeSize { files, rows: facts.iter().map(|facts| facts.row_bytes).sum::<u64>().max(files) })
    }

    /// Returns the disk space of the target's nodes, including the bytes that running or retryable moves will add. The
    /// remaining size of the job `retried` is excluded and returned separately.
    async fn target_space(
        &self,
        target: GroupId,
        retried: Option<JobId>,
        deadline: Instant,
    ) -> Result<(Vec<v1::NodeRoom>, RangeSize), Error> {
        let members = |group| self.nodes.view().directory.members(group);
        let holders = members(target);
        let mut spaces: Vec<v1::NodeRoom> = self.nodes.statuses(&holders).await.iter().map(space_of).collect();
        let rows = self.front.coordinator().read_catalog(all_jobs(), u32::MAX, deadline).await?;
        let shares_node = |job: &SplitJob| members(job.target).iter().any(|node| holders.contains(node));
        let copied = |job: &&SplitJob| match job.phase {
            JobPhase::Planned | JobPhase::Backfill => true,
            // Other failed jobs must not block a retry.
            JobPhase::Failed => retried.is_none_or(|retried| retried == job.id),
            _ => false,
        };
        let jobs: Vec<&SplitJob> =
            rows.iter().filter_map(job_of).filter(copied).filter(|job| shares_node(job)).collect();
        let progress = self.front.coordinator().job_progress(jobs.iter().map(|job| job.id).collect(), deadline).await?;
        let soon = deadline.min(Instant::now() + POLL_TIMEOUT);
        let left = join_all(jobs.iter().map(|job| async {
            // An unavailable source must not block an unrelated move.
            let size = self.size(job.source, &job.interval, soon).await.unwrap_or_default();
            size.left(progress.iter().find(|known| known.job == job.id && known.bytes_total > 0))
        }));
        let left = left.await;
        let (mut pending, mut of_retried) = (Vec::new(), RangeSize::default());
        for (job, left) in jobs.iter().zip(left) {
            match Some(job.id) == retried {
                true => of_retried = left,
                false => pending.push((members(job.target), left.files)),
            }
        }
        set_pending(&mut spaces, &pending);
        Ok((spaces, of_retried))
    }

    /// The number of live keys, if one scan page can count them all.
    async fn keys(&self, interval: Interval, deadline: Instant) -> Option<u64> {
        self.front.coordinator().count_rows(interval, deadline).await.ok().flatten()
    }

    /// Reads a job and its progress.
    async fn status(&self, id: JobId, deadline: Instant) -> Result<v1::SplitJobStatus, Error> {
        let coordinator = self.front.coordinator();
        let rows = coordinator.read_catalog(CatalogPart::Jobs { newest: id }, 1, deadline).await?;
        let Some(job) = rows.first().and_then(job_of).filter(|job| job.id == id) else {
            return Err(catalog_refusal_to_error(&CatalogRefusal::Job(JobRefusal::Unknown { job: id })));
        };
        // Skip ended jobs: a node that once drove the job may still hold stale progress.
        let live = if job.phase.has_ended() { Vec::new() } else { vec![id] };
        let progress = coordinator.job_progress(live, deadline).await?;
        Ok(status(job, progress.first()))
    }

    pub(super) async fn get(&self, request: v1::GetSplitJobRequest) -> Result<v1::SplitJobStatus, Error> {
        self.status(JobId(request.job_id), deadline(request.timeout_ms)).await
    }

    pub(super) async fn list(&self, request: v1::ListSplitJobsRequest) -> Result<v1::ListSplitJobsResponse, Error> {
        let deadline = deadline(request.timeout_ms);
        let filter = JobFilter::of(&request)?;
        let limit = match request.limit {
            0 => PAGE,
            limit => usize::try_from(limit).unwrap_or(PAGE).min(PAGE),
        };
        let coordinator = self.front.coordinator();
        let mut newest = decode_token(&filter, &request.page_token)?;
        let (mut found, mut next_page_token) = (Vec::new(), Bytes::new());
        'pages: while let Some(from) = newest {
            let rows = coordinator.read_catalog(CatalogPart::Jobs { newest: from }, READ_BATCH, deadline).await?;
            newest = rows.last().and_then(job_of).and_then(|job| job.id.0.checked_sub(1)).map(JobId);
            for job in rows.iter().filter_map(job_of).filter(|job| filter.matches(job)) {
                if found.len() == limit {
                    // Another job matches, so there is a next page.
                    let last: Option<&SplitJob> = found.last();
                    next_page_token = last.map(|job| encode_token(&filter, job.id)).unwrap_or_default();
                    break 'pages;
                }
                found.push(job.clone());
            }
        }
        let live = found.iter().filter(|job| !job.phase.has_ended()).map(|job| job.id).collect();
        let progress = coordinator.job_progress(live, deadline).await?;
        let progress: BTreeMap<JobId, &JobProgress> = progress.iter().map(|known| (known.job, known)).collect();
        let jobs = found.iter().map(|job| status(job, progress.get(&job.id).copied())).collect();
        Ok(v1::ListSplitJobsResponse { jobs, next_page_token })
    }

    pub(super) async fn change(
        &self,
        request: v1::ChangeSplitJobRequest,
        event: JobEvent,
    ) -> Result<v1::ChangeSplitJobResponse, Error> {
        let (id, actor, deadline) =
            (request_id(&request.request_id)?, actor(request.actor), deadline(request.timeout_ms));
        let is_retry = event == JobEvent::Retry;
        let kind = CatalogCommandKind::JobEvent { job: JobId(request.job_id), epoch: None, event };
        if is_retry {
            // Free space may have shrunk since the job failed.
            let evaluated = self.front.coordinator().dry_run_catalog(id, actor.clone(), kind.clone(), deadline).await?;
            if let (CatalogReply::Job(job), true) = evaluated {
                let (spaces, left) = self.target_space(job.target, Some(job.id), deadline).await?;
                check_space(job.target, left, &spaces)?;
            }
        }
        let job = self.execute(id, actor, kind, deadline).await?;
        Ok(v1::ChangeSplitJobResponse { job: Some(job) })
    }

    pub(super) async fn adjust(&self, request: v1::AdjustSplitJobRequest) -> Result<v1::ChangeSplitJobResponse, Error> {
        let adjustment = adjustment(request.options.iter())?;
        let v1::AdjustSplitJobRequest { job_id, request_id, actor, timeout_ms, .. } = request;
        let request = v1::ChangeSplitJobRequest { job_id, request_id, actor, timeout_ms };
        self.change(request, JobEvent::Adjust(adjustment)).await
    }

    /// Streams a job's current status and later changes. Polls once before returning, so that an unknown job fails
    /// immediately.
    pub(super) async fn watch(&self, request: v1::WatchSplitJobRequest) -> Result<Events, Error> {
        let id = JobId(request.job_id);
        let first = self.status(id, deadline(0)).await?;
        let watch = Watch { jobs: self.clone(), drained: self.front.drained(), id, last: first.clone(), failed: false };
        let later = futures::stream::unfold(watch, |mut watch| async {
            let next = watch.next().await?;
            Some((next, watch))
        });
        Ok(futures::stream::once(async { Ok(first) }).chain(later).boxed())
    }
}

/// The state of a job watch stream.
struct Watch {
    jobs: Jobs,
    drained: CancellationToken,
    id: JobId,
    /// The last status sent.
    last: v1::SplitJobStatus,
    /// Whether an error was sent, which ends the stream.
    failed: bool,
}

impl Watch {
    /// The next change; `None` if there will be no more.
    async fn next(&mut self) -> Option<Result<v1::SplitJobStatus, Status>> {
        while !self.failed && !has_ended(&self.last) {
            tokio::select! {
                () = self.drained.cancelled() => return None,
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
            match self.jobs.status(self.id, Instant::now() + POLL_TIMEOUT).await {
                Ok(status) if status == self.last => {}
                Ok(status) => {
                    self.last = status.clone();
                    return Some(Ok(status));
                }
                Err(error) if error.is_transient() || error.reason == Reason::Timeout => {}
                Err(error) => {
                    self.failed = true;
                    return Some(Err(error_to_status(&error)));
                }
            }
        }
        None
    }
}

fn has_ended(status: &v1::SplitJobStatus) -> bool {
    let phase = status.job.as_ref().and_then(|job| drover_wire::decode_phase(job.phase).ok());
    phase.is_some_and(|phase| phase.has_ended())
}

fn status(job: &SplitJob, progress: Option<&JobProgress>) -> v1::SplitJobStatus {
    v1::SplitJobStatus { job: Some(encode_job(job)), progress: progress.map(encode_job_progress) }
}

pub(super) fn job_of(row: &CatalogRow) -> Option<&SplitJob> {
    match row {
        CatalogRow::Job(job) => Some(job),
        _ => None,
    }
}

pub(super) fn all_jobs() -> CatalogPart {
    CatalogPart::Jobs { newest: JobId(u64::MAX) }
}

/// The range from `key` to the end of the route that contains it.
fn right_half(map: &RouteMap, route: RouteId, key: &Bytes) -> Result<Interval, Error> {
    let holder = map.holder(route, key).map_err(|refusal| catalog_refusal_to_error(&refusal))?;
    Ok(Interval::new(key.clone(), holder.interval.end().clone()).expect("the key lies in the route"))
}

/// Builds the catalog command for a request. `defaults` supplies omitted options, and `right_half` resolves a split key
/// to a range.
///
/// # Errors
/// If a field is missing or malformed, or `right_half` fails.
pub(super) fn command(
    request: &v1::StartSplitMigrationRequest,
    defaults: JobOptions,
    right_half: impl FnOnce(&Bytes) -> Result<Interval, Error>,
) -> Result<StartJob, Error> {
    let interval = match &request.what {
        None => return Err(WireError::Missing("split_key or range").into()),
        Some(What::Range(range)) => decode_key_range(Some(range.clone()))?,
        Some(What::SplitKey(key)) => right_half(key)?,
    };
    Ok(StartJob {
        expected_version: CatalogVersion(request.expected_version),
        route: RouteId(request.route_id),
        interval,
        target: GroupId(request.target_group),
        options: defaults.adjusted(&adjustment(request.options.iter())?),
    })
}

/// Parses move options in name order, so that errors are deterministic.
pub(super) fn adjustment<'a>(named: impl Iterator<Item = (&'a String, &'a String)>) -> Result<JobAdjustment, Error> {
    let named: BTreeMap<&str, &str> = named.map(|(name, value)| (name.as_str(), value.as_str())).collect();
    JobAdjustment::named(named).map_err(|why| catalog_refusal_to_error(&CatalogRefusal::BadJobOptions { why }))
}

/// Turns a timeout of the leader probe on `target` into a definite refusal of the move.
fn leaderless(target: GroupId, error: Error) -> Error {
    if error.reason != Reason::Timeout {
        return error;
    }
    let message = format!(
        "the leader of group {target}, the move's target, does not respond ({}); nothing was changed. Check its \
         replicas with `drover status`",
        error.message
    );
    Error::definite(Reason::FailedPrecondition, message)
}

/// Whether the error refuses the request itself, so that a retry would fail too.
fn is_refusal(error: &Error) -> bool {
    let refused = matches!(
        error.reason,
        Reason::InvalidArgument
            | Reason::RangeReversed
            | Reason::KeyTooLarge
            | Reason::UnknownGroup
            | Reason::UnknownRoute
            | Reason::VersionMismatch
            | Reason::FailedPrecondition
    );
    refused && !error.is_unknown()
}
