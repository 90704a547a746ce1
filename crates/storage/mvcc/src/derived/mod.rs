//! What a store derives from its versions and keeps in memory, so that some reads need not pass over values or
//! dead keys.
//!
//! | Part | Holds | Serves |
//! |---|---|---|
//! | `recent` | the keys and timestamps of the last writes | a watch after a change of leader or owner |
//! | `cache` | each key's newest [`VersionHead`], in ranges of large values | scans that need no whole values |
//! | `runs` | the ranges whose keys are mostly deleted or expired | scans, validation and range deletes |
//! | `locks` | the keys of the locks, and small locks whole | the same, and resolutions |
//! | `usage` | the live bytes of chosen ranges | quotas |
//!
//! # Invariants
//!
//! - Nothing here is stored or sent. It differs between replicas, so it may change what a read costs, but never what it
//!   returns.
//! - A batch is written and recorded under one lock. So all parts know every batch that a snapshot contains, and
//!   RocksDB's sequence numbers identify those that it lacks.

mod cache;
mod chunk;
mod head;
mod live;
mod locks;
mod pool;
mod recent;
mod run;
mod runs;
mod scan;
mod usage;

use std::collections::BTreeMap;

use drover_types::Timestamp;

use self::cache::HeadCache;
pub use self::head::{HeadKey, VersionHead, VisitHead};
pub(crate) use self::live::LiveScan;
use self::locks::LockKeys;
pub(crate) use self::pool::Pools;
use self::recent::RecentWrites;
use self::run::Life;
use self::runs::Runs;
pub(crate) use self::scan::HeadScan;
use self::usage::Usage;
use crate::bounds::PhysicalRange;
use crate::gc::EffectiveRules;
use crate::scan::split;
use crate::value::absent_from;

/// RocksDB's sequence number. A snapshot contains the writes at or below its own.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sequence(pub u64);

/// The derived state of one store.
pub(crate) struct Derived {
    pub recent: RecentWrites,
    heads: HeadCache,
    runs: Runs,
    pub locks: LockKeys,
    pub usage: Usage,
}

impl Derived {
    pub fn new(pools: &Pools) -> Self {
        Self {
            recent: RecentWrites::new(pools.recent.share()),
            heads: HeadCache::new(pools.heads.share()),
            runs: Runs::new(pools.runs.share()),
            locks: LockKeys::default(),
            usage: Usage::default(),
        }
    }

    /// Records the versions of a batch, by physical key.
    pub fn written(&mut self, versions: &BTreeMap<Vec<u8>, Vec<u8>>, sequence: Sequence) {
        for (key, value) in versions {
            let absent_from = absent_from(value);
            self.recent.push(key, sequence, absent_from.unwrap_or(Timestamp::MAX));
            self.heads.update(key, value, sequence);
            match split(key) {
                Ok((prefix, commit_ts)) => self.runs.update(prefix, Life::new(commit_ts, absent_from, value.len())),
                // The next scan reads the row from the store, and reports it.
                Err(_) => self.runs.remove(&PhysicalRange::ALL, sequence),
            }
        }
    }

    /// Records a range deletion.
    pub fn deleted(&mut self, range: &PhysicalRange, sequence: Sequence) {
        self.recent.remove(range, sequence);
        self.heads.remove(range);
        self.runs.remove(range, sequence);
        self.usage.restart(range);
    }

    /// Records a table file, whose versions lie in `range` and at or below `highest`. The caller updates `usage`.
    pub fn ingested(&mut self, range: PhysicalRange, highest: Timestamp, sequence: Sequence) {
        self.heads.remove(&range);
        self.runs.remove(&range, sequence);
        self.recent.skip(range, highest, sequence);
    }

    /// Frees garbage, and memory that other stores need.
    pub fn trim(&mut self, rules: &EffectiveRules) {
        self.recent.trim();
        self.heads.trim(rules);
        self.runs.trim(rules);
    }
}
