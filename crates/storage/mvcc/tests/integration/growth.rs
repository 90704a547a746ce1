//! Counts what grows with one store. A backup and a move cost the same per row at any size, and nothing that commits
//! or a full disk wait for grows with it.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_mvcc::{
    ChecksumScan, CommitRange, DigestScope, ExportBudget, GcRules, GroupStore, LiveRead, RowKind, StoreEnv,
    StoreEnvOptions, Stored, TableBuilder, TableDir,
};
use drover_types::{End, Interval, Timestamp};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use crate::derived::{fill, name, names};
use crate::support::*;

const MIB: usize = 1 << 20;
/// The versions that iterators pass, and the blocks and bytes that they read from table files.
const READS: [PerfMetric; 3] =
    [PerfMetric::InternalKeySkippedCount, PerfMetric::BlockReadCount, PerfMetric::BlockReadByte];

/// This thread's counters during `work`.
fn count<const N: usize>(metrics: [PerfMetric; N], work: impl FnOnce()) -> [u64; N] {
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counters = PerfContext::default();
    counters.reset();
    work();
    metrics.map(|metric| counters.metric(metric))
}

pub fn wait_for_compactions(store: &GroupStore) {
    while store.is_busy() || store.stats().pending_compaction_bytes > 0 {
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Flushes and sweeps as a replica does. Returns the bytes that the sweep has scanned or rewritten.
pub fn maintain(store: &GroupStore, rules: GcRules) -> usize {
    store.set_gc(rules);
    store.flush().unwrap();
    let mut bytes = 0;
    loop {
        let step = store.sweep(MIB).unwrap();
        bytes += step.bytes;
        if !step.more {
            return bytes;
        }
    }
}

/// Writes `rows` values of 1,000 bytes that compress to half, in scattered order.
fn load(store: &GroupStore, rows: u64) {
    let random = noise(0, 4 * MIB);
    for first in (0..rows).step_by(1_000) {
        let mut batch = store.batch();
        for n in first..first + 1_000 {
            let at = (n * 500) as usize % (random.len() - 500);
            let stored = value([&random[at..at + 500], &[0; 500][..]].concat());
            batch.put_version(SHARD, &key(format!("{:08}", n * 7_919 % rows)), ts(1), &stored).unwrap();
        }
        batch.commit().unwrap();
    }
    store.flush().unwrap();
    wait_for_compactions(store);
}

/// Reads pages of 2 MiB, each from a new snapshot.
fn back_up(store: &Arc<GroupStore>) {
    let mut next = Some(Bytes::new());
    while let Some(start) = next.take() {
        let rest = Interval::new(start, End::Unbounded).unwrap();
        let mut rows = 0;
        let mut visit = |key, _| {
            rows += 1;
            next = (rows > 2_000).then_some(key);
            if next.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let read = LiveRead { at: ts(1), dead_by: ts(1), reverse: false };
        store.snapshot().scan_live(SHARD, &rest, read, &mut visit).unwrap();
    }
}

/// Exports chunks of 256 KiB, each from a new snapshot, and ingests them in tables of 8 MiB.
fn copy(source: &Arc<GroupStore>, target: &Fixture) {
    let all = Interval::all();
    let tables = TableDir::open(target.path("tables")).unwrap();
    let budget = ExportBudget { bytes: 256 << 10, scanned_bytes: 8 * MIB };
    let mut cursor = Bytes::new();
    let mut done = false;
    while !done {
        let from = cursor.clone();
        let mut builder = TableBuilder::new(SHARD, all.clone()).unwrap();
        while !done && builder.file_bytes() < 8 << 20 {
            let chunk = source.snapshot().export(RowKind::Version, SHARD, &all, ts(0), &cursor, budget).unwrap();
            builder = builder.append(&chunk.rows).unwrap();
            cursor = chunk.cursor;
            done = chunk.done;
        }
        let garbage_from = builder.garbage_from();
        let Some((id, summary, content)) = builder.finish().unwrap() else { break };
        tables.append(id, 0, &content).unwrap();
        let to = (!done).then_some(&cursor[..]);
        tables.ingest_copy(id, &target.store, &summary, &all, (&from[..], to), garbage_from).unwrap();
        tables.take_unplaced();
        assert!(tables.remove_one(1).unwrap());
    }
}

/// A store that may keep as many files open as a node's do by default.
fn with_many_files() -> Fixture {
    let root = tempfile::tempdir().unwrap();
    let env = StoreEnv::new(StoreEnvOptions { max_open_files: 16_384, ..StoreEnvOptions::default() }).unwrap();
    Fixture { store: env.open(&root.path().join("live")).unwrap(), env, root }
}

/// The [`READS`] of each phase of a backup and a move, per megabyte. Checks that the cleanup reads no rows.
fn costs(megabytes: u64) -> [(&'static str, [u64; 3]); 3] {
    let source = Fixture::new();
    let target = with_many_files();
    let all = Interval::all();
    load(&source.store, megabytes * 1_000);
    let checksum = || {
        let snapshot = source.store.snapshot();
        let mut scan = ChecksumScan::new(SHARD, &all, ts(0));
        while snapshot.advance_checksum(&mut scan, MIB).unwrap().is_none() {}
    };
    let costs = [
        ("backup", count(READS, || back_up(&source.store))),
        ("copy", count(READS, || copy(&source.store, &target))),
        ("checksum", count(READS, checksum)),
    ];
    delete(&source.store, &all);
    source.store.flush().unwrap();
    // At most eight flushed files remain.
    let left = source.store.stats().live_sst_bytes;
    assert!(left < 8 * (32 << 20), "the source still has {left} bytes");
    assert_eq!(maintain(&target.store, rule(all.clone(), 1, false)), 0, "the copy is neither scanned nor merged");
    costs.map(|(phase, counts)| (phase, counts.map(|count| count / megabytes)))
}

#[test]
#[ignore = "deep tier"]
fn a_backup_and_a_move_cost_the_same_per_row_at_ten_times_the_size() {
    for ((phase, small), (_, large)) in costs(300).into_iter().zip(costs(3_000)) {
        println!("{phase}: {small:?} per MB of 300, and {large:?} per MB of 3,000");
        assert!(small.into_iter().zip(large).all(|(small, large)| (1..small * 3 / 2).contains(&large)), "{phase}");
    }
}

/// A store that is past its first sweep. Each value is so large that it has a span of its own.
fn with_spans(spans: u64) -> Fixture {
    let fixture = Fixture::new();
    let large = value(vec![7; 700 << 10]);
    fixture.env.persist_spans();
    (0..spans).for_each(|n| fill(&fixture.store, [n], 1, &large));
    maintain(&fixture.store, rule(Interval::all(), 1, false));
    fixture.store.flush().unwrap();
    fixture
}

/// The keys with a version above `after`, and how many rows the search has read.
pub fn changes(store: &Arc<GroupStore>, after: u64) -> (Vec<Bytes>, usize) {
    let mut keys = Vec::new();
    let mut rows = 0;
    let mut visit = |key, _, _, version: Option<Stored>| {
        keys.extend(version.map(|_| key));
        rows += 1;
        ControlFlow::Continue(())
    };
    let commits = CommitRange { after: ts(after), through: Timestamp::MAX };
    store.snapshot().scan_versions(SHARD, &Interval::all(), commits, None, &mut visit).unwrap();
    (keys, rows)
}

pub fn delete(store: &GroupStore, keys: &Interval) {
    let mut batch = store.batch();
    batch.delete_range(SHARD, keys);
    batch.commit().unwrap();
}

#[test]
fn the_release_of_a_range_writes_no_row_for_each_of_its_spans() {
    let mut fixture = with_spans(600);
    let [comparisons] = count([PerfMetric::UserKeyComparisonCount], || delete(&fixture.store, &names(1, 599)));
    assert!(comparisons < 600, "inserting a row takes several comparisons, and there were {comparisons}");
    fixture.store.flush().unwrap();
    fixture = fixture.reopen();
    assert_eq!(changes(&fixture.store, 0).0, [name(0), name(599)]);
    maintain(&fixture.store, rule(Interval::all(), 1, false));
    assert!(fixture.store.size_estimator().unwrap().bytes(SHARD, &Interval::all()) < 3 << 20);
}

#[test]
fn a_range_that_is_deleted_around_a_sweep_hides_no_change_beside_it() {
    let Fixture { store, .. } = &with_spans(10);
    fill(store, [2], 5, &value("changed"));
    fill(store, [6], 2, &value("changed"));
    store.set_gc(rule(Interval::all(), 2, false));
    store.flush().unwrap();
    // This begins the span of key 6, and ends between its versions.
    assert!(store.sweep(1).unwrap().more);
    delete(store, &names(3, 9));
    while store.sweep(MIB).unwrap().more {}
    assert_eq!(changes(store, 2).0, [name(2)]);
}

#[test]
fn flushes_and_sweeps_reach_the_spans_of_every_step() {
    let mut fixture = with_spans(600);
    fill(&fixture.store, 0..600, 2, &value("changed"));
    fixture.store.flush().unwrap();
    fill(&fixture.store, [599], 3, &Stored::Tombstone);
    fixture.store.flush().unwrap();
    fixture = fixture.reopen();
    assert_eq!(changes(&fixture.store, 2), (vec![name(599)], 2), "a span that was left open would be read");

    let Fixture { store, .. } = &with_spans(600);
    assert!(!store.has_garbage_at(ts(2)));
    fill(store, [599], 2, &Stored::Tombstone);
    assert!(store.has_garbage_at(ts(2)));
    maintain(store, rule(Interval::all(), 2, false));
    assert_eq!(store.snapshot().newest(SHARD, &key(name(599))).unwrap(), None);
}

#[test]
fn a_full_disk_reads_only_the_spans_that_may_have_garbage() {
    let Fixture { store, .. } = &with_spans(100);
    fill(store, [50], 2, &value(vec![7; 700 << 10]));
    store.limit_space(64 << 20, u64::MAX);
    let scanned = maintain(store, rule(Interval::all(), 1, false));
    assert!((MIB..4 * MIB).contains(&scanned), "{scanned}");
}

#[test]
fn a_hold_keeps_what_a_digest_in_steps_has_yet_to_read() {
    let Fixture { store, .. } = &Fixture::new();
    (1..=3).for_each(|at| put(store, &[("k", at, value("v"))]));
    maintain(store, rule(Interval::all(), 1, false));
    let scopes = [DigestScope { shard: SHARD, interval: Interval::all(), safe_point: ts(1) }];
    let snapshot = store.snapshot();
    let hold = store.hold_gc();
    let before = snapshot.digest(&scopes, &[]).unwrap();
    store.set_gc(rule(Interval::all(), 3, false));
    store.compact().unwrap();
    assert_eq!((snapshot.digest(&scopes, &[]).unwrap(), store.gc_awaits_flush()), (before, true));
    drop((snapshot, hold));
    store.compact().unwrap();
    assert_eq!(versions(store, "k"), [3]);
}
