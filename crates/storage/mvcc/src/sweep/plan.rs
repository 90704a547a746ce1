//! Decides what to compact after a sweep. A plan is finite and compacts each region at most once.
//!
//! Whatever the tables hold beyond the spans' sizes is garbage. The subtraction also finds garbage that a scan cannot
//! see, such as deleted ranges and rows that were swept before a restart.

use crate::bounds::PhysicalRange;
use crate::stats::TableTotals;

/// Less garbage than this in a column family is never worth a compaction.
pub(super) const MIN_GARBAGE_BYTES: u64 = 2 << 20;

/// Table bytes after which a plan starts a new region. Limits the time and temporary space of one compaction.
const REGION_BYTES: u64 = 128 << 20;

/// The most that the compaction of one region is expected to write, including the files that overlap it.
const REGION_OUTPUT_BYTES: u64 = 3 * REGION_BYTES;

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
    fn weigh(self, retained: u64) -> u64 {
        retained.min(self.garbage_bytes.saturating_mul(2))
    }

    /// Whether freeing `garbage` bytes justifies rewriting `retained` bytes.
    pub fn is_worth_compacting(self, garbage: u64, retained: u64) -> bool {
        garbage >= MIN_GARBAGE_BYTES.max(self.weigh(retained) / 2)
    }
}

/// A part of the `data` column family.
pub(super) struct Region {
    pub range: PhysicalRange,
    /// Compressed size in the tables.
    pub file_bytes: u64,
    /// Uncompressed size of the versions to keep.
    pub retained: u64,
}

/// Groups adjacent spans, each given by its lower bound and its size. Bisects, because `measure` may read the disk.
pub(super) fn regions(mut spans: &[(Vec<u8>, u64)], measure: impl Fn(&PhysicalRange) -> u64) -> Vec<Region> {
    let mut regions = Vec::new();
    while let [(lower, _), later @ ..] = spans {
        let up_to = |next: Option<&(Vec<u8>, u64)>| PhysicalRange {
            lower: lower.clone(),
            upper: next.map(|(upper, _)| upper.clone()),
        };
        let (own, rest) = spans.split_at(1 + later.partition_point(|next| measure(&up_to(Some(next))) < REGION_BYTES));
        let range = up_to(rest.first());
        let retained = own.iter().map(|(_, bytes)| bytes).sum();
        regions.push(Region { file_bytes: measure(&range), range, retained });
        spans = rest;
    }
    regions
}

/// The regions that remain to be compacted.
#[derive(Default)]
pub(super) struct Plan {
    /// The last region retains the least for its size.
    regions: Vec<Region>,
    /// Uncompressed bytes that remain to be freed.
    excess: u64,
}

impl Plan {
    /// Plans to free `garbage` bytes, down to an eighth of what `regions` retain, if that is worth the work and fits.
    pub fn new(mut regions: Vec<Region>, garbage: u64, limits: SpaceLimits) -> Self {
        let retained: u64 = regions.iter().map(|region| region.retained).sum();
        let file_bytes: u64 = regions.iter().map(|region| region.file_bytes).sum();
        let output = (file_bytes as f64 * retained as f64 / (retained + garbage).max(1) as f64) as u64;
        if !limits.is_worth_compacting(garbage, retained) || output.min(REGION_OUTPUT_BYTES) > limits.free_bytes {
            return Self::default();
        }
        let density = |region: &Region| region.retained as f64 / region.file_bytes.max(1) as f64;
        regions.sort_by(|a, b| density(b).total_cmp(&density(a)));
        Self { regions, excess: garbage - limits.weigh(retained) / 8 }
    }

    pub fn is_done(&self) -> bool {
        self.excess == 0 || self.regions.is_empty()
    }

    /// Whether a plan that is done has freed much less than it expected.
    pub fn fell_short(&self) -> bool {
        self.excess >= MIN_GARBAGE_BYTES / 2
    }

    /// Takes the next range to compact.
    pub fn pop(&mut self) -> Option<PhysicalRange> {
        self.regions.pop().filter(|_| self.excess > 0).map(|region| region.range)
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

    /// Returns the positions of the regions that are compacted. Each has 100 MiB, and retains the given MiB.
    fn compacted(retained: [u64; 3], frees_space: bool) -> Vec<u8> {
        compacted_within(retained, frees_space, SpaceLimits::default())
    }

    fn compacted_within(retained: [u64; 3], frees_space: bool, limits: SpaceLimits) -> Vec<u8> {
        let garbage = |n: u8| (100 - retained[usize::from(n)]) << 20;
        let region = |n| Region {
            range: PhysicalRange { lower: vec![n], upper: None },
            file_bytes: 100 << 20,
            retained: retained[usize::from(n)] << 20,
        };
        let mut plan = Plan::new((0..3).map(region).collect(), (0..3).map(garbage).sum(), limits);
        let mut order = Vec::new();
        while let Some(range) = plan.pop() {
            order.push(range.lower[0]);
            plan.freed(if frees_space { garbage(range.lower[0]) } else { 0 });
        }
        order
    }

    #[test]
    fn the_emptiest_regions_are_compacted_until_little_garbage_remains() {
        assert_eq!(compacted([90, 80, 70], true), [0_u8; 0]);
        assert_eq!(compacted([100, 0, 90], true), [1]);
        assert_eq!(compacted([40, 100, 10], true), [2, 0]);
        assert_eq!(compacted([40, 100, 10], false), [2, 0, 1], "the plan ends even if nothing is freed");
    }

    #[test]
    fn most_spans_of_a_large_store_are_not_measured() {
        let spans: Vec<_> = (0..128_u32 << 10).map(|mib| (mib.to_be_bytes().to_vec(), 1 << 20)).collect();
        let calls = std::cell::Cell::new(0);
        let mib = |key: &[u8]| u32::from_be_bytes(key.try_into().unwrap());
        let found = regions(&spans, |range| {
            calls.update(|calls| calls + 1);
            u64::from(range.upper.as_deref().map_or(128 << 10, mib) - mib(&range.lower)) << 20
        });
        assert!(found.iter().all(|one| (one.file_bytes, one.retained) == (REGION_BYTES, REGION_BYTES)));
        assert!(found.len() == 1_024 && calls.get() < spans.len() / 6, "{calls:?}");
    }

    #[test]
    fn a_full_disk_compacts_little_garbage_but_only_if_the_new_files_fit() {
        let limits = |free_megabytes: u64| SpaceLimits { garbage_bytes: 8 << 20, free_bytes: free_megabytes << 20 };
        assert_eq!(compacted_within([100, 90, 99], true, limits(300)), [1]);
        assert_eq!(compacted_within([100, 90, 99], true, limits(200)), [0_u8; 0]);
        assert_eq!(compacted_within([100, 95, 99], true, limits(300)), [0_u8; 0]);
    }
}
