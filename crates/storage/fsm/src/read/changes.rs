//! Reads of every version between two timestamps.
//!
//! Locks matter up to the upper timestamp, as for a scan at it. Garbage collection matters at the lower one: a safe
//! point between the two may have removed a deletion.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_mvcc::{CommitRange, Stored};
use drover_types::{CatalogVersion, Change, ChangesCursor, ChangesPage, ChangesQuery, ScanLimits, Timestamp};

use super::{Admitted, PAGE_BYTES, SCAN_BUDGET_BYTES, SCAN_BUDGET_ROWS};
use crate::cell::View;
use crate::error::ReadError;
use crate::handle::FsmHandle;

impl FsmHandle {
    /// Reads one page of changes, within the budgets of a scan.
    ///
    /// # Errors
    /// See [`FsmHandle::get`].
    pub fn changes(&self, query: &ChangesQuery, observed: Option<CatalogVersion>) -> Result<ChangesPage, ReadError> {
        self.changes_in(&self.view(), query, observed)
    }

    pub(super) fn changes_in(
        &self,
        view: &View,
        query: &ChangesQuery,
        observed: Option<CatalogVersion>,
    ) -> Result<ChangesPage, ReadError> {
        let oldest = if guards::on(Guard::ChangesKeptFromStart) { query.after } else { query.through };
        let admitted = Admitted::check(view, &query.interval, observed, Some(oldest))?;
        admitted.interval_unlocked(query.through)?;
        let resume = query.cursor.as_ref().map(|cursor| (&cursor.key, cursor.commit_ts));
        let commits = CommitRange { after: query.after, through: query.through };
        let mut builder = Builder { limits: query.limits, ..Builder::default() };
        for (owned, part) in admitted.parts() {
            let mut visit = |key, commit_ts, bytes, version| builder.visit(key, commit_ts, bytes, version);
            view.snapshot.scan_versions(owned.shard, &part, commits, resume, &mut visit)?;
            if builder.page.cursor.is_some() {
                break;
            }
        }
        self.recheck_snapshot(&query.interval, oldest)?;
        Ok(builder.page)
    }

    /// Like [`FsmHandle::changes`], plus each key's version that is live at `query.after`. The result does not depend
    /// on garbage collection. Ignores locks, so nothing may be left to commit up to `query.through`.
    ///
    /// # Errors
    /// See [`FsmHandle::get`].
    pub fn export(&self, query: &ChangesQuery, observed: Option<CatalogVersion>) -> Result<ChangesPage, ReadError> {
        let view = self.view();
        let admitted = Admitted::check(&view, &query.interval, observed, Some(query.after))?;
        let resume = query.cursor.as_ref().map(|cursor| (&cursor.key, cursor.commit_ts));
        let commits = CommitRange { after: query.after, through: query.through };
        let mut builder = Builder { limits: query.limits, ..Builder::default() };
        for (owned, part) in admitted.parts() {
            let mut visit = |key, commit_ts, bytes, version: Option<Stored>| {
                let version = version.filter(|version| commit_ts > query.after || !version.is_absent_at(query.after));
                builder.visit(key, commit_ts, bytes, version)
            };
            view.snapshot.scan_history(owned.shard, &part, commits, resume, &mut visit)?;
            if builder.page.cursor.is_some() {
                break;
            }
        }
        self.recheck_snapshot(&query.interval, query.after)?;
        Ok(builder.page)
    }
}

/// Builds a page. It always consumes the first row, so that every page makes progress.
#[derive(Default)]
struct Builder {
    limits: ScanLimits,
    page: ChangesPage,
    returned_bytes: u64,
    scanned_rows: u64,
    scanned_bytes: u64,
}

impl Builder {
    fn visit(&mut self, key: Bytes, commit_ts: Timestamp, bytes: usize, version: Option<Stored>) -> ControlFlow<()> {
        if self.scanned_rows >= SCAN_BUDGET_ROWS || self.scanned_bytes >= SCAN_BUDGET_BYTES {
            return self.stop_before(key, commit_ts);
        }
        self.scanned_rows += 1;
        self.scanned_bytes += bytes as u64;
        let change = match version {
            Some(Stored::Put { value, expire_at }) => Change::new(key, commit_ts, Some(value), expire_at),
            Some(Stored::Tombstone) => Change::new(key, commit_ts, None, None),
            None => return ControlFlow::Continue(()),
        };
        self.returned_bytes += change.page_bytes() as u64;
        let rows = self.page.changes.len() as u64;
        let max_bytes = if self.limits.bytes == 0 { PAGE_BYTES } else { self.limits.bytes.min(PAGE_BYTES) };
        if rows > 0 && (rows == self.limits.rows || self.returned_bytes > max_bytes) {
            return self.stop_before(change.key, commit_ts);
        }
        self.page.changes.push(change);
        ControlFlow::Continue(())
    }

    fn stop_before(&mut self, key: Bytes, commit_ts: Timestamp) -> ControlFlow<()> {
        self.page.cursor = Some(ChangesCursor::new(key, commit_ts.next().unwrap_or(Timestamp::MAX)));
        ControlFlow::Break(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::ts;

    #[test]
    fn a_page_ends_at_each_budget_even_if_it_is_empty() {
        let large = Stored::Put { value: vec![0; PAGE_BYTES as usize].into(), expire_at: None };
        // Stored size, version, rows consumed.
        for (bytes, version, expect) in [(1, None, SCAN_BUDGET_ROWS), (1 << 20, None, 32), (1, Some(large), 1)] {
            let mut builder = Builder::default();
            let stop =
                (0..=SCAN_BUDGET_ROWS).find(|_| builder.visit("k".into(), ts(7), bytes, version.clone()).is_break());
            assert_eq!((stop, builder.page.cursor), (Some(expect), Some(ChangesCursor::new("k", ts(8)))));
        }
    }
}
