//! Tests copying a live interval between stores: chunks, the tracker of concurrent writes, and both sides' checksums.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_mvcc::{
    ChecksumScan, CopyMark, CopyMarks, ExportBudget, GcRule, GcRules, GroupStore, RawRow, RecordKind, RowChecksum,
    RowKind, Stored, Tracking,
};
use drover_types::{Interval, JobId, LogicalKey, ShardId};
use proptest::prelude::*;
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use crate::support::*;

const JOB: JobId = JobId(5);
const TARGET: ShardId = ShardId(90);

/// Returns the tracking state of a newly armed job, as the source's state machine would keep it.
fn armed(interval: &Interval) -> Vec<Tracking> {
    let change = RowChecksum::default();
    vec![Tracking { job: JOB, shard: SHARD, interval: interval.clone(), rows: 0, bytes: 0, change }]
}

fn budget(bytes: usize) -> ExportBudget {
    ExportBudget { bytes, scanned_bytes: usize::MAX }
}

/// One write to the source.
#[derive(Debug, Clone)]
enum Write {
    Version {
        key: u8,
        family: u8,
        put: bool,
    },
    /// Overwrites the most recently written version.
    Overwrite {
        put: bool,
    },
    Record {
        key: u8,
        name: u8,
        value: u8,
    },
    DeleteRecord {
        key: u8,
        name: u8,
    },
}

fn any_write() -> impl Strategy<Value = Write> {
    prop_oneof![
        6 => (0u8..8, 0u8..2, any::<bool>()).prop_map(|(key, family, put)| Write::Version { key, family, put }),
        1 => any::<bool>().prop_map(|put| Write::Overwrite { put }),
        3 => (0u8..8, 0u8..3, any::<u8>()).prop_map(|(key, name, value)| Write::Record { key, name, value }),
        1 => (0u8..8, 0u8..3).prop_map(|(key, name)| Write::DeleteRecord { key, name }),
    ]
}

/// Generates the writes that happen between steps of the copy.
fn any_history() -> impl Strategy<Value = Vec<Vec<Write>>> {
    proptest::collection::vec(proptest::collection::vec(any_write(), 0..6), 1..12)
}

struct Source {
    fixture: Fixture,
    tracking: Vec<Tracking>,
    now: u64,
    last: Option<LogicalKey>,
}

impl Source {
    fn write(&mut self, writes: &[Write]) {
        let mut batch = self.fixture.store.batch();
        batch.set_tracking(self.tracking.clone());
        batch.set_max_commit_ts(ts(self.now));
        for write in writes {
            // Every third value expires soon.
            let expiry = |n: u64| (n % 3 == 1).then(|| ts(n + 2));
            let stored = |put: bool, n: u64| match put {
                true => Stored::Put { value: vec![n as u8; 3].into(), expire_at: expiry(n) },
                false => Stored::Tombstone,
            };
            match write {
                Write::Version { key, family, put } => {
                    self.now += 1;
                    let family = drover_types::KeyFamily(*family);
                    let suffix = if family.0 == 0 { Bytes::new() } else { "s".into() };
                    let key = LogicalKey { route_key: vec![*key].into(), family, suffix };
                    batch.put_version(SHARD, &key, ts(self.now), &stored(*put, self.now)).unwrap();
                    self.last = Some(key);
                }
                Write::Overwrite { put } => {
                    if let Some(key) = &self.last {
                        batch.put_version(SHARD, key, ts(self.now), &stored(*put, self.now + 100)).unwrap();
                    }
                }
                Write::Record { key, name, value } => {
                    let value = Bytes::from(vec![*value; 2]);
                    batch.put_record(SHARD, &[*key], RecordKind::TxnOutcome, &[*name], value).unwrap();
                }
                Write::DeleteRecord { key, name } => {
                    batch.delete_record(SHARD, &[*key], RecordKind::TxnOutcome, &[*name]).unwrap();
                }
            }
        }
        self.tracking = batch.tracking().to_vec();
        batch.commit().unwrap();
    }
}

