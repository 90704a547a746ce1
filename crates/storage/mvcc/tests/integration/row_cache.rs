//! The cache of newest versions. Scans never use it, so they give the expected results.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;

use drover_mvcc::{GroupStore, StoreEnv, StoreEnvOptions, StoreSnapshot, Stored};
use drover_types::{Interval, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use crate::derived::{fill, ingest, name};
use crate::support::*;

/// Reads `keys`, and counts those that RocksDB had to look up. The store's memtable must have rows.
pub fn lookups(store: &Arc<GroupStore>, keys: std::ops::Range<u64>) -> usize {
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counters = PerfContext::default();
    let looks_up = |n: &u64| {
        counters.reset();
        store.snapshot().visible(SHARD, &key(name(*n)), ts(100)).unwrap();
        counters.metric(PerfMetric::SeekOnMemtableCount) > 0
    };
    keys.filter(looks_up).count()
}

fn check(snapshot: &StoreSnapshot, n: u64, at: Timestamp) {
    let read = snapshot.visible(SHARD, &key(name(n)), at).unwrap();
    let mut scanned = None;
    let mut visit = |_, commit_ts, stored| {
        scanned = Some((commit_ts, stored));
        ControlFlow::Continue(())
    };
    snapshot.scan(SHARD, &Interval::point(name(n)), at, false, &mut visit).unwrap();
    assert_eq!(read, scanned, "key {n} at {at}");
}

#[test]
fn a_small_or_absent_row_is_looked_up_once_however_often_it_is_written() {
    let fixture = Fixture::new();
    let store = &fixture.store;
    fill(store, 0..50, 1, &value("first"));
    assert_eq!([lookups(store, 0..100), lookups(store, 0..100)], [100, 0]);
    store.flush().unwrap();
    fill(store, 25..75, 2, &value("second"));
    assert_eq!(lookups(store, 0..100), 0);
    fill(store, 0..10, 3, &value(vec![7; 3_000]));
    assert_eq!([lookups(store, 0..100), lookups(store, 0..100)], [10, 10]);
}

#[test]
fn rows_that_are_read_once_take_an_eighth_of_the_cache_and_a_hot_one_stays() {
    let fixture = Fixture::new();
    let store = &fixture.store;
    fill(store, 0..4_000, 1, &value(vec![7; 1_024]));
    assert_eq!((1..4_000).map(|n| lookups(store, 0..1) + lookups(store, n..n + 1)).sum::<usize>(), 4_000);
    let cached = (0..4_000).rev().filter(|&n| lookups(store, n..n + 1) == 0).count();
    assert!((512..1_024).contains(&cached), "{cached} rows in 1 MiB");
}

/// A sixteenth of 25 MB of values in the default cache.
#[test]
fn rows_that_are_read_again_outgrow_that_eighth_and_stay_while_they_are_overwritten() {
    let options = StoreEnvOptions { block_cache_bytes: 8 << 20, write_buffer_bytes: 4 << 20, ..Default::default() };
    let env = StoreEnv::new(options).unwrap();
    let root = tempfile::tempdir().unwrap();
    let mut random = StdRng::seed_from_u64(1);
    let store = &env.open(&root.path().join("live")).unwrap();
    let misses = [1, 2, 3, 4, 5, 6].map(|round| {
        fill(store, 0..6_250, round, &value(vec![7; 256]));
        store.flush().unwrap();
        fill(store, [6_250], round, &value("unflushed"));
        (0..12_000).map(|_| random.random_range(0..6_250)).map(|n| lookups(store, n..n + 1)).sum::<usize>()
    });
    assert!(misses[0] > 5_000 && misses[5] < 240, "{misses:?}");
}

#[test]
fn old_and_new_snapshots_of_two_stores_agree_with_scans_after_every_kind_of_change() {
    // Compactions ignore snapshots, so none may run in the background.
    let env = StoreEnv::new(StoreEnvOptions { in_step: true, ..StoreEnvOptions::default() }).unwrap();
    let root = tempfile::tempdir().unwrap();
    let fixture = Fixture { store: env.open(&root.path().join("live")).unwrap(), env, root };
    let store = &fixture.store;
    let other = fixture.env.open(&fixture.path("other")).unwrap();
    let mut random = noise(1, 1 << 16).into_iter();
    let mut below = |bound: u64| u64::from(random.next().unwrap()) % bound;
    let mut snapshots = VecDeque::new();
    for now in 10..600 {
        let n = 1 + below(6);
        let at = now - below(8);
        let stored = value(noise(now, [0, 8, 8, 3_000][below(4) as usize]));
        match below(40) {
            0 => ingest(&fixture, n..n + 2, now),
            1 | 2 => {
                store.set_gc(rule(Interval::all(), now - 8, false));
                store.flush().unwrap();
                while store.sweep(usize::MAX).unwrap().more {}
                snapshots.clear();
            }
            3..8 => fill(&other, n..n + 2, at, &stored),
            8..16 => fill(store, n..n + 2, at, &Stored::Tombstone),
            kind => {
                let mut batch = store.batch();
                if kind < 18 {
                    batch.delete_versions(SHARD, &Interval::point(name(1 + below(6))));
                }
                let read = 1 + below(6);
                let mut scanned = None;
                let mut visit = |_, commit_ts, stored| {
                    scanned = Some((commit_ts, stored));
                    ControlFlow::Continue(())
                };
                batch.scan_visible(SHARD, &Interval::point(name(read)), Timestamp::MAX, &mut visit).unwrap();
                assert_eq!(batch.newest(SHARD, &key(name(read))).unwrap(), scanned, "key {read} in a batch");
                batch.put_version(SHARD, &key(name(n)), ts(at), &stored).unwrap();
                batch.put_version(SHARD, &key(name(n)), ts(now - below(8)), &value("twice")).unwrap();
                batch.commit().unwrap();
            }
        }
        snapshots.push_front(store.snapshot());
        snapshots.truncate(3);
        for snapshot in snapshots.iter().rev().chain([&other.snapshot()]) {
            for _ in 0..4 {
                check(snapshot, 1 + below(7), ts(now - below(2) * below(10)));
            }
        }
    }
}

#[test]
fn reads_that_race_with_commits_see_exactly_their_snapshots() {
    let fixture = Fixture::new();
    let store = &fixture.store;
    std::thread::scope(|scope| {
        // Each large value removes the entry, so the reader keeps adding it.
        let write = move |at: u64| fill(store, 0..1, at, &value(vec![7; if at.is_multiple_of(4) { 2_100 } else { 1 }]));
        let writer = scope.spawn(move || (1..10_000).for_each(write));
        while !writer.is_finished() {
            check(&store.snapshot(), 0, Timestamp::MAX);
        }
    });
    check(&store.snapshot(), 0, Timestamp::MAX);
}
