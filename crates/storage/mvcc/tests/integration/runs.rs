//! Scans that skip dead keys and removed locks.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use drover_mvcc::{HeadKey, LiveRead, StoreSnapshot, Stored, VersionHead};
use drover_types::{Interval, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::derived::{fill, ingest, name, names};
use crate::support::*;

const SECOND: u64 = 1_000 << 16;

type Rows = Vec<(Bytes, u64)>;

fn expiring(at: u64) -> Stored {
    Stored::Put { value: "v".into(), expire_at: Some(ts(at)) }
}

/// Adds a key unless it is dead and unchanged from `dead_by` on, until there are `limit`.
fn keep(
    rows: &mut Rows,
    key: Bytes,
    version: Option<(Timestamp, Stored)>,
    dead_by: u64,
    limit: usize,
) -> ControlFlow<()> {
    let version = version.filter(|(at, version)| at.raw() > dead_by || !version.is_absent_at(ts(dead_by)));
    rows.extend(version.map(|(at, _)| (key, at.raw())));
    if rows.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Plain,
    Values,
    Heads,
}

fn scan(snapshot: &StoreSnapshot, kind: Kind, range: &Interval, at: u64, reverse: bool, limit: usize) -> Rows {
    let mut rows = Rows::new();
    let mut visit = |key, version| keep(&mut rows, key, version, at, limit);
    match kind {
        Kind::Plain => snapshot.scan_keys(SHARD, range, ts(at), reverse, &mut visit),
        Kind::Values => snapshot.scan_live(SHARD, range, LiveRead { at: ts(at), dead_by: ts(at), reverse }, &mut visit),
        Kind::Heads => {
            let mut visit = |key: HeadKey<'_>, version: Option<(_, VersionHead)>, _| {
                visit(key.into(), version.map(|(at, head)| (at, head.with_value(Bytes::new()))))
            };
            snapshot.scan_live_heads(SHARD, range, ts(at), reverse, &mut visit)
        }
    }
    .unwrap();
    rows
}

fn opened() -> Fixture {
    let fixture = Fixture::new();
    fixture.store.set_opened_at(Timestamp::ZERO);
    fixture
}

/// The keys that a scan for `limit` rows reads.
fn cost(fixture: &Fixture, kind: Kind, at: u64, reverse: bool, limit: usize) -> u64 {
    let before = fixture.store.scanned_keys();
    scan(&fixture.store.snapshot(), kind, &Interval::all(), at, reverse, limit);
    fixture.store.scanned_keys() - before
}

#[test]
fn a_repeated_scan_reads_only_live_keys_while_a_queue_drains() {
    for (kind, reverse) in [(Kind::Values, false), (Kind::Values, true), (Kind::Heads, false), (Kind::Heads, true)] {
        let fixture = opened();
        let nth = |n: u64| if reverse { 20_000 - n } else { n };
        fill(&fixture.store, (0..5_000).map(nth), 1, &expiring(SECOND));
        fill(&fixture.store, (5_000..12_000).map(nth), 1, &value("v"));
        fill(&fixture.store, (5_000..10_000).map(nth), SECOND, &Stored::Tombstone);
        assert_eq!(cost(&fixture, kind, SECOND, reverse, 1), 10_001);
        for n in 1..2_000 {
            let now = SECOND + n * SECOND / 100;
            fill(&fixture.store, [nth(9_999 + n)], now, &Stored::Tombstone);
            // The second reader is half a second behind.
            let costs = [now, SECOND.max(now - SECOND / 2)].map(|at| cost(&fixture, kind, at, reverse, 1));
            assert!(costs.iter().all(|cost| *cost < 20), "{kind:?} after {n} pops: {costs:?}");
        }
    }
}

#[test]
fn scattered_churn_keeps_the_cost_of_a_scan_near_its_rows() {
    let fixture = opened();
    let mut random = StdRng::seed_from_u64(1);
    fill(&fixture.store, (0..20_000).map(|n| n * 50), 1, &Stored::Tombstone);
    cost(&fixture, Kind::Heads, 1, false, usize::MAX);
    for step in 1..400 {
        // Each key lives for ten steps.
        let now = step * SECOND / 10;
        fill(&fixture.store, (0..20).map(|_| random.random_range(0..1_000_000)), now, &expiring(now + SECOND));
        let cost = cost(&fixture, Kind::Heads, now, false, usize::MAX);
        assert!(cost < 300, "{cost} keys at step {step}");
    }
}

