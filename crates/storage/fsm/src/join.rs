//! Joins adjacent owned intervals of one shard, so that a merged route can move as a whole. No row changes.
//!
//! A join only raises bounds, so it is safe at any time: late, twice, or without the merge that it prepares.

use drover_guards::{self as guards, Guard};
use drover_types::{Interval, JobId, ShardId, Timestamp};

use crate::state::{GroupState, OwnedInterval};

/// The reason a join was refused. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JoinRefusal {
    /// Part of the interval has not arrived yet, or has left.
    #[error("the group does not own all of {interval}")]
    NotOwned { interval: Interval },
    /// The rows are in different shards.
    #[error("the rows are in shards {first} and {second}")]
    Shards { first: ShardId, second: ShardId },
    /// A move has pinned one of the intervals.
    #[error("job {job} is moving {interval}")]
    Pinned { job: JobId, interval: Interval },
    /// A lock keeps one safe point below another.
    #[error("a transaction that started at {start_ts} holds a lock in {interval} and delays its garbage collection")]
    OldLock { interval: Interval, start_ts: Timestamp },
}

/// Replaces the owned intervals that cover `interval` with one. Returns it, or `None` if there was only one.
/// `oldest_lock` returns the lowest start timestamp among the locks in an interval of a shard.
///
/// # Errors
/// The outer error is that of `oldest_lock`.
pub fn join_intervals<E>(
    state: &mut GroupState,
    interval: &Interval,
    mut oldest_lock: impl FnMut(ShardId, &Interval) -> Result<Option<Timestamp>, E>,
) -> Result<Result<Option<OwnedInterval>, JoinRefusal>, E> {
    let positions = match state.owner_of(interval) {
        None => return Ok(Err(JoinRefusal::NotOwned { interval: interval.clone() })),
        Some([_]) => return Ok(Ok(None)),
        Some(_) => positions(&state.owned, interval),
    };
    let parts = &state.owned[positions.clone()];
    let joined = parts[1..].iter().fold(parts[0].clone(), join);
    if let Some(other) = parts.iter().find(|part| part.shard != joined.shard && guards::on(Guard::JoinOneShard)) {
        return Ok(Err(JoinRefusal::Shards { first: joined.shard, second: other.shard }));
    }
    if let Some(source) = state.moves.leaving(&joined.interval).next().filter(|_| guards::on(Guard::JoinUnpinned)) {
        return Ok(Err(JoinRefusal::Pinned { job: source.job, interval: source.interval.clone() }));
    }
    if state.locks > 0 && guards::on(Guard::JoinBehindLocks) {
        for part in parts.iter().filter(|part| part.safe_point < joined.safe_point) {
            if let Some(start_ts) = oldest_lock(part.shard, &part.interval)?.filter(|at| *at < joined.safe_point) {
                return Ok(Err(JoinRefusal::OldLock { interval: part.interval.clone(), start_ts }));
            }
        }
    }
    state.owned.splice(positions, [joined.clone()]);
    Ok(Ok(Some(joined)))
}

/// Returns the positions of the intervals to join. They include all pieces of an interval that a move has cut: a piece
/// that was left out could no longer coalesce with the others, and a route across that cut could never move.
pub(crate) fn positions(owned: &[OwnedInterval], interval: &Interval) -> std::ops::Range<usize> {
    let start = owned.partition_point(|part| !part.interval.end().is_above(interval.start()));
    let end = owned.partition_point(|part| interval.end().is_above(part.interval.start()));
    let is_cut = |pair: &&[OwnedInterval]| pair[0].continues_in(&pair[1]) && guards::on(Guard::JoinAllPieces);
    let before = owned[..=start].windows(2).rev().take_while(is_cut).count();
    let after = owned[end - 1..].windows(2).take_while(is_cut).count();
    start - before..end + after
}

/// Returns an interval that refuses every request that either side refuses.
fn join(left: OwnedInterval, right: &OwnedInterval) -> OwnedInterval {
    let interval = left.interval.hull(&right.interval);
    if !guards::on(Guard::JoinTakesMaximum) {
        return OwnedInterval { interval, ..left };
    }
    OwnedInterval {
        interval,
        route: left.route,
        shard: left.shard,
        acquired_version: left.acquired_version.max(right.acquired_version),
        floor_ts: left.floor_ts.max(right.floor_ts),
        history_start: left.history_start.max(right.history_start),
        safe_point: left.safe_point.max(right.safe_point),
        txn_horizon: left.txn_horizon.max(right.txn_horizon),
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::moving::tests_support::source;
    use crate::state::tests::{interval, owned, state, ts};

    fn run(state: &mut GroupState, start: &str, end: &str) -> Result<bool, JoinRefusal> {
        let before = state.clone();
        let Ok(joined) = join_intervals(state, &interval(start, end), |_, _| Ok::<_, !>(None));
        let changed = joined.map(|joined| joined.is_some());
        assert_eq!(*state != before, changed == Ok(true));
        changed
    }

    #[test]
    fn a_join_takes_each_bound_from_the_higher_side_and_is_idempotent() {
        let high = |start, end| OwnedInterval {
            floor_ts: ts(9),
            history_start: ts(5),
            safe_point: ts(6),
            txn_horizon: ts(7),
            ..owned(start, end, 4)
        };
        for sides in [vec![high("a", "c"), owned("c", "", 1)], vec![owned("a", "c", 1), high("c", "")]] {
            let mut state = state(sides);
            assert_eq!((run(&mut state, "b", "d"), run(&mut state, "b", "d")), (Ok(true), Ok(false)));
            assert_eq!(state.owned, [high("a", "")]);
        }
    }

    #[test]
    fn gaps_other_shards_and_pins_refuse_a_join() {
        let other = OwnedInterval { shard: ShardId(2), ..owned("k", "m", 1) };
        let mut state = state(vec![owned("a", "b", 1), owned("c", "f", 2), owned("f", "k", 3), other]);
        state.moves.sources.push(source(7));
        std::assert_matches!(run(&mut state, "a", "f"), Err(JoinRefusal::NotOwned { .. }));
        std::assert_matches!(run(&mut state, "f", "m"), Err(JoinRefusal::Shards { .. }));
        std::assert_matches!(run(&mut state, "c", "k"), Err(JoinRefusal::Pinned { job: JobId(7), .. }));
    }

    /// Hazard H56.
    #[test]
    fn a_join_includes_every_piece_of_a_cut_interval() {
        let bounds = [("", "a", 9), ("a", "c", 1), ("c", "f", 1), ("f", "k", 1), ("k", "m", 2), ("m", "p", 2)];
        let mut state = state(bounds.map(|(start, end, version)| owned(start, end, version)).into());
        state.moves.sources.push(source(7));
        std::assert_matches!(run(&mut state, "g", "m"), Err(JoinRefusal::Pinned { .. }));
        state.moves.retire(JobId(7));
        assert_eq!(run(&mut state, "g", "m"), Ok(true));
        assert_eq!(state.owned, [owned("", "a", 9), owned("a", "p", 2)]);
    }
}
