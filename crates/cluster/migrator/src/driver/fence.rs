//! Measurements around a fence: probes commit latency before it, defers it while latency is unstable, and records its
//! pause afterwards.

use std::sync::Arc;
use std::time::Instant;

use drover_catalog::Catalog;
use drover_catalog::job::{JobAdjustment, JobEvent, JobPhase, JobStep, SplitJob};
use drover_fsm::MoveCommand;
use drover_fsm::moving::{Chunk, ChunkRows, MoveStep};
use drover_types::{Error, JobId, Reason};
use tokio::sync::watch;

use super::state::DriverState;
use super::{BACKOFF, Driver, STEP_TIMEOUT, StepResult, missing_state, source};
use crate::budget;
use crate::deferral::DeferCause;
use crate::measure::Measurements;
use crate::observation::{Observation, estimate};
use crate::projection::{commit_time, max_pause};

impl Driver {
    /// Runs a probe instead of `step`. Defers a fence if the probe shows that the disks are busy.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: measures commit latency")]
    pub(super) async fn probe_before(
        &self,
        job: &SplitJob,
        observation: &Observation,
        step: &JobStep,
        state: &mut DriverState,
        began: Instant,
    ) -> Result<StepResult, Error> {
        self.probe(job, observation, &mut state.measures).await?;
        let probed_at = Instant::now();
        let commits_slow = *step == JobStep::Fence && !state.is_stable(probed_at - began, max_pause(job));
        if commits_slow && state.deferral.should_defer(DeferCause::Commits, probed_at) {
            return Ok(self.defer_fence(DeferCause::Commits, state));
        }
        state.probed_at = Some(probed_at);
        Ok(StepResult::Next)
    }

    pub(super) fn defer_fence(&self, cause: DeferCause, state: &mut DriverState) -> StepResult {
        state.fence_deferred();
        self.report_wait(cause.explain().to_owned());
        StepResult::Waits(BACKOFF)
    }

    /// Raises the job's budget if [`budget`] allows it, and returns whether it did.
    pub(super) async fn raise_budget(
        &self,
        job: &SplitJob,
        state: &mut DriverState,
        catalog: &watch::Receiver<Arc<Catalog>>,
    ) -> Result<bool, Error> {
        // An operator may have chosen a budget during the observation.
        let latest = Arc::clone(&catalog.borrow());
        let is_automatic =
            latest.job(job.id).is_some_and(|job| budget::is_automatic(job, latest.policy(), &state.own_budgets_ms));
        let commits = commit_time(&estimate(0, &state.measures));
        let Some(max_pause_ms) = budget::raised(job.options.max_pause_ms, commits).filter(|_| is_automatic) else {
            return Ok(false);
        };
        let to = JobAdjustment { max_pause_ms: Some(max_pause_ms), max_bytes_per_second: None };
        let result = self.event(job, JobEvent::Adjust(to)).await;
        // After an error, either budget may be the job's.
        state.own_budgets_ms =
            [max_pause_ms].into_iter().chain(result.is_err().then_some(job.options.max_pause_ms)).collect();
        result?;
        tracing::info!(job = %job.id, ?commits, max_pause_ms, "commits are slow; raised the move's maximum pause");
        Ok(true)
    }

    /// Records a finished fence's pause in the job's catalog record. Returns whether there was a pause to record.
    pub(super) async fn record_pause(&self, job: &SplitJob, measures: &mut Measurements) -> Result<bool, Error> {
        use JobPhase::{Abandoning, Backfill, Cleanup, Failed, Planned};
        let fence_is_over =
            matches!(job.phase, Planned | Backfill | Cleanup | Abandoning | Failed) && !measures.holds();
        let Some(pause) = measures.unrecorded().filter(|_| fence_is_over) else { return Ok(false) };
        match self.event(job, JobEvent::Held(pause)).await {
            // The catalog has no record of a fence that was proposed but never applied.
            Err(error) if error.reason == Reason::FailedPrecondition && !error.is_unknown() => {
                tracing::debug!(job = %job.id, %error, "pause was not recorded");
            }
            notified => notified?,
        }
        measures.recorded();
        let pause_ms = pause.write_us / 1_000;
        let max_pause_ms = job.options.max_pause_ms;
        if pause_ms > max_pause_ms.into() {
            tracing::info!(job = %job.id, pause_ms, max_pause_ms, "a fence exceeded the move's maximum pause");
        }
        Ok(true)
    }

    /// Measures the commit latency that a fence would see, using no-op steps: one on the source, and an empty chunk on
    /// the target. A target that cannot accept rows rejects the chunk.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: measures commit latency")]
    pub(super) async fn probe(
        &self,
        job: &SplitJob,
        observation: &Observation,
        measures: &mut Measurements,
    ) -> Result<(), Error> {
        let import = observation.import().ok_or_else(|| missing_state(job))?;
        let rows = ChunkRows::Tracked { from: import.tracked, to: import.tracked, rows: Vec::new() };
        let chunk = Chunk { armed_at: source(job, observation)?.job.armed_at, rows, close: None };
        let command = MoveCommand { job: job.id, epoch: job.epoch, step: MoveStep::ImportChunk(chunk) };
        let began = Instant::now();
        self.cluster.import(job.target, &command, began + STEP_TIMEOUT).await?;
        measures.target_committed(began.elapsed());
        // No job id is below 0, so this is a no-op.
        self.timed(measures, self.cluster.forget(job.source, JobId(0), Instant::now() + STEP_TIMEOUT)).await
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: measures commit latency")]
    pub(super) async fn timed(
        &self,
        measures: &mut Measurements,
        commit: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Error> {
        let began = Instant::now();
        commit.await?;
        measures.committed(began.elapsed());
        Ok(())
    }
}
