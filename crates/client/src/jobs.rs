//! Starts, watches and controls the jobs that move ranges.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_types::{CatalogVersion, Error, GroupId, Interval, JobId, Reason, RouteId};
use drover_wire::encode_key_range;
use drover_wire::proto::v1::list_split_jobs_request::Which;
use drover_wire::proto::v1::split_job::Phase;
use drover_wire::proto::v1::start_split_migration_request::What;
use drover_wire::proto::v1::{
    AdjustSplitJobRequest, ChangeSplitJobRequest, GetSplitJobRequest, ListSplitJobsRequest, MovePlan, SplitJob,
    SplitJobStatus, StartSplitMigrationRequest, StartSplitMigrationResponse, WatchSplitJobRequest,
};

use crate::Client;
use crate::cluster::node_error;
use crate::membership::request_id;
use crate::node::Node;

/// The part of a route to move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveWhat {
    /// All keys from this one to the end of the route. The key must be inside the route and not its first key.
    From(Bytes),
    /// A subrange of the route, or the whole route.
    Range(Interval),
}

/// A request to move a range to another group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveRequest {
    /// The catalog version that the caller last read.
    pub expected: CatalogVersion,
    /// The route that contains the range.
    pub route: RouteId,
    /// The part of the route to move.
    pub what: MoveWhat,
    /// The group that will own the range.
    pub target: GroupId,
    /// Maximum write pause. `None` means 100 ms.
    pub max_pause: Option<Duration>,
    /// Maximum copy rate, or zero for no limit. `None` means 50 MiB/s.
    pub max_bytes_per_second: Option<u64>,
}

/// Selects the jobs to list. The default selects all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JobFilter {
    /// Selects ended or unfinished jobs. `None` selects both.
    pub ended: Option<bool>,
    /// Selects jobs in any of these phases. Empty selects all phases.
    pub phases: Vec<Phase>,
    /// Selects jobs with this source group.
    pub source: Option<GroupId>,
    /// Selects jobs with this target group.
    pub target: Option<GroupId>,
    /// Returns only this many of the newest jobs. `None` returns all.
    pub limit: Option<usize>,
}

/// An operator action on a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobAction {
    /// Abandons the job. Possible until the catalog assigns the range to the target.
    Abandon,
    /// Retries a failed job.
    Retry,
    /// Pauses the job before its next step.
    Pause,
    /// Resumes a paused job.
    Resume,
    /// Changes the job's options from its next step on. `None` leaves an option unchanged.
    Adjust {
        /// Maximum write pause.
        max_pause: Option<Duration>,
        /// Maximum copy rate, or zero for no limit.
        max_bytes_per_second: Option<u64>,
    },
}

/// A stream of status updates for one job.
pub struct JobWatch {
    node: Arc<Node>,
    events: tonic::Streaming<SplitJobStatus>,
}

impl JobWatch {
    /// Returns the next status, starting with the current one, or `None` once the job has ended or the node stops.
    ///
    /// # Errors
    /// Fails if the connection breaks. A new watch starts from the current status.
    pub async fn next(&mut self) -> Result<Option<SplitJobStatus>, Error> {
        self.events.message().await.map_err(|status| node_error(&self.node, &status).for_read())
    }
}

/// Whether a job is done or abandoned.
pub fn has_ended(phase: Phase) -> bool {
    matches!(phase, Phase::Done | Phase::Abandoned)
}

/// Encodes move options as name-value pairs.
pub(crate) fn encode_options(
    max_pause: Option<Duration>,
    max_bytes_per_second: Option<u64>,
) -> HashMap<String, String> {
    let pause = max_pause.map(|pause| ("max_pause_ms".to_owned(), pause.as_millis().to_string()));
    let rate = max_bytes_per_second.map(|rate| ("max_bytes_per_second".to_owned(), rate.to_string()));
    pause.into_iter().chain(rate).collect()
}

fn start_request(spec: &MoveRequest, keyspace_id: u32, actor: &str, dry_run: bool) -> StartSplitMigrationRequest {
    let what = match &spec.what {
        MoveWhat::From(key) => What::SplitKey(key.clone()),
        MoveWhat::Range(interval) => What::Range(encode_key_range(interval)),
    };
    StartSplitMigrationRequest {
        expected_version: spec.expected.0,
        route_id: spec.route.0,
        what: Some(what),
        target_group: spec.target.0,
        options: encode_options(spec.max_pause, spec.max_bytes_per_second),
        request_id: request_id(),
        actor: actor.to_owned(),
        dry_run,
        keyspace_id,
        timeout_ms: 0,
    }
}

fn empty_response() -> Error {
    Error::unknown(Reason::Internal, "the response contains no job; the request may have been applied: list the jobs")
}

