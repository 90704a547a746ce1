//! Counts the live bytes of chosen ranges: the key and the value of each newest version that is neither a tombstone nor
//! expired.
//!
//! A scan counts a range once, in short steps. Behind it, each batch looks up the versions that it replaces and adds the
//! difference. Both hold the store's lock on [`super::Derived`], so each key counts once. A table file adds only its
//! own interval to what the scan has yet to read.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use drover_types::{Interval, KeyFamily, ShardId, Timestamp, shard_prefix};

use super::VersionHead;
use crate::bounds::PhysicalRange;
use crate::engine::Family;
use crate::error::StoreError;
use crate::scan::{self, RowPrefix};
use crate::store::GroupStore;
use crate::view::{Caching, View};

/// What one step of a scan may read while apply waits. A key costs [`KEY_COST_BYTES`] besides its value.
const STEP_BYTES: usize = 1 << 20;
const KEY_COST_BYTES: usize = 1 << 10;

/// The counts of one store: disjoint, and in key order.
#[derive(Default)]
pub(crate) struct Usage(Vec<Count>);

struct Count {
    shard: ShardId,
    range: PhysicalRange,
    /// What the scan has yet to read: disjoint, and in key order.
    unscanned: Vec<PhysicalRange>,
    /// The bytes by their [`expiry_ms`].
    bytes: BTreeMap<u64, u64>,
}

impl Count {
    fn new(shard: ShardId, range: PhysicalRange) -> Self {
        Self { shard, unscanned: vec![range.clone()], range, bytes: BTreeMap::new() }
    }

    fn restart(&mut self) {
        *self = Self::new(self.shard, self.range.clone());
    }

    fn is_scanned(&self, key: &[u8]) -> bool {
        let next = self.unscanned.get(self.unscanned.partition_point(|part| !part.ends_after(key)));
        self.range.contains(key) && next.is_none_or(|part| !part.contains(key))
    }

    /// Makes the scan read `filled`, of which nothing is counted.
    fn scan_again(&mut self, filled: &PhysicalRange) {
        let Some(filled) = self.range.intersection(filled) else { return };
        for part in std::mem::take(&mut self.unscanned) {
            let (below, above) = part.around(&filled);
            self.unscanned.extend(below.into_iter().chain(above));
        }
        let at = self.unscanned.partition_point(|part| part.lower < filled.lower);
        self.unscanned.insert(at, filled);
    }

    fn add(&mut self, key_bytes: usize, (commit_ts, head): (Timestamp, VersionHead), sign: i64) {
        if !head.is_tombstone() {
            let bytes = self.bytes.entry(expiry_ms(commit_ts, &head)).or_default();
            // Only a sum that has expired can lack the version.
            *bytes = bytes.saturating_add_signed(sign * (key_bytes + head.value_bytes()) as i64);
        }
    }

    /// Counts a version instead of the newest one in `before`, unless that is newer.
    fn replace(&mut self, before: &View<'_>, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let (prefix, commit_ts) = scan::split(key)?;
        let row = RowPrefix::decode(prefix)?;
        let old = before.decoded_version(prefix, Timestamp::MAX, VersionHead::decode)?;
        if row.family == KeyFamily::PLAIN && old.is_none_or(|(old_ts, _)| old_ts <= commit_ts) {
            old.into_iter().for_each(|old| self.add(row.route_key.len(), old, -1));
            self.add(row.route_key.len(), (commit_ts, VersionHead::decode(key, value)?), 1);
        }
        Ok(())
    }

    /// Takes one step. Something must be left to read.
    fn scan(&mut self, view: &View<'_>) -> Result<(), StoreError> {
        let rest = self.unscanned.remove(0);
        let mut cost = 0;
        let mut visit = |key: Bytes, newest: Option<(Timestamp, VersionHead)>| {
            if cost >= STEP_BYTES {
                let lower = shard_prefix(self.shard, &key);
                self.unscanned.insert(0, PhysicalRange { lower, upper: rest.upper.clone() });
                return ControlFlow::Break(());
            }
            let newest = newest.expect("no version lies above the highest timestamp");
            cost += KEY_COST_BYTES + newest.1.value_bytes();
            self.add(key.len(), newest, 1);
            ControlFlow::Continue(())
        };
        let mut rows = view.rows(Family::Data, &rest, Caching::Bypass);
        scan::forward(&mut rows, &rest, Timestamp::MAX, VersionHead::decode, &mut visit).inspect_err(|_| self.restart())
    }
}

/// When a version stops counting. Rounding up by a second, or by under 1% of a longer TTL, bounds the number of sums.
fn expiry_ms(commit_ts: Timestamp, head: &VersionHead) -> u64 {
    head.absent_from().map_or(u64::MAX, |at| {
        let at_ms = at.physical().unix_ms();
        let ttl_ms = at_ms.saturating_sub(commit_ts.physical().unix_ms());
        at_ms.next_multiple_of((ttl_ms / 256).max(1_000).next_power_of_two())
    })
}

impl Usage {
    /// Records the versions of a batch that `before` does not contain yet.
    pub fn writing(&mut self, before: &View<'_>, versions: &BTreeMap<Vec<u8>, Vec<u8>>) {
        let mut previous = None;
        for (key, value) in versions {
            let at = self.0.partition_point(|count| !count.range.ends_after(key));
            let Some(count) = self.0.get_mut(at) else { return };
            let prefix = scan::split(key).ok().map(|(prefix, _)| prefix);
            let is_newest = std::mem::replace(&mut previous, prefix) != prefix;
            // Apply must not depend on a count. The scan meets the error again, and reports it.
            if is_newest && count.is_scanned(key) && count.replace(before, key, value).is_err() {
                count.restart();
            }
        }
    }

