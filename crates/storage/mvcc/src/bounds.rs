//! Physical key ranges of intervals. Keys in every column family with routed rows start with
//! `shard | memcomparable(route_key)`, so one range applies to all of those families.

use drover_types::{End, Interval, ShardId, shard_end, shard_prefix};

use crate::meta::CATALOG_TAG;

/// A length that exceeds that of any key. Keys are limited to a few KiB.
const HIGHEST_KEY_BYTES: usize = 64 << 10;

/// The physical keys in `[lower, upper)`. Without `upper`, the range extends to the end of the column family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PhysicalRange {
    pub lower: Vec<u8>,
    pub upper: Option<Vec<u8>>,
}

impl PhysicalRange {
    /// A whole column family.
    pub const ALL: Self = Self { lower: Vec::new(), upper: None };

    /// The range of all rows in `shard` whose route key is in `interval`.
    pub fn new(shard: ShardId, interval: &Interval) -> Self {
        let lower = shard_prefix(shard, interval.start());
        let upper = match interval.end() {
            End::Key(end) => Some(shard_prefix(shard, end)),
            End::Unbounded => shard_end(shard),
        };
        Self { lower, upper }
    }

    /// The range of the catalog rows in the meta column family.
    pub fn catalog() -> Self {
        Self { lower: vec![CATALOG_TAG], upper: Some(vec![CATALOG_TAG + 1]) }
    }

    /// The upper bound or, if there is none, a key that sorts after every real key.
    pub fn end(&self) -> Vec<u8> {
        self.upper.clone().unwrap_or_else(|| vec![u8::MAX; HIGHEST_KEY_BYTES])
    }

    /// The keys in both ranges, if there are any.
    pub fn intersection(&self, other: &Self) -> Option<Self> {
        let lower = (&self.lower).max(&other.lower);
        let upper = self.upper.iter().chain(&other.upper).min();
        upper.is_none_or(|upper| lower < upper).then(|| Self { lower: lower.clone(), upper: upper.cloned() })
    }

    /// The keys below `edge`, and the others.
    pub fn split_at(self, edge: Vec<u8>) -> (Self, Self) {
        (Self { lower: self.lower, upper: Some(edge.clone()) }, Self { lower: edge, upper: self.upper })
    }

    /// The keys below and above `part`, where there are any.
    pub fn around(&self, part: &Self) -> (Option<Self>, Option<Self>) {
        let below = self.intersection(&Self { lower: Vec::new(), upper: Some(part.lower.clone()) });
        (below, part.upper.clone().and_then(|lower| self.intersection(&Self { lower, upper: None })))
    }

    /// Whether `key` is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.lower.as_slice() <= key && self.ends_after(key)
    }

    /// Whether `key` is below the upper bound.
    pub fn ends_after(&self, key: &[u8]) -> bool {
        self.upper.as_deref().is_none_or(|upper| key < upper)
    }
}
