//! Projects the write pause of a fence and a job's remaining time. Does no I/O.

use std::time::Duration;

use drover_catalog::job::SplitJob;
use drover_guards::{self as guards, Guard};

/// Sequential source and catalog commits during the write pause: the write fence, the read fence, and the catalog's
/// assignment of the range to the target.
const COMMITS: u32 = 3;
/// Target commits during the write pause: the final chunk and the activation.
const TARGET_COMMITS: u32 = 2;
/// All sequential commits during the write pause.
pub const ALL_COMMITS: u32 = COMMITS + TARGET_COMMITS;
/// The copy rate assumed before the first measurement, in bytes per second.
const UNMEASURED_RATE: u64 = 10 << 20;
/// Lower bound of a fence's time limit.
const MIN_FENCE_LIMIT: Duration = Duration::from_millis(1_000);
/// A fence is lifted after this multiple of the pause budget.
const FENCE_LIMIT_FACTOR: u32 = 5;
/// A job fails after this many consecutive lifted fences.
pub const MAX_LIFTED_FENCES: u32 = 10;

/// Inputs for projecting the write pause.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Estimate {
    /// Bytes that are not copied yet.
    pub remaining_bytes: u64,
    /// The copy rate in bytes per second; zero if not measured.
    pub bytes_per_second: u64,
    /// Latency of a source or catalog commit.
    pub commit: Duration,
    /// Latency of a target commit.
    pub target_commit: Duration,
    /// Estimated time for the transactions that hold locks to finish.
    pub drain: Duration,
}

/// The job's budget for its write pause.
pub fn max_pause(job: &SplitJob) -> Duration {
    Duration::from_millis(job.options.max_pause_ms.into())
}

/// The projected duration of the write pause.
pub fn projected_pause(estimate: &Estimate) -> Duration {
    copy_time(estimate) + commit_time(estimate) + estimate.drain
}

/// The part of the pause that remains without a backlog and locks.
pub fn commit_time(estimate: &Estimate) -> Duration {
    estimate.commit * COMMITS + estimate.target_commit * TARGET_COMMITS
}

fn copy_time(estimate: &Estimate) -> Duration {
    let rate = if estimate.bytes_per_second == 0 { UNMEASURED_RATE } else { estimate.bytes_per_second };
    Duration::from_secs_f64(estimate.remaining_bytes as f64 / rate as f64)
}

/// Why the projected pause exceeds the budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// Commit latency exceeds the budget even without a backlog or locks.
    Commits,
    /// The pause would fit without the current locks.
    Locks,
    /// The backlog of uncopied writes is too large.
    Writers,
}

/// Why the projected pause exceeds `max`, or `None` if it fits.
pub fn obstacle(estimate: &Estimate, max: Duration) -> Option<Obstacle> {
    let unlocked = Estimate { drain: Duration::ZERO, ..*estimate };
    let fits = |estimate: &Estimate| projected_pause(estimate) <= max;
    match () {
        () if fits(estimate) => None,
        () if !fits(&Estimate { remaining_bytes: 0, ..unlocked }) => Some(Obstacle::Commits),
        () if fits(&unlocked) => Some(Obstacle::Locks),
        () => Some(Obstacle::Writers),
    }
}

/// Whether to run another catch-up round although the pause already fits. That pays off while copying the backlog takes
/// longer than a commit, and the last round shrank it below three quarters of `before` (`None` before the first round).
/// The writes made during the backfill grow with the range's size; this rule keeps them out of the pause.
pub fn is_worth_a_round(left: &Estimate, before: Option<u64>) -> bool {
    let shrinks = before.is_none_or(|before| u128::from(left.remaining_bytes) * 4 < u128::from(before) * 3);
    shrinks && copy_time(left) > left.commit && guards::on(Guard::CaughtUpBeforeFence)
}

/// Estimates the time until the target serves the range. `None` if the rate is unknown or the copy does not converge.
/// `copied_per_second` includes pacing, and is zero if not measured. `pause` is the projected write pause.
///
/// Each round copies the writes made during the previous one. This geometric series adds up to the remaining bytes
/// divided by the difference between the copy rate and the write rate.
pub fn eta(left_bytes: u64, copied_per_second: u64, written_per_second: u64, pause: Duration) -> Option<Duration> {
    let gained = copied_per_second.checked_sub(written_per_second).filter(|gained| *gained > 0)?;
    Duration::try_from_secs_f64(left_bytes as f64 / gained as f64).ok()?.checked_add(pause)
}

/// The longest cooldown between two fences.
const MAX_COOLDOWN: Duration = Duration::from_secs(60);

/// How long a range stays open after `lifted` lifted fences, the last of which lasted `closed_for`. Clients need time
/// to make progress between attempts. Capped at [`MAX_COOLDOWN`], because a fence that lasts minutes is caused by an
/// unavailable group, not by writers.
pub fn cooldown(closed_for: Duration, lifted: u32) -> Duration {
    closed_for.saturating_mul(lifted).min(MAX_COOLDOWN)
}

/// How long a fence may be held before it is lifted.
pub fn fence_limit(max_pause: Duration) -> Duration {
    (max_pause * FENCE_LIMIT_FACTOR).max(MIN_FENCE_LIMIT)
}

