//! Collects the positions that a walk finds in key order, and puts them in the order of time.
//!
//! What exceeds the walk's memory is sorted in a scratch file. A failure of that file never fails the walk, but makes
//! it cover less time:
//!
//! - If the file runs out of space, the walk starts again with the older half of the time.
//! - If no file can be written, or the disk fails, the walk keeps the lowest positions that fit its memory.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::ops::ControlFlow;
use std::sync::Arc;

use drover_sort::{PositionSort, ScratchDir};
use drover_types::Timestamp;
use drover_types::watch::{Position, SpanRead};

use crate::watch::{Segment, SpilledSegment, WalkResult, position_bytes};

/// A result stays in memory if it takes at most the walk's memory divided by this. Many results share the index, and
/// one that is truncated there costs another walk.
const IN_MEMORY_DIVISOR: usize = 8;

#[derive(Debug)]
pub(super) struct Found {
    pub(super) from: Position,
    /// The exclusive upper bound, which falls when space runs out. It stays above `from`.
    pub(super) end: Position,
    buffer: BTreeSet<Position>,
    bytes: usize,
    max_bytes: usize,
    /// `None` if the positions must stay in memory.
    dir: Option<ScratchDir>,
    /// The positions that have left the buffer.
    sort: Option<PositionSort>,
    /// The highest timestamp in `sort`.
    newest_spilled: Timestamp,
    is_lost: bool,
}

impl Found {
    pub(super) fn new(read: &SpanRead, max_bytes: usize, dir: Option<ScratchDir>) -> Self {
        Self {
            from: read.from.detached(),
            end: Position::after(read.through),
            buffer: BTreeSet::new(),
            bytes: 0,
            max_bytes,
            dir,
            sort: None,
            newest_spilled: Timestamp::ZERO,
            is_lost: false,
        }
    }

    pub(super) fn has_spilled(&self) -> bool {
        self.sort.is_some()
    }

    /// Whether positions were lost since the last call. The walk must then offer all of them again.
    pub(super) fn take_loss(&mut self) -> bool {
        std::mem::take(&mut self.is_lost)
    }

    /// Keeps a position if it is within the bounds. It may be offered more than once.
    pub(super) fn offer(&mut self, position: Position) {
        if position < self.from || position >= self.end {
            return;
        }
        let bytes = position_bytes(&position);
        if self.buffer.insert(position) {
            self.bytes += bytes;
        }
        if self.bytes > self.max_bytes {
            self.spill();
        }
        while self.bytes > self.max_bytes
            && self.buffer.len() > 1
            && let Some(highest) = self.buffer.pop_last()
        {
            self.bytes -= position_bytes(&highest);
            self.end = highest;
        }
    }

    /// Does one step of the work that follows the last offer. Returns the result after the last step.
    pub(super) fn finish(&mut self) -> Option<WalkResult> {
        if self.has_spilled() || self.bytes > self.max_bytes / IN_MEMORY_DIVISOR {
            self.spill();
        }
        if self.is_lost {
            return None;
        }
        let Some(sort) = self.sort.take() else { return Some(WalkResult::InMemory(self.take_segment())) };
        match sort.merge() {
            Ok(ControlFlow::Break(positions)) => {
                let segment = SpilledSegment { from: self.from.clone(), end: self.end.clone(), positions };
                return Some(WalkResult::Spilled(Arc::new(segment)));
            }
            Ok(ControlFlow::Continue(sort)) => self.sort = Some(sort),
            Err(error) => self.start_again(&error),
        }
        None
    }

    /// The result of a walk that has not spilled.
    pub(super) fn take_segment(&mut self) -> Segment {
        self.bytes = 0;
        let positions = std::mem::take(&mut self.buffer).into_iter().collect();
        Segment { from: self.from.clone(), end: self.end.clone(), positions }
    }

    /// Moves the buffer to the scratch file, if there may be one.
    fn spill(&mut self) {
        let Some(dir) = &self.dir else { return };
        let Some(newest) = self.buffer.last().map(|last| last.ts) else { return };
        let had_spilled = self.has_spilled();
        let sort = self.sort.take().map_or_else(|| PositionSort::new(dir), Ok);
        match sort.and_then(|mut sort| sort.add(&self.buffer).map(|()| sort)) {
            Ok(sort) => {
                self.sort = Some(sort);
                self.newest_spilled = self.newest_spilled.max(newest);
                self.buffer.clear();
                self.bytes = 0;
            }
            Err(error) if had_spilled => self.start_again(&error),
            Err(error) => self.stay_in_memory(&error),
        }
    }

    /// Follows the loss of the scratch file. Each call halves the time or gives up the disk, so a walk always ends.
    fn start_again(&mut self, error: &io::Error) {
        let newest = std::mem::take(&mut self.newest_spilled);
        if is_out_of_space(error) && self.from.ts < newest {
            self.end = Position::after(Timestamp::from_raw(self.from.ts.raw().midpoint(newest.raw())));
        } else {
            self.stay_in_memory(error);
        }
        self.buffer.clear();
        self.bytes = 0;
        self.is_lost = true;
    }

    fn stay_in_memory(&mut self, error: &io::Error) {
        self.dir = None;
        if is_out_of_space(error) {
            tracing::debug!(%error, "a walk has no space for a scratch file; its watches catch up more slowly");
        } else {
            tracing::warn!(%error, "a walk's scratch file failed; no event is lost, but watches catch up more slowly");
        }
    }
}

fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}
