//! What is known when the next step of a job is decided.

use std::time::Duration;

use drover_catalog::job::{ImportView, JobPhase, Observed, SourceView, SplitJob};
use drover_fsm::moving::{Fence, MoveFacts, SourceJob};
use drover_hlc::{PhysicalMs, Timestamp};
use tokio::time::Instant;

use crate::convergence::RoundOutcome;
use crate::locks::Sighting;
use crate::measure::Measures;
use crate::options::MigratorOptions;
use crate::projection::{Estimate, Obstacle, fence_limit, is_worth_a_round, likely_bytes, obstacle, projected_pause};

/// What source and target say; `None`: nothing, for now.
#[derive(Debug, Clone, Default)]
pub(crate) struct Look {
    pub(crate) source: Option<MoveFacts>,
    pub(crate) target: Option<MoveFacts>,
    /// By the oracle; only where something depends on it.
    pub(crate) now: Option<Timestamp>,
    /// A node that holds a replica of a group concerned cannot move ranges.
    pub(crate) incapable: bool,
    /// It may begin beside the other jobs.
    pub(crate) has_turn: bool,
}

/// What the source has listed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Listed {
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
}

impl Listed {
    pub(crate) fn of(source: &SourceJob) -> Self {
        Self { rows: source.tracked_rows, bytes: source.tracked_bytes }
    }

    /// What of it is not copied, if the first `copied` rows are: rows, and the bytes they are likely to have.
    pub(crate) fn behind(&self, copied: u64) -> (u64, u64) {
        let rows = self.rows.saturating_sub(copied);
        (rows, likely_bytes(rows, self.rows, self.bytes))
    }
}

/// How far the list of the source and its copy are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lists {
    pub(crate) listed: Listed,
    pub(crate) copied_rows: u64,
}

impl Lists {
    /// What has happened since `before`, which was seen so long ago.
    pub(crate) fn since(&self, before: &Lists, took: Duration) -> RoundOutcome {
        let bytes = |rows| likely_bytes(rows, self.listed.rows, self.listed.bytes);
        RoundOutcome {
            written_bytes: bytes(self.listed.rows.saturating_sub(before.listed.rows)),
            copied_bytes: bytes(self.copied_rows.saturating_sub(before.copied_rows)),
            took,
        }
    }
}

impl Look {
    /// What of the source's list is not copied: rows, and the bytes they are likely to have.
    pub(crate) fn behind(&self) -> (u64, u64) {
        let source = self.source.as_ref().and_then(|facts| facts.source.as_ref());
        let import = self.target.as_ref().and_then(|facts| facts.import.as_ref());
        let listed = source.map(|source| Listed::of(&source.job)).unwrap_or_default();
        listed.behind(import.map_or(0, |import| import.tracked))
    }

    /// Whether the store of the source's or the target's leader flushes or compacts, or its log gives files back. Of the followers only a rehearsal tells.
    pub(crate) fn stores_are_busy(&self) -> bool {
        [&self.source, &self.target].into_iter().flatten().any(|facts| facts.store_is_busy)
    }

    /// Whether the source refuses reads.
    pub(crate) fn reads_held(&self) -> bool {
        self.fence().is_some_and(|fence| fence == Fence::Read)
    }

    /// Whether writes to the range are held back; `None` if that cannot be told.
    pub(crate) fn writes_held(&self, job: &SplitJob) -> Option<bool> {
        let closed = self.source.is_some().then(|| self.fence().is_some_and(|fence| fence > Fence::Open));
        match job.phase {
            JobPhase::Planned | JobPhase::Backfill | JobPhase::Abandoning | JobPhase::Failed => closed,
            JobPhase::Fence | JobPhase::DeltaCopy => Some(true),
            // Whether the target can be asked or not: it does not serve before the catalog names it.
            JobPhase::Cutover if !job.is_handed_over() => Some(true),
            // The target serves as soon as it has activated the range, whatever the catalog says of the job.
            JobPhase::Cutover => {
                let target = self.target.as_ref()?;
                Some(target.import_view() != ImportView::Retired)
            }
            JobPhase::Cleanup | JobPhase::Done | JobPhase::Abandoned => Some(false),
        }
    }

    fn fence(&self) -> Option<Fence> {
        Some(self.source.as_ref()?.source.as_ref()?.job.fence)
    }

