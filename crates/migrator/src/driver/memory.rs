//! What a driver remembers between two steps, and what it concludes from that. Pure.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::job::{JobStep, Observed, SplitJob};
use drover_fsm::moving::ImportJob;
use drover_keys::ShardId;
use drover_mvcc::CopyMarks;
use drover_transport::RateLimit;

use crate::calm::{PutOff, is_calm};
use crate::cluster::Lag;
use crate::copy::Rest;
use crate::look::{Lists, Look};
use crate::measure::Measures;
use crate::options::MigratorOptions;
use crate::patience::{Signs, gives_up, stall};
use crate::portion::PortionSize;
use crate::report::Report;

/// What a driver remembers of its job: whoever drives it next does without.
#[derive(Default)]
pub(super) struct Memory {
    pub(super) measures: Measures,
    /// How fast rows may be copied.
    pub(super) rate: Option<RateLimit>,
    /// What the source and the target had when the last round of catching up began.
    pub(super) round: Option<(Lists, Instant)>,
    /// Bytes of the source's list that were not copied when the last round of catching up began.
    pub(super) left_before: Option<u64>,
    /// Whose replicas had less than the leader of the source lately.
    pub(super) lag: Lag,
    /// What pacing owes from the last portion.
    pub(super) rest: Rest,
    /// How large portions are, once something was copied.
    pub(super) portion: Option<PortionSize>,
    /// What a copy has of the source's list already, and which copy it is: that of an arming into a shard.
    pub(super) marks: (Option<(u64, ShardId)>, Arc<CopyMarks>),
    /// When the commits of a fence were last rehearsed.
    pub(super) rehearsed: Option<Instant>,
    /// Since when the next fence waits for a calm moment.
    pub(super) put_off: PutOff,
    /// Why the last step did not work, if it did not.
    pub(super) failing: Option<String>,
    /// What the target had taken in at the last look.
    taken_in: Option<ImportJob>,
    /// The copy did not gain on the writers in the last round.
    pub(super) falls_behind: bool,
    /// How fast the writers may be, in bytes a second.
    pub(super) limit: Option<u64>,
    /// What the range takes in the store of the source, once that was asked.
    pub(super) size: Option<u64>,
}

impl Memory {
    pub(super) fn report<'a>(&'a self, job: &'a SplitJob, options: &'a MigratorOptions) -> Report<'a> {
        Report { job, options, measures: &self.measures, size: self.size.unwrap_or(0), limit: self.limit }
    }

    /// Whether waiting for stores costs less than it gains. Not where writers are slowed down until the fence, or outrun the copy: the pause may
    /// not fit again.
    pub(super) fn affords_waiting(&self) -> bool {
        self.limit.is_none() && !self.falls_behind
    }

    /// Whether a rehearsal that `took` so long shows a calm moment. Commits that are merely slower than they can be are waited out where that is afforded.
    pub(super) fn is_calm(&self, took: Duration, max_pause: Duration) -> bool {
        is_calm(took, self.measures.quickest_commit().filter(|_| self.affords_waiting()), max_pause)
    }

    /// Writers go on meanwhile. That more is left afterwards than before the last round is no sign that rounds have ceased to help: all that
    /// gathers would be copied behind the fence. And the job waits by its own choice, not for a step that has failed.
    pub(super) fn fence_is_put_off(&mut self) {
        (self.left_before, self.rehearsed, self.failing) = (None, None, None);
    }

    /// Takes note of how the job gets on; why it fails now, if it does.
    pub(super) fn gives_up(
        &mut self,
        job: &SplitJob,
        look: &Look,
        step: &JobStep,
        observed: &Observed,
        options: &MigratorOptions,
        now: Instant,
    ) -> Option<String> {
        let import = look.target.as_ref().and_then(|facts| facts.import.as_ref());
        let signs = Signs {
            gains: import.is_some() && import != self.taken_in.as_ref(),
            failing: self.failing.as_deref(),
            falls_behind: self.falls_behind && !observed.pause_fits,
            obstacle: look.obstacle(job, &self.measures),
        };
        self.taken_in = import.cloned().or(self.taken_in.take());
        let stall = stall(job, step, signs);
        let stalled = self.measures.catching_up(stall.is_some(), now.into());
        let cause = gives_up(job, stall, stalled, options.catch_up, self.measures.lifted())?;
        Some(cause.explain(job, &self.measures, look.projected(&self.measures)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::projection::{Estimate, is_worth_a_round};

    #[test]
    fn commits_that_are_slower_than_they_were_are_waited_out_unless_writers_are_slowed_down() {
        let (ms, mut memory) = (Duration::from_millis, Memory::default());
        for took in [9, 2, 17, 9] {
            memory.measures.committed(ms(took));
        }
        assert!(!memory.is_calm(ms(18), ms(100)));
        memory.limit = Some(1 << 20);
        assert!(memory.is_calm(ms(18), ms(100)));
    }

    #[test]
    fn what_gathers_while_a_fence_is_put_off_is_copied_before_it() {
        let commit = Duration::from_millis(3);
        let gathered = Estimate {
            remaining_bytes: 500_000,
            bytes_per_second: 10_000_000,
            commit,
            target_commit: commit,
            drain: Duration::ZERO,
        };
        let mut memory = Memory { left_before: Some(10_000), ..Memory::default() };
        assert!(!is_worth_a_round(&gathered, memory.left_before), "rounds that leave ever more come to an end");
        memory.fence_is_put_off();
        assert!(is_worth_a_round(&gathered, memory.left_before));
    }
}
