//! Finds the positions that the watch index does not list, by walking a span in key order.
//!
//! A walk keeps the lowest positions that fit its memory, so every walk advances its reader. Its upper timestamp is
//! resolved before it starts. The versions below that never change, so each step may use a new view and ignore locks.

use std::collections::BinaryHeap;
use std::ops::ControlFlow;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_hlc::Timestamp;
use drover_keys::{CatalogVersion, Interval};
use drover_kv::watch::{Position, SpanRead};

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
    lowest: BinaryHeap<Position>,
    bytes: usize,
    max_bytes: usize,
    /// The walk continues with the versions of this key below this timestamp.
    resume: Option<(Bytes, Timestamp)>,
}

impl Walk {
    pub(super) fn new(read: &SpanRead, max_bytes: usize) -> Self {
        Self {
            interval: read.interval.detached(),
            observed: read.observed,
            from: read.from.detached(),
            end: Position::after(read.through),
            lowest: BinaryHeap::new(),
            bytes: 0,
            max_bytes,
            resume: None,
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
        self.step_in(fsm, &fsm.view(), SCAN_BUDGET_ROWS, SCAN_BUDGET_BYTES)
    }

    pub(super) fn step_in(
        &mut self,
        fsm: &FsmHandle,
        view: &View,
        mut rows: u64,
        mut bytes: u64,
    ) -> Result<Option<Segment>, ReadError> {
        let (interval, resume, after) = (self.interval.clone(), self.resume.take(), self.from.resolved());
        let oldest = if guards::on(Guard::ChangesKeptFromStart) { after } else { self.end.ts };
        for (owned, part) in Admitted::check(view, &interval, Some(self.observed), Some(oldest))?.parts() {
            let (between, resume) = ((after, self.end.ts), resume.as_ref().map(|(key, ts)| (key, *ts)));
            view.snapshot.scan_versions(owned.shard, &part, between, resume, &mut |key, ts, size, _| {
                if rows == 0 || bytes == 0 {
                    self.resume = Some((key, ts.next().unwrap_or(Timestamp::MAX)));
                    return ControlFlow::Break(());
                }
                (rows, bytes) = (rows - 1, bytes.saturating_sub(size as u64));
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
            positions: std::mem::take(&mut self.lowest).into_sorted_vec(),
        }))
    }

    fn offer(&mut self, position: Position) {
        if position < self.from || position >= self.end {
            return;
        }
        self.bytes += position_bytes(&position);
        self.lowest.push(position);
        while self.bytes > self.max_bytes
            && self.lowest.len() > 1
            && let Some(highest) = self.lowest.pop()
        {
            self.bytes -= position_bytes(&highest);
            self.end = highest;
        }
    }
}
