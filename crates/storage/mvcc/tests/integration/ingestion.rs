//! Table files of new rows, which enter an interval that clients read.

use std::ops::{ControlFlow, Range};

use drover_mvcc::{LiveRead, NewRowsBuilder, Stored, TableDir};
use drover_types::Interval;

use crate::derived::{count, fill, name, names, scanned_for_changes};
use crate::row_cache::lookups;
use crate::spans::sweep;
use crate::support::*;

/// A file with the value "v" at each of some keys.
struct File {
    keys: Range<u64>,
    at: u64,
    expire_at: Option<u64>,
    is_repeated: bool,
}

fn file(keys: Range<u64>, at: u64) -> File {
    File { keys, at, expire_at: None, is_repeated: false }
}

fn ingest(fixture: &Fixture, file: File) {
    let interval = names(file.keys.start, file.keys.end);
    let mut builder = NewRowsBuilder::new(SHARD).unwrap();
    for n in file.keys {
        builder.put(&name(n), ts(file.at), b"v", file.expire_at.map(ts)).unwrap();
    }
    let (rows, content) = builder.finish().unwrap().unwrap();
    let tables = TableDir::open(fixture.path("tables")).unwrap();
    tables.append(rows.file, 0, &content).unwrap();
    let mut batch = fixture.store.batch();
    batch.add_table(&rows, &interval, ts(file.at));
    batch.put_applied_state("applied".into());
    tables.ingest_new(&rows, &fixture.store, &interval, file.is_repeated).unwrap();
    batch.commit().unwrap();
}

#[test]
fn a_file_has_the_rows_that_a_batch_would_write() {
    let by_file = Fixture::new();
    ingest(&by_file, file(0..10, 1));
    ingest(&by_file, File { expire_at: Some(9), ..file(10..20, 2) });
    let by_batch = Fixture::new();
    fill(&by_batch.store, 0..10, 1, &value("v"));
    fill(&by_batch.store, 10..20, 2, &Stored::Put { value: "v".into(), expire_at: Some(ts(9)) });
    let [got, expected] = [by_file, by_batch].map(|fixture| collect(&fixture.store, &Interval::all(), 2, false));
    assert_eq!(got.len(), 20);
    assert_eq!(got, expected);
}

#[test]
fn a_file_voids_only_the_cached_rows_of_its_interval() {
    let fixture = Fixture::new();
    let store = &fixture.store;
    fill(store, 0..50, 1, &value("v"));
    assert_eq!([lookups(store, 0..100), lookups(store, 0..100)], [100, 0]);
    ingest(&fixture, file(60..70, 2));
    assert_eq!([lookups(store, 0..100), lookups(store, 0..100)], [10, 0]);
    assert_eq!(store.snapshot().newest(SHARD, &key(name(65))).unwrap(), Some((ts(2), value("v"))));
}

#[test]
fn an_absence_that_is_cached_outlasts_no_file_however_many_follow() {
    let fixture = Fixture::new();
    let newest = || fixture.store.snapshot().newest(SHARD, &key(name(0))).unwrap();
    fill(&fixture.store, [100], 1, &value("v"));
    assert_eq!(newest(), None);
    (0..70).for_each(|n| ingest(&fixture, file(n..n + 1, 2 + n)));
    assert_eq!(newest(), Some((ts(2), value("v"))));
}

#[test]
fn a_count_reads_only_the_interval_of_a_file_and_has_each_row_once() {
    let fixture = Fixture::new();
    let store = &fixture.store;
    let all = Interval::all();
    let row_bytes = name(0).len() as u64 + 1;
    let counted = || store.counted_bytes(SHARD, &all, ts(9)).unwrap();
    let complete = || {
        while store.advance_counts().unwrap() {}
        counted()
    };
    store.set_counted([(SHARD, &all)]);
    fill(store, 0..100, 1, &value("v"));
    assert_eq!(complete(), (100 * row_bytes, true));

    ingest(&fixture, file(200..300, 2));
    ingest(&fixture, file(100..150, 3));
    assert_eq!(counted(), (100 * row_bytes, false));
    fill(store, [0, 250], 4, &Stored::Tombstone);
    assert_eq!(complete(), (248 * row_bytes, true));

    ingest(&fixture, File { is_repeated: true, ..file(100..150, 3) });
    assert_eq!(complete(), (248 * row_bytes, true));
}

#[test]
fn scans_that_remember_an_interval_as_empty_find_the_rows() {
    let fixture = Fixture::new();
    fixture.store.set_opened_at(ts(0));
    let live_keys = |at| {
        let mut live = 0;
        let read = LiveRead { at: ts(at), dead_by: ts(at), reverse: false };
        let mut visit = |_, version: Option<(_, Stored)>| {
            live += usize::from(version.is_some_and(|(_, version)| version != Stored::Tombstone));
            ControlFlow::Continue(())
        };
        fixture.store.snapshot().scan_live(SHARD, &Interval::all(), read, &mut visit).unwrap();
        live
    };
    fill(&fixture.store, (0..500).chain(3_000..3_500), 1, &value(vec![7; 4_096]));
    fill(&fixture.store, 500..3_000, 1, &Stored::Tombstone);
    assert_eq!([live_keys(1), count(&fixture, 1, false).0], [1_000; 2]);
    ingest(&fixture, file(1_000..1_100, 2));
    assert_eq!([live_keys(2), count(&fixture, 2, false).0], [1_100; 2]);
}

#[test]
fn a_read_of_changes_walks_only_the_interval_of_a_file() {
    let fixture = Fixture::new();
    fixture.store.set_opened_at(ts(0));
    fill(&fixture.store, 0..100, 1, &value("v"));
    ingest(&fixture, file(300..350, 2));
    assert_eq!([0, 2].map(|after| scanned_for_changes(&fixture, &Interval::all(), after)), [50, 0]);
}

#[test]
fn files_in_any_order_need_no_compaction_and_no_sweep_before_a_row_expires() {
    let fixture = Fixture::new();
    let store = &fixture.store;
    sweep(store, 1);
    for (first, at) in [(200, 2), (0, 3), (100, 4)] {
        ingest(&fixture, file(first..first + 100, at));
    }
    assert!(store.stats().flushed_files < 3, "only the control rows are in level 0");
    assert!(!store.has_garbage_at(ts(1_000)));
    ingest(&fixture, File { expire_at: Some(50), ..file(300..400, 5) });
    assert_eq!([49, 50].map(|safe_point| store.has_garbage_at(ts(safe_point))), [false, true]);
}
