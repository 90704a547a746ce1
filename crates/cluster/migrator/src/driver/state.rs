//! The state that a driver keeps between steps, and the decisions derived from it. Does no I/O.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::job::{JobPhase, JobStep, Observed, SplitJob};
use drover_fsm::moving::ImportJob;
use drover_mvcc::CopyMarks;
use drover_transport::RateLimit;
use drover_types::ShardId;

use crate::MigratorOptions;
use crate::chunk_size::ChunkSize;
use crate::cluster::Lag;
use crate::copy::Carryover;
use crate::deferral::{Deferral, is_stable};
use crate::measure::Measurements;
use crate::observation::{Observation, TrackerProgress};
use crate::projection::Obstacle;
use crate::report::Report;
use crate::stall::{ProgressSignals, Stall, should_fail, stall};
use crate::throttle::Throttle;

/// How long a lagging source replica is used only as a last resort. If its link to the leader is broken, it will not
/// catch up soon.
const LAG_TTL: Duration = Duration::from_secs(30);

/// A driver's in-memory state. It is safe to lose: the next driver starts from the default.
#[derive(Default)]
pub(super) struct DriverState {
    pub(super) measures: Measurements,
    /// Whether the job was in a phase before its fence at the last observation.
    pub(super) is_copying: bool,
    /// The copy's rate limiter.
    pub(super) rate: Option<RateLimit>,
    /// The tracker positions and time at the start of the last catch-up round.
    pub(super) round: Option<(TrackerProgress, Instant)>,
    /// The backlog in bytes at the start of the last catch-up round.
    pub(super) left_before: Option<u64>,
    /// Replicas that recently lagged behind the source leader.
    pub(super) lag: Lag,
    /// What the last copy round left for the next one.
    pub(super) carryover: Carryover,
    /// The chunk size, set by the first copy round.
    pub(super) chunk_size: Option<ChunkSize>,
    /// The copy's identity (arming index and shard), and the tracked writes that it already covers.
    pub(super) marks: (Option<(u64, ShardId)>, Arc<CopyMarks>),
    /// Whether this driver has found that the range's files cannot be linked.
    pub(super) must_copy: bool,
    /// Whether the last round copied table files and failed.
    pub(super) tables_failed: bool,
    /// When commit latency was last probed.
    pub(super) probed_at: Option<Instant>,
    /// How long the next fence has been deferred.
    pub(super) deferral: Deferral,
    /// The budgets that this driver's last raise may have left the job with.
    pub(super) own_budgets_ms: Vec<u32>,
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

    /// Whether the job's fence waits for flushes and compactions. Those of a copy soon end. A large store
    /// is often compacting anyway, so waiting would make a link take longer the larger its source is.
    pub(super) fn waits_for_stores(&self, job: &SplitJob) -> bool {
        self.can_wait() && !job.is_linked()
    }

    /// Whether a probe of duration `took` shows stable latency. Compares against the fastest commit only if the job can
    /// afford to wait.
    pub(super) fn is_stable(&self, took: Duration, max_pause: Duration) -> bool {
        is_stable(took, self.measures.quickest_commit().filter(|_| self.can_wait()), max_pause)
    }

    /// Lets a backlog of many rounds take as long as it needs, provided that it shrinks. A round that time cuts short
    /// says nothing about how small the backlog can get, so it neither ends the catch-up nor counts as a missed pause.
    pub(super) fn note_long_backlog(&mut self, progress: Option<TrackerProgress>) {
        if let Some(((before, _), now)) = self.round.zip(progress)
            && now.copied_rows < before.listed.rows
            && now.since(&before, Duration::ZERO).converges()
        {
            self.left_before = None;
            self.measures.forget_miss();
        }
    }

    /// Resets the state that a deferral invalidates. Writes continue meanwhile, so a larger backlog does not mean that
    /// catch-up rounds have stopped helping; assuming so would copy that backlog under the fence. The wait is also
    /// deliberate, so it does not count as a failing step.
    pub(super) fn fence_deferred(&mut self) {
        self.left_before = None;
        self.probed_at = None;
        self.failing = None;
    }

