//! The replicated control state of a group.

use drover_catalog::Catalog;
use drover_types::{CatalogVersion, End, Interval, PhysicalMs, RouteId, ShardId, Timestamp};

use crate::moving::{Fence, Moves};

/// An interval that the group has owned continuously since `acquired_version`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct OwnedInterval {
    /// The interval of route keys.
    pub interval: Interval,
    /// The route id, for display only.
    pub route: RouteId,
    /// Physical keyspace of the rows.
    pub shard: ShardId,
    /// Catalog version at which this uninterrupted ownership began, or a later one that a join or a keyspace requires.
    pub acquired_version: CatalogVersion,
    /// Commits at or below this timestamp are refused.
    pub floor_ts: Timestamp,
    /// Snapshots below this timestamp are refused.
    pub history_start: Timestamp,
    /// Snapshots below this timestamp are refused, and garbage collection runs up to it.
    pub safe_point: Timestamp,
    /// Transactions that started at or below this timestamp are refused. Their records may have been removed.
    pub txn_horizon: Timestamp,
}

impl OwnedInterval {
    /// Whether `right` is adjacent, and equal except for its bounds and safe point, like the pieces that a move cuts.
    pub fn continues_in(&self, right: &OwnedInterval) -> bool {
        OwnedInterval { interval: self.interval.clone(), safe_point: self.safe_point, ..right.clone() } == *self
            && self.interval.end().as_key() == Some(right.interval.start())
    }
}

/// The upper bound on the timestamps that the oracle may issue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct OracleCeiling {
    /// The highest physical time that the oracle may issue.
    pub physical: PhysicalMs,
    /// The term of the entry that set the ceiling.
    pub term: u64,
}

impl OracleCeiling {
    /// Whether the cluster version lets a term lower its own ceiling.
    pub fn can_fall(catalog: &Catalog) -> bool {
        catalog.at_least(drover_catalog::legacy::SERVED)
    }
}

/// The replicated control state of a group, excluding per-key state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct GroupState {
    /// Whether the group has applied its one initial grant.
    pub bootstrapped: bool,
    /// The owned intervals, disjoint and ascending.
    pub owned: Vec<OwnedInterval>,
    /// Highest commit timestamp of an applied operation whose effect depended on what it read.
    pub read_floor: Timestamp,
    /// An upper bound on the commit timestamp of every version in the group.
    pub max_commit_ts: Timestamp,
    /// Idempotency records with `not_after` at or below this timestamp may have been removed.
    pub record_horizon: Timestamp,
    /// The oracle's ceiling. Only the default group uses it.
    pub oracle_ceiling: OracleCeiling,
    /// The number of locks held in the group.
    pub locks: u64,
    /// Incoming and outgoing range moves.
    pub moves: Moves,
}

/// A violated [`GroupState`] invariant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidState {
    /// Two owned intervals overlap or are out of order.
    #[error("owned interval {second} overlaps or precedes {first}")]
    NotAscending { first: String, second: String },
    /// An owned interval has acquired version zero, which means "no version".
    #[error("owned interval {0} has no acquired version")]
    NoVersion(String),
    /// An outgoing range does not match an owned interval exactly.
    #[error("outgoing range {0} is not an owned interval")]
    MovesForeign(String),
    /// The group owns intervals but has not applied its initial grant.
    #[error("the group owns intervals but has not applied its initial grant")]
    NotBootstrapped,
}

impl GroupState {
    /// Checks the state's invariants.
    ///
    /// # Errors
    /// The first invariant that does not hold.
    pub fn validate(&self) -> Result<(), InvalidState> {
        if !self.bootstrapped && !self.owned.is_empty() {
            return Err(InvalidState::NotBootstrapped);
        }
        if let Some(owned) = self.owned.iter().find(|o| o.acquired_version < CatalogVersion::FIRST) {
            return Err(InvalidState::NoVersion(owned.interval.to_string()));
        }
        let owned = |interval: &Interval| self.owned.iter().any(|owned| owned.interval == *interval);
        if let Some(source) = self.moves.sources.iter().find(|source| !owned(&source.interval)) {
            return Err(InvalidState::MovesForeign(source.interval.to_string()));
        }
        let ascends = |pair: &&[OwnedInterval]| {
            pair[0].interval.end().as_key().is_some_and(|end| end <= pair[1].interval.start())
        };
        match self.owned.windows(2).find(|pair| !ascends(pair)) {
            Some(pair) => Err(InvalidState::NotAscending {
                first: pair[0].interval.to_string(),
                second: pair[1].interval.to_string(),
            }),
            None => Ok(()),
        }
    }

