//! What follows a move: the source deletes the files of the range, and the target leaves its files alone.

use std::collections::BTreeMap;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_mvcc::{GcRules, GroupStore, RawRow, RowKind, Stored, TableBuilder, TableDir};
use drover_types::{DataKey, Interval};

use crate::derived::{fill, name, names};
use crate::growth::{changes, delete, maintain, wait_for_compactions};
use crate::support::*;

const TABLE_ROWS: u64 = 20;
const VALUE_BYTES: usize = 10_000;
const TABLE_BYTES: usize = TABLE_ROWS as usize * VALUE_BYTES;

fn row(n: u64, commit_ts: u64, version: &Stored) -> RawRow {
    let physical = Bytes::from(DataKey { shard: SHARD, key: key(name(n)), commit_ts }.encode());
    RawRow { kind: RowKind::Version, key: physical.slice(size_of::<u64>()..), value: Some(version.encode().into()) }
}

/// One incompressible version of each key.
fn rows(keys: Range<u64>, commit_ts: u64, value_bytes: usize) -> Vec<RawRow> {
    let version = value(noise(commit_ts, value_bytes));
    keys.map(|n| row(n, commit_ts, &version)).collect()
}

/// Ingests one file for each list of rows, as a move of the whole shard does.
fn copy(target: &Fixture, files: &[Vec<RawRow>]) {
    let all = Interval::all();
    let tables = TableDir::open(target.path("tables")).unwrap();
    let mut from: &[u8] = &[];
    for (at, rows) in files.iter().enumerate() {
        let builder = TableBuilder::new(SHARD, all.clone()).unwrap().append(rows).unwrap();
        let garbage_from = builder.garbage_from();
        let (id, summary, content) = builder.finish().unwrap().unwrap();
        tables.append(id, 0, &content).unwrap();
        let last: &[u8] = &rows.last().unwrap().key;
        let to = (at + 1 < files.len()).then_some(last);
        tables.ingest_copy(id, &target.store, &summary, &all, (from, to), garbage_from).unwrap();
        from = last;
    }
}

/// A store with the keys from zero on, in `count` files of the last level.
fn with_tables(count: u64) -> Fixture {
    let fixture = Fixture::new();
    let files: Vec<_> = (0..count).map(|n| rows(n * TABLE_ROWS..(n + 1) * TABLE_ROWS, 1, VALUE_BYTES)).collect();
    copy(&fixture, &files);
    fixture
}

/// The files that hold many rows, oldest first.
fn large_tables(store: &GroupStore) -> BTreeMap<PathBuf, usize> {
    store.table_files().unwrap().into_iter().filter(|(_, bytes)| *bytes > TABLE_BYTES / 4).collect()
}

fn keys(store: &Arc<GroupStore>) -> Vec<Bytes> {
    collect(store, &Interval::all(), 99, false).into_iter().map(|(key, ..)| key).collect()
}

fn named(numbers: impl IntoIterator<Item = u64>) -> Vec<Bytes> {
    numbers.into_iter().map(name).collect()
}

#[test]
fn dropping_a_range_reads_and_writes_only_the_files_at_its_edges() {
    for count in [5, 25] {
        let Fixture { store, .. } = &with_tables(count);
        let before = large_tables(store);
        assert_eq!(before.len() as u64, count);
        // A compaction or a sweep that read one of the inner files would now fail.
        let inner: Vec<_> = before.keys().skip(1).take(before.len() - 2).collect();
        for path in &inner {
            std::fs::File::options().write(true).open(path).unwrap().write_all_at(&[0; 4_096], 0).unwrap();
        }
        let end = count * TABLE_ROWS;
        delete(store, &names(10, end - 10));
        assert!(store.drop_awaits_flush() && store.gc_awaits_flush());

        store.flush().unwrap();
        assert!(!store.drop_awaits_flush());
        assert!(inner.iter().all(|path| !large_tables(store).contains_key(*path)));
        let swept = maintain(store, GcRules::default());
        wait_for_compactions(store);
        let is_new = |(path, _): &(PathBuf, usize)| !before.contains_key(path);
        let written: usize = store.table_files().unwrap().into_iter().filter(is_new).map(|(_, bytes)| bytes).sum();
        assert!(swept < 2 * TABLE_BYTES && written < 2 * TABLE_BYTES, "swept {swept} bytes, and wrote {written}");
        assert_eq!(store.stats().background_errors, 0);
        assert_eq!(keys(store), named((0..10).chain(end - 10..end)));
    }
}

/// Hazard H116.
#[test]
fn a_snapshot_keeps_the_files_of_a_range_that_is_dropped_after_it() {
    let Fixture { store, .. } = &with_tables(3);
    let earlier = store.snapshot();
    let digest = earlier.digest(&[], &[]).unwrap();
    delete(store, &Interval::all());
    store.flush().unwrap();
    assert_eq!(earlier.digest(&[], &[]).unwrap(), digest);
    assert!(keys(store).is_empty() && !store.drop_awaits_flush());

    drop(earlier);
    store.compact().unwrap();
    assert!(large_tables(store).is_empty(), "a compaction frees the range instead");
}

