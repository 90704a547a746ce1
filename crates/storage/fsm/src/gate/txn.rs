//! Gates for transaction steps: recorded outcomes, snapshot age, locks and read set changes.

use drover_guards::{self as guards, Guard};
use drover_mvcc::Stored;
use drover_types::{Attempt, Refusal, RollbackCause, Timestamp, TxnRef};

use crate::codec::lock::Lock;
use crate::codec::txn::{TxnMarker, TxnRecord, TxnState};
use crate::state::OwnedInterval;

/// Checks a step of `attempt` against the transaction record. Returns the commit timestamp if the transaction has
/// already committed, in which case the step must return that outcome.
///
/// # Errors
/// [`Refusal::TxnAborted`] if this attempt can no longer commit; [`Refusal::TxnReused`] if a transaction with different
/// mutations committed under the same id.
pub fn outcome(
    record: Option<&TxnRecord>,
    attempt: Attempt,
    fingerprint: Option<u64>,
) -> Result<Option<Timestamp>, Refusal> {
    match record.map(|record| &record.state) {
        Some(TxnState::Committed { fingerprint: first, .. }) if fingerprint.is_some_and(|this| this != *first) => {
            Err(Refusal::TxnReused)
        }
        Some(TxnState::Committed { commit_ts, .. }) => Ok(Some(*commit_ts)),
        Some(TxnState::RolledBack { through }) if attempt <= *through && guards::on(Guard::TxnAttempts) => {
            Err(Refusal::TxnAborted { through: *through })
        }
        Some(TxnState::RolledBack { .. }) | None => Ok(None),
    }
}

/// Checks a prepare of `attempt` against the participant's marker. Returns the commit timestamp if the transaction has
/// committed and its locks here are resolved.
///
/// # Errors
/// [`Refusal::TxnAborted`] if this attempt or a higher one was rolled back; [`Refusal::TxnReused`] if a transaction
/// with different mutations committed under the same id.
pub fn marker(marker: Option<&TxnMarker>, attempt: Attempt, fingerprint: u64) -> Result<Option<Timestamp>, Refusal> {
    match marker {
        Some(TxnMarker { commit_ts: Some(_), fingerprint: Some(first), .. }) if *first != fingerprint => {
            Err(Refusal::TxnReused)
        }
        Some(TxnMarker { commit_ts: Some(commit_ts), .. }) => Ok(Some(*commit_ts)),
        Some(TxnMarker { attempt: through, commit_ts: None, .. }) if attempt <= *through => {
            Err(Refusal::TxnAborted { through: *through })
        }
        Some(TxnMarker { .. }) | None => Ok(None),
    }
}

/// Checks that every interval in `owned` retains the snapshot at `start_ts`, and that `start_ts` is above the
/// transaction horizon, so none of the transaction's records can have been removed.
///
/// # Errors
/// [`Refusal::TxnTooOld`].
pub fn check_snapshot_age<'a>(
    owned: impl IntoIterator<Item = &'a OwnedInterval>,
    start_ts: Timestamp,
) -> Result<(), Refusal> {
    for owned in owned {
        let oldest = owned.history_start.max(owned.safe_point);
        if start_ts < oldest && guards::on(Guard::TxnSnapshotKept) {
            return Err(Refusal::TxnTooOld { start_ts, oldest });
        }
        if start_ts <= owned.txn_horizon && guards::on(Guard::TxnHorizon) {
            return Err(Refusal::TxnTooOld { start_ts, oldest: owned.txn_horizon });
        }
    }
    Ok(())
}

/// Refuses a one-phase commit whose timestamp is above the transaction's `not_after`.
pub(crate) fn check_not_after(not_after: Option<Timestamp>, commit_ts: Timestamp) -> Result<(), Refusal> {
    match not_after {
        Some(not_after) if commit_ts > not_after && guards::on(Guard::NotAfter) => {
            Err(Refusal::IdempotencyExpired { not_after })
        }
        _ => Ok(()),
    }
}

