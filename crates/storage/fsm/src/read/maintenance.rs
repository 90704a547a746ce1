//! Lookups that a leader makes before proposing: range delete bounds, fences, locks and records.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_mvcc::{LiveRead, RecordKind, RecordPosition, RecordRow};
use drover_types::{CatalogVersion, End, Interval, LogicalKey, Mutation, Timestamp, TxnCommit, TxnRef, WriteKind};

use super::page::value_bytes;
use super::{Admitted, MAX_LISTED_KEY_BYTES};
use crate::ApplyError;
use crate::codec::lock::Lock;
use crate::error::ReadError;
use crate::gate::conditions::{self, live};
use crate::gate::fence::{self, Class};
use crate::gate::owner;
use crate::handle::FsmHandle;

/// Limits on the work of one range delete entry. A batch always includes at least one key, regardless of its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeleteBounds {
    /// The maximum number of keys to delete.
    pub keys: u64,
    /// The maximum number of keys to scan.
    pub scanned_keys: u64,
    /// The maximum bytes of keys and values to scan. Apply reads them again, which delays all later entries.
    pub scanned_bytes: u64,
}

/// A part of a range delete that is small enough for one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bounded {
    /// The interval to delete.
    pub interval: Interval,
    /// The start of the remainder, or `None` if nothing remains.
    pub resume: Option<Bytes>,
}

/// A committed transaction that may have unresolved locks in other groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnfinishedTxn {
    /// The attempt that committed.
    pub txn: TxnRef,
    /// The transaction's snapshot timestamp.
    pub start_ts: Timestamp,
    /// The transaction's commit timestamp.
    pub commit_ts: Timestamp,
    /// The key that holds the transaction record.
    pub primary: Bytes,
    /// Keys whose locks may still be unresolved.
    pub remote: Vec<Bytes>,
}

impl FsmHandle {
    /// Truncates a range delete before the first key that exceeds `bounds`. Reads the newest versions, and evaluates
    /// expiry at `at`.
    ///
    /// # Errors
    /// See [`FsmHandle::get`].
    pub fn bound_delete_range(
        &self,
        interval: &Interval,
        at: Timestamp,
        bounds: DeleteBounds,
        observed: Option<CatalogVersion>,
    ) -> Result<Bounded, ReadError> {
        let view = self.view();
        let admitted = Admitted::check(&view, interval, observed, None)?;
        let mut keys = 0;
        let mut scanned = 0;
        let mut bytes = 0;
        let mut resume = None;
        for (owned, part) in admitted.parts() {
            let read = LiveRead { at: Timestamp::MAX, dead_by: at, reverse: false };
            view.snapshot.scan_live(owned.shard, &part, read, &mut |key, version| {
                let Some((commit_ts, version)) = version else { return ControlFlow::Continue(()) };
                let size = key.len() as u64 + value_bytes(&version);
                let is_live = live(Some((commit_ts, version)), at).is_some();
                let is_full = scanned >= bounds.scanned_keys || bytes >= bounds.scanned_bytes;
                if scanned > 0 && (is_full || (is_live && keys >= bounds.keys.max(1))) {
                    resume = Some(key);
                    return ControlFlow::Break(());
                }
                scanned += 1;
                bytes += size;
                keys += u64::from(is_live);
                ControlFlow::Continue(())
            })?;
            if resume.is_some() {
                break;
            }
        }
        let interval = match &resume {
            // The key is above the start, because the scan visited at least one row before it.
            Some(key) => Interval::new(interval.start().clone(), End::Key(key.clone()))
                .expect("the bound lies above a key of the interval"),
            None => interval.clone(),
        };
        Ok(Bounded { interval, resume })
    }

    /// Refuses a new write to a write-fenced range. This is only an early check; apply makes the final decision.
    ///
    /// # Errors
    /// A refusal from the owner gate or the fence gate.
    pub fn check_unfenced(&self, kind: &WriteKind) -> Result<(), ReadError> {
        let state = self.state();
        if state.moves.sources.is_empty() {
            return Ok(());
        }
        let check = |footprint: &Interval| {
            owner::check(&state, footprint)?;
            fence::check(&state, footprint, Class::New)
        };
        match kind {
            WriteKind::Txn(step) if step.ends_a_transaction() => Ok(()),
            WriteKind::Txn(step) => step.keys().try_for_each(|key| check(&Interval::point(key.clone()))),
            kind => check(&kind.footprint()),
        }
        .map_err(ReadError::from)
    }

