//! Decides which listed segments to replay onto a rollup, and in what order.

use std::sync::Arc;
use std::time::SystemTime;

use crate::format::{Progress, Rollup, Segment, SegmentName};

/// A segment in a listing. The derived order is the canonical one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Listed {
    /// By the store's clock.
    pub modified: SystemTime,
    pub name: SegmentName,
}

/// A listing, compared with a rollup that was read after it.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Plan {
    /// The segments to replay, in canonical order and with raised times.
    pub live: Vec<Listed>,
    /// The segments that the rollup covers, which anyone may delete.
    pub covered: Vec<SegmentName>,
    /// The segments with a predecessor that is neither listed nor covered.
    pub after_gap: Vec<SegmentName>,
    /// The folded and the live segments.
    pub reach: Progress,
    /// The latest listed time, which stands in for the store's clock.
    pub newest: Option<SystemTime>,
}

impl Plan {
    pub fn new(folded: &Progress, mut listing: Vec<Listed>) -> Self {
        let newest = listing.iter().map(|listed| listed.modified).max();
        let mut plan = Self { reach: folded.clone(), newest, ..Self::default() };
        listing.sort_by_key(|listed| (listed.name.writer, listed.name.seq, listed.name.millis, listed.modified));
        // A directory can list a file twice while a retry replaces it.
        listing.dedup_by_key(|listed| listed.name);
        for Listed { modified, name } in listing {
            let previous = plan.live.last().filter(|previous| previous.name.writer == name.writer);
            if folded.covers(name) {
                plan.covered.push(name);
            } else if name.seq - 1 == plan.reach.last(name.writer)
                && previous.is_none_or(|previous| previous.name < name)
            {
                // A repeated PUT can make a segment newer than its successor.
                let modified = previous.map_or(modified, |previous| modified.max(previous.modified));
                plan.live.push(Listed { modified, name });
                plan.reach.include(name);
            } else {
                plan.after_gap.push(name);
            }
        }
        plan.live.sort();
        plan
    }
}

/// Returns the successor of `rollup` that also covers `segments`, a prefix of the canonical order.
pub(crate) fn fold(rollup: &Rollup, segments: &[Arc<Segment>]) -> Rollup {
    let mut next = rollup.clone();
    next.generation += 1;
    for segment in segments {
        assert_eq!(segment.name.seq - 1, next.folded.last(segment.name.writer), "segments are folded in sequence");
        next.state.apply(&segment.ops);
        next.folded.include(segment.name);
    }
    next
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;
    use crate::format::WriterId;

    pub fn listed(writer: u128, seq: u64, seconds: u64) -> Listed {
        let name = SegmentName { millis: 0, writer: WriterId(writer), seq };
        Listed { modified: SystemTime::UNIX_EPOCH + Duration::from_secs(seconds), name }
    }

    #[test]
    fn order_is_by_raised_time_and_then_by_name() {
        let listing = vec![listed(2, 2, 3), listed(2, 1, 9), listed(3, 1, 5), listed(1, 1, 9), listed(3, 1, 5)];
        let plan = Plan::new(&Progress::default(), listing);
        assert_eq!(plan.live, [listed(3, 1, 5), listed(1, 1, 9), listed(2, 1, 9), listed(2, 2, 9)]);
        assert_eq!(plan.after_gap, []);
    }

    #[test]
    fn replay_starts_above_the_rollup_and_stops_at_a_gap() {
        let listing = [listed(1, 2, 99), listed(1, 3, 1), listed(1, 5, 1), listed(1, 6, 1), listed(2, 2, 1)];
        let mut folded = Progress::default();
        folded.include(listing[0].name);
        let plan = Plan::new(&folded, listing.into());
        let names = listing.map(|listed| listed.name);
        assert_eq!(plan.covered, names[..1]);
        assert_eq!(plan.live, listing[1..2]);
        assert_eq!(plan.after_gap, names[2..]);
    }

    #[test]
    fn a_name_whose_millis_fall_does_not_continue_its_writer() {
        let mut first = listed(1, 1, 0);
        first.name.millis = 1;
        assert_eq!(Plan::new(&Progress::default(), vec![first, listed(1, 2, 0)]).live, [first]);
    }

    proptest! {
        #[test]
        fn neither_listing_order_nor_a_fold_changes_the_order(
            writes in prop::collection::vec((0..3usize, 0..8u64), 0..20),
            cutoff in 0..8u64,
        ) {
            let mut seqs = [0; 3];
            let mut listing = Vec::new();
            let mut folded = Progress::default();
            for (writer, seconds) in writes {
                seqs[writer] += 1;
                listing.push(listed(writer as u128, seqs[writer], seconds));
            }
            let all = Plan::new(&folded, listing.clone()).live;
            prop_assert_eq!(all.len(), listing.len());
            let (old, rest) = all.split_at(all.partition_point(|live| live.modified < listed(0, 1, cutoff).modified));
            for live in old {
                prop_assert_eq!(live.name.seq, folded.last(live.name.writer) + 1);
                folded.include(live.name);
            }
            listing.reverse();
            prop_assert_eq!(Plan::new(&folded, listing).live, rest);
        }
    }
}