/// Hazard H108.
#[test]
fn live_scans_agree_with_plain_ones_through_any_changes() {
    const KEYS: u64 = 1_500;
    for seed in 0..6 {
        let fixture = opened();
        let mut random = StdRng::seed_from_u64(seed);
        let store = &fixture.store;
        let mut now = SECOND;
        // Each snapshot with the timestamp up to which it is resolved.
        let mut snapshots = vec![(store.snapshot(), now)];
        for step in 0..150 {
            now += random.random_range(1..[5, SECOND, 4 * SECOND][seed as usize % 3]);
            let first = random.random_range(1..KEYS);
            let count = [1, 3, 40, 700][random.random_range(0..4)];
            let keys: Vec<_> = (first..first + count).step_by(random.random_range(1..3)).collect();
            match random.random_range(0..20) {
                0..8 => fill(store, keys, now, &Stored::Tombstone),
                8..12 => fill(store, keys, now, &expiring(now + random.random_range(0..5 * SECOND))),
                12..17 => fill(store, keys.into_iter().step_by(9), now, &value("v")),
                17 => {
                    let mut batch = store.batch();
                    batch.delete_versions(SHARD, &names(first, first + count));
                    batch.commit().unwrap();
                }
                // Moves, adoptions and late locks write below timestamps that the store already has. No reader of an
                // earlier snapshot is served such a range.
                kind => {
                    let at = random.random_range(1..now);
                    if kind == 18 {
                        ingest(&fixture, first..first + count, at)
                    } else {
                        fill(store, [first], at, &value("v"))
                    }
                    snapshots.clear();
                }
            }
            snapshots.push((store.snapshot(), now));
            for _ in 0..4 {
                let (snapshot, resolved) =
                    &snapshots[snapshots.len() - 1 - random.random_range(0..3) % snapshots.len()];
                let at = resolved.saturating_sub([0, 0, 3, 2 * SECOND, 20 * SECOND][random.random_range(0..5)]);
                let start = random.random_range(0..KEYS);
                let range = if random.random() { Interval::all() } else { names(start, start + 400) };
                let reverse = random.random();
                let limit = [1, 10, usize::MAX][random.random_range(0..3)];
                let kind = if random.random() { Kind::Values } else { Kind::Heads };
                let [found, expected] =
                    [kind, Kind::Plain].map(|kind| scan(snapshot, kind, &range, at, reverse, limit));
                assert_eq!(found, expected, "seed {seed}, step {step}, {kind:?}");
            }
            // Apply also sees the earlier writes of its batch, which is then dropped.
            let mut batch = store.batch();
            let dead_by = now.saturating_sub(random.random_range(0..2 * SECOND));
            for version in [value("own"), Stored::Tombstone] {
                let at = ts(random.random_range(dead_by / 2..now + 9));
                batch.put_version(SHARD, &key(name(random.random_range(0..2 * KEYS))), at, &version).unwrap();
            }
            let all = Interval::all();
            let limit = [5, usize::MAX][step % 2];
            let mut found = Rows::new();
            let mut expected = Rows::new();
            let mut visit = |key, at, version| keep(&mut found, key, Some((at, version)), dead_by, limit);
            batch.scan_live(SHARD, &all, ts(dead_by), &mut visit).unwrap();
            let mut visit = |key, at, version| keep(&mut expected, key, Some((at, version)), dead_by, limit);
            batch.scan_visible(SHARD, &all, Timestamp::MAX, &mut visit).unwrap();
            assert_eq!(found, expected, "seed {seed}, step {step}");
        }
    }
}

#[test]
fn each_snapshot_has_its_locks_whether_or_not_the_store_lists_them() {
    let mut fixture = Fixture::new();
    let mut random = StdRng::seed_from_u64(1);
    let mut held = BTreeSet::new();
    let mut snapshots = Vec::new();
    for step in 0..200 {
        if step == 100 {
            snapshots.clear();
            fixture.store.flush().unwrap();
            fixture = fixture.reopen();
        }
        let mut batch = fixture.store.batch();
        if step % 40 == 39 {
            batch.delete_range(SHARD, &names(0, 10));
            held.retain(|n| *n >= 10);
        }
        let released: Vec<_> = held.iter().copied().filter(|_| random.random_bool(0.7)).collect();
        for n in released {
            batch.delete_lock(SHARD, &key(name(n)));
            held.remove(&n);
        }
        // One transaction has more locks than the store lists.
        let count = if step == 50 { 6_000 } else { [3, 3, 3, 200][step % 4] };
        for n in (0..count).map(|_| random.random_range(0..count * 5)) {
            batch.put_lock(SHARD, &key(name(n)), "lock".into());
            held.insert(n);
        }
        batch.set_lock_count(held.len() as u64);
        batch.commit().unwrap();
        snapshots.push((fixture.store.snapshot(), held.clone()));
        for (snapshot, held) in snapshots.iter().rev().take(6) {
            let mut found = Vec::new();
            let mut visit = |key, _| {
                found.push(key);
                ControlFlow::Continue(())
            };
            snapshot.scan_locks(SHARD, &names(2, 900), &mut visit).unwrap();
            assert_eq!(found, Vec::from_iter(held.range(2..900).map(|n| name(*n))), "step {step}");
        }
    }
}
