//! Counts the versions that a sweep must retain. Everything else in the tables is garbage.
//!
//! The subtraction also finds garbage that a scan cannot see, such as deleted ranges and rows that were swept before a
//! restart. Sizes are uncompressed, as in RocksDB's table properties.

use std::collections::BTreeMap;

use drover_hlc::Timestamp;

use crate::bounds::PhysicalRange;

/// Less garbage than this in a column family is never worth a compaction.
pub(super) const MIN_GARBAGE_BYTES: u64 = 2 << 20;
/// RocksDB appends a sequence number and a type to each key.
const KEY_TRAILER_BYTES: u64 = 8;

/// Whether freeing `garbage` bytes justifies rewriting `retained` bytes.
pub(super) fn is_worth_compacting(garbage: u64, retained: u64) -> bool {
    garbage >= MIN_GARBAGE_BYTES.max(retained / 2)
}

/// The future garbage of one range that keeps history. It waits for that range's own safe point.
#[derive(Default)]
pub(super) struct KeptGarbage {
    bytes: u128,
    /// The sum, over those bytes, of the timestamp at which each becomes garbage.
    moment: u128,
}

impl KeptGarbage {
    /// The safe point at which a good part is garbage. A client's compaction may never reach the last version, and a
    /// sweep for each first one would never rest.
    pub fn due(&self) -> Timestamp {
        Timestamp::from_raw((self.moment / self.bytes.max(1)) as u64)
    }
}

/// The totals of one sweep.
#[derive(Default)]
pub(super) struct Census {
    /// Bytes of the newest version of each key.
    pub newest: u64,
    /// Number of those versions.
    pub keys: u64,
    /// Bytes of older versions that are garbage once the safe point reaches `history_until`.
    pub history: u64,
    pub history_until: Timestamp,
    /// Bytes of older versions that have no safe point.
    pub pinned: u64,
    /// Bytes of older versions that are kept below the safe point of their rule.
    pub kept: u64,
    /// By the lower bound of the range.
    pub kept_ranges: BTreeMap<Vec<u8>, KeptGarbage>,
    /// Key prefix and commit timestamp of the previous version, which may belong to the previous step.
    prefix: Vec<u8>,
    commit_ts: Timestamp,
}

impl Census {
    /// Counts the next version that the sweep does not delete.
    pub fn count(
        &mut self,
        prefix: &[u8],
        commit_ts: Timestamp,
        bytes: usize,
        safe_point: Option<Timestamp>,
        kept: Option<&PhysicalRange>,
    ) {
        let bytes = bytes as u64 + KEY_TRAILER_BYTES;
        let replaced_at = std::mem::replace(&mut self.commit_ts, commit_ts);
        if self.prefix != prefix {
            prefix.clone_into(&mut self.prefix);
            self.newest += bytes;
            self.keys += 1;
            return;
        }
        match (safe_point, kept) {
            (Some(safe_point), _) if replaced_at <= safe_point => {}
            (Some(_), Some(range)) => {
                self.kept += bytes;
                self.expect_garbage(range, bytes, replaced_at);
            }
            (Some(_), None) => {
                self.history += bytes;
                self.history_until = self.history_until.max(replaced_at);
            }
            (None, _) => self.pinned += bytes,
        }
    }

    /// Notes bytes that are garbage once the safe point of a range that keeps history reaches `at`.
    pub fn expect_garbage(&mut self, range: &PhysicalRange, bytes: u64, at: Timestamp) {
        let garbage = self.kept_ranges.entry(range.lower.clone()).or_default();
        garbage.bytes += u128::from(bytes);
        garbage.moment += u128::from(bytes) * u128::from(at.raw());
    }

    /// Bytes that a compaction would keep.
    pub fn retained(&self) -> u64 {
        self.newest + self.history + self.pinned + self.kept
    }
}
