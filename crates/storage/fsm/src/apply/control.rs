//! Applies control commands: grants, the oracle ceiling, safe points, horizons, joins and record removal.

use std::ops::ControlFlow;

use drover_guards::{self as guards, Guard};
use drover_mvcc::{Batch, RecordKind};
use drover_rafttypes::ControlReply;
use drover_types::{Interval, PhysicalMs, ShardId, Timestamp};
use prost::Message;

use super::Prepared;
use crate::codec::entry::{Command, Grant, RecordName, TxnRecordName};
use crate::codec::lock::Lock;
use crate::codec::outcome::OutcomeRecord;
use crate::codec::txn::{TxnMarker, TxnRecord};
use crate::join::join_intervals;
use crate::ownership::OwnershipChange;
use crate::state::{GroupState, OracleCeiling, OwnedInterval};
use crate::{ApplyError, landmarks};

impl Prepared<'_> {
    /// Applies a control command from the entry at `index`, appended in `term`.
    pub(super) fn control(&mut self, command: &Command, index: u64, term: u64) -> Result<ControlReply, ApplyError> {
        let state = &mut self.state;
        match command {
            Command::Write(_) | Command::Ingest(_) | Command::Catalog(_) | Command::Move(_) => {
                unreachable!("writes, ingestions, catalog commands and move steps are dispatched earlier")
            }
            Command::AdvanceJobHorizon(job) => Ok(match state.moves.advance_horizon(*job) {
                true => ControlReply::Done,
                false => ControlReply::AlreadyDone,
            }),
            Command::GrantRange(grants) => Ok(grant_range(state, grants)),
            Command::SetCeiling(physical) => {
                Ok(set_ceiling(state, *physical, term, OracleCeiling::can_fall(&self.catalog)))
            }
            Command::AdvanceSafePoint(to) => self.advance_safe_point(*to),
            Command::JoinIntervals(interval) => self.join_intervals(index, interval),
            Command::Keyspace(step, observed) => self.keyspace_step(index, step, *observed),
            Command::AdvanceTxnHorizon(to) => Ok(advance_txn_horizon(state, *to)),
            Command::RemoveTxnRecords(names) => self.remove_txn_records(names),
            Command::AdvanceRecordHorizon(to) => Ok(raise(&mut state.record_horizon, *to)),
            Command::RemoveRecords(names) => self.remove_records(names),
            // This entry ends its batch. The driver takes the digest right after it commits the batch.
            Command::TakeDigest { .. } | Command::DigestSpan(_) => Ok(ControlReply::Done),
            Command::RecordComparison(comparison) => {
                self.batch.put_comparison(comparison.encode_to_vec().into());
                Ok(ControlReply::Done)
            }
            Command::MarkLeadership(id) => {
                landmarks::add(&mut self.batch, index, term, Some(*id)).map(|()| ControlReply::Done)
            }
        }
    }

    fn advance_safe_point(&mut self, to: Timestamp) -> Result<ControlReply, ApplyError> {
        let batch = &self.batch;
        let bound = self.lock_bound();
        advance_safe_point(&mut self.state, to, |shard, interval| match to <= bound {
            true => Ok(to),
            false => Ok(oldest_lock(batch, shard, interval, bound)?.map_or(to, |oldest| oldest.min(to))),
        })
    }

    /// A lower bound on the start timestamps of the group's locks.
    fn lock_bound(&self) -> Timestamp {
        let oldest = self.holders.all(self.state.locks).and_then(|mut holders| holders.next());
        oldest.map_or(Timestamp::ZERO, |(lock, _)| lock.start_ts)
    }

    fn join_intervals(&mut self, index: u64, interval: &Interval) -> Result<ControlReply, ApplyError> {
        let batch = &self.batch;
        let bound = self.lock_bound();
        Ok(match join_intervals(&mut self.state, interval, |shard, part| oldest_lock(batch, shard, part, bound))? {
            Ok(Some(joined)) => {
                self.changes.push(OwnershipChange::joined(index, joined));
                ControlReply::Done
            }
            Ok(None) => ControlReply::AlreadyDone,
            Err(refusal) => ControlReply::Refused(refusal.to_string()),
        })
    }

    /// Returns the shard and transaction horizon for removing records under `route_key`, or `None` if the group does
    /// not own the key or a move has pinned it.
    fn removal_scope(&self, route_key: &bytes::Bytes) -> Option<(ShardId, Timestamp)> {
        let point = Interval::point(route_key.clone());
        if self.state.moves.is_pinned(&point) && guards::on(Guard::MovingIsPinned) {
            return None;
        }
        let owned = self.state.owner_of(&point)?;
        Some((owned[0].shard, owned[0].txn_horizon))
    }

    /// Removes the named records and markers of fully resolved transactions at or below the horizon.
    fn remove_txn_records(&mut self, names: &[TxnRecordName]) -> Result<ControlReply, ApplyError> {
        let mut reply = ControlReply::AlreadyDone;
        for TxnRecordName { route_key, id, marker } in names {
            let Some((shard, horizon)) = self.removal_scope(route_key) else { continue };
            let kind = if *marker { RecordKind::TxnMarker } else { RecordKind::TxnOutcome };
            let Some(bytes) = self.batch.record(shard, route_key, kind, &id.0)? else { continue };
            let removable = match kind {
                RecordKind::TxnMarker => TxnMarker::decode(bytes)?.start_ts <= horizon,
                _ => {
                    let (record, kept_until) = TxnRecord::decode_kept(bytes)?;
                    record.start_ts.max(kept_until) <= horizon && record.is_finished()
                }
            };
            if removable || !guards::on(Guard::TxnRecordsKept) {
                self.batch.delete_record(shard, route_key, kind, &id.0)?;
                reply = ControlReply::Done;
            }
        }
        Ok(reply)
    }

    /// Removes the named idempotency records whose `not_after` is at or below the record horizon.
    fn remove_records(&mut self, names: &[RecordName]) -> Result<ControlReply, ApplyError> {
        let mut reply = ControlReply::AlreadyDone;
        for RecordName { route_key, idempotency_key } in names {
            let Some((shard, _)) = self.removal_scope(route_key) else { continue };
            let Some(bytes) = self.batch.record(shard, route_key, RecordKind::Idempotency, idempotency_key)? else {
                continue;
            };
            let removable = OutcomeRecord::decode(bytes)?.not_after <= self.state.record_horizon;
            if removable || !guards::on(Guard::RecordsKept) {
                self.batch.delete_record(shard, route_key, RecordKind::Idempotency, idempotency_key)?;
                reply = ControlReply::Done;
            }
        }
        Ok(reply)
    }
}