    /// For how long the catalog has known a fence that somebody else has set, and this driver has not seen until now. Each phase
    /// behind it counts anew: they follow each other soon, or the fence is lifted.
    pub(crate) fn held_before(&self, job: &SplitJob) -> Duration {
        let is_held = matches!(job.phase, JobPhase::Fence | JobPhase::DeltaCopy | JobPhase::Cutover);
        let now = self.now.filter(|_| is_held).map_or(0, |now| now.physical().unix_ms());
        Duration::from_millis(now.saturating_sub(job.changed.unix_ms()))
    }

    /// How far the list of the source and its copy are; `None` if that cannot be told.
    pub(crate) fn lists(&self) -> Option<Lists> {
        let listed = Listed::of(&self.source.as_ref()?.source.as_ref()?.job);
        let copied_rows = self.target.as_ref()?.import.as_ref()?.tracked;
        Some(Lists { listed, copied_rows })
    }

    /// How long writes would be held back from now on.
    pub(crate) fn projected(&self, measures: &Measures) -> Duration {
        projected_pause(&estimate(self.behind().1, measures))
    }

    /// What stands in the way of a pause that fits.
    pub(crate) fn obstacle(&self, job: &SplitJob, measures: &Measures) -> Option<Obstacle> {
        obstacle(&estimate(self.behind().1, measures), Duration::from_millis(job.options.max_pause_ms.into()))
    }

    /// What is seen of the locks in the range; `None` if the source says nothing of it.
    pub(crate) fn locks(&self) -> Option<Sighting> {
        Some(Sighting { oldest: self.source.as_ref()?.source.as_ref()?.oldest_lock, oracle: self.now })
    }

    /// Whether a lock is seen to stand in the range.
    pub(crate) fn is_locked(&self) -> bool {
        self.locks().is_some_and(|locks| locks.oldest.is_some())
    }

    /// What the next step depends on. `left_before`: what was behind before the last round of catching up.
    pub(crate) fn observed(
        &self,
        job: &SplitJob,
        measures: &Measures,
        left_before: Option<u64>,
        options: &MigratorOptions,
        now: Instant,
    ) -> Observed {
        let max_pause = Duration::from_millis(job.options.max_pause_ms.into());
        Observed {
            source: self.source.as_ref().map_or(SourceView::Unreachable, MoveFacts::source_view),
            target: self.target.as_ref().map_or(ImportView::Unreachable, MoveFacts::import_view),
            pause_fits: measures.stays_open(now).is_none()
                && self.projected(measures) <= max_pause
                && !is_worth_a_round(&estimate(self.behind().1, measures), left_before),
            old_lock: measures.locks.are_old(),
            locked: self.is_locked(),
            overrun: measures.fenced_for(now) > fence_limit(max_pause),
            failed_for_long: job.phase == JobPhase::Failed
                && job.failure.as_ref().is_some_and(|failure| self.is_past(failure.at, options.failed_copy_kept)),
            incapable: self.incapable,
            has_turn: self.has_turn,
        }
    }

    /// Whether `at` is longer ago than `age`, by the oracle. Without its time nothing is.
    fn is_past(&self, at: PhysicalMs, age: Duration) -> bool {
        let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        self.now.is_some_and(|now| at.saturating_add_ms(age_ms) < now.physical())
    }
}

pub(crate) fn estimate(remaining_bytes: u64, measures: &Measures) -> Estimate {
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
    use drover_keys::CatalogVersion;

    use super::*;
    use crate::test_job::job;

    #[test]
    fn a_cutover_holds_writes_back_until_the_target_serves_which_it_never_does_before_the_catalog_names_it() {
        let at = Timestamp::ZERO;
        let terms = HandoverTerms { floor_ts: at, history_start: at, txn_horizon: at, record_horizon: at };
        let handed_over = Some(Handover { version: CatalogVersion::FIRST, terms });
        let serves = Look { target: Some(MoveFacts { retired: true, ..MoveFacts::default() }), ..Look::default() };
        let table = [
            ("the target cannot be asked", None, Look::default(), Some(true)),
            ("it cannot, and may serve", handed_over, Look::default(), None),
            ("it serves", handed_over, serves, Some(false)),
        ];
        for (case, handover, look, expect) in table {
            let job = SplitJob { handover, ..job(1, JobPhase::Cutover) };
            assert_eq!(look.writes_held(&job), expect, "{case}");
        }
    }
}
