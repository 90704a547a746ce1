//! Stores that are built from hard links to the files of another.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use drover_mvcc::{
    ExportBudget, GroupStore, MetaKey, RecordKind, RowChecksum, RowKind, StoreSnapshot, TableBuilder, TableDir,
    Tracking,
};
use drover_types::{Interval, JobId};

use crate::support::*;

const JOB: JobId = JobId(5);

fn moving() -> Interval {
    interval("c", Some("d"))
}

fn tracking() -> Tracking {
    Tracking { job: JOB, shard: SHARD, interval: moving(), rows: 0, bytes: 0, change: RowChecksum::default() }
}

/// Links the moving range as of `snapshot` into a store with the control rows of `target`, and opens that.
fn link(source: &Fixture, snapshot: &StoreSnapshot, target: &GroupStore) -> Arc<GroupStore> {
    let staged = source.path("staged");
    let next = source.path("next");
    source.env.link_range(snapshot, &tracking(), &staged).unwrap();
    source.env.link_store(&staged, target, b"state", b"applied", &next).unwrap();
    source.env.open(&next).unwrap()
}

fn inodes(store: &GroupStore) -> BTreeSet<u64> {
    store.table_files().unwrap().keys().map(|file| file.metadata().unwrap().ino()).collect()
}

/// Adds a table with one row below level 0, and returns its inode.
fn add_table(source: &Fixture, name: &'static str) -> u64 {
    let scratch = Fixture::new();
    put(&scratch.store, &[(name, 10, value("v"))]);
    let all = Interval::all();
    let budget = ExportBudget { bytes: usize::MAX, scanned_bytes: usize::MAX };
    let rows = scratch.store.snapshot().export(RowKind::Version, SHARD, &all, ts(0), b"", budget).unwrap().rows;
    let (id, _, content) = TableBuilder::new(SHARD, all).unwrap().append(&rows).unwrap().finish().unwrap().unwrap();
    let tables = TableDir::open(source.path("tables")).unwrap();
    tables.append(id, 0, &content).unwrap();
    tables.ingest(id, &source.store).unwrap();
    source.path("tables").join(id.to_string()).metadata().unwrap().ino()
}

fn sweep_all(store: &GroupStore) -> usize {
    let mut bytes = 0;
    loop {
        let progress = store.sweep(1 << 20).unwrap();
        bytes += progress.bytes;
        if !progress.more {
            return bytes;
        }
    }
}

#[test]
fn a_link_shares_the_files_of_its_range_and_has_no_other_rows() {
    let source = Fixture::new();
    let target = Fixture::new();
    let tables = ["a", "c", "e"].map(|name| add_table(&source, name));
    // These share one flushed file.
    put(&source.store, &[("b", 11, value("v")), ("c2", 11, value("v")), ("d", 11, value("v"))]);
    let linked = link(&source, &source.store.snapshot(), &target.store);

    assert_eq!(tables.map(|inode| inodes(&linked).contains(&inode)), [false, true, false]);
    let keys = |store: &Arc<GroupStore>| -> Vec<_> {
        collect(store, &Interval::all(), 99, false).into_iter().map(|(key, ..)| key).collect()
    };
    assert_eq!(keys(&linked), ["c", "c2"]);
    assert_eq!(keys(&source.store), ["a", "b", "c", "c2", "d", "e"]);
    // A merge may later bring the neighbouring keys into the same shard.
    put(&linked, &[("b2", 5, value("v"))]);
    assert_eq!(keys(&linked), ["b2", "c", "c2"]);
    linked.compact().unwrap();
    assert_eq!(keys(&linked), ["b2", "c", "c2"]);
    assert!(inodes(&linked).is_disjoint(&inodes(&source.store)), "the hidden rows are reclaimed");
    assert_eq!(keys(&source.store).len(), 6, "a compaction of one store leaves the other's files");
}

