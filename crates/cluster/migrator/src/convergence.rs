//! Decides whether a copy is catching up with the range's writers, and how far to throttle them. Does no I/O.

use std::time::Duration;

/// Measurements from one round of copying tracked writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoundOutcome {
    /// Bytes written to the range during the round.
    pub written_bytes: u64,
    /// Bytes of tracked writes copied.
    pub copied_bytes: u64,
    /// Duration of the round, including pacing delays.
    pub took: Duration,
}

/// Shorter rounds give unreliable rates.
const MIN_SIGNIFICANT_ROUND: Duration = Duration::from_millis(500);

impl RoundOutcome {
    /// Whether the round was long enough to evaluate the write rate.
    pub fn is_significant(&self) -> bool {
        self.took >= MIN_SIGNIFICANT_ROUND
    }

    /// Whether the backlog shrank by at least a quarter of the bytes copied.
    pub fn converges(&self) -> bool {
        u128::from(self.written_bytes) * 4 <= u128::from(self.copied_bytes) * 3
    }

    /// The copy rate, in bytes per second.
    fn copied_per_second(&self) -> u64 {
        per_second(self.copied_bytes, self.took)
    }

    /// The write rate, in bytes per second.
    pub fn written_per_second(&self) -> u64 {
        per_second(self.written_bytes, self.took)
    }
}

fn per_second(bytes: u64, took: Duration) -> u64 {
    (bytes as f64 / took.as_secs_f64().max(1e-6)) as u64
}

/// Computes the write limit after a round from the current `limit`, in bytes per second. `None` means unlimited.
/// `slowest` is the lower bound; zero disables throttling.
///
/// A limit of half the copy rate leaves the other half for the backlog, which then halves each round. If the copy still
/// does not converge (rows are larger than counted, or more writers wait than the leader can hold), the limit is
/// halved. A limit stays until the range is fenced: lifting it after a good round would let the backlog grow again.
pub fn writers_limit(limit: Option<u64>, round: &RoundOutcome, slowest: u64) -> Option<u64> {
    if slowest == 0 || round.converges() {
        return limit.filter(|_| slowest > 0);
    }
    let half = round.copied_per_second() / 2;
    Some(limit.map_or(half, |limit| half.min(limit / 2)).max(slowest))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOWEST_WRITERS: u64 = 64 << 10;
    fn round(written_bytes: u64, copied_bytes: u64, seconds: u64) -> RoundOutcome {
        RoundOutcome { written_bytes, copied_bytes, took: Duration::from_secs(seconds) }
    }

    #[test]
    fn writers_are_throttled_to_half_the_copy_rate_and_further_until_it_converges() {
        const MIB: u64 = 1 << 20;
        let table = [
            ("no writes", None, round(0, 10 * MIB, 2), None),
            ("nothing happened", None, round(0, 0, 0), None),
            ("converging", None, round(6 * MIB, 8 * MIB, 2), None),
            ("converging too slowly", None, round(7 * MIB, 8 * MIB, 2), Some(2 * MIB)),
            ("falling behind", None, round(80 * MIB, 8 * MIB, 2), Some(2 * MIB)),
            ("converging when throttled", Some(2 * MIB), round(4 * MIB, 8 * MIB, 2), Some(2 * MIB)),
            ("not converging when throttled", Some(2 * MIB), round(8 * MIB, 8 * MIB, 2), Some(MIB)),
            ("the copy itself is slower", Some(2 * MIB), round(8 * MIB, MIB, 2), Some(MIB / 4)),
            ("the copy itself is faster", Some(2 * MIB), round(80 * MIB, 80 * MIB, 2), Some(MIB)),
            ("nothing is copied", None, round(MIB, 0, 2), Some(SLOWEST_WRITERS)),
            ("at the lower bound", Some(SLOWEST_WRITERS), round(MIB, MIB, 8), Some(SLOWEST_WRITERS)),
        ];
        for (case, limit, round, expect) in table {
            assert_eq!(writers_limit(limit, &round, SLOWEST_WRITERS), expect, "{case}");
            assert_eq!(writers_limit(limit, &round, 0), None, "{case}, with throttling disabled");
        }
    }

    #[test]
    fn a_short_round_is_not_significant() {
        let round = |took_ms| RoundOutcome { took: Duration::from_millis(took_ms), ..round(1, 1, 0) };
        assert_eq!([0, 499, 500, 2_000].map(|took_ms| round(took_ms).is_significant()), [false, false, true, true]);
    }

    #[test]
    fn a_copy_catches_up_with_throttled_writers() {
        // The copy rate in bytes per second, and the backlog in bytes.
        let copy = 1 << 20;
        let mut backlog = 1u64 << 20;
        let mut limit = None;
        for _ in 0..20 {
            let took = Duration::from_secs_f64(backlog as f64 / copy as f64);
            let written_bytes = (limit.unwrap_or(4 << 20) as f64 * took.as_secs_f64()) as u64;
            limit = writers_limit(limit, &RoundOutcome { written_bytes, copied_bytes: backlog, took }, 1_000);
            backlog = written_bytes;
        }
        assert_eq!(limit, Some(copy / 2));
        assert!(backlog < 100, "{backlog} bytes are behind");
    }
}
