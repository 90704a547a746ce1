//! The observation of source and target from which a driver chooses the next step. Does no I/O.

use std::time::Duration;

use drover_catalog::job::{ImportView, JobPhase, Observed, SourceView, SplitJob};
use drover_fsm::moving::{Fence, ImportJob, MoveFacts, SourceFacts, SourceJob};
use drover_types::{PhysicalMs, Timestamp};
use tokio::time::Instant;

use crate::MigratorOptions;
use crate::convergence::RoundOutcome;
use crate::locks::LockSample;
use crate::measure::Measurements;
use crate::projection::{
    Estimate, Obstacle, estimated_bytes, fence_limit, is_worth_a_round, max_pause, obstacle, projected_pause,
};

/// The state of the source and the target. A side is `None` if it did not respond.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observation {
    pub(crate) source: Option<MoveFacts>,
    pub(crate) target: Option<MoveFacts>,
    /// The oracle's time, fetched only when a decision needs it.
    pub(crate) now: Option<Timestamp>,
    /// Whether a node that hosts one of the job's groups cannot move ranges.
    pub(crate) incapable: bool,
    /// Whether the concurrency limit lets the job start.
    pub(crate) has_turn: bool,
}

/// The size of the source's write tracker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct TrackerSize {
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
}

impl TrackerSize {
    pub(crate) fn of(source: &SourceJob) -> Self {
        Self { rows: source.tracked_rows, bytes: source.tracked_bytes }
    }

    /// The backlog after copying the first `copied` rows.
    pub(crate) fn backlog(&self, copied: u64) -> Backlog {
        let rows = self.rows.saturating_sub(copied);
        Backlog { rows, bytes: estimated_bytes(rows, self.rows, self.bytes) }
    }
}

/// The tracked writes that remain to be copied.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Backlog {
    pub(crate) rows: u64,
    /// An estimate.
    pub(crate) bytes: u64,
}

/// The size of the source's tracker and the copy's position in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TrackerProgress {
    pub(crate) listed: TrackerSize,
    pub(crate) copied_rows: u64,
}

impl TrackerProgress {
    /// The progress since `before`, which was observed `took` ago.
    pub(crate) fn since(&self, before: &TrackerProgress, took: Duration) -> RoundOutcome {
        let bytes = |rows| estimated_bytes(rows, self.listed.rows, self.listed.bytes);
        RoundOutcome {
            written_bytes: bytes(self.listed.rows.saturating_sub(before.listed.rows)),
            copied_bytes: bytes(self.copied_rows.saturating_sub(before.copied_rows)),
            took,
        }
    }
}

impl Observation {
    /// The target's copy, if the target responded and has one.
    pub(crate) fn import(&self) -> Option<&ImportJob> {
        self.target.as_ref()?.import.as_ref()
    }

    /// The source's state of the job, if the source responded and has any.
    pub(crate) fn source_facts(&self) -> Option<&SourceFacts> {
        self.source.as_ref()?.source.as_ref()
    }

    /// The backlog of tracked writes.
    pub(crate) fn backlog(&self) -> Backlog {
        let listed = self.source_facts().map(|source| TrackerSize::of(&source.job)).unwrap_or_default();
        listed.backlog(self.import().map_or(0, |import| import.tracked))
    }

    /// Whether the source or target leader is flushing, compacting or deleting log files. Only a probe detects busy
    /// followers.
    pub(crate) fn stores_are_busy(&self) -> bool {
        [&self.source, &self.target].into_iter().flatten().any(|facts| facts.store_is_busy)
    }

    /// Whether the source refuses reads.
    pub(crate) fn reads_held(&self) -> bool {
        self.fence().is_some_and(|fence| fence == Fence::Read)
    }

    /// Whether writes to the range are paused, or `None` if unknown.
    pub(crate) fn writes_held(&self, job: &SplitJob) -> Option<bool> {
        let closed = self.source.is_some().then(|| self.fence().is_some_and(|fence| fence > Fence::Open));
        match job.phase {
            JobPhase::Planned | JobPhase::Backfill | JobPhase::Abandoning | JobPhase::Failed => closed,
            JobPhase::Fence | JobPhase::DeltaCopy => Some(true),
            // Reachable or not, the target cannot serve before the catalog assigns it the range.
            JobPhase::Cutover if !job.is_handed_over() => Some(true),
            // The target serves as soon as it activates the range, regardless of the job's phase.
            JobPhase::Cutover => self.target.as_ref().map(|target| target.import_view() != ImportView::Retired),
            JobPhase::Cleanup | JobPhase::Done | JobPhase::Abandoned => Some(false),
        }
    }

