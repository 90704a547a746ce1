//! Applies transaction steps: runs the gates in order, then writes the effect.
//!
//! For a one-phase commit, the entry's timestamp is the commit timestamp. For a prepare, a heartbeat and a rollback it
//! is the current time. The other steps must not use it, because the leader gives them an old one.
//!
//! If the transaction's outcome is already recorded, the step returns that outcome. It changes nothing, except that a
//! rollback may make the record stay longer.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_mvcc::{Batch, RecordKind, StoreError, Stored};
use drover_types::{
    Interval, LogicalKey, Mutation, Outcome, ReadSet, Refusal, RollbackCause, ShardId, Timestamp, TxnCommit, TxnDecide,
    TxnFinish, TxnHeartbeat, TxnId, TxnPrepare, TxnResolve, TxnRollback, TxnUpdate, TxnWrite, Verdict,
};

use super::write::{StateDelta, Stop, stored};
use crate::codec::entry::TimedWrite;
use crate::codec::lock::Lock;
use crate::codec::marker::Marker;
use crate::codec::txn::{TxnMarker, TxnRecord, TxnState};
use crate::fingerprint::txn_fingerprint;
use crate::gate::fence::{self, Class};
use crate::gate::primary::TxnRows;
use crate::gate::txn::{LockStatus, Requester};
use crate::gate::{blind, composed, conditions, floor, owner, txn as gate};
use crate::holders::LockHolders;
use crate::state::{GroupState, OwnedInterval};
use crate::{ApplyError, atomic};

/// Runs a step. Checks the owner gate, the recorded outcome, the composed gate and the fence, in that order, before the
/// checks specific to the step.
pub(super) fn run(
    batch: &mut Batch<'_>,
    holders: &mut Arc<LockHolders>,
    state: &GroupState,
    step: &TxnWrite,
    write: &TimedWrite,
) -> Result<(Outcome, StateDelta), Stop> {
    let observed = write.op.observed_version;
    let now = write.commit_ts;
    let (kept_until, fingerprint, delta) = Default::default();
    let mut work = Work { batch, holders, state, now, kept_until, fingerprint, delta };
    let footprint = Footprint::check(state, step)?;
    // A recorded outcome takes precedence over the remaining gates. A resent commit must learn that it succeeded, even
    // if the range is now fenced or its `not_after` has passed.
    if let Some(recorded) = work.recorded(step, &footprint)? {
        return Ok((recorded, work.delta));
    }
    footprint.all().try_for_each(|owned| composed::check(std::slice::from_ref(owned), observed))?;
    // Steps that end a transaction pass the write fence. The move waits for the range's locks, and these steps release
    // them.
    let class = if step.ends_a_transaction() { Class::Finishing } else { Class::New };
    if !state.moves.sources.is_empty() {
        step.keys().try_for_each(|key| fence::check(state, &Interval::point(key.clone()), class))?;
    }
    let outcome = match step {
        TxnWrite::Commit(commit) => {
            gate::check_not_after(write.op.idempotency.as_ref().map(|bound| bound.not_after), now)?;
            work.commit(commit, &footprint)?
        }
        TxnWrite::Prepare(prepare) => work.prepare(prepare, &footprint)?,
        TxnWrite::Decide(decide) => work.decide(decide, &footprint)?,
        TxnWrite::Resolve(resolve) => work.resolve(resolve, &footprint)?,
        TxnWrite::Rollback(rollback) => work.roll_back(rollback, &footprint)?,
        TxnWrite::Heartbeat(heartbeat) => work.heartbeat(heartbeat, footprint.shard())?,
        TxnWrite::Finish(finish) => work.finish(finish, footprint.shard())?,
    };
    Ok((outcome, work.delta))
}

/// The owned intervals that a step touches.
struct Footprint<'a> {
    /// The owned interval of each of the step's keys.
    keys: Vec<&'a OwnedInterval>,
    /// The owned interval of each key in the read set.
    read_keys: Vec<&'a OwnedInterval>,
    /// The owned intervals that cover each interval in the read set.
    read_intervals: Vec<&'a [OwnedInterval]>,
}

