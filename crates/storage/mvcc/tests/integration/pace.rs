//! The pace of automatic compactions.

use std::time::{Duration, Instant};

use drover_mvcc::{StoreEnv, StoreEnvOptions};

use crate::support::*;

/// Times the compaction of overlapping files on an idle node, whose slowest pace is 8 MiB/s.
fn compaction_time(files: u64, file_mib: usize) -> Duration {
    let root = tempfile::tempdir().unwrap();
    let options = StoreEnvOptions { background_bytes_per_second: 64 << 20, ..StoreEnvOptions::default() };
    let env = StoreEnv::new(options).unwrap();
    env.pause_compactions(root.path(), true);
    let store = env.open(&root.path().join("live")).unwrap();
    for n in 1..=files {
        apply(&store, n, file_mib << 20);
        store.flush().unwrap();
    }
    // The pace reflects the writes of the last whole second.
    std::thread::sleep(Duration::from_secs(3));
    let began = Instant::now();
    env.pause_compactions(root.path(), false);
    store.update_compactions().unwrap();
    while store.stats().flushed_files >= 8 {
        assert!(began.elapsed() < Duration::from_secs(60), "{:?}", store.stats());
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(state(&store), Some(files));
    began.elapsed()
}

#[test]
fn an_idle_store_compacts_slowly() {
    let took = compaction_time(8, 3);
    assert!(took > Duration::from_millis(2_500), "24 MiB took {took:?}");
}

#[test]
fn a_store_that_is_close_to_a_stall_compacts_at_full_speed() {
    let took = compaction_time(16, 8);
    assert!(took < Duration::from_secs(10), "128 MiB took {took:?}");
}
