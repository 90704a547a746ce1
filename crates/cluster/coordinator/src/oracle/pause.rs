//! Notices that this node has been paused together with its clocks, before it issues a timestamp that is too early.
//!
//! The node's own clocks cannot show such a pause, but the other voters' clocks then appear to jump ahead. Each
//! leadership proof returns a voter's clock, read after the request was sent. Network delay only makes that reading
//! look earlier, so load causes no false alarm.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use drover_types::{NodeId, PhysicalMs};

use crate::oracle::clock::{Estimate, JUMP_MS};
use crate::oracle::majority::Sample;

/// After a voter's clock jumps, its further jumps are ignored for this long, unless cluster time really jumped.
/// Otherwise a clock that runs fast would keep delaying timestamps.
const QUIET: Duration = Duration::from_secs(10);

struct Voter {
    clock: Estimate,
    doubted: Option<Instant>,
}

/// Follows the clock of each other voter on this node's monotonic clock.
#[derive(Default)]
pub struct PauseWatch {
    voters: BTreeMap<NodeId, Voter>,
    /// When a voter's clock last jumped. Cleared when a poll sent after that time completes.
    doubt: Option<Instant>,
}

impl PauseWatch {
    /// Whether timestamps must wait for a poll of all voters.
    pub fn is_in_doubt(&self) -> bool {
        self.doubt.is_some()
    }

    /// Notes that the clock of `node` has reached `seen`. A new voter is expected to show the cluster's `time`.
    pub fn observe(&mut self, node: NodeId, seen: PhysicalMs, time: Estimate, now: Instant) {
        let voter = self.voters.entry(node).or_insert(Voter { clock: time, doubted: None });
        if seen > voter.clock.at(now).saturating_add_ms(JUMP_MS) && voter.doubted.is_none_or(|at| at + QUIET <= now) {
            *voter = Voter { clock: Estimate { time: seen, at: now }, doubted: Some(now) };
            self.doubt = Some(now);
        }
    }

    /// Notes the other voters' answers to a poll that was `sent` earlier, and the cluster's time before and after it.
    pub fn polled(&mut self, samples: &[Sample], sent: Instant, [before, after]: [Estimate; 2], now: Instant) {
        self.doubt.take_if(|since| *since <= sent);
        let has_jumped = after.at(now) > before.at(now).saturating_add_ms(JUMP_MS / 2);
        if has_jumped {
            self.voters.values_mut().for_each(|voter| voter.doubted = None);
        }
        for sample in samples {
            // This poll may have ended without the voter that would confirm a jump.
            if !has_jumped && self.voters.contains_key(&sample.node) {
                self.observe(sample.node, sample.earliest, after, now);
            }
            let clock = &mut self.voters.entry(sample.node).or_insert(Voter { clock: after, doubted: None }).clock;
            // Keep the estimate if it is within the sample's range. Each new estimate is rounded down, so replacing it
            // every time would make it drift.
            let time = clock.at(now).max(sample.earliest).min(sample.latest);
            if time != clock.at(now) {
                *clock = Estimate { time, at: now };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An oracle whose one peer has a clock that is off by `skew_ms`. Times are in milliseconds since the first poll.
    struct Oracle {
        watch: PauseWatch,
        start: Instant,
        skew_ms: i64,
    }

    impl Oracle {
        fn new(skew_ms: i64) -> Self {
            let mut this = Self { watch: PauseWatch::default(), start: Instant::now(), skew_ms };
            assert!(!this.poll(0, 0, 0));
            this
        }

        fn at(&self, ms: u64) -> Instant {
            self.start + Duration::from_millis(ms)
        }

        fn time(&self, ahead_ms: u64) -> Estimate {
            Estimate { time: PhysicalMs::new(100_000 + ahead_ms).unwrap(), at: self.start }
        }

        fn peer(&self, ms: u64) -> PhysicalMs {
            PhysicalMs::new((100_000 + ms).saturating_add_signed(self.skew_ms)).unwrap()
        }

        /// Returns whether there is doubt after seeing the peer's clock at `seen`.
        fn see(&mut self, now: u64, seen: u64) -> bool {
            self.watch.observe(NodeId(2), self.peer(seen), self.time(0), self.at(now));
            self.watch.is_in_doubt()
        }

        /// The same after a poll that moves the time by `jump`.
        fn poll(&mut self, now: u64, seen: u64, jump: u64) -> bool {
            let sample = Sample { node: NodeId(2), earliest: self.peer(seen), latest: self.peer(seen + 2) };
            self.watch.polled(&[sample], self.at(now), [self.time(0), self.time(jump)], self.at(now));
            self.watch.is_in_doubt()
        }
    }

    #[test]
    fn each_pause_raises_a_doubt_until_the_next_poll_however_wrong_the_peers_clock_is() {
        for mut oracle in [-45_000, 0, 45_000].map(Oracle::new) {
            assert!(!oracle.see(400, 10) && !oracle.see(400, 400), "a delayed message, and a fast one");
            assert!(!oracle.see(500, 560) && oracle.see(600, 720), "two short pauses add up");
            assert!(oracle.poll(599, 719, 120), "this poll was sent too early");
            assert!(!oracle.poll(601, 721, 0) && !oracle.see(700, 820));
            assert!(oracle.see(800, 1_020));
        }
    }

    #[test]
    fn a_poll_that_leaves_a_jump_undecided_raises_a_doubt() {
        let mut oracle = Oracle::new(0);
        assert!(oracle.poll(100, 600, 0));
        assert!(!oracle.poll(101, 601, 500));
    }

    #[test]
    fn a_fast_clock_rarely_holds_up_timestamps() {
        let mut oracle = Oracle::new(0);
        let doubts = (1..300).map(|n| n * 100).filter(|&now| oracle.see(now, 2 * now) && !oracle.poll(now, 2 * now, 0));
        assert_eq!(Vec::from_iter(doubts), [100, 10_100, 20_100]);
    }
}