impl<'a> Footprint<'a> {
    fn check(state: &'a GroupState, step: &TxnWrite) -> Result<Self, Refusal> {
        let key = |key: &Bytes| match owner::settled(state, key) {
            Some(owned) => Ok(owned),
            None => owner::check(state, &Interval::point(key.clone())).map(|owned| &owned[0]),
        };
        static NOTHING: ReadSet = ReadSet { keys: Vec::new(), intervals: Vec::new() };
        let reads = step.reads().unwrap_or(&NOTHING);
        let read = |read: &Interval| owner::check_read_set(state, read);
        let read_key = |key: &Bytes| match owner::settled(state, key) {
            Some(owned) => Ok(owned),
            None => read(&Interval::point(key.clone())).map(|owned| &owned[0]),
        };
        Ok(Self {
            keys: step.keys().map(key).collect::<Result<_, _>>()?,
            read_keys: reads.keys.iter().map(read_key).collect::<Result<_, _>>()?,
            read_intervals: reads.intervals.iter().map(read).collect::<Result<_, _>>()?,
        })
    }

    fn all(&self) -> impl Iterator<Item = &'a OwnedInterval> {
        let intervals = self.read_intervals.iter().copied().flatten();
        self.keys.iter().chain(&self.read_keys).copied().chain(intervals)
    }

    /// Returns the shard of the first key, which stores the transaction's record or marker.
    fn shard(&self) -> ShardId {
        self.keys[0].shard
    }
}

struct Work<'a, 's> {
    batch: &'a mut Batch<'s>,
    state: &'a GroupState,
    now: Timestamp,
    /// The [`TxnRows::kept_until`] of the step's record. Reading the record sets it, and writing the record stores it.
    kept_until: Timestamp,
    /// The fingerprint of a one-phase commit. Reading its record sets it.
    fingerprint: u64,
    delta: StateDelta,
    holders: &'a mut Arc<LockHolders>,
}

impl Work<'_, '_> {
    /// Returns the recorded outcome that applies to this step, if any.
    fn recorded(&mut self, step: &TxnWrite, footprint: &Footprint<'_>) -> Result<Option<Outcome>, Stop> {
        let shard = footprint.shard();
        let committed = match step {
            TxnWrite::Commit(commit) => {
                self.fingerprint = txn_fingerprint(commit.start_ts, &commit.mutations);
                let record = self.record(shard, step.first_key(), commit.txn.id)?;
                gate::outcome(record.as_ref(), commit.txn.attempt, Some(self.fingerprint))?
            }
            TxnWrite::Prepare(prepare) => {
                let id = prepare.txn.id;
                let attempt = prepare.txn.attempt;
                let record = match prepare.mutations[0].key == prepare.primary {
                    true => self.record(shard, &prepare.primary, id)?,
                    false => None,
                };
                match gate::outcome(record.as_ref(), attempt, Some(prepare.fingerprint))? {
                    None => match self.marker(shard, step.first_key(), id)? {
                        Some(marker) => {
                            marker.check_prepare(step.first_key(), attempt, &prepare.primary, prepare.fingerprint)?
                        }
                        None => None,
                    },
                    committed => committed,
                }
            }
            TxnWrite::Decide(TxnDecide { txn, fingerprint, .. }) => {
                let record = self.record(shard, step.first_key(), txn.id)?;
                gate::outcome(record.as_ref(), txn.attempt, Some(*fingerprint))?
            }
            TxnWrite::Heartbeat(TxnHeartbeat { txn, primary, .. }) => {
                gate::outcome(self.record(shard, primary, txn.id)?.as_ref(), txn.attempt, None)?
            }
            TxnWrite::Rollback(TxnRollback { txn, start_ts, primary, role, .. }) => {
                let rows = self.rows(shard, primary, txn.id)?;
                let is_kept = rows.record.is_none() || rows.kept_after_rollback(*role, *start_ts) == rows.kept_until;
                return Ok((is_kept && rows.is_decided(*role, txn.attempt)).then(|| rows.rollback_outcome(*role)));
            }
            TxnWrite::Resolve(_) | TxnWrite::Finish(_) => None,
        };
        Ok(committed.map(|commit_ts| Outcome::TxnCommitted { commit_ts }))
    }

