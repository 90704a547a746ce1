//! Starts, changes and reads the jobs that move ranges between groups.
//!
//! # Model
//!
//! The catalog validates every request, and the driver in `migrator` carries it out. This module adds what the catalog
//! cannot know: whether the target has a leader, and whether its nodes have space for the copy.
//!
//! # Invariants
//!
//! - A dry run evaluates the same command as a start, on the leader of the default group, without logging it.
//! - A retry of an applied request skips the added checks, so it gets the first reply.

mod copy_time;
pub(super) mod filter;
mod read;
pub(super) mod request;
mod space;
mod start;

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::job::{JobEvent, JobOptions, JobPhase, SplitJob};
use drover_catalog::{CatalogCommand, CatalogCommandKind, CatalogRow};
use drover_front::{Front, op};
use drover_types::{Error, GroupId, Interval, JobId};
use drover_wire::proto::v1;
use drover_wire::{CatalogPart, encode_job};
use futures::future::join_all;
use request::adjustment;
use space::{RangeSize, check_space, set_pending, space_of};

use crate::services::command::{actor, deadline, request_id};
use crate::services::ranges::describe;
use crate::status::Nodes;

/// Timeout for one poll or best-effort estimate.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// Handles client requests about jobs.
#[derive(Clone)]
pub struct Jobs {
    front: Arc<Front>,
    nodes: Arc<Nodes>,
    /// Defaults for the options that a request omits.
    pub defaults: JobOptions,
}

impl Jobs {
    /// Creates the handler. `nodes` provides each node's free space.
    pub fn new(front: Arc<Front>, nodes: Arc<Nodes>, defaults: JobOptions) -> Self {
        Self { front, nodes, defaults }
    }

    /// Evaluates a command without logging it. Returns its job if the command would change anything.
    async fn changed_job(&self, command: CatalogCommand, deadline: Instant) -> Result<Option<Box<SplitJob>>, Error> {
        let CatalogCommand { request_id, actor, kind, .. } = command;
        let (job, changes) =
            self.front.coordinator().dry_run(request_id, actor, op::catalog::job(kind), deadline).await?;
        Ok(changes.then_some(job))
    }

    async fn execute(&self, command: CatalogCommand, deadline: Instant) -> Result<v1::SplitJob, Error> {
        let CatalogCommand { request_id, actor, kind, .. } = command;
        let job = self.front.run_catalog(request_id, actor, op::catalog::job(kind), deadline).await?;
        Ok(encode_job(&job))
    }

    pub async fn size(&self, source: GroupId, interval: &Interval, deadline: Instant) -> Result<RangeSize, Error> {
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
        let rows = self.front.coordinator().catalog_rows(all_jobs(), u32::MAX, deadline).await?;
        let shares_node = |job: &SplitJob| members(job.target).iter().any(|node| holders.contains(node));
        let copied = |job: &&SplitJob| match job.phase {
            // Linked files are already on the disk.
            _ if job.is_linked() => false,
            JobPhase::Planned | JobPhase::Backfill => true,
            // Other failed jobs must not block a retry.
            JobPhase::Failed => retried.is_none_or(|retried| retried == job.id),
            _ => false,
        };
        let jobs: Vec<&SplitJob> =
            rows.iter().filter_map(job_of).filter(copied).filter(|job| shares_node(job)).collect();
        let progress =
            self.front.coordinator().read_job_progress(jobs.iter().map(|job| job.id).collect(), deadline).await?;
        let soon = deadline.min(Instant::now() + POLL_TIMEOUT);
        let left = join_all(jobs.iter().map(|job| async {
            // An unavailable source must not block an unrelated move.
            let size = self.size(job.source, &job.interval, soon).await.unwrap_or_default();
            size.left(progress.iter().find(|known| known.job == job.id && known.bytes_total > 0))
        }));
        let left = left.await;
        let mut pending = Vec::new();
        let mut of_retried = RangeSize::default();
        for (job, left) in jobs.iter().zip(left) {
            match Some(job.id) == retried {
                true => of_retried = left,
                false => pending.push((members(job.target), left.files)),
            }
        }
        set_pending(&mut spaces, &pending);
        Ok((spaces, of_retried))
    }

    pub async fn change(
        &self,
        request: v1::ChangeSplitJobRequest,
        event: JobEvent,
    ) -> Result<v1::ChangeSplitJobResponse, Error> {
        let deadline = deadline(request.timeout_ms);
        let is_retry = event == JobEvent::Retry;
        let kind = CatalogCommandKind::JobEvent { job: JobId(request.job_id), epoch: None, event };
        let command = CatalogCommand::new(request_id(&request.request_id)?, actor(request.actor), kind);
        // Free space may have shrunk since the job failed.
        if is_retry && let Some(job) = self.changed_job(command.clone(), deadline).await? {
            let (spaces, left) = self.target_space(job.target, Some(job.id), deadline).await?;
            check_space(job.target, left, &spaces)?;
        }
        Ok(v1::ChangeSplitJobResponse { job: Some(self.execute(command, deadline).await?) })
    }

    pub async fn adjust(&self, request: v1::AdjustSplitJobRequest) -> Result<v1::ChangeSplitJobResponse, Error> {
        let adjustment = adjustment(request.options.iter())?;
        let v1::AdjustSplitJobRequest { job_id, request_id, actor, timeout_ms, .. } = request;
        let request = v1::ChangeSplitJobRequest { job_id, request_id, actor, timeout_ms };
        self.change(request, JobEvent::Adjust(adjustment)).await
    }
}

pub fn job_of(row: &CatalogRow) -> Option<&SplitJob> {
    match row {
        CatalogRow::Job(job) => Some(job),
        _ => None,
    }
}

pub fn all_jobs() -> CatalogPart {
    CatalogPart::Jobs { newest: JobId(u64::MAX) }
}
