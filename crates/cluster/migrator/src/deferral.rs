//! Defers a fence whose projected pause fits the budget until latency is stable. Does no I/O.
//!
//! The projection uses moving averages, which react slowly. About one pause in fifty takes several times longer than
//! the others, and the causes are transient, so the driver waits them out. Deferring a fence is always safe.

use std::time::{Duration, Instant};

use crate::projection::ALL_COMMITS;

/// Why a fence is deferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeferCause {
    /// The source's or target's store is flushing or compacting, often because of the copy. This takes CPU and disk
    /// time on all replicas simultaneously, and ends by deleting large files, which can delay log syncs. The same
    /// happens when the log deletes its own files.
    Stores,
    /// The probe commits were slow.
    Commits,
}

impl DeferCause {
    /// The longest deferral for this cause. Waiting gains nothing if the condition is permanent.
    fn max_wait(self) -> Duration {
        match self {
            DeferCause::Stores => Duration::from_secs(15),
            DeferCause::Commits => Duration::from_secs(3),
        }
    }

    /// The text shown in the job's progress.
    pub(crate) fn explain(self) -> &'static str {
        match self {
            DeferCause::Stores => "the source and target to finish flushing, compacting or deleting log files",
            DeferCause::Commits => "commit latency to stabilise on the source and target",
        }
    }
}

/// When the next fence was first deferred, for each cause.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Deferral {
    stores: Option<Instant>,
    commits: Option<Instant>,
}

impl Deferral {
    /// Records that `cause` applies at `now`, and returns whether to defer the fence again.
    pub(crate) fn should_defer(&mut self, cause: DeferCause, now: Instant) -> bool {
        let since = match cause {
            DeferCause::Stores => &mut self.stores,
            DeferCause::Commits => &mut self.commits,
        };
        now.saturating_duration_since(*since.get_or_insert(now)) < cause.max_wait()
    }
}

/// A commit counts as delayed if it takes more than this multiple of the fastest commit.
const DELAYED_FACTOR: u32 = 2;

/// Whether commit latency is stable, given the total time of the last two commits. The five commits of a cutover must
/// fit in half of the `max` pause, and each must be about as fast as `quickest`, if given. If they fit in a quarter,
/// waiting gains little and `quickest` is ignored.
///
/// This is the only check that detects a compacting follower or other disk contention.
pub(crate) fn is_stable(last_two: Duration, quickest: Option<Duration>, max: Duration) -> bool {
    let each = last_two / 2;
    let all = each * ALL_COMMITS;
    let is_usual = quickest.is_none_or(|quickest| each <= quickest * DELAYED_FACTOR);
    all <= max / 4 || (all <= max / 2 && is_usual)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_is_stable_when_commits_fit_half_the_pause_and_match_the_fastest() {
        let ms = Duration::from_millis;
        // Last two commits, fastest commit and maximum pause in milliseconds; whether latency is stable.
        let table = [
            (20, None, 100, true),
            (21, None, 100, false),
            (21, Some(10), 100, false),
            (20, Some(5), 100, true),
            (20, Some(4), 100, false),
            (11, Some(2), 100, false),
            (10, Some(1), 100, true),
            (100, Some(1), 1_000, true),
        ];
        for (last_two, quickest, max, expect) in table {
            assert_eq!(is_stable(ms(last_two), quickest.map(ms), ms(max)), expect, "{last_two}, {quickest:?}, {max}");
        }
    }

    #[test]
    fn each_cause_defers_a_fence_for_a_bounded_time() {
        use DeferCause::{Commits, Stores};
        let began = Instant::now();
        let mut deferral = Deferral::default();
        // Time in milliseconds, cause, whether the fence is deferred.
        let table = [
            (0, Stores, true),
            (14_000, Commits, true),
            (14_999, Stores, true),
            (15_000, Stores, false),
            (16_999, Commits, true),
            (17_000, Commits, false),
            (90_000, Stores, false),
        ];
        for (ms, cause, expect) in table {
            assert_eq!(deferral.should_defer(cause, began + Duration::from_millis(ms)), expect, "{cause:?} at {ms} ms");
        }
    }
}