    fn commit(&mut self, commit: &TxnCommit, footprint: &Footprint<'_>) -> Result<Outcome, Stop> {
        let TxnCommit { txn, start_ts, mutations, reads } = commit;
        // Records at or below the horizon may have been removed. For a snapshot that old, a missing record does not
        // prove that the transaction has not committed already.
        gate::check_snapshot_age(footprint.all(), *start_ts)?;
        for (mutation, owned) in mutations.iter().zip(&footprint.keys) {
            let newest = match floor::needs_newest(self.state, self.now) {
                true => self.newest(owned, &mutation.key)?.map(|(at, _)| at),
                false => None,
            };
            floor::check(self.state, std::slice::from_ref(*owned), newest, self.now)?;
        }
        let mut superseded = Vec::new();
        let fingerprint = self.fingerprint;
        let requester = Requester { txn: *txn, fingerprint, supersedes: true };
        for (mutation, owned) in mutations.iter().zip(&footprint.keys) {
            let lock = self.lock(owned.shard, &mutation.key)?;
            // Lower attempts are superseded, because the record this step writes prevents them from committing.
            match gate::check_lock(&mutation.key, lock.as_ref(), requester)? {
                LockStatus::Free => {}
                LockStatus::Own | LockStatus::Superseded => superseded.push((owned.shard, mutation.key.clone())),
            }
        }
        self.validate_reads(requester, *start_ts, reads, footprint)?;
        // Evaluate atomic operations before the first write, because they can still fail. The batch is shared with
        // other steps, so a refusal cannot undo a partial commit.
        let derive = |(mutation, owned): (_, &&OwnedInterval)| self.derive(owned, mutation);
        let derived: Vec<_> = mutations.iter().zip(&footprint.keys).map(derive).collect::<Result<_, _>>()?;
        let has_read = !reads.is_empty() || derived.iter().any(Option::is_some);
        for (shard, key) in superseded {
            self.unlock(shard, key)?;
        }
        for ((mutation, owned), derived) in mutations.iter().zip(&footprint.keys).zip(derived) {
            let version = derived.unwrap_or_else(|| stored(&mutation.update, self.now));
            self.batch.put_version(owned.shard, &LogicalKey::plain(mutation.key.clone()), self.now, &version)?;
        }
        let state = TxnState::Committed { attempt: txn.attempt, commit_ts: self.now, fingerprint, remote: Vec::new() };
        self.put_record(footprint.shard(), &mutations[0].key, txn.id, TxnRecord { start_ts: *start_ts, state })?;
        self.delta.wrote = Some(self.now);
        // Raise the read floor, so that no later entry can write below this commit and invalidate what it read.
        self.delta.read = has_read.then_some(self.now);
        Ok(Outcome::TxnCommitted { commit_ts: self.now })
    }

    /// The version that a mutation writes, if it is an atomic operation.
    fn derive(&self, owned: &OwnedInterval, Mutation { key, update }: &Mutation) -> Result<Option<Stored>, Stop> {
        let TxnUpdate::Atomic(op) = update else { return Ok(None) };
        let current = conditions::live(self.newest(owned, key)?, self.now);
        if let Some(by) = update.increments_by() {
            return Ok(Some(stored(&atomic::sum(key, current, by, op.ttl_ms)?, self.now)));
        }
        match atomic::evaluate(op, current.as_ref()) {
            Ok((value, _)) => Ok(Some(Stored::Put { value, expire_at: None })),
            Err(_) => Err(Refusal::Conflict { key: key.clone(), changed_at: self.now }.into()),
        }
    }

    /// Validates the read set. Refuses if it has changed since `start_ts`, or could change because another transaction
    /// holds a lock in it.
    fn validate_reads(
        &self,
        requester: Requester,
        start_ts: Timestamp,
        reads: &ReadSet,
        footprint: &Footprint<'_>,
    ) -> Result<(), Stop> {
        if !guards::on(Guard::TxnReadsValidated) {
            return Ok(());
        }
        for (key, owned) in reads.keys.iter().zip(&footprint.read_keys) {
            gate::check_lock(key, self.lock(owned.shard, key)?.as_ref(), requester)?;
            let newest = self.newest(owned, key)?;
            if let Some(changed_at) = gate::changed(newest.as_ref(), start_ts, self.now) {
                return Err(Refusal::Conflict { key: key.clone(), changed_at }.into());
            }
        }
        for (read, owned) in reads.intervals.iter().zip(&footprint.read_intervals) {
            for owned in *owned {
                let part = read.intersection(&owned.interval).expect("the owner gate returns overlapping intervals");
                self.validate_interval(requester, start_ts, owned.shard, &part)?;
            }
        }
        Ok(())
    }