impl Client {
    /// Starts moving a range to another group and returns the new job. [`Client::job`] and [`Client::watch_job`] report
    /// its progress. All attempts share a request id, so a retry after an unknown outcome gets the original response.
    ///
    /// # Errors
    /// `VERSION_MISMATCH`, `UNKNOWN_ROUTE`, `UNKNOWN_GROUP`, `INVALID_ARGUMENT` if the range is outside the route or an
    /// option is invalid, `FAILED_PRECONDITION` if the move is not possible now. Unknown if a response was lost.
    pub async fn start_move(&self, spec: &MoveRequest, actor: &str) -> Result<SplitJob, Error> {
        let this = &self.pinned();
        let request = start_request(spec, this.keyspace_id(), actor, false);
        let response = this.call_any_node(|node, timeout_ms| start(node, &request, timeout_ms)).await?;
        response.job.ok_or_else(empty_response)
    }

    /// Plans a move as a dry run, without creating a job.
    ///
    /// # Errors
    /// Definite. If [`Client::start_move`] would be refused, the plan contains the refusal.
    pub async fn plan_move(&self, spec: &MoveRequest, actor: &str) -> Result<MovePlan, Error> {
        let this = &self.pinned();
        let request = start_request(spec, this.keyspace_id(), actor, true);
        let response = this.read_any_node(|node, timeout_ms| start(node, &request, timeout_ms)).await?;
        response.plan.ok_or_else(|| empty_response().for_read())
    }

    /// Returns a job and its progress.
    ///
    /// # Errors
    /// `UNKNOWN_JOB`; definite.
    pub async fn job(&self, job: JobId) -> Result<SplitJobStatus, Error> {
        self.read_any_node(|node, timeout_ms| async move {
            node.distribution().get_split_job(GetSplitJobRequest { job_id: job.0, timeout_ms }).await
        })
        .await
    }

    /// Lists unfinished jobs and retained ended jobs, newest first.
    ///
    /// # Errors
    /// Always definite.
    pub async fn jobs(&self, filter: &JobFilter) -> Result<Vec<SplitJobStatus>, Error> {
        let which = match filter.ended {
            None => Which::Unspecified,
            Some(false) => Which::Live,
            Some(true) => Which::Ended,
        };
        let limit = filter.limit.unwrap_or(usize::MAX);
        let mut found = Vec::new();
        let mut page_token = Bytes::new();
        while found.len() < limit {
            let page = self.read_any_node(|node, timeout_ms| {
                let request = ListSplitJobsRequest {
                    which: which.into(),
                    phases: filter.phases.iter().map(|phase| i32::from(*phase)).collect(),
                    source_group: filter.source.map_or(0, |group| group.0),
                    target_group: filter.target.map_or(0, |group| group.0),
                    limit: u32::try_from(limit - found.len()).unwrap_or(0),
                    page_token: page_token.clone(),
                    timeout_ms,
                };
                async move { node.distribution().list_split_jobs(request).await }
            });
            let page = page.await?;
            found.extend(page.jobs);
            if page.next_page_token.is_empty() {
                break;
            }
            page_token = page.next_page_token;
        }
        Ok(found)
    }

    /// Watches a job until it ends.
    ///
    /// # Errors
    /// Fails with `UNKNOWN_JOB`, or if no node responds. Definite.
    pub async fn watch_job(&self, job: JobId) -> Result<JobWatch, Error> {
        self.read_any_node(|node, _| async move {
            let request = WatchSplitJobRequest { job_id: job.0 };
            let response = node.distribution().watch_split_job(request).await?;
            Ok(response.map(|events| JobWatch { node, events }))
        })
        .await
    }

    /// Applies an action to a job and returns the updated job.
    ///
    /// # Errors
    /// `UNKNOWN_JOB`, `FAILED_PRECONDITION` if the job's phase does not allow the action, `INVALID_ARGUMENT` if an
    /// option is invalid. Unknown if a response was lost.
    pub async fn change_job(&self, job: JobId, action: JobAction, actor: &str) -> Result<SplitJob, Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            let request = ChangeSplitJobRequest { job_id: job.0, request_id, actor, timeout_ms };
            let mut distribution = node.distribution();
            match action {
                JobAction::Abandon => distribution.abandon_split_job(request).await,
                JobAction::Retry => distribution.retry_split_job(request).await,
                JobAction::Pause => distribution.pause_split_job(request).await,
                JobAction::Resume => distribution.resume_split_job(request).await,
                JobAction::Adjust { max_pause, max_bytes_per_second } => {
                    let options = encode_options(max_pause, max_bytes_per_second);
                    let ChangeSplitJobRequest { job_id, request_id, actor, timeout_ms } = request;
                    let request = AdjustSplitJobRequest { job_id, options, request_id, actor, timeout_ms };
                    distribution.adjust_split_job(request).await
                }
            }
        });
        call.await?.job.ok_or_else(empty_response)
    }
}

async fn start(
    node: Arc<Node>,
    request: &StartSplitMigrationRequest,
    timeout_ms: u32,
) -> Result<tonic::Response<StartSplitMigrationResponse>, tonic::Status> {
    let request = StartSplitMigrationRequest { timeout_ms, ..request.clone() };
    node.distribution().start_split_migration(request).await
}
