//! The keys of a store's last versions, in the order of their writes.
//!
//! Every stored version is listed, or lies in a *zone*, or is at or below the floor. A zone is a key range with a
//! highest timestamp. It stands for a table file or for evicted keys, and the oldest zones go into the floor.

use std::collections::VecDeque;
use std::sync::Arc;

use drover_guards::{self as guards, Guard};
use drover_types::Timestamp;

use super::Sequence;
use super::pool::Share;
use super::run::Life;
use crate::bounds::PhysicalRange;
use crate::scan::split;

/// The bytes of keys that are evicted together.
const BLOCK_BYTES: usize = 32 << 10;
/// How far the list reaches back from its last write. This outlasts several elections.
const MAX_AGE_MS: u64 = 60_000;
const MAX_ZONES: usize = 256;

/// The physical keys of consecutive writes.
#[derive(Clone, Default)]
pub(crate) struct Block {
    keys: Vec<u8>,
    /// Where each key ends in `keys`.
    writes: Vec<(usize, Sequence)>,
    /// For each write, the timestamp from which its version reads as absent.
    absent_from: Vec<Timestamp>,
    highest: Timestamp,
}

impl Block {
    fn push(&mut self, key: &[u8], sequence: Sequence, absent_from: Timestamp) {
        self.keys.extend_from_slice(key);
        self.absent_from.push(absent_from);
        self.writes.push((self.keys.len(), sequence));
        // Every reader then meets a malformed key, and reports it.
        self.highest = self.highest.max(split(key).map_or(Timestamp::MAX, |(_, commit_ts)| commit_ts));
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&[u8], Sequence)> {
        self.writes.iter().enumerate().map(|(at, &(end, sequence))| {
            (&self.keys[at.checked_sub(1).map_or(0, |previous| self.writes[previous].0)..end], sequence)
        })
    }

    /// The range from the lowest key to the highest, and the last write.
    fn extent(&self) -> Option<(PhysicalRange, Sequence)> {
        let lower = self.iter().min()?.0.to_vec();
        let upper = [self.iter().max()?.0, &[0]].concat();
        Some((PhysicalRange { lower, upper: Some(upper) }, self.writes.last()?.1))
    }

    fn bytes(&self) -> usize {
        self.keys.capacity() + self.writes.capacity() * size_of::<(usize, Sequence, Timestamp)>()
    }
}

pub(crate) struct RecentWrites {
    /// Oldest first. Readers search them outside the lock.
    full: VecDeque<Arc<Block>>,
    open: Block,
    zones: VecDeque<(PhysicalRange, Timestamp)>,
    floor: Timestamp,
    /// Bounds the versions that the store had when it was opened.
    pub inherited: Timestamp,
    /// Every later change of the store is a listed write, or garbage collection.
    listed_after: Sequence,
    memory: Share,
}

impl RecentWrites {
    pub(super) fn new(memory: Share) -> Self {
        let (full, open, zones, listed_after) = Default::default();
        Self { full, open, zones, floor: Timestamp::ZERO, inherited: Timestamp::MAX, listed_after, memory }
    }

    pub(super) fn push(&mut self, key: &[u8], sequence: Sequence, absent_from: Timestamp) {
        self.open.push(key, sequence, absent_from);
        if self.open.keys.len() >= BLOCK_BYTES {
            self.close_block();
            self.trim();
        }
    }

    fn close_block(&mut self) {
        // The clone has no spare capacity, and the open block keeps its own.
        let block = self.open.clone();
        self.open.keys.clear();
        self.open.writes.clear();
        self.open.absent_from.clear();
        self.open.highest = Timestamp::ZERO;
        if !block.writes.is_empty() {
            self.memory.add(block.bytes());
            self.full.push_back(Arc::new(block));
        }
    }

    pub(super) fn trim(&mut self) {
        let Some(last) = self.full.back() else { return };
        let oldest = last.highest.physical().saturating_sub_ms(MAX_AGE_MS);
        while let Some(block) =
            self.full.pop_front_if(|block| block.highest.physical() < oldest || self.memory.is_excessive())
        {
            self.memory.free(block.bytes());
            let (range, sequence) = block.extent().expect("a full block has keys");
            self.skip(range, block.highest, sequence);
        }
    }

