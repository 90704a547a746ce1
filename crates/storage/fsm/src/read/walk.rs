//! Finds the positions that the watch index does not list, in the store's list of recent writes and by walking the
//! parts of a span for which that is incomplete.
//!
//! A walk keeps the lowest positions that fit its memory, so every walk advances its reader. Its upper timestamp is
//! resolved before it starts. The versions below that never change, so each step may use a new view and ignore locks.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_mvcc::{CommitRange, StoreSnapshot};
use drover_types::watch::{Position, SpanRead};
use drover_types::{CatalogVersion, Interval, Timestamp};

use super::{Admitted, SCAN_BUDGET_BYTES, SCAN_BUDGET_ROWS};
use crate::cell::View;
use crate::error::ReadError;
use crate::handle::FsmHandle;
use crate::watch::{Segment, position_bytes};

/// A walk in progress.
#[derive(Debug)]
pub struct Walk {
    interval: Interval,
    observed: CatalogVersion,
    from: Position,
    /// The exclusive upper bound, which falls when memory runs out.
    end: Position,
    lowest: BTreeSet<Position>,
    bytes: usize,
    max_bytes: usize,
    /// The walk continues with the versions of this key below this timestamp.
    resume: Option<(Bytes, Timestamp)>,
    /// Whether the walk has taken the positions of recent writes.
    is_listed: bool,
}

impl Walk {
    pub(super) fn new(read: &SpanRead, max_bytes: usize) -> Self {
        Self {
            interval: read.interval.detached(),
            observed: read.observed,
            from: read.from.detached(),
            end: Position::after(read.through),
            lowest: BTreeSet::new(),
            bytes: 0,
            max_bytes,
            resume: None,
            is_listed: false,
        }
    }

    /// The span.
    pub fn interval(&self) -> &Interval {
        &self.interval
    }

    /// Reads as much as one page of a scan does. Returns the result after the last step.
    ///
    /// # Errors
    /// If the group has lost the span, or the safe point has passed the lower bound.
    pub fn step(&mut self, fsm: &FsmHandle) -> Result<Option<Segment>, ReadError> {
        let view = fsm.view();
        if !self.is_listed {
            self.list_recent(&view)?;
        }
        self.step_in(fsm, &view, SCAN_BUDGET_ROWS, SCAN_BUDGET_BYTES)
    }

    /// Takes the positions of recent writes, so that further steps can skip what has not changed otherwise.
    pub(super) fn list_recent(&mut self, view: &View) -> Result<(), ReadError> {
        let interval = self.interval.clone();
        let after = self.from.resolved();
        let mut is_listed = true;
        for (owned, part) in Admitted::check(view, &interval, Some(self.observed), None)?.parts() {
            let mut offer = |key, ts| self.offer(Position { ts, key });
            is_listed &= view.snapshot.list_recent(owned.shard, &part, after, &mut offer)?;
        }
        self.is_listed = is_listed;
        Ok(())
    }

    pub(super) fn step_in(
        &mut self,
        fsm: &FsmHandle,
        view: &View,
        mut rows: u64,
        mut bytes: u64,
    ) -> Result<Option<Segment>, ReadError> {
        let interval = self.interval.clone();
        let resume = self.resume.take();
        let after = self.from.resolved();
        let oldest = if guards::on(Guard::ChangesKeptFromStart) { after } else { self.end.ts };
        let scan = if self.is_listed { StoreSnapshot::scan_unlisted } else { StoreSnapshot::scan_versions };
        for (owned, part) in Admitted::check(view, &interval, Some(self.observed), Some(oldest))?.parts() {
            let between = CommitRange { after, through: self.end.ts };
            let resume = resume.as_ref().map(|(key, ts)| (key, *ts));
            scan(&view.snapshot, owned.shard, &part, between, resume, &mut |key, ts, size, _| {
                if rows == 0 || bytes == 0 {
                    self.resume = Some((key, ts.next().unwrap_or(Timestamp::MAX)));
                    return ControlFlow::Break(());
                }
                rows -= 1;
                bytes = bytes.saturating_sub(size as u64);
                self.offer(Position { ts, key });
                ControlFlow::Continue(())
            })?;
            if self.resume.is_some() {
                break;
            }
        }
        fsm.recheck_snapshot(&interval, oldest)?;
        Ok(self.resume.is_none().then(|| Segment {
            from: self.from.clone(),
            end: self.end.clone(),
            positions: std::mem::take(&mut self.lowest).into_iter().collect(),
        }))
    }

    fn offer(&mut self, position: Position) {
        if position < self.from || position >= self.end {
            return;
        }
        let bytes = position_bytes(&position);
        if self.lowest.insert(position) {
            self.bytes += bytes;
        }
        while self.bytes > self.max_bytes
            && self.lowest.len() > 1
            && let Some(highest) = self.lowest.pop_last()
        {
            self.bytes -= position_bytes(&highest);
            self.end = highest;
        }
    }
}
