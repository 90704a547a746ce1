//! Where a large collection's live elements are, so that scans avoid the tombstones of the others.
//!
//! An *extent* is a range of elements with a count of the live ones. Every element is in exactly one. After
//! [`MAX_DELETED`] deletions an extent shrinks to its first and last element, so tombstones cannot pile up at its ends.
//!
//! One extent would not suffice for a priority queue: each urgent job would stretch it over the tombstones of all
//! finished jobs. Once an extent has shrunk, an element outside all extents therefore starts a new one. The two closest
//! merge if an *order* has too many. A sorted set has two orders, by member and by score, and the other types have one.

use std::ops::Range;

use bytes::Bytes;

use super::Kind;
use super::span::{Span, successor};

pub(super) const MAX_DELETED: u64 = 128;
const MAX_PER_ORDER: usize = 4;
/// Bounds keep this much of an element, which limits the size of the metadata row.
pub(super) const BOUND_BYTES: usize = 128;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Extent {
    /// Inclusive bounds on the first [`BOUND_BYTES`] of the elements.
    pub low: Bytes,
    pub high: Bytes,
    /// Never zero.
    pub live: u64,
    /// Deletions since the extent last shrank.
    pub deleted: u64,
}

impl Extent {
    pub fn span(&self) -> Span {
        let is_whole = self.high.len() < BOUND_BYTES;
        let end = if is_whole { Some(successor(&self.high)) } else { Span::prefix(&self.high).end };
        Span { start: self.low.clone(), end }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Extents {
    /// Disjoint and ascending.
    pub all: Vec<Extent>,
    /// Whether many tombstones may lie outside the extents.
    pub has_gaps: bool,
}

impl Extents {
    /// One extent of `live` elements.
    pub fn between(first: &[u8], last: &[u8], live: u64) -> Self {
        let [low, high] = [first, last].map(|element| Bytes::copy_from_slice(bound(element)));
        Self { all: vec![Extent { low, high, live, deleted: 0 }], has_gaps: false }
    }

    pub fn len(&self) -> u64 {
        self.all.iter().map(|extent| extent.live).sum()
    }

    pub fn may_contain(&self, element: &[u8]) -> bool {
        self.find(element).is_ok()
    }

    /// Counts a new element.
    pub fn insert(&mut self, kind: Kind, element: &[u8]) {
        let index = match self.find(element) {
            Ok(index) => return self.all[index].live += 1,
            Err(index) => index,
        };
        let bound = Bytes::copy_from_slice(bound(element));
        self.all.insert(index, Extent { low: bound.clone(), high: bound, live: 1, deleted: 0 });
        // One extent suffices for the other types: lists and streams grow next to their live elements, and hashes are
        // never popped.
        let allowed = if self.has_gaps && matches!(kind, Kind::SortedSet | Kind::Set) { MAX_PER_ORDER } else { 1 };
        let order = self.order_of(kind, element);
        if order.len() > allowed {
            let closest = order.skip(1).min_by_key(|&upper| distance(&self.all[upper - 1].high, &self.all[upper].low));
            self.merge_down(closest.expect("the order has two extents"));
        }
    }

    /// Counts a deletion. Returns false if no extent has the element.
    pub fn delete(&mut self, element: &[u8]) -> bool {
        let Ok(index) = self.find(element) else { return false };
        let extent = &mut self.all[index];
        extent.live -= 1;
        extent.deleted += 1;
        if extent.live == 0 {
            self.all.remove(index);
        }
        true
    }

    /// The index of an extent that must shrink.
    pub fn stale(&self) -> Option<usize> {
        self.all.iter().position(|extent| extent.deleted >= MAX_DELETED)
    }

    pub fn shrink(&mut self, index: usize, first: &[u8], last: &[u8]) {
        let [low, high] = [first, last].map(|element| Bytes::copy_from_slice(bound(element)));
        self.all[index] = Extent { low, high, live: self.all[index].live, deleted: 0 };
        self.has_gaps = true;
    }

    fn find(&self, element: &[u8]) -> Result<usize, usize> {
        let element = bound(element);
        let index = self.all.partition_point(|extent| extent.high < element);
        if self.all.get(index).is_some_and(|extent| extent.low <= element) { Ok(index) } else { Err(index) }
    }

    /// The extents of the order that `element` belongs to.
    fn order_of(&self, kind: Kind, element: &[u8]) -> Range<usize> {
        let order = |element: &[u8]| element.first().copied().filter(|_| kind == Kind::SortedSet);
        let start = self.all.partition_point(|extent| order(&extent.low) < order(element));
        start..self.all.partition_point(|extent| order(&extent.low) <= order(element))
    }

    fn merge_down(&mut self, index: usize) {
        let upper = self.all.remove(index);
        let lower = &mut self.all[index - 1];
        lower.high = upper.high;
        lower.live += upper.live;
        lower.deleted += upper.deleted;
    }
}

fn bound(element: &[u8]) -> &[u8] {
    &element[..element.len().min(BOUND_BYTES)]
}

/// The difference of two bounds, which are read as fractions in base 256.
fn distance(low: &[u8], high: &[u8]) -> Vec<u8> {
    let digit = |bound: &[u8], index| i16::from(bound.get(index).copied().unwrap_or(0u8));
    let mut digits = vec![0; low.len().max(high.len())];
    let mut borrow = 0;
    for (index, result) in digits.iter_mut().enumerate().rev() {
        let difference = digit(high, index) - digit(low, index) - borrow;
        *result = difference as u8;
        borrow = i16::from(difference < 0);
    }
    digits
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// The score order of a sorted set, in a store that keeps every tombstone.
    #[derive(Default)]
    struct Queue {
        extents: Extents,
        is_live: BTreeMap<Bytes, bool>,
    }

    impl Queue {
        fn push(&mut self, priority: u8, sequence: u32) {
            let element = [&[1, priority][..], &sequence.to_be_bytes()].concat();
            self.extents.insert(Kind::SortedSet, &element);
            self.is_live.insert(element.into(), true);
        }

        /// The number of tombstones before the first or last element of an extent, and that element.
        fn seek(&self, index: usize, reverse: bool) -> (usize, Bytes) {
            let Span { start, end } = self.extents.all[index].span();
            let mut rows = self.is_live.range(start..end.unwrap());
            let rows = std::iter::from_fn(|| if reverse { rows.next_back() } else { rows.next() });
            rows.enumerate().find(|(_, (_, is_live))| **is_live).map(|(passed, row)| (passed, row.0.clone())).unwrap()
        }

        fn pop(&mut self, reverse: bool) {
            let (passed, element) = self.seek(if reverse { self.extents.all.len() - 1 } else { 0 }, reverse);
            assert!(passed < MAX_DELETED as usize, "{passed} tombstones in {:?}", self.extents);
            assert!(self.extents.delete(&element));
            self.is_live.insert(element, false);
            while let Some(index) = self.extents.stale() {
                self.extents.shrink(index, &self.seek(index, false).1, &self.seek(index, true).1);
            }
        }
    }

    #[test]
    fn a_pop_passes_few_tombstones_at_either_end() {
        let mut queue = Queue::default();
        (0..5_000).for_each(|sequence| queue.push(0, sequence));
        (0..5_000).for_each(|turn| queue.pop(turn % 3 == 0));
        assert_eq!(queue.extents.all, []);
    }

    #[test]
    fn urgent_jobs_do_not_make_pops_pass_the_finished_ones() {
        let mut queue = Queue::default();
        (0..500).for_each(|sequence| queue.push(9, sequence));
        for sequence in 500..10_000 {
            queue.push(if sequence % 7 < 2 { (sequence % 7) as u8 } else { 9 }, sequence);
            if sequence % 20 == 19 {
                (0..20).for_each(|_| queue.pop(false));
            }
        }
        assert_eq!(queue.extents.len(), 500);
    }
}
