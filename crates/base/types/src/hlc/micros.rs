//! Derives unique microsecond values from timestamps. A millisecond's 65,536 timestamps are spread evenly over its
//! 1,000 microseconds. Each microsecond belongs to the first timestamp that falls in it, so disjoint ranges of
//! timestamps never share one.

use std::ops::Range;

use crate::Timestamp;

const TIMESTAMPS_PER_MS: u128 = 1 << 16;

impl Timestamp {
    /// This many consecutive timestamps own at least one microsecond.
    pub const PER_MICROSECOND: u32 = TIMESTAMPS_PER_MS.div_ceil(1_000) as u32;

    /// The Unix microseconds that belong to `count` consecutive timestamps, of which this is the first.
    pub fn microseconds(self, count: u32) -> Range<u64> {
        let next = |raw: u128| (raw * 1_000).div_ceil(TIMESTAMPS_PER_MS) as u64;
        let first = u128::from(self.raw());
        next(first)..next(first + u128::from(count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PhysicalMs;

    #[test]
    fn adjacent_timestamps_own_adjacent_microseconds() {
        let start = Timestamp::new(PhysicalMs::new(1_800_000_000_000).unwrap(), 0);
        assert_eq!(start.microseconds(1 << 16), 1_800_000_000_000_000..1_800_000_000_001_000);
        for offset in 0..70_000 {
            let first = start.checked_add(offset.into()).unwrap();
            let owned = first.microseconds(3 * Timestamp::PER_MICROSECOND);
            assert!(owned.start == start.microseconds(offset).end && owned.count() >= 3, "{offset}");
        }
    }
}
