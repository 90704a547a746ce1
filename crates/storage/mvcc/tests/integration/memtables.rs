//! The budget that the memtables of many stores share.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_mvcc::{GroupStore, StoreEnv, StoreEnvOptions};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::support::*;

const MIB: usize = 1 << 20;

fn open(root: &Path, stores: usize, options: StoreEnvOptions) -> Vec<Arc<GroupStore>> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let env = StoreEnv::new(options).unwrap();
    (0..stores).map(|n| env.open(&root.join(n.to_string())).unwrap()).collect()
}

fn budget(bytes: usize) -> StoreEnvOptions {
    StoreEnvOptions { block_cache_bytes: 2 * bytes, write_buffer_bytes: bytes, ..StoreEnvOptions::default() }
}

/// Valid until the first compaction. Creating a store flushes it once.
fn flushes(store: &GroupStore) -> u64 {
    store.stats().flushed_files - 1
}

#[test]
fn puts_force_no_flush_although_empty_memtables_would_fill_the_budget() {
    assert_puts_force_no_flush(25, budget(8 * MIB));
}

#[test]
#[ignore = "deep tier"]
fn puts_over_200_stores_force_no_flush() {
    assert_puts_force_no_flush(200, StoreEnvOptions::default());
}

fn assert_puts_force_no_flush(stores: usize, options: StoreEnvOptions) {
    let root = tempfile::tempdir().unwrap();
    let stores = open(root.path(), stores, options);
    for n in 1..=100 {
        for store in &stores {
            assert!(!store.is_write_stalled());
            apply(store, n, 1 << 10);
        }
    }
    // Each has only the table from its creation.
    assert_eq!(stores.iter().map(|store| files_ending(store.dir(), ".sst").len()).sum::<usize>(), stores.len());
}

#[test]
fn empty_memtables_take_nothing_from_the_cache() {
    let root = tempfile::tempdir().unwrap();
    let stores = open(root.path(), 20, budget(MIB));
    apply(&stores[0], 1, 0);
    stores[0].flush().unwrap();
    assert_eq!(state(&stores[0]), Some(1));
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counters = PerfContext::default();
    counters.reset();
    assert_eq!(state(&stores[0]), Some(1));
    assert_eq!(counters.metric(PerfMetric::BlockReadCount), 0);
}

#[test]
fn a_full_budget_flushes_the_largest_store_although_it_is_idle() {
    let root = tempfile::tempdir().unwrap();
    let stores = open(root.path(), 4, budget(8 * MIB));
    apply(&stores[0], 1, 5 * MIB);
    stores[1..].iter().for_each(|store| apply(store, 1, MIB));
    let deadline = Instant::now() + Duration::from_secs(60);
    while flushes(&stores[0]) == 0 {
        assert!(Instant::now() < deadline, "the largest store was not flushed");
        std::thread::sleep(Duration::from_millis(10));
    }
    drop(stores);
    let durable: Vec<_> = open(root.path(), 4, budget(8 * MIB)).iter().map(state).collect();
    assert_eq!(durable, [Some(1), None, None, None]);
}

#[test]
fn a_slow_disk_bounds_the_memtables_and_stalls_only_the_busy_store() {
    let root = tempfile::tempdir().unwrap();
    let stores = open(root.path(), 2, StoreEnvOptions { background_bytes_per_second: 8 << 20, ..budget(MIB) });
    let row = value(noise(1, MIB / 4));
    for n in 1..=48 {
        stores[0].wait_until_writable().unwrap();
        put(&stores[0], &[("k", n, row.clone())]);
        assert!(stores[0].stats().memtable_bytes < 8 << 20, "{:?}", stores[0].stats());
        assert!(!stores[1].is_write_stalled());
        apply(&stores[1], n, 0);
    }
    assert_eq!(flushes(&stores[1]), 0);
}

#[test]
fn the_budget_never_flushes_a_deterministic_store() {
    let root = tempfile::tempdir().unwrap();
    let stores = open(root.path(), 1, StoreEnvOptions { in_step: true, ..budget(MIB) });
    for n in 1..=6 {
        apply(&stores[0], n, MIB);
        assert!(!stores[0].is_write_stalled());
    }
    stores[0].flush().unwrap();
    assert_eq!(flushes(&stores[0]), 1);
}
