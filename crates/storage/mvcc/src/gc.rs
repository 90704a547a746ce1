//! Garbage collection of old versions, implemented as a compaction filter.
//!
//! # Invariants
//!
//! - A rule takes effect only once a flush that started after [`GcState::publish`] has completed. A crash can then no
//!   longer lose the safe point, so replay never evaluates an entry against a lower one and misses collected versions.
//! - A pin takes effect immediately.
//! - A compaction may see only some of a key's versions. It keeps the newest one it sees at or below the safe point,
//!   even a tombstone, because dropping it could resurrect an older value in another file. `sweep` removes such
//!   tombstones. If that version has expired by the safe point, the filter replaces it with a tombstone, which is
//!   equivalent and smaller.
//! - RocksDB ignores its own snapshots when it runs the filter. Readers must therefore check their timestamp against
//!   the safe point again after reading.

use std::ffi::CStr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use drover_guards::{self as guards, Guard};
use drover_types::{Interval, ShardId, Timestamp, split_versioned_key};
use rocksdb::CompactionDecision;
use rocksdb::compaction_filter::CompactionFilter;
use rocksdb::compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory};

use crate::bounds::PhysicalRange;
use crate::kept::KeptHistory;
use crate::pace::{CompactionPace, STEP_BYTES};
use crate::retention::{Rank, Ranker, SafePoints};
use crate::value::{ABSENT, is_absent_at};

/// The garbage collection rule for one interval of one shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GcRule {
    /// Physical keyspace.
    pub shard: ShardId,
    /// Interval of route keys.
    pub interval: Interval,
    /// Reads below this timestamp are no longer permitted. Must come from a committed batch.
    pub safe_point: Timestamp,
    /// Whether garbage collection is suspended for this interval.
    pub pinned: bool,
}

/// A store's complete set of rules. Rows outside every rule are never collected. Intervals within a shard must be
/// disjoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GcRules(pub Vec<GcRule>);

impl GcRules {
    fn safe_points(&self, kept: &KeptHistory) -> SafePoints {
        SafePoints::new(self.0.iter().filter(|r| !r.pinned).map(|r| (r.shard, &r.interval, r.safe_point)), kept)
    }
}

/// The published and active rules of one store.
#[derive(Debug, Default)]
pub(crate) struct GcState {
    /// The committed exceptions to the rules.
    pub kept: ArcSwap<KeptHistory>,
    /// The most recently published rules.
    latest: ArcSwap<SafePoints>,
    /// The rules as of the last flush.
    active: ArcSwap<SafePoints>,
    holds: Arc<()>,
}

/// See [`crate::GroupStore::hold_gc`].
#[derive(Debug)]
pub struct GcHold {
    _count: Arc<()>,
}

impl GcState {
    /// Publishes new rules. `durable` means that the state they derive from is already on disk.
    pub fn publish(&self, rules: &GcRules, durable: bool) {
        let points = Arc::new(rules.safe_points(&self.kept.load()));
        if durable {
            self.activate(points.clone());
        }
        self.latest.store(points);
    }

    /// Returns the rules that a flush starting now will make durable. Pass them to [`GcState::activate`] after the
    /// flush.
    pub fn latest(&self) -> Arc<SafePoints> {
        self.latest.load_full()
    }

    /// Returns the rules currently in effect.
    pub fn effective(&self) -> EffectiveRules {
        EffectiveRules { active: self.active.load_full(), latest: self.latest.load_full() }
    }

    /// Whether the most recently published rules are not yet in effect.
    pub fn awaits_flush(&self) -> bool {
        !Arc::ptr_eq(&self.active.load(), &self.latest.load())
    }

    /// Puts rules into effect, unless a hold exists.
    pub fn activate(&self, points: Arc<SafePoints>) {
        if Arc::strong_count(&self.holds) == 1 {
            self.active.store(points);
        }
    }

    pub fn hold(&self) -> GcHold {
        GcHold { _count: Arc::clone(&self.holds) }
    }
}

/// The safe points that a compaction or sweep starting now may use.
pub(crate) struct EffectiveRules {
    active: Arc<SafePoints>,
    latest: Arc<SafePoints>,
}

