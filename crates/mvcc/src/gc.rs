//! Garbage collection of versions, as a filter on what compactions write.
//!
//! # Invariants
//!
//! - A rule acts only when a flush that began after [`GcState::publish`] has ended: a crash can then no longer forget the
//!   safe point, and replay never judges against a lower one (a replayed entry would miss what was collected).
//! - A pin acts at once.
//! - A compaction may see only some of a key's versions. What it sees as newest at or below the safe point stays, be it a tombstone:
//!   an older value would come back to life that lies elsewhere. See `sweep` for those. If it has expired by then, a tombstone takes its
//!   place: that says the same in fewer bytes.
//! - RocksDB asks the filter without regard to its own snapshots. Readers compare their timestamp with the safe point
//!   again after they have read.

use std::ffi::CStr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use drover_guards::{self as guards, Guard};
use drover_hlc::Timestamp;
use drover_keys::{Interval, ShardId, split_versioned_key};
use rocksdb::CompactionDecision;
use rocksdb::compaction_filter::CompactionFilter;
use rocksdb::compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory};

use crate::bounds::PhysicalRange;
use crate::retention::{Rank, Ranker, SafePoints};
use crate::value::{ABSENT, is_absent_at};

/// What may be collected in one interval of one shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GcRule {
    /// Physical keyspace.
    pub shard: ShardId,
    /// Interval of route keys.
    pub interval: Interval,
    /// No read below it is permitted any more. As applied, that is: part of a committed batch.
    pub safe_point: Timestamp,
    /// Nothing at all may be collected.
    pub pinned: bool,
}

/// The whole set of rules. Rows outside every rule are never collected. Intervals of one shard are disjoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GcRules(pub Vec<GcRule>);

impl GcRules {
    fn safe_points(&self) -> SafePoints {
        SafePoints::new(self.0.iter().filter(|r| !r.pinned).map(|r| (r.shard, &r.interval, r.safe_point)))
    }
}

/// The rules of one store.
#[derive(Debug, Default)]
pub(crate) struct GcState {
    /// As last published.
    latest: ArcSwap<SafePoints>,
    /// As of the last flush.
    active: ArcSwap<SafePoints>,
}

impl GcState {
    /// Takes new rules. `durable`: whether what they follow from is on disk already.
    pub fn publish(&self, rules: &GcRules, durable: bool) {
        let points = Arc::new(rules.safe_points());
        if durable {
            self.active.store(points.clone());
        }
        self.latest.store(points);
    }

    /// What a flush that begins now will make durable; pass it to [`GcState::activate`] when it has ended.
    pub fn latest(&self) -> Arc<SafePoints> {
        self.latest.load_full()
    }

    /// The rules that act now.
    pub fn acting(&self) -> Acting {
        Acting { active: self.active.load_full(), latest: self.latest.load_full() }
    }

    /// Whether the rules that were published last do not act yet.
    pub fn awaits_flush(&self) -> bool {
        !Arc::ptr_eq(&self.active.load(), &self.latest.load())
    }

    /// Lets rules act.
    pub fn activate(&self, points: Arc<SafePoints>) {
        self.active.store(points);
    }
}

/// Up to where versions may be removed that a compaction, or a sweep, sees from now on.
pub(crate) struct Acting {
    active: Arc<SafePoints>,
    latest: Arc<SafePoints>,
}

impl Acting {
    /// The safe point of the rows whose keys start with `prefix`.
    pub fn of(&self, prefix: &[u8]) -> Option<Timestamp> {
        // Lower of the two: a pin, or an interval that went away, shows in the newer rules first.
        match guards::on(Guard::PinsAtOnce) {
            true => Some(self.active.of(prefix)?.min(self.latest.of(prefix)?)),
            false => self.active.of(prefix),
        }
    }

    /// None is above it.
    pub fn highest(&self) -> Option<Timestamp> {
        self.active.highest()
    }

    /// What they are of. While that stays the same, rows without a safe point stay without one.
    pub fn ranges(&self) -> Vec<PhysicalRange> {
        self.active.ranges().chain(self.latest.ranges()).cloned().collect()
    }
}

/// Makes one filter per compaction.
pub(crate) struct GcFilterFactory {
    state: Arc<GcState>,
}

impl GcFilterFactory {
    pub fn new(state: Arc<GcState>) -> Self {
        Self { state }
    }
}

const FILTER_NAME: &CStr = c"drover.gc";

impl CompactionFilterFactory for GcFilterFactory {
    type Filter = GcFilter;

    fn create(&mut self, _context: CompactionFilterContext) -> GcFilter {
        GcFilter { rules: self.state.acting(), ranker: Ranker::default() }
    }

    fn name(&self) -> &CStr {
        FILTER_NAME
    }
}

/// Judges the rows of one compaction, in key order.
pub(crate) struct GcFilter {
    rules: Acting,
    ranker: Ranker,
}

impl GcFilter {
    fn judge(&mut self, key: &[u8], value: &[u8]) -> CompactionDecision {
        // Rows that cannot be read are for readers to complain about.
        let Ok((prefix, raw)) = split_versioned_key(key) else { return CompactionDecision::Keep };
        match self.ranker.rank(prefix, Timestamp::from_raw(raw), |prefix| self.rules.of(prefix)) {
            Rank::Superseded => CompactionDecision::Remove,
            Rank::Base(safe_point) if value != ABSENT && is_absent_at(value, safe_point) => {
                CompactionDecision::Change(ABSENT)
            }
            Rank::Base(_) | Rank::Live => CompactionDecision::Keep,
        }
    }
}

impl CompactionFilter for GcFilter {
    fn filter(&mut self, _level: u32, key: &[u8], value: &[u8]) -> CompactionDecision {
        self.judge(key, value)
    }

    fn name(&self) -> &CStr {
        FILTER_NAME
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use drover_keys::{DataKey, LogicalKey};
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
        GcFilterFactory::new(state.clone()).create(context)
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
        let left = |(key, stored): (&Vec<u8>, &Stored)| match filter.judge(key, &stored.encode()) {
            CompactionDecision::Keep => Some((key.clone(), stored.clone())),
            CompactionDecision::Remove => None,
            CompactionDecision::Change(to) => Some((key.clone(), Stored::decode(to).unwrap())),
        };
        rows.iter().filter_map(left).collect()
    }

    /// The version a read at `at` answers with; `None` for a tombstone, for what has expired and for nothing alike.
    fn read(rows: &Rows, key: u8, at: u64) -> Option<Vec<u8>> {
        let (found, stored) = rows.range(row(key, at)..=row(key, 0)).next()?;
        (!stored.is_absent_at(Timestamp::from_raw(at))).then(|| found.clone())
    }

    #[test]
    fn a_rule_acts_after_a_flush_that_began_after_it_and_a_pin_at_once() {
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
    fn what_may_hide_something_older_stays() {
        let state = Arc::new(GcState::default());
        state.publish(&rules(9, false), true);
        for gone in [Stored::Tombstone, put(Some(9))] {
            let rows = Rows::from([(row(1, 10), gone.clone()), (row(1, 5), gone), (row(1, 3), put(None))]);
            let left = compacted(filter(&state), &rows).into_keys().collect::<Vec<_>>();
            assert_eq!(left, [row(1, 10), row(1, 5)]);
        }
    }

    #[test]
    fn a_value_that_has_expired_gives_its_bytes_back() {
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
            filter(&state).judge(&key, &value);
        }
    }
}
