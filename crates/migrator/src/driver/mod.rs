//! Drives one job.

mod injected_bugs;
mod state;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::job::{
    Handover, HandoverTerms, JobEvent, JobPhase, JobProgress, JobStep, SplitJob, WaitingFor, next_step,
};
use drover_catalog::{Catalog, MOVES_RANGES};
use drover_fsm::MoveCommand;
use drover_fsm::moving::{Activation, Chunk, ChunkRows, ImportJob, MoveStep, SourceFacts};
use drover_keys::{GroupId, JobId, NodeId};
use drover_kv::{Error, Reason};
use drover_mvcc::{RowKind, RowSum};
use drover_raftgroup::{Group, Leadership};
use drover_transport::RateLimit;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;

use self::state::DriverState;
use crate::admission::may_begin;
use crate::chunk_size::ChunkSize;
use crate::cluster::{Cluster, Lag, Prefer};
use crate::convergence::writers_limit;
use crate::copy::{Round, RoundEnd, RoundResult, remaining_rows};
use crate::deferral::{DeferCause, Deferral};
use crate::measure::Measurements;
use crate::observation::{Observation, TrackerSize};
use crate::options::MigratorOptions;
use crate::projection::{Obstacle, fence_limit};
use crate::report::Report;
use crate::stall::commits_are_slow;
use crate::throttle::{Throttle, WriteLimit};

