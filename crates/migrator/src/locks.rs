//! How long the locks in a range have stood, as far as looks at the oldest one tell. Pure.
//!
//! The oldest lock is timed. Once locks are found old, they are until those of all transactions that had begun by then are gone: of thousands
//! that are resolved one after the other, each is the oldest for a moment only.

use std::time::Duration;

use drover_hlc::Timestamp;
use tokio::time::Instant;

/// What a look at the source has shown of its locks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sighting {
    /// The oldest snapshot of a transaction that holds a lock in the range.
    pub(crate) oldest: Option<Timestamp>,
    /// The time of the oracle after that look, if it is known.
    pub(crate) oracle: Option<Timestamp>,
}

/// The locks of a range, over the looks of one driver.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Locks {
    /// The oldest one, and since when it is seen to be that.
    oldest: Option<(Timestamp, Instant)>,
    stood: Duration,
    are_old: bool,
    /// Locks are old while a transaction holds one that had begun by then.
    old_up_to: Option<Timestamp>,
    /// The last look at which their age could be told.
    looked: Option<Instant>,
}

impl Locks {
    /// Takes note of a look. A lock is old when it was seen to stand for `old`, or may have stood for so long unseen: nobody has looked
    /// meanwhile, and its transaction is not known to be younger. By itself the age of a transaction says little of how long it holds locks.
    pub(crate) fn seen(&mut self, Sighting { oldest, oracle }: Sighting, old: Duration, now: Instant) {
        let Some(oldest) = oldest else {
            *self = Self { looked: Some(now), ..Self::default() };
            return;
        };
        let since = self.oldest.filter(|(known, _)| *known == oldest).map_or(now, |(_, since)| since);
        let age_ms = oracle.map(|oracle| oracle.physical().unix_ms().saturating_sub(oldest.physical().unix_ms()));
        let may_be_old = self.looked.is_none_or(|looked| now - looked >= old)
            && age_ms.is_none_or(|age_ms| Duration::from_millis(age_ms) >= old);
        let old_up_to = self.old_up_to.filter(|up_to| oldest <= *up_to);
        let are_old = old_up_to.is_some() || now - since >= old || may_be_old;
        *self = Self {
            oldest: Some((oldest, since)),
            stood: now - since,
            are_old,
            old_up_to: old_up_to.or(oracle.filter(|_| are_old)),
            looked: oracle.map(|_| now).or(self.looked),
        };
    }

    /// Whether locks stand that have to be gone before a fence.
    pub(crate) fn are_old(&self) -> bool {
        self.are_old
    }

    /// For how long the oldest one was seen to stand.
    pub(crate) fn stood(&self) -> Duration {
        self.stood
    }

    /// How long a fence is likely to wait for locks: as long again as the oldest one was seen to stand. Old ones will be gone by then.
    pub(crate) fn drain(&self) -> Duration {
        if self.are_old { Duration::ZERO } else { self.stood }
    }
}

#[cfg(test)]
mod tests {
    use drover_hlc::PhysicalMs;

    use super::*;

    const OLD: Duration = Duration::from_secs(1);

    fn stamp(ms: u64) -> Timestamp {
        Timestamp::new(PhysicalMs::new(ms).unwrap(), 0)
    }

    /// When it is looked and when the transaction of the oldest lock has begun, in milliseconds; the drain then, `None` if locks are old.
    fn check(looks: &[(u64, Option<u64>, Option<u64>)]) {
        let (mut locks, began) = (Locks::default(), Instant::now());
        for &(at, oldest, expect) in looks {
            let sighting = Sighting { oldest: oldest.map(stamp), oracle: Some(stamp(at)) };
            locks.seen(sighting, OLD, began + Duration::from_millis(at));
            let expect = (expect.is_none(), Duration::from_millis(expect.unwrap_or(0)));
            assert_eq!((locks.are_old(), locks.drain()), expect, "at {at} ms");
        }
    }

    #[test]
    fn locks_are_expected_to_stand_as_long_again_as_they_were_seen_to() {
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
    fn old_locks_that_go_one_after_the_other_stay_old_until_the_last_one_is_gone() {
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
    fn long_transactions_that_lock_for_a_moment_are_waited_for_once() {
        // At each look another one has a lock, which began two seconds ago.
        let look = |at: u64| (at, Some(at - 2_000), (at > 7_000).then_some(0));
        check(&(5_000..20_000).step_by(100).map(look).collect::<Vec<_>>());
    }

    #[test]
    fn locks_of_old_transactions_are_old_only_if_nobody_has_seen_them_come() {
        check(&[(5_000, Some(4_000), None), (5_010, Some(4_900), None), (5_020, None, Some(0))]);
        check(&[(5_000, None, Some(0)), (6_000, Some(5_000), None)]);
        check(&[(5_000, None, Some(0)), (6_000, Some(5_001), Some(0))]);
        check(&[(5_000, None, Some(0)), (5_999, Some(1), Some(0))]);
    }

    #[test]
    fn without_the_time_of_the_oracle_locks_that_came_unseen_are_taken_for_old() {
        let (mut locks, began) = (Locks::default(), Instant::now());
        for (at, oracle, expect) in [(10, None, true), (20, None, true), (30, Some(30), false), (40, None, false)] {
            let sighting = Sighting { oldest: Some(stamp(at - 5)), oracle: oracle.map(stamp) };
            locks.seen(sighting, OLD, began + Duration::from_millis(at));
            assert_eq!(locks.are_old(), expect, "at {at} ms");
        }
    }
}