/// Estimates the size of `rows` tracked rows from the tracker's average row size.
pub fn estimated_bytes(rows: u64, listed_rows: u64, listed_bytes: u64) -> u64 {
    let bytes = u128::from(rows) * u128::from(listed_bytes);
    u64::try_from(bytes.checked_div(u128::from(listed_rows)).unwrap_or(0)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn estimate(remaining_bytes: u64, bytes_per_second: u64, commit_ms: u64, drain_ms: u64) -> Estimate {
        let commit = ms(commit_ms);
        Estimate { remaining_bytes, bytes_per_second, commit, target_commit: commit, drain: ms(drain_ms) }
    }

    #[test]
    fn the_pause_adds_up_the_final_copy_commits_and_lock_drain() {
        let slow_target = Estimate { target_commit: ms(50), ..estimate(0, 50 << 20, 3, 0) };
        let table = [
            (slow_target, 109),
            (estimate(0, 0, 0, 0), 0),
            (estimate(10 << 20, 0, 0, 0), 1_000),
            (estimate(5 << 20, 50 << 20, 0, 0), 100),
            (estimate(0, 50 << 20, 3, 0), 15),
            (estimate(0, 50 << 20, 0, 40), 40),
            (estimate(5 << 20, 50 << 20, 3, 40), 155),
        ];
        for (estimate, expect) in table {
            assert_eq!(projected_pause(&estimate), ms(expect), "{estimate:?}");
        }
    }

    #[test]
    fn the_obstacle_is_commits_locks_or_writers() {
        use Obstacle::{Commits, Locks, Writers};
        // Milliseconds for all commits, the drain and the final copy; the expected obstacle for a 100 ms budget.
        let table = [
            (0, 0, 0, None),
            (70, 10, 20, None),
            (70, 31, 0, Some(Locks)),
            (70, 11, 20, Some(Locks)),
            (70, 0, 40, Some(Writers)),
            (70, 900, 40, Some(Writers)),
            (140, 0, 0, Some(Commits)),
            (140, 900, 900, Some(Commits)),
        ];
        for (commits, drain, rest, expect) in table {
            let estimate = estimate(rest * 1_000, 1_000_000, commits / 5, drain);
            assert_eq!(obstacle(&estimate, ms(100)), expect, "{commits}, {drain}, {rest}");
        }
    }

    /// Hazard H7.
    #[test]
    fn catch_up_rounds_continue_while_they_shorten_the_pause() {
        // Backlog in bytes, backlog before the last round, whether another round runs. A commit takes 2 ms, and the
        // copy rate is 100 bytes per millisecond.
        let table = [
            (0, None, false),
            (200, None, false),
            (201, None, true),
            (1_000_000, None, true),
            (1_000_000, Some(1_500_000), true),
            (749, Some(1_000), true),
            (750, Some(1_000), false),
            (1_000, Some(1_000), false),
            (2_000, Some(1_000), false),
            (300, Some(0), false),
            (100, Some(1_000), false),
            (u64::MAX, Some(u64::MAX), false),
        ];
        for (remaining_bytes, before, expect) in table {
            let left = estimate(remaining_bytes, 100_000, 2, 0);
            assert_eq!(is_worth_a_round(&left, before), expect, "{remaining_bytes} after {before:?}");
        }
    }

    #[test]
    fn the_eta_divides_the_remaining_bytes_by_the_net_copy_rate() {
        assert_eq!(eta(0, 0, 0, ms(40)), None);
        assert_eq!(eta(5_000, 0, 0, ms(40)), None);
        assert_eq!(eta(0, 100, 0, ms(40)), Some(ms(40)));
        assert_eq!(eta(5_000, 1_000, 0, ms(0)), Some(ms(5_000)));
        assert_eq!(eta(5_000, 1_000, 500, ms(40)), Some(ms(10_040)));
        assert_eq!(eta(5_000, 1_000, 1_000, ms(40)), None);
        assert_eq!(eta(5_000, 1_000, 2_000, ms(40)), None);
        assert_eq!(eta(u64::MAX, 1, 0, ms(0)), None, "the duration overflows");
    }

    #[test]
    fn the_cooldown_grows_with_each_lifted_fence() {
        for (lifted, open) in [(0, 0), (1, 1_200), (2, 2_400), (MAX_LIFTED_FENCES, 12_000)] {
            assert_eq!(cooldown(ms(1_200), lifted), ms(open));
        }
        assert_eq!(cooldown(ms(360_000), 2), ms(60_000), "a group was unavailable");
    }

    #[test]
    fn the_fence_limit_is_a_multiple_of_the_pause_budget() {
        assert_eq!(fence_limit(ms(10)), ms(1_000));
        assert_eq!(fence_limit(ms(100)), ms(1_000));
        assert_eq!(fence_limit(ms(1_000)), ms(5_000));
    }

    #[test]
    fn the_backlog_size_uses_the_average_tracked_row_size() {
        assert_eq!(estimated_bytes(5, 10, 1_000), 500);
        assert_eq!(estimated_bytes(0, 10, 1_000), 0);
        assert_eq!(estimated_bytes(0, 0, 0), 0, "nothing was tracked");
        assert_eq!(estimated_bytes(u64::MAX, u64::MAX, u64::MAX), u64::MAX);
    }
}
