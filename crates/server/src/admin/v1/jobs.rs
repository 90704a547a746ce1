//! Reads and changes jobs.

use axum::Json;
use drover_catalog::job::JobEvent;
use drover_report::json::{Key, Progress, present, variant};
use drover_types::{Error, Reason};
use drover_wire::proto::v1;
use drover_wire::proto::v1::list_split_jobs_request::Which;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::fields::{InPath, InQuery, limit};
use crate::admin::call::Call;
use crate::admin::error::{ApiError, Reply};

/// A move of the keys from `start` up to `end`.
#[derive(Serialize, ToSchema)]
pub struct Job {
    job_id: u64,
    /// In order: `planned`, `backfill`, `fence`, `delta-copy`, `cutover`, `cleanup`, `done`. Otherwise `failed`,
    /// `abandoning` or `abandoned`.
    phase: String,
    paused: bool,
    /// Whether the target owns the range, so that the job can no longer be abandoned.
    handed_over: bool,
    /// Whether the target has linked the source's files, so that the job copies only the writes that arrive meanwhile.
    linked: bool,
    start: Key,
    end: Option<Key>,
    source_group: u64,
    target_group: u64,
    max_pause_ms: u32,
    /// A 64-bit number in decimal. Zero is unlimited.
    max_bytes_per_second: String,
    actor: String,
    created_unix_ms: u64,
    changed_unix_ms: u64,
    /// The most recent failure.
    failure: Option<String>,
    pauses: Vec<Pause>,
    /// Null in the response to a change, after the job's end, and until its driver reports.
    progress: Option<Progress>,
}

/// How long one fence held requests.
#[derive(Serialize, ToSchema)]
struct Pause {
    fence: u32,
    write_us: u64,
    read_us: u64,
    /// True if no one node timed the whole fence.
    approximate: bool,
}

impl Job {
    pub(super) fn new(job: Option<v1::SplitJob>, progress: Option<v1::SplitJobProgress>) -> Result<Self, ApiError> {
        let job = job.ok_or_else(|| Error::unknown(Reason::Internal, "the service returned no job"))?;
        let pause = |v1::SplitJobPause { fence, write_us, read_us, by_catalog }| Pause {
            fence,
            write_us,
            read_us,
            approximate: by_catalog,
        };
        Ok(Self {
            job_id: job.job_id,
            phase: variant(job.phase().as_str_name()),
            paused: job.paused,
            handed_over: job.handed_over_version != 0,
            linked: job.linked,
            start: Key(job.start),
            end: job.end.map(Key),
            source_group: job.source_group,
            target_group: job.target_group,
            max_pause_ms: job.max_pause_ms,
            max_bytes_per_second: job.max_bytes_per_second.to_string(),
            actor: job.actor,
            created_unix_ms: job.created_unix_ms,
            changed_unix_ms: job.changed_unix_ms,
            failure: job.failure.map(|failure| failure.why),
            pauses: job.pauses.into_iter().map(pause).collect(),
            progress: progress.map(Progress::from),
        })
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct JobsQuery {
    /// A failed job is live until it is abandoned.
    #[param(inline)]
    state: Option<JobState>,
    /// `next_page_token` of the previous page.
    page_token: Option<Key>,
    #[param(minimum = 1, maximum = 100, default = 100)]
    limit: Option<u32>,
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum JobState {
    Live,
    Ended,
}

#[derive(Serialize, ToSchema)]
pub struct Jobs {
    jobs: Vec<Job>,
    /// Null on the last page.
    next_page_token: Option<Key>,
}

/// List jobs, newest first
#[utoipa::path(get, path = "/v1/jobs", params(JobsQuery), responses((status = OK, body = Jobs)))]
pub async fn list_jobs(call: Call, query: InQuery<JobsQuery>) -> Reply<Jobs> {
    let query = query?.0;
    let which = match query.state {
        None => Which::Unspecified,
        Some(JobState::Live) => Which::Live,
        Some(JobState::Ended) => Which::Ended,
    };
    let request = v1::ListSplitJobsRequest {
        which: which.into(),
        limit: limit(query.limit.unwrap_or(100), 100)?,
        page_token: query.page_token.unwrap_or_default().0,
        ..Default::default()
    };
    let page = call.masked(call.services.distribution.jobs.list(request)).await?;
    let jobs = page.jobs.into_iter().map(|status| Job::new(status.job, status.progress)).collect::<Result<_, _>>()?;
    Ok(Json(Jobs { jobs, next_page_token: present(Key(page.next_page_token)) }))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct JobPath {
    #[param(example = 1, format = "uint64", maximum = 18446744073709551615u64)]
    job_id: u64,
}

/// Get a job and its progress
#[utoipa::path(get, path = "/v1/jobs/{job_id}", params(JobPath), responses((status = OK, body = Job)))]
pub async fn get_job(call: Call, path: InPath<JobPath>) -> Reply<Job> {
    let request = v1::GetSplitJobRequest { job_id: path?.job_id, timeout_ms: 0 };
    let status = call.masked(call.services.distribution.jobs.get(request)).await?;
    Job::new(status.job, status.progress).map(Json)
}

/// Pause a job
#[utoipa::path(post, path = "/v1/jobs/{job_id}/pause", params(JobPath), responses((status = OK, body = Job)))]
pub async fn pause_job(call: Call, path: InPath<JobPath>) -> Reply<Job> {
    change(&call, path?.job_id, JobEvent::Pause).await
}

/// Resume a paused job
#[utoipa::path(post, path = "/v1/jobs/{job_id}/resume", params(JobPath), responses((status = OK, body = Job)))]
pub async fn resume_job(call: Call, path: InPath<JobPath>) -> Reply<Job> {
    change(&call, path?.job_id, JobEvent::Resume).await
}

/// Continue a failed job from its existing copy
#[utoipa::path(post, path = "/v1/jobs/{job_id}/retry", params(JobPath), responses((status = OK, body = Job)))]
pub async fn retry_job(call: Call, path: InPath<JobPath>) -> Reply<Job> {
    change(&call, path?.job_id, JobEvent::Retry).await
}

/// Abandon a job, which keeps the range in its source group
#[utoipa::path(post, path = "/v1/jobs/{job_id}/abandon", params(JobPath), responses((status = OK, body = Job)))]
pub async fn abandon_job(call: Call, path: InPath<JobPath>) -> Reply<Job> {
    change(&call, path?.job_id, JobEvent::Abandon).await
}

async fn change(call: &Call, job_id: u64, event: JobEvent) -> Reply<Job> {
    let request_id = call.request_id.clone();
    let actor = call.actor.clone();
    let request = v1::ChangeSplitJobRequest { job_id, request_id, actor, timeout_ms: 0 };
    Job::new(call.masked(call.services.distribution.jobs.change(request, event)).await?.job, None).map(Json)
}
