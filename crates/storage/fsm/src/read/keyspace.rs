//! Reads for adoptions: the primary's half of a dual read, a retry's lookup, and the driver's summaries.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_mvcc::{RecordKind, Stored};
use drover_types::{
    CatalogVersion, Change, ChangesCursor, ChangesQuery, Idempotency, Interval, Limits, ScanPage, ScanRequest, Summary,
    Timestamp, Versioned,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Admitted, SCAN_BUDGET_ROWS, admit};
use crate::codec::outcome::OutcomeRecord;
use crate::error::ReadError;
use crate::handle::FsmHandle;

impl FsmHandle {
    /// Serves [`drover_types::ReadOp::PrimaryGet`].
    ///
    /// # Errors
    /// See [`FsmHandle::batch_get`].
    pub fn primary_get(
        &self,
        keys: &[Bytes],
        at: Timestamp,
        observed: Option<CatalogVersion>,
        limits: &Limits,
    ) -> Result<Vec<Option<Versioned>>, ReadError> {
        let versions = self.batch_get_with(&self.view(), keys, at, observed, limits, live_or_dead)?;
        keys.iter().try_for_each(|key| self.recheck_map(&Interval::point(key.clone()), observed))?;
        Ok(versions)
    }

    /// Serves [`drover_types::ReadOp::PrimaryScan`].
    ///
    /// # Errors
    /// See [`FsmHandle::get`].
    pub fn primary_scan_page(
        &self,
        request: &ScanRequest,
        observed: Option<CatalogVersion>,
    ) -> Result<ScanPage, ReadError> {
        let page = self.scan_with(&self.view(), request, observed, Some(live_or_dead))?;
        self.recheck_map(&request.interval, observed).map(|()| page)
    }

    /// The adoption may have ended during the read, and its tombstones may have been collected.
    fn recheck_map(&self, interval: &Interval, observed: Option<CatalogVersion>) -> Result<(), ReadError> {
        admit(&self.state(), interval, observed, None).map(drop)
    }

    /// Serves [`drover_types::ReadOp::HasOutcome`].
    ///
    /// # Errors
    /// See [`FsmHandle::get`], except that locks cause no error.
    pub fn may_have_outcome(
        &self,
        key: &Bytes,
        idempotency: &Idempotency,
        observed: Option<CatalogVersion>,
    ) -> Result<bool, ReadError> {
        let view = self.view();
        let shard = admit(&view.state, &Interval::point(key.clone()), observed, None)?[0].shard;
        // A removal is proposed only after its horizon is applied, so the view's horizon covers every missing record.
        Ok(idempotency.not_after <= view.state.record_horizon
            || view.snapshot.record(shard, key, RecordKind::Idempotency, &idempotency.key)?.is_some())
    }

    /// Summarizes one page, and returns the start of the next.
    ///
    /// # Errors
    /// See [`FsmHandle::get`], except that locks cause no error.
    pub fn summarize(
        &self,
        query: &ChangesQuery,
        summary: Summary,
        observed: Option<CatalogVersion>,
    ) -> Result<(u64, Option<ChangesCursor>), ReadError> {
        match summary {
            Summary::Checksum { prefix_bytes } => {
                let page = self.export(query, observed)?;
                let hashes = page.changes.iter().map(|change| hash(change, prefix_bytes as usize));
                Ok((hashes.fold(0, u64::wrapping_add), page.cursor))
            }
            Summary::RecordBound => self.record_bound(&query.interval, observed),
        }
    }

    /// A page starts with its interval, and ends between two keys.
    fn record_bound(
        &self,
        interval: &Interval,
        observed: Option<CatalogVersion>,
    ) -> Result<(u64, Option<ChangesCursor>), ReadError> {
        let view = self.view();
        let mut bound = view.state.record_horizon;
        let mut next = None;
        let mut decoded = Ok(());
        let mut scanned = 0;
        let mut last_key = Bytes::new();
        for (owned, part) in Admitted::check(&view, interval, observed, None)?.parts() {
            view.snapshot.scan_records(owned.shard, &part, None, &mut |row| {
                if scanned >= SCAN_BUDGET_ROWS && row.route_key != last_key {
                    next = Some(ChangesCursor::new(row.route_key, Timestamp::MAX));
                    return ControlFlow::Break(());
                }
                scanned += 1;
                last_key = row.route_key;
                if row.kind == RecordKind::Idempotency {
                    decoded = OutcomeRecord::decode(row.value).map(|record| bound = bound.max(record.not_after));
                }
                if decoded.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            if next.is_some() || decoded.is_err() {
                break;
            }
        }
        decoded?;
        Ok((bound.raw(), next))
    }
}

fn live_or_dead(version: Option<(Timestamp, Stored)>, at: Timestamp) -> Option<Versioned> {
    let (commit_ts, stored) = version?;
    let (value, expire_at) = match stored {
        Stored::Tombstone => (Bytes::new(), Some(commit_ts)),
        Stored::Put { expire_at, .. } if stored.is_absent_at(at) => (Bytes::new(), expire_at),
        Stored::Put { value, expire_at } => (value, expire_at),
    };
    Some(Versioned { value, commit_ts, expire_at })
}

/// The two sides of an adoption may be hashed by different builds, so this function must not change.
fn hash(change: &Change, prefix_bytes: usize) -> u64 {
    let numbers = [change.commit_ts.raw(), change.expire_at.unwrap_or_default().raw(), change.value.is_some().into()];
    let numbers = numbers.map(u64::to_be_bytes);
    let key = change.key.get(prefix_bytes..).unwrap_or_default();
    let fields = [numbers.as_flattened(), key, change.value.as_deref().unwrap_or_default()];
    fields.into_iter().fold(0, |seed, field| xxh3_64_with_seed(field, seed))
}
