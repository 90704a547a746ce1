//! The failures of one store, log or directory over time.

use std::time::Duration;

use crate::healing::Grade;

/// How long a suspicion must last before a node acts on it.
pub const TOLERANCE: Duration = Duration::from_secs(15);
/// Cap on the time that one failure adds to a suspicion's duration. Otherwise two short faults with a slow check
/// between them would look like one long fault.
const MAX_STEP: Duration = Duration::from_secs(5);
/// A fault that recurs this many times also counts as persistent, so that a replica that keeps stopping is eventually
/// replaced.
const MAX_EPISODES: u8 = 15;
/// The episode count resets if a cleared fault does not recur within this time.
const MEMORY: Duration = Duration::from_secs(60);

/// The evidence against one store, log or directory. Times are readings of any one monotonic clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Finding {
    /// `None` before the first failure, and after a success.
    grade: Option<Grade>,
    /// The total duration of `Suspicion` failures since the last success.
    lasted: Duration,
    /// The number of separate suspicions, each starting within [`MEMORY`] of the previous failure.
    episodes: u8,
    /// When the last failure was.
    last: Duration,
}

impl Finding {
    /// Adds a failure. Proof stays until [`Finding::clear`], and otherwise the latest grade counts.
    pub fn observe(&mut self, grade: Grade, now: Duration) {
        let gap = now.saturating_sub(self.last);
        if self.grade.is_none() && gap > MEMORY {
            self.episodes = 0;
        }
        match (self.grade, grade) {
            (Some(Grade::Suspicion), Grade::Suspicion) => self.lasted += gap.min(MAX_STEP),
            (None, Grade::Suspicion) => self.episodes = self.episodes.saturating_add(1),
            _ => {}
        }
        self.grade = if self.grade == Some(Grade::Proof) { self.grade } else { Some(grade) };
        self.last = now;
    }

    /// Records that a check of the same files has succeeded. Time alone clears nothing.
    pub fn clear(&mut self) {
        self.grade = None;
        self.lasted = Duration::ZERO;
    }

    /// The current grade, or `None` if nothing is wrong.
    pub fn grade(&self) -> Option<Grade> {
        self.grade
    }

    /// Whether this is a suspicion that has lasted for [`TOLERANCE`], or keeps returning.
    pub fn is_persistent(&self) -> bool {
        self.grade == Some(Grade::Suspicion) && (self.lasted >= TOLERANCE || self.episodes >= MAX_EPISODES)
    }

    /// How long to wait before trying the files again.
    pub fn retry_delay(&self) -> Duration {
        let is_long = self.grade == Some(Grade::Shortage) || self.is_persistent();
        Duration::from_secs(if is_long { 2 } else { 1 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fail(finding: &mut Finding, grade: Grade, seconds: impl IntoIterator<Item = u64>) {
        seconds.into_iter().for_each(|second| finding.observe(grade, Duration::from_secs(second)));
    }

    #[test]
    fn a_suspicion_persists_only_through_repeated_failures() {
        let mut finding = Finding::default();
        fail(&mut finding, Grade::Suspicion, [0, 3_600]);
        assert!(!finding.is_persistent());
        fail(&mut finding, Grade::Suspicion, 3_601..=3_610);
        assert!(finding.is_persistent());
        finding.clear();
        fail(&mut finding, Grade::Suspicion, 4_000..4_010);
        assert!(!finding.is_persistent());
    }

    #[test]
    fn a_shortage_adds_nothing_however_long_it_lasts() {
        let mut finding = Finding::default();
        fail(&mut finding, Grade::Shortage, 0..1_000);
        fail(&mut finding, Grade::Suspicion, [1_000]);
        assert!(!finding.is_persistent());
    }

    #[test]
    fn a_fault_that_keeps_returning_persists() {
        let mut finding = Finding::default();
        for round in 0..15 {
            finding.clear();
            fail(&mut finding, Grade::Suspicion, round * 10..round * 10 + 4);
            assert_eq!(finding.is_persistent(), round == 14);
        }
    }

    #[test]
    fn a_weaker_failure_does_not_undo_proof() {
        let mut finding = Finding::default();
        fail(&mut finding, Grade::Proof, [0]);
        fail(&mut finding, Grade::Shortage, [1]);
        assert_eq!(finding.grade(), Some(Grade::Proof));
    }
}
