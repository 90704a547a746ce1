//! Reads of changes and sweeps cost what has changed, and find what a walk of the whole store finds.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use drover_mvcc::{CommitRange, DigestScope, GcRules, GroupStore, StoreSnapshot, Stored};
use drover_types::{DataKey, Interval, Timestamp};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use crate::derived::{fill, ingest, name, names};
use crate::support::*;

const MIB: u64 = 1 << 20;

fn persistent() -> Fixture {
    let fixture = Fixture::new();
    fixture.env.persist_spans();
    fixture
}

/// The versions above `after`, read in pages of seven.
fn changes(snapshot: &StoreSnapshot, range: &Interval, after: u64) -> Vec<(Bytes, Timestamp)> {
    let mut found: Vec<(Bytes, Timestamp)> = Vec::new();
    loop {
        let last = found.last().cloned();
        let page_end = found.len() + 7;
        let mut visit = |key, at, _, version: Option<Stored>| {
            found.extend(version.map(|_| (key, at)));
            if found.len() < page_end { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let resume = last.as_ref().map(|(key, at)| (key, *at));
        let commits = CommitRange { after: ts(after), through: Timestamp::MAX };
        snapshot.scan_versions(SHARD, range, commits, resume, &mut visit).unwrap();
        if found.len() < page_end {
            return found;
        }
    }
}

/// Likewise, from a scan that skips nothing.
fn walked(snapshot: &StoreSnapshot, range: &Interval, after: u64) -> Vec<(Bytes, Timestamp)> {
    let mut found = Vec::new();
    let mut visit = |key, at: Timestamp, _, _| {
        found.extend((at > ts(after)).then_some((key, at)));
        ControlFlow::Continue(())
    };
    let commits = CommitRange { after: ts(after), through: Timestamp::MAX };
    snapshot.scan_history(SHARD, range, commits, None, &mut visit).unwrap();
    found
}

/// Returns the number of versions removed.
pub fn sweep(store: &GroupStore, safe_point: u64) -> u64 {
    store.set_gc(rule(Interval::all(), safe_point, false));
    store.flush().unwrap();
    let mut removed = 0;
    loop {
        let step = store.sweep(MIB as usize).unwrap();
        removed += step.removed;
        if !step.more {
            return removed;
        }
    }
}

/// The bytes of rows that this thread's iterators pass during `work`, at 4 KiB each.
fn bytes_read(work: impl FnOnce()) -> u64 {
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counters = PerfContext::default();
    counters.reset();
    work();
    counters.metric(PerfMetric::InternalKeySkippedCount) * 4_096
}

fn assert_cost_follows_the_change(mib: u64, stride: u64) {
    let mut fixture = persistent();
    let keys = mib * 256;
    for first in (0..keys).step_by(256) {
        fill(&fixture.store, (first..first + 256).map(|n| n * stride % keys), 1, &value(vec![7; 4_096]));
    }
    let assert_cheap = |what: &str, bytes: u64| assert!((1..4 * MIB).contains(&bytes), "{what} in {mib} MiB: {bytes}");
    let read_change = |fixture: &Fixture| {
        bytes_read(|| assert_eq!(changes(&fixture.store.snapshot(), &Interval::all(), 1), [(name(keys / 2), ts(2))]))
    };
    fill(&fixture.store, [keys / 2], 2, &value("changed"));
    assert_cheap("a change before any sweep", read_change(&fixture));
    fixture.store.flush().unwrap();
    fixture = fixture.reopen();
    assert_cheap("a change after a restart", read_change(&fixture));

    // This finds out that the load has replaced nothing.
    sweep(&fixture.store, 2);
    fill(&fixture.store, [keys / 3], 3, &Stored::Tombstone);
    fill(&fixture.store, [keys / 5], 3, &Stored::Put { value: "brief".into(), expire_at: Some(ts(5)) });
    fixture.store.flush().unwrap();
    fixture = fixture.reopen();
    assert_cheap("a deletion", bytes_read(|| assert_eq!(sweep(&fixture.store, 3), 2)));
    assert_eq!([4, 5].map(|at| fixture.store.has_garbage_at(ts(at))), [false, true]);
    assert_cheap("an expiry", bytes_read(|| assert!(sweep(&fixture.store, 5) > 0)));
    assert_eq!(bytes_read(|| assert_eq!(sweep(&fixture.store, u64::MAX - 1), 0)), 0);
}

#[test]
fn one_change_costs_one_span_in_any_order_of_the_load() {
    assert_cost_follows_the_change(40, 1);
    assert_cost_follows_the_change(40, 7_919);
}

#[test]
#[ignore = "deep tier"]
fn one_change_costs_no_more_in_a_store_of_ten_times_the_size() {
    assert_cost_follows_the_change(100, 7_919);
    assert_cost_follows_the_change(1_000, 7_919);
}

#[test]
fn scattered_expiries_are_collected_many_at_a_time() {
    let Fixture { store, .. } = &Fixture::new();
    (0..80).for_each(|n| fill(store, [n], 1, &Stored::Put { value: "v".into(), expire_at: Some(ts(11 + n)) }));
    assert_eq!([1, 19, 20, 21, 90].map(|safe_point| sweep(store, safe_point)), [0, 0, 10, 0, 70]);
}

#[test]
fn a_flush_waits_only_while_it_would_write_and_free_little() {
    let Fixture { store, env, .. } = &Fixture::new();
    let value = Stored::Put { value: vec![7; 10_000].into(), expire_at: Some(ts(9)) };
    sweep(store, 1);
    fill(store, 0..10, 2, &value);
    assert!(!store.can_defer_flush(ts(1)), "it is off by default");
    env.defer_small_flushes();
    assert!(store.can_defer_flush(ts(9)));
    fill(store, 10..200, 2, &value);
    assert!(!store.can_defer_flush(ts(1)));
    store.flush().unwrap();
    assert_eq!([1, 9].map(|safe_point| store.can_defer_flush(ts(safe_point))), [true, false]);
    let mut batch = store.batch();
    batch.delete_range(SHARD, &names(0, 1));
    batch.commit().unwrap();
    assert!(!store.can_defer_flush(ts(1)));
}

/// Closes the store, lets `access` use its database as release 0.5 would, and opens it again.
fn as_older_release(fixture: Fixture, access: impl FnOnce(&rocksdb::DB)) -> Fixture {
    let Fixture { store, env, root } = fixture;
    let dir = store.dir().to_owned();
    let options = rocksdb::Options::default();
    store.flush().unwrap();
    drop(store);
    access(&rocksdb::DB::open_cf(&options, &dir, rocksdb::DB::list_cf(&options, &dir).unwrap()).unwrap());
    Fixture { store: env.open(&dir).unwrap(), env, root }
}

fn apply_without_spans(db: &rocksdb::DB, n: u64, commit_ts: u64) {
    let row = DataKey { shard: SHARD, key: key(name(n)), commit_ts }.encode();
    for (family, key, value) in
        [("data", row, value("older").encode()), ("meta", vec![2], commit_ts.to_be_bytes().into())]
    {
        let family = db.cf_handle(family).unwrap();
        db.put_cf(family, key, value).unwrap();
        db.flush_cf(family).unwrap();
    }
}

/// Hazard H100.
#[test]
fn a_store_that_an_older_release_wrote_is_read_whole_until_it_is_swept() {
    let fixture = Fixture::new();
    fill(&fixture.store, 0..2_560, 1, &value(vec![7; 4_096]));
    let mut fixture = as_older_release(fixture, |db| {
        let meta = db.iterator_cf(db.cf_handle("meta").unwrap(), rocksdb::IteratorMode::Start);
        assert_eq!(meta.count(), 1, "only the format is stored before the cluster version allows spans");
        apply_without_spans(db, 1_000, 2);
    });
    fixture.env.persist_spans();
    // First an upgrade, and then another after a rollback.
    for at in [2, 3] {
        let read_change = |fixture: &Fixture| {
            bytes_read(|| assert_eq!(changes(&fixture.store.snapshot(), &Interval::all(), at - 1).len(), 1))
        };
        assert!(read_change(&fixture) > 9 * MIB);
        sweep(&fixture.store, 0);
        assert!(fixture.store.gc_awaits_flush(), "an idle replica saves what it has found");
        fixture.store.flush().unwrap();
        assert!(!fixture.store.gc_awaits_flush());
        fixture = fixture.reopen();
        assert!(read_change(&fixture) < 2 * MIB);
        fixture = as_older_release(fixture, |db| apply_without_spans(db, 2_000, at + 1));
    }
}

/// Hazard H99.
#[test]
fn a_write_behind_a_sweep_is_found() {
    let Fixture { store, .. } = &Fixture::new();
    fill(store, 0..10, 1, &value("v"));
    store.set_gc(rule(Interval::all(), 1, false));
    store.flush().unwrap();
    while store.sweep(100).unwrap().bytes == 0 {}
    fill(store, [0], 2, &value("behind"));
    sweep(store, 1);
    assert_eq!(changes(&store.snapshot(), &Interval::all(), 1), [(name(0), ts(2))]);
}

/// Hazard H99.
#[test]
fn a_snapshot_keeps_the_changes_of_a_range_that_has_moved_away() {
    let Fixture { store, .. } = &Fixture::new();
    fill(store, 0..10, 2, &value("v"));
    let snapshot = store.snapshot();
    let mut batch = store.batch();
    batch.delete_range(SHARD, &Interval::all());
    batch.commit().unwrap();
    sweep(store, 1);
    assert_eq!(changes(&snapshot, &Interval::all(), 1).len(), 10);
}

fn ingest_table(fixture: &Fixture, (keys, at): &(Range<u64>, u64)) {
    ingest(fixture, keys.clone(), *at);
    std::fs::remove_dir_all(fixture.path("tables")).unwrap();
}

/// Replaces the store with a checkpoint of itself, as a Raft snapshot does.
fn reinstall(fixture: Fixture) -> Fixture {
    let checkpoint = fixture.path("checkpoint");
    let live = fixture.path("live");
    let Fixture { store, env, root } = fixture;
    store.checkpoint(&checkpoint).unwrap();
    drop(store);
    env.install(&checkpoint, &live).unwrap();
    Fixture { store: env.open(&live).unwrap(), env, root }
}

fn check_against_the_full_walk(seed: u64) {
    const KEYS: u64 = 120;
    let mut draws = 0_u64;
    let mut below = |bound: u64| {
        draws += 1;
        xxhash_rust::xxh3::xxh3_64_with_seed(&draws.to_be_bytes(), seed) % bound
    };
    let mut fixture = persistent();
    let mut safe_point = 0;
    let mut logged_tables = Vec::new();
    fill(&fixture.store, 0..KEYS, 1, &value(vec![7; 60_000]));
    fixture.store.flush().unwrap();
    for now in 20..170 {
        // Locks resolve, and moves and adoptions copy, below the timestamps that the store already has.
        let from = 1 + below(KEYS);
        let at = now - below(2) * below(15);
        match below(32) {
            0 => fixture = as_older_release(fixture, |db| apply_without_spans(db, from, now)),
            kind @ 1..4 => {
                fixture = if kind == 1 { reinstall(fixture) } else { fixture.reopen() };
                logged_tables.iter().for_each(|table| ingest_table(&fixture, table));
            }
            4..6 => {
                // If the table overlaps a memtable, RocksDB flushes by itself, and leaves open spans on disk.
                logged_tables.push((from..from + 30, at));
                ingest_table(&fixture, logged_tables.last().unwrap());
            }
            6 => {
                let mut batch = fixture.store.batch();
                batch.delete_versions(SHARD, &names(from, from + 20));
                batch.put_version(SHARD, &key(name(from)), ts(at), &value("rewritten")).unwrap();
                batch.commit().unwrap();
            }
            7..10 => {
                let mut batch = fixture.store.batch();
                batch.set_kept([(names(from / 2, from), ts(safe_point))].into_iter().collect());
                batch.put_applied_state(now.to_string().into());
                batch.commit().unwrap();
                safe_point = now - 16;
                let rules = [names(0, from), names(from, 2 * KEYS)].map(|keys| rule(keys, safe_point, below(4) == 0).0);
                fixture.store.set_gc(GcRules(rules.concat()));
                fixture.store.flush().unwrap();
                logged_tables.clear();
            }
            10..18 => {
                let scopes = [DigestScope { shard: SHARD, interval: Interval::all(), safe_point: ts(safe_point) }];
                let before = fixture.store.snapshot().digest(&scopes, &[]).unwrap();
                fixture.store.sweep(1 << (14 + below(11))).unwrap();
                assert_eq!(fixture.store.snapshot().digest(&scopes, &[]).unwrap(), before, "seed {seed}, step {now}");
            }
            18..22 => fill(&fixture.store, from..from + below(6), at, &Stored::Tombstone),
            _ => {
                let expire_at = (below(3) == 0).then(|| ts(at + below(40)));
                fill(&fixture.store, [from], at, &Stored::Put { value: vec![7; 1 << below(20)].into(), expire_at });
            }
        }
        let snapshot = fixture.store.snapshot();
        for (range, after) in
            [(Interval::all(), at - 1), (names(from / 3, from + 9), safe_point + below(now - safe_point))]
        {
            assert_eq!(changes(&snapshot, &range, after), walked(&snapshot, &range, after), "seed {seed}, step {now}");
        }
    }
    let mut batch = fixture.store.batch();
    batch.set_kept(Default::default());
    batch.commit().unwrap();
    // The first of these may only finish a sweep.
    sweep(&fixture.store, 1_000);
    sweep(&fixture.store, 1_000);
    let rows = collect(&fixture.store, &Interval::all(), 1_000, false);
    assert!(!rows.iter().any(|(_, _, stored)| stored.is_absent_at(ts(1_000))), "seed {seed} leaves garbage");
}

#[test]
fn skipping_spans_finds_what_the_full_walk_finds() {
    check_against_the_full_walk(0);
}

#[test]
#[ignore = "deep tier"]
fn skipping_spans_finds_what_the_full_walk_finds_with_many_seeds() {
    (1..30).for_each(check_against_the_full_walk);
}

/// A follower takes no snapshots, so a new leader releases the store's first one.
#[test]
fn releasing_a_snapshot_rewrites_no_table() {
    let Fixture { store, .. } = &Fixture::new();
    fill(store, 0..100, 1, &value("v"));
    store.flush().unwrap();
    fill(store, [100], 2, &value("v"));
    let tables = files_ending(store.dir(), ".sst");
    drop(store.snapshot());
    std::thread::sleep(std::time::Duration::from_millis(300));
    assert!(tables.last().unwrap().exists());
}