/// Imports rows in one batch and returns the updated checksum. Rows from the initial, key-ordered copy are new.
fn import(
    store: &GroupStore,
    rows: &[RawRow],
    are_new: bool,
    interval: &Interval,
    checksum: RowChecksum,
) -> RowChecksum {
    let mut batch = store.batch();
    let checksum = rows.iter().fold(checksum, |checksum, row| {
        row.check(interval).unwrap();
        checksum.plus(batch.import(TARGET, row, are_new).unwrap())
    });
    batch.commit().unwrap();
    checksum
}

/// Exports all rows of an interval without a size limit.
fn export_all(store: &std::sync::Arc<GroupStore>, shard: ShardId, interval: &Interval, safe_point: u64) -> Vec<RawRow> {
    let snapshot = store.snapshot();
    let all = |kind| {
        let chunk = snapshot.export(kind, shard, interval, ts(safe_point), b"", budget(usize::MAX)).unwrap();
        assert!(chunk.done);
        chunk.rows
    };
    [all(RowKind::Version), all(RowKind::Record)].concat()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    /// The copy and its checksum end up equal to the source's, regardless of concurrent writes, chunk boundaries, the
    /// time of the source's checksum scan and its garbage collection progress.
    #[test]
    fn copy_matches_the_source_despite_concurrent_writes(
        before in proptest::collection::vec(any_write(), 0..40),
        history in any_history(),
        (from, len) in (0u8..7, 1u8..8),
        open: bool,
        safe_back in 0u64..30,
        bytes in 1usize..200,
        scanned in 1usize..200,
        collects: bool,
        marked_steps: u16,
        scan_at in 0usize..12,
    ) {
        let end = if open { drover_types::End::Unbounded } else { drover_types::End::Key(vec![from + len].into()) };
        let interval = Interval::new(vec![from], end).unwrap();
        let mut source = Source { fixture: Fixture::new(), tracking: Vec::new(), now: 0, last: None };
        let target = Fixture::new();
        source.write(&before);
        let safe_point = source.now.saturating_sub(safe_back);
        // The gates reject writes at or below the safe point, so do not overwrite a version there.
        source.last = source.last.filter(|_| source.now > safe_point);
        if collects {
            source.fixture.store.flush().unwrap();
            let rule = GcRule { shard: SHARD, interval: Interval::all(), safe_point: ts(safe_point), pinned: false };
            source.fixture.store.set_gc(GcRules(vec![rule]));
            source.fixture.store.compact().unwrap();
        }
        source.tracking = armed(&interval);

        let budget = ExportBudget { bytes, scanned_bytes: scanned };
        let mut cursors: BTreeMap<RowKind, (Bytes, bool)> =
            [RowKind::Version, RowKind::Record].map(|kind| (kind, (Bytes::new(), false))).into();
        let mut next = 0;
        let mut base = None;
        let mut checksum = RowChecksum::default();
        let mut marks = CopyMarks::default();
        for step in 0.. {
            if let Some(writes) = history.get(step) {
                source.write(writes);
            }
            let snapshot = source.fixture.store.snapshot();
            if step == scan_at {
                let change = source.tracking[0].change;
                let checksum = snapshot.checksum(SHARD, &interval, ts(safe_point)).unwrap();
                let mut scan = ChecksumScan::new(SHARD, &interval, ts(safe_point));
                let steps = std::iter::from_fn(|| Some(snapshot.advance_checksum(&mut scan, scanned).unwrap()));
                prop_assert_eq!(steps.flatten().next(), Some(checksum), "the checksum must not depend on step size");
                base = Some(checksum.minus(change));
            }
            if let Some((kind, (cursor, done))) = cursors.iter_mut().find(|(_, (_, done))| !done) {
                let chunk = snapshot.export(*kind, SHARD, &interval, ts(safe_point), cursor, budget).unwrap();
                prop_assert!(chunk.done || chunk.cursor > *cursor, "no progress");
                checksum = import(&target.store, &chunk.rows, true, &interval, checksum);
                // Leave some chunks unmarked, as if another driver had copied them.
                if marked_steps >> (step % 16) & 1 == 1 {
                    let to = (!chunk.done).then(|| chunk.cursor.clone());
                    marks.copied(*kind, cursor, CopyMark { to, listed: source.tracking[0].rows });
                }
                (*cursor, *done) = (chunk.cursor, chunk.done);
            } else {
                let chunk = snapshot.export_tracked(SHARD, JOB, next, &marks, budget).unwrap();
                checksum = import(&target.store, &chunk.rows, false, &interval, checksum);
                next = chunk.next;
                if chunk.done && step >= history.len() && step > scan_at {
                    break;
                }
            }
        }
        prop_assert_eq!(next, source.tracking[0].rows);
        prop_assert_eq!(base.unwrap().plus(source.tracking[0].change), checksum, "the checksums differ");
        let ours = export_all(&source.fixture.store, SHARD, &interval, safe_point);
        prop_assert_eq!(&ours, &export_all(&target.store, TARGET, &interval, 0));
        prop_assert_eq!(target.store.snapshot().checksum(TARGET, &Interval::all(), ts(0)).unwrap(), checksum);
    }
}