    /// Accounts for versions that are not listed.
    pub(super) fn skip(&mut self, range: PhysicalRange, highest: Timestamp, sequence: Sequence) {
        self.listed_after = self.listed_after.max(sequence);
        if guards::on(Guard::UnlistedWritesWalked) {
            self.zones.push_back((range, highest));
        }
        let excess = self.zones.len().saturating_sub(MAX_ZONES);
        self.floor = self.zones.drain(..excess).map(|(_, highest)| highest).fold(self.floor, Ord::max);
    }

    /// Forgets the versions of a deleted range.
    pub(super) fn remove(&mut self, range: &PhysicalRange, sequence: Sequence) {
        self.listed_after = sequence;
        self.close_block();
        for block in std::mem::take(&mut self.full) {
            if block.iter().any(|(key, _)| range.contains(key)) {
                self.memory.free(block.bytes());
                let kept = block.iter().zip(&block.absent_from).filter(|((key, _), _)| !range.contains(key));
                kept.for_each(|((key, sequence), absent_from)| self.open.push(key, sequence, *absent_from));
                self.close_block();
            } else {
                self.full.push_back(block);
            }
        }
    }

    /// Whether the store differs from a snapshot only by listed writes.
    pub fn reaches(&self, snapshot: Sequence) -> bool {
        snapshot >= self.listed_after
    }

    /// The listed keys that a snapshot lacks.
    pub(super) fn since(&self, snapshot: Sequence) -> impl Iterator<Item = &[u8]> {
        let writes = self.full.iter().flat_map(|block| block.iter()).chain(self.open.iter());
        writes.rev().take_while(move |(_, sequence)| *sequence > snapshot).map(|(key, _)| key)
    }

    /// The versions in `range` that a scan of `snapshot` at `at` has not seen, in the order of their writes, each with
    /// its key's prefix. `None` if some are not listed, or lie in more than `max_blocks`.
    pub(super) fn missed(
        &self,
        range: &PhysicalRange,
        snapshot: Sequence,
        at: Timestamp,
        max_blocks: usize,
    ) -> Option<Vec<(&[u8], Life)>> {
        let is_later = |block: &&Block| block.highest > at || block.writes.last().is_some_and(|last| last.1 > snapshot);
        let blocks: Vec<_> = self.full.iter().map(|block| &**block).chain([&self.open]).filter(is_later).collect();
        if blocks.len() > max_blocks || !self.reaches(snapshot) || !self.unlisted(range.clone(), at).is_empty() {
            return None;
        }
        let mut missed = Vec::new();
        for ((key, sequence), absent_from) in blocks.iter().flat_map(|block| block.iter().zip(&block.absent_from)) {
            let (prefix, commit_ts) = split(key).ok()?;
            if (commit_ts > at || sequence > snapshot) && range.contains(key) {
                missed.push((prefix, Life::new(commit_ts, Some(*absent_from), 0)));
            }
        }
        Some(missed)
    }

    /// The blocks with a version above `after`.
    pub fn blocks(&self, after: Timestamp) -> Vec<Arc<Block>> {
        let open = (self.open.highest > after).then(|| Arc::new(self.open.clone()));
        self.full.iter().filter(|block| block.highest > after).cloned().chain(open).collect()
    }

    /// The parts of `range` that may have unlisted versions above `after`, disjoint and in order.
    pub fn unlisted(&self, range: PhysicalRange, after: Timestamp) -> Vec<PhysicalRange> {
        if after < self.floor.max(self.inherited) {
            return vec![range];
        }
        let zones = self.zones.iter().filter(|(_, highest)| *highest > after);
        let mut parts: Vec<_> = zones.filter_map(|(zone, _)| zone.intersection(&range)).collect();
        parts.sort_by(|a, b| a.lower.cmp(&b.lower));
        parts.dedup_by(|next, kept| {
            let overlaps = kept.ends_after(&next.lower);
            if overlaps {
                kept.upper = kept.upper.take().zip(next.upper.take()).map(|(a, b)| a.max(b));
            }
            overlaps
        });
        parts
    }
}
