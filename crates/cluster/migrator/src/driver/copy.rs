//! Sets up and supervises copy rounds, and throttles the writers if the copy does not converge.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::Catalog;
use drover_catalog::job::{JobPhase, SplitJob};
use drover_fsm::moving::ImportJob;
use drover_mvcc::{RowChecksum, RowKind};
use drover_transport::RateLimit;
use drover_types::{Error, Reason};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::observe::job_changed;
use super::state::DriverState;
use super::{Driver, STEP_TIMEOUT, missing_state, source};
use crate::chunk_size::ChunkSize;
use crate::cluster::{Lag, Prefer};
use crate::convergence::{RoundOutcome, writers_limit};
use crate::copy::{Round, RoundEnd, RoundResult, remaining_rows};
use crate::measure::Measurements;
use crate::observation::{Observation, TrackerSize};
use crate::overrun::{Overrun, Totals};
use crate::projection::{Obstacle, fence_limit, max_pause};
use crate::report::Report;
use crate::tables::{Carrier, CarrierChoice};
use crate::throttle::Throttle;

/// How long a catch-up round runs before the driver checks convergence.
const CATCH_UP_ROUND: Duration = Duration::from_secs(2);
/// Interval for polling the source's tracker during a copy round.
const TRACKER_POLL: Duration = Duration::from_secs(1);

/// What a running round shares with the polls beside it.
struct LiveRound<'a> {
    listed: TrackerSize,
    imported_bytes: u64,
    /// The write limit, in bytes per second.
    limit: &'a mut Option<u64>,
}