impl EffectiveRules {
    /// The safe point of the rows whose keys start with `prefix`.
    pub fn of(&self, prefix: &[u8]) -> Option<Timestamp> {
        // Take the lower of the two, because a pin or a removed interval appears in the latest rules first.
        match guards::on(Guard::PinsAtOnce) {
            true => Some(self.active.of(prefix)?.min(self.latest.of(prefix)?)),
            false => self.active.of(prefix),
        }
    }

    /// See [`SafePoints::kept_range`].
    pub fn kept_range(&self, prefix: &[u8]) -> Option<&PhysicalRange> {
        self.active.kept_range(prefix)
    }

    /// Returns the ranges that have safe points. While these stay the same, no other row gains a safe point.
    pub fn ranges(&self) -> Vec<PhysicalRange> {
        self.active.ranges().chain(self.latest.ranges()).cloned().collect()
    }
}

/// Creates one filter per compaction.
pub(crate) struct GcFilterFactory {
    pub state: Arc<GcState>,
    pub pace: Option<Arc<CompactionPace>>,
}

const FILTER_NAME: &CStr = c"drover.gc";

impl CompactionFilterFactory for GcFilterFactory {
    type Filter = GcFilter;

    fn create(&mut self, context: CompactionFilterContext) -> GcFilter {
        // A sweep has a rate of its own, and may be freeing a full disk.
        let pace = self.pace.clone().filter(|_| !context.is_manual_compaction);
        GcFilter { rules: self.state.effective(), ranker: Ranker::default(), pace, read_bytes: 0 }
    }

    fn name(&self) -> &CStr {
        FILTER_NAME
    }
}

/// Filters the rows of one compaction, in key order.
pub(crate) struct GcFilter {
    rules: EffectiveRules,
    ranker: Ranker,
    pace: Option<Arc<CompactionPace>>,
    /// Bytes read since the last pause.
    read_bytes: usize,
}

impl CompactionFilter for GcFilter {
    fn filter(&mut self, _level: u32, key: &[u8], value: &[u8]) -> CompactionDecision {
        self.read_bytes += key.len() + value.len();
        if let Some(pace) = self.pace.as_ref().filter(|_| self.read_bytes >= STEP_BYTES) {
            pace.pause(std::mem::take(&mut self.read_bytes));
        }
        // Keep undecodable rows, so that readers report them.
        let Ok((prefix, raw)) = split_versioned_key(key) else { return CompactionDecision::Keep };
        match self.ranker.rank(prefix, Timestamp::from_raw(raw), |prefix| self.rules.of(prefix)) {
            Rank::Superseded => CompactionDecision::Remove,
            Rank::Base(safe_point) if value != ABSENT && is_absent_at(value, safe_point) => {
                CompactionDecision::Change(ABSENT)
            }
            Rank::Base(_) | Rank::Live => CompactionDecision::Keep,
        }
    }

