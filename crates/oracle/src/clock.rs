//! Decides whether the oracle follows its wall clock. Cluster time never goes back, so following one wrong clock would
//! expire values and locks for good.

use std::time::{Duration, Instant};

use drover_hlc::PhysicalMs;
use drover_keys::NodeId;

/// A trusted time that advances with the monotonic clock, against which wall clock readings are checked.
#[derive(Debug, Clone, Copy)]
pub struct Reference {
    pub time: PhysicalMs,
    pub at: Instant,
}

/// A checked reading of the wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    /// The wall clock, or the reference if the wall clock has jumped.
    pub time: PhysicalMs,
    pub jumped: bool,
}

impl Reference {
    /// Checks `wall`, read at `now`. It has jumped if it is more than `max_step_ms` ahead of both this reference and
    /// the time that the cluster has already `reached`.
    pub fn read(self, wall: PhysicalMs, now: Instant, reached: PhysicalMs, max_step_ms: u64) -> Reading {
        let expected = self.time.saturating_add_ms(millis(now.saturating_duration_since(self.at)));
        let jumped = wall > expected.max(reached).saturating_add_ms(max_step_ms);
        Reading { time: if jumped { expected } else { wall }, jumped }
    }
}

/// A majority of voters whose clocks agree.
#[derive(Debug, PartialEq, Eq)]
pub struct Agreement {
    /// The earliest of their clocks.
    pub time: PhysicalMs,
    pub voters: Vec<NodeId>,
}

/// Finds a quorum whose `clocks` are within `tolerance_ms` of each other.
pub fn agreement(
    clocks: &[(NodeId, PhysicalMs)],
    tolerance_ms: u64,
    is_quorum: impl Fn(&[NodeId]) -> bool,
) -> Option<Agreement> {
    let windows = clocks.iter().map(|&(_, time)| {
        let window = time..=time.saturating_add_ms(tolerance_ms);
        let voters = clocks.iter().filter(|(_, clock)| window.contains(clock)).map(|(node, _)| *node).collect();
        Agreement { time, voters }
    });
    windows.filter(|window| is_quorum(&window.voters)).min_by_key(|window| window.time)
}

pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(n: u64) -> PhysicalMs {
        PhysicalMs::new(n * 1_000).unwrap()
    }

    #[test]
    fn a_clock_beyond_the_step_is_replaced_by_monotonic_time() {
        let reference = Reference { time: seconds(1_000), at: Instant::now() };
        let later = reference.at + Duration::from_secs(10);
        // Wall clock, time reached, expected time, jumped.
        let table = [
            (1_010, 1_003, 1_010, false),
            (1_070, 1_003, 1_070, false),
            (1_071, 1_003, 1_010, true),
            (5, 1_003, 5, false),
            // A clock that was behind is corrected.
            (5_000, 4_990, 5_000, false),
        ];
        for (wall, reached, time, jumped) in table {
            let reading = reference.read(seconds(wall), later, seconds(reached), 60_000);
            assert_eq!(reading, Reading { time: seconds(time), jumped }, "{wall}");
        }
    }

    #[test]
    fn only_a_majority_within_the_tolerance_agrees() {
        let agreed = |clocks: &[u64]| {
            let clocks: Vec<_> = (1..).map(NodeId).zip(clocks.iter().copied().map(seconds)).collect();
            let found = agreement(&clocks, 60_000, |voters| voters.len() >= 2)?;
            Some((found.time.unix_ms() / 1_000, found.voters.iter().map(|node| node.0).collect::<Vec<_>>()))
        };
        assert_eq!(agreed(&[90_000, 101, 100]), Some((100, vec![2, 3])));
        assert_eq!(agreed(&[90_000, 100, 90_060]), Some((90_000, vec![1, 3])));
        assert_eq!(agreed(&[90_000, 100]), None);
        assert_eq!(agreed(&[90_000, 100, 50_000]), None);
        assert_eq!(agreed(&[90_000]), None);
    }
}