    fn fence(&self) -> Option<Fence> {
        Some(self.source_facts()?.job.fence)
    }

    /// The age, according to the catalog, of a fence inherited from another driver. The count restarts with each phase,
    /// which is close enough: the phases follow each other quickly, or the fence is lifted.
    pub(crate) fn held_before(&self, job: &SplitJob) -> Duration {
        let is_held = matches!(job.phase, JobPhase::Fence | JobPhase::DeltaCopy | JobPhase::Cutover);
        let now = self.now.filter(|_| is_held).map_or(0, |now| now.physical().unix_ms());
        Duration::from_millis(now.saturating_sub(job.changed.unix_ms()))
    }

    /// The tracker's size and the copy's position, or `None` if either is unknown.
    pub(crate) fn tracker_progress(&self) -> Option<TrackerProgress> {
        let listed = TrackerSize::of(&self.source_facts()?.job);
        let copied_rows = self.import()?.tracked;
        Some(TrackerProgress { listed, copied_rows })
    }

    /// The projected write pause for a fence that starts now.
    pub(crate) fn projected(&self, measures: &Measurements) -> Duration {
        projected_pause(&estimate(self.backlog().bytes, measures))
    }

    /// Why the projected pause exceeds the job's budget, if it does.
    pub(crate) fn obstacle(&self, job: &SplitJob, measures: &Measurements) -> Option<Obstacle> {
        obstacle(&estimate(self.backlog().bytes, measures), max_pause(job))
    }

    /// The range's locks, or `None` if the source reported no state for the job.
    pub(crate) fn locks(&self) -> Option<LockSample> {
        Some(LockSample { oldest: self.source_facts()?.oldest_lock, oracle: self.now })
    }

    /// Whether the source reported a lock in the range.
    pub(crate) fn is_locked(&self) -> bool {
        self.locks().is_some_and(|locks| locks.oldest.is_some())
    }

    /// Builds the input for choosing the next step. `left_before` is the backlog in bytes before the last catch-up
    /// round.
    pub(crate) fn observed(
        &self,
        job: &SplitJob,
        measures: &Measurements,
        left_before: Option<u64>,
        options: &MigratorOptions,
        now: Instant,
    ) -> Observed {
        Observed {
            source: self.source.as_ref().map_or(SourceView::Unreachable, MoveFacts::source_view),
            target: self.target.as_ref().map_or(ImportView::Unreachable, MoveFacts::import_view),
            pause_fits: measures.cooldown_left(now).is_none()
                && self.projected(measures) <= max_pause(job)
                && !is_worth_a_round(&estimate(self.backlog().bytes, measures), left_before),
            old_lock: measures.locks.are_old(),
            locked: self.is_locked(),
            overrun: measures.fenced_for(now) > fence_limit(max_pause(job)),
            failed_for_long: job.phase == JobPhase::Failed
                && job.failure.as_ref().is_some_and(|failure| self.is_past(failure.at, options.failed_copy_kept)),
            incapable: self.incapable,
            has_turn: self.has_turn,
        }
    }

    /// Whether `at` is more than `age` before the oracle's time. False if that time is unknown.
    fn is_past(&self, at: PhysicalMs, age: Duration) -> bool {
        let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        self.now.is_some_and(|now| at.saturating_add_ms(age_ms) < now.physical())
    }
}

pub(crate) fn estimate(remaining_bytes: u64, measures: &Measurements) -> Estimate {
    Estimate {
        remaining_bytes,
        bytes_per_second: measures.bytes_per_second(),
        commit: measures.commit(),
        target_commit: measures.target_commit(),
        drain: measures.locks.drain(),
    }
}

#[cfg(test)]
mod tests {
    use drover_catalog::job::{Handover, HandoverTerms};
    use drover_types::CatalogVersion;

    use super::*;
    use crate::test_job::job;

    #[test]
    fn a_cutover_pauses_writes_until_the_target_serves_the_range() {
        let at = Timestamp::ZERO;
        let terms = HandoverTerms { floor_ts: at, history_start: at, txn_horizon: at, record_horizon: at };
        let handed_over = Some(Handover { version: CatalogVersion::FIRST, terms });
        let serves =
            Observation { target: Some(MoveFacts { retired: true, ..MoveFacts::default() }), ..Observation::default() };
        let table = [
            ("target unreachable", None, Observation::default(), Some(true)),
            ("target unreachable and possibly serving", handed_over, Observation::default(), None),
            ("target serving", handed_over, serves, Some(false)),
        ];
        for (case, handover, observation, expect) in table {
            let job = SplitJob { handover, ..job(1, JobPhase::Cutover) };
            assert_eq!(observation.writes_held(&job), expect, "{case}");
        }
    }
}
