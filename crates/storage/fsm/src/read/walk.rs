//! Finds the positions that the watch index does not list, in the store's list of recent writes and by walking the
//! parts of a span for which that is incomplete.
//!
//! A walk keeps what it finds (see `found`), so one walk serves a whole backlog, and every walk advances its reader.
//! Its upper timestamp is resolved before it starts. The versions below that never change, so each step may use a new
//! view and ignore locks.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_mvcc::{CommitRange, StoreSnapshot};
use drover_sort::ScratchDir;
use drover_types::watch::{Position, SpanRead};
use drover_types::{CatalogVersion, Interval, Timestamp};

use super::found::Found;
use super::{Admitted, SCAN_BUDGET_BYTES, SCAN_BUDGET_ROWS};
use crate::cell::View;
use crate::error::ReadError;
use crate::handle::FsmHandle;
use crate::watch::{Segment, WalkResult};

/// A walk in progress.
#[derive(Debug)]
pub struct Walk {
    interval: Interval,
    observed: CatalogVersion,
    found: Found,
    /// The walk continues with the versions of this key below this timestamp.
    resume: Option<(Bytes, Timestamp)>,
    /// Whether the walk has taken the positions of recent writes.
    is_listed: bool,
    /// Whether the walk has found all positions, so that only their sorting is left.
    is_scanned: bool,
    visited_rows: u64,
}

impl Walk {
    /// Without `dir`, the walk keeps only the lowest positions that fit into `max_bytes`.
    pub(super) fn new(read: &SpanRead, max_bytes: usize, dir: Option<ScratchDir>) -> Self {
        Self {
            interval: read.interval.detached(),
            observed: read.observed,
            found: Found::new(read, max_bytes, dir),
            resume: None,
            is_listed: false,
            is_scanned: false,
            visited_rows: 0,
        }
    }

    /// The span.
    pub fn interval(&self) -> &Interval {
        &self.interval
    }

    /// The stored rows and recent writes that the walk has read.
    pub fn visited_rows(&self) -> u64 {
        self.visited_rows
    }

    /// Whether the walk should continue. One that has spilled outlasts the span's subscriptions for a while, because a
    /// consumer that gives up and returns later would otherwise never see it end.
    pub fn is_wanted(&self, fsm: &FsmHandle) -> bool {
        fsm.watch_index().idle_sweeps(&self.interval).is_some_and(|sweeps| sweeps == 0 || self.found.has_spilled())
    }

    /// Reads as much as one page of a scan does, or sorts a part of what it has found. Returns the result after the
    /// last step. Blocks.
    ///
    /// # Errors
    /// If the group has lost the span, or the safe point has passed the lower bound.
    pub fn step(&mut self, fsm: &FsmHandle) -> Result<Option<WalkResult>, ReadError> {
        let view = fsm.view();
        let mut result = None;
        if self.is_scanned {
            Admitted::check(&view, &self.interval, Some(self.observed), None)?;
            result = self.found.finish();
        } else {
            if !self.is_listed {
                self.list_recent(&view)?;
            }
            self.is_scanned = self.scan(fsm, &view, SCAN_BUDGET_ROWS, SCAN_BUDGET_BYTES)?;
        }
        if self.found.take_loss() {
            self.resume = None;
            self.is_listed = false;
            self.is_scanned = false;
        }
        Ok(result)
    }

    /// Continues a walk without a scratch directory in `view`. Returns the result if it ends within the limits.
    pub(super) fn step_in(
        &mut self,
        fsm: &FsmHandle,
        view: &View,
        rows: u64,
        bytes: u64,
    ) -> Result<Option<Segment>, ReadError> {
        Ok(self.scan(fsm, view, rows, bytes)?.then(|| self.found.take_segment()))
    }

    /// Takes the positions of recent writes, so that further steps can skip what has not changed otherwise.
    pub(super) fn list_recent(&mut self, view: &View) -> Result<(), ReadError> {
        let interval = self.interval.clone();
        let after = self.found.from.resolved();
        let mut is_listed = true;
        for (owned, part) in Admitted::check(view, &interval, Some(self.observed), None)?.parts() {
            let mut offer = |key, ts| self.visit(Position { ts, key });
            is_listed &= view.snapshot.list_recent(owned.shard, &part, after, &mut offer)?;
        }
        self.is_listed = is_listed;
        Ok(())
    }

    /// Reads up to `rows` and `bytes`. Returns whether it has reached the end of the span.
    fn scan(&mut self, fsm: &FsmHandle, view: &View, mut rows: u64, mut bytes: u64) -> Result<bool, ReadError> {
        let interval = self.interval.clone();
        let resume = self.resume.take();
        let after = self.found.from.resolved();
        let oldest = if guards::on(Guard::ChangesKeptFromStart) { after } else { self.found.end.ts };
        let scan = if self.is_listed { StoreSnapshot::scan_unlisted } else { StoreSnapshot::scan_versions };
        for (owned, part) in Admitted::check(view, &interval, Some(self.observed), Some(oldest))?.parts() {
            let between = CommitRange { after, through: self.found.end.ts };
            let resume = resume.as_ref().map(|(key, ts)| (key, *ts));
            scan(&view.snapshot, owned.shard, &part, between, resume, &mut |key, ts, size, _| {
                if rows == 0 || bytes == 0 {
                    self.resume = Some((key, ts.next().unwrap_or(Timestamp::MAX)));
                    return ControlFlow::Break(());
                }
                rows -= 1;
                bytes = bytes.saturating_sub(size as u64);
                self.visit(Position { ts, key });
                ControlFlow::Continue(())
            })?;
            if self.resume.is_some() {
                break;
            }
        }
        fsm.recheck_snapshot(&interval, oldest)?;
        Ok(self.resume.is_none())
    }

    fn visit(&mut self, position: Position) {
        self.visited_rows += 1;
        self.found.offer(position);
    }
}
