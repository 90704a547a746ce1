//! Reads for transactions: read set refresh, transaction status and lock listing.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_mvcc::RecordKind;
use drover_types::{CatalogVersion, Interval, LockInfo, LogicalKey, RefreshRequest, Refusal, TxnId};

use super::{Admitted, MAX_LISTED_KEY_BYTES};
use crate::cell::View;
use crate::codec::lock::Lock;
use crate::codec::marker::Marker;
use crate::codec::txn::TxnRecord;
use crate::error::ReadError;
use crate::gate::primary::TxnRows;
use crate::gate::{conditions, txn as gate};
use crate::handle::FsmHandle;
use crate::read::validation::{ConflictWindow, ValidationBudget, ValidationLimits, first_change};

impl FsmHandle {
    /// Checks that a transaction's reads at `start_ts` are still valid at `commit_ts`: no version, expiry or other
    /// transaction's lock falls between the two. Its own locks have its id and, if given, `primary`.
    ///
    /// # Errors
    /// See [`FsmHandle::get`]. [`Refusal::Conflict`] if the read set has changed; [`Refusal::TxnTooOld`] if the
    /// snapshot is too old to validate; [`drover_types::Reason::BatchTooLarge`] if the ranges exceed `limits`.
    pub fn check_refresh(
        &self,
        request: &RefreshRequest,
        primary: Option<&Bytes>,
        limits: ValidationLimits,
        observed: Option<CatalogVersion>,
    ) -> Result<(), ReadError> {
        let view = self.view();
        for key in &request.reads.keys {
            self.refresh_key(&view, request, primary, key, observed)?;
        }
        // The transaction limits already bound the number of point reads. Only ranges need a limit here.
        ValidationBudget::run(limits, |budget| {
            let view = self.view();
            let refresh = |interval| self.refresh_interval(&view, request, primary, interval, budget, observed);
            request.reads.intervals.iter().try_for_each(refresh)
        })
    }

    /// Returns what `key` stores for transaction `id`.
    ///
    /// # Errors
    /// See [`FsmHandle::get`], except that locks cause no error.
    pub fn txn_rows(&self, id: TxnId, key: &Bytes, observed: Option<CatalogVersion>) -> Result<TxnRows, ReadError> {
        let view = self.view();
        let interval = Interval::point(key.clone());
        let shard = Admitted::check(&view, &interval, observed, None)?.owned[0].shard;
        let stored = |kind| view.snapshot.record(shard, key, kind, &id.0);
        let lock = view.snapshot.lock(shard, &LogicalKey::plain(key.clone()))?.map(Lock::decode).transpose()?;
        let (record, kept_until) = stored(RecordKind::TxnOutcome)?.map(TxnRecord::decode_kept).transpose()?.unzip();
        Ok(TxnRows {
            key: key.clone(),
            record,
            kept_until: kept_until.unwrap_or_default(),
            lock: lock.filter(|lock| lock.txn.id == id),
            marker: stored(RecordKind::TxnMarker)?.map(Marker::decode).transpose()?,
        })
    }

    /// Returns up to `limit` locks (at least 1) in an interval, in key order, and the key to resume from.
    ///
    /// # Errors
    /// See [`FsmHandle::get`], except that locks cause no error.
    pub fn locks(
        &self,
        interval: &Interval,
        limit: u32,
        observed: Option<CatalogVersion>,
    ) -> Result<(Vec<LockInfo>, Option<Bytes>), ReadError> {
        let view = self.view();
        let admitted = Admitted::check(&view, interval, observed, None)?;
        let mut locks = Vec::new();
        let mut resume = None;
        let mut key_bytes = 0;
        for (owned, part) in admitted.parts() {
            let mut result = Ok(());
            view.snapshot.scan_locks(owned.shard, &part, &mut |key, lock| {
                if locks.len() >= limit.max(1) as usize || key_bytes >= MAX_LISTED_KEY_BYTES {
                    resume = Some(key);
                    return ControlFlow::Break(());
                }
                // The values count too, because one entry resolves all of these locks.
                key_bytes += key.len() + lock.len();
                result = Lock::decode(lock).map(|lock| locks.push(lock.info(key)));
                if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            result?;
            if resume.is_some() {
                break;
            }
        }
        Ok((locks, resume))
    }

    /// Like [`FsmHandle::refresh_interval`], with point lookups, which a runtime worker may run.
    fn refresh_key(
        &self,
        view: &View,
        request: &RefreshRequest,
        primary: Option<&Bytes>,
        key: &Bytes,
        observed: Option<CatalogVersion>,
    ) -> Result<(), ReadError> {
        let interval = Interval::point(key.clone());
        let row = LogicalKey::plain(key.clone());
        let owned = Admitted::check(view, &interval, observed, None)?.owned;
        gate::check_snapshot_age(owned, request.start_ts)?;
        if view.state.locks > 0
            && let Some(lock) = view.snapshot.lock(owned[0].shard, &row)?
        {
            check_lock(request, primary, key.clone(), &Lock::decode(lock)?)?;
        }
        let version = view.snapshot.visible(owned[0].shard, &row, request.commit_ts)?;
        if let Some(changed_at) = gate::changed(version.as_ref(), request.start_ts, request.commit_ts) {
            return Err(Refusal::Conflict { key: key.clone(), changed_at }.into());
        }
        self.recheck_snapshot(&interval, request.start_ts)
    }

    fn refresh_interval(
        &self,
        view: &View,
        request: &RefreshRequest,
        primary: Option<&Bytes>,
        interval: &Interval,
        budget: &mut ValidationBudget,
        observed: Option<CatalogVersion>,
    ) -> Result<(), ReadError> {
        let RefreshRequest { start_ts, commit_ts, .. } = request;
        let admitted = Admitted::check(view, interval, observed, None)?;
        gate::check_snapshot_age(admitted.owned, *start_ts)?;
        admitted.each_lock(&mut |key, lock| check_lock(request, primary, key, &lock))?;
        let window = ConflictWindow { start_ts: *start_ts, written_by: *commit_ts, expired_by: *commit_ts };
        if let Some((key, changed_at)) = first_change(&admitted, window, budget)? {
            return Err(Refusal::Conflict { key, changed_at }.into());
        }
        // If the safe point passed `start_ts` during the scan, garbage collection may have hidden a change.
        self.recheck_snapshot(interval, *start_ts)
    }
}

/// Refuses a refresh if `lock` belongs to another transaction that could commit below it.
fn check_lock(request: &RefreshRequest, primary: Option<&Bytes>, key: Bytes, lock: &Lock) -> Result<(), ReadError> {
    let is_own = lock.txn.id == request.id && primary.is_none_or(|primary| lock.primary == *primary);
    Ok(conditions::unlocked((!is_own && lock.start_ts < request.commit_ts).then(|| lock.info(key)))?)
}