    /// Returns the ascending, adjacent owned intervals that cover `footprint`, or `None` if any part of it is not
    /// owned.
    pub fn owner_of(&self, footprint: &Interval) -> Option<&[OwnedInterval]> {
        let first = self.owned.partition_point(|o| !o.interval.end().is_above(footprint.start()));
        let mut last = first;
        let mut covered_to = footprint.start();
        loop {
            let owned = self.owned.get(last)?;
            if owned.interval.start() > covered_to {
                return None;
            }
            match owned.interval.end() {
                end if end >= footprint.end() => return Some(&self.owned[first..=last]),
                end => covered_to = end.as_key().expect("an end below another one is a key"),
            }
            last += 1;
        }
    }

    /// Whether the states differ in anything that readers check: ownership, retained history, the presence of locks, or
    /// read fences. If so, a reader must not pair one state with the other's data.
    pub fn differs_for_readers(&self, other: &GroupState) -> bool {
        fn closed(state: &GroupState) -> impl Iterator<Item = &Interval> {
            state.moves.sources.iter().filter(|source| source.fence == Fence::Read).map(|source| &source.interval)
        }
        self.owned != other.owned || (self.locks == 0) != (other.locks == 0) || !closed(self).eq(closed(other))
    }

    /// Splits `interval` out of the owned interval that contains it, and returns its index in `owned`. Returns `None`
    /// if no single owned interval contains it.
    pub(crate) fn carve(&mut self, interval: &Interval) -> Option<usize> {
        let at = self.owned.iter().position(|owned| owned.interval.covers(interval))?;
        let whole = self.owned.remove(at);
        let piece = |start: &bytes::Bytes, end: &End| {
            let interval = Interval::new(start.clone(), end.clone()).ok()?;
            Some(OwnedInterval { interval, ..whole.clone() })
        };
        let before = piece(whole.interval.start(), &End::Key(interval.start().clone()));
        let after = interval.end().as_key().and_then(|end| piece(end, whole.interval.end()));
        let place = at + usize::from(before.is_some());
        let moving = OwnedInterval { interval: interval.clone(), ..whole.clone() };
        let pieces = before.into_iter().chain([moving]).chain(after);
        self.owned.splice(at..at, pieces);
        Some(place)
    }

    /// Whether two owned intervals are adjacent, unpinned, and equal except for their bounds and safe points.
    fn can_coalesce(&self, left: &OwnedInterval, right: &OwnedInterval) -> bool {
        left.continues_in(right) && !self.moves.is_pinned(&left.interval) && !self.moves.is_pinned(&right.interval)
    }

    /// Returns the safe point at which the intervals split by an abandoned move can coalesce, or `None` if there are no
    /// such intervals.
    pub fn coalesces_at(&self) -> Option<Timestamp> {
        let cut = self.owned.windows(2).filter(|pair| self.can_coalesce(&pair[0], &pair[1]));
        cut.flatten().map(|owned| owned.safe_point).max()
    }

