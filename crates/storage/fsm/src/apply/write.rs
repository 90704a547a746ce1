//! Applies writes: runs the gates in order, then writes the effect.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_mvcc::{Batch, RecordKind, StoreError, Stored};
use drover_types::atomic::{AtomicOp, Change, Evaluation};
use drover_types::{
    Expectation, Idempotency, Interval, LockInfo, LogicalKey, OpResult, Outcome, Refusal, ShardId, Timestamp,
    TxnUpdate, Versioned, WriteKind, WriteOp,
};

use super::{Prepared, txn};
use crate::codec::entry::TimedWrite;
use crate::codec::lock::Lock;
use crate::codec::outcome::OutcomeRecord;
use crate::fingerprint::fingerprint;
use crate::gate::fence::{self, Class};
use crate::gate::idempotency::Attempt;
use crate::gate::{composed, conditions, floor, idempotency, owner};
use crate::state::{GroupState, OwnedInterval};
use crate::{ApplyError, atomic};

/// The result of a failed comparison omits a larger value, which the leader then reads from the store. Otherwise one
/// small entry could make every replica hold hundreds of large values.
const MAX_COMPARED_BYTES: usize = 4 << 10;

/// The reason an operation ends without an effect.
pub(super) enum Stop {
    /// The proposer receives this result.
    Reply(OpResult),
    /// The replica must stop.
    Fatal(ApplyError),
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Stop::Reply(Err(refusal))
    }
}

impl From<StoreError> for Stop {
    fn from(error: StoreError) -> Self {
        Stop::Fatal(error.into())
    }
}

impl From<ApplyError> for Stop {
    fn from(error: ApplyError) -> Self {
        Stop::Fatal(error)
    }
}

/// The changes that a completed operation makes to the group state.
#[derive(Default)]
pub(super) struct StateDelta {
    /// The highest commit timestamp at which the operation wrote a version.
    pub wrote: Option<Timestamp>,
    /// The commit timestamp, if the operation's effect depended on a read.
    pub read: Option<Timestamp>,
    /// The net change in the number of locks.
    pub locks: i64,
}

impl Prepared<'_> {
    /// Applies one write.
    pub(super) fn write(&mut self, write: &TimedWrite) -> Result<OpResult, ApplyError> {
        let applied = match &write.op.kind {
            WriteKind::Txn(step) => txn::run(&mut self.batch, &mut self.holders, &self.state, step, write),
            _ => run(&mut self.batch, &self.state, write),
        };
        match applied {
            Ok((outcome, delta)) => {
                let state = &mut self.state;
                // Update the state after each write, not once per batch. The next write's gates must see it, or the
                // result would depend on where each replica ends its batches.
                floor::note_written(state, delta.wrote.unwrap_or_default());
                state.read_floor = state.read_floor.max(delta.read.unwrap_or_default());
                state.locks = state.locks.saturating_add_signed(delta.locks);
                Ok(Ok(outcome))
            }
            Err(Stop::Reply(result)) => Ok(result),
            Err(Stop::Fatal(error)) => Err(error),
        }
    }
}