    /// Times a finished copy that an `obstacle` keeps from its fence. Returns for how long, if one does so now.
    pub(super) fn track_miss(&mut self, job: &SplitJob, obstacle: Option<Obstacle>, now: Instant) -> Option<Duration> {
        if job.phase != JobPhase::Backfill || job.paused || job.base.is_none() {
            self.measures.forget_miss();
            return None;
        }
        obstacle?;
        self.measures.miss(job.options.max_pause_ms, now.into());
        Some(self.measures.missed_for(now.into()))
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
        let import = observation.import();
        let signals = ProgressSignals {
            advanced: import.is_some() && import != self.last_import.as_ref(),
            failing: self.failing.as_deref(),
            falls_behind: self.falls_behind && !observed.pause_fits,
            obstacle: observation.obstacle(job, &self.measures),
        };
        self.last_import = import.cloned().or(self.last_import.take());
        let stall = stall(job, step, signals);
        let stalled = self.measures.track_stall(stall.is_some(), now.into());
        // Short rounds look like progress, even if each leaves too much for the pause.
        let missed = signals.obstacle.filter(|_| self.measures.missed_for(now.into()) > options.catch_up);
        let cause = should_fail(job, stall, stalled, options.catch_up, self.measures.lifted())
            .or(missed.map(|obstacle| stall.unwrap_or(Stall::Pause(obstacle))))?;
        Some(cause.explain(job, &self.measures, observation.projected(&self.measures)))
    }
}

#[cfg(test)]
mod tests {
    use drover_catalog::job::BaseChecksum;

    use super::*;
    use crate::observation::TrackerSize;
    use crate::projection::{Estimate, is_worth_a_round};
    use crate::test_job::job;

    #[test]
    fn a_job_that_keeps_missing_its_pause_fails_although_it_fits_now_and_then() {
        let began = Instant::now();
        let options = MigratorOptions::default();
        let seen = Observation::default();
        let mut state = DriverState::default();
        let mut job = job(1, JobPhase::Backfill);
        job.base = Some(BaseChecksum { armed_at: 1, hash: 0, rows: 0 });
        // Columns: the minute, the budget, the latency of a commit, and whether the job fails.
        for (minute, budget_ms, commit_ms, fails) in [
            (0, 100, 50, false),
            (5, 100, 1, false),
            (11, 200, 50, false),
            (15, 200, 1, false),
            (20, 200, 50, false),
            (22, 200, 50, true),
        ] {
            let now = began + Duration::from_secs(60 * minute);
            let step = JobStep::CopyTracked { close: false };
            job.options.max_pause_ms = budget_ms;
            (0..20).for_each(|_| state.measures.committed(Duration::from_millis(commit_ms)));
            state.track_miss(&job, seen.obstacle(&job, &state.measures), now);
            let observed = seen.observed(&job, &state.measures, None, &options, now.into());
            assert_eq!(state.should_fail(&job, &seen, &step, &observed, &options, now).is_some(), fails, "{minute}");
        }
    }

    #[test]
    fn slower_commits_defer_the_fence_unless_writers_are_throttled() {
        let ms = Duration::from_millis;
        let mut state = DriverState::default();
        for took in [9, 2, 17, 9] {
            state.measures.committed(ms(took));
        }
        assert!(!state.is_stable(ms(18), ms(100)));
        state.limit = Some(1 << 20);
        assert!(state.is_stable(ms(18), ms(100)));
    }

    #[test]
    fn only_a_copy_waits_for_busy_stores() {
        let state = DriverState::default();
        let with_base = |base| SplitJob { base: Some(base), ..job(1, JobPhase::Backfill) };
        assert!(state.waits_for_stores(&with_base(BaseChecksum { armed_at: 1, hash: 0, rows: 0 })));
        assert!(!state.waits_for_stores(&with_base(BaseChecksum::OF_LINK)));
    }

    #[test]
    fn rounds_go_on_while_they_shrink_a_backlog_that_outlasts_them() {
        let at = |rows, copied_rows| TrackerProgress { listed: TrackerSize { rows, bytes: 100 * rows }, copied_rows };
        // Rows listed and copied after a round that began with a backlog of 1,000, and whether rounds go on in any case.
        for (rows, copied, goes_on) in [(1_010, 100, true), (1_090, 100, false), (1_700, 1_000, false)] {
            let round = Some((at(1_000, 0), Instant::now()));
            let mut state = DriverState { round, left_before: Some(100_000), ..DriverState::default() };
            state.note_long_backlog(Some(at(rows, copied)));
            assert_eq!(state.left_before.is_none(), goes_on, "{copied} of {rows}");
        }
    }

    #[test]
    fn the_backlog_from_a_deferral_is_copied_before_the_fence() {
        let commit = Duration::from_millis(3);
        let gathered =
            Estimate { remaining_bytes: 500_000, bytes_per_second: 10_000_000, commit, ..Estimate::default() };
        let mut state = DriverState { left_before: Some(10_000), ..DriverState::default() };
        assert!(!is_worth_a_round(&gathered, state.left_before), "rounds stop when the backlog grows");
        state.fence_deferred();
        assert!(is_worth_a_round(&gathered, state.left_before));
    }
}
