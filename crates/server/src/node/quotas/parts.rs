//! Adds up the replicas' counts. Does no I/O.
//!
//! A *part* is the keys that a keyspace has in one route. The sum takes one count for each part of one map, so no key
//! counts twice, whichever maps the replicas had.

use std::collections::{BTreeMap, HashMap};

use drover_catalog::RouteMap;
use drover_catalog::keyspace::{Keyspace, KeyspaceState, Quota};
use drover_types::{GroupId, Interval};
use drover_wire::proto::storage::v1::Range;

/// A complete count is preferred to a newer one unless its replica is this many entries behind.
const MAX_LAG: u64 = 1_000;

#[derive(prost::Message)]
pub(super) struct Question {
    /// The timestamp by which values have expired.
    #[prost(uint64, tag = "1")]
    pub now: u64,
    /// The sums of the last round, by keyspace.
    #[prost(btree_map = "uint32, uint64", tag = "2")]
    pub usage: BTreeMap<u32, u64>,
}

#[derive(prost::Message)]
pub(super) struct Answer {
    #[prost(message, repeated, tag = "1")]
    pub counts: Vec<Count>,
}

/// One replica's count of one part.
#[derive(prost::Message)]
pub(super) struct Count {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    #[prost(message, optional, tag = "2")]
    pub range: Option<Range>,
    /// The replica's last log index.
    #[prost(uint64, tag = "3")]
    pub applied: u64,
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    #[prost(bool, tag = "5")]
    pub is_complete: bool,
}

/// The parts that take a keyspace's writes.
pub(super) fn parts(map: &RouteMap, keyspace: &Keyspace) -> Vec<(GroupId, Interval)> {
    let prefix = keyspace.fallback().filter(|_| keyspace.switch_ts.is_none());
    let Some(keys) = prefix.or_else(|| map.keyspaces().primary(keyspace.id)) else { return Vec::new() };
    map.intersecting(&keys).filter_map(|route| Some((route.group, route.interval.intersection(&keys)?))).collect()
}

/// The counts of one round, by part.
pub(super) struct Counts(HashMap<(GroupId, Interval), Vec<Count>>);

impl Counts {
    pub fn new(answers: impl Iterator<Item = Answer>) -> Self {
        let mut all = HashMap::<_, Vec<Count>>::new();
        for mut count in answers.flat_map(|answer| answer.counts) {
            if let Ok(part) = drover_wire::decode_range(count.range.take()) {
                all.entry((GroupId(count.group), part)).or_default().push(count);
            }
        }
        Self(all)
    }

    pub fn total(&self, map: &RouteMap, keyspace: &Keyspace) -> Total {
        // During a copy, the prefix has further keys, but also those that were copied or deleted since.
        let mut total = Total { bytes: 0, is_complete: keyspace.state != KeyspaceState::Copying };
        for count in parts(map, keyspace).iter().map(|part| best(self.0.get(part)?)) {
            total.bytes = total.bytes.saturating_add(count.map_or(0, |count| count.bytes));
            total.is_complete &= count.is_some_and(|count| count.is_complete);
        }
        total
    }
}

fn best(counts: &[Count]) -> Option<&Count> {
    let newest = counts.iter().map(|count| count.applied).max()?;
    counts
        .iter()
        .filter(|count| newest - count.applied < MAX_LAG)
        .max_by_key(|count| (count.is_complete, count.applied))
}

/// A keyspace's live bytes, or a lower bound unless it is complete.
#[derive(Clone, Copy)]
pub(super) struct Total {
    bytes: u64,
    is_complete: bool,
}

impl Total {
    /// The count that the catalog must learn of, if any. A lower bound can exceed a quota, but never lifts it.
    pub fn to_record(self, quota: Quota) -> Option<u64> {
        match self.is_complete {
            true => (quota.after(self.bytes) != quota).then_some(self.bytes),
            false => (self.bytes > quota.bytes && !quota.is_exceeded()).then_some(Quota::UNCOUNTED),
        }
    }

    /// What operators see, who saw `before` until now.
    pub fn shown(self, before: Option<u64>) -> Option<u64> {
        if self.is_complete { Some(self.bytes) } else { before.map(|before| before.max(self.bytes)) }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn an_incomplete_count_can_exceed_a_quota_but_not_lift_it() {
        let within = Quota::new(100);
        let over = Quota::new(100).after(101);
        for (quota, bytes, is_complete, expected) in [
            (within, 100, true, None),
            (within, 101, true, Some(101)),
            (within, 101, false, Some(Quota::UNCOUNTED)),
            (over, 0, false, None),
            (over, 200, true, None),
            (over, 100, true, Some(100)),
        ] {
            assert_eq!(Total { bytes, is_complete }.to_record(quota), expected, "{quota:?} {bytes}");
        }
    }

    #[test]
    fn a_replica_that_is_far_behind_does_not_answer_for_one_that_still_scans() {
        let count = |applied, is_complete| Count { applied, is_complete, ..Count::default() };
        for (newest, expected) in [(10, 9), (5_000, 5_000)] {
            assert_eq!(best(&[count(8, true), count(9, true), count(newest, false)]).unwrap().applied, expected);
        }
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(Question { now: 1, usage: [(2, 3)].into() }.encode_to_vec(), [8, 1, 18, 4, 8, 2, 16, 3]);
        let counts = vec![Count { group: 1, range: Some(Range::default()), applied: 2, bytes: 3, is_complete: true }];
        assert_eq!(Answer { counts }.encode_to_vec(), [10, 10, 8, 1, 18, 0, 24, 2, 32, 3, 40, 1]);
    }
}
