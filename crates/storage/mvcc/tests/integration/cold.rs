//! Lookups that miss the block cache.

use bytes::Bytes;
use drover_mvcc::{StoreEnv, StoreEnvOptions, cached_only};
use drover_types::{DataKey, Interval, LogicalKey};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use crate::support::*;

const KEYS: u64 = 600;
const ROUNDS: u64 = 6;

fn name(n: u64) -> LogicalKey {
    key(format!("{n:04}"))
}

fn content(n: u64, round: u64) -> Bytes {
    noise(n * 10 + round, 500).into()
}

/// Each round writes the multiples of its number to new files. Round 4 first deletes the keys from 100 to 199.
fn layered() -> Fixture {
    let fixture = Fixture::new();
    for round in 1..=ROUNDS {
        let mut batch = fixture.store.batch();
        if round == 4 {
            batch.delete_range(SHARD, &Interval::prefix("01"));
        }
        for n in (0..KEYS).step_by(round as usize) {
            batch.put_version(SHARD, &name(n), ts(round), &value(content(n, round))).unwrap();
            batch.put_lock(SHARD, &name(n), content(n, round));
        }
        batch.commit().unwrap();
        fixture.store.flush().unwrap();
        if round == 1 {
            fixture.store.compact().unwrap();
        }
    }
    fixture
}

fn last_round(n: u64) -> Option<u64> {
    (1..=ROUNDS).rev().find(|round| n < KEYS && n.is_multiple_of(*round) && (n / 100 != 1 || *round >= 4))
}

#[test]
fn a_miss_is_never_taken_for_an_absent_or_older_row() {
    let Fixture { store, root, .. } = layered();
    drop(store);
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counters = PerfContext::default();
    let mut hits = 0;
    let mut misses = 0;
    // The small caches evict indexes and filters too. With so few open files, most tables start closed.
    for block_cache_bytes in [16 << 10, 256 << 10, 1 << 20, 64 << 20] {
        let options = StoreEnvOptions { block_cache_bytes, max_open_files: 20, ..StoreEnvOptions::default() };
        let store = StoreEnv::new(options).unwrap().open(&root.path().join("live")).unwrap();
        let snapshot = store.snapshot();
        let batch = store.batch();
        for n in (0..KEYS + 20).map(|n| n * 37 % (KEYS + 20)) {
            let version = last_round(n).map(|round| (ts(round), value(content(n, round))));
            let lock = last_round(n).map(|round| content(n, round));
            counters.reset();
            // These readers swallow errors, and must still be right.
            let attempts = [
                cached_only(|| snapshot.newest(SHARD, &name(n)).ok().flatten() == version),
                cached_only(|| snapshot.lock(SHARD, &name(n)).ok().flatten() == lock),
            ];
            assert_eq!(counters.metric(PerfMetric::BlockReadCount), 0);
            for attempt in attempts {
                assert_ne!(attempt, Some(false), "key {n}, cache of {block_cache_bytes}");
                hits += u32::from(attempt.is_some());
                misses += u32::from(attempt.is_none());
            }
            assert_eq!(batch.newest(SHARD, &name(n)).unwrap(), version);
            assert_eq!(batch.lock(SHARD, &name(n)).unwrap(), lock);
        }
    }
    assert!(hits > 100 && misses > 100, "{hits} hits, {misses} misses");
}

#[test]
fn a_panic_in_a_cached_read_does_not_fail_the_threads_later_lookups() {
    let fixture = layered().reopen();
    let read = || fixture.store.snapshot().newest(SHARD, &name(1));
    assert_eq!(cached_only(read), None);
    assert!(std::panic::catch_unwind(|| cached_only::<()>(|| panic!("a bug"))).is_err());
    assert!(read().unwrap().is_some());
}

/// RocksDB would read a closed table's properties each time, under the mutex that every snapshot takes.
#[test]
fn size_estimates_keep_the_tables_open() {
    let Fixture { store, root, .. } = Fixture::new();
    let dir = store.dir().to_owned();
    drop(store);
    let options = rocksdb::Options::default();
    let db = rocksdb::DB::open_cf(&options, &dir, rocksdb::DB::list_cf(&options, &dir).unwrap()).unwrap();
    // RocksDB opens only 16 tables at the start.
    for table in 0..24 {
        let path = root.path().join("table");
        let mut writer = rocksdb::SstFileWriter::create(&options);
        writer.open(&path).unwrap();
        for n in [2 * table, 2 * table + 1] {
            writer.put(DataKey { shard: SHARD, key: name(n), commit_ts: 1 }.encode(), b"\x11x").unwrap();
        }
        writer.finish().unwrap();
        db.ingest_external_file_cf(db.cf_handle("data").unwrap(), vec![path]).unwrap();
    }
    drop(db);
    let env = StoreEnv::new(StoreEnvOptions { max_open_files: 1_024, ..StoreEnvOptions::default() }).unwrap();
    let store = env.open(&dir).unwrap();
    store.size_estimator().unwrap();
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counters = PerfContext::default();
    counters.reset();
    store.size_estimator().unwrap();
    assert_eq!(counters.metric(PerfMetric::BlockReadCount), 0);
}
