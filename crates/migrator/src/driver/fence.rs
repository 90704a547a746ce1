//! Measurements around a fence: probes commit latency before it, defers it while latency is unstable, and records its
//! pause afterwards.

use std::time::{Duration, Instant};

use drover_catalog::job::{JobEvent, JobPhase, JobStep, SplitJob};
use drover_fsm::MoveCommand;
use drover_fsm::moving::{Chunk, ChunkRows, MoveStep};
use drover_keys::JobId;
use drover_kv::{Error, Reason};

use super::state::DriverState;
use super::{BACKOFF, Driver, STEP_TIMEOUT, StepResult, missing_state, source};
use crate::deferral::DeferCause;
use crate::measure::Measurements;
use crate::observation::Observation;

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
        let (probed_at, max_pause) = (Instant::now(), Duration::from_millis(job.options.max_pause_ms.into()));
        let commits_slow = *step == JobStep::Fence && !state.is_stable(probed_at - began, max_pause);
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
        let import =
            observation.target.as_ref().and_then(|facts| facts.import.as_ref()).ok_or_else(|| missing_state(job))?;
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
