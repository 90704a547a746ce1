//! Decides how many flushed log entries a replica keeps. This module does no I/O.
//!
//! A tail of the log is kept for followers that were down briefly; the others need a snapshot of the whole group.
//! Entries that a live but slow follower needs are kept until the log exceeds its size limit. A follower that has just
//! had a snapshot or is otherwise catching up keeps its entries at any log size, or it would need one snapshot after
//! another. (TiKV's `raft_log_gc_size_limit` and CockroachDB's log truncation also bound the log.) `catch_up` may
//! keep more.
//!
//! All groups of a node share the files of one log. To reclaim the oldest file, the log rewrites the live entries in
//! it, which takes disk bandwidth from clients. A replica with many such entries purges them instead, as TiKV compacts
//! the regions that raft-engine reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// A log keeps at least its size limit divided by this, even if it blocks file reclamation.
pub const RECLAIM_KEEP_DIVISOR: u64 = 16;

/// A replica that this leader replicates to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Follower {
    /// The index of the last entry that the follower is known to have.
    pub matched: u64,
    /// The follower has responded recently.
    pub is_live: bool,
    /// The follower's lag has shrunk, or no earlier sample exists.
    pub is_catching_up: bool,
}

/// Samples of each follower's lag, in entries.
#[derive(Debug, Default)]
pub struct LagHistory {
    at: Option<Instant>,
    /// The sample taken at `at`.
    last: BTreeMap<u64, u64>,
    /// The sample before `last`.
    before: BTreeMap<u64, u64>,
}

impl LagHistory {
    /// Returns the followers whose lag in `behind` is smaller than in an earlier sample, or that the sample lacks. That
    /// sample is at least `apart` old, because a follower that is catching up may stall briefly.
    pub fn catching_up(&mut self, behind: BTreeMap<u64, u64>, apart: Duration, now: Instant) -> BTreeSet<u64> {
        let is_catching_up =
            |(node, distance): (&u64, &u64)| self.before.get(node).is_none_or(|before| distance < before);
        let catching_up = behind.iter().filter(|one| is_catching_up(*one)).map(|(node, _)| *node).collect();
        if self.at.is_none_or(|at| now.saturating_duration_since(at) >= apart) {
            self.at = Some(now);
            self.before = std::mem::replace(&mut self.last, behind);
        }
        catching_up
    }
}

/// A decision to purge the log.
#[derive(Debug, PartialEq, Eq)]
pub struct Purge {
    /// The last index to purge, or zero for none.
    pub through: u64,
    /// Live followers that still need purged entries and will get a snapshot.
    pub left_behind: Vec<u64>,
}

/// Returns the index up to which neither the state machine, which is durable up to `flushed`, nor any live follower
/// needs the log.
pub fn read_by_all(flushed: u64, followers: &BTreeMap<u64, Follower>) -> u64 {
    let live = followers.values().filter(|follower| follower.is_live);
    live.map(|follower| follower.matched).fold(flushed, u64::min)
}

/// Returns how many bytes to keep for down followers when a log of `held` bytes, with limit `keep_bytes`, blocks file
/// reclamation: the newer half, which may no longer block it. `None` means keep everything, because rewriting so little
/// is cheaper than a snapshot.
pub fn bytes_kept_on_reclaim(held: u64, keep_bytes: u64) -> Option<u64> {
    Some(held / 2).filter(|half| *half >= keep_bytes / RECLAIM_KEEP_DIVISOR)
}

/// Decides how far to purge. The state machine is durable up to `flushed`. The last `keep_entries` flushed entries are
/// kept, except those at or below index `too_long`, which put the log over its size limit. Nothing after index
/// `held` is purged.
pub fn decide(flushed: u64, keep_entries: u64, too_long: u64, held: u64, followers: &BTreeMap<u64, Follower>) -> Purge {
    let needed_by = |counts: fn(&Follower) -> bool| {
        let counted = followers.values().filter(|follower| counts(follower));
        counted.map(|follower| follower.matched).min().unwrap_or(u64::MAX)
    };
    let old = flushed.saturating_sub(keep_entries).min(needed_by(|follower| follower.is_live));
    let long = too_long.min(flushed).min(needed_by(|follower| follower.is_live && follower.is_catching_up));
    let through = old.max(long).min(held);
    let is_left = |follower: &Follower| follower.is_live && follower.matched < through;
    let left_behind = followers.iter().filter(|(_, follower)| is_left(follower)).map(|(node, _)| *node).collect();
    Purge { through, left_behind }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(matched: u64) -> Follower {
        Follower { matched, is_live: true, is_catching_up: false }
    }

    #[test]
    fn a_follower_that_is_catching_up_may_stall_briefly() {
        let mut lag_history = LagHistory::default();
        let began = Instant::now();
        let table = [(0, 100, true), (30, 50, true), (31, 51, true), (59, 99, true), (60, 60, true), (90, 70, false)];
        for (seconds, behind, expect) in table {
            let now = began + Duration::from_secs(seconds);
            let catching_up = lag_history.catching_up(BTreeMap::from([(7, behind)]), Duration::from_secs(30), now);
            assert_eq!(catching_up.contains(&7), expect, "after {seconds} s");
        }
    }

    #[test]
    fn a_log_that_blocks_reclamation_is_halved_until_small() {
        let table = [(700, Some(350)), (512, Some(256)), (64, Some(32)), (63, None), (0, None)];
        for (held, expect) in table {
            assert_eq!(bytes_kept_on_reclaim(held, 512), expect, "{held}");
        }
    }

    #[test]
    fn entries_stay_cached_only_for_live_followers() {
        let offline = Follower { is_live: false, ..at(100) };
        let table: [(&[Follower], u64); 4] =
            [(&[], 900), (&[at(950)], 900), (&[at(950), at(300)], 300), (&[offline], 900)];
        for (others, expect) in table {
            let followers = (0..).zip(others.iter().copied()).collect();
            assert_eq!(read_by_all(900, &followers), expect, "{others:?}");
        }
    }

    #[test]
    fn the_log_is_kept_for_live_followers_up_to_its_size_limit() {
        let offline = Follower { is_live: false, ..at(100) };
        let is_catching_up = Follower { is_catching_up: true, ..at(300) };
        // Flushed index, last index over the size limit, followers, expected purge index, expected followers left
        // behind.
        type Row<'a> = (u64, u64, &'a [Follower], u64, &'a [u64]);
        let table: [Row<'_>; 12] = [
            (1_000, 0, &[], 800, &[]),
            (100, 0, &[], 0, &[]),
            (1_000, 0, &[at(990), at(950)], 800, &[]),
            (1_000, 0, &[at(990), at(300)], 300, &[]),
            (1_000, 0, &[at(990), offline], 800, &[]),
            (1_000, 900, &[at(990), at(950)], 900, &[]),
            (1_000, 2_000, &[at(990), at(1_500)], 1_000, &[0]),
            (1_000, 200, &[at(990), at(300)], 300, &[]),
            (1_000, 600, &[at(990), at(300)], 600, &[1]),
            (1_000, 600, &[at(990), is_catching_up], 300, &[]),
            (1_000, 600, &[at(200), is_catching_up], 300, &[0]),
            (1_000, 600, &[offline, offline], 800, &[]),
        ];
        for (flushed, too_long, others, through, left_behind) in table {
            let followers = (0..).zip(others.iter().copied()).collect();
            let expect = Purge { through, left_behind: left_behind.to_vec() };
            assert_eq!(decide(flushed, 200, too_long, u64::MAX, &followers), expect, "{flushed} {too_long} {others:?}");
        }
    }
}