/// Timeouts for an observation and for a replicated step.
const OBSERVE_TIMEOUT: Duration = Duration::from_secs(1);
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a range checksum. It only catches a hung node; a dead node breaks the connection.
const CHECKSUM_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
/// A checksum that ran this long counts as progress even if it failed.
const LONG_CHECKSUM: Duration = Duration::from_secs(15);
/// Backoff after a failed step, and the poll interval while waiting.
const BACKOFF: Duration = Duration::from_millis(100);
/// The backoff while the range is fenced.
const FENCED_BACKOFF: Duration = Duration::from_millis(2);
/// How long a catch-up round runs before the driver checks convergence.
const CATCH_UP_ROUND: Duration = Duration::from_secs(2);
/// Interval for polling the source's tracker during a copy round.
const TRACKER_POLL: Duration = Duration::from_secs(1);
/// How long a probe stays valid as evidence of commit latency and of the target accepting rows.
const PROBE_TTL: Duration = Duration::from_secs(1);
/// How long a lagging source replica is used only as a last resort. If its link to the leader is broken, it will not
/// catch up soon.
const LAG_TTL: Duration = Duration::from_secs(30);
/// Poll interval while waiting for an operator. Catalog changes wake the driver immediately.
const IDLE_POLL: Duration = Duration::from_secs(5);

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
        let throttle = Throttle::default();
        tokio::select! {
            () = self.steps(&throttle) => self.cluster.directory().jobs().remove(self.job),
            () = throttle.hold(&self.cluster, self.job) => {}
        }
    }

    async fn steps(&self, throttle: &Throttle) {
        let mut state = DriverState::default();
        let mut catalog = self.group.fsm().catalog();
        loop {
            // Mark before observing, so that a change during the observation cuts the following wait short.
            catalog.mark_unchanged();
            let pause = match self.advance(&mut state, throttle, &catalog).await {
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
    async fn advance(
        &self,
        state: &mut DriverState,
        throttle: &Throttle,
        catalog: &watch::Receiver<Arc<Catalog>>,
    ) -> Result<Option<StepResult>, Error> {
        // Boxed: the nested borrows are too deep for a spawned task's type.
        let proven: BoxFuture<'_, _> =
            Box::pin(self.group.prove_leadership(&self.leadership, Instant::now() + OBSERVE_TIMEOUT));
        proven.await?;
        let known = Arc::clone(&catalog.borrow());
        let job = match known.job(self.job) {
            Some(job) if !job.phase.has_ended() => &**job,
            Some(_) | None => return Ok(None),
        };
        let observation: BoxFuture<'_, Observation> = Box::pin(self.observe(job, &known, state.measures.holds()));
        let observation = observation.await;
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
        if self.record_pause(job, &mut state.measures).await? {
            return Ok(Some(StepResult::Next));
        }
        if job.phase != JobPhase::Backfill || job.paused {
            (state.left_before, state.deferral) = (None, Deferral::default());
        }
        let observed = observation.observed(job, &state.measures, state.left_before, &self.options, now.into());
        let step = next_step(job, &observed);
        tracing::debug!(job = %job.id, epoch = %job.epoch, phase = %job.phase, ?step, "next job step");
        self.update_throttle(job, &observation, state, throttle, now);
        let import = observation.target.as_ref().and_then(|facts| facts.import.as_ref());
        let is_growing = matches!(job.phase, JobPhase::Backfill | JobPhase::Failed);
        if is_growing && state.size.is_none() && import.is_some_and(|import| !import.versions.done) {
            // Used only for progress reports and for the disk space that other moves must leave free.
            state.size = self.cluster.size(job.source, &job.interval, Instant::now() + OBSERVE_TIMEOUT).await.ok();
        }
        self.cluster.directory().jobs().set(state.report(job, &self.options).before(&observation, &step, now.into()));
        if let Some(why) = state.should_fail(job, &observation, &step, &observed, &self.options, now) {
            self.event(job, JobEvent::fail(&why)).await?;
            return Ok(Some(StepResult::Next));
        }
        let stores_busy = step == JobStep::Fence && observation.stores_are_busy() && state.affords_waiting();
        if stores_busy && state.deferral.should_defer(DeferCause::Stores, now) {
            return Ok(Some(self.defer_fence(DeferCause::Stores, state)));
        }
        // Under constant writes there is always more to copy, so no other step measures commit latency. The probe also
        // avoids fencing writes for a target that rejects rows.
        let is_due = step == JobStep::Fence || commits_are_slow(&step, observation.obstacle(job, &state.measures));
        if is_due && state.probed_at.is_none_or(|at| now.saturating_duration_since(at) >= PROBE_TTL) {
            return self.probe_before(job, &observation, &step, state, now).await.map(Some);
        }
        if step == (JobStep::CopyTracked { close: false }) {
            state.left_before = Some(observation.backlog().1);
            state.round = observation.tracker_progress().map(|tracker_progress| (tracker_progress, now));
        }
        if drover_guards::crashes_are_possible() {
            let injected: BoxFuture<'_, _> = Box::pin(self.inject_bug(job, &observation, &step, &known));
            if let Err(error) = injected.await {
                tracing::debug!(job = %job.id, %error, "injected bug was rejected");
            }
        }
        let stepped: BoxFuture<'_, _> = Box::pin(self.run_step(job, &observation, step, state, catalog));
        stepped.await.map(Some)
    }

    /// Runs a probe instead of `step`. Defers a fence if the probe shows that the disks are busy.
    async fn probe_before(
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

    fn defer_fence(&self, cause: DeferCause, state: &mut DriverState) -> StepResult {
        state.fence_deferred();
        self.report_wait(cause.explain().to_owned());
        StepResult::Waits(BACKOFF)
    }

    /// Records a finished fence's pause in the job's catalog record. Returns whether there was a pause to record.
    async fn record_pause(&self, job: &SplitJob, measures: &mut Measurements) -> Result<bool, Error> {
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

    /// Throttles the range's writers until the fence if the copy is not converging.
    fn update_throttle(
        &self,
        job: &SplitJob,
        observation: &Observation,
        state: &mut DriverState,
        throttle: &Throttle,
        now: Instant,
    ) {
        if job.phase != JobPhase::Backfill || job.paused || job.base.is_none() {
            (state.limit, state.round, state.falls_behind) = (None, None, false);
        }
        if let (Some((before, began)), Some(tracker_progress)) = (state.round.take(), observation.tracker_progress()) {
            let round = tracker_progress.since(&before, now.saturating_duration_since(began));
            state.measures.written(round.written_per_second());
            if round.is_significant() {
                state.falls_behind = !round.converges();
            }
            if observation.obstacle(job, &state.measures) == Some(Obstacle::Commits) {
                state.limit = None;
            } else if round.is_significant() {
                let limit = writers_limit(state.limit, &round, self.options.slowest_writers);
                if let Some(limit) = limit.filter(|_| limit != state.limit) {
                    tracing::info!(
                        job = %job.id,
                        written_bytes_per_second = round.written_per_second(),
                        limit_bytes_per_second = limit,
                        "the copy is not catching up; throttling writes to the range"
                    );
                }
                state.limit = limit;
            }
        }
        throttle.set(state.limit.map(|bytes_per_second| WriteLimit {
            source: job.source,
            epoch: job.epoch,
            bytes_per_second,
        }));
    }

    /// Observes the source and the target. `is_seen` is true if this driver already knows when the current fence began.
    async fn observe(&self, job: &SplitJob, catalog: &Catalog, is_seen: bool) -> Observation {
        let deadline = Instant::now() + OBSERVE_TIMEOUT;
        let (source, target) = tokio::join!(
            self.cluster.observe(job.source, job.id, deadline),
            self.cluster.observe(job.target, job.id, deadline)
        );
        let source = source.inspect_err(|error| tracing::debug!(job = %job.id, %error, "source poll failed")).ok();
        let target = target.inspect_err(|error| tracing::debug!(job = %job.id, %error, "target poll failed")).ok();
        let has_turn = may_begin(job, catalog.jobs().map(|job| &**job), self.options.jobs_at_once);
        let observation = Observation { source, target, now: None, incapable: !are_capable(job, catalog), has_turn };
        let needs_time = match job.phase {
            JobPhase::Planned | JobPhase::Backfill => observation.is_locked(),
            JobPhase::Fence | JobPhase::DeltaCopy | JobPhase::Cutover => !is_seen,
            JobPhase::Failed => true,
            JobPhase::Cleanup | JobPhase::Done | JobPhase::Abandoning | JobPhase::Abandoned => false,
        };
        match needs_time {
            true => Observation { now: self.cluster.fresh(deadline).await.ok(), ..observation },
            false => observation,
        }
    }

    async fn run_step(
        &self,
        job: &SplitJob,
        observation: &Observation,
        step: JobStep,
        state: &mut DriverState,
        catalog: &watch::Receiver<Arc<Catalog>>,
    ) -> Result<StepResult, Error> {
        let measures = &mut state.measures;
        match step {
            JobStep::Event(event) => self.timed(measures, self.event(job, event)).await?,
            JobStep::PrepareImport => {
                let (interval, shard, source) = (job.interval.clone(), job.shard, job.source);
                self.step(job, job.target, MoveStep::PrepareImport { interval, shard, source }).await?;
            }
            JobStep::Arm => {
                let (interval, target) = (job.interval.clone(), job.target);
                self.step(job, job.source, MoveStep::ArmMigration { interval, target }).await?;
            }
            JobStep::CopyVersions => {
                self.copy(job, observation, Some(RowKind::Version), false, state, catalog).await?;
            }
            JobStep::CopyRecords => self.copy(job, observation, Some(RowKind::Record), false, state, catalog).await?,
            JobStep::CopyTracked { close } => self.copy(job, observation, None, close, state, catalog).await?,
            JobStep::Scan => {
                let (armed_at, began) = (source(job, observation)?.job.armed_at, Instant::now());
                let computing: BoxFuture<'_, _> =
                    Box::pin(self.cluster.checksum(job.source, job.id, armed_at, Instant::now() + CHECKSUM_TIMEOUT));
                let checksum = tokio::select! {
                    biased;
                    checksum = computing => checksum.inspect_err(|_| {
                        if began.elapsed() > LONG_CHECKSUM {
                            state.measures.track_stall(false, Instant::now().into());
                        }
                    })?,
                    // Unlike a copy, ignore option changes: a checksum has no rate limit, and a restart would lose its
                    // progress.
                    () = until(catalog.clone(), |known| is_interrupted(job, known)) => return Ok(StepResult::Next),
                };
                self.event(job, JobEvent::Scanned(checksum)).await?;
            }
            JobStep::ResolveLocks => {
                let left = self.cluster.resolve_locks(&job.interval, Instant::now() + OBSERVE_TIMEOUT).await?;
                if left > 0 {
                    // The job now waits for locks, so any earlier error is obsolete.
                    state.failing = None;
                    return Ok(StepResult::Waits(FENCED_BACKOFF));
                }
            }
            JobStep::Fence => {
                measures.fence_proposed(job.fences + 1, Instant::now().into());
                let fence = JobEvent::Fence { copied: measures.copy_time() };
                // The source's log is authoritative. The catalog event only notifies coordinators early.
                let (fenced, notified) =
                    tokio::join!(self.step(job, job.source, MoveStep::ApplyWriteFence), self.event(job, fence));
                fenced.and(notified)?;
            }
            JobStep::FenceSource => self.step(job, job.source, MoveStep::ApplyWriteFence).await?,
            JobStep::Seal => self.step(job, job.source, MoveStep::Seal).await?,
            JobStep::CopyRest => {
                let copied: BoxFuture<'_, _> = Box::pin(self.copy(job, observation, None, true, state, catalog));
                let (copied, notified) = tokio::join!(copied, self.event(job, JobEvent::Sealed));
                copied.and(notified)?;
            }
            JobStep::CutOver => {
                measures.read_fence_proposed(Instant::now().into());
                let fenced = async {
                    let fenced = self.step(job, job.source, MoveStep::ArmReadFence);
                    let (fenced, notified) = tokio::join!(fenced, self.event(job, JobEvent::CutOver));
                    fenced.and(notified)
                };
                self.timed(measures, fenced).await?;
            }
            JobStep::FenceReads => {
                measures.read_fence_proposed(Instant::now().into());
                self.timed(measures, self.step(job, job.source, MoveStep::ArmReadFence)).await?;
            }
            JobStep::HandOver => self.transfer_ownership(job, observation).await?,
            JobStep::ClearSource => {
                self.step(job, job.source, MoveStep::Clear).await?;
                measures.released(Instant::now().into());
            }
            JobStep::ClearTarget => self.step(job, job.target, MoveStep::Clear).await?,
            JobStep::Activate => {
                self.activate(job).await?;
                measures.released(Instant::now().into());
            }
            JobStep::Release => {
                let version = handover(job)?.version;
                self.step(job, job.source, MoveStep::Release { version }).await?;
            }
            JobStep::RetireSource => {
                self.step(job, job.source, MoveStep::Retire).await?;
                measures.released(Instant::now().into());
            }
            JobStep::RetireTarget => self.step(job, job.target, MoveStep::Retire).await?,
            JobStep::Wait(WaitingFor::Resume | WaitingFor::Retry | WaitingFor::Turn | WaitingFor::Nothing) => {
                return Ok(StepResult::Waits(IDLE_POLL));
            }
            JobStep::Wait(WaitingFor::Writers) => {
                // The latency measurements may be stale.
                self.probe(job, observation, measures).await?;
                return Ok(StepResult::Waits(BACKOFF));
            }
            // The range is free, so nothing depends on this job.
            JobStep::Wait(WaitingFor::Target) if job.range_is_free => return Ok(StepResult::Waits(IDLE_POLL)),
            JobStep::Wait(WaitingFor::Source | WaitingFor::Target) => {
                return Ok(StepResult::Waits(if measures.holds() { FENCED_BACKOFF } else { BACKOFF }));
            }
        }
        Ok(StepResult::Next)
    }

    /// Copies rows of `kind`, or tracked writes, until none are left or the job changes.
    async fn copy(
        &self,
        job: &SplitJob,
        observation: &Observation,
        kind: Option<RowKind>,
        close: bool,
        state: &mut DriverState,
        catalog: &watch::Receiver<Arc<Catalog>>,
    ) -> Result<(), Error> {
        let source = source(job, observation)?;
        let import =
            observation.target.as_ref().and_then(|facts| facts.import.as_ref()).ok_or_else(|| missing_state(job))?;
        let copy = Some((source.job.armed_at, import.shard));
        if state.marks.0 != copy {
            state.marks = (copy, Arc::default());
        }
        let rows = remaining_rows(import, kind, close.then_some(source.job.sealed_at), &state.marks.1);
        let base = job.base.ok_or_else(|| missing_state(job));
        let close = match close {
            true => Some(base.map(|base| RowSum { hash: base.hash, rows: base.rows })?),
            false => None,
        };
        let size = state.size.unwrap_or(0);
        // Prefer the leader once the range is sealed, because it applies the seal first, and when a follower lags.
        state.lag.retain(|_, found| found.elapsed() < LAG_TTL);
        // The closing round ignores lag: a replica without the seal does not export, and a lagging one may now lead.
        let lag = &if close.is_some() { Lag::new() } else { state.lag.clone() };
        let prefer = if close.is_some() || !state.lag.is_empty() { Prefer::Leader } else { Prefer::Followers };
        let DriverState { measures, rate, limit: writers, delay, chunk_size, marks: (_, marks), .. } = state;
        let chunk_size = chunk_size.get_or_insert_with(|| ChunkSize::new(self.options.chunk_bytes));
        let limit = Some(job.options.max_bytes_per_second).filter(|rate| *rate > 0);
        // An operator may have changed the rate.
        rate.take_if(|rate| rate.bytes_per_second() != limit);
        let rate: &RateLimit = rate.get_or_insert_with(|| RateLimit::new(limit));
        let end = match kind {
            None if close.is_none() => {
                RoundEnd { tracked: Some(source.job.tracked_rows), at: Some(Instant::now() + CATCH_UP_ROUND) }
            }
            Some(_) | None => RoundEnd::default(),
        };
        let armed_at = source.job.armed_at;
        let limit_of_fence = close.map(|_| {
            let max_pause = Duration::from_millis(job.options.max_pause_ms.into());
            fence_limit(max_pause).saturating_sub(measures.fenced_for(Instant::now().into()))
        });
        let (cluster, options) = (&self.cluster, &self.options);
        let round = Round { cluster, options, job, armed_at, rows, close, rate, end, prefer, lag };
        let interrupted = job_changed(job, catalog.clone());
        let (listed, board) = (Mutex::new(TrackerSize::of(&source.job)), self.cluster.directory().jobs());
        let on_progress = |measures: &Measurements, import: &ImportJob| {
            let report = Report { job, options: &self.options, measures, size, limit: *writers };
            if let Some(known) = board.get(&[self.job]).pop() {
                board.set(report.during(known, import, *listed.lock()));
            }
        };
        let copied: BoxFuture<'_, _> =
            Box::pin(round.run(measures, delay, chunk_size, marks, interrupted, on_progress));
        let polling: BoxFuture<'_, Infallible> = Box::pin(self.poll_tracker(job, &listed));
        // A late chunk is harmless, but writers are waiting. Stop at the fence's time limit, or if the job is
        // cancelled.
        let is_late = async {
            match limit_of_fence {
                Some(left) => tokio::select! {
                    () = tokio::time::sleep(left) => true,
                    () = job_changed(job, catalog.clone()) => false,
                },
                None => std::future::pending().await,
            }
        };
        let result = tokio::select! {
            biased;
            copied = copied => copied?,
            never = polling => match never {},
            is_late = is_late => {
                let message = "the final copy round timed out while writes were paused";
                return if is_late { Err(Error::unknown(Reason::TimeoutIndefinite, message)) } else { Ok(()) };
            }
        };
        if let RoundResult::ReplicaLags(node) = result {
            state.lag.insert(node, Instant::now());
            // The replica stalled the round, so do not throttle the writers for it.
            state.round = None;
        }
        Ok(())
    }

    /// Polls the size of the source's tracker. A copy round can take hours, and writes continue meanwhile.
    async fn poll_tracker(&self, job: &SplitJob, listed: &Mutex<TrackerSize>) -> Infallible {
        loop {
            tokio::time::sleep(TRACKER_POLL).await;
            let facts = self.cluster.observe(job.source, job.id, Instant::now() + OBSERVE_TIMEOUT).await;
            if let Some(source) = facts.ok().and_then(|facts| facts.source) {
                *listed.lock() = TrackerSize::of(&source.job);
            }
        }
    }

    /// Assigns the range to the target in the catalog. The source has stopped serving, so a fresh floor timestamp is
    /// above everything that it served.
    async fn transfer_ownership(&self, job: &SplitJob, observation: &Observation) -> Result<(), Error> {
        let SourceFacts { history_start, txn_horizon, record_horizon, .. } = *source(job, observation)?;
        let highest = observation.target.as_ref().and_then(|facts| Some(facts.import.as_ref()?.highest));
        let fresh = self.cluster.fresh(Instant::now() + STEP_TIMEOUT).await?;
        let floor_ts = fresh.max(highest.ok_or_else(|| missing_state(job))?);
        self.event(job, JobEvent::HandOver(HandoverTerms { floor_ts, history_start, txn_horizon, record_horizon }))
            .await
    }

    async fn activate(&self, job: &SplitJob) -> Result<(), Error> {
        let Handover { version, terms } = *handover(job)?;
        let activation = Activation {
            route: job.own_route.ok_or_else(|| missing_state(job))?,
            acquired_version: version,
            floor_ts: terms.floor_ts,
            history_start: terms.history_start,
            txn_horizon: terms.txn_horizon,
            record_horizon: terms.record_horizon,
        };
        self.step(job, job.target, MoveStep::Activate(activation)).await
    }

    async fn step(&self, job: &SplitJob, group: GroupId, step: MoveStep) -> Result<(), Error> {
        let command = MoveCommand { job: job.id, epoch: job.epoch, step };
        self.cluster.step(group, &command, Instant::now() + STEP_TIMEOUT).await.map(drop)
    }

    async fn event(&self, job: &SplitJob, event: JobEvent) -> Result<(), Error> {
        self.cluster.event(job.id, job.epoch, event, Instant::now() + STEP_TIMEOUT).await
    }

    /// Measures the commit latency that a fence would see, using no-op steps: one on the source, and an empty chunk on
    /// the target. A target that cannot accept rows rejects the chunk.
    async fn probe(&self, job: &SplitJob, observation: &Observation, measures: &mut Measurements) -> Result<(), Error> {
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

    async fn timed(
        &self,
        measures: &mut Measurements,
        commit: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Error> {
        let began = Instant::now();
        commit.await?;
        measures.committed(began.elapsed());
        Ok(())
    }

    /// Publishes what the job is waiting for.
    fn report_wait(&self, waits_for: String) {
        let board = self.cluster.directory().jobs();
        let known = board.get(&[self.job]).pop();
        board.set(JobProgress { job: self.job, waits_for, ..known.unwrap_or_default() });
    }
}

/// Waits until the job's options change or the job is interrupted.
async fn job_changed(job: &SplitJob, catalog: watch::Receiver<Arc<Catalog>>) {
    let has_other_options = |known: &Catalog| known.job(job.id).is_some_and(|now| now.options != job.options);
    until(catalog, |known| has_other_options(known) || is_interrupted(job, known)).await;
}

async fn until(mut catalog: watch::Receiver<Arc<Catalog>>, predicate: impl Fn(&Catalog) -> bool) {
    // The channel closes only when the local replica is gone, which also ends the driver.
    let _ = catalog.wait_for(|known| predicate(known)).await;
}

/// Whether the job is gone, has a new epoch or pause state, or involves a node that cannot move ranges.
fn is_interrupted(job: &SplitJob, known: &Catalog) -> bool {
    known.job(job.id).is_none_or(|now| (now.epoch, now.paused) != (job.epoch, job.paused)) || !are_capable(job, known)
}

/// Whether every node that hosts one of the job's groups can move ranges.
fn are_capable(job: &SplitJob, catalog: &Catalog) -> bool {
    catalog.all_have(MOVES_RANGES, &holders(job, catalog)).is_ok()
}

/// The nodes that host a replica of one of the job's groups.
fn holders(job: &SplitJob, catalog: &Catalog) -> BTreeSet<NodeId> {
    let groups = job.groups();
    let replicas = groups.iter().filter_map(|group| catalog.group(*group)).flat_map(|group| group.replicas.keys());
    replicas.copied().collect()
}

fn source<'a>(job: &SplitJob, observation: &'a Observation) -> Result<&'a SourceFacts, Error> {
    observation.source.as_ref().and_then(|facts| facts.source.as_ref()).ok_or_else(|| missing_state(job))
}

fn handover(job: &SplitJob) -> Result<&Handover, Error> {
    job.handover.as_ref().ok_or_else(|| missing_state(job))
}

/// The error for state that a step needs but that is missing. The driver then observes the job again.
fn missing_state(job: &SplitJob) -> Error {
    Error::definite(Reason::FailedPrecondition, format!("job {} has changed; nothing was changed", job.id))
}
