//! The rows of three keys in different groups, and the transaction steps on them. The production gates decide.

use std::collections::{BTreeMap, BTreeSet};

use drover_fsm::codec::txn::{TxnMarker, TxnRecord, TxnState};
use drover_fsm::gate::txn::{self as gate, Requester};
use drover_fsm::node::{Lock, Marker, TxnRows};
use drover_hlc::Timestamp;
use drover_kv::node::{KeyRole, Outcome, TxnUpdate};
use drover_kv::{Attempt, TxnId, TxnRef};

use super::{Commit, KEYS, Key};

/// Time plays no part: any lock may be rolled back, and no record is removed.
const TS: Timestamp = Timestamp::ZERO;

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Store {
    pub locks: BTreeMap<Key, Commit>,
    pub written: BTreeSet<(Key, Attempt)>,
    records: BTreeMap<(Key, TxnId), TxnRecord>,
    markers: BTreeMap<(Key, TxnId), Marker>,
}

pub(super) fn key_of(bytes: &[u8]) -> Key {
    KEYS.into_iter().find(|key| key.as_bytes() == bytes).expect("the model has no other keys")
}

impl Store {
    fn lock(&self, key: Key) -> Option<Lock> {
        let holder = self.locks.get(key)?;
        let (txn, primary, fingerprint) = (holder.txn, holder.primary().into(), holder.fingerprint);
        Some(Lock { txn, primary, start_ts: TS, expire_at: TS, fingerprint, update: TxnUpdate::Delete })
    }

    pub fn rows(&self, key: Key, id: TxnId) -> TxnRows {
        let (record, marker) = (self.records.get(&(key, id)).cloned(), self.markers.get(&(key, id)).cloned());
        TxnRows { key: key.into(), record, lock: self.lock(key).filter(|lock| lock.txn.id == id), marker }
    }

    pub fn has_committed(&self, commit: &Commit) -> bool {
        let state = self.records.get(&(commit.primary(), commit.txn.id)).map(|record| &record.state);
        matches!(state, Some(TxnState::Committed { attempt, .. }) if *attempt == commit.txn.attempt)
    }

    fn is_undecided(&self, commit: &Commit) -> bool {
        gate::outcome(self.records.get(&(commit.primary(), commit.txn.id)), commit.txn.attempt, None) == Ok(None)
    }

    fn record(&mut self, key: Key, id: TxnId, state: TxnState) {
        self.records.insert((key, id), TxnRecord { start_ts: TS, state });
    }

    fn mark(&mut self, key: Key, id: TxnId, marker: Marker) {
        if let Some(marker) = marker.replacing(self.markers.get(&(key, id)).cloned()) {
            self.markers.insert((key, id), marker);
        }
    }

    /// Returns `None` unless it takes the lock.
    pub fn prepare(&mut self, key: Key, commit: Commit) -> Option<()> {
        let Commit { txn, fingerprint, .. } = commit;
        let (is_primary, supersedes) = (key == commit.primary(), commit.is_retry());
        let marker = self.markers.get(&(key, txn.id)).filter(|_| commit.starts_at(key));
        let stops =
            |marker: &Marker| marker.check_prepare(txn.attempt, &commit.primary().into(), fingerprint) != Ok(None);
        if (is_primary && !self.is_undecided(&commit)) || marker.is_some_and(stops) {
            return None;
        }
        gate::check_lock(&key.into(), self.lock(key).as_ref(), Requester { txn, fingerprint, supersedes }).ok()?;
        if is_primary && supersedes {
            self.record(key, txn.id, TxnState::RolledBack { through: txn.attempt.before() });
        }
        self.locks.insert(key, commit);
        Some(())
    }

    /// Returns `None` unless it commits.
    pub fn decide(&mut self, commit: Commit) -> Option<()> {
        let (key, attempt, fingerprint) = (commit.primary(), commit.txn.attempt, commit.fingerprint);
        (self.is_undecided(&commit) && self.locks.get(key) == Some(&commit)).then(|| {
            self.locks.remove(key);
            self.written.insert((key, attempt));
            self.record(
                key,
                commit.txn.id,
                TxnState::Committed { attempt, commit_ts: TS, fingerprint, remote: Vec::new() },
            );
        })
    }

    pub fn resolve(&mut self, key: Key, commit: Commit, is_committed: bool) {
        let (TxnRef { id, attempt }, mut fingerprint) = (commit.txn, None);
        if self.lock(key).is_some_and(|lock| gate::is_holder(&lock, commit.txn)) {
            fingerprint = self.locks.remove(key).map(|holder| holder.fingerprint);
            self.written.extend(is_committed.then_some((key, attempt)));
        }
        if commit.starts_at(key) {
            let resolved = TxnMarker { start_ts: TS, attempt, commit_ts: is_committed.then_some(TS), fingerprint };
            self.mark(key, id, Marker { resolved, primary: Some(commit.primary().into()) });
        }
    }

    pub fn roll_back(&mut self, key: Key, txn: TxnRef, role: KeyRole) -> Outcome {
        let rows = self.rows(key, txn.id);
        let outcome = rows.rollback_outcome(role);
        if matches!(outcome, Outcome::TxnCommitted { .. })
            || gate::outcome(rows.record.as_ref(), txn.attempt, None).is_err()
        {
            return outcome;
        }
        if rows.primary_lock(role).is_some_and(|lock| lock.txn.attempt <= txn.attempt) {
            self.locks.remove(key);
        }
        self.record(key, txn.id, TxnState::RolledBack { through: txn.attempt });
        if let Some(marker) = rows.abort_marker(role, TS) {
            self.mark(key, txn.id, marker);
        }
        outcome
    }
}
