//! The spacing of the oracle's timestamps.

use drover_guards::{self as guards, Guard};

use crate::Timestamp;

/// The distance between the timestamps of two revisions. It is a power of two, so it divides each millisecond.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Step(u64);

impl Step {
    /// The step of a cluster that has not set one.
    pub const ONE: Step = Step(1);
    /// The largest step, which leaves 16,000 revisions a second.
    pub const MAX: Step = Step(4_096);

    /// Returns `None` unless `ticks` is a power of two up to [`Step::MAX`].
    pub fn new(ticks: u64) -> Option<Self> {
        (ticks.is_power_of_two() && ticks <= Self::MAX.0).then_some(Self(ticks))
    }

    /// The step in logical ticks.
    pub fn get(self) -> u64 {
        self.0
    }

    /// Returns the lowest multiple at or above `at`, or `None` on overflow.
    pub fn round_up(self, at: Timestamp) -> Option<Timestamp> {
        at.raw().checked_next_multiple_of(self.0).map(Timestamp::from_raw)
    }
}

/// The timestamps of one response from the oracle. The requester knows their number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Issued {
    /// The lowest timestamp.
    pub first: Timestamp,
    /// The distance from each to the next.
    pub step: Step,
    /// Whether the cluster was a standby, or its writes were stopped, when they were issued.
    pub is_fenced: bool,
}

impl Issued {
    /// Timestamps that start at `first` and lie `step` apart.
    pub fn new(first: Timestamp, step: Step) -> Self {
        Self { first, step, is_fenced: false }
    }

    /// Timestamps from an oracle that has no step.
    pub fn consecutive(first: Timestamp) -> Self {
        Self::new(first, Step::ONE)
    }

    /// Sets [`Issued::is_fenced`].
    #[must_use]
    pub fn fenced(self, is_fenced: bool) -> Self {
        Self { is_fenced, ..self }
    }

    /// The timestamps after the first `count`.
    #[must_use]
    pub fn skip(self, count: u32) -> Self {
        let ticks = if guards::on(Guard::StepInBatch) { self.step.0 } else { 1 };
        let first = self.first.checked_add(u64::from(count) * ticks).expect("oracle timestamps are far from overflow");
        Self { first, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_a_small_power_of_two() {
        let valid: Vec<_> = [0, 1, 3, 16, 500, 4_096, 8_192].into_iter().filter_map(Step::new).map(Step::get).collect();
        assert_eq!(valid, [1, 16, 4_096]);
    }
}