/// The lock status of a key, as seen by the transaction that requests it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockStatus {
    /// The key is not locked.
    Free,
    /// This attempt holds the lock.
    Own,
    /// A lower attempt holds the lock and can never commit.
    Superseded,
}

/// The transaction attempt that requests a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Requester {
    /// The transaction id and attempt.
    pub txn: TxnRef,
    /// The fingerprint of the transaction's mutations.
    pub fingerprint: u64,
    /// True if no lower attempt can commit.
    pub supersedes: bool,
}

/// Checks whether the lock on `key`, if any, blocks `requester`.
///
/// # Errors
/// [`Refusal::Locked`] if the holder is another transaction, or a lower attempt that may still commit;
/// [`Refusal::TxnAborted`] if it is a higher attempt; [`Refusal::TxnReused`] if it has the same id but different
/// mutations.
pub fn check_lock(key: &bytes::Bytes, lock: Option<&Lock>, requester: Requester) -> Result<LockStatus, Refusal> {
    let Requester { txn, fingerprint, supersedes } = requester;
    let locked = |lock: &Lock| Err(Refusal::Locked { lock: Box::new(lock.info(key.clone())) });
    match lock {
        None => Ok(LockStatus::Free),
        Some(lock) if lock.txn.id != txn.id && !guards::on(Guard::LockGate) => Ok(LockStatus::Superseded),
        Some(lock) if lock.txn.id != txn.id => locked(lock),
        Some(lock) if lock.fingerprint != fingerprint => Err(Refusal::TxnReused),
        Some(lock) if lock.txn.attempt == txn.attempt || !guards::on(Guard::TxnAttempts) => Ok(LockStatus::Own),
        Some(lock) if lock.txn.attempt > txn.attempt => Err(Refusal::TxnAborted { through: lock.txn.attempt.before() }),
        Some(_) if supersedes => Ok(LockStatus::Superseded),
        Some(lock) => locked(lock),
    }
}

/// Whether the attempt `txn` holds `lock`. Resolving an attempt affects only its own locks.
pub fn is_holder(lock: &Lock, txn: TxnRef) -> bool {
    lock.txn == txn || (lock.txn.id == txn.id && !guards::on(Guard::TxnAttempts))
}

/// Returns the time at which a key read at `start_ts` changed, if it did. `newest` is the key's newest version as of
/// `commit_ts`. The key changed if that version is newer than `start_ts`, or expired between the two timestamps.
pub fn changed(newest: Option<&(Timestamp, Stored)>, start_ts: Timestamp, commit_ts: Timestamp) -> Option<Timestamp> {
    match newest? {
        (at, _) if *at > start_ts => Some(*at),
        (_, version) => expiry_after(version, start_ts).filter(|expire_at| *expire_at <= commit_ts),
    }
}

/// Returns the version's expiry if it is after `start_ts`.
pub fn expiry_after(version: &Stored, start_ts: Timestamp) -> Option<Timestamp> {
    match version {
        Stored::Put { expire_at, .. } if guards::on(Guard::TxnExpiryCounts) => expire_at.filter(|at| *at > start_ts),
        Stored::Put { .. } | Stored::Tombstone => None,
    }
}

/// Checks whether a rollback for `cause` may proceed at `now`, the entry's timestamp. `lock` is the expiry of the
/// primary lock, if this attempt or a lower one holds it.
///
/// # Errors
/// [`Refusal::NotExpired`].
pub fn may_roll_back(cause: RollbackCause, lock: Option<Timestamp>, now: Timestamp) -> Result<(), Refusal> {
    let RollbackCause::Expired { seen } = cause else { return Ok(()) };
    let expire_at = lock.unwrap_or(seen);
    if expire_at <= now || !guards::on(Guard::TxnLockLives) { Ok(()) } else { Err(Refusal::NotExpired { expire_at }) }
}

