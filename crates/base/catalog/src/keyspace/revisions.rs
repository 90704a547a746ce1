//! The mapping between commit timestamps and a protocol's revisions.

use drover_types::Timestamp;

/// A revision is `base + (timestamp - origin) / step`. The keyspace's commit timestamps are multiples of `step`, so
/// no two commits share a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Revisions {
    /// The revision of `origin`.
    pub base: i64,
    /// An issued multiple of `step`.
    pub origin: Timestamp,
    /// The distance between the timestamps of consecutive revisions. Never zero.
    pub step: u64,
    /// Lower revisions are compacted.
    pub floor: i64,
}

impl Revisions {
    /// Creates a mapping from its fields.
    pub fn new(base: i64, origin: Timestamp, step: u64, floor: i64) -> Self {
        Self { base, origin, step, floor }
    }

    /// A mapping in which every revision up to `last` is compacted. Zero means that there was none.
    pub(crate) fn above(last: i64, origin: Timestamp, step: u64) -> Self {
        let base = last.saturating_add(1);
        Self { base, origin, step, floor: if last == 0 { 0 } else { base } }
    }

    /// The newest revision in the snapshot at `at`, and at least `base`. Saturates.
    pub fn revision(self, at: Timestamp) -> i64 {
        self.base.saturating_add_unsigned(at.raw().saturating_sub(self.origin.raw()) / self.step)
    }

    /// The commit timestamp of a revision, and at least `origin`. Saturates.
    pub fn timestamp(self, revision: i64) -> Timestamp {
        let steps = revision.max(self.base).abs_diff(self.base);
        Timestamp::from_raw(self.origin.raw().saturating_add(steps.saturating_mul(self.step)))
    }

    /// Whether the fields are in range.
    pub fn is_valid(self) -> bool {
        self.base > 0 && self.step > 0 && self.floor >= 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_round_down_start_at_the_base_and_saturate() {
        let revisions = Revisions::new(10, Timestamp::from_raw(1024), 512, 0);
        assert_eq!([0, 1024, 1535, 1536].map(|at| revisions.revision(Timestamp::from_raw(at))), [10, 10, 10, 11]);
        assert_eq!([i64::MIN, 10, 11, i64::MAX].map(|n| revisions.timestamp(n).raw()), [1024, 1024, 1536, u64::MAX]);
        assert_eq!(Revisions { step: 1, ..revisions }.revision(Timestamp::MAX), i64::MAX);
    }
}
