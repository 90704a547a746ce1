//! Divides a restore into *lanes*, one for each group of the target, and decides how many run at once.

use bytes::Bytes;
use drover_client::{End, GroupId, Interval};

use super::pieces::Piece;
use crate::RestoreJob;

/// With more, a lane's share of the memory would not keep its group busy.
const MAX_LANES: usize = 32;

/// Consecutive keys of a piece that one group owns.
#[derive(Debug)]
pub struct Segment {
    pub group: GroupId,
    pub stored: Interval,
    pub target: Interval,
}

/// Tiles a piece, whatever the `routes`, which are ascending starts with their groups.
pub fn segments(job: &RestoreJob, piece: &Piece, routes: &[(Bytes, GroupId)]) -> Vec<Segment> {
    let mut segments = Vec::new();
    let mut rest = Segment { group: GroupId::DEFAULT, stored: piece.stored.clone(), target: piece.target.clone() };
    for &(ref start, group) in routes {
        if start <= piece.target.start() {
            rest.group = group;
        } else if group != rest.group
            && let Some((target_below, target)) = split(&rest.target, start)
            && let Some(key) = job.source_key(start)
            && let Some((stored_below, stored)) = split(&rest.stored, &piece.mapping.route_key(&key))
        {
            segments.push(Segment { group: rest.group, stored: stored_below, target: target_below });
            rest = Segment { group, stored, target };
        }
    }
    segments.push(rest);
    segments
}

/// The keys below `at` and those from it on, unless either part is empty.
pub fn split(keys: &Interval, at: &Bytes) -> Option<(Interval, Interval)> {
    let below = Interval::new(keys.start().clone(), End::Key(at.clone())).ok()?;
    Some((below, Interval::new(at.clone(), keys.end().clone()).ok()?))
}

/// How many of the lanes run at once, if each needs `lane_bytes`, and one of the `parallel` transactions.
pub fn at_once(lanes: usize, lane_bytes: usize, budget_bytes: usize, parallel: Option<usize>) -> usize {
    lanes.min(budget_bytes / lane_bytes.max(1)).min(parallel.unwrap_or(usize::MAX)).clamp(1, MAX_LANES)
}