/// Whether a participant should write `marker`, given the `existing` one. A commit marker is never replaced, and a
/// rollback marker is replaced only by a commit or a higher attempt.
pub fn should_write_marker(marker: &TxnMarker, existing: Option<&TxnMarker>) -> bool {
    let committed = marker.commit_ts.is_some();
    let stays = existing.is_some_and(|old| old.commit_ts.is_some() || (!committed && old.attempt >= marker.attempt));
    !stays && guards::on(if committed { Guard::TxnSuccessMarker } else { Guard::TxnRollbackMarker })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::{lock, owned, ts};

    fn attempt(number: u32) -> Attempt {
        Attempt { number, coordinator: 0 }
    }

    #[test]
    fn a_recorded_outcome_applies_to_every_attempt_it_covers() {
        let record = |state| Some(TxnRecord { start_ts: ts(1), state });
        let committed = || {
            record(TxnState::Committed { attempt: attempt(2), commit_ts: ts(9), fingerprint: 7, remote: Vec::new() })
        };
        let rolled_back = || record(TxnState::RolledBack { through: attempt(2) });
        let aborted = Err(Refusal::TxnAborted { through: attempt(2) });
        let table = [
            ("nothing recorded", None, 1, Some(7), Ok(None)),
            ("the attempt that committed", committed(), 2, Some(7), Ok(Some(ts(9)))),
            ("a lower one", committed(), 1, Some(7), Ok(Some(ts(9)))),
            ("a later one", committed(), 3, Some(7), Ok(Some(ts(9)))),
            ("a step without a fingerprint", committed(), 3, None, Ok(Some(ts(9)))),
            ("other mutations", committed(), 3, Some(8), Err(Refusal::TxnReused)),
            ("rolled back", rolled_back(), 2, Some(7), aborted.clone()),
            ("a lower one rolled back", rolled_back(), 1, None, aborted),
            ("a higher attempt proceeds", rolled_back(), 3, Some(7), Ok(None)),
        ];
        for (case, record, number, fingerprint, expect) in table {
            assert_eq!(outcome(record.as_ref(), attempt(number), fingerprint), expect, "{case}");
        }
    }

    #[test]
    fn a_late_prepare_gets_the_outcome_from_the_marker() {
        let kept = |commit_ts| {
            let fingerprint = Some(7);
            Some(TxnMarker { start_ts: ts(1), attempt: attempt(2), commit_ts, fingerprint })
        };
        let table = [
            ("no marker", None, 2, Ok(None)),
            ("committed", kept(Some(ts(9))), 2, Ok(Some(ts(9)))),
            ("committed, a later attempt", kept(Some(ts(9))), 3, Ok(Some(ts(9)))),
            ("rolled back", kept(None), 2, Err(Refusal::TxnAborted { through: attempt(2) })),
            ("a lower one", kept(None), 1, Err(Refusal::TxnAborted { through: attempt(2) })),
            ("a higher attempt proceeds", kept(None), 3, Ok(None)),
        ];
        for (case, kept, number, expect) in table {
            assert_eq!(marker(kept.as_ref(), attempt(number), 7), expect, "{case}");
        }
        let other = marker(kept(Some(ts(9))).as_ref(), attempt(2), 8);
        assert_eq!(other, Err(Refusal::TxnReused), "the same id with different mutations");
        let unnamed = kept(Some(ts(9))).map(|kept| TxnMarker { fingerprint: None, ..kept });
        assert_eq!(marker(unnamed.as_ref(), attempt(2), 8), Ok(Some(ts(9))), "the marker has no fingerprint");
    }

    #[test]
    fn a_transaction_must_be_above_the_horizon_and_its_snapshot_kept() {
        let interval = |history_start, safe_point, txn_horizon| OwnedInterval {
            history_start: ts(history_start),
            safe_point: ts(safe_point),
            txn_horizon: ts(txn_horizon),
            ..owned("a", "b", 1)
        };
        let table = [
            ("young", interval(0, 0, 0), 1, None),
            ("at the start of history", interval(5, 0, 0), 5, None),
            ("below it", interval(5, 0, 0), 4, Some(5)),
            ("at the safe point", interval(0, 5, 0), 5, None),
            ("below it", interval(0, 5, 0), 4, Some(5)),
            ("at the horizon", interval(0, 0, 5), 5, Some(5)),
            ("above it", interval(0, 0, 5), 6, None),
        ];
        for (case, owned, start, oldest) in table {
            let start_ts = ts(start);
            let expect = oldest.map_or(Ok(()), |oldest| Err(Refusal::TxnTooOld { start_ts, oldest: ts(oldest) }));
            assert_eq!(check_snapshot_age([&owned], start_ts), expect, "{case}");
        }
        let two = [interval(0, 0, 0), interval(0, 0, 5)];
        assert!(check_snapshot_age(&two, ts(5)).is_err(), "one of several is enough");
    }

    #[test]
    fn a_lock_blocks_other_transactions_and_lower_attempts() {
        let held = |id, number| lock(id, attempt(number));
        let key: bytes::Bytes = "k".into();
        let locked = |lock: &Lock| Err(Refusal::Locked { lock: Box::new(lock.info(key.clone())) });
        let other = held(8, 1);
        let lower = held(7, 1);
        let own = held(7, 2);
        let higher = held(7, 3);
        let aborted = Err(Refusal::TxnAborted { through: attempt(3).before() });
        let table = [
            ("free", None, false, Ok(LockStatus::Free)),
            ("another transaction's lock", Some(&other), false, locked(&other)),
            ("another transaction's lock, when superseding", Some(&other), true, locked(&other)),
            ("its own", Some(&own), false, Ok(LockStatus::Own)),
            ("a lower attempt's that may commit", Some(&lower), false, locked(&lower)),
            ("a lower attempt's that may not", Some(&lower), true, Ok(LockStatus::Superseded)),
            ("a higher attempt's", Some(&higher), true, aborted),
        ];
        for (case, held, supersedes, expect) in table {
            let requester = Requester { txn: own.txn, fingerprint: own.fingerprint, supersedes };
            assert_eq!(check_lock(&key, held, requester), expect, "{case}");
        }
        let reused = check_lock(&key, Some(&lower), Requester { txn: own.txn, fingerprint: 6, supersedes: true });
        assert_eq!(reused, Err(Refusal::TxnReused), "the same id with different mutations");
    }

    /// Hazard H47.
    #[test]
    fn a_newer_version_or_an_expiry_counts_as_a_change() {
        let put = |at, expire_at: Option<u64>| {
            Some((ts(at), Stored::Put { value: "v".into(), expire_at: expire_at.map(ts) }))
        };
        // The transaction reads at 5 and commits at 9.
        let table = [
            ("nothing", None, None),
            ("unchanged", put(5, None), None),
            ("written", put(6, None), Some(6)),
            ("deleted", Some((ts(6), Stored::Tombstone)), Some(6)),
            ("deleted before", Some((ts(5), Stored::Tombstone)), None),
            ("expired before", put(3, Some(5)), None),
            ("expired in between", put(3, Some(6)), Some(6)),
            ("expired at the commit", put(3, Some(9)), Some(9)),
            ("expires later", put(3, Some(10)), None),
            ("written, and expired", put(6, Some(7)), Some(6)),
        ];
        for (case, newest, expect) in table {
            assert_eq!(changed(newest.as_ref(), ts(5), ts(9)), expect.map(ts), "{case}");
        }
    }

    #[test]
    fn only_an_explicit_rollback_removes_a_live_lock() {
        let seen = |at| RollbackCause::Expired { seen: ts(at) };
        let refused = |at| Err(Refusal::NotExpired { expire_at: ts(at) });
        // The current time is 9.
        let table = [
            ("explicit rollback", RollbackCause::Asked, Some(99), Ok(())),
            ("expired primary lock", seen(3), Some(9), Ok(())),
            ("live primary lock", seen(3), Some(10), refused(10)),
            ("no primary lock, expired secondary lock", seen(9), None, Ok(())),
            ("no primary lock, live secondary lock", seen(10), None, refused(10)),
        ];
        for (case, cause, lock, expect) in table {
            assert_eq!(may_roll_back(cause, lock.map(ts), ts(9)), expect, "{case}");
        }
    }
}
