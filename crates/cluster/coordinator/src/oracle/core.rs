use std::time::Duration;

use drover_guards::{self as guards, Guard};
use drover_types::{PhysicalMs, Step, Timestamp};

/// Why no timestamp can be issued right now. Nothing was issued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CoreError {
    /// The ceiling is used up; a higher one has to be committed first.
    #[error("all timestamps up to the ceiling are issued")]
    CeilingReached,
    /// The count is zero or above the limit for one request.
    #[error("cannot issue {count} timestamps in one request; the limit is {max}")]
    TooMany { count: u32, max: u32 },
}

/// The age beyond which readers no longer share a timestamp, because expiry and retention count from it.
const MAX_SHARED_AGE_MS: u64 = 1_000;

/// The oracle's state and logic for one leadership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OracleCore {
    /// Highest timestamp that is or may have been issued.
    last: Timestamp,
    /// The highest physical time that may be issued. Zero until a ceiling of this term is applied.
    ceiling: PhysicalMs,
    /// A lower bound on the physical time, which advances independently of the wall clock.
    floor: PhysicalMs,
    /// The ceiling that the refused requests need. With a step, one request can exceed the usual headroom.
    needed: PhysicalMs,
}

impl OracleCore {
    /// Maximum number of timestamps in one response.
    pub const MAX_COUNT: u32 = 1 << 16;

    /// Creates the state of a new leader. `previous` is the last replicated ceiling; any timestamp up to it may have
    /// been issued.
    pub fn new(previous: PhysicalMs) -> Self {
        let issued = if guards::on(Guard::AboveFormerOracle) { previous } else { PhysicalMs::default() };
        Self { last: Timestamp::new(issued, u16::MAX), ceiling: PhysicalMs::default(), floor: issued, needed: issued }
    }

    /// Records a ceiling that was applied in this leader's term.
    pub fn raise_ceiling(&mut self, ceiling: PhysicalMs) {
        self.ceiling = self.ceiling.max(ceiling);
    }

    /// Gives up the unused time below the ceiling, and returns the ceiling for a successor to start above. Like that
    /// successor, this oracle then issues nothing until a higher ceiling is committed.
    pub(crate) fn surrender(&mut self, now: PhysicalMs) -> PhysicalMs {
        let reached = now.max(self.floor).min(self.ceiling).max(self.last.physical());
        *self = Self::new(reached);
        reached
    }

    /// Records that `elapsed` has passed on the monotonic clock since the last call, or since the leadership began.
    ///
    /// While the wall clock is behind the issued timestamps, physical time advances at half speed: locks and values
    /// still expire, and the wall clock still catches up. It advances from the time issued as of the last call, so it
    /// never overtakes a correct wall clock.
    pub fn pass(&mut self, elapsed: Duration) {
        let half_ms = u64::try_from(elapsed.as_millis() / 2).unwrap_or(u64::MAX);
        self.floor = self.floor.saturating_add_ms(half_ms).max(self.last.physical());
    }

    /// Returns the next ceiling to commit at wall clock time `now`, and whether the step was capped. The ceiling is
    /// `ahead_ms` ahead of `now`, above the current ceiling, and at most `max_step_ms` above anything that may have
    /// been issued.
    ///
    /// If the issued timestamps are ahead of the clock, only the logical counter and [`OracleCore::pass`] advance them
    /// until the clock catches up. They need little headroom. Adding `ahead_ms` here too would push time further ahead
    /// on every failover.
    pub fn next_ceiling(&self, now: PhysicalMs, ahead_ms: u64, max_step_ms: u64) -> (PhysicalMs, bool) {
        let issued = self.last.physical();
        let base = issued.max(self.ceiling);
        let least = issued.max(self.floor).max(self.needed).saturating_add_ms(headroom_ms(ahead_ms));
        let wanted = now.saturating_add_ms(ahead_ms).max(least);
        // A cluster's first ceiling has no predecessor to bound the step.
        let bound = match base.unix_ms() {
            0 => PhysicalMs::MAX,
            _ => base.saturating_add_ms(max_step_ms.max(ahead_ms)),
        };
        (wanted.min(bound).max(base.saturating_add_ms(1)), wanted > bound)
    }

    /// Whether enough of the headroom that [`OracleCore::next_ceiling`] provides is used to be worth a commit.
    pub fn wants_ceiling(&self, now: PhysicalMs, ahead_ms: u64) -> bool {
        let least = self.last.physical().max(self.floor).max(self.needed).saturating_add_ms(headroom_ms(ahead_ms) / 2);
        now.saturating_add_ms(ahead_ms - ahead_ms / 8).max(least) > self.ceiling
    }

