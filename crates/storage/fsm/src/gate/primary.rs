//! Tells a transaction's primary from its other keys.
//!
//! An id and a primary together identify a transaction. A client may name the wrong key, or use one id with two
//! primaries, so a lock with the right id need not be the primary lock. Removing a secondary lock would not stop its
//! transaction, which would then commit without that write.

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{Attempt, KeyRole, Outcome, Refusal, Timestamp, TxnRollback, TxnStatus};

use super::txn;
use crate::codec::lock::Lock;
use crate::codec::marker::Marker;
use crate::codec::txn::{TxnMarker, TxnRecord, TxnState};

/// Everything that one key stores for one transaction id.
#[derive(Debug, Clone)]
pub struct TxnRows {
    /// The route key.
    pub key: Bytes,
    /// The outcome of the transaction whose primary is this key.
    pub record: Option<TxnRecord>,
    /// The latest snapshot of a transaction that a rollback has stopped with this record, or zero. The record stays
    /// until the horizon refuses that snapshot, even if it belongs to an older transaction with the same id.
    pub kept_until: Timestamp,
    /// The key's lock, if it has the id.
    pub lock: Option<Lock>,
    /// The marker under the key.
    pub marker: Option<Marker>,
}

impl TxnRows {
    /// The lock, unless it names another primary.
    pub fn primary_lock(&self, role: KeyRole) -> Option<&Lock> {
        let is_compared = role != KeyRole::Unchecked && guards::on(Guard::TxnPrimaryCompared);
        self.lock.as_ref().filter(|lock| !is_compared || lock.primary == self.key)
    }

    /// The transaction's status, unless it has [another primary](Self::other_primary). A rollback record counts last,
    /// because an abort leaves one under any key that it names.
    pub fn status(&self, role: KeyRole) -> TxnStatus {
        let state = self.record.as_ref().map(|record| &record.state);
        let marker = self.marker.as_ref().filter(|_| may_be_secondary(role)).map(|marker| &marker.resolved);
        match (state, self.primary_lock(role), marker) {
            (Some(&TxnState::Committed { attempt, commit_ts, .. }), _, _)
            | (_, None, Some(&TxnMarker { attempt, commit_ts: Some(commit_ts), .. })) => {
                TxnStatus::Committed { attempt, commit_ts }
            }
            (_, Some(lock), _) => {
                TxnStatus::Prepared { attempt: lock.txn.attempt, start_ts: lock.start_ts, expire_at: lock.expire_at }
            }
            (Some(&TxnState::RolledBack { through }), None, _) => TxnStatus::RolledBack { through },
            (None, None, _) => TxnStatus::Nothing,
        }
    }

    /// The primary that a client's request must continue at. A rollback marker alone is no answer, because a higher
    /// attempt may commit.
    pub fn other_primary(&self, role: KeyRole) -> Option<Bytes> {
        if !may_be_secondary(role) || matches!(self.status(role), TxnStatus::Committed { .. }) {
            return None;
        }
        let primary = match &self.lock {
            Some(lock) => &lock.primary,
            None => self.marker.as_ref()?.primary.as_ref()?,
        };
        // A slice would keep the lock's value in memory.
        (*primary != self.key).then(|| Bytes::copy_from_slice(primary))
    }

    /// The outcome of a rollback that no gate refuses.
    pub fn rollback_outcome(&self, role: KeyRole) -> Outcome {
        match (self.status(role), self.other_primary(role)) {
            (TxnStatus::Committed { commit_ts, .. }, _) => Outcome::TxnCommitted { commit_ts },
            (_, Some(primary)) => Outcome::TxnOtherPrimary { primary },
            (_, None) => Outcome::TxnRolledBack,
        }
    }

    /// Whether the rows already rule out a new commit by `attempt`.
    pub fn is_decided(&self, role: KeyRole, attempt: Attempt) -> bool {
        txn::outcome(self.record.as_ref(), attempt, None).is_err()
            || matches!(self.status(role), TxnStatus::Committed { .. })
    }

    /// The record's [`kept_until`](Self::kept_until) after a rollback of the transaction that began at `start_ts`.
    pub fn kept_after_rollback(&self, role: KeyRole, start_ts: Timestamp) -> Timestamp {
        // Only a commit is final. An older transaction may replace a rollback record, and its snapshot with it.
        let outlasts =
            |record: &TxnRecord| matches!(record.state, TxnState::Committed { .. }) && record.start_ts >= start_ts;
        let is_needed = role != KeyRole::Unchecked && !self.record.as_ref().is_some_and(outlasts);
        if is_needed && guards::on(Guard::TxnRollbackKept) { self.kept_until.max(start_ts) } else { self.kept_until }
    }

    /// The timestamp that the horizon must reach before the rows of a rollback are removed, if it found no primary
    /// lock. An abort may name too early a snapshot, and its record would then be gone while a prepare can still arrive.
    pub(crate) fn rollback_start_ts(&self, rollback: &TxnRollback, now: Timestamp) -> Timestamp {
        match rollback.role != KeyRole::Unchecked && rollback.txn.attempt == Attempt::MAX {
            true => rollback.start_ts.max(self.lock.as_ref().map_or(now, |lock| lock.start_ts)),
            false => rollback.start_ts,
        }
    }

    /// The marker of a client's abort. It stops a prepare that starts at this key, whichever primary that names.
    pub fn abort_marker(&self, role: KeyRole, start_ts: Timestamp) -> Option<Marker> {
        let is_needed = role == KeyRole::Claimed && self.primary_lock(role).is_none();
        let resolved = TxnMarker { start_ts, attempt: Attempt::MAX, commit_ts: None, fingerprint: None };
        (is_needed && guards::on(Guard::TxnAbortMarker)).then(|| Marker { resolved, primary: self.other_primary(role) })
    }
}

fn may_be_secondary(role: KeyRole) -> bool {
    role == KeyRole::Claimed && guards::on(Guard::TxnPrimaryFollowed)
}

impl Marker {
    /// Checks a prepare that starts at `key`, as [`txn::marker`] does. It also compares the primary, because the
    /// marker of a repeated resolution has no fingerprint.
    ///
    /// # Errors
    /// As [`txn::marker`].
    pub fn check_prepare(
        &self,
        key: &Bytes,
        attempt: Attempt,
        primary: &Bytes,
        fingerprint: u64,
    ) -> Result<Option<Timestamp>, Refusal> {
        match txn::marker(Some(&self.resolved), attempt, fingerprint)? {
            Some(_) if self.primary.as_ref().is_some_and(|own| own != primary) => Err(Refusal::TxnReused),
            // The record has been collected, so this is another transaction or one that the horizon refuses.
            Some(_) if self.primary.as_ref() == Some(key) => Ok(None),
            committed => Ok(committed),
        }
    }

    /// The marker to store in place of `existing`, if that changes. A rollback marker keeps or learns the primary.
    pub fn replacing(self, existing: Option<Marker>) -> Option<Marker> {
        if txn::should_write_marker(&self.resolved, existing.as_ref().map(|old| &old.resolved)) {
            let inherited = existing.and_then(|old| old.primary).filter(|_| self.resolved.commit_ts.is_none());
            return Some(Marker { primary: self.primary.or(inherited), resolved: self.resolved });
        }
        let old = existing.filter(|old| old.primary.is_none() && old.resolved.commit_ts.is_none())?;
        Some(Marker { primary: Some(self.primary?), ..old })
    }
}