/// Runs the owner, idempotency, composed and fence gates, then the floor and condition gates for this kind of write,
/// and finally writes the effect.
fn run(batch: &mut Batch<'_>, state: &GroupState, write: &TimedWrite) -> Result<(Outcome, StateDelta), Stop> {
    let WriteOp { kind, observed_version, idempotency } = &write.op;
    let commit_ts = write.commit_ts;
    let footprint = kind.footprint();
    let checked = &*owner::written(&footprint);

    // Ownership comes first, because idempotency records move with their keys. Only the owner can tell whether an
    // earlier attempt was applied.
    let owned = owner::check(state, checked)?;
    let recorder = idempotency.as_ref().map(|idempotency| Recorder::new(&owned[0], kind, idempotency));
    if !guards::on(Guard::AnswersBeforeRouting) {
        composed::check(owned, *observed_version)?;
    }
    // Look for a recorded outcome before the route version and the fence. A retry of an applied write must get its
    // original result, even if the range has since been fenced or has moved here.
    if let Some(recorder) = recorder.as_ref().filter(|_| guards::on(Guard::IdempotencyGate)) {
        recorder.check(batch, state, commit_ts)?;
    }
    composed::check(owned, *observed_version)?;
    fence::check(state, checked, Class::New)?;

    let point = |key: &Bytes| Point { state, owned, key: LogicalKey::plain(key.clone()), commit_ts };
    let (outcome, delta) = match kind {
        WriteKind::Put { key, value, ttl_ms } => point(key).put(batch, put(value, *ttl_ms, commit_ts))?,
        WriteKind::Delete { key } => point(key).put(batch, Stored::Tombstone)?,
        WriteKind::CompareAndSet { key, expect, update } => {
            point(key).compare_and_set(batch, expect, &stored(&update.clone().into(), commit_ts))?
        }
        WriteKind::Atomic { key, op } => point(key).atomic(batch, op)?,
        WriteKind::DeleteRange { resume, .. } => delete_range(batch, state, owned, &footprint, commit_ts, resume)?,
        WriteKind::Settle { .. } => (Outcome::Settled, StateDelta::default()),
        WriteKind::Txn(_) => unreachable!("transaction steps are dispatched earlier"),
    };
    // Refusals have returned by now and leave no record, so they can be retried. A settle does leave one, which refuses
    // the original write if it arrives late.
    if let Some(recorder) = recorder.filter(|_| outcome != Outcome::Settled || guards::on(Guard::SettlePoisons)) {
        recorder.record(batch, &outcome)?;
    }
    Ok((outcome, delta))
}

/// Returns the expiry of a value written at `commit_ts`: the end of the millisecond in which its TTL runs out. The
/// value therefore lives for at least its TTL and always expires after `commit_ts`.
fn expiry(commit_ts: Timestamp, ttl_ms: u64) -> Timestamp {
    let end = Timestamp::new(commit_ts.physical().saturating_add_ms(ttl_ms), u16::MAX);
    end.max(commit_ts.next().unwrap_or(Timestamp::MAX))
}

/// Returns the version to store for an update committed at `commit_ts`.
pub(super) fn stored(update: &TxnUpdate, commit_ts: Timestamp) -> Stored {
    match update {
        TxnUpdate::Put { value, ttl_ms } => put(value, *ttl_ms, commit_ts),
        // A stored value always expires after its commit.
        TxnUpdate::PutUntil { value, expire_at } if *expire_at > commit_ts => {
            Stored::Put { value: value.clone(), expire_at: Some(*expire_at) }
        }
        TxnUpdate::PutUntil { .. } | TxnUpdate::Delete => Stored::Tombstone,
        TxnUpdate::Atomic(_) => unreachable!("a commit evaluates its atomic operations, and no lock holds one"),
    }
}

fn put(value: &Bytes, ttl_ms: Option<u64>, commit_ts: Timestamp) -> Stored {
    Stored::Put { value: value.clone(), expire_at: ttl_ms.map(|ttl_ms| expiry(commit_ts, ttl_ms)) }
}

/// A write to a single key that this group owns.
struct Point<'a> {
    state: &'a GroupState,
    owned: &'a [OwnedInterval],
    key: LogicalKey,
    commit_ts: Timestamp,
}

