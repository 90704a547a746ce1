//! Tests crash durability and the creation and installation of checkpoints.

use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_mvcc::{
    StoreEnv, StoreEnvOptions, StoreError, inspect_checkpoint, inspect_checkpoint_metadata, inspect_table,
};
use drover_types::Interval;

use crate::support::*;

fn word(n: u64) -> Option<Bytes> {
    Some(Bytes::copy_from_slice(&n.to_be_bytes()))
}

#[test]
fn closing_discards_unflushed_writes_in_all_column_families() {
    let fixture = Fixture::new();
    apply(&fixture.store, 1, 0);
    assert_eq!(fixture.store.durable_applied_state(), None);
    assert_eq!(fixture.store.flush().unwrap(), word(1));
    for n in 2..50 {
        apply(&fixture.store, n, 0);
    }
    assert_eq!(fixture.store.durable_applied_state(), word(1));
    let fixture = fixture.reopen();
    assert_eq!(state(&fixture.store), Some(1));
    assert_eq!(fixture.store.durable_applied_state(), word(1));
}

#[test]
fn catalog_rows_are_persisted_and_included_in_the_digest() {
    let fixture = Fixture::new();
    let row = |name: &'static str, value: &'static str| (Bytes::from(name), Bytes::from(value));
    let put = |rows: &[(&str, Option<&'static str>)]| {
        let mut batch = fixture.store.batch();
        for (name, value) in rows {
            batch.put_catalog_row(name.as_bytes(), value.map(Bytes::from));
        }
        batch.commit().unwrap();
    };
    let digest = || fixture.store.snapshot().digest(&[], &[]).unwrap();
    let empty = digest();
    put(&[("b", Some("1")), ("a", Some("2")), ("", Some("3"))]);
    assert_eq!(fixture.store.catalog_rows().unwrap(), [row("", "3"), row("a", "2"), row("b", "1")]);
    let three = digest();
    assert_eq!(three.rows, empty.rows + 3);
    put(&[("a", None), ("b", Some("4"))]);
    let two = digest();
    assert_eq!(two.rows, empty.rows + 2);
    put(&[("b", Some("1")), ("a", Some("2"))]);
    assert_eq!(digest(), three);
    put(&[("a", None), ("b", Some("4"))]);
    fixture.store.flush().unwrap();
    put(&[("c", Some("5"))]);
    let fixture = fixture.reopen();
    assert_eq!(fixture.store.catalog_rows().unwrap(), [row("", "3"), row("b", "4")]);
}

#[test]
fn unflushed_store_reopens_empty() {
    let fixture = Fixture::new();
    apply(&fixture.store, 1, 0);
    let fixture = fixture.reopen();
    assert_eq!(state(&fixture.store), None);
}

#[test]
fn background_flushes_are_atomic() {
    let fixture = Fixture::new();
    let created = fixture.store.stats().live_sst_bytes;
    // Write until a full data memtable triggers a background flush. The other memtables stay tiny. The loop terminates
    // because RocksDB stalls writes when four memtables are waiting.
    let mut written = 0;
    while fixture.store.stats().live_sst_bytes == created {
        written += 1;
        apply(&fixture.store, written, 1 << 20);
    }
    let fixture = fixture.reopen();
    let at = state(&fixture.store).expect("a flush has completed");
    assert!(at <= written);
    assert_eq!(versions(&fixture.store, "filler"), (1..=at).rev().collect::<Vec<_>>());
}

/// Sets the stop flag on drop, so the writer thread also stops if an assertion fails.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn flush_during_writes_reports_only_durable_state() {
    let fixture = Fixture::new();
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut n = 0;
            while !done.load(Ordering::Relaxed) {
                n += 1;
                apply(&fixture.store, n, 0);
            }
        });
        let _stop = SetOnDrop(&done);
        for round in 0..5 {
            let reported = fixture.store.flush().unwrap();
            let crashed = fixture.path(&format!("crash-{round}"));
            let copied = fixture.path(&format!("copy-{round}"));
            let contained = fixture.store.checkpoint(&copied).unwrap();
            assert!(contained >= reported, "the checkpoint is not older than the flush before it");
            fixture.env.install(&copied, &crashed).unwrap();
            let store = fixture.env.open(&crashed).unwrap();
            assert_eq!(state(&store).map(|n| n.to_be_bytes().to_vec()), contained.map(|b| b.to_vec()));
        }
    });
}

