//! The cache of heads and the list of recent writes.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use drover_mvcc::{
    CommitRange, ExportBudget, GroupStore, HeadKey, RowKind, StoreSnapshot, Stored, TableBuilder, TableDir, VersionHead,
};
use drover_types::{End, Interval, KeyFamily, LogicalKey};

use crate::support::*;

/// A key, its commit timestamp, its version with the first bytes of the value, and the value's length.
type Row = (Bytes, u64, Stored, usize);

pub fn name(n: u64) -> Bytes {
    format!("/registry/pods/{n:06}").into()
}

pub fn names(from: u64, to: u64) -> Interval {
    Interval::new(name(from), End::Key(name(to))).unwrap()
}

pub fn fill(store: &GroupStore, keys: impl IntoIterator<Item = u64>, at: u64, version: &Stored) {
    let mut batch = store.batch();
    keys.into_iter().for_each(|n| batch.put_version(SHARD, &key(name(n)), ts(at), version).unwrap());
    batch.commit().unwrap();
}

/// The first `limit` live rows.
fn heads(snapshot: &StoreSnapshot, range: &Interval, at: u64, reverse: bool, limit: usize) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut visit = |key: HeadKey<'_>, version: Option<(drover_types::Timestamp, VersionHead)>, _| {
        let row = version.map(|(at, head)| {
            (key.into(), at.raw(), head.with_value(head.first().to_vec().into()), head.value_bytes())
        });
        rows.extend(row.filter(|row| !row.2.is_absent_at(ts(at))));
        if rows.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    snapshot.scan_heads(SHARD, range, ts(at), reverse, &mut visit).unwrap();
    rows
}

/// The same, from whole values.
fn expected(snapshot: &StoreSnapshot, range: &Interval, at: u64, reverse: bool, limit: usize) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut visit = |key, commit_ts: drover_types::Timestamp, version: Stored| {
        if let (false, Stored::Put { value, expire_at }) = (version.is_absent_at(ts(at)), version) {
            let cut = Stored::Put { value: value.slice(..value.len().min(VersionHead::BYTES)), expire_at };
            rows.push((key, commit_ts.raw(), cut, value.len()));
        }
        if rows.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    snapshot.scan(SHARD, range, ts(at), reverse, &mut visit).unwrap();
    rows
}

/// Counts the live keys. Also returns the bytes of values that the store has read.
pub fn count(fixture: &Fixture, at: u64, reverse: bool) -> (usize, usize) {
    let mut rows = 0;
    let mut bytes = 0;
    let mut visit = |_: HeadKey<'_>, version: Option<(_, VersionHead)>, read_bytes| {
        rows += usize::from(version.is_some_and(|(_, head)| head.value_bytes() > 0));
        bytes += read_bytes;
        ControlFlow::Continue(())
    };
    fixture.store.snapshot().scan_heads(SHARD, &Interval::all(), ts(at), reverse, &mut visit).unwrap();
    (rows, bytes)
}

/// Ingests one version of each key, as a move does.
pub fn ingest(target: &Fixture, keys: std::ops::Range<u64>, at: u64) {
    let source = Fixture::new();
    let all = Interval::all();
    fill(&source.store, keys.start - 1..keys.end, at, &value("moved"));
    let budget = ExportBudget { bytes: usize::MAX, scanned_bytes: usize::MAX };
    let rows = source.store.snapshot().export(RowKind::Version, SHARD, &all, ts(0), b"", budget).unwrap().rows;
    let builder = TableBuilder::new(SHARD, all.clone()).unwrap().append(&rows[1..]).unwrap();
    let (id, summary, content) = builder.finish().unwrap().unwrap();
    let tables = TableDir::open(target.path("tables")).unwrap();
    tables.append(id, 0, &content).unwrap();
    let to = rows.last().map(|row| &row.key[..]);
    tables.ingest_between(id, &target.store, &summary, &all, &rows[0].key, to).unwrap();
}

#[test]
fn a_range_is_read_once_however_it_changes() {
    for reverse in [false, true] {
        let fixture = Fixture::new();
        let pod = value(vec![7; 4_096]);
        fill(&fixture.store, 0..1_000, 1, &pod);
        assert!(count(&fixture, 1, reverse).1 > 4_000_000);
        assert_eq!(count(&fixture, 1, !reverse), (1_000, 0));
        fill(&fixture.store, 500..2_000, 2, &pod);
        fill(&fixture.store, 0..10, 3, &Stored::Tombstone);
        assert_eq!(count(&fixture, 3, reverse), (1_990, 0));
        assert!(matches!(count(&fixture, 2, reverse), (2_000, 40_000..50_000)), "it reads the ten changed keys");
        fixture.store.set_gc(rule(Interval::all(), 3, false));
        fixture.store.compact().unwrap();
        assert_eq!(count(&fixture, 3, reverse), (1_990, 0));
    }
}

#[test]
fn the_cache_omits_small_values_and_what_exceeds_its_memory() {
    for (keys, bytes, percent_read) in [(1_000, 100, 100..=100), (30_000, 300, 10..=50)] {
        let fixture = Fixture::new();
        fill(&fixture.store, 0..keys, 1, &value(vec![7; bytes]));
        let [(_, first), (rows, second)] = [(); 2].map(|()| count(&fixture, 1, false));
        assert!(rows as u64 == keys && percent_read.contains(&(second * 100 / first)), "{rows}: {second} of {first}");
    }
}