    /// Refuses a write to a locked key. This is only an early check; apply makes the final decision.
    ///
    /// # Errors
    /// See [`FsmHandle::get`].
    pub fn key_unlocked(&self, key: &Bytes, observed: Option<CatalogVersion>) -> Result<(), ReadError> {
        if self.state().locks == 0 {
            return Ok(());
        }
        let view = self.view();
        let interval = Interval::point(key.clone());
        let admitted = Admitted::check(&view, &interval, observed, None)?;
        admitted.key_unlocked(&LogicalKey::plain(key.clone()), None)
    }

    /// Like [`FsmHandle::key_unlocked`], for a write to every key in `interval`.
    ///
    /// # Errors
    /// See [`FsmHandle::get`].
    pub fn interval_unlocked(&self, interval: &Interval, observed: Option<CatalogVersion>) -> Result<(), ReadError> {
        if self.state().locks == 0 {
            return Ok(());
        }
        let view = self.view();
        let admitted = Admitted::check(&view, interval, observed, None)?;
        admitted.each_lock(&mut |key, lock| Ok(conditions::unlocked(Some(lock.info(key)))?))
    }

    /// Like [`FsmHandle::key_unlocked`], for the keys of a one-phase commit. Ignores the transaction's own locks. A
    /// transaction with a recorded outcome passes regardless of locks, so that it receives that outcome.
    ///
    /// # Errors
    /// See [`FsmHandle::get`].
    pub fn check_commit_unlocked(&self, commit: &TxnCommit, observed: Option<CatalogVersion>) -> Result<(), ReadError> {
        if self.state().locks == 0 {
            return Ok(());
        }
        let view = self.view();
        for (at, Mutation { key, .. }) in commit.mutations.iter().enumerate() {
            let shard = Admitted::check(&view, &Interval::point(key.clone()), observed, None)?.owned[0].shard;
            if at == 0 && view.snapshot.record(shard, key, RecordKind::TxnOutcome, &commit.txn.id.0)?.is_some() {
                return Ok(());
            }
            let lock = view.snapshot.lock(shard, &LogicalKey::plain(key.clone()))?.map(Lock::decode).transpose()?;
            let foreign = lock.filter(|lock| lock.txn.id != commit.txn.id);
            conditions::unlocked(foreign.map(|lock| lock.info(key.clone())))?;
        }
        Ok(())
    }

    /// Visits records starting at `from` or at the first record, and returns the position to resume from if more
    /// remain. Stops after `max_scanned` records (at least 1) or once their names reach [`MAX_LISTED_KEY_BYTES`], even
    /// within one route key.
    pub(crate) fn each_record(
        &self,
        from: Option<&RecordPosition>,
        max_scanned: u64,
        visit: &mut dyn FnMut(RecordRow) -> Result<(), ApplyError>,
    ) -> Result<Option<RecordPosition>, ReadError> {
        let view = self.view();
        let start = from.map(|from| from.route_key.clone()).unwrap_or_default();
        let rest = Interval::new(start, End::Unbounded).expect("an unbounded end is above every key");
        let mut resume = None;
        let mut result = Ok(());
        let mut scanned = 0;
        let mut key_bytes = 0;
        for owned in &view.state.owned {
            let Some(part) = owned.interval.intersection(&rest) else { continue };
            let from = from.filter(|from| part.contains(&from.route_key));
            view.snapshot.scan_records(owned.shard, &part, from, &mut |row| {
                if scanned >= max_scanned.max(1) || key_bytes >= MAX_LISTED_KEY_BYTES {
                    resume = Some(row.position());
                    return ControlFlow::Break(());
                }
                scanned += 1;
                key_bytes += row.route_key.len() + row.name.len();
                if row.kind == RecordKind::TxnOutcome {
                    // An outcome may list all the keys of its transaction.
                    key_bytes += row.value.len();
                }
                result = visit(row);
                if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            if resume.is_some() || result.is_err() {
                break;
            }
        }
        Ok(result.map(|()| resume)?)
    }
}