    /// Issues `count` consecutive timestamps above all earlier ones, and returns the first.
    ///
    /// # Errors
    /// If they do not fit below the ceiling.
    pub fn issue(&mut self, now: PhysicalMs, count: u32) -> Result<Timestamp, CoreError> {
        self.issue_multiples(now, count, Step::ONE)
    }

    /// Returns the newest issued timestamp. Issues one if that is old, not a multiple of `step`, or not of this term.
    pub(crate) fn newest(&mut self, now: PhysicalMs, step: Step) -> Result<Timestamp, CoreError> {
        // A term starts at the end of a millisecond. After a recovery, the revision of that timestamp is compacted.
        let is_shareable = self.last.logical() != u16::MAX
            && step.round_up(self.last) == Some(self.last)
            && self.last.physical() <= self.ceiling;
        if is_shareable && self.last.physical().saturating_add_ms(MAX_SHARED_AGE_MS) >= now {
            return Ok(self.last);
        }
        self.issue_multiples(now, 1, step)
    }

    /// Issues `count` consecutive multiples of `step` above all earlier timestamps, and returns the first.
    pub(crate) fn issue_multiples(&mut self, now: PhysicalMs, count: u32, step: Step) -> Result<Timestamp, CoreError> {
        if count == 0 || count > Self::MAX_COUNT {
            return Err(CoreError::TooMany { count, max: Self::MAX_COUNT });
        }
        let alignment = if guards::on(Guard::StepInOracle) { step } else { Step::ONE };
        let above_last = self.last.next().and_then(|next| alignment.round_up(next)).ok_or(CoreError::CeilingReached)?;
        // Time is never held at the ceiling. It would jump with the next one, and cut short the TTLs that began meanwhile.
        let present = Timestamp::new(now.max(self.floor.min(self.ceiling)), 0);
        let first = if guards::on(Guard::AboveLast) { above_last.max(present) } else { present };
        let last = first.checked_add(u64::from(count - 1) * step.get()).ok_or(CoreError::CeilingReached)?;
        if last.physical() > self.ceiling && guards::on(Guard::BelowCeiling) {
            if step != Step::ONE {
                self.needed = self.needed.max(last.physical());
            }
            return Err(CoreError::CeilingReached);
        }
        // With a guard disabled, a test must find the violation by its effect on clients.
        if guards::out().is_empty() {
            assert!(first > self.last, "the oracle would issue {first} after {}", self.last);
            assert!(last.physical() <= self.ceiling, "the oracle would issue {last} above its ceiling");
            assert!(first.raw().is_multiple_of(step.get()), "the oracle would issue {first} between two steps");
        }
        self.last = last;
        Ok(first)
    }

    /// Highest timestamp that is or may have been issued.
    pub fn last(&self) -> Timestamp {
        self.last
    }

    /// The current ceiling.
    pub fn ceiling(&self) -> PhysicalMs {
        self.ceiling
    }
}