#[test]
fn a_link_undoes_the_writes_after_its_snapshot() {
    let source = Fixture::new();
    let target = Fixture::new();
    let kind = RecordKind::Idempotency;
    let mut batch = source.store.batch();
    batch.put_version(SHARD, &key("c"), ts(10), &value("old")).unwrap();
    batch.put_record(SHARD, b"c", kind, b"removed", "old".into()).unwrap();
    batch.commit().unwrap();
    let snapshot = source.store.snapshot();

    let mut batch = source.store.batch();
    batch.set_tracking(vec![tracking()]);
    batch.put_version(SHARD, &key("c"), ts(10), &value("replaced")).unwrap();
    batch.put_version(SHARD, &key("c"), ts(20), &value("added")).unwrap();
    batch.delete_record(SHARD, b"c", kind, b"removed").unwrap();
    batch.put_record(SHARD, b"c", kind, b"added", "new".into()).unwrap();
    batch.commit().unwrap();

    let linked = link(&source, &snapshot, &target.store);
    let checksum = |snapshot: &StoreSnapshot| snapshot.checksum(SHARD, &moving(), ts(0)).unwrap();
    assert_eq!(checksum(&linked.snapshot()), checksum(&snapshot));
    assert_eq!(checksum(&snapshot).rows, 2);
    assert_eq!(linked.snapshot().strays(&[(SHARD, moving())], &[]).unwrap(), 0, "the tracker is gone");
}

#[test]
fn a_linked_store_has_the_control_rows_of_its_target() {
    let source = Fixture::new();
    let target = Fixture::new();
    let mut batch = source.store.batch();
    batch.put_catalog_row(b"name", Some("source".into()));
    batch.put_meta(MetaKey::LandmarksBefore(7), "source".into());
    batch.put_comparison("source".into());
    batch.commit().unwrap();
    let mut batch = target.store.batch();
    batch.put_meta(MetaKey::Landmarks, "target".into());
    batch.commit().unwrap();

    let linked = link(&source, &source.store.snapshot(), &target.store);
    assert_eq!(linked.durable_applied_state().unwrap(), "applied");
    assert_eq!(linked.meta(MetaKey::GroupState).unwrap().unwrap(), "state");
    assert_eq!(linked.meta(MetaKey::Landmarks).unwrap().unwrap(), "target");
    assert_eq!(linked.meta(MetaKey::LandmarksBefore(7)).unwrap(), None);
    assert_eq!(linked.comparison().unwrap(), None);
    assert!(linked.catalog_rows().unwrap().is_empty());
}

#[test]
fn no_sweep_reads_a_linked_range_again() {
    const ROWS: usize = 4 << 10;
    const VALUE_BYTES: usize = 4 << 10;
    let source = Fixture::new();
    let target = Fixture::new();
    source.env.persist_spans();
    put(&source.store, &[("a", 10, value("v")), ("e", 10, value("v"))]);
    let mut batch = source.store.batch();
    for n in 0..ROWS {
        batch.put_version(SHARD, &key(format!("c/{n:04}")), ts(10), &value(vec![7_u8; VALUE_BYTES])).unwrap();
    }
    batch.commit().unwrap();
    source.store.set_gc(rule(Interval::all(), 100, false));
    source.store.flush().unwrap();
    sweep_all(&source.store);

    let linked = link(&source, &source.store.snapshot(), &target.store);
    linked.set_gc(rule(moving(), 100, false));
    linked.flush().unwrap();
    let read = sweep_all(&linked);
    assert!(read < ROWS * VALUE_BYTES / 2, "{read}");
    assert_eq!(collect(&linked, &Interval::all(), 100, false).len(), ROWS);
}

#[test]
fn a_link_to_another_file_system_fails_instead_of_copying() {
    let source = Fixture::new();
    let device = |path: &Path| path.metadata().unwrap().dev();
    let mut candidates = ["/dev/shm", env!("CARGO_TARGET_TMPDIR")].map(Path::new).into_iter();
    let other = candidates.find(|path| device(path) != device(source.root.path())).expect("a second file system");
    let elsewhere = tempfile::tempdir_in(other).unwrap();
    let linked = source.env.link_range(&source.store.snapshot(), &tracking(), &elsewhere.path().join("staged"));
    assert!(linked.unwrap_err().to_string().contains("creating a hard link"));
    assert_eq!(elsewhere.path().read_dir().unwrap().count(), 0);
}