impl Point<'_> {
    /// Writes a version unconditionally. Reads the store only if a newer version or a lock could exist.
    fn put(&self, batch: &mut Batch<'_>, version: Stored) -> Result<(Outcome, StateDelta), Stop> {
        let newest = match floor::needs_newest(self.state, self.commit_ts) {
            true => batch.newest(self.owned[0].shard, &self.key)?.map(|(at, _)| at),
            false => None,
        };
        floor::check(self.state, self.owned, newest, self.commit_ts)?;
        conditions::unlocked(self.lock(batch)?)?;
        batch.put_version(self.owned[0].shard, &self.key, self.commit_ts, &version)?;
        Ok((Outcome::Written { commit_ts: self.commit_ts }, self.delta(true, false)))
    }

    /// Writes a version if the live value matches `expect`.
    fn compare_and_set(
        &self,
        batch: &mut Batch<'_>,
        expect: &Expectation,
        update: &Stored,
    ) -> Result<(Outcome, StateDelta), Stop> {
        let mut current = self.current(batch)?;
        if !conditions::holds(expect, current.as_ref()) && guards::on(Guard::CompareGate) {
            if let Some(large) = current.as_mut().filter(|found| found.value.len() > MAX_COMPARED_BYTES) {
                large.value = Bytes::new();
            }
            // A failed comparison has still read the key, so it raises the read floor. A later write below its
            // timestamp would contradict the result.
            let read = guards::on(Guard::FailedCompareIsRead);
            return Ok((Outcome::CompareFailed { current }, self.delta(false, read)));
        }
        batch.put_version(self.owned[0].shard, &self.key, self.commit_ts, update)?;
        Ok((Outcome::Written { commit_ts: self.commit_ts }, self.delta(true, true)))
    }

    /// Writes the version that `op` derives from the live value.
    fn atomic(&self, batch: &mut Batch<'_>, op: &AtomicOp) -> Result<(Outcome, StateDelta), Stop> {
        let current = self.current(batch)?;
        let (value, evaluation) = match atomic::evaluate(op, current.as_ref()) {
            Ok(written) => written,
            // The operation comes again under the same idempotency key, so this is not recorded.
            Err(needs @ Evaluation::NeedsBytes(_)) => {
                return Err(Stop::Reply(Ok(Outcome::Atomic { commit_ts: None, evaluation: needs })));
            }
            Err(failure) => {
                let read = guards::on(Guard::FailedCompareIsRead);
                return Ok((Outcome::Atomic { commit_ts: None, evaluation: failure }, self.delta(false, read)));
            }
        };
        let version = match (current, &op.change) {
            (None, _) | (_, Change::Replace(_)) => put(&value, op.ttl_ms, self.commit_ts),
            (Some(Versioned { expire_at, .. }), _) => Stored::Put { value, expire_at },
        };
        batch.put_version(self.owned[0].shard, &self.key, self.commit_ts, &version)?;
        Ok((Outcome::Atomic { commit_ts: Some(self.commit_ts), evaluation }, self.delta(true, true)))
    }

    /// Runs the floor and lock gates, and returns the live value.
    fn current(&self, batch: &Batch<'_>) -> Result<Option<Versioned>, Stop> {
        let newest = batch.newest(self.owned[0].shard, &self.key)?;
        floor::check(self.state, self.owned, newest.as_ref().map(|(at, _)| *at), self.commit_ts)?;
        conditions::unlocked(self.lock(batch)?)?;
        // The floor gate passed, so a read at the commit timestamp sees the newest version.
        Ok(conditions::live(newest, self.commit_ts))
    }

    fn delta(&self, wrote: bool, read: bool) -> StateDelta {
        StateDelta { wrote: wrote.then_some(self.commit_ts), read: read.then_some(self.commit_ts), locks: 0 }
    }

    fn lock(&self, batch: &Batch<'_>) -> Result<Option<LockInfo>, Stop> {
        if self.state.locks == 0 {
            return Ok(None);
        }
        let lock = batch.lock(self.owned[0].shard, &self.key)?.map(Lock::decode).transpose()?;
        Ok(lock.map(|lock| lock.info(self.key.route_key.clone())))
    }
}

