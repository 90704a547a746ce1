//! Decides which versions of a key to retain. Garbage collection, the digest and export share this pure logic.
//!
//! All versions above the safe point are retained. Of the rest, only the newest matters, and only if a read at the safe
//! point sees a value in it. To every permitted read, a tombstone in that position, a value that has expired by the
//! safe point and no version at all are equivalent.

use drover_types::{Interval, ShardId, Timestamp};

use crate::bounds::PhysicalRange;
use crate::kept::KeptHistory;

/// A version's rank among the versions of its key, which are scanned newest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rank {
    /// Above the safe point, or outside all intervals with a safe point.
    Live,
    /// The newest scanned version at or below the safe point. Holds that safe point.
    Base(Timestamp),
    /// Older than another version at or below the safe point, so no permitted read can see it.
    Superseded,
}

/// Safe points by physical interval. Rows outside every interval have none.
#[derive(Debug, Default)]
pub(crate) struct SafePoints {
    /// Sorted by lower bound, disjoint.
    spans: Vec<Span>,
}

#[derive(Debug)]
struct Span {
    range: PhysicalRange,
    safe_point: Timestamp,
    /// The rule's safe point, which is higher if the range keeps history.
    of_rule: Timestamp,
}

impl SafePoints {
    /// # Panics
    /// If two intervals of one shard overlap: ownership is disjoint by construction.
    pub fn new<'a>(rules: impl Iterator<Item = (ShardId, &'a Interval, Timestamp)>, kept: &KeptHistory) -> Self {
        let mut spans = Vec::new();
        for (shard, interval, of_rule) in rules {
            let span = |(piece, safe_point)| Span { range: PhysicalRange::new(shard, &piece), safe_point, of_rule };
            spans.extend(kept.pieces(interval, of_rule).into_iter().map(span));
        }
        spans.sort_by(|a, b| a.range.lower.cmp(&b.range.lower));
        for pair in spans.windows(2) {
            assert!(!pair[0].range.ends_after(&pair[1].range.lower), "intervals with safe points overlap: {pair:?}");
        }
        Self { spans }
    }

    /// Returns the ranges that have safe points.
    pub fn ranges(&self) -> impl Iterator<Item = &PhysicalRange> {
        self.spans.iter().map(|span| &span.range)
    }

    /// The safe point of the rows whose keys start with `prefix`.
    pub fn of(&self, prefix: &[u8]) -> Option<Timestamp> {
        self.span(prefix).map(|span| span.safe_point)
    }

    /// The range around those rows, if kept history lowers its safe point.
    pub fn kept_range(&self, prefix: &[u8]) -> Option<&PhysicalRange> {
        self.span(prefix).filter(|span| span.safe_point < span.of_rule).map(|span| &span.range)
    }

    fn span(&self, prefix: &[u8]) -> Option<&Span> {
        let after = self.spans.partition_point(|span| span.range.lower.as_slice() <= prefix);
        self.spans.get(after.checked_sub(1)?).filter(|span| span.range.ends_after(prefix))
    }
}

/// Ranks versions in physical key order. A scan may start and end anywhere: seeing only some of a key's versions can
/// only make it retain more.
#[derive(Debug, Default)]
pub(crate) struct Ranker {
    prefix: Vec<u8>,
    safe_point: Option<Timestamp>,
    base_seen: bool,
}

impl Ranker {
    /// The safe point of the most recently ranked key.
    pub fn safe_point(&self) -> Option<Timestamp> {
        self.safe_point
    }

    /// Ranks the next version. Calls `safe_point_of` once per key.
    pub fn rank(
        &mut self,
        prefix: &[u8],
        commit_ts: Timestamp,
        safe_point_of: impl FnOnce(&[u8]) -> Option<Timestamp>,
    ) -> Rank {
        if self.prefix != prefix || prefix.is_empty() {
            prefix.clone_into(&mut self.prefix);
            self.safe_point = safe_point_of(prefix);
            self.base_seen = false;
        }
        match self.safe_point {
            Some(safe_point) if commit_ts <= safe_point => {
                let rank = if self.base_seen { Rank::Superseded } else { Rank::Base(safe_point) };
                self.base_seen = true;
                rank
            }
            Some(_) | None => Rank::Live,
        }
    }
}

#[cfg(test)]
mod tests {
    use drover_types::End;

    use super::*;

    fn ts(raw: u64) -> Timestamp {
        Timestamp::from_raw(raw)
    }

    #[test]
    fn newest_version_at_the_safe_point_supersedes_older_ones() {
        let base = |raw| Rank::Base(ts(raw));
        let table: [(Option<u64>, [Rank; 4]); 6] = [
            (None, [Rank::Live; 4]),
            (Some(0), [Rank::Live; 4]),
            (Some(1), [Rank::Live, Rank::Live, Rank::Live, base(1)]),
            (Some(5), [Rank::Live, Rank::Live, base(5), Rank::Superseded]),
            (Some(7), [Rank::Live, base(7), Rank::Superseded, Rank::Superseded]),
            (Some(99), [base(99), Rank::Superseded, Rank::Superseded, Rank::Superseded]),
        ];
        for (safe_point, expect) in table {
            let mut ranker = Ranker::default();
            let got = [9, 7, 5, 1].map(|at| ranker.rank(b"k", ts(at), |_| safe_point.map(ts)));
            assert_eq!(got, expect, "safe point {safe_point:?}");
        }
    }

    #[test]
    fn ranking_restarts_for_each_key() {
        let mut ranker = Ranker::default();
        let got = [&b"a"[..], b"a", b"b", b"b", b""].map(|key| ranker.rank(key, ts(1), |_| Some(ts(1))));
        let base = Rank::Base(ts(1));
        assert_eq!(got, [base, Rank::Superseded, base, Rank::Superseded, base]);
    }

    #[test]
    fn safe_point_applies_only_to_its_shard_and_interval() {
        let interval = Interval::new("b", End::Key("d".into())).unwrap();
        let tail = Interval::new("d", End::Unbounded).unwrap();
        let rules = [(ShardId(2), &tail, ts(9)), (ShardId(2), &interval, ts(5))];
        let points = SafePoints::new(rules.into_iter(), &KeptHistory::default());
        let of = |shard, key: &str| {
            points.of(&drover_types::key_prefix(ShardId(shard), &drover_types::LogicalKey::plain(key.to_owned())))
        };
        let table =
            [(2, "a", None), (2, "b", Some(5)), (2, "cz", Some(5)), (2, "d", Some(9)), (1, "c", None), (3, "c", None)];
        for (shard, key, expect) in table {
            assert_eq!(of(shard, key), expect.map(ts), "shard {shard} key {key}");
        }
    }
}
