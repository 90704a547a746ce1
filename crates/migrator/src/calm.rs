//! Whether this is a good moment for a fence whose pause is projected to fit. Pure.
//!
//! A projection rests on averages, which forget slowly and notice late. What makes one pause in fifty several times as long as the others
//! lasts for a while and then ends, so it is waited out. Putting a fence off is safe at any moment.

use std::time::{Duration, Instant};

use crate::projection::ALL_COMMITS;

/// What a fence is put off for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unrest {
    /// A store of the source or of the target flushes or compacts, as a copy makes it do. That takes processor and disk from all
    /// replicas at the same time, and ends with large files being deleted, for which syncs of the log may have to wait. So it is when
    /// the log itself gives files back.
    Stores,
    /// The commits of a rehearsal were slow.
    Commits,
}

impl Unrest {
    /// For how long its end is waited for, at most: where it has none, waiting brings nothing.
    fn patience(self) -> Duration {
        match self {
            Unrest::Stores => Duration::from_secs(15),
            Unrest::Commits => Duration::from_secs(3),
        }
    }

    /// What people are told.
    pub(crate) fn explain(self) -> &'static str {
        match self {
            Unrest::Stores => "the stores of its groups flush or compact, or their logs free files, just now",
            Unrest::Commits => "the disks of its groups are busy just now",
        }
    }
}

/// Since when one fence has been put off, for each cause.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PutOff {
    stores: Option<Instant>,
    commits: Option<Instant>,
}

impl PutOff {
    /// There is this unrest `now`: whether the fence is put off once more.
    pub(crate) fn waits(&mut self, unrest: Unrest, now: Instant) -> bool {
        let since = match unrest {
            Unrest::Stores => &mut self.stores,
            Unrest::Commits => &mut self.commits,
        };
        now.saturating_duration_since(*since.get_or_insert(now)) < unrest.patience()
    }
}

/// Commits that take more than this many times as long as the quickest one are held up by something.
const HELD_UP: u32 = 2;

/// Whether commits go smoothly at the moment, given how long the last two took: five of them would leave half of a pause of at most `max`, and
/// are about as quick as the `quickest` one that is known, if it is to count. Where they would leave three quarters, there is little to gain.
///
/// Only this tells of a follower that compacts, or of whatever else keeps a disk busy.
pub(crate) fn is_calm(last_two: Duration, quickest: Option<Duration>, max: Duration) -> bool {
    let each = last_two / 2;
    let (all, is_usual) = (each * ALL_COMMITS, quickest.is_none_or(|quickest| each <= quickest * HELD_UP));
    all <= max / 4 || (all <= max / 2 && is_usual)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_calm_when_commits_leave_half_of_the_pause_and_are_as_quick_as_they_can_be() {
        let ms = Duration::from_millis;
        // Milliseconds of the last two commits, of the quickest one, of the longest pause; whether that is calm.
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
            assert_eq!(is_calm(ms(last_two), quickest.map(ms), ms(max)), expect, "{last_two}, {quickest:?}, {max}");
        }
    }

    #[test]
    fn each_unrest_is_waited_for_from_when_it_was_first_met_and_not_for_ever() {
        use Unrest::{Commits, Stores};
        let (began, mut put_off) = (Instant::now(), PutOff::default());
        // Milliseconds, what is met then, whether the fence waits.
        let table = [
            (0, Stores, true),
            (14_000, Commits, true),
            (14_999, Stores, true),
            (15_000, Stores, false),
            (16_999, Commits, true),
            (17_000, Commits, false),
            (90_000, Stores, false),
        ];
        for (ms, unrest, expect) in table {
            assert_eq!(put_off.waits(unrest, began + Duration::from_millis(ms)), expect, "{unrest:?} at {ms} ms");
        }
    }
}
