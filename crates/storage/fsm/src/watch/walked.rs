//! Caches the results of store scans (*walks*) in memory until a lagging watch reads them.
//!
//! A watch advances only when all its parts can be read at once, so evicting one part's result to fit another's could
//! livelock. Under memory pressure, results are therefore truncated instead, down to one position each. A result is
//! evicted only if it was read to its end, or went unread for a whole lease.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use drover_types::watch::Position;

use super::span_table::SpanId;
use super::spans::{LEASE_SWEEPS, Segment};

/// A span, and the number of the walk.
type Id = (SpanId, u64);

fn ids(span: SpanId) -> RangeInclusive<Id> {
    (span, 0)..=(span, u64::MAX)
}

struct Kept {
    segment: Segment,
    /// The number of sweeps since it was last read.
    age: u32,
    /// Whether a reader has reached its end.
    is_finished: bool,
}

impl Kept {
    /// The result with the highest rank is the next to give up memory.
    fn rank(&self) -> usize {
        if self.is_finished { usize::MAX } else { self.segment.positions.len() }
    }
}

#[derive(Default)]
pub(super) struct Walked {
    results: BTreeMap<Id, Kept>,
    by_rank: BTreeSet<(usize, Id)>,
    walks: u64,
    bytes: usize,
}

impl Walked {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn insert(&mut self, span: SpanId, segment: Segment) {
        self.walks += 1;
        self.put((span, self.walks), Kept { segment, age: 0, is_finished: false });
    }

    /// Returns the result that lists the span's positions from `from` on, and notes how far the reader has come.
    pub(super) fn read(&mut self, span: SpanId, from: &Position) -> Option<&Segment> {
        let mut found = None;
        for (id, kept) in self.results.range_mut(ids(span)) {
            if kept.segment.end == *from && !kept.is_finished {
                self.by_rank.remove(&(kept.rank(), *id));
                kept.is_finished = true;
                self.by_rank.insert((kept.rank(), *id));
            } else if (&kept.segment.from..&kept.segment.end).contains(&from) {
                kept.age = 0;
                found = Some(*id);
            }
        }
        Some(&self.results[&found?].segment)
    }

    /// Frees memory until at most `limit_bytes` is used, or no result has more than one position.
    pub(super) fn shrink_to(&mut self, limit_bytes: usize) {
        while self.bytes > limit_bytes
            && let Some(&(rank @ 2.., id)) = self.by_rank.last()
        {
            let excess = self.bytes - limit_bytes;
            let mut kept = self.take(id);
            if !kept.is_finished {
                let surplus = (excess * rank).div_ceil(kept.segment.bytes());
                kept.segment.truncate(rank - surplus.min(rank / 2));
                self.put(id, kept);
            }
        }
    }

    pub(super) fn remove(&mut self, span: SpanId) {
        while let Some((&id, _)) = self.results.range(ids(span)).next() {
            self.take(id);
        }
    }

    pub(super) fn sweep(&mut self) {
        self.results.values_mut().for_each(|kept| kept.age += 1);
        let unread: Vec<_> =
            self.results.iter().filter(|(_, kept)| kept.age > LEASE_SWEEPS).map(|(id, _)| *id).collect();
        for id in unread {
            self.take(id);
        }
    }

    fn put(&mut self, id: Id, kept: Kept) {
        self.bytes += kept.segment.bytes();
        self.by_rank.insert((kept.rank(), id));
        self.results.insert(id, kept);
    }

    fn take(&mut self, id: Id) -> Kept {
        let kept = self.results.remove(&id).expect("the id names a result");
        self.by_rank.remove(&(kept.rank(), id));
        self.bytes -= kept.segment.bytes();
        kept
    }
}
