//! The rows of three keys in different groups, and the transaction steps on them. The production gates decide.

use std::collections::{BTreeMap, BTreeSet};

use drover_fsm::codec::txn::{TxnMarker, TxnRecord, TxnState};
use drover_fsm::gate::txn::{self as gate, Requester};
use drover_fsm::{Lock, Marker, TxnRows};
use drover_types::{Attempt, KeyRole, Outcome, Timestamp, TxnId, TxnRef, TxnUpdate};

use super::{Commit, KEYS, Key};

/// Expiries and commit timestamps play no part: any lock may be rolled back.
const TS: Timestamp = Timestamp::ZERO;

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Store {
    pub locks: BTreeMap<Key, Commit>,
    pub written: BTreeSet<(Key, Attempt)>,
    horizon: Option<Timestamp>,
    /// Each record with its `kept_until`.
    records: BTreeMap<(Key, TxnId), (TxnRecord, Timestamp)>,
    markers: BTreeMap<(Key, TxnId), Marker>,
}

pub(super) fn key_of(bytes: &[u8]) -> Key {
    KEYS.into_iter().find(|key| key.as_bytes() == bytes).expect("the model has no other keys")
}

impl Store {
    fn lock(&self, key: Key) -> Option<Lock> {
        let holder = self.locks.get(key)?;
        let txn = holder.txn;
        let primary = holder.primary().into();
        let fingerprint = holder.fingerprint;
        Some(Lock {
            txn,
            primary,
            start_ts: holder.start_ts,
            expire_at: TS,
            fingerprint,
            update: TxnUpdate::Delete,
            leaves_marker: false,
        })
    }

    pub fn rows(&self, key: Key, id: TxnId) -> TxnRows {
        let (record, kept_until) = self.records.get(&(key, id)).cloned().unzip();
        let kept_until = kept_until.unwrap_or_default();
        let marker = self.markers.get(&(key, id)).cloned();
        TxnRows { key: key.into(), record, kept_until, lock: self.lock(key).filter(|lock| lock.txn.id == id), marker }
    }

    pub fn has_committed(&self, commit: &Commit) -> bool {
        self.written.contains(&(commit.primary(), commit.txn.attempt))
    }

    /// Whether `commit` has committed, and is too young to be forgotten.
    pub fn must_report(&self, commit: &Commit) -> bool {
        self.has_committed(commit) && Some(commit.start_ts) > self.horizon
    }

    fn may_commit(&self, commit: &Commit) -> bool {
        let rows = self.rows(commit.primary(), commit.txn.id);
        Some(commit.start_ts) > self.horizon && !rows.is_decided(KeyRole::Primary, commit.txn.attempt)
    }

    fn record(&mut self, key: Key, id: TxnId, start_ts: Timestamp, state: TxnState) {
        self.records.insert((key, id), (TxnRecord { start_ts, state }, self.rows(key, id).kept_until));
    }

    /// Removes the rows at or below `horizon`, except the record of a commit that still has a lock.
    pub fn collect(&mut self, horizon: Timestamp) {
        self.horizon = Some(horizon);
        let has_lock = |attempt| self.locks.values().any(|holder| holder.txn.attempt == attempt);
        self.records.retain(|_, (record, kept_until)| {
            record.start_ts.max(*kept_until) > horizon
                || matches!(record.state, TxnState::Committed { attempt, .. } if has_lock(attempt))
        });
        self.markers.retain(|_, marker| marker.resolved.start_ts > horizon);
    }

    fn mark(&mut self, key: Key, id: TxnId, marker: Marker) {
        if let Some(marker) = marker.replacing(self.markers.get(&(key, id)).cloned()) {
            self.markers.insert((key, id), marker);
        }
    }

    /// Returns `None` unless it takes the lock.
    pub fn prepare(&mut self, key: Key, commit: Commit) -> Option<()> {
        let Commit { txn, fingerprint, .. } = commit;
        let is_primary = key == commit.primary();
        let supersedes = commit.is_retry();
        let marker = self.markers.get(&(key, txn.id)).filter(|_| commit.starts_at(key));
        let stops = |marker: &Marker| {
            marker.check_prepare(&key.into(), txn.attempt, &commit.primary().into(), fingerprint) != Ok(None)
        };
        if (is_primary && !self.may_commit(&commit)) || marker.is_some_and(stops) {
            return None;
        }
        gate::check_lock(&key.into(), self.lock(key).as_ref(), Requester { txn, fingerprint, supersedes }).ok()?;
        if is_primary && supersedes {
            self.record(key, txn.id, commit.start_ts, TxnState::RolledBack { through: txn.attempt.before() });
        }
        self.locks.insert(key, commit);
        Some(())
    }

    /// Returns `None` unless it commits.
    pub fn decide(&mut self, commit: Commit) -> Option<()> {
        let key = commit.primary();
        let attempt = commit.txn.attempt;
        let fingerprint = commit.fingerprint;
        (self.may_commit(&commit) && self.locks.get(key) == Some(&commit)).then(|| {
            self.locks.remove(key);
            self.written.insert((key, attempt));
            self.record(
                key,
                commit.txn.id,
                commit.start_ts,
                TxnState::Committed { attempt, commit_ts: TS, fingerprint, remote: Vec::new() },
            );
        })
    }

    pub fn resolve(&mut self, key: Key, commit: Commit, is_committed: bool) {
        let TxnRef { id, attempt } = commit.txn;
        let mut fingerprint = None;
        if self.lock(key).is_some_and(|lock| gate::is_holder(&lock, commit.txn)) {
            fingerprint = self.locks.remove(key).map(|holder| holder.fingerprint);
            self.written.extend(is_committed.then_some((key, attempt)));
        }
        if commit.starts_at(key) {
            let resolved =
                TxnMarker { start_ts: commit.start_ts, attempt, commit_ts: is_committed.then_some(TS), fingerprint };
            self.mark(key, id, Marker { resolved, primary: Some(commit.primary().into()) });
        }
    }

    pub fn roll_back(&mut self, key: Key, txn: TxnRef, start_ts: Timestamp, role: KeyRole) -> Outcome {
        let rows = self.rows(key, txn.id);
        if !rows.is_decided(role, txn.attempt) {
            let lock = rows.primary_lock(role).filter(|lock| lock.txn.attempt <= txn.attempt);
            if lock.is_some() {
                self.locks.remove(key);
            }
            let start_ts = lock.map_or(start_ts, |lock| lock.start_ts);
            self.record(key, txn.id, start_ts, TxnState::RolledBack { through: txn.attempt });
            if let Some(marker) = rows.abort_marker(role, start_ts) {
                self.mark(key, txn.id, marker);
            }
        }
        if let Some((_, kept_until)) = self.records.get_mut(&(key, txn.id)) {
            *kept_until = rows.kept_after_rollback(role, start_ts);
        }
        rows.rollback_outcome(role)
    }
}
