//! Driver bugs that tests inject ([`InjectedBug`]) to check that the groups and the catalog reject invalid steps.

use std::time::Instant;

use drover_catalog::Catalog;
use drover_catalog::job::{JobEvent, JobStep, SplitJob};
use drover_fsm::MoveCommand;
use drover_fsm::moving::{Activation, Chunk, ChunkRows, MoveStep};
use drover_guards::{InjectedBug, is_injected};
use drover_mvcc::RowChecksum;
use drover_types::{Error, JobEpoch, Timestamp};

use super::{Driver, STEP_TIMEOUT, missing_state};
use crate::observation::Observation;

impl Driver {
    /// Runs the injected bug that precedes `step`, if one is enabled.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    pub(super) async fn inject_bug(
        &self,
        job: &SplitJob,
        observation: &Observation,
        step: &JobStep,
        known: &Catalog,
    ) -> Result<(), Error> {
        let routes = known.routes().ok_or_else(|| missing_state(job))?;
        match step {
            JobStep::PrepareImport if is_injected(InjectedBug::ShardInUse) => {
                let shard = routes.of_group(job.target).next().ok_or_else(|| missing_state(job))?.shard;
                let prepare = MoveStep::PrepareImport { interval: job.interval.clone(), shard, source: job.source };
                self.step(job, job.target, prepare).await
            }
            JobStep::Event(JobEvent::Carve) if is_injected(InjectedBug::ActivateEarly) => {
                let activation = Activation {
                    route: routes.route_of(job.interval.start()).id,
                    acquired_version: routes.version(),
                    floor_ts: Timestamp::ZERO,
                    history_start: Timestamp::ZERO,
                    txn_horizon: Timestamp::ZERO,
                    record_horizon: Timestamp::ZERO,
                };
                self.step(job, job.target, MoveStep::Activate(activation)).await
            }
            JobStep::Event(JobEvent::Carve) if is_injected(InjectedBug::ReleaseEarly) => {
                self.step(job, job.source, MoveStep::Release { version: routes.version() }).await
            }
            JobStep::Event(JobEvent::Carve) if is_injected(InjectedBug::OldEpoch) => {
                let older = SplitJob { epoch: JobEpoch(job.epoch.0 - 1), ..job.clone() };
                self.event(&older, JobEvent::fail("an older epoch failed")).await
            }
            JobStep::HandOver if is_injected(InjectedBug::LateChunk) => {
                let import = observation.import().ok_or_else(|| missing_state(job))?;
                let rows = ChunkRows::Tracked { from: import.tracked, to: import.tracked, rows: Vec::new() };
                let chunk = Chunk { armed_at: import.armed_at, rows, close: Some(RowChecksum::default()) };
                let command = MoveCommand { job: job.id, epoch: job.epoch, step: MoveStep::ImportChunk(chunk) };
                self.cluster.import(job.target, &command, Instant::now() + STEP_TIMEOUT).await.map(drop)
            }
            _ => Ok(()),
        }
    }
}