/// Hazard H5.
#[test]
fn versions_of_one_key_can_span_chunks() {
    let source = Fixture::new();
    let target = Fixture::new();
    let mut batch = source.store.batch();
    for at in 1..=10_000 {
        batch.put_version(SHARD, &key("hot"), ts(at), &value("x")).unwrap();
    }
    batch.commit().unwrap();
    let mut cursor = Bytes::new();
    let mut chunks = 0;
    let mut checksum = RowChecksum::default();
    loop {
        let chunk = source.store.snapshot().export(
            RowKind::Version,
            SHARD,
            &Interval::all(),
            ts(5_000),
            &cursor,
            budget(4_000),
        );
        let chunk = chunk.unwrap();
        assert!(chunk.rows.iter().map(RawRow::bytes).sum::<usize>() <= 4_000);
        checksum = import(&target.store, &chunk.rows, true, &Interval::all(), checksum);
        cursor = chunk.cursor;
        chunks += 1;
        if chunk.done {
            break;
        }
    }
    // The copy has all versions above the safe point, plus the one at it.
    assert_eq!((checksum.rows, chunks > 20), (5_001, true));
    assert_eq!(checksum, source.store.snapshot().checksum(SHARD, &Interval::all(), ts(5_000)).unwrap());
}

/// Hazard H15.
#[test]
fn empty_chunk_still_makes_progress() {
    let fixture = Fixture::new();
    put(&fixture.store, &[("a", 3, Stored::Tombstone), ("a", 2, value("x")), ("b", 1, value("y"))]);
    let small = ExportBudget { bytes: 1_000, scanned_bytes: 1 };
    let snapshot = fixture.store.snapshot();
    let export =
        |after: &[u8]| snapshot.export(RowKind::Version, SHARD, &Interval::all(), ts(9), after, small).unwrap();
    let mut cursor = Bytes::new();
    let mut rows = Vec::new();
    for _ in 0..3 {
        let chunk = export(&cursor);
        assert!(chunk.cursor > cursor && !chunk.done);
        cursor = chunk.cursor;
        rows = [rows, chunk.rows].concat();
    }
    assert_eq!((rows.len(), export(&cursor).done), (1, true), "no version of the deleted key is exported");
}

/// Hazard H9.
#[test]
fn tombstones_and_expiries_are_copied_to_the_target() {
    let source = Fixture::new();
    let target = Fixture::new();
    let expiring = Stored::Put { value: "x".into(), expire_at: Some(ts(8)) };
    put(&source.store, &[("deleted", 3, value("x")), ("expires", 4, expiring), ("stays", 5, value("y"))]);
    put(&source.store, &[("deleted", 6, Stored::Tombstone)]);
    let whole = Interval::all();
    // Retain history from timestamp 2 onward.
    import(&target.store, &export_all(&source.store, SHARD, &whole, 2), true, &whole, RowChecksum::default());
    let seen = |fixture: &Fixture, shard, at| {
        let snapshot = fixture.store.snapshot();
        ["deleted", "expires", "stays"].map(|name| snapshot.visible(shard, &key(name), ts(at)).unwrap())
    };
    for at in 2..10 {
        assert_eq!(seen(&source, SHARD, at), seen(&target, TARGET, at), "at {at}");
    }
    assert_eq!(seen(&target, TARGET, 9)[0], Some((ts(6), Stored::Tombstone)));
}