/// Hazard H68.
#[test]
fn heads_agree_with_the_store_through_any_changes() {
    let fixture = Fixture::new();
    let mut draws = 0_u64;
    let mut safe_point = 0;
    let mut below = |bound: u64| {
        draws += 1;
        xxhash_rust::xxh3::xxh3_64(&draws.to_be_bytes()) % bound
    };
    let store = &fixture.store;
    let mut older = fixture.store.snapshot();
    for now in 10..300 {
        if below(3) == 0 {
            older = store.snapshot();
        }
        let from = 1 + below(1_200);
        let at = (now - below(4)).max(safe_point + 1);
        let bytes = noise(now, [0, 64, 65, 4_096, 4_096][below(5) as usize]).into();
        let put = Stored::Put { value: bytes, expire_at: (below(4) == 0).then_some(ts(now + 5)) };
        let mut batch = store.batch();
        let field = LogicalKey { family: KeyFamily(1), ..key(name(from)) };
        batch.put_version(SHARD, &field, ts(now), &put).unwrap();
        if below(12) == 0 {
            batch.delete_versions(SHARD, &names(from, from + 20));
        }
        batch.commit().unwrap();
        match below(60) {
            0 => ingest(&fixture, from..from + 50, now),
            1 => {
                safe_point = now - 2;
                store.set_gc(rule(Interval::all(), safe_point, false));
                store.compact().unwrap();
                older = store.snapshot();
            }
            2..6 => fill(store, from..from + 600, at, &put),
            6..20 => fill(store, (from..1_800).step_by(41), at, &Stored::Tombstone),
            _ => fill(store, (from..1_800).step_by(37), at, &put),
        }
        for snapshot in [&older, &store.snapshot()] {
            let from = below(1_500);
            let at = (now - below(3)).max(safe_point);
            let reverse = below(2) == 0;
            let range = if below(5) == 0 { Interval::all() } else { names(from, from + 1 + below(600)) };
            let limit = 1 + below(700) as usize;
            let [got, expect] = [heads, expected].map(|scan| scan(snapshot, &range, at, reverse, limit));
            assert!(got == expect, "step {now}: {:?}", got.iter().zip(&expect).find(|(got, expect)| got != expect));
        }
    }
}

/// Checks that the list and the scan find exactly the versions above `after`. Returns the rows that the scan read.
pub fn scanned_for_changes(fixture: &Fixture, range: &Interval, after: u64) -> usize {
    let snapshot = fixture.store.snapshot();
    let mut found = BTreeSet::new();
    assert!(snapshot.list_recent(SHARD, range, ts(after), &mut |key, at| found.extend([(key, at)])).unwrap());
    let [unlisted, all] = [StoreSnapshot::scan_unlisted, StoreSnapshot::scan_versions].map(|scan| {
        let mut rows = Vec::new();
        let mut visit = |key, at, _, version: Option<Stored>| {
            rows.push(version.map(|_| (key, at)));
            ControlFlow::Continue(())
        };
        let commits = CommitRange { after: ts(after), through: ts(u64::MAX) };
        scan(&snapshot, SHARD, range, commits, None, &mut visit).unwrap();
        rows
    });
    found.extend(unlisted.iter().flatten().cloned());
    assert!(found == all.into_iter().flatten().collect());
    unlisted.len()
}

/// Hazard H68.
#[test]
fn versions_that_are_not_listed_are_scanned() {
    let fixture = Fixture::new();
    let all = Interval::all();
    fill(&fixture.store, 0..100, 1, &value("v"));
    fixture.store.flush().unwrap();
    let fixture = fixture.reopen();
    fixture.store.set_opened_at(ts(1));
    fill(&fixture.store, 100..200, 2, &value("v"));
    assert_eq!([0, 1].map(|after| scanned_for_changes(&fixture, &all, after)), [200, 0]);

    ingest(&fixture, 300..350, 3);
    ingest(&fixture, 350..400, 4);
    assert_eq!([1, 4].map(|after| scanned_for_changes(&fixture, &all, after)), [100, 0]);
    assert!(scanned_for_changes(&fixture, &all, 3) <= 51 && scanned_for_changes(&fixture, &names(0, 200), 1) == 0);

    let older = fixture.store.snapshot();
    let mut batch = fixture.store.batch();
    batch.delete_range(SHARD, &names(150, 400));
    batch.commit().unwrap();
    assert_eq!(scanned_for_changes(&fixture, &all, 1), 0);
    assert!(!older.list_recent(SHARD, &all, ts(1), &mut |_, _| ()).unwrap());

    // These keys overflow the list, and then its zones.
    for at in 5..10 {
        let mut batch = fixture.store.batch();
        (0..600).for_each(|n| batch.put_version(SHARD, &key(format!("{at}{n:04000}")), ts(at), &value("")).unwrap());
        batch.commit().unwrap();
        assert!((300..400).contains(&scanned_for_changes(&fixture, &all, at - 1)));
    }
    assert_eq!(scanned_for_changes(&fixture, &all, 4), 3_150);
}
