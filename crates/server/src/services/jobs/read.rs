//! Gets, lists and watches jobs. The catalog has each job's record, and its driver has the progress.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::CatalogRefusal;
use drover_catalog::job::{JobProgress, JobRefusal, SplitJob};
use drover_types::{Error, JobId, Reason};
use drover_wire::proto::v1;
use drover_wire::{CatalogPart, catalog_refusal_to_error, encode_job, encode_job_progress};
use futures::{Stream, StreamExt};
use tokio_util::sync::CancellationToken;

use super::filter::{JobFilter, decode_token, encode_token};
use super::{Jobs, POLL_TIMEOUT, job_of};
use crate::services::command::deadline;

/// Default and maximum number of jobs per response.
const PAGE: usize = 100;
/// Jobs read from the catalog per batch while filtering.
const READ_BATCH: u32 = 256;
/// Interval between polls of a watched job.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Jobs {
    pub async fn get(&self, request: v1::GetSplitJobRequest) -> Result<v1::SplitJobStatus, Error> {
        self.status(JobId(request.job_id), deadline(request.timeout_ms)).await
    }

    pub async fn list(&self, request: v1::ListSplitJobsRequest) -> Result<v1::ListSplitJobsResponse, Error> {
        let deadline = deadline(request.timeout_ms);
        let filter = JobFilter::of(&request)?;
        let limit = match request.limit {
            0 => PAGE,
            limit => usize::try_from(limit).unwrap_or(PAGE).min(PAGE),
        };
        let coordinator = self.front.coordinator();
        let mut newest = decode_token(&filter, &request.page_token)?;
        let mut found = Vec::new();
        let mut next_page_token = Bytes::new();
        'pages: while let Some(from) = newest {
            let rows = coordinator.catalog_rows(CatalogPart::Jobs { newest: from }, READ_BATCH, deadline).await?;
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
        let progress = coordinator.read_job_progress(live, deadline).await?;
        let progress: BTreeMap<JobId, &JobProgress> = progress.iter().map(|known| (known.job, known)).collect();
        let jobs = found.iter().map(|job| status(job, progress.get(&job.id).copied())).collect();
        Ok(v1::ListSplitJobsResponse { jobs, next_page_token })
    }

    /// Streams a job's current status and later changes. Polls once before returning, so that an unknown job fails
    /// immediately.
    pub async fn watch(
        &self,
        request: v1::WatchSplitJobRequest,
    ) -> Result<impl Stream<Item = Result<v1::SplitJobStatus, Error>> + use<>, Error> {
        let id = JobId(request.job_id);
        let first = self.status(id, deadline(0)).await?;
        let watch = Watch { jobs: self.clone(), drained: self.front.drained(), id, last: first.clone(), failed: false };
        let later = futures::stream::unfold(watch, |mut watch| async {
            let next = watch.next().await?;
            Some((next, watch))
        });
        Ok(futures::stream::once(async { Ok(first) }).chain(later))
    }

    /// Reads a job and its progress.
    async fn status(&self, id: JobId, deadline: Instant) -> Result<v1::SplitJobStatus, Error> {
        let coordinator = self.front.coordinator();
        let rows = coordinator.catalog_rows(CatalogPart::Jobs { newest: id }, 1, deadline).await?;
        let Some(job) = rows.first().and_then(job_of).filter(|job| job.id == id) else {
            return Err(catalog_refusal_to_error(&CatalogRefusal::Job(JobRefusal::Unknown { job: id })));
        };
        // Skip ended jobs: a node that once drove the job may still hold stale progress.
        let live = if job.phase.has_ended() { Vec::new() } else { vec![id] };
        let progress = coordinator.read_job_progress(live, deadline).await?;
        Ok(status(job, progress.first()))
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
    async fn next(&mut self) -> Option<Result<v1::SplitJobStatus, Error>> {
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
                    return Some(Err(error));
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