impl Driver {
    /// Throttles the range's writers until the fence if the copy is not converging.
    pub(super) fn update_throttle(
        &self,
        job: &SplitJob,
        observation: &Observation,
        state: &mut DriverState,
        now: Instant,
    ) {
        if job.phase != JobPhase::Backfill || job.paused {
            state.limit = None;
            state.round = None;
            state.falls_behind = false;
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
                state.limit = self.next_limit(state.limit, &round);
            }
        }
        state.throttle.set(job, state.limit);
    }

    fn next_limit(&self, current: Option<u64>, round: &RoundOutcome) -> Option<u64> {
        let limit = writers_limit(current, round, self.options.slowest_writers);
        if let Some(limit) = limit.filter(|_| limit != current) {
            tracing::info!(
                job = %self.job,
                written_bytes_per_second = round.written_per_second(),
                limit_bytes_per_second = limit,
                "the copy is not catching up; throttling writes to the range"
            );
        }
        limit
    }

    /// Copies rows of `kind`, or tracked writes, until none are left or the job changes.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: times a copy round")]
    pub(super) async fn copy(
        &self,
        job: &SplitJob,
        observation: &Observation,
        kind: Option<RowKind>,
        close: bool,
        state: &mut DriverState,
        catalog: &watch::Receiver<Arc<Catalog>>,
    ) -> Result<(), Error> {
        let source = source(job, observation)?;
        let import = observation.import().ok_or_else(|| missing_state(job))?;
        let copy = Some((source.job.armed_at, import.shard));
        if state.marks.0 != copy {
            state.marks = (copy, Arc::default());
        }
        let rows = remaining_rows(import, kind, close.then_some(source.job.sealed_at), &state.marks.1);
        let base = job.base.map(|base| RowChecksum { hash: base.hash, rows: base.rows });
        let close = if close { Some(base.ok_or_else(|| missing_state(job))?) } else { None };
        let size = state.size.unwrap_or(0);
        // Prefer the leader once the range is sealed, because it applies the seal first, and when a follower lags.
        state.expire_lag(Instant::now());
        // The closing round ignores lag: a replica without the seal does not export, and a lagging one may now lead.
        let lag = &if close.is_some() { Lag::new() } else { state.lag.clone() };
        let prefer = if close.is_some() || !state.lag.is_empty() { Prefer::Leader } else { Prefer::Followers };
        let limit = Some(job.options.max_bytes_per_second).filter(|rate| *rate > 0);
        let choice = CarrierChoice {
            chunk_bytes: self.options.chunk_bytes as u64,
            max_bytes_per_second: limit,
            estimated: size,
            imported: import.bytes,
            has_failed: std::mem::take(&mut state.tables_failed),
        };
        let may_use_tables = self.options.uses_tables && kind == Some(RowKind::Version);
        let carrier = if may_use_tables { choice.carrier() } else { Carrier::Log { until: None } };
        let is_backfill = kind == Some(RowKind::Version);
        let DriverState { measures, throttle, tables_failed, rate, carryover, marks: (_, marks), .. } = state;
        let chunk_size = state.chunk_size.get_or_insert_with(|| ChunkSize::new(self.options.chunk_bytes));
        // An operator may have changed the rate.
        rate.take_if(|rate| rate.bytes_per_second() != limit);
        let rate: &RateLimit = rate.get_or_insert_with(|| RateLimit::new(limit));
        let end = match carrier {
            _ if kind.is_none() && close.is_none() => RoundEnd {
                tracked: Some(source.job.tracked_rows),
                bytes: None,
                at: Some(Instant::now() + CATCH_UP_ROUND),
            },
            Carrier::Log { until } => RoundEnd { bytes: until, ..RoundEnd::default() },
            Carrier::Tables => RoundEnd::default(),
        };
        let armed_at = source.job.armed_at;
        let fence_left = fence_limit(max_pause(job)).saturating_sub(measures.fenced_for(Instant::now().into()));
        let cluster = &self.cluster;
        let options = &self.options;
        let interrupted = job_changed(job, catalog.clone());
        let listed = TrackerSize::of(&source.job);
        let board = self.cluster.directory().jobs();
        let live = Mutex::new(LiveRound { listed, imported_bytes: import.bytes, limit: &mut state.limit });
        let is_urgent = &|| *live.lock().limit == Some(options.slowest_writers);
        let round = Round { cluster, options, job, armed_at, rows, close, rate, end, prefer, lag, is_urgent };
        let on_progress = |measures: &Measurements, import: &ImportJob| {
            let mut live = live.lock();
            live.imported_bytes = import.bytes;
            let report = Report { job, options: &self.options, measures, size, limit: *live.limit };
            if let Some(known) = board.get(&[self.job]).pop() {
                board.set(report.during(known, import, live.listed));
            }
        };
        let copied: BoxFuture<'_, _> = match carrier {
            Carrier::Log { .. } => {
                Box::pin(round.run(measures, carryover, chunk_size, marks, interrupted, on_progress))
            }
            Carrier::Tables => Box::pin(round.run_tables(measures, tables_failed, marks, interrupted, on_progress)),
        };
        let polling: BoxFuture<'_, !> = Box::pin(self.poll_tracker(job, &live, is_backfill, state.size, throttle));
        // A late chunk is harmless, but writers are waiting. Stop at the fence's time limit, or if the job is
        // cancelled.
        let result = tokio::select! {
            biased;
            copied = copied => copied?,
            never = polling => match never {},
            () = job_changed(job, catalog.clone()), if close.is_some() => return Ok(()),
            () = tokio::time::sleep(fence_left), if close.is_some() => {
                let message = "the final copy round timed out while writes were paused";
                return Err(Error::unknown(Reason::TimeoutIndefinite, message));
            }
        };
        if let RoundResult::ReplicaLags(node) = result {
            state.lag.insert(node, Instant::now());
            // The replica stalled the round, so do not throttle the writers for it.
            state.round = None;
        }
        Ok(())
    }

    /// Polls the size of the source's tracker. A copy round can take hours, and writes continue meanwhile. Also
    /// throttles the writers if a backfill overruns the range's `size`.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    async fn poll_tracker(
        &self,
        job: &SplitJob,
        live: &Mutex<LiveRound<'_>>,
        is_backfill: bool,
        mut size: Option<u64>,
        throttle: &Throttle,
    ) -> ! {
        let mut overrun = Overrun::default();
        loop {
            tokio::time::sleep(TRACKER_POLL).await;
            if is_backfill && size.is_none() {
                size = self.cluster.size(job.source, &job.interval, Instant::now() + STEP_TIMEOUT).await.ok();
            }
            let facts = self.cluster.observe(job.source, job.id, Instant::now() + STEP_TIMEOUT).await;
            let Some(source) = facts.ok().and_then(|facts| facts.source) else { continue };
            let mut live = live.lock();
            live.listed = TrackerSize::of(&source.job);
            let totals =
                Totals { written_bytes: live.listed.bytes, imported_bytes: live.imported_bytes, at: Instant::now() };
            if let Some(round) = size.filter(|_| is_backfill).and_then(|size| overrun.observe(size, totals)) {
                *live.limit = self.next_limit(*live.limit, &round);
                throttle.set(job, *live.limit);
            }
        }
    }
}