#[test]
fn a_snapshot_that_follows_the_drop_keeps_no_file() {
    let Fixture { store, .. } = &with_tables(3);
    delete(store, &Interval::all());
    let _later = store.snapshot();
    store.flush().unwrap();
    assert!(large_tables(store).is_empty());
}

#[test]
fn a_crash_and_a_checkpoint_have_all_rows_of_a_dropped_range_or_none() {
    let mut fixture = with_tables(4);
    // These newer versions are in L0, whose files are never deleted.
    fill(&fixture.store, [5, 30, 50], 2, &value("newer"));
    fixture.store.flush().unwrap();
    let keys_of_checkpoint = |fixture: &Fixture, dir: &str| {
        fixture.store.link_into(&fixture.path(dir)).unwrap();
        keys(&fixture.env.open(&fixture.path(dir)).unwrap())
    };

    delete(&fixture.store, &names(10, 70));
    assert!(!fixture.store.sweep(usize::MAX).unwrap().more);
    assert_eq!(keys_of_checkpoint(&fixture, "before"), named(0..80));
    fixture = fixture.reopen();
    assert_eq!(keys(&fixture.store), named(0..80));

    delete(&fixture.store, &names(10, 70));
    fixture.store.flush().unwrap();
    let remaining = named((0..10).chain(70..80));
    assert_eq!(keys_of_checkpoint(&fixture, "after"), remaining);
    fixture = fixture.reopen();
    assert_eq!(keys(&fixture.store), remaining);
}

/// Hazard H116.
#[test]
fn rows_that_return_to_a_dropped_range_before_its_files_are_deleted_stay() {
    let fixture = with_tables(3);
    let store = &fixture.store;
    let dropped = large_tables(store);
    delete(store, &Interval::all());
    fill(store, [100], 2, &value("written"));
    // The first of these files makes RocksDB flush, and together they would start a compaction.
    for commit_ts in 2..12 {
        copy(&fixture, &[rows(0..2, commit_ts, 10)]);
    }
    std::thread::sleep(Duration::from_millis(300));
    store.flush().unwrap();
    assert!(dropped.keys().all(|path| !large_tables(store).contains_key(path)));
    assert_eq!(keys(store), named([0, 1, 100]));

    wait_for_compactions(store);
    assert!(store.stats().flushed_files < 8, "compactions have resumed");
    assert_eq!(keys(store), named([0, 1, 100]));
}

#[test]
fn the_target_of_a_move_neither_reads_nor_rewrites_files_without_garbage() {
    let fixture = Fixture::new();
    let files: Vec<_> = (0..4).map(|n| rows(n * 45..(n + 1) * 45, n + 1, 100_000)).collect();
    copy(&fixture, &files);
    let before = large_tables(&fixture.store);
    assert_eq!(maintain(&fixture.store, rule(Interval::all(), 9, false)), 0);
    assert_eq!(large_tables(&fixture.store), before);
    // A file's bound also covers the last key of the previous file, which may have had more versions.
    let (changed, read) = changes(&fixture.store, 3);
    assert_eq!(changed, named(135..180));
    assert!(read <= 90, "{read}");
}

#[test]
fn many_tiny_files_of_a_move_are_merged() {
    let Fixture { store, .. } = &with_tables(6);
    maintain(store, rule(Interval::all(), 9, false));
    assert_eq!(large_tables(store).len(), 1);
}

#[test]
fn the_target_of_a_move_sweeps_a_file_once_it_has_garbage() {
    let expiring = Stored::Put { value: "v".into(), expire_at: Some(ts(5)) };
    // The rows of key 39, and how many of them a sweep deletes. It leaves a replaced version to compactions.
    let table = [
        (vec![row(39, 5, &Stored::Tombstone), row(39, 1, &value("v"))], 2),
        (vec![row(39, 1, &expiring)], 1),
        (vec![row(39, 5, &value("new")), row(39, 1, &value("old"))], 0),
    ];
    for (garbage, removed) in table {
        let fixture = Fixture::new();
        let store = &fixture.store;
        let middle = [rows(20..39, 1, VALUE_BYTES), garbage].concat();
        copy(&fixture, &[rows(0..20, 1, VALUE_BYTES), middle, rows(40..60, 1, VALUE_BYTES)]);
        assert_eq!(maintain(store, rule(Interval::all(), 4, false)), 0);

        store.set_gc(rule(Interval::all(), 5, false));
        store.flush().unwrap();
        let swept = store.sweep(usize::MAX).unwrap();
        assert!((TABLE_BYTES / 2..TABLE_BYTES).contains(&swept.bytes), "{swept:?}");
        assert_eq!(swept.removed, removed);
    }
}

#[test]
fn the_versions_of_a_key_that_two_files_share_are_swept_together() {
    let fixture = Fixture::new();
    let first = vec![row(0, 1, &value("v")), row(1, 5, &Stored::Tombstone)];
    let second = vec![row(1, 1, &value("deleted")), row(2, 1, &value("v"))];
    copy(&fixture, &[first, second]);
    maintain(&fixture.store, rule(Interval::all(), 5, false));
    assert_eq!(keys(&fixture.store), named([0, 2]));
}