    fn name(&self) -> &CStr {
        FILTER_NAME
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use drover_types::{DataKey, LogicalKey};
    use proptest::prelude::*;

    use super::*;
    use crate::value::Stored;

    const SHARD: ShardId = ShardId(1);

    fn rules(safe_point: u64, pinned: bool) -> GcRules {
        let safe_point = Timestamp::from_raw(safe_point);
        GcRules(vec![GcRule { shard: SHARD, interval: Interval::all(), safe_point, pinned }])
    }

    fn filter(state: &Arc<GcState>) -> GcFilter {
        let context = CompactionFilterContext { is_full_compaction: true, is_manual_compaction: false };
        GcFilterFactory { state: state.clone(), pace: None }.create(context)
    }

    /// Versions of plain keys.
    type Rows = BTreeMap<Vec<u8>, Stored>;

    fn put(expire_at: Option<u64>) -> Stored {
        Stored::Put { value: "v".into(), expire_at: expire_at.map(Timestamp::from_raw) }
    }

    fn a_version() -> impl Strategy<Value = Stored> {
        prop_oneof![Just(Stored::Tombstone), proptest::option::of(0u64..14).prop_map(put)]
    }

    fn row(key: u8, commit_ts: u64) -> Vec<u8> {
        DataKey { shard: SHARD, key: LogicalKey::plain(vec![key]), commit_ts }.encode()
    }

    fn compacted(mut filter: GcFilter, rows: &Rows) -> Rows {
        let left = |(key, stored): (&Vec<u8>, &Stored)| match filter.filter(0, key, &stored.encode()) {
            CompactionDecision::Keep => Some((key.clone(), stored.clone())),
            CompactionDecision::Remove => None,
            CompactionDecision::Change(to) => Some((key.clone(), Stored::decode(to).unwrap())),
        };
        rows.iter().filter_map(left).collect()
    }

    /// Returns the key of the version that a read at `at` sees, or `None` if it is deleted, expired or missing.
    fn read(rows: &Rows, key: u8, at: u64) -> Option<Vec<u8>> {
        let (found, stored) = rows.range(row(key, at)..=row(key, 0)).next()?;
        (!stored.is_absent_at(Timestamp::from_raw(at))).then(|| found.clone())
    }

    #[test]
    fn rules_apply_after_the_next_flush_and_pins_apply_immediately() {
        let state = Arc::new(GcState::default());
        let rows = Rows::from([(row(1, 1), put(None)), (row(1, 2), put(None))]);
        let left = |state: &Arc<GcState>| compacted(filter(state), &rows).len();
        assert_eq!(left(&state), 2, "no rules");
        let flushing = state.latest();
        state.publish(&rules(9, false), false);
        state.activate(flushing);
        assert_eq!((left(&state), state.awaits_flush()), (2, true), "the flush began before the rule");
        state.activate(state.latest());
        assert_eq!((left(&state), state.awaits_flush()), (1, false));
        state.publish(&rules(9, true), false);
        assert_eq!(left(&state), 2, "pinned");
        state.publish(&rules(9, false), true);
        assert_eq!((left(&state), state.awaits_flush()), (1, false), "durable when published");
        state.publish(&GcRules::default(), false);
        assert_eq!(left(&state), 2, "the interval is gone");
    }

    #[test]
    fn compaction_keeps_tombstones_that_may_hide_older_versions() {
        let state = Arc::new(GcState::default());
        state.publish(&rules(9, false), true);
        for gone in [Stored::Tombstone, put(Some(9))] {
            let rows = Rows::from([(row(1, 10), gone.clone()), (row(1, 5), gone), (row(1, 3), put(None))]);
            let left = compacted(filter(&state), &rows).into_keys().collect::<Vec<_>>();
            assert_eq!(left, [row(1, 10), row(1, 5)]);
        }
    }

    #[test]
    fn compaction_replaces_expired_values_with_tombstones() {
        let state = Arc::new(GcState::default());
        state.publish(&rules(9, false), true);
        let rows = Rows::from([(row(1, 10), put(Some(11))), (row(2, 5), put(Some(9))), (row(3, 5), put(Some(10)))]);
        let mut expect = rows.clone();
        expect.insert(row(2, 5), Stored::Tombstone);
        assert_eq!(compacted(filter(&state), &rows), expect);
    }

    proptest! {
        #[test]
        fn reads_at_or_above_the_safe_point_survive_any_sequence_of_compactions(
            rows in proptest::collection::btree_map((0u8..3, 0u64..12), (a_version(), 0usize..3), 0..30),
            rounds in proptest::collection::vec((0usize..4, 0u64..12), 1..6),
        ) {
            let mut files: [Rows; 3] = Default::default();
            for ((key, commit_ts), (stored, file)) in &rows {
                files[*file].insert(row(*key, *commit_ts), stored.clone());
            }
            let merged = |files: &[Rows; 3]| -> Rows {
                files.iter().flatten().map(|(key, stored)| (key.clone(), stored.clone())).collect()
            };
            let all = merged(&files);
            let mut safe_point = 0;
            let state = Arc::new(GcState::default());
            for (choice, advance) in rounds {
                safe_point = safe_point.max(advance);
                state.publish(&rules(safe_point, false), true);
                match files.get(choice) {
                    Some(file) => files[choice] = compacted(filter(&state), file),
                    None => files = [compacted(filter(&state), &merged(&files)), Rows::new(), Rows::new()],
                }
            }
            let left = merged(&files);
            for key in 0..3 {
                for at in safe_point..13 {
                    prop_assert_eq!(read(&left, key, at), read(&all, key, at), "key {} at {}", key, at);
                }
            }
        }

        #[test]
        fn arbitrary_rows_never_panic(key: Vec<u8>, value: Vec<u8>) {
            let state = Arc::new(GcState::default());
            state.publish(&rules(u64::MAX, false), true);
            filter(&state).filter(0, &key, &value);
        }
    }
}