/// Hazard H19.
#[test]
fn open_snapshot_still_sees_a_deleted_range() {
    let fixture = Fixture::new();
    put(&fixture.store, &[("a", 1, value("x")), ("b", 1, value("y")), ("b", 2, value("z"))]);
    let mut batch = fixture.store.batch();
    batch.put_record(SHARD, b"b", RecordKind::TxnMarker, b"n", "r".into()).unwrap();
    batch.put_lock(SHARD, &key("b"), "l".into());
    batch.commit().unwrap();
    fixture.store.flush().unwrap();
    let earlier_snapshot = fixture.store.snapshot();
    let rows = |snapshot: &drover_mvcc::StoreSnapshot| {
        let export =
            |kind| snapshot.export(kind, SHARD, &Interval::all(), ts(0), b"", budget(usize::MAX)).unwrap().rows;
        [export(RowKind::Version), export(RowKind::Record)].concat().len()
    };

    let mut batch = fixture.store.batch();
    batch.delete_range(SHARD, &interval("b", None));
    batch.commit().unwrap();
    fixture.store.flush().unwrap();
    fixture.store.compact().unwrap();
    assert_eq!(rows(&fixture.store.snapshot()), 1, "the range is deleted");
    assert_eq!(rows(&earlier_snapshot), 4);
    assert_eq!(earlier_snapshot.visible(SHARD, &key("b"), ts(2)).unwrap(), Some((ts(2), value("z"))));
    assert_eq!(earlier_snapshot.lock(SHARD, &key("b")).unwrap(), Some("l".into()));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    /// Rows of every kind sort by route key first, so copying or deleting an interval covers all rows of its route
    /// keys.
    ///
    /// Hazard H10.
    #[test]
    fn interval_contains_exactly_the_rows_of_its_route_keys(
        mut names in proptest::collection::btree_set(proptest::collection::vec(any::<u8>(), 0..4), 1..6),
        (start, end) in (proptest::collection::vec(any::<u8>(), 0..3), proptest::collection::vec(any::<u8>(), 1..3)),
        family in 1u8..,
        suffix in proptest::collection::vec(any::<u8>(), 0..4),
        name in proptest::collection::vec(any::<u8>(), 0..4),
    ) {
        let end = if start < end { drover_types::End::Key(end.into()) } else { drover_types::End::Unbounded };
        // Ensure that the interval contains at least one key.
        names.insert(start.clone());
        let interval = Interval::new(start, end).unwrap();
        let fixture = Fixture::new();
        let mut batch = fixture.store.batch();
        let kinds = [RecordKind::Idempotency, RecordKind::TxnOutcome, RecordKind::TxnMarker];
        for route_key in &names {
            let plain = key(route_key.clone());
            let field = LogicalKey { family: drover_types::KeyFamily(family), suffix: suffix.clone().into(), ..plain.clone() };
            for logical in &[plain, field] {
                batch.put_version(SHARD, logical, ts(1), &value("x")).unwrap();
                batch.put_lock(SHARD, logical, "l".into());
            }
            for kind in kinds {
                batch.put_record(SHARD, route_key, kind, &name, "r".into()).unwrap();
            }
        }
        batch.commit().unwrap();
        let inside = names.iter().filter(|name| interval.contains(name)).count();
        let of = |keys: usize| keys * (2 + kinds.len());
        prop_assert_eq!(export_all(&fixture.store, SHARD, &interval, 0).len(), of(inside));

        let mut batch = fixture.store.batch();
        batch.delete_range(SHARD, &interval);
        batch.commit().unwrap();
        prop_assert!(export_all(&fixture.store, SHARD, &interval, 0).is_empty());
        prop_assert_eq!(export_all(&fixture.store, SHARD, &Interval::all(), 0).len(), of(names.len() - inside));
        for route_key in &names {
            let lock = fixture.store.snapshot().lock(SHARD, &key(route_key.clone())).unwrap();
            prop_assert_eq!(lock.is_none(), interval.contains(route_key));
        }
    }
}