/// Deletes every live key in `footprint`. The delete also counts as a read: a later write at a lower timestamp would
/// create a key that it should have deleted.
fn delete_range(
    batch: &mut Batch<'_>,
    state: &GroupState,
    owned: &[OwnedInterval],
    footprint: &Interval,
    commit_ts: Timestamp,
    resume: &Option<Bytes>,
) -> Result<(Outcome, StateDelta), Stop> {
    let mut newest = None;
    let mut locked = None;
    let mut to_delete: Vec<(ShardId, Bytes)> = Vec::new();
    for owned in owned {
        let part = footprint.intersection(&owned.interval).expect("the owner gate returns overlapping intervals");
        // A key that died before the commit timestamp is neither deleted nor a floor, so it may be skipped.
        batch.scan_live(owned.shard, &part, commit_ts.prev().unwrap_or_default(), &mut |key, at, version| {
            newest = newest.max(Some(at));
            if conditions::live(Some((at, version)), commit_ts).is_some() {
                to_delete.push((owned.shard, key));
            }
            ControlFlow::Continue(())
        })?;
        if state.locks > 0 && locked.is_none() {
            batch.scan_locks(owned.shard, &part, &mut |key, lock| {
                locked = Some((key, lock));
                ControlFlow::Break(())
            })?;
        }
    }
    // Run the gates for the whole range before writing any tombstone. The batch is shared with other writes, so a
    // refusal cannot undo a partial delete.
    floor::check(state, owned, newest, commit_ts)?;
    let locked = locked.map(|(key, lock)| Ok::<_, ApplyError>(Lock::decode(lock)?.info(key))).transpose()?;
    conditions::unlocked(locked)?;
    let deleted = to_delete.len() as u64;
    for (shard, key) in to_delete {
        batch.put_version(shard, &LogicalKey::plain(key), commit_ts, &Stored::Tombstone)?;
    }
    let outcome = Outcome::RangeDeleted { commit_ts, deleted, resume: resume.clone() };
    let wrote = (deleted > 0).then_some(commit_ts);
    Ok((outcome, StateDelta { wrote, read: Some(commit_ts), locks: 0 }))
}

/// Looks up and writes the record of an operation that carries an idempotency key.
struct Recorder<'a> {
    shard: ShardId,
    kind: &'a WriteKind,
    idempotency: &'a Idempotency,
    fingerprint: u64,
}

impl<'a> Recorder<'a> {
    /// Creates a recorder. `owner` is the owned interval that contains the operation's record key.
    fn new(owner: &OwnedInterval, kind: &'a WriteKind, idempotency: &'a Idempotency) -> Self {
        let fingerprint = match kind {
            WriteKind::Settle { .. } => 0,
            _ => fingerprint(kind, idempotency),
        };
        Self { shard: owner.shard, kind, idempotency, fingerprint }
    }

    fn check(&self, batch: &Batch<'_>, state: &GroupState, commit_ts: Timestamp) -> Result<(), Stop> {
        let route_key = self.kind.record_key();
        let name = &self.idempotency.key;
        let recorded = batch.record(self.shard, route_key, RecordKind::Idempotency, name)?;
        let recorded = recorded.map(OutcomeRecord::decode).transpose()?;
        let attempt = match self.kind {
            WriteKind::Settle { .. } => Attempt::Settle,
            _ => Attempt::Write { fingerprint: self.fingerprint, commit_ts },
        };
        match idempotency::known_result(attempt, self.idempotency, recorded.as_ref(), state.record_horizon) {
            None => Ok(()),
            Some(result) => Err(Stop::Reply(result.map(|outcome| atomic::replay(outcome, self.kind)))),
        }
    }

    fn record(self, batch: &mut Batch<'_>, outcome: &Outcome) -> Result<(), StoreError> {
        let record = OutcomeRecord {
            fingerprint: self.fingerprint,
            not_after: self.idempotency.not_after,
            outcome: outcome.clone(),
        };
        let route_key = self.kind.record_key();
        batch.put_record(self.shard, route_key, RecordKind::Idempotency, &self.idempotency.key, record.encode())
    }
}

#[cfg(test)]
mod tests {
    use drover_types::PhysicalMs;

    use super::*;

    #[test]
    fn a_value_expires_after_its_ttl_and_its_commit() {
        let at = |ms, logical| Timestamp::new(PhysicalMs::new(ms).unwrap(), logical);
        let table = [
            (at(10, 3), 5, at(15, u16::MAX)),
            (at(10, 3), 0, at(10, u16::MAX)),
            (at(10, u16::MAX), 0, at(11, 0)),
            (at(10, 3), u64::MAX, Timestamp::MAX),
            (Timestamp::MAX, 0, Timestamp::MAX),
        ];
        for (commit_ts, ttl_ms, expect) in table {
            assert_eq!(expiry(commit_ts, ttl_ms), expect, "{commit_ts} + {ttl_ms} ms");
        }
    }
}