/// The headroom above timestamps that are ahead of the clock. One millisecond holds 65,536 timestamps, so any one
/// request without a step fits.
fn headroom_ms(ahead_ms: u64) -> u64 {
    (ahead_ms / 12).clamp(2, 90)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const AHEAD_MS: u64 = 3_000;
    const STEP_MS: u64 = 60_000;

    fn ms(n: u64) -> PhysicalMs {
        PhysicalMs::new(n).unwrap()
    }

    #[test]
    fn nothing_is_issued_before_a_ceiling_of_this_term() {
        let mut core = OracleCore::new(ms(1_000));
        assert_eq!(core.issue(ms(5_000), 1), Err(CoreError::CeilingReached));
        core.raise_ceiling(ms(8_000));
        assert_eq!(core.issue(ms(5_000), 1), Ok(Timestamp::new(ms(5_000), 0)));
    }

    #[test]
    fn a_new_leader_starts_above_the_ceiling_it_found_even_if_its_clock_is_behind() {
        let mut core = OracleCore::new(ms(9_000));
        let (ceiling, cut) = core.next_ceiling(ms(2_000), AHEAD_MS, STEP_MS);
        assert!(ceiling > ms(9_000) && !cut);
        core.raise_ceiling(ceiling);
        assert_eq!(core.issue(ms(2_000), 3), Ok(Timestamp::new(ms(9_001), 0)));
        assert_eq!(core.issue(ms(2_000), 1), Ok(Timestamp::new(ms(9_001), 3)));
    }

    /// Hazard H29.
    #[test]
    fn no_two_timestamps_share_a_step_while_the_clock_is_behind() {
        let mut core = OracleCore::new(ms(9_000));
        let step = Step::new(512).unwrap();
        core.raise_ceiling(ms(9_100));
        assert_eq!(core.issue(ms(2_000), 3), Ok(Timestamp::new(ms(9_001), 0)));
        assert_eq!(core.issue_multiples(ms(2_000), 128, step), Ok(Timestamp::new(ms(9_001), 512)));
        assert_eq!(core.issue_multiples(ms(1_000), 1, step), Ok(Timestamp::new(ms(9_002), 512)));
    }

    #[test]
    fn readers_share_the_newest_timestamp_while_it_is_recent() {
        let mut core = OracleCore::new(ms(9_000));
        let step = Step::new(512).unwrap();
        assert_eq!(core.newest(ms(9_000), step), Err(CoreError::CeilingReached));
        core.raise_ceiling(ms(12_000));
        assert_eq!(core.newest(ms(9_000), step), Ok(Timestamp::new(ms(9_001), 0)));
        core.issue_multiples(ms(9_000), 2, step).unwrap();
        for now in [0, 9_000, 10_001] {
            assert_eq!(core.newest(ms(now), step), Ok(Timestamp::new(ms(9_001), 1_024)));
        }
        assert_eq!(core.newest(ms(10_002), step), Ok(Timestamp::new(ms(10_002), 0)));
    }

    #[test]
    fn consecutive_timestamps_use_up_no_multiple() {
        let mut core = OracleCore::new(ms(9_000));
        let step = Step::new(512).unwrap();
        let now = ms(9_000);
        core.raise_ceiling(ms(12_000));
        let at = |logical| Ok(Timestamp::new(ms(9_001), logical));
        assert_eq!(core.newest(now, Step::ONE), at(0));
        assert_eq!(core.issue(now, 511), at(1));
        assert_eq!(core.newest(now, Step::ONE), at(511));
        assert_eq!(core.issue_multiples(now, 1, step), at(512));
    }

    #[test]
    fn frequent_leader_changes_do_not_push_time_ahead() {
        let mut now = ms(10_000);
        let mut committed = ms(0);
        for _ in 0..100 {
            let mut core = OracleCore::new(committed);
            (committed, _) = core.next_ceiling(now, AHEAD_MS, STEP_MS);
            core.raise_ceiling(committed);
            core.issue(now, OracleCore::MAX_COUNT).unwrap();
            assert!(!core.wants_ceiling(now, AHEAD_MS), "{core:?}");
            now = now.saturating_add_ms(100);
        }
        assert!(committed <= now.saturating_add_ms(AHEAD_MS), "{committed:?} at {now:?}");
    }

    #[test]
    fn time_advances_at_half_speed_until_the_clock_catches_up() {
        let found = ms(7_200_000);
        // Initial lag of the clock, and expected advance of the timestamps in 20 s.
        for (behind_ms, advance_ms) in [(3_600_000, 10_000), (15_000, 10_000), (5_000, 15_000), (0, 20_000)] {
            let mut now = found.saturating_sub_ms(behind_ms);
            let mut core = OracleCore::new(found);
            core.raise_ceiling(core.next_ceiling(now, AHEAD_MS, STEP_MS).0);
            for _ in 0..20 {
                core.issue(now, 1).unwrap();
                now = now.saturating_add_ms(1_000);
                core.pass(Duration::from_secs(1));
                if core.wants_ceiling(now, AHEAD_MS) {
                    core.raise_ceiling(core.next_ceiling(now, AHEAD_MS, STEP_MS).0);
                }
            }
            let issued = core.issue(now, 1).unwrap().physical();
            assert_eq!(issued, found.saturating_add_ms(advance_ms), "{behind_ms} ms behind");
        }
    }

    #[test]
    fn a_lagging_clock_catches_up_despite_frequent_leader_changes() {
        let mut now = ms(10_000);
        let mut committed = ms(3_610_000);
        for _ in 0..100 {
            let mut core = OracleCore::new(committed);
            core.raise_ceiling(core.next_ceiling(now, AHEAD_MS, STEP_MS).0);
            core.pass(Duration::from_secs(1));
            (committed, _) = core.next_ceiling(now, AHEAD_MS, STEP_MS);
            now = now.saturating_add_ms(1_300);
        }
        assert!(committed <= now.saturating_add_ms(3_600_000 - 70_000), "{committed:?} at {now:?}");
    }

    #[test]
    fn a_renewed_ceiling_fits_the_largest_request() {
        for (ahead_ms, step) in [1, 100, AHEAD_MS].into_iter().flat_map(|ms| [(ms, Step::ONE), (ms, Step::MAX)]) {
            let mut core = OracleCore::new(ms(9_000));
            for _ in 0..300 {
                if core.issue_multiples(ms(1_000), OracleCore::MAX_COUNT, step).is_err() {
                    assert!(core.wants_ceiling(ms(1_000), ahead_ms), "{core:?}");
                    core.raise_ceiling(core.next_ceiling(ms(1_000), ahead_ms, STEP_MS).0);
                    core.issue_multiples(ms(1_000), OracleCore::MAX_COUNT, step).unwrap();
                }
            }
        }
    }

    #[test]
    fn a_clock_that_jumps_ahead_moves_the_ceiling_by_one_step() {
        let mut core = OracleCore::new(ms(1_000));
        core.raise_ceiling(ms(4_000));
        let (ceiling, cut) = core.next_ceiling(ms(10_000_000), AHEAD_MS, STEP_MS);
        assert_eq!((ceiling, cut), (ms(64_000), true));
        assert_eq!(core.issue(ms(10_000_000), 1), Err(CoreError::CeilingReached));
    }

    #[test]
    fn the_first_ceiling_of_a_cluster_is_not_bounded_by_a_step() {
        let now = ms(1_700_000_000_000);
        assert_eq!(
            OracleCore::new(ms(0)).next_ceiling(now, AHEAD_MS, STEP_MS),
            (now.saturating_add_ms(AHEAD_MS), false)
        );
    }

    #[test]
    fn counts_outside_the_limit_are_refused() {
        let mut core = OracleCore::new(ms(1));
        core.raise_ceiling(ms(1_000_000));
        for count in [0, OracleCore::MAX_COUNT + 1] {
            std::assert_matches!(core.issue(ms(5), count), Err(CoreError::TooMany { .. }));
        }
    }

    #[derive(Debug, Clone)]
    enum Event {
        Clock(u64),
        Pass(u64),
        Issue(u32),
        Share,
        SetStep(Step),
        Renew,
        /// A transfer begins. It has failed unless `NewLeader` follows.
        Surrender {
            entry_survives: bool,
        },
        /// The leader crashes and loses its memory. A ceiling that it proposed may or may not have been committed.
        NewLeader {
            proposal_survives: bool,
        },
    }

    fn event() -> impl Strategy<Value = Event> {
        prop_oneof![
            prop_oneof![0u64..20_000, Just(50_000_000)].prop_map(Event::Clock),
            (0u64..20_000).prop_map(Event::Pass),
            (1u32..70_000).prop_map(Event::Issue),
            Just(Event::Share),
            (0u32..=12).prop_map(|bits| Event::SetStep(Step::new(1u64 << bits).unwrap())),
            Just(Event::Renew),
            any::<bool>().prop_map(|entry_survives| Event::Surrender { entry_survives }),
            any::<bool>().prop_map(|proposal_survives| Event::NewLeader { proposal_survives }),
        ]
    }

    proptest! {
        #[test]
        fn timestamps_rise_over_leaders_and_clock_jumps_and_stay_below_a_committed_ceiling(
            events in proptest::collection::vec(event(), 1..200),
        ) {
            let mut now = ms(10_000);
            let mut committed = ms(0);
            let mut core = OracleCore::new(committed);
            let mut highest = Timestamp::ZERO;
            let mut chosen = None;
            for event in events {
                let step = chosen.unwrap_or(Step::ONE);
                match event {
                    Event::SetStep(step) => chosen = chosen.or(Some(step)),
                    Event::Share => {
                        if let Ok(newest) = core.newest(now, step) {
                            prop_assert!(newest >= highest && newest.physical() <= committed);
                            prop_assert_eq!(newest.raw() % step.get(), 0);
                            highest = newest;
                        }
                    }
                    Event::Clock(at) => now = ms(at),
                    Event::Pass(elapsed_ms) => core.pass(Duration::from_millis(elapsed_ms)),
                    Event::Renew => {
                        let (ceiling, _) = core.next_ceiling(now, AHEAD_MS, STEP_MS);
                        prop_assert!(ceiling > core.ceiling().max(highest.physical()));
                        committed = ceiling;
                        core.raise_ceiling(ceiling);
                    }
                    Event::Surrender { entry_survives } => {
                        let lowered = core.surrender(now);
                        prop_assert!(lowered <= committed);
                        if entry_survives {
                            committed = lowered;
                        }
                    }
                    Event::Issue(count) => {
                        if let Ok(first) = core.issue_multiples(now, count, step) {
                            let last = first.checked_add(u64::from(count - 1) * step.get()).unwrap();
                            prop_assert_eq!(first.raw() % step.get(), 0);
                            prop_assert!(first > highest);
                            prop_assert!(last.physical() <= committed);
                            highest = last;
                        }
                    }
                    Event::NewLeader { proposal_survives } => {
                        if proposal_survives {
                            committed = core.next_ceiling(now, AHEAD_MS, STEP_MS).0;
                        }
                        core = OracleCore::new(committed);
                    }
                }
            }
        }
    }
}
