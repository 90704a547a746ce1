//! Keeps the results of walks that are in scratch files, until lagging watches have read them.

use std::io;
use std::sync::Arc;

use drover_sort::SortedPositions;
use drover_types::watch::{Position, SpanRead};

use super::spans::{LEASE_SWEEPS, Segment};

/// The number of sweeps that a file survives without a read. A slow consumer pauses for longer than a subscription
/// lasts, and must not cause a walk after each pause.
pub const SPILLED_SWEEPS: u32 = 15 * LEASE_SWEEPS;

/// All positions of a span in `[from, end)`, in a scratch file.
#[derive(Debug)]
pub struct SpilledSegment {
    pub(crate) from: Position,
    pub(crate) end: Position,
    pub(crate) positions: SortedPositions,
}

impl SpilledSegment {
    /// Reads the positions of one page. `read` must start within the segment. Blocks.
    pub(crate) fn list(&self, read: &SpanRead) -> io::Result<Segment> {
        let end = Position::after(read.through).min(self.end.clone());
        self.positions.read_from(&read.from, |positions| Segment::cut(read, positions, end))
    }
}

struct Kept {
    segment: Arc<SpilledSegment>,
    sweeps_left: u32,
}

/// The spilled results of one span.
#[derive(Default)]
pub(super) struct Spilled {
    results: Vec<Kept>,
}

impl Spilled {
    pub(super) fn is_empty(&self) -> bool {
        self.results.is_empty()
    }

    pub(super) fn insert(&mut self, segment: Arc<SpilledSegment>) {
        self.results.push(Kept { segment, sweeps_left: SPILLED_SWEEPS });
    }

    pub(super) fn remove(&mut self, segment: &Arc<SpilledSegment>) {
        self.results.retain(|kept| !Arc::ptr_eq(&kept.segment, segment));
    }

    /// Returns the result that reaches furthest from `from`, and renews it. One that ends at `from` expires soon, unless
    /// another reader renews it.
    pub(super) fn read(&mut self, from: &Position) -> Option<Arc<SpilledSegment>> {
        for finished in self.results.iter_mut().filter(|kept| kept.segment.end == *from) {
            finished.sweeps_left = finished.sweeps_left.min(LEASE_SWEEPS);
        }
        let covering = self.results.iter_mut().filter(|kept| kept.segment.from <= *from && *from < kept.segment.end);
        let kept = covering.max_by(|a, b| a.segment.end.cmp(&b.segment.end))?;
        kept.sweeps_left = SPILLED_SWEEPS;
        Some(Arc::clone(&kept.segment))
    }

    /// Drops the results that have expired, and others while the node's scratch files exceed their limit.
    pub(super) fn sweep(&mut self) {
        self.results.retain(|kept| kept.sweeps_left > 0 && !kept.segment.positions.is_space_exceeded());
        self.results.iter_mut().for_each(|kept| kept.sweeps_left -= 1);
    }
}
