//! Decides what to compact after a sweep. A plan is finite and compacts each span at most once.

use super::census::{MIN_GARBAGE_BYTES, is_worth_compacting};
use crate::bounds::PhysicalRange;
use crate::stats::TableTotals;

/// Table bytes after which a sweep starts a new span. Limits the time and temporary space of one compaction.
pub(super) const SPAN_BYTES: u64 = 128 << 20;

/// The most that the compaction of one span is expected to write, including the files that overlap it.
const SPAN_OUTPUT_BYTES: u64 = 3 * SPAN_BYTES;

/// See [`crate::GroupStore::limit_space`].
#[derive(Clone, Copy)]
pub(super) struct SpaceLimits {
    pub garbage_bytes: u64,
    pub free_bytes: u64,
}

impl Default for SpaceLimits {
    fn default() -> Self {
        Self { garbage_bytes: u64::MAX, free_bytes: u64::MAX }
    }
}

impl SpaceLimits {
    /// How much the work of rewriting `retained` bytes counts against compacting.
    pub fn weigh(self, retained: u64) -> u64 {
        retained.min(self.garbage_bytes.saturating_mul(2))
    }
}

/// A part of the `data` column family.
pub(super) struct Span {
    pub range: PhysicalRange,
    /// Compressed size in the tables.
    pub file_bytes: u64,
    /// Uncompressed size of the versions to keep.
    pub retained: u64,
}

/// The spans that remain to be compacted.
#[derive(Default)]
pub(super) struct Plan {
    /// The last span retains the least for its size.
    spans: Vec<Span>,
    /// Uncompressed bytes that remain to be freed.
    excess: u64,
}

impl Plan {
    /// Plans to free `garbage` bytes, down to an eighth of what `spans` retain, if that is worth the work and fits.
    pub fn new(mut spans: Vec<Span>, garbage: u64, limits: SpaceLimits) -> Self {
        let retained: u64 = spans.iter().map(|span| span.retained).sum();
        let file_bytes: u64 = spans.iter().map(|span| span.file_bytes).sum();
        let output = (file_bytes as f64 * retained as f64 / (retained + garbage).max(1) as f64) as u64;
        let retained = limits.weigh(retained);
        if !is_worth_compacting(garbage, retained) || output.min(SPAN_OUTPUT_BYTES) > limits.free_bytes {
            return Self::default();
        }
        let density = |span: &Span| span.retained as f64 / span.file_bytes.max(1) as f64;
        spans.sort_by(|a, b| density(b).total_cmp(&density(a)));
        Self { spans, excess: garbage - retained / 8 }
    }

    pub fn is_done(&self) -> bool {
        self.excess == 0 || self.spans.is_empty()
    }

    /// Takes the next range to compact.
    pub fn pop(&mut self) -> Option<PhysicalRange> {
        self.spans.pop().filter(|_| self.excess > 0).map(|span| span.range)
    }

    /// Records that a compaction freed `bytes`, uncompressed.
    pub fn freed(&mut self, bytes: u64) {
        self.excess = self.excess.saturating_sub(bytes);
    }
}

/// Whether a column family without versions is worth compacting: it has a deletion for every other row. The size of a
/// deleted range is unknown, so it only counts `after_sweep`, which follows the deletion of a range that held data.
pub(super) fn has_many_deletions(tables: &TableTotals, after_sweep: bool) -> bool {
    tables.row_bytes >= MIN_GARBAGE_BYTES
        && (tables.deletions * 3 >= tables.entries || (after_sweep && tables.range_deletions > 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the positions of the spans that are compacted. Each has 100 MiB, and retains the given MiB.
    fn compacted(retained: [u64; 3], frees_space: bool) -> Vec<u8> {
        compacted_within(retained, frees_space, SpaceLimits::default())
    }

    fn compacted_within(retained: [u64; 3], frees_space: bool, limits: SpaceLimits) -> Vec<u8> {
        let garbage = |n: u8| (100 - retained[usize::from(n)]) << 20;
        let span = |n| Span {
            range: PhysicalRange { lower: vec![n], upper: None },
            file_bytes: 100 << 20,
            retained: retained[usize::from(n)] << 20,
        };
        let mut plan = Plan::new((0..3).map(span).collect(), (0..3).map(garbage).sum(), limits);
        let mut order = Vec::new();
        while let Some(range) = plan.pop() {
            order.push(range.lower[0]);
            plan.freed(if frees_space { garbage(range.lower[0]) } else { 0 });
        }
        order
    }

    #[test]
    fn the_emptiest_spans_are_compacted_until_little_garbage_remains() {
        assert_eq!(compacted([90, 80, 70], true), [0_u8; 0]);
        assert_eq!(compacted([100, 0, 90], true), [1]);
        assert_eq!(compacted([40, 100, 10], true), [2, 0]);
        assert_eq!(compacted([40, 100, 10], false), [2, 0, 1], "the plan ends even if nothing is freed");
    }

    #[test]
    fn a_full_disk_compacts_little_garbage_but_only_if_the_new_files_fit() {
        let limits = |free_megabytes: u64| SpaceLimits { garbage_bytes: 8 << 20, free_bytes: free_megabytes << 20 };
        assert_eq!(compacted_within([100, 90, 99], true, limits(300)), [1]);
        assert_eq!(compacted_within([100, 90, 99], true, limits(200)), [0_u8; 0]);
        assert_eq!(compacted_within([100, 95, 99], true, limits(300)), [0_u8; 0]);
    }
}