    /// Scans again the ranges that overlap one which has changed as a whole.
    pub fn restart(&mut self, changed: &PhysicalRange) {
        self.0.iter_mut().filter(|count| count.range.intersection(changed).is_some()).for_each(Count::restart);
    }

    /// Records that a range which had no live rows has received a table file.
    pub fn filled(&mut self, range: &PhysicalRange) {
        self.0.iter_mut().for_each(|count| count.scan_again(range));
    }

    fn position(&self, range: &PhysicalRange) -> Option<usize> {
        let at = self.0.binary_search_by(|count| count.range.lower.cmp(&range.lower)).ok();
        at.filter(|at| self.0[*at].range == *range)
    }
}

impl GroupStore {
    /// Counts the live bytes of these disjoint intervals from now on, and of no others. May block.
    pub fn set_counted<'a>(&self, intervals: impl IntoIterator<Item = (ShardId, &'a Interval)>) {
        let new = |(shard, interval)| Count::new(shard, PhysicalRange::new(shard, interval));
        let mut counts: Vec<Count> = intervals.into_iter().map(new).collect();
        counts.sort_by(|a, b| a.range.lower.cmp(&b.range.lower));
        let usage = &mut self.derived().usage;
        for count in &mut counts {
            if let Some(at) = usage.position(&count.range) {
                std::mem::swap(count, &mut usage.0[at]);
            }
        }
        usage.0 = counts;
    }

    /// Takes one short step of the scans that the counts start with. Returns false if none was left. Blocks commits.
    ///
    /// # Errors
    /// [`StoreError::Corruption`] or a disk error. That interval's scan then starts again.
    pub fn advance_counts(&self) -> Result<bool, StoreError> {
        let _no_table = self.counting.lock();
        let usage = &mut self.derived().usage;
        let Some(count) = usage.0.iter_mut().find(|count| !count.unscanned.is_empty()) else { return Ok(false) };
        count.scan(&View::latest(self.db())).map(|()| true)
    }

    /// The live bytes of a counted interval, and whether its scan is complete. Until then they are a lower bound.
    /// Forgets what has expired by `now`. May block.
    pub fn counted_bytes(&self, shard: ShardId, interval: &Interval, now: Timestamp) -> Option<(u64, bool)> {
        let usage = &mut self.derived().usage;
        let at = usage.position(&PhysicalRange::new(shard, interval))?;
        let count = &mut usage.0[at];
        count.bytes.retain(|expiry_ms, bytes| *bytes > 0 && *expiry_ms >= now.physical().unix_ms());
        Some((count.bytes.values().sum(), count.unscanned.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{LogicalKey, PhysicalMs};
    use proptest::prelude::*;

    use super::*;
    use crate::{StoreEnv, StoreEnvOptions, Stored};

    const SHARD: ShardId = ShardId(1);

    fn at(ms: u64) -> Timestamp {
        Timestamp::new(PhysicalMs::new(ms).unwrap(), 0)
    }

    fn scanned_bytes(store: &std::sync::Arc<GroupStore>, interval: &Interval, now: Timestamp) -> u64 {
        let mut bytes = 0;
        let mut visit = |key: Bytes, _, stored: Stored| {
            if let Stored::Put { value, .. } = &stored
                && !stored.is_absent_at(now)
            {
                bytes += key.len() + value.len();
            }
            ControlFlow::Continue(())
        };
        store.snapshot().scan(SHARD, interval, Timestamp::MAX, false, &mut visit).unwrap();
        bytes as u64
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        /// Timestamps are in any order, as in an adoption's copy. Two large values fill a step of the scan.
        #[test]
        fn a_count_equals_a_scan_whatever_is_written_meanwhile(
            batches in prop::collection::vec((0..6, prop::collection::vec((0..16_u8, 1..9_u64, 0..5), 1..8)), 24),
        ) {
            let root = tempfile::tempdir().unwrap();
            let store = StoreEnv::new(StoreEnvOptions::default()).unwrap().open(&root.path().join("s")).unwrap();
            let counted = Interval::new(vec![2], drover_types::End::Key(vec![14].into())).unwrap();
            for (round, (action, writes)) in (0..).zip(batches) {
                store.set_counted([(SHARD, &counted)]);
                let mut batch = store.batch();
                if action == 0 {
                    batch.delete_versions(SHARD, &Interval::prefix(vec![writes[0].0]));
                }
                for (key, ms, kind) in writes {
                    let value = vec![0; if kind > 2 { STEP_BYTES / 2 } else { 4096 }].into();
                    let expire_at = (kind == 1).then(|| at(1_024 * (round + ms)));
                    let stored = if kind == 0 { Stored::Tombstone } else { Stored::Put { value, expire_at } };
                    batch.put_version(SHARD, &LogicalKey::plain(vec![key]), at(round + ms), &stored).unwrap();
                }
                batch.commit().unwrap();
                while store.advance_counts().unwrap() && action == 1 {}
                let now = at(1_024 * round + 1);
                let (bytes, is_complete) = store.counted_bytes(SHARD, &counted, now).unwrap();
                let expected = scanned_bytes(&store, &counted, now);
                prop_assert!(bytes == expected || !is_complete && bytes < expected, "{} of {}", bytes, expected);
                prop_assert!(is_complete || action != 1);
            }
        }
    }
}
