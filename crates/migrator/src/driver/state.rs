//! The state that a driver keeps between steps, and the decisions derived from it. Does no I/O.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::job::{JobStep, Observed, SplitJob};
use drover_fsm::moving::ImportJob;
use drover_keys::ShardId;
use drover_mvcc::CopyMarks;
use drover_transport::RateLimit;

use crate::MigratorOptions;
use crate::chunk_size::ChunkSize;
use crate::cluster::Lag;
use crate::copy::PacingDelay;
use crate::deferral::{Deferral, is_stable};
use crate::measure::Measurements;
use crate::observation::{Observation, TrackerProgress};
use crate::report::Report;
use crate::stall::{ProgressSignals, should_fail, stall};
use crate::throttle::Throttle;

/// How long a lagging source replica is used only as a last resort. If its link to the leader is broken, it will not
/// catch up soon.
const LAG_TTL: Duration = Duration::from_secs(30);

/// A driver's in-memory state. It is safe to lose: the next driver starts from the default.
#[derive(Default)]
pub(super) struct DriverState {
    pub(super) measures: Measurements,
    /// The copy's rate limiter.
    pub(super) rate: Option<RateLimit>,
    /// The tracker positions and time at the start of the last catch-up round.
    pub(super) round: Option<(TrackerProgress, Instant)>,
    /// The backlog in bytes at the start of the last catch-up round.
    pub(super) left_before: Option<u64>,
    /// Replicas that recently lagged behind the source leader.
    pub(super) lag: Lag,
    /// The pacing delay after the last chunk.
    pub(super) delay: PacingDelay,
    /// The chunk size, set by the first copy round.
    pub(super) chunk_size: Option<ChunkSize>,
    /// The copy's identity (arming index and shard), and the tracked writes that it already covers.
    pub(super) marks: (Option<(u64, ShardId)>, Arc<CopyMarks>),
    /// Whether the last round copied table files and failed.
    pub(super) tables_failed: bool,
    /// When commit latency was last probed.
    pub(super) probed_at: Option<Instant>,
    /// How long the next fence has been deferred.
    pub(super) deferral: Deferral,
    /// The last step's error, if it failed.
    pub(super) failing: Option<String>,
    /// The target's import progress at the last observation.
    last_import: Option<ImportJob>,
    /// Whether the copy failed to converge in the last round.
    pub(super) falls_behind: bool,
    /// The write limit, in bytes per second.
    pub(super) limit: Option<u64>,
    /// Passes `limit` to the source leader.
    pub(super) throttle: Throttle,
    /// The range's size in the source's store in bytes, once fetched.
    pub(super) size: Option<u64>,
}

impl DriverState {
    pub(super) fn report<'a>(&'a self, job: &'a SplitJob, options: &'a MigratorOptions) -> Report<'a> {
        Report { job, options, measures: &self.measures, size: self.size.unwrap_or(0), limit: self.limit }
    }

    /// Forgets the replicas whose lag was detected at least [`LAG_TTL`] before `now`.
    pub(super) fn expire_lag(&mut self, now: Instant) {
        self.lag.retain(|_, found| now.saturating_duration_since(*found) < LAG_TTL);
    }

    /// Whether deferring the fence for busy stores is worthwhile. It is not if writers are throttled until the fence or
    /// outrun the copy, because the pause may not fit the budget again.
    pub(super) fn can_wait(&self) -> bool {
        self.limit.is_none() && !self.falls_behind
    }

    /// Whether a probe of duration `took` shows stable latency. Compares against the fastest commit only if the job can
    /// afford to wait.
    pub(super) fn is_stable(&self, took: Duration, max_pause: Duration) -> bool {
        is_stable(took, self.measures.quickest_commit().filter(|_| self.can_wait()), max_pause)
    }

    /// Resets the state that a deferral invalidates. Writes continue meanwhile, so a larger backlog does not mean that
    /// catch-up rounds have stopped helping; assuming so would copy that backlog under the fence. The wait is also
    /// deliberate, so it does not count as a failing step.
    pub(super) fn fence_deferred(&mut self) {
        (self.left_before, self.probed_at, self.failing) = (None, None, None);
    }

    /// Records the job's progress. Returns the failure message if the job should fail now.
    pub(super) fn should_fail(
        &mut self,
        job: &SplitJob,
        observation: &Observation,
        step: &JobStep,
        observed: &Observed,
        options: &MigratorOptions,
        now: Instant,
    ) -> Option<String> {
        let import = observation.target.as_ref().and_then(|facts| facts.import.as_ref());
        let signals = ProgressSignals {
            advanced: import.is_some() && import != self.last_import.as_ref(),
            failing: self.failing.as_deref(),
            falls_behind: self.falls_behind && !observed.pause_fits,
            obstacle: observation.obstacle(job, &self.measures),
        };
        self.last_import = import.cloned().or(self.last_import.take());
        let stall = stall(job, step, signals);
        let stalled = self.measures.track_stall(stall.is_some(), now.into());
        let cause = should_fail(job, stall, stalled, options.catch_up, self.measures.lifted())?;
        Some(cause.explain(job, &self.measures, observation.projected(&self.measures)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::projection::{Estimate, is_worth_a_round};

    #[test]
    fn slower_commits_defer_the_fence_unless_writers_are_throttled() {
        let (ms, mut state) = (Duration::from_millis, DriverState::default());
        for took in [9, 2, 17, 9] {
            state.measures.committed(ms(took));
        }
        assert!(!state.is_stable(ms(18), ms(100)));
        state.limit = Some(1 << 20);
        assert!(state.is_stable(ms(18), ms(100)));
    }

    #[test]
    fn the_backlog_from_a_deferral_is_copied_before_the_fence() {
        let commit = Duration::from_millis(3);
        let gathered = Estimate {
            remaining_bytes: 500_000,
            bytes_per_second: 10_000_000,
            commit,
            target_commit: commit,
            drain: Duration::ZERO,
        };
        let mut state = DriverState { left_before: Some(10_000), ..DriverState::default() };
        assert!(!is_worth_a_round(&gathered, state.left_before), "rounds stop when the backlog grows");
        state.fence_deferred();
        assert!(is_worth_a_round(&gathered, state.left_before));
    }
}
