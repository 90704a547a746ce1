//! The bytes that a point read takes from table files.

use std::sync::Arc;

use drover_mvcc::{GroupStore, StoreEnv, StoreEnvOptions};
use drover_types::DataKey;
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use crate::support::*;

/// Returns the average cost of reading the keys `0..keys`, in steps of `step`, after one read to warm up.
fn bytes_per_get(store: &Arc<GroupStore>, keys: u64, step: usize) -> u64 {
    let get = |n: u64| assert!(store.snapshot().newest(SHARD, &key(format!("{n:08}"))).unwrap().is_some(), "{n}");
    get(0);
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counters = PerfContext::default();
    counters.reset();
    (0..keys).step_by(step).for_each(get);
    counters.metric(PerfMetric::BlockReadByte) / (keys / step as u64)
}

#[test]
fn a_get_reads_little_of_a_filter_that_exceeds_the_cache() {
    const KEYS: u64 = 50_000;
    let Fixture { store, root, .. } = Fixture::new();
    let mut batch = store.batch();
    (0..KEYS).for_each(|n| batch.put_version(SHARD, &key(format!("{n:08}")), ts(1), &value("x")).unwrap());
    batch.commit().unwrap();
    store.compact().unwrap();
    // Reads every key, including those at the edges of partitions.
    assert!(bytes_per_get(&store, KEYS, 1) < 100);
    drop(store);
    let env = StoreEnv::new(StoreEnvOptions { block_cache_bytes: 64 << 10, ..StoreEnvOptions::default() }).unwrap();
    let bytes = bytes_per_get(&env.open(&root.path().join("live")).unwrap(), KEYS, 500);
    assert!((1..32 << 10).contains(&bytes), "{bytes}");
}

/// Release 0.2 wrote one index block and one filter block per table, of up to several megabytes.
#[test]
fn large_blocks_of_unpartitioned_tables_stay_cached() {
    const KEYS: u64 = 200_000;
    let Fixture { store, root, .. } = Fixture::new();
    let dir = store.dir().to_owned();
    drop(store);
    let mut options = rocksdb::Options::default();
    let mut table = rocksdb::BlockBasedOptions::default();
    // One index entry per row.
    table.set_block_size(1);
    options.set_block_based_table_factory(&table);
    options.set_compression_type(rocksdb::DBCompressionType::None);
    let path = root.path().join("table");
    let mut writer = rocksdb::SstFileWriter::create(&options);
    writer.open(&path).unwrap();
    for n in 0..KEYS {
        writer.put(DataKey { shard: SHARD, key: key(format!("{n:08}")), commit_ts: 1 }.encode(), b"\x11x").unwrap();
    }
    writer.finish().unwrap();
    let db = rocksdb::DB::open_cf(&options, &dir, rocksdb::DB::list_cf(&options, &dir).unwrap()).unwrap();
    db.ingest_external_file_cf(db.cf_handle("data").unwrap(), vec![path]).unwrap();
    drop(db);
    let bytes = bytes_per_get(&StoreEnv::new(StoreEnvOptions::default()).unwrap().open(&dir).unwrap(), KEYS, 2_000);
    assert!((1..32 << 10).contains(&bytes), "{bytes}");
}
