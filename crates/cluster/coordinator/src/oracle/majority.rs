//! Derives the time from the voters' wall clocks. Cluster time never goes back, so following one wrong clock would
//! expire values and locks for good.
//!
//! A majority's clocks bound the time from both sides: it is at least what a majority has reached, and at most what a
//! majority has not passed. If three voters of three respond, both bounds are the median. If only two do, the bounds
//! are their two clocks, and the previous estimate decides between them.

use drover_types::{NodeId, PhysicalMs};

/// Clocks that differ by less count as the same.
const SAME_MS: u64 = 20;

/// What a voter's wall clock shows now. It is a range, because the reading took a round trip.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    pub node: NodeId,
    pub earliest: PhysicalMs,
    pub latest: PhysicalMs,
}

/// The clocks of the voters that responded. The first is this node's.
pub struct Clocks<'a> {
    pub samples: Vec<Sample>,
    pub is_quorum: &'a (dyn Fn(&[NodeId]) -> bool + Sync),
}

impl Clocks<'_> {
    fn has_majority(&self, includes: impl Fn(&Sample) -> bool) -> bool {
        let nodes: Vec<_> = self.samples.iter().filter(|sample| includes(sample)).map(|sample| sample.node).collect();
        (self.is_quorum)(&nodes)
    }

    fn confirm(&self, time: PhysicalMs, tolerance_ms: u64) -> bool {
        self.has_majority(|sample| {
            (sample.earliest.saturating_sub_ms(tolerance_ms)..=sample.latest.saturating_add_ms(tolerance_ms))
                .contains(&time)
        })
    }

    /// Whether a majority has responded.
    pub fn are_enough(&self) -> bool {
        self.has_majority(|_| true)
    }

    /// This node's clock, if a majority shows the same.
    pub fn confirmed_own(&self) -> Option<PhysicalMs> {
        Some(self.samples.first()?.earliest).filter(|own| self.confirm(*own, SAME_MS))
    }

    /// Returns the time, or `None` without a majority.
    ///
    /// `expected` is the previous result, advanced by the monotonic clock. `reached` is a time that the cluster is known
    /// to have reached, or zero in a new cluster. A jump of over `max_step_ms` needs a majority that agrees that closely.
    pub fn time(&self, expected: Option<PhysicalMs>, reached: PhysicalMs, max_step_ms: u64) -> Option<PhysicalMs> {
        let earliest = || self.samples.iter().map(|sample| sample.earliest);
        let latest = self.samples.iter().map(|sample| sample.latest);
        let lower = earliest().filter(|time| self.has_majority(|sample| sample.earliest >= *time)).max()?;
        let upper = latest.filter(|time| self.has_majority(|sample| sample.latest <= *time)).min()?;

        // Without an estimate, prefer the earliest clock that is not provably behind: being late can be corrected.
        let expected = expected.filter(|expected| *expected >= reached);
        let guess = expected.or_else(|| self.confirmed_own()).or_else(|| earliest().filter(|at| *at >= reached).min());
        let time = guess.unwrap_or(reached).max(lower).min(upper);

        let known = expected.unwrap_or(reached);
        let is_jump = known.unix_ms() != 0 && time > known.saturating_add_ms(max_step_ms);
        Some(if is_jump && !self.confirm(time, max_step_ms) { known } else { time })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW_S: i64 = 1_000_000;
    const DAY: i64 = 86_400;

    fn at(offset_s: i64) -> PhysicalMs {
        PhysicalMs::new((NOW_S + offset_s).cast_unsigned() * 1_000).unwrap()
    }

    /// All times are in seconds from the true time.
    fn time(voters: usize, clocks: &[i64], expected: Option<i64>, reached: i64) -> Option<PhysicalMs> {
        let sample =
            |(node, clock): (u64, &i64)| Sample { node: NodeId(node), earliest: at(*clock), latest: at(*clock) };
        let samples = (1..).zip(clocks).map(sample).collect();
        Clocks { samples, is_quorum: &|nodes| nodes.len() > voters / 2 }.time(expected.map(at), at(reached), 60_000)
    }

    #[test]
    fn time_follows_the_majority() {
        // Voters, the clocks that responded, the estimate, the time reached, and the result.
        let table: &[(_, _, &[i64], _, _, _)] = &[
            ("a sole voter jumps ahead", 1, &[DAY], Some(0), -2, Some(DAY)),
            ("a sole voter jumps back", 1, &[-DAY], Some(0), -2, Some(-DAY)),
            ("both of two jump", 2, &[45, 45], Some(0), -2, Some(45)),
            ("the majority jumps without this node", 3, &[0, DAY, DAY], Some(0), -2, Some(DAY)),
            ("the majority is corrected", 3, &[45, 0, 0], Some(45), 43, Some(0)),
            ("no two agree on a large jump", 3, &[DAY, 2 * DAY, 3 * DAY], Some(0), -2, Some(0)),
            ("a founder is ahead", 3, &[DAY, 0, 0], None, -NOW_S, Some(0)),
            ("a founder is behind", 3, &[-DAY, 0, 0], None, -NOW_S, Some(0)),
            ("one of two founders is ahead", 2, &[DAY, 0], None, -NOW_S, Some(0)),
            ("a long stop", 3, &[9 * DAY, 0, 0], None, -DAY, Some(0)),
            ("two restart, one ahead", 3, &[45, 0], None, -600, Some(0)),
            ("two restart, one behind", 3, &[-45, 0], None, -10, Some(0)),
            ("this node was paused with its clocks", 3, &[-9, 0], Some(-9), -2, Some(0)),
            ("no majority responds", 3, &[45], Some(0), -2, None),
        ];
        for (name, voters, clocks, expected, reached, result) in table {
            assert_eq!(time(*voters, clocks, *expected, *reached), result.map(at), "{name}");
        }
    }

    #[test]
    fn a_slow_response_does_not_move_time() {
        let own = Sample { node: NodeId(1), earliest: at(0), latest: at(0) };
        let slow = Sample { node: NodeId(2), earliest: at(-1), latest: at(1) };
        let clocks = Clocks { samples: vec![own, slow], is_quorum: &|nodes| nodes.len() > 1 };
        for expected in [None, Some(at(0))] {
            assert_eq!(clocks.time(expected, at(-2), 60_000), Some(at(0)));
        }
    }

    proptest! {
        /// Also covers two voters with one wrong clock, and a responding majority in which only one clock is right.
        #[test]
        fn a_right_estimate_survives_any_wrong_minority(
            voters in 2usize..=7,
            wrong in proptest::collection::vec(-DAY..DAY, 3),
            silent in 0usize..3,
            own in 0usize..7,
        ) {
            let mut clocks = wrong[..voters / 2].to_vec();
            clocks.resize((voters - silent.min(voters)).max(voters / 2 + 1), 0);
            let own = own % clocks.len();
            clocks.swap(0, own);
            prop_assert_eq!(time(voters, &clocks, Some(0), -2), Some(at(0)));
        }
    }
}