/// Returns the lowest start timestamp among the locks in an interval of a shard. None is below `bound`.
fn oldest_lock(
    batch: &Batch<'_>,
    shard: ShardId,
    interval: &Interval,
    bound: Timestamp,
) -> Result<Option<Timestamp>, ApplyError> {
    let mut oldest = None;
    let mut decoded = Ok(());
    batch.scan_locks(shard, interval, &mut |_, lock| {
        decoded = Lock::decode(lock).map(|lock| oldest = oldest.into_iter().chain([lock.start_ts]).min());
        if decoded.is_ok() && oldest != Some(bound) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    decoded.map(|()| oldest)
}

/// Raises the safe point of each owned interval towards `to`, skipping intervals pinned by a move. A safe point never
/// passes the start timestamp of a transaction that holds a lock in the interval. `oldest_lock` returns the lowest such
/// timestamp, or `to` if none is lower.
///
/// # Errors
/// Any error from `oldest_lock`.
pub fn advance_safe_point<E>(
    state: &mut GroupState,
    to: Timestamp,
    mut oldest_lock: impl FnMut(ShardId, &Interval) -> Result<Timestamp, E>,
) -> Result<ControlReply, E> {
    let mut reply = ControlReply::AlreadyDone;
    let moves = &state.moves;
    for owned in &mut state.owned {
        if moves.is_pinned(&owned.interval) && guards::on(Guard::MovingIsPinned) {
            continue;
        }
        let oldest = match state.locks > 0 && guards::on(Guard::SafePointBehindLocks) {
            true => oldest_lock(owned.shard, &owned.interval)?,
            false => to,
        };
        if raise(&mut owned.safe_point, oldest) == ControlReply::Done {
            reply = ControlReply::Done;
        }
    }
    state.coalesce();
    Ok(reply)
}

/// Applies the group's initial grant at most once. It checks `bootstrapped` instead of `owned.is_empty()`, because the
/// group may have released all its ranges since the grant.
fn grant_range(state: &mut GroupState, grants: &[Grant]) -> ControlReply {
    if state.bootstrapped && guards::on(Guard::GrantOnce) {
        return ControlReply::AlreadyDone;
    }
    let mut owned: Vec<OwnedInterval> = grants.iter().map(granted).collect();
    owned.sort_by(|a, b| a.interval.start().cmp(b.interval.start()));
    let next = GroupState { bootstrapped: true, owned, ..state.clone() };
    match next.validate() {
        Ok(()) => {
            *state = next;
            ControlReply::Done
        }
        Err(error) => ControlReply::Refused(format!("the grant is invalid: {error}; nothing was changed")),
    }
}

fn granted(grant: &Grant) -> OwnedInterval {
    OwnedInterval {
        interval: grant.interval.clone(),
        route: grant.route,
        shard: grant.shard,
        acquired_version: grant.acquired_version,
        floor_ts: Timestamp::ZERO,
        history_start: Timestamp::ZERO,
        safe_point: Timestamp::ZERO,
        txn_horizon: Timestamp::ZERO,
    }
}

/// Sets the oracle ceiling. Only the term that set it knows what was issued, so no other can lower it: a new leader must
/// raise the ceiling before it can issue timestamps.
fn set_ceiling(state: &mut GroupState, physical: PhysicalMs, term: u64, can_fall: bool) -> ControlReply {
    let may_lower = can_fall && term == state.oracle_ceiling.term;
    if physical <= state.oracle_ceiling.physical && !may_lower && guards::on(Guard::CeilingRises) {
        return ControlReply::AlreadyDone;
    }
    state.oracle_ceiling = OracleCeiling { physical, term };
    ControlReply::Done
}

fn advance_txn_horizon(state: &mut GroupState, to: Timestamp) -> ControlReply {
    let replies = state.owned.iter_mut().map(|owned| raise(&mut owned.txn_horizon, to));
    replies.fold(ControlReply::AlreadyDone, |all, one| if one == ControlReply::Done { one } else { all })
}

fn raise(mark: &mut Timestamp, to: Timestamp) -> ControlReply {
    if to <= *mark && guards::on(Guard::MarksRise) {
        return ControlReply::AlreadyDone;
    }
    *mark = to;
    ControlReply::Done
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::{ms, owned, state, ts};

    fn grant(start: &str, end: &str, version: u64) -> Grant {
        let OwnedInterval { interval, route, shard, acquired_version, .. } = owned(start, end, version);
        Grant { interval, route, shard, acquired_version }
    }

    #[test]
    fn a_grant_applies_once_even_after_all_ranges_are_released() {
        let mut group = GroupState::default();
        assert_eq!(grant_range(&mut group, &[grant("m", "", 1), grant("a", "m", 1)]), ControlReply::Done);
        assert_eq!(group, state(vec![owned("a", "m", 1), owned("m", "", 1)]));
        group.owned.clear();
        assert_eq!(grant_range(&mut group, &[grant("a", "", 2)]), ControlReply::AlreadyDone);
        assert_eq!(group, state(vec![]));
    }

    #[test]
    fn an_invalid_grant_changes_nothing_and_may_be_corrected() {
        for bad in [vec![grant("a", "d", 1), grant("c", "e", 1)], vec![grant("a", "b", 0)]] {
            let mut group = GroupState::default();
            std::assert_matches!(grant_range(&mut group, &bad), ControlReply::Refused(_));
            assert_eq!(group, GroupState::default());
            assert_eq!(grant_range(&mut group, &[grant("a", "b", 1)]), ControlReply::Done);
        }
    }

    #[test]
    fn a_ceiling_only_rises_and_keeps_the_term_that_raised_it() {
        let mut group = GroupState::default();
        let table = [
            (5, 1, ControlReply::Done, (5, 1)),
            (5, 2, ControlReply::AlreadyDone, (5, 1)),
            (4, 2, ControlReply::AlreadyDone, (5, 1)),
            (6, 2, ControlReply::Done, (6, 2)),
        ];
        for (to, term, reply, (physical, by)) in table {
            assert_eq!(set_ceiling(&mut group, ms(to), term, false), reply);
            assert_eq!(group.oracle_ceiling, OracleCeiling { physical: ms(physical), term: by });
        }
    }

    #[test]
    fn only_the_term_that_set_a_ceiling_lowers_it() {
        for (term, can_fall, expected) in [(2, true, 4), (2, false, 9), (3, true, 9)] {
            let mut group = GroupState::default();
            set_ceiling(&mut group, ms(9), 2, can_fall);
            set_ceiling(&mut group, ms(4), term, can_fall);
            assert_eq!(group.oracle_ceiling, OracleCeiling { physical: ms(expected), term: 2 });
        }
    }

    #[test]
    fn each_interval_horizon_rises_independently() {
        let ahead = OwnedInterval { txn_horizon: ts(9), ..owned("b", "c", 1) };
        let mut group = state(vec![owned("a", "b", 1), ahead]);
        let points = |group: &GroupState| group.owned.iter().map(|o| o.txn_horizon.raw()).collect::<Vec<_>>();
        assert_eq!(advance_txn_horizon(&mut group, ts(5)), ControlReply::Done);
        assert_eq!(points(&group), [5, 9]);
        assert_eq!(advance_txn_horizon(&mut group, ts(4)), ControlReply::AlreadyDone);
        assert_eq!(points(&group), [5, 9]);
    }
}
