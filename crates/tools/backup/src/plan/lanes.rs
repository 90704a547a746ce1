//! Divides a restore into *lanes*, one for each group of the target, and decides how many run at once.

use bytes::Bytes;
use drover_client::{End, GroupId, Interval};

use super::pieces::{Piece, PieceKeys};
use crate::RestoreJob;

/// With more lanes, each would have too little memory to keep its group busy.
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
    let mut rest = piece.keys();
    let mut owner = GroupId::DEFAULT;
    for &(ref start, group) in routes {
        if start <= piece.target.start() {
            owner = group;
        } else if group != owner
            && let Some([below, above]) = split_piece(job, piece, &rest, start)
        {
            segments.push(Segment { group: owner, stored: below.stored, target: below.target });
            rest = above;
            owner = group;
        }
    }
    segments.push(Segment { group: owner, stored: rest.stored, target: rest.target });
    segments
}

/// Divides some keys of a piece at a key of its target, unless either part would be empty.
pub fn split_piece(job: &RestoreJob, piece: &Piece, keys: &PieceKeys, at: &Bytes) -> Option<[PieceKeys; 2]> {
    let (target_below, target) = split(&keys.target, at)?;
    let (stored_below, stored) = split(&keys.stored, &piece.mapping.route_key(&job.source_key(at)?))?;
    Some([PieceKeys { stored: stored_below, target: target_below }, PieceKeys { stored, target }])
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
