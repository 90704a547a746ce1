//! Drives one job: the loop that observes the job ([`observe`]), chooses the next step, and runs it ([`step`]).
//!
//! The catalog's pure `next_step` makes the choice. The driver adds what depends on measurements: when to defer a
//! fence, throttle the writers or fail a stalled job. It runs until the job ends, and is dropped with the leadership.
//!
//! # Invariants
//!
//! - Each iteration proves leadership of the default group before it reads the job.
//! - After a failed step, the driver backs off and observes again. It assumes nothing about the step's outcome.
//! - Its memory holds no progress of the job, so the next leader's driver starts from an empty state.

mod copy;
mod fence;
mod injected_bugs;
mod link;
mod observe;
mod state;
mod step;

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::Catalog;
use drover_catalog::job::{JobEvent, JobPhase, JobProgress, JobStep, SplitJob, WaitingFor, next_step};
use drover_fsm::moving::SourceFacts;
use drover_raftgroup::{Group, Leadership};
use drover_types::{Error, JobId, Reason};
use futures::FutureExt;
use tokio::sync::watch;

use self::state::DriverState;
use crate::MigratorOptions;
use crate::budget::LASTING_MISS;
use crate::cluster::Cluster;
use crate::deferral::{DeferCause, Deferral};
use crate::observation::Observation;
use crate::stall::{commits_are_slow, is_copying};

/// Timeouts for an observation that writers may be waiting for, and for any other request.
const OBSERVE_TIMEOUT: Duration = Duration::from_secs(1);
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Backoff after a failed step, and the poll interval while waiting.
const BACKOFF: Duration = Duration::from_millis(100);
/// The backoff while the range is fenced.
const FENCED_BACKOFF: Duration = Duration::from_millis(2);
/// How long a probe stays valid as evidence of commit latency and of the target accepting rows.
const PROBE_TTL: Duration = Duration::from_secs(1);

/// Drives one job while this node leads the default group.
pub(crate) struct Driver {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) options: MigratorOptions,
    /// The local replica of the default group.
    pub(crate) group: Arc<Group>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) job: JobId,
}

/// The result of a step.
enum StepResult {
    /// Run the next step immediately.
    Next,
    /// Wait this long, or until the catalog changes.
    Waits(Duration),
}

impl Driver {
    /// Runs until the job ends. Drop the future when leadership is lost.
    pub(crate) async fn run(self) {
        let state = DriverState::default();
        let throttle = state.throttle.clone();
        tokio::select! {
            () = self.steps(state) => self.cluster.directory().jobs().remove(self.job),
            () = throttle.hold(&self.cluster, self.job) => {}
        }
    }

