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

/// Whether commits go so smoothly at the moment that five of them are likely to fit into a pause of at most `max`, given how long the last
/// two took.
pub(crate) fn is_calm(last_two: Duration, max: Duration) -> bool {
    last_two * ALL_COMMITS <= max
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_calm_when_commits_leave_more_than_half_of_the_pause() {
        let ms = Duration::from_millis;
        assert!(is_calm(ms(20), ms(100)));
        assert!(!is_calm(ms(21), ms(100)));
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
