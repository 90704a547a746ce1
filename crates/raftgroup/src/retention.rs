//! How much of its log a replica keeps behind what its state machine has on disk. Pure.
//!
//! Some of it always stays, for replicas that were away for a moment: the others get a snapshot, which is all that the group
//! holds. A replica that is there and slower than the writers keeps what it still needs, until the log has grown too long; then it
//! goes without. One that has had a snapshot, or comes nearer by itself, is waited for however long the log is: it would need another
//! snapshot otherwise, and so on. (TiKV's `raft_log_gc_size_limit` and CockroachDB's log truncation bound the log as well.)
//!
//! All groups of a node share the files of one log. Old entries that keep the oldest of them from being given back are written once more, which
//! takes the disk from clients; so a replica that holds many gives them up, as TiKV compacts the regions that raft-engine names.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// One in so many bytes that a log may hold stay although they are in the way.
const KEPT_IN_THE_WAY: u64 = 16;

/// A replica that gets the log from here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Follower {
    /// The last entry that it is known to have.
    pub matched: u64,
    /// It has answered lately.
    pub lives: bool,
    /// It is less far behind than it was, as far as is known.
    pub nears: bool,
}

/// How far behind the log other replicas were.
#[derive(Debug, Default)]
pub struct Distances {
    at: Option<Instant>,
    /// As of `at`.
    last: BTreeMap<u64, u64>,
    /// As of the look before that.
    before: BTreeMap<u64, u64>,
}

impl Distances {
    /// Who is less far `behind` now than he was a while ago, or was not known then. That was longer than `apart` ago: somebody who comes
    /// nearer may stand still for a moment.
    pub fn nearer(&mut self, behind: BTreeMap<u64, u64>, apart: Duration, now: Instant) -> BTreeSet<u64> {
        let nears = |(node, distance): (&u64, &u64)| self.before.get(node).is_none_or(|before| distance < before);
        let nearer = behind.iter().filter(|one| nears(*one)).map(|(node, _)| *node).collect();
        if self.at.is_none_or(|at| now.saturating_duration_since(at) >= apart) {
            self.at = Some(now);
            self.before = std::mem::replace(&mut self.last, behind);
        }
        nearer
    }
}

/// What may be removed.
#[derive(Debug, PartialEq, Eq)]
pub struct Purge {
    /// All entries up to this one; zero: none.
    pub through: u64,
    /// Who would still need some of them, and gets a snapshot.
    pub left_behind: Vec<u64>,
}

/// Up to where nobody who is there is about to read the log: neither the state machine, which has everything up to `flushed` on disk, nor
/// another replica.
pub fn read_by_all(flushed: u64, followers: &BTreeMap<u64, Follower>) -> u64 {
    let live = followers.values().filter(|follower| follower.lives);
    live.map(|follower| follower.matched).fold(flushed, u64::min)
}

/// Bytes that stay for replicas that are away, of a log that holds `held` of at most `keep_bytes` and is in the way of the node's: the newer half, which
/// may be out of the way. `None`: all, as it is so little that writing it once more costs less than a snapshot would.
pub fn kept_when_in_the_way(held: u64, keep_bytes: u64) -> Option<u64> {
    Some(held / 2).filter(|half| *half >= keep_bytes / KEPT_IN_THE_WAY)
}

/// Decides. Everything up to `flushed` is on disk in the state machine, `keep_entries` of which stay in any case but one: what lies at
/// or below `too_long` makes the log too long.
pub fn decide(flushed: u64, keep_entries: u64, too_long: u64, followers: &BTreeMap<u64, Follower>) -> Purge {
    let needed_by = |counts: fn(&Follower) -> bool| {
        followers
            .values()
            .filter(|follower| counts(follower))
            .map(|follower| follower.matched)
            .min()
            .unwrap_or(u64::MAX)
    };
    let old = flushed.saturating_sub(keep_entries).min(needed_by(|follower| follower.lives));
    let long = too_long.min(flushed).min(needed_by(|follower| follower.lives && follower.nears));
    let through = old.max(long);
    let is_left = |follower: &Follower| follower.lives && follower.matched < through;
    let left_behind = followers.iter().filter(|(_, follower)| is_left(follower)).map(|(node, _)| *node).collect();
    Purge { through, left_behind }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(matched: u64) -> Follower {
        Follower { matched, lives: true, nears: false }
    }

    #[test]
    fn somebody_who_comes_nearer_may_stand_still_for_a_moment_and_not_for_long() {
        let (mut distances, began) = (Distances::default(), Instant::now());
        let table = [(0, 100, true), (30, 50, true), (31, 51, true), (59, 99, true), (60, 60, true), (90, 70, false)];
        for (seconds, behind, expect) in table {
            let now = began + Duration::from_secs(seconds);
            let nearer = distances.nearer(BTreeMap::from([(7, behind)]), Duration::from_secs(30), now);
            assert_eq!(nearer.contains(&7), expect, "after {seconds} s");
        }
    }

    #[test]
    fn a_log_that_is_in_the_way_is_halved_until_it_is_small() {
        let table = [(700, Some(350)), (512, Some(256)), (64, Some(32)), (63, None), (0, None)];
        for (held, expect) in table {
            assert_eq!(kept_when_in_the_way(held, 512), expect, "{held}");
        }
    }

    #[test]
    fn memory_is_for_what_somebody_who_is_there_still_reads() {
        let away = Follower { lives: false, ..at(100) };
        let table: [(&[Follower], u64); 4] =
            [(&[], 900), (&[at(950)], 900), (&[at(950), at(300)], 300), (&[away], 900)];
        for (others, expect) in table {
            let followers = (0..).zip(others.iter().copied()).collect();
            assert_eq!(read_by_all(900, &followers), expect, "{others:?}");
        }
    }

    #[test]
    fn the_log_goes_back_as_far_as_somebody_needs_unless_it_is_too_long() {
        let away = Follower { lives: false, ..at(100) };
        let nears = Follower { nears: true, ..at(300) };
        // What is on disk, up to where the log is too long, the others; what goes, and who is left behind.
        type Row<'a> = (u64, u64, &'a [Follower], u64, &'a [u64]);
        let table: [Row<'_>; 12] = [
            (1_000, 0, &[], 800, &[]),
            (100, 0, &[], 0, &[]),
            (1_000, 0, &[at(990), at(950)], 800, &[]),
            (1_000, 0, &[at(990), at(300)], 300, &[]),
            (1_000, 0, &[at(990), away], 800, &[]),
            (1_000, 900, &[at(990), at(950)], 900, &[]),
            (1_000, 2_000, &[at(990), at(1_500)], 1_000, &[0]),
            (1_000, 200, &[at(990), at(300)], 300, &[]),
            (1_000, 600, &[at(990), at(300)], 600, &[1]),
            (1_000, 600, &[at(990), nears], 300, &[]),
            (1_000, 600, &[at(200), nears], 300, &[0]),
            (1_000, 600, &[away, away], 800, &[]),
        ];
        for (flushed, too_long, others, through, left_behind) in table {
            let followers = (0..).zip(others.iter().copied()).collect();
            let expect = Purge { through, left_behind: left_behind.to_vec() };
            assert_eq!(decide(flushed, 200, too_long, &followers), expect, "{flushed} {too_long} {others:?}");
        }
    }
}