#[test]
fn row_larger_than_the_budget_gets_its_own_chunk() {
    let fixture = Fixture::new();
    put(&fixture.store, &[("a", 1, value(vec![1; 9_000])), ("b", 1, value("y"))]);
    let chunk =
        fixture.store.snapshot().export(RowKind::Version, SHARD, &Interval::all(), ts(0), b"", budget(10)).unwrap();
    assert_eq!((chunk.rows.len(), chunk.done), (1, false));
}

#[test]
fn tracked_rows_in_table_files_share_the_reads_of_their_blocks() {
    const ROWS: u64 = 2_000;
    let fixture = Fixture::new();
    let mut batch = fixture.store.batch();
    batch.set_tracking(armed(&Interval::all()));
    for n in 0..ROWS {
        batch.put_version(SHARD, &key(format!("{:04}", n * 7 % ROWS)), ts(1), &value(noise(n, 100))).unwrap();
    }
    batch.commit().unwrap();
    fixture.store.flush().unwrap();
    let snapshot = fixture.store.snapshot();
    let mut counters = PerfContext::default();
    set_perf_stats(PerfStatsLevel::EnableCount);
    counters.reset();
    let chunk = snapshot.export_tracked(SHARD, JOB, 0, &CopyMarks::default(), budget(usize::MAX)).unwrap();
    let reads = counters.metric(PerfMetric::BlockReadCount);
    assert_eq!(chunk.rows.len() as u64, ROWS);
    assert!((1..ROWS / 20).contains(&reads), "{reads}");
}

#[test]
fn deleting_a_range_preserves_adjacent_keys() {
    let fixture = Fixture::new();
    let rows = |fixture: &Fixture| export_all(&fixture.store, SHARD, &Interval::all(), 0).len();
    put(&fixture.store, &[("a", 1, value("x")), ("b", 1, value("x")), ("c", 1, value("x"))]);
    let mut batch = fixture.store.batch();
    batch.set_tracking(armed(&interval("b", Some("c"))));
    batch.put_record(SHARD, b"b", RecordKind::TxnMarker, b"n", "r".into()).unwrap();
    batch.put_lock(SHARD, &key("b"), "l".into());
    batch.commit().unwrap();
    assert_eq!(rows(&fixture), 4);
    let tracked = |fixture: &Fixture| {
        fixture.store.snapshot().export_tracked(SHARD, JOB, 0, &CopyMarks::default(), budget(99)).unwrap().rows.len()
    };
    assert_eq!(tracked(&fixture), 1);

    let mut batch = fixture.store.batch();
    batch.put_version(SHARD, &key("b"), ts(2), &value("late")).unwrap();
    batch.delete_range(SHARD, &interval("b", Some("c")));
    batch.delete_tracker(SHARD, JOB);
    batch.put_version(SHARD, &key("a"), ts(2), &value("next to it")).unwrap();
    batch.commit().unwrap();
    assert_eq!((rows(&fixture), tracked(&fixture)), (3, 0));
    assert_eq!(fixture.store.snapshot().lock(SHARD, &key("b")).unwrap(), None);
    fixture.store.flush().unwrap();
    let fixture = fixture.reopen();
    assert_eq!((rows(&fixture), tracked(&fixture)), (3, 0));

    let mut batch = fixture.store.batch();
    batch.delete_range(SHARD, &Interval::all());
    batch.commit().unwrap();
    assert_eq!(rows(&fixture), 0);
}