#[test]
fn the_tables_of_a_checkpoint_can_be_inspected_one_by_one() {
    let fixture = Fixture::new();
    for n in 1..=7 {
        apply(&fixture.store, n, 0);
    }
    fixture.store.flush().unwrap();
    let copy = fixture.path("copy");
    fixture.store.checkpoint(&copy).unwrap();
    let info = inspect_checkpoint_metadata(&copy).unwrap();
    assert_eq!(info.applied_state, word(7));

    let files = std::fs::read_dir(&copy).unwrap().map(|entry| entry.unwrap().path());
    let tables: Vec<_> = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst")).collect();
    assert_eq!(tables.len() as u64, info.files);
    for table in tables {
        inspect_table(&table).unwrap();
        let mut content = std::fs::read(&table).unwrap();
        content[0] ^= 1;
        let damaged = fixture.path("damaged.sst");
        std::fs::write(&damaged, content).unwrap();
        assert!(inspect_table(&damaged).is_err());
    }
}

#[test]
fn checkpoint_is_unaffected_by_later_writes() {
    let fixture = Fixture::new();
    for n in 1..=7 {
        apply(&fixture.store, n, 0);
    }
    let copy = fixture.path("copy");
    fixture.store.flush().unwrap();
    apply(&fixture.store, 8, 0);
    assert_eq!(fixture.store.checkpoint(&copy).unwrap(), word(7), "the checkpoint must not flush");
    assert_eq!(fixture.store.durable_applied_state(), word(7));
    fixture.store.compact().unwrap();

    let before = names(&copy);
    let info = inspect_checkpoint(&copy).unwrap();
    assert_eq!(info.applied_state, word(7));
    assert_eq!(info.rows, 7 + 1 + 1 + 3, "versions, lock, record, control rows");
    assert!(info.files >= 4 && info.bytes > 0, "{info:?}");
    assert_eq!(names(&copy), before, "inspection must not change files");
    assert_eq!(state(&fixture.env.open(&copy).unwrap()), Some(7));
}

fn names(dir: &std::path::Path) -> Vec<std::path::PathBuf> {
    files_ending(dir, "")
}

#[test]
fn installing_a_checkpoint_requires_a_closed_store() {
    let Fixture { root, env, store } = Fixture::new();
    let live = store.dir().to_owned();
    let copy = root.path().join("copy");
    apply(&store, 1, 0);
    store.checkpoint(&copy).unwrap();
    apply(&store, 2, 0);
    store.flush().unwrap();
    let snapshot = store.snapshot();
    drop(store);
    // The snapshot keeps the store open.
    std::assert_matches!(env.install(&copy, &live), Err(StoreError::InUse { .. }));
    std::assert_matches!(env.destroy(&live), Err(StoreError::InUse { .. }));
    std::assert_matches!(env.open(&live), Err(StoreError::InUse { .. }));
    assert!(!env.wait_closed(&live, Duration::ZERO));
    std::thread::scope(|scope| {
        scope.spawn(|| drop(snapshot));
        assert!(env.wait_closed(&live, Duration::from_secs(60)));
    });
    env.install(&copy, &live).unwrap();
    let store = env.open(&live).unwrap();
    assert_eq!(state(&store), Some(1));
    assert!(!copy.exists());
    drop(store);
    env.destroy(&live).unwrap();
    assert_eq!(state(&env.open(&live).unwrap()), None, "a new store");
}

#[test]
fn store_cannot_be_opened_twice_even_across_environments() {
    let fixture = Fixture::new();
    std::assert_matches!(fixture.env.open(fixture.store.dir()), Err(StoreError::InUse { .. }));
    let info_log = || std::fs::metadata(fixture.store.dir().join("LOG")).unwrap().ino();
    let before = info_log();
    let other = env().open(fixture.store.dir());
    std::assert_matches!(other, Err(StoreError::InUse { .. }));
    assert_eq!(info_log(), before, "the refused attempt rotated the open store's log");
    std::assert_matches!(env().destroy(fixture.store.dir()), Err(StoreError::InUse { .. }));
    apply(&fixture.store, 1, 0);
    assert_eq!(state(&fixture.store), Some(1), "the open store still works");
}

