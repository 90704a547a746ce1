//! Executes the step that the catalog chose, by proposing entries to the source, the target and the catalog.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::Catalog;
use drover_catalog::job::{Handover, HandoverTerms, JobEvent, JobStep, SplitJob, WaitingFor};
use drover_fsm::MoveCommand;
use drover_fsm::moving::{Activation, MoveStep, SourceFacts};
use drover_mvcc::RowKind;
use drover_types::{Error, GroupId};
use futures::FutureExt;
use tokio::sync::watch;

use super::observe::{is_interrupted, until};
use super::state::DriverState;
use super::{BACKOFF, Driver, FENCED_BACKOFF, OBSERVE_TIMEOUT, STEP_TIMEOUT, StepResult, missing_state, source};
use crate::measure::Measurements;
use crate::observation::Observation;

/// Timeout for a range checksum. It only catches a hung node; a dead node breaks the connection.
const CHECKSUM_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
/// A checksum that ran this long counts as progress even if it failed.
const LONG_CHECKSUM: Duration = Duration::from_secs(15);
/// Poll interval while waiting for an operator. Catalog changes wake the driver immediately.
const IDLE_POLL: Duration = Duration::from_secs(5);

impl Driver {
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets deadlines and times fences")]
    pub(super) async fn run_step(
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
                let prepare = catalog.borrow().routes().map(|routes| MoveStep::prepare(job, routes));
                self.step(job, job.target, prepare.ok_or_else(|| missing_state(job))?).await?;
            }
            JobStep::Arm => {
                let interval = job.interval.clone();
                let target = job.target;
                self.step(job, job.source, MoveStep::ArmMigration { interval, target }).await?;
            }
            JobStep::CopyVersions => {
                if !self.link(job, observation, state, catalog).boxed().await? {
                    self.copy(job, observation, Some(RowKind::Version), false, state, catalog).await?;
                }
            }
            JobStep::CopyRecords => self.copy(job, observation, Some(RowKind::Record), false, state, catalog).await?,
            JobStep::CopyTracked { close } => self.copy(job, observation, None, close, state, catalog).await?,
            JobStep::Scan => self.checksum_source(job, observation, measures, catalog).await?,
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
                let copied = self.copy(job, observation, None, true, state, catalog).boxed();
                // The export depends on the source's seal, not on the catalog's record of it. Running both at once
                // takes one commit out of the write pause.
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
            JobStep::Wait(what) => {
                return self.wait_time(job, observation, what, measures).await.map(StepResult::Waits);
            }
        }
        Ok(StepResult::Next)
    }

    /// Records the checksum of the source's rows in the catalog, unless the job is interrupted first.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets the deadline and times the checksum")]
    async fn checksum_source(
        &self,
        job: &SplitJob,
        observation: &Observation,
        measures: &mut Measurements,
        catalog: &watch::Receiver<Arc<Catalog>>,
    ) -> Result<(), Error> {
        let armed_at = source(job, observation)?.job.armed_at;
        let began = Instant::now();
        let computing = self.cluster.checksum(job.source, job.id, armed_at, began + CHECKSUM_TIMEOUT).boxed();
        let checksum = tokio::select! {
            biased;
            checksum = computing => checksum.inspect_err(|_| {
                if began.elapsed() > LONG_CHECKSUM {
                    measures.track_stall(false, Instant::now().into());
                }
            })?,
            // Unlike a copy, ignore option changes, because a checksum has no rate limit.
            () = until(catalog.clone(), |known| is_interrupted(job, known)) => return Ok(()),
        };
        self.event(job, JobEvent::Scanned(checksum)).await
    }

    /// How long a job that waits for `what` sleeps before the next observation.
    async fn wait_time(
        &self,
        job: &SplitJob,
        observation: &Observation,
        what: WaitingFor,
        measures: &mut Measurements,
    ) -> Result<Duration, Error> {
        Ok(match what {
            WaitingFor::Resume | WaitingFor::Retry | WaitingFor::Turn | WaitingFor::Nothing => IDLE_POLL,
            WaitingFor::Writers => {
                // The latency measurements may be stale.
                self.probe(job, observation, measures).await?;
                BACKOFF
            }
            // The range is free, so nothing depends on this job.
            WaitingFor::Target if job.range_is_free => IDLE_POLL,
            WaitingFor::Source | WaitingFor::Target if measures.holds() => FENCED_BACKOFF,
            WaitingFor::Source | WaitingFor::Target => BACKOFF,
        })
    }

    /// Assigns the range to the target in the catalog. The source has stopped serving, so a fresh floor timestamp is
    /// above everything that it served.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    async fn transfer_ownership(&self, job: &SplitJob, observation: &Observation) -> Result<(), Error> {
        let SourceFacts { history_start, txn_horizon, record_horizon, .. } = *source(job, observation)?;
        let highest = observation.import().map(|import| import.highest);
        let fresh = self.cluster.fresh_timestamp(Instant::now() + STEP_TIMEOUT).await?;
        let floor_ts = fresh.max(highest.ok_or_else(|| missing_state(job))?);
        // Store the terms in the catalog with the handover. Any later driver can then activate the target with the same
        // values, even if the source is unreachable.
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

    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    pub(super) async fn step(&self, job: &SplitJob, group: GroupId, step: MoveStep) -> Result<(), Error> {
        let command = MoveCommand { job: job.id, epoch: job.epoch, step };
        self.cluster.step(group, &command, Instant::now() + STEP_TIMEOUT).await
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    pub(super) async fn event(&self, job: &SplitJob, event: JobEvent) -> Result<(), Error> {
        self.cluster.event(job, event, Instant::now() + STEP_TIMEOUT).await
    }
}

fn handover(job: &SplitJob) -> Result<&Handover, Error> {
    job.handover.as_ref().ok_or_else(|| missing_state(job))
}