    async fn steps(&self, mut state: DriverState) {
        let mut catalog = self.group.fsm().catalog();
        loop {
            // Mark before observing, so that a change during the observation cuts the following wait short.
            catalog.mark_unchanged();
            let pause = match self.advance(&mut state, &catalog).await {
                Ok(None) => return,
                Ok(Some(StepResult::Next)) => {
                    state.failing = None;
                    continue;
                }
                Ok(Some(StepResult::Waits(pause))) => pause,
                Err(error) => {
                    tracing::debug!(job = %self.job, %error, "job step failed; retrying");
                    // An interrupted round is not a valid sample of the write rate.
                    state.round = None;
                    state.carryover.export = None;
                    state.failing = Some(error.to_string());
                    self.report_wait(error.to_string());
                    if state.measures.holds() { FENCED_BACKOFF } else { BACKOFF }
                }
            };
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                changed = catalog.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Observes the job and runs one step. Returns `None` if the job has ended.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: passes the time to each decision")]
    async fn advance(
        &self,
        state: &mut DriverState,
        catalog: &watch::Receiver<Arc<Catalog>>,
    ) -> Result<Option<StepResult>, Error> {
        // A saturated leader may need seconds to respond, and the move may be what relieves it. But a fence must be lifted
        // on time, and a new driver does not know yet whether there is one.
        let timeout = if state.is_copying && !state.measures.holds() { STEP_TIMEOUT } else { OBSERVE_TIMEOUT };
        let began = Instant::now();
        // Boxed: the nested borrows are too deep for a spawned task's type.
        self.group.confirm_leadership(&self.leadership, began + timeout).boxed().await?;
        // Read the catalog only after the proof, which waits for apply. A new leader could otherwise act on a phase
        // that the job has already left.
        let known = Arc::clone(&catalog.borrow());
        let Some(job) = known.job(self.job).filter(|job| !job.phase.has_ended()) else { return Ok(None) };
        let observation = self.observe(job, &known, state.measures.holds(), timeout).boxed().await;
        state.is_copying = is_copying(job);
        let now = Instant::now();
        if let Some(held) = observation.writes_held(job) {
            state.measures.seen(held, held && observation.reads_held(), observation.held_before(job), now.into());
        }
        if job.phase == JobPhase::Failed {
            state.measures.forget_lifted();
        }
        if let Some(locks) = observation.locks() {
            state.measures.locks.seen(locks, self.options.old_lock, now.into());
        }
        // Record the last fence's pause before choosing a step. It exists only in this driver's memory, and the next
        // step may end the job.
        if self.record_pause(job, &mut state.measures).await? {
            return Ok(Some(StepResult::Next));
        }
        state.note_long_backlog(observation.tracker_progress());
        if job.phase != JobPhase::Backfill || job.paused {
            state.left_before = None;
            state.deferral = Deferral::default();
        }
        let observed = observation.observed(job, &state.measures, state.left_before, &self.options, now.into());
        let step = next_step(job, &observed);
        tracing::debug!(job = %job.id, epoch = %job.epoch, phase = %job.phase, ?step, "next job step");
        // An export that nobody reads holds a part of its connection's window.
        state.carryover.export.take_if(|_| step != JobStep::CopyTracked { close: false });
        self.update_throttle(job, &observation, state, now);
        let missed = state.track_miss(job, observation.obstacle(job, &state.measures), now);
        if missed.is_some_and(|time| time >= LASTING_MISS) && self.raise_budget(job, state, catalog).await? {
            return Ok(Some(StepResult::Next));
        }
        let import = observation.import();
        let is_growing = matches!(job.phase, JobPhase::Backfill | JobPhase::Failed);
        if is_growing && state.size.is_none() && import.is_some_and(|import| !import.versions.done) {
            // Used for progress reports, the choice of table files, and the disk space that other moves must leave free.
            state.size = self.cluster.size(job.source, &job.interval, Instant::now() + timeout).await.ok();
        }
        let progress = state.report(job, &self.options).before(&observation, &step, now.into());
        match step {
            // Keep the last figures, since a group that did not respond has reported none.
            JobStep::Wait(WaitingFor::Source | WaitingFor::Target) if state.is_copying => {
                self.report_wait(progress.waits_for);
            }
            _ => self.cluster.directory().jobs().set(progress),
        }
        if let Some(why) = state.should_fail(job, &observation, &step, &observed, &self.options, now) {
            self.event(job, JobEvent::fail(&why)).await?;
            return Ok(Some(StepResult::Next));
        }
        let stores_busy = step == JobStep::Fence && observation.stores_are_busy() && state.waits_for_stores(job);
        if stores_busy && state.deferral.should_defer(DeferCause::Stores, now) {
            return Ok(Some(self.defer_fence(DeferCause::Stores, state)));
        }
        // Under constant writes there is always more to copy, so no other step measures commit latency. The probe also
        // avoids fencing writes for a target that rejects rows.
        let is_due = step == JobStep::Fence || commits_are_slow(&step, observation.obstacle(job, &state.measures));
        // The observation does not age the probe, or a slow group would be probed for ever.
        if is_due && state.probed_at.is_none_or(|at| began.saturating_duration_since(at) >= PROBE_TTL) {
            return self.probe_before(job, &observation, &step, state, now).await.map(Some);
        }
        if step == (JobStep::CopyTracked { close: false }) {
            state.left_before = Some(observation.backlog().bytes);
            state.round = observation.tracker_progress().map(|tracker_progress| (tracker_progress, now));
        }
        if drover_guards::crashes_are_possible()
            && let Err(error) = self.inject_bug(job, &observation, &step, &known).boxed().await
        {
            tracing::debug!(job = %job.id, %error, "injected bug was rejected");
        }
        self.run_step(job, &observation, step, state, catalog).boxed().await.map(Some)
    }

    /// Publishes what the job is waiting for.
    fn report_wait(&self, waits_for: String) {
        let board = self.cluster.directory().jobs();
        let known = board.get(&[self.job]).pop();
        board.set(JobProgress { job: self.job, waits_for, ..known.unwrap_or_default() });
    }
}

fn source<'a>(job: &SplitJob, observation: &'a Observation) -> Result<&'a SourceFacts, Error> {
    observation.source_facts().ok_or_else(|| missing_state(job))
}

/// The error for state that a step needs but that is missing. The driver then observes the job again.
fn missing_state(job: &SplitJob) -> Error {
    Error::definite(Reason::FailedPrecondition, format!("job {} has changed; nothing was changed", job.id))
}