    /// Merges adjacent unpinned intervals that differ only in their bounds. This undoes the split made by an abandoned
    /// move.
    pub(crate) fn coalesce(&mut self) {
        let mut at = 1;
        while at < self.owned.len() {
            let left = &self.owned[at - 1];
            let right = &self.owned[at];
            if left.safe_point == right.safe_point && self.can_coalesce(left, right) {
                let whole = left.interval.hull(&right.interval);
                self.owned[at - 1].interval = whole;
                self.owned.remove(at);
            } else {
                at += 1;
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use bytes::Bytes;
    use drover_types::{Attempt, End, ScanLimits, ScanRequest, TxnId, TxnRef, TxnUpdate};
    use proptest::prelude::*;

    use super::*;
    use crate::Lock;
    use crate::moving::tests_support::source;

    /// Returns `[start, end)`. In tests only, an empty `end` means unbounded.
    pub(crate) fn interval(start: &str, end: &str) -> Interval {
        let end = if end.is_empty() { End::Unbounded } else { End::Key(Bytes::copy_from_slice(end.as_bytes())) };
        Interval::new(Bytes::copy_from_slice(start.as_bytes()), end).unwrap()
    }

    pub(crate) fn ts(raw: u64) -> Timestamp {
        Timestamp::from_raw(raw)
    }

    pub(crate) fn ms(unix_ms: u64) -> PhysicalMs {
        PhysicalMs::new(unix_ms).unwrap()
    }

    /// A lock of a transaction that began at 5, with the primary "p".
    pub(crate) fn lock(id: u8, attempt: Attempt) -> Lock {
        let txn = TxnRef { id: TxnId([id; 16]), attempt };
        let update = TxnUpdate::Delete;
        Lock {
            txn,
            primary: "p".into(),
            start_ts: ts(5),
            expire_at: ts(6),
            fingerprint: 9,
            update,
            leaves_marker: false,
        }
    }

    /// A forward scan of all keys from "a", without limits.
    pub(crate) fn scan(read_ts: u64) -> ScanRequest {
        ScanRequest {
            interval: interval("a", ""),
            read_ts: ts(read_ts),
            reverse: false,
            keys_only: false,
            prefixes_only: false,
            count_only: false,
            limits: ScanLimits::default(),
        }
    }

    pub(crate) fn owned(start: &str, end: &str, version: u64) -> OwnedInterval {
        OwnedInterval {
            interval: interval(start, end),
            route: RouteId(1),
            shard: ShardId(1),
            acquired_version: CatalogVersion(version),
            floor_ts: Timestamp::ZERO,
            history_start: Timestamp::ZERO,
            safe_point: Timestamp::ZERO,
            txn_horizon: Timestamp::ZERO,
        }
    }

    pub(crate) fn state(owned: Vec<OwnedInterval>) -> GroupState {
        GroupState { bootstrapped: true, owned, ..GroupState::default() }
    }

    #[test]
    fn overlapping_unordered_unversioned_and_ungranted_intervals_are_invalid() {
        assert_eq!(state(vec![owned("a", "c", 1), owned("c", "", 1)]).validate(), Ok(()));
        for bad in [
            vec![owned("a", "d", 1), owned("c", "", 1)],
            vec![owned("c", "d", 1), owned("a", "b", 1)],
            vec![owned("a", "", 1), owned("c", "d", 1)],
        ] {
            std::assert_matches!(state(bad).validate(), Err(InvalidState::NotAscending { .. }));
        }
        std::assert_matches!(state(vec![owned("a", "b", 0)]).validate(), Err(InvalidState::NoVersion(_)));
        let ungranted = GroupState { bootstrapped: false, ..state(vec![owned("a", "b", 1)]) };
        assert_eq!(ungranted.validate(), Err(InvalidState::NotBootstrapped));
    }

    #[test]
    fn safe_points_and_the_first_lock_affect_readers_but_writes_do_not() {
        let before = state(vec![owned("a", "", 1)]);
        let written = GroupState { max_commit_ts: ts(9), read_floor: ts(8), ..before.clone() };
        assert!(!written.differs_for_readers(&before));
        let mut advanced = before.clone();
        advanced.owned[0].safe_point = ts(3);
        assert!(advanced.differs_for_readers(&before));
        let locked = GroupState { locks: 1, ..before.clone() };
        assert!(locked.differs_for_readers(&before));
        assert!(!GroupState { locks: 2, ..before.clone() }.differs_for_readers(&locked));
    }

    #[test]
    fn split_intervals_coalesce_at_their_highest_safe_point() {
        let at = |start, end, safe_point| OwnedInterval { safe_point: ts(safe_point), ..owned(start, end, 1) };
        let other = |start, end| OwnedInterval { shard: ShardId(2), ..at(start, end, 9) };
        let table = [
            ("one interval", vec![at("a", "", 5)], None),
            ("two pieces", vec![at("a", "c", 5), at("c", "", 7)], Some(7)),
            ("equal safe points", vec![at("a", "c", 5), at("c", "", 5)], Some(5)),
            ("a gap between them", vec![at("a", "b", 5), at("c", "", 7)], None),
            ("another shard", vec![at("a", "c", 5), other("c", "")], None),
            ("another shard after them", vec![at("a", "c", 5), at("c", "f", 3), other("f", "")], Some(5)),
        ];
        for (case, owned, expect) in table {
            let mut state = state(owned);
            assert_eq!(state.coalesces_at(), expect.map(ts), "{case}");
            for owned in &mut state.owned {
                owned.safe_point = owned.safe_point.max(expect.map(ts).unwrap_or_default());
            }
            state.coalesce();
            assert_eq!(state.coalesces_at(), None, "{case}");
        }
        // The middle piece is pinned by a move.
        let moves = Moves { sources: vec![source(1)], ..Moves::default() };
        let moving = GroupState { moves, ..state(vec![at("a", "c", 5), at("c", "f", 3), at("f", "", 5)]) };
        assert_eq!(moving.coalesces_at(), None);
    }

    proptest! {
        /// Keys are single bytes, so that ownership can be counted key by key.
        #[test]
        fn a_footprint_is_owned_exactly_if_each_of_its_keys_is(
            cuts in proptest::collection::btree_set(0u8..20, 2..8),
            mask: u8, from in 0u8..19, len in 1u8..20, open: bool,
        ) {
            let cuts: Vec<u8> = cuts.into_iter().collect();
            let pieces = cuts.windows(2).enumerate().filter(|(i, _)| mask >> i & 1 == 1).map(|(_, w)| OwnedInterval {
                interval: Interval::new(vec![w[0]], End::Key(vec![w[1]].into())).unwrap(),
                ..owned("", "", 1)
            });
            let state = state(pieces.collect());
            state.validate().unwrap();
            let end = if open { End::Unbounded } else { End::Key(vec![from + len].into()) };
            let footprint = Interval::new(vec![from], end).unwrap();
            let each_key = !open
                && (from..from + len).all(|key| state.owned.iter().any(|o| o.interval.contains(&[key])));
            let got = state.owner_of(&footprint);
            prop_assert_eq!(got.is_some(), each_key);
            if let Some(got) = got {
                prop_assert!(got.iter().all(|o| o.interval.overlaps(&footprint)));
            }
        }
    }
}
