//! Detects orphaned rows that a move has left behind.

use drover_types::{Interval, JobId, ShardId};

use crate::bounds::PhysicalRange;
use crate::engine::Family;
use crate::error::StoreError;
use crate::tracker::tracker_range;
use crate::view::{Caching, View};

/// Counts the non-empty gaps between the `kept` intervals in each column family, and between the given `trackers`.
/// Reads at most one row per gap and per kept range, regardless of how many rows they contain.
pub(crate) fn count(
    view: &View<'_>,
    kept: &[(ShardId, Interval)],
    trackers: &[(ShardId, JobId)],
) -> Result<u64, StoreError> {
    let kept = sorted(kept.iter().map(|(shard, interval)| PhysicalRange::new(*shard, interval)).collect());
    let trackers = sorted(trackers.iter().map(|(shard, job)| tracker_range(*shard, *job, 0)).collect());
    let owned = [(Family::Data, &kept), (Family::Locks, &kept), (Family::Records, &kept), (Family::Tracker, &trackers)];
    owned.into_iter().map(|(family, ranges)| gaps_with_rows(view, family, ranges)).sum()
}

fn sorted(mut ranges: Vec<PhysicalRange>) -> Vec<PhysicalRange> {
    ranges.sort_by(|a, b| a.lower.cmp(&b.lower));
    ranges
}

fn gaps_with_rows(view: &View<'_>, family: Family, ranges: &[PhysicalRange]) -> Result<u64, StoreError> {
    let mut rows = view.rows(family, &PhysicalRange::ALL, Caching::Bypass);
    let mut found = 0;
    rows.seek_to_first();
    while let Some(key) = rows.key() {
        let next_index = ranges.partition_point(|range| range.lower.as_slice() <= key);
        let containing = next_index.checked_sub(1).map(|at| &ranges[at]).filter(|range| range.ends_after(key));
        let next = match containing {
            Some(range) => range.upper.as_deref(),
            None => {
                found += 1;
                ranges.get(next_index).map(|range| range.lower.as_slice())
            }
        };
        match next {
            Some(next) => rows.seek(next),
            None => return Ok(found),
        }
    }
    rows.status()?;
    Ok(found)
}
