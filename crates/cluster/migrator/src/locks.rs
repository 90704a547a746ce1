//! Estimates the age of a range's locks from observations of the oldest one. Does no I/O.
//!
//! Only the oldest lock is timed. Once the locks count as old, they stay old until every transaction that had started
//! by then has released its locks. When thousands of locks are resolved in sequence, each is the oldest only briefly.

use std::time::Duration;

use drover_types::Timestamp;
use tokio::time::Instant;

/// One observation of the source's locks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LockSample {
    /// The oldest snapshot of a transaction that holds a lock in the range.
    pub(crate) oldest: Option<Timestamp>,
    /// The oracle's time after the observation, if known.
    pub(crate) oracle: Option<Timestamp>,
}

/// The age of a range's locks across one driver's observations.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Locks {
    /// The oldest lock's start timestamp, and when it was first observed as the oldest.
    oldest: Option<(Timestamp, Instant)>,
    held_for: Duration,
    are_old: bool,
    /// The locks count as old while a transaction that started at or before this timestamp holds one.
    old_up_to: Option<Timestamp>,
    /// The time of the last observation that could determine the locks' age.
    observed_at: Option<Instant>,
}

impl Locks {
    /// Records an observation. A lock is old if it has been observed for `old`, or may have been held that long
    /// unobserved: there was no observation in that time, and its transaction is not known to be younger. A
    /// transaction's age alone says little about how long it holds locks.
    pub(crate) fn seen(&mut self, LockSample { oldest, oracle }: LockSample, old: Duration, now: Instant) {
        let Some(oldest) = oldest else {
            *self = Self { observed_at: Some(now), ..Self::default() };
            return;
        };
        let since = self.oldest.filter(|(known, _)| *known == oldest).map_or(now, |(_, since)| since);
        let age_ms = oracle.map(|oracle| oracle.physical().unix_ms().saturating_sub(oldest.physical().unix_ms()));
        let may_be_old = self.observed_at.is_none_or(|observed_at| now - observed_at >= old)
            && age_ms.is_none_or(|age_ms| Duration::from_millis(age_ms) >= old);
        let old_up_to = self.old_up_to.filter(|up_to| oldest <= *up_to);
        let are_old = old_up_to.is_some() || now - since >= old || may_be_old;
        *self = Self {
            oldest: Some((oldest, since)),
            held_for: now - since,
            are_old,
            old_up_to: old_up_to.or(oracle.filter(|_| are_old)),
            observed_at: oracle.map(|_| now).or(self.observed_at),
        };
    }

    /// Whether there are old locks, which must be resolved before a fence.
    pub(crate) fn are_old(&self) -> bool {
        self.are_old
    }

    /// How long the oldest lock has been observed.
    pub(crate) fn held_for(&self) -> Duration {
        self.held_for
    }

    /// Estimates how long a fence would wait for locks: as long again as the oldest has been observed. Old locks add
    /// nothing, because they are resolved before the fence.
    pub(crate) fn drain(&self) -> Duration {
        if self.are_old { Duration::ZERO } else { self.held_for }
    }
}

#[cfg(test)]
mod tests {
    use drover_types::PhysicalMs;

    use super::*;

    const OLD: Duration = Duration::from_secs(1);

    fn stamp(ms: u64) -> Timestamp {
        Timestamp::new(PhysicalMs::new(ms).unwrap(), 0)
    }

    /// Each row holds, in milliseconds, the observation time, the oldest lock's start time, and the expected drain time
    /// (`None` if the locks are old).
    fn check(observations: &[(u64, Option<u64>, Option<u64>)]) {
        let mut locks = Locks::default();
        let began = Instant::now();
        for &(at, oldest, expect) in observations {
            let sample = LockSample { oldest: oldest.map(stamp), oracle: Some(stamp(at)) };
            locks.seen(sample, OLD, began + Duration::from_millis(at));
            let expect = (expect.is_none(), Duration::from_millis(expect.unwrap_or(0)));
            assert_eq!((locks.are_old(), locks.drain()), expect, "at {at} ms");
        }
    }

    #[test]
    fn the_drain_estimate_equals_the_observed_lock_age() {
        check(&[
            (100, Some(95), Some(0)),
            (140, Some(95), Some(40)),
            (1_099, Some(95), Some(999)),
            (1_100, Some(95), None),
            (1_110, Some(1_105), Some(0)),
            (1_120, None, Some(0)),
            (1_130, Some(1_105), Some(0)),
        ]);
    }

    #[test]
    fn locks_stay_old_until_the_last_old_one_is_resolved() {
        check(&[
            (500, Some(1), Some(0)),
            (1_400, Some(1), Some(900)),
            (1_500, Some(1), None),
            (1_510, Some(2), None),
            (1_520, Some(1_500), None),
            (1_530, Some(1_501), Some(0)),
        ]);
    }

    #[test]
    fn long_transactions_with_brief_locks_delay_the_fence_only_once() {
        // Each observation finds a lock of a different transaction that started two seconds earlier.
        let observation = |at: u64| (at, Some(at - 2_000), (at > 7_000).then_some(0));
        check(&(5_000..20_000).step_by(100).map(observation).collect::<Vec<_>>());
    }

    #[test]
    fn locks_of_old_transactions_are_old_only_after_an_observation_gap() {
        check(&[(5_000, Some(4_000), None), (5_010, Some(4_900), None), (5_020, None, Some(0))]);
        check(&[(5_000, None, Some(0)), (6_000, Some(5_000), None)]);
        check(&[(5_000, None, Some(0)), (6_000, Some(5_001), Some(0))]);
        check(&[(5_000, None, Some(0)), (5_999, Some(1), Some(0))]);
    }

    #[test]
    fn unobserved_locks_count_as_old_without_the_oracle_time() {
        let mut locks = Locks::default();
        let began = Instant::now();
        for (at, oracle, expect) in [(10, None, true), (20, None, true), (30, Some(30), false), (40, None, false)] {
            let sample = LockSample { oldest: Some(stamp(at - 5)), oracle: oracle.map(stamp) };
            locks.seen(sample, OLD, began + Duration::from_millis(at));
            assert_eq!(locks.are_old(), expect, "at {at} ms");
        }
    }
}
