//! Approximate size accounting for a group's log.

use std::collections::VecDeque;
use std::ops::Range;

/// Bytes between two marks.
const STEP: u64 = 1 << 20;

/// Maps log indexes to cumulative bytes, sampled every [`STEP`] bytes.
///
/// Covers the entries written since the node started, and those that `inherited` has measured. Truncated entries keep
/// counting until a purge passes them.
#[derive(Debug, Default)]
pub struct Sizes {
    written: u64,
    marks: VecDeque<Mark>,
}

/// The total bytes written up to and including an entry.
#[derive(Debug)]
struct Mark {
    index: u64,
    written: u64,
}

impl Sizes {
    /// Records an appended entry.
    pub fn push(&mut self, index: u64, bytes: usize) {
        self.written += bytes as u64;
        if self.written - self.marks.back().map_or(0, |mark| mark.written) >= STEP {
            self.marks.push_back(Mark { index, written: self.written });
        }
    }

    /// Records the entries that precede all known ones. Those outside `present` have been removed since.
    pub fn prepend(&mut self, mut earlier: Self, present: &Range<u64>) {
        let end = self.marks.front().map_or(u64::MAX, |first| first.index);
        earlier.marks.retain(|mark| present.contains(&mark.index) && mark.index < end);
        earlier.marks.extend(self.marks.drain(..).map(|mark| Mark { written: earlier.written + mark.written, ..mark }));
        *self = Self { written: earlier.written + self.written, marks: earlier.marks };
    }

    /// Records that the entries after `index` were removed, or all entries if it is `None`.
    pub fn truncate_after(&mut self, index: Option<u64>) {
        while self.marks.back().is_some_and(|mark| Some(mark.index) > index) {
            self.marks.pop_back();
        }
    }

    /// Records that the entries up to `index` were removed.
    pub fn purge(&mut self, index: u64) {
        // Keep the last mark, which is needed to measure the current step.
        while self.marks.len() > 1 && self.marks.front().is_some_and(|mark| mark.index <= index) {
            self.marks.pop_front();
        }
    }

    /// Returns the size of the retained entries, accurate to one step.
    pub fn held(&self) -> u64 {
        self.marks.front().map_or(0, |first| self.written - first.written)
    }

    /// Returns the index of the last sampled entry that is followed by at least `bytes`, or zero if there is none.
    pub fn followed_by(&self, bytes: u64) -> u64 {
        let count = self.marks.partition_point(|mark| self.written - mark.written >= bytes);
        count.checked_sub(1).map_or(0, |last| self.marks[last].index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HALF: usize = STEP as usize / 2;

    fn of(entries: std::ops::RangeInclusive<u64>) -> Sizes {
        let mut sizes = Sizes::default();
        entries.for_each(|index| sizes.push(index, HALF));
        sizes
    }

    #[test]
    fn followed_by_finds_the_entry_at_a_byte_distance_from_the_end() {
        let sizes = of(1..=10);
        let table = [(0, 10), (1, 8), (STEP, 8), (STEP + 1, 6), (4 * STEP, 2), (4 * STEP + 1, 0), (u64::MAX, 0)];
        for (bytes, index) in table {
            assert_eq!(sizes.followed_by(bytes), index, "{bytes}");
        }
        assert_eq!(Sizes::default().followed_by(0), 0);
    }

    #[test]
    fn sizes_reflect_purges_and_truncations() {
        let mut sizes = of(1..=10);
        assert_eq!(sizes.held(), 4 * STEP);
        sizes.purge(4);
        assert_eq!(sizes.held(), 2 * STEP);
        assert_eq!((sizes.followed_by(2 * STEP), sizes.followed_by(3 * STEP)), (6, 0));
        sizes.truncate_after(Some(7));
        assert_eq!(sizes.followed_by(0), 6);
        sizes.push(8, HALF);
        assert_eq!(sizes.followed_by(0), 8, "truncated bytes still count");
        sizes.purge(9);
        assert_eq!(sizes.followed_by(1), 0, "{sizes:?}");
        sizes.truncate_after(None);
        assert_eq!((sizes.followed_by(0), sizes.held()), (0, 0));
    }
}