#[test]
fn orphaned_rows_are_detected_in_every_column_family() {
    let fixture = Fixture::new();
    let store = &fixture.store;
    put(store, &[("b", 1, value("v")), ("d", 1, value("v")), ("d", 2, value("v")), ("h", 1, Stored::Tombstone)]);
    let in_shard = |parts: &[(&'static str, &'static str)]| -> Vec<(ShardId, Interval)> {
        parts.iter().map(|(start, end)| (SHARD, interval(start, Some(end)))).collect()
    };
    let strays = |kept: &[(ShardId, Interval)]| store.snapshot().strays(kept, &[]).unwrap();
    for (kept, expect) in [
        (&[("a", "z")][..], 0),
        (&[("b", "c"), ("d", "e"), ("h", "i")], 0),
        (&[("h", "i"), ("a", "e")], 0),
        (&[("a", "e")], 1),
        (&[("c", "e")], 2),
        (&[("b", "c"), ("h", "i")], 1),
        (&[], 1),
    ] {
        assert_eq!(strays(&in_shard(kept)), expect, "{kept:?}");
    }
    assert_eq!(strays(&[(TARGET, Interval::all())]), 1, "only another shard is kept");

    let kept = [(SHARD, interval("a", Some("p")))];
    let mut batch = store.batch();
    batch.put_lock(SHARD, &key("q"), "lock".into());
    batch.commit().unwrap();
    assert_eq!(strays(&kept), 1, "a lock");
    let mut batch = store.batch();
    batch.put_record(SHARD, b"q", RecordKind::Idempotency, b"op", "record".into()).unwrap();
    batch.commit().unwrap();
    assert_eq!(strays(&kept), 2, "a record as well");
    let mut batch = store.batch();
    batch.delete_range(SHARD, &interval("p", None));
    batch.set_tracking(armed(&Interval::all()));
    batch.put_version(SHARD, &key("b"), ts(3), &value("w")).unwrap();
    batch.commit().unwrap();
    assert_eq!(strays(&kept), 1, "the tracker of a finished job");
    assert_eq!(store.snapshot().strays(&kept, &[(SHARD, JOB)]).unwrap(), 0);
}

#[test]
fn every_read_of_a_batch_sees_its_range_deletion() {
    let fixture = Fixture::new();
    let mut batch = fixture.store.batch();
    for name in ["b", "c", "d", "e"] {
        batch.put_version(SHARD, &key(name), ts(5), &value("old")).unwrap();
        batch.put_record(SHARD, name.as_bytes(), RecordKind::Idempotency, b"id", "old".into()).unwrap();
        batch.put_lock(SHARD, &key(name), "old".into());
    }
    batch.commit().unwrap();
    let copy = fixture.store.snapshot().export(RowKind::Version, SHARD, &Interval::point("d"), ts(0), b"", budget(999));
    let mut batch = fixture.store.batch();
    batch.delete_range(SHARD, &interval("c", Some("e")));
    for (name, kept) in [("b", true), ("c", false), ("e", true)] {
        assert_eq!(batch.newest(SHARD, &key(name)).unwrap().is_some(), kept);
        assert_eq!(batch.lock(SHARD, &key(name)).unwrap().is_some(), kept);
        assert_eq!(batch.record(SHARD, name.as_bytes(), RecordKind::Idempotency, b"id").unwrap().is_some(), kept);
    }
    assert_eq!(batch.import(SHARD, &copy.unwrap().rows[0], false).unwrap().rows, 1, "the row replaces nothing");
    let mut seen = Vec::new();
    let mut note = |name: Bytes| {
        seen.push(name);
        std::ops::ControlFlow::Continue(())
    };
    batch.scan_visible(SHARD, &Interval::all(), ts(9), &mut |name, _, _| note(name)).unwrap();
    batch.scan_locks(SHARD, &Interval::all(), &mut |name, _| note(name)).unwrap();
    assert_eq!(seen, ["b", "d", "e", "b", "e"], "versions, then locks");
    batch.commit().unwrap();
    assert_eq!((versions(&fixture.store, "c"), versions(&fixture.store, "d")), (vec![], vec![5]));
}