#[test]
fn newer_formats_and_non_store_directories_are_rejected_unchanged() {
    let Fixture { root, env, store } = Fixture::new();
    let dir = store.dir().to_owned();
    apply(&store, 1, 0);
    let copy = root.path().join("copy");
    store.checkpoint(&copy).unwrap();
    drop(store);
    std::fs::write(dir.join("FORMAT"), "drover-store 2\n").unwrap();
    let before = names(&dir);
    let refused = env.open(&dir).unwrap_err();
    std::assert_matches!(refused, StoreError::NewerFormat { found: 2, known: 1, .. });
    assert_eq!(names(&dir), before);
    std::fs::remove_file(dir.join("FORMAT")).unwrap();
    std::assert_matches!(env.open(&dir), Err(StoreError::NotAStore { .. }));
    for bad in ["drover-store 2\n", "what"] {
        std::fs::write(copy.join("FORMAT"), bad).unwrap();
        assert!(inspect_checkpoint(&copy).is_err());
        assert!(env.install(&copy, &dir).is_err());
    }
    std::assert_matches!(inspect_checkpoint(root.path()), Err(StoreError::NotAStore { .. }));
}

#[test]
fn statistics_reflect_writes_snapshots_and_flushes() {
    let fixture = Fixture::new();
    let mut batch = fixture.store.batch();
    batch.put_version(SHARD, &key("a"), ts(1), &value(vec![1; 1 << 20])).unwrap();
    batch.commit().unwrap();
    let snapshot = fixture.store.snapshot();
    let filled = fixture.store.stats();
    assert!(filled.memtable_bytes >= 1 << 20, "{filled:?}");
    assert_eq!(filled.snapshots, 1);
    drop(snapshot);
    fixture.store.flush().unwrap();
    let flushed = fixture.store.stats();
    assert_eq!(flushed.snapshots, 0);
    assert!(flushed.live_sst_bytes > filled.live_sst_bytes && flushed.memtable_bytes < 1 << 20, "{flushed:?}");
    assert!(!flushed.is_stalled() && flushed.background_errors == 0, "{flushed:?}");
    assert!(filled.state_bytes() >= 1 << 20 && flushed.state_bytes() >= flushed.live_sst_bytes, "{flushed:?}");
    let mut batch = fixture.store.batch();
    batch.put_version(SHARD, &key("b"), ts(2), &value(vec![2])).unwrap();
    batch.commit().unwrap();
    fixture.store.flush().unwrap();
    assert_eq!((flushed.flushed_files, fixture.store.stats().flushed_files), (1, 2));
}

#[test]
fn reads_of_an_empty_store_find_nothing() {
    let fixture = Fixture::new();
    assert_eq!(state(&fixture.store), None);
    for reverse in [false, true] {
        assert_eq!(collect(&fixture.store, &Interval::all(), u64::MAX, reverse), []);
    }
}

/// Only asserts a lower bound on the duration, so the test passes at any disk speed.
#[test]
fn stores_share_the_background_write_rate_limit() {
    const RATE: u64 = 4 << 20;
    let root = tempfile::tempdir().unwrap();
    let options = StoreEnvOptions { background_bytes_per_second: RATE, ..StoreEnvOptions::default() };
    let env = StoreEnv::new(options).unwrap();
    let stores = ["one", "other"].map(|name| env.open(&root.path().join(name)).unwrap());
    let noise = noise(1, usize::try_from(RATE / 2).unwrap());
    for store in &stores {
        put(store, &[("k", 1, value(noise.clone()))]);
    }
    let started = Instant::now();
    std::thread::scope(|scope| {
        for store in &stores {
            scope.spawn(|| store.flush().unwrap());
        }
    });
    assert!(started.elapsed() >= Duration::from_millis(800), "took {:?}, expected about a second", started.elapsed());
}
