//! The rows of three keys, and the transaction steps on them. The production gates decide.

use bytes::Bytes;
use drover_fsm::Lock;
use drover_fsm::codec::txn::{TxnMarker, TxnRecord, TxnState};
use drover_fsm::gate::blind;
use drover_fsm::gate::txn::{self as gate, LockStatus, Requester};
use drover_types::{Refusal, Timestamp, TxnPrepare, TxnUpdate, Verdict};

use super::{Holder, KEYS, Key, name};

/// A lock, without the fields that follow from its holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Held {
    pub holder: Holder,
    leaves_marker: bool,
    /// The latest timestamp before the lock. A read or a watch may have been served up to it.
    resolved: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Row {
    /// Each version's timestamp and transaction, in the order of writing. A put has no transaction.
    pub versions: Vec<(u64, Option<usize>)>,
    pub lock: Option<Held>,
    markers: [Option<TxnMarker>; 2],
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Store {
    pub rows: [Row; 3],
    records: [Option<TxnRecord>; 2],
    /// Whether the horizon has passed both snapshots.
    pub is_collected: bool,
    /// Whether a lock became a version at or below a timestamp that was resolved before.
    pub wrote_into_the_past: bool,
}

pub(super) fn key_of(bytes: &Bytes) -> Key {
    KEYS.into_iter().find(|key| name(*key) == bytes).expect("the model has no other keys")
}

impl Store {
    pub fn lock(&self, key: Key) -> Option<Lock> {
        let Held { holder, leaves_marker, .. } = self.rows[key].lock?;
        Some(Lock {
            txn: holder.txn_ref(),
            primary: Bytes::new(),
            start_ts: holder.start_ts(),
            expire_at: Timestamp::MAX,
            fingerprint: 0,
            update: TxnUpdate::Delete,
            leaves_marker,
        })
    }

    /// What a resolver learns at the primary, unless the attempt may still commit.
    pub fn verdict(&self, holder: Holder) -> Option<Verdict> {
        let ours = holder.txn_ref().attempt;
        match self.records[holder.txn].as_ref().map(|record| &record.state) {
            Some(&TxnState::Committed { attempt, commit_ts, .. }) if attempt == ours => {
                Some(Verdict::Committed { commit_ts })
            }
            Some(TxnState::Committed { .. }) => Some(Verdict::RolledBack),
            Some(&TxnState::RolledBack { through }) if ours <= through => Some(Verdict::RolledBack),
            Some(TxnState::RolledBack { .. }) | None => self.is_collected.then_some(Verdict::RolledBack),
        }
    }

    /// Records the outcome of `holder`, unless it has one. Returns whether it did.
    pub fn record(&mut self, holder: Holder, state: TxnState) -> bool {
        let is_open = self.verdict(holder).is_none();
        if is_open {
            self.records[holder.txn] = Some(TxnRecord { start_ts: holder.start_ts(), state });
        }
        is_open
    }

    /// Applies a prepare when `now` is the latest timestamp.
    pub fn prepare(&mut self, holder: Holder, prepare: &TxnPrepare, now: u64) -> Result<(), Refusal> {
        let TxnPrepare { txn, start_ts, fingerprint, supersedes, .. } = *prepare;
        let first = &prepare.mutations[0].key;
        let record = self.records[holder.txn].as_ref().filter(|_| *first == prepare.primary);
        let marker = self.rows[key_of(first)].markers[holder.txn].as_ref();
        if gate::outcome(record, txn.attempt, Some(fingerprint))?.is_some()
            || gate::marker(marker, txn.attempt, fingerprint)?.is_some()
        {
            return Ok(());
        }
        if self.is_collected {
            return Err(Refusal::TxnTooOld { start_ts, oldest: start_ts });
        }
        let is_repeated = blind::is_repeated(prepare, self.lock(key_of(first)).as_ref());
        let mut to_lock = Vec::new();
        for (index, name) in prepare.mutations.iter().map(|mutation| &mutation.key).enumerate() {
            let key = key_of(name);
            let status = gate::check_lock(name, self.lock(key).as_ref(), Requester { txn, fingerprint, supersedes })?;
            // Every version is newer than both snapshots.
            if let Some((at, _)) = self.rows[key].versions.last().filter(|_| !prepare.is_blind(index)) {
                return Err(Refusal::Conflict { key: name.clone(), changed_at: Timestamp::from_raw(*at) });
            }
            if status != LockStatus::Own && !is_repeated {
                to_lock.push((key, Held { holder, leaves_marker: blind::leaves_marker(prepare, name), resolved: now }));
            }
        }
        for (key, held) in to_lock {
            self.rows[key].lock = Some(held);
        }
        Ok(())
    }

    /// Resolves the lock on `key`, if its attempt is decided.
    pub fn resolve(&mut self, key: Key) -> Option<(Held, Verdict)> {
        let held = self.rows[key].lock?;
        let verdict = self.verdict(held.holder)?;
        self.rows[key].lock = None;
        if let Verdict::Committed { commit_ts } = verdict {
            self.wrote_into_the_past |= commit_ts.raw() <= held.resolved;
            self.rows[key].versions.push((commit_ts.raw(), Some(held.holder.txn)));
        }
        Some((held, verdict))
    }

    /// Writes the markers of a resolution that began at `first` and removed `held` from `key`.
    pub fn mark(&mut self, first: Key, key: Key, (held, verdict): (Held, Verdict)) {
        let commit_ts = if let Verdict::Committed { commit_ts } = verdict { Some(commit_ts) } else { None };
        let start_ts = held.holder.start_ts();
        let attempt = held.holder.txn_ref().attempt;
        let marker = TxnMarker { start_ts, attempt, commit_ts, fingerprint: None };
        for key in [first].into_iter().chain(held.leaves_marker.then_some(key)) {
            let stored = &mut self.rows[key].markers[held.holder.txn];
            if !self.is_collected && gate::should_write_marker(&marker, stored.as_ref()) {
                *stored = Some(marker.clone());
            }
        }
    }

    /// Raises the horizon, and removes all markers and records, except that of a commit that still has a lock.
    pub fn collect(&mut self) {
        let is_committed = |holder: &Holder| matches!(self.verdict(*holder), Some(Verdict::Committed { .. }));
        let unfinished: Vec<_> =
            self.rows.iter().filter_map(|row| Some(row.lock?.holder)).filter(is_committed).collect();
        for (txn, record) in self.records.iter_mut().enumerate() {
            record.take_if(|_| unfinished.iter().all(|holder| holder.txn != txn));
        }
        self.rows.iter_mut().for_each(|row| row.markers = Default::default());
        self.is_collected = true;
    }
}
