//! Decides when the next sweep is due. Time is measured in safe points.

use drover_hlc::Timestamp;

use super::census::{Census, MIN_GARBAGE_BYTES, is_worth_compacting};
use super::plan::SpaceLimits;
use crate::bounds::PhysicalRange;

/// Even a small write may replace a large value. It is swept after this delay, plus a millisecond for every
/// [`LAZY_BYTES_PER_MS`] in the store, so a light writer causes little scanning whatever the store's size.
const LAZY_DELAY_MS: u64 = 60_000;
const LAZY_BYTES_PER_MS: u64 = 256;

/// The changes of one batch that may create garbage.
#[derive(Default)]
pub(crate) struct Changes {
    /// Number, size and highest timestamp of the new versions, excluding imports.
    pub versions: u64,
    pub bytes: u64,
    pub newest: Timestamp,
    /// Whether the batch imported versions.
    pub imported: bool,
}

/// A writer reports its changes after its write, and a sweep resets the schedule before it scans, so a row that one
/// sweep misses counts towards the next. In the default state the store's contents are unknown and a sweep is due.
#[derive(Default)]
pub(super) struct Schedule {
    /// A sweep is due when a safe point reaches this timestamp.
    due: Timestamp,
    /// Or when the safe point of a range that keeps history, named by its lower bound, reaches its timestamp.
    kept_due: Vec<(Vec<u8>, Timestamp)>,
    /// The ranges that had a safe point when the last sweep started, or `None` if they changed while it ran.
    gc_ranges: Option<Vec<PhysicalRange>>,
    /// Whether there may be garbage without a safe point. It may gain one, for example after a move.
    awaits_rules: bool,
    /// Estimated bytes overwritten since the last sweep started.
    overwritten: u64,
    /// Total size of the newest and the kept versions, and average size of the newest, as of the last sweep.
    live_bytes: u64,
    average_bytes: u64,
    pub limits: SpaceLimits,
}

impl Schedule {
    /// Makes a sweep due no later than `safe_point`.
    pub fn at(&mut self, safe_point: Timestamp) {
        self.due = self.due.min(safe_point);
    }

    /// Replaces the limits. The garbage that earlier sweeps have left may exceed a lower one.
    pub fn limit(&mut self, limits: SpaceLimits) {
        if limits.garbage_bytes < self.limits.garbage_bytes {
            self.at(Timestamp::ZERO);
        }
        self.limits = limits;
    }

    /// Makes a sweep due when the ranges that have safe points change.
    pub fn at_new_rules(&mut self) {
        self.awaits_rules = true;
    }

    /// Accounts for a committed batch. Its first tombstone, expiring value or deleted range is garbage once the safe
    /// point reaches `garbage_from`.
    pub fn committed(&mut self, changes: &Changes, garbage_from: Timestamp) {
        self.at(garbage_from);
        self.awaits_rules |= changes.imported;
        if changes.versions == 0 {
            return;
        }
        self.overwritten = self.overwritten.saturating_add(changes.bytes.max(changes.versions * self.average_bytes));
        if is_worth_compacting(self.overwritten, self.limits.weigh(self.live_bytes)) {
            self.at(changes.newest);
        } else {
            let delay_ms = LAZY_DELAY_MS + self.live_bytes / LAZY_BYTES_PER_MS;
            self.at(Timestamp::new(changes.newest.physical().saturating_add_ms(delay_ms), 0));
        }
    }

    /// Makes a sweep due if enough kept history has been released.
    pub fn check_kept(&mut self, safe_point_of: impl Fn(&[u8]) -> Option<Timestamp>) {
        if self.kept_due.iter().any(|(lower, due)| safe_point_of(lower) >= Some(*due)) {
            self.at(Timestamp::ZERO);
        }
    }

    /// Starts a sweep if one is due, given the highest safe point and the ranges that have one.
    pub fn start(&mut self, highest: Timestamp, ranges: Vec<PhysicalRange>) -> bool {
        let is_due = highest >= self.due || (self.awaits_rules && self.gc_ranges.as_ref() != Some(&ranges));
        if is_due {
            (self.due, self.gc_ranges, self.awaits_rules, self.overwritten) = (Timestamp::MAX, Some(ranges), false, 0);
        }
        is_due
    }

    /// Notes the ranges that have safe points at a later step of the sweep.
    pub fn resume(&mut self, ranges: &[PhysicalRange]) {
        self.gc_ranges.take_if(|started| started != ranges);
    }

    /// Makes another sweep due if the ranges that have safe points have changed since this one started.
    pub fn repeat_if_changed(&mut self, ranges: &[PhysicalRange]) {
        self.resume(ranges);
        self.awaits_rules |= self.gc_ranges.is_none();
    }

    /// Ends a scan that leaves `garbage` bytes in the tables, and schedules another if more is to come. The census
    /// includes `unflushed` bytes that are not in the tables, which may mask as much garbage.
    pub fn finish(&mut self, census: &Census, garbage: u64, unflushed: u64, highest: Timestamp) {
        (self.live_bytes, self.average_bytes) = (census.newest + census.kept, census.newest / census.keys.max(1));
        self.kept_due = census.kept_ranges.iter().map(|(lower, garbage)| (lower.clone(), garbage.due())).collect();
        self.awaits_rules |= !self.kept_due.is_empty();
        // Even an empty memtable has a size, which must not keep an idle store scanning.
        let expected = garbage + census.history + if unflushed < MIN_GARBAGE_BYTES { 0 } else { unflushed };
        if is_worth_compacting(expected, self.limits.weigh(census.newest + census.pinned + census.kept)) {
            self.at(census.history_until.max(highest.next().unwrap_or(Timestamp::MAX)));
        }
        let newest = self.limits.weigh(census.newest);
        self.awaits_rules |= census.pinned > 0 && is_worth_compacting(expected + census.pinned, newest);
    }
}