    fn validate_interval(
        &self,
        requester: Requester,
        start_ts: Timestamp,
        shard: ShardId,
        part: &Interval,
    ) -> Result<(), Stop> {
        // A scan of versions alone would miss a prepared transaction, which may still commit below this timestamp.
        if self.state.locks > 0 {
            let mut result = Ok(());
            self.batch.scan_locks(shard, part, &mut |key, lock| {
                result = Lock::decode(lock)
                    .map_err(Stop::from)
                    .and_then(|lock| Ok(gate::check_lock(&key, Some(&lock), requester).map(|_| ())?));
                if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            result?;
        }
        let now = self.now;
        let mut conflict = None;
        // A key that has been dead since the snapshot cannot conflict, so it does not matter which of those are skipped.
        self.batch.scan_live(shard, part, start_ts, &mut |key, at, version| {
            conflict = gate::changed(Some(&(at, version)), start_ts, now).map(|changed_at| (key, changed_at));
            if conflict.is_none() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        match conflict {
            Some((key, changed_at)) => Err(Refusal::Conflict { key, changed_at }.into()),
            None => Ok(()),
        }
    }

    fn prepare(&mut self, prepare: &TxnPrepare, footprint: &Footprint<'_>) -> Result<Outcome, Stop> {
        let TxnPrepare { txn, start_ts, primary, supersedes, mutations, .. } = prepare;
        gate::check_snapshot_age(footprint.all(), *start_ts)?;
        let expire_at = later(self.now, prepare.ttl_ms);
        let fingerprint = prepare.fingerprint;
        let requester = Requester { txn: *txn, fingerprint, supersedes: *supersedes };
        let mut to_lock = Vec::with_capacity(mutations.len());
        let mut seen = BTreeSet::new();
        let mut changes_at: Option<Timestamp> = None;
        let mut is_repeated = false;
        for (index, (mutation, owned)) in mutations.iter().zip(&footprint.keys).enumerate() {
            let lock = self.lock(owned.shard, &mutation.key)?;
            let status = gate::check_lock(&mutation.key, lock.as_ref(), requester)?;
            is_repeated |= index == 0 && blind::is_repeated(prepare, lock.as_ref());
            // The versions of a blind key do not matter. The commit timestamp is issued later, so it is above them all.
            let newest = if prepare.is_blind(index) { None } else { self.newest(owned, &mutation.key)? };
            if let Some((changed_at, _)) = newest.as_ref().filter(|(at, _)| at > start_ts) {
                return Err(Refusal::Conflict { key: mutation.key.clone(), changed_at: *changed_at }.into());
            }
            let expiry = newest.and_then(|(_, version)| gate::expiry_after(&version, *start_ts));
            let replaces = !seen.insert(&mutation.key) || lock.is_some();
            let own = lock.filter(|_| status == LockStatus::Own);
            let takes_lock = own.is_none() && !is_repeated;
            let update = match (&mutation.update, mutation.update.increments_by(), own) {
                // A duplicate reports the expiry of the sum that was locked, although the counter may have expired since.
                (_, Some(_), Some(own)) => own.update,
                (_, Some(_), None) if is_repeated => continue,
                (_, Some(by), None) => {
                    let current = conditions::live(self.newest(owned, &mutation.key)?, self.now);
                    atomic::sum(&mutation.key, current, by, mutation.update.ttl_ms())?
                }
                // A lock cannot hold another atomic operation, and no coordinator prepares one.
                (TxnUpdate::Atomic(_), None, _) => {
                    return Err(Refusal::Conflict { key: mutation.key.clone(), changed_at: self.now }.into());
                }
                (update, None, _) => update.clone(),
            };
            let sum_expiry = match (&mutation.update, &update) {
                (TxnUpdate::Atomic(_), TxnUpdate::PutUntil { expire_at, .. }) => Some(*expire_at),
                _ => None,
            };
            changes_at = changes_at.into_iter().chain(expiry).chain(sum_expiry).min();
            if takes_lock {
                to_lock.push((&mutation.key, update, owned.shard, replaces));
            }
        }
        let has_primary = mutations[0].key == *primary;
        // Roll back the lower attempts in the entry that takes the primary lock. None of them can commit afterwards, so
        // this attempt may replace their locks in other groups.
        if *supersedes && has_primary {
            let through = txn.attempt.before();
            let record = TxnRecord { start_ts: *start_ts, state: TxnState::RolledBack { through } };
            self.put_record(footprint.shard(), primary, txn.id, record)?;
        }
        for (key, update, shard, replaces) in to_lock {
            let lock = Lock {
                txn: *txn,
                primary: primary.clone(),
                start_ts: *start_ts,
                expire_at,
                fingerprint,
                update,
                leaves_marker: blind::leaves_marker(prepare, key),
            };
            let key = LogicalKey::plain(key.clone());
            if replaces {
                self.uncount_lock(shard, &key)?;
            }
            self.delta.locks += 1;
            Arc::make_mut(self.holders).add(&key.route_key, &lock);
            self.batch.put_lock(shard, &key, lock.encode());
        }
        Ok(Outcome::TxnLocked { expire_at, changes_at })
    }

    fn decide(&mut self, decide: &TxnDecide, footprint: &Footprint<'_>) -> Result<Outcome, Stop> {
        let TxnDecide { txn, start_ts, commit_ts, fingerprint, keys, remote } = decide;
        gate::check_snapshot_age(footprint.all(), *start_ts)?;
        // Check every lock before committing any. A missing lock must abort the step while it has written nothing.
        let mut own = Vec::with_capacity(keys.len());
        for (key, owned) in keys.iter().zip(&footprint.keys) {
            match self.lock(owned.shard, key)? {
                Some(lock) if lock.txn == *txn => own.push((*owned, key, without_primary(lock))),
                // The coordinator rolled the lock back, or a higher attempt replaced it.
                Some(_) | None => return Err(Refusal::TxnAborted { through: txn.attempt }.into()),
            }
        }
        let mut seen = BTreeSet::new();
        for (owned, key, lock) in own {
            self.commit_version(owned, key.clone(), &lock.update, *commit_ts)?;
            if seen.insert(key) {
                self.remove_lock(owned.shard, key.clone(), &lock);
            }
        }
        let state = TxnState::Committed {
            attempt: txn.attempt,
            commit_ts: *commit_ts,
            fingerprint: *fingerprint,
            remote: remote.clone(),
        };
        self.put_record(footprint.shard(), &keys[0], txn.id, TxnRecord { start_ts: *start_ts, state })?;
        Ok(Outcome::TxnCommitted { commit_ts: *commit_ts })
    }

    fn resolve(&mut self, resolve: &TxnResolve, footprint: &Footprint<'_>) -> Result<Outcome, Stop> {
        let TxnResolve { txn, start_ts, verdict, keys, primary } = resolve;
        let mut fingerprint = None;
        let mut marked = vec![(footprint.shard(), &keys[0])];
        for (key, owned) in keys.iter().zip(&footprint.keys) {
            let lock = self.lock(owned.shard, key)?;
            // A resolution can arrive late or twice, when another attempt or transaction holds the key.
            let Some(lock) = lock.filter(|lock| gate::is_holder(lock, *txn)) else { continue };
            fingerprint = Some(lock.fingerprint);
            // A resolver, a move or a merge may batch the keys differently than their prepares did.
            marked.extend((lock.leaves_marker && *key != keys[0]).then_some((owned.shard, key)));
            if let Verdict::Committed { commit_ts } = verdict {
                self.commit_version(owned, key.clone(), &lock.update, *commit_ts)?;
            }
            self.remove_lock(owned.shard, key.clone(), &lock);
        }
        let commit_ts = match verdict {
            Verdict::Committed { commit_ts } => Some(*commit_ts),
            Verdict::RolledBack => None,
        };
        let resolved = TxnMarker { start_ts: *start_ts, attempt: txn.attempt, commit_ts, fingerprint };
        for (shard, key) in marked {
            self.put_marker(shard, key, txn.id, Marker { resolved: resolved.clone(), primary: primary.clone() })?;
        }
        Ok(Outcome::TxnResolved)
    }

    /// Rolls back the transaction whose primary is the named key. It does so even if the key leads to another primary,
    /// because a client may use the id with both.
    fn roll_back(&mut self, rollback: &TxnRollback, footprint: &Footprint<'_>) -> Result<Outcome, Stop> {
        let TxnRollback { txn, start_ts, primary, cause, role } = rollback;
        let shard = footprint.shard();
        let rows = self.rows(shard, primary, txn.id)?;
        let outcome = rows.rollback_outcome(*role);
        self.kept_until = rows.kept_after_rollback(*role, *start_ts);
        if rows.is_decided(*role, txn.attempt)
            && let Some(record) = rows.record
        {
            self.put_record(shard, primary, txn.id, record)?;
            return Ok(outcome);
        }
        let lock = rows.primary_lock(*role).filter(|lock| lock.txn.attempt <= txn.attempt);
        // Check the expiry here, in log order. A heartbeat may have extended the lock since the resolver read it.
        gate::may_roll_back(*cause, lock.map(|lock| lock.expire_at), self.now)?;
        if lock.is_none() {
            match (gate::check_snapshot_age(footprint.all(), *start_ts), cause) {
                (Ok(()), _) => {}
                // The real primary may still have its lock or its record.
                (Err(_), _) if matches!(outcome, Outcome::TxnOtherPrimary { .. }) => return Ok(outcome),
                // The transaction may have committed, and its record may have been removed since.
                (Err(too_old), RollbackCause::Asked) => return Err(too_old.into()),
                // The caller found an unresolved lock, so the transaction did not commit. It is also too old to prepare
                // here, so no rollback record is needed.
                (Err(_), RollbackCause::Expired { .. }) => return Ok(Outcome::TxnRolledBack),
            }
        }
        let start_ts = lock.map_or(rows.rollback_start_ts(rollback, self.now), |lock| lock.start_ts);
        if lock.is_some() {
            self.unlock(shard, primary.clone())?;
        }
        // Write the record even if there was no lock. The primary's prepare may still be in flight, and must be refused
        // now that the caller will remove the other locks.
        if guards::on(Guard::TxnRollbackRecord) {
            let state = TxnState::RolledBack { through: txn.attempt };
            self.put_record(shard, primary, txn.id, TxnRecord { start_ts, state })?;
        }
        if let Some(marker) = rows.abort_marker(*role, start_ts) {
            self.put_marker(shard, primary, txn.id, marker)?;
        }
        Ok(outcome)
    }

    fn heartbeat(&mut self, heartbeat: &TxnHeartbeat, shard: ShardId) -> Result<Outcome, Stop> {
        let TxnHeartbeat { txn, primary, ttl_ms } = heartbeat;
        match self.lock(shard, primary)? {
            Some(lock) if lock.txn == *txn => {
                let expire_at = lock.expire_at.max(later(self.now, *ttl_ms));
                let lock = Lock { expire_at, ..lock };
                self.batch.put_lock(shard, &LogicalKey::plain(primary.clone()), lock.encode());
                Ok(Outcome::TxnLocked { expire_at, changes_at: None })
            }
            Some(_) | None => Err(Refusal::TxnAborted { through: txn.attempt }.into()),
        }
    }

    fn finish(&mut self, finish: &TxnFinish, shard: ShardId) -> Result<Outcome, Stop> {
        let TxnFinish { txn, primary } = finish;
        if let Some(TxnRecord { start_ts, state: TxnState::Committed { attempt, commit_ts, fingerprint, .. } }) =
            self.record(shard, primary, txn.id)?
            && (attempt == txn.attempt || !guards::on(Guard::TxnFinishOfTheAttempt))
        {
            let state = TxnState::Committed { attempt, commit_ts, fingerprint, remote: Vec::new() };
            self.put_record(shard, primary, txn.id, TxnRecord { start_ts, state })?;
        }
        Ok(Outcome::TxnResolved)
    }

    /// Writes the update of a lock as a committed version.
    fn commit_version(
        &mut self,
        owned: &OwnedInterval,
        key: Bytes,
        update: &TxnUpdate,
        commit_ts: Timestamp,
    ) -> Result<(), Stop> {
        floor::check_finishing(self.state, std::slice::from_ref(owned), commit_ts)?;
        let shard = owned.shard;
        let version = stored(update, commit_ts);
        self.batch.put_version(shard, &LogicalKey::plain(key), commit_ts, &version)?;
        self.delta.wrote = self.delta.wrote.max(Some(commit_ts));
        Ok(())
    }

    /// Like [`Work::unlock`], for a lock that the step has already read.
    fn remove_lock(&mut self, shard: ShardId, key: Bytes, lock: &Lock) {
        self.delta.locks -= 1;
        Arc::make_mut(self.holders).remove(lock);
        self.batch.delete_lock(shard, &LogicalKey::plain(key));
    }

    fn unlock(&mut self, shard: ShardId, key: Bytes) -> Result<(), Stop> {
        let key = LogicalKey::plain(key);
        self.uncount_lock(shard, &key)?;
        self.batch.delete_lock(shard, &key);
        Ok(())
    }

    /// Stops counting the lock on `key`, if there is one. The caller deletes or replaces it.
    fn uncount_lock(&mut self, shard: ShardId, key: &LogicalKey) -> Result<(), Stop> {
        if let Some(lock) = self.batch.lock(shard, key)? {
            self.delta.locks -= 1;
            Arc::make_mut(self.holders).remove(&Lock::decode(lock)?);
        }
        Ok(())
    }

    fn lock(&self, shard: ShardId, key: &Bytes) -> Result<Option<Lock>, Stop> {
        // The count includes earlier steps of this batch, but not the changes made by the current step.
        if self.state.locks == 0 {
            return Ok(None);
        }
        Ok(self.batch.lock(shard, &LogicalKey::plain(key.clone()))?.map(Lock::decode).transpose()?)
    }

    fn newest(&self, owned: &OwnedInterval, key: &Bytes) -> Result<Option<(Timestamp, Stored)>, Stop> {
        Ok(self.batch.newest(owned.shard, &LogicalKey::plain(key.clone()))?)
    }

    fn rows(&mut self, shard: ShardId, key: &Bytes, id: TxnId) -> Result<TxnRows, Stop> {
        let lock = self.lock(shard, key)?.filter(|lock| lock.txn.id == id);
        let record = self.record(shard, key, id)?;
        Ok(TxnRows {
            key: key.clone(),
            record,
            kept_until: self.kept_until,
            lock,
            marker: self.marker(shard, key, id)?,
        })
    }

    fn record(&mut self, shard: ShardId, primary: &Bytes, id: TxnId) -> Result<Option<TxnRecord>, ApplyError> {
        let Some(bytes) = self.batch.record(shard, primary, RecordKind::TxnOutcome, &id.0)? else { return Ok(None) };
        let (record, kept_until) = TxnRecord::decode_kept(bytes)?;
        self.kept_until = kept_until;
        Ok(Some(record))
    }

    fn put_record(&mut self, shard: ShardId, primary: &Bytes, id: TxnId, record: TxnRecord) -> Result<(), StoreError> {
        self.batch.put_record(shard, primary, RecordKind::TxnOutcome, &id.0, record.encode_kept(self.kept_until))
    }

    fn marker(&self, shard: ShardId, key: &Bytes, id: TxnId) -> Result<Option<Marker>, ApplyError> {
        self.batch.record(shard, key, RecordKind::TxnMarker, &id.0)?.map(Marker::decode).transpose()
    }

    fn put_marker(&mut self, shard: ShardId, key: &Bytes, id: TxnId, marker: Marker) -> Result<(), ApplyError> {
        if let Some(marker) = marker.replacing(self.marker(shard, key, id)?) {
            self.batch.put_record(shard, key, RecordKind::TxnMarker, &id.0, marker.encode())?;
        }
        Ok(())
    }
}

/// Frees a lock's copy of the primary key. Its value is copied, because a slice would keep the whole row in memory.
fn without_primary(mut lock: Lock) -> Lock {
    if let TxnUpdate::Put { value, .. } | TxnUpdate::PutUntil { value, .. } = &mut lock.update {
        *value = Bytes::copy_from_slice(value);
    }
    Lock { primary: Bytes::new(), ..lock }
}

/// Returns the timestamp `ttl_ms` milliseconds after `now`.
fn later(now: Timestamp, ttl_ms: u64) -> Timestamp {
    Timestamp::new(now.physical().saturating_add_ms(ttl_ms), now.logical())
}
