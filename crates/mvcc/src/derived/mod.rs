//! What a store derives from its versions and keeps in memory, so that some reads need not pass over values.
//!
//! | Part | Holds | Serves |
//! |---|---|---|
//! | `recent` | the keys and timestamps of the last writes | a watch after a change of leader or owner |
//! | `cache` | each key's newest [`VersionHead`], in ranges of large values | scans that need no whole values |
//! | `usage` | the live bytes of chosen ranges | quotas |
//!
//! # Invariants
//!
//! - Nothing here is stored or sent, and apply never reads it. Losing any of it costs only time.
//! - A batch is written and recorded under one lock. So all parts know every batch that a snapshot contains, and
//!   RocksDB's sequence numbers identify those that it lacks.

mod cache;
mod chunk;
mod head;
mod pool;
mod recent;
mod scan;
mod usage;

use std::collections::BTreeMap;

use drover_hlc::Timestamp;

use self::cache::HeadCache;
pub use self::head::{HeadKey, VersionHead, VisitHead};
pub(crate) use self::pool::Pools;
use self::recent::RecentWrites;
pub(crate) use self::scan::HeadScan;
use self::usage::Usage;
use crate::bounds::PhysicalRange;
use crate::gc::EffectiveRules;

/// RocksDB's sequence number. A snapshot contains the writes at or below its own.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sequence(pub u64);

/// The derived state of one store.
pub(crate) struct Derived {
    pub recent: RecentWrites,
    heads: HeadCache,
    pub usage: Usage,
}

impl Derived {
    pub fn new(pools: &Pools) -> Self {
        Self {
            recent: RecentWrites::new(pools.recent.share()),
            heads: HeadCache::new(pools.heads.share()),
            usage: Usage::default(),
        }
    }

    /// Records the versions of a batch, by physical key.
    pub fn written(&mut self, versions: &BTreeMap<Vec<u8>, Vec<u8>>, sequence: Sequence) {
        for (key, value) in versions {
            self.recent.push(key, sequence);
            self.heads.update(key, value, sequence);
        }
    }

    /// Records a range deletion.
    pub fn deleted(&mut self, range: &PhysicalRange, sequence: Sequence) {
        self.recent.remove(range, sequence);
        self.heads.remove(range);
        self.usage.restart(range);
    }

    /// Records a table file, whose versions lie in `range` and at or below `highest`.
    pub fn ingested(&mut self, range: PhysicalRange, highest: Timestamp, sequence: Sequence) {
        self.heads.remove(&range);
        self.usage.restart(&range);
        self.recent.skip(range, highest, sequence);
    }

    /// Frees garbage, and memory that other stores need.
    pub fn trim(&mut self, rules: &EffectiveRules) {
        self.recent.trim();
        self.heads.trim(rules);
    }
}
