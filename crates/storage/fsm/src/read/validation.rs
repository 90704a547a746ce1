//! Validates the ranges in a transaction's read set, and limits the cost of doing so.
//!
//! Apply scans every key in these ranges and blocks the group meanwhile, so the leader counts them before it proposes.
//! A refresh runs the same scan outside apply, under the same limits. One limit counts the *rows* visible to the
//! transaction, which the client knows and can control. The other counts the *keys* scanned, which is the actual cost.
//! It includes the dead keys that the store cannot skip. The scan stops at the first change, so later keys do not count.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_mvcc::{LiveRead, RecordKind, Stored};
use drover_types::{CatalogVersion, Error, Interval, Reason, Timestamp, TxnCommit};

use super::Admitted;
use crate::codec::txn::TxnRecord;
use crate::error::ReadError;
use crate::gate::{conditions, txn as gate};
use crate::handle::FsmHandle;

/// Limits on the ranges that one transaction has read in one group. Point reads do not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValidationLimits {
    /// The maximum number of rows that are live at the transaction's snapshot.
    pub max_rows: u64,
    /// The maximum number of keys scanned, including the deleted and expired keys that cannot be skipped.
    pub max_keys: u64,
}

/// Counts the rows and keys scanned for one transaction against its limits.
#[derive(Debug)]
pub(super) struct ValidationBudget {
    limits: ValidationLimits,
    rows: u64,
    keys: u64,
    /// The number of ranges begun, and the key at which the scan exceeded `max_keys`.
    ranges: usize,
    exceeded_at: Option<Bytes>,
}

impl ValidationBudget {
    /// Runs `validate` within the limits. A scan teaches the store to skip the dead keys that it has met, so one that
    /// meets too many starts again, for as long as that takes it further.
    pub(super) fn run(
        limits: ValidationLimits,
        mut validate: impl FnMut(&mut Self) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let mut furthest = None;
        loop {
            let mut budget = Self { limits, rows: 0, keys: 0, ranges: 0, exceeded_at: None };
            let result = validate(&mut budget);
            let reached = budget.exceeded_at.map(|key| (budget.ranges, key));
            if reached <= furthest {
                return result;
            }
            furthest = reached;
        }
    }

    /// Counts a key whose newest version is at or below the snapshot.
    fn count(&mut self, key: Bytes, version: (Timestamp, Stored), start_ts: Timestamp) -> Result<(), Error> {
        let ValidationLimits { max_rows, max_keys } = self.limits;
        self.keys += 1;
        self.rows += u64::from(conditions::live(Some(version), start_ts).is_some());
        let message = if self.rows > max_rows {
            format!(
                "the transaction's read ranges hold more than {max_rows} rows in one group; nothing was \
                 changed; read less in one transaction"
            )
        } else if self.keys > max_keys {
            self.exceeded_at = Some(key);
            format!(
                "the transaction's read ranges hold more than {max_keys} keys in one group, deleted and expired ones \
                 included; nothing was changed; read smaller ranges, or wait for garbage collection"
            )
        } else {
            return Ok(());
        };
        Err(Error::definite(Reason::BatchTooLarge, message))
    }
}

/// The changes that conflict with a transaction's reads.
#[derive(Clone, Copy)]
pub(super) struct ConflictWindow {
    /// The transaction's snapshot. Only later changes conflict.
    pub start_ts: Timestamp,
    /// Versions count up to this timestamp.
    pub written_by: Timestamp,
    /// Expiries count up to this timestamp.
    pub expired_by: Timestamp,
}

/// Returns the first key in the interval that has changed within `window`, and the time of the change.
///
/// # Errors
/// If the store fails, or with [`Reason::BatchTooLarge`] if the scan exceeds the budget.
pub(super) fn first_change(
    admitted: &Admitted<'_>,
    window: ConflictWindow,
    budget: &mut ValidationBudget,
) -> Result<Option<(Bytes, Timestamp)>, ReadError> {
    let ConflictWindow { start_ts, written_by, expired_by } = window;
    let read = LiveRead { at: written_by, dead_by: start_ts, reverse: false };
    let mut conflict = None;
    let mut counted = Ok(());
    budget.ranges += 1;
    for (owned, part) in admitted.parts() {
        let mut visit = |key: Bytes, version: Option<(Timestamp, Stored)>| {
            let Some(version) = version else { return ControlFlow::Continue(()) };
            match gate::changed(Some(&version), start_ts, expired_by) {
                Some(changed_at) => conflict = Some((key, changed_at)),
                None => counted = budget.count(key, version, start_ts),
            }
            if conflict.is_none() && counted.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        admitted.view.snapshot.scan_live(owned.shard, &part, read, &mut visit)?;
        std::mem::replace(&mut counted, Ok(())).map_err(ReadError::Failed)?;
        if conflict.is_some() {
            break;
        }
    }
    Ok(conflict)
}

impl FsmHandle {
    /// Refuses a one-phase commit whose read ranges are too large for apply to validate. A commit with a recorded
    /// outcome passes, because apply scans nothing for it. Conflicts are left to apply.
    ///
    /// # Errors
    /// See [`FsmHandle::get`]; [`Reason::BatchTooLarge`].
    pub fn check_reads_bounded(
        &self,
        commit: &TxnCommit,
        limits: ValidationLimits,
        observed: Option<CatalogVersion>,
    ) -> Result<(), ReadError> {
        if commit.reads.intervals.is_empty() {
            return Ok(());
        }
        let view = self.view();
        if let Some(primary) = commit.mutations.first() {
            let interval = Interval::point(primary.key.clone());
            let shard = Admitted::check(&view, &interval, observed, None)?.owned[0].shard;
            let record = view.snapshot.record(shard, &primary.key, RecordKind::TxnOutcome, &commit.txn.id.0)?;
            let record = record.map(TxnRecord::decode).transpose()?;
            if gate::outcome(record.as_ref(), commit.txn.attempt, None) != Ok(None) {
                return Ok(());
            }
        }
        ValidationBudget::run(limits, |budget| {
            // An old view may be unable to use what the last attempt has learned.
            let view = self.view();
            for interval in &commit.reads.intervals {
                let admitted = Admitted::check(&view, interval, observed, None)?;
                // New versions only add changes, so apply stops at the same key or an earlier one. The commit timestamp is
                // not known yet, so assume that nothing has expired.
                let start_ts = commit.start_ts;
                let window = ConflictWindow { start_ts, written_by: Timestamp::MAX, expired_by: start_ts };
                if first_change(&admitted, window, budget)?.is_some() {
                    break;
                }
            }
            Ok(())
        })
    }
}
