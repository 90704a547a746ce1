//! Garbage collection in a real store: what goes, what stays, and that nobody can tell.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_keys::{Interval, LogicalKey, ShardId};
use drover_mvcc::{
    Digest, DigestScope, ExportBudget, GcRule, GcRules, GroupStore, MetaKey, RawRow, RecordKind, RowKind, RowSum,
    Stored,
};
use proptest::prelude::*;

use crate::support::*;

fn digest(store: &Arc<GroupStore>, safe_point: u64) -> Digest {
    let scope = DigestScope { shard: SHARD, interval: Interval::all(), safe_point: ts(safe_point) };
    store.snapshot().digest(&[scope], &[MetaKey::GroupState]).unwrap()
}

/// What replicas are compared by, and what a copy of the range holds: neither may depend on what was collected.
fn shown(store: &Arc<GroupStore>, safe_point: u64) -> (Digest, RowSum, Vec<RawRow>) {
    let (snapshot, all) = (store.snapshot(), Interval::all());
    let budget = ExportBudget { bytes: usize::MAX, scanned_bytes: usize::MAX };
    let copied = snapshot.export(RowKind::Version, SHARD, &all, ts(safe_point), b"", budget).unwrap();
    let sum = snapshot.sum(SHARD, &all, ts(safe_point)).unwrap();
    (digest(store, safe_point), sum, copied.rows)
}

/// Looks at so many bytes at a time; how many versions were removed.
fn sweep(store: &GroupStore, bytes: usize) -> u64 {
    let mut removed = 0;
    loop {
        let swept = store.sweep(bytes).unwrap();
        removed += swept.removed;
        if !swept.more {
            return removed;
        }
    }
}

fn expiring(text: &'static str, expire_at: u64) -> Stored {
    Stored::Put { value: text.into(), expire_at: Some(ts(expire_at)) }
}

fn history() -> Vec<(&'static str, u64, Stored)> {
    vec![
        ("alive", 1, value("1")),
        ("alive", 5, value("5")),
        ("alive", 7, value("7")),
        ("alive", 12, value("12")),
        ("dead", 2, value("2")),
        ("dead", 6, Stored::Tombstone),
        ("expired", 2, value("2")),
        ("expired", 3, expiring("3", 10)),
        ("expires", 3, expiring("3", 11)),
        ("revived", 2, value("2")),
        ("revived", 6, Stored::Tombstone),
        ("revived", 11, value("11")),
    ]
}

#[test]
fn compaction_keeps_the_newest_version_at_or_below_the_safe_point_and_all_above_it() {
    let fixture = Fixture::new();
    put(&fixture.store, &history());
    let before = shown(&fixture.store, 10);
    fixture.store.set_gc(rule(Interval::all(), 10, false));
    fixture.store.compact().unwrap();
    assert_eq!(versions(&fixture.store, "alive"), [12, 7]);
    assert_eq!(versions(&fixture.store, "dead"), [0; 0], "tombstone and all under it");
    assert_eq!(versions(&fixture.store, "revived"), [11]);
    assert_eq!(versions(&fixture.store, "expired"), [0; 0], "no read that is permitted sees it, or what it replaced");
    assert_eq!(versions(&fixture.store, "expires"), [3], "a read at the safe point sees it");
    assert_eq!(shown(&fixture.store, 10), before);
}

#[test]
fn h9_a_tombstone_goes_together_with_all_that_it_hides() {
    let fixture = Fixture::new();
    put(&fixture.store, &[("k", 2, value("2"))]);
    fixture.store.flush().unwrap();
    put(&fixture.store, &[("k", 3, value("3")), ("k", 6, Stored::Tombstone), ("k", 11, expiring("11", 12))]);
    fixture.store.set_gc(rule(Interval::all(), 10, false));
    fixture.store.flush().unwrap();
    assert_eq!(sweep(&fixture.store, usize::MAX), 3);
    assert_eq!(versions(&fixture.store, "k"), [11]);
}

#[test]
fn a_sweep_comes_past_whatever_is_larger_than_what_it_looks_at_in_one_go() {
    let fixture = Fixture::new();
    let mut batch = fixture.store.batch();
    for at in 1..=3_000 {
        batch.put_version(SHARD, &key("hot"), ts(at), &value("x")).unwrap();
        batch.put_version(SHARD, &key("hotter"), ts(at), &expiring("x", at + 1)).unwrap();
    }
    batch.put_version(SHARD, &key("hot"), ts(3_001), &Stored::Tombstone).unwrap();
    batch.put_version(SHARD, &key("large"), ts(1), &expiring("of some more bytes than one portion has", 2)).unwrap();
    batch.put_version(SHARD, &key("left"), ts(1), &value("x")).unwrap();
    batch.commit().unwrap();
    fixture.store.set_gc(rule(Interval::all(), 4_000, false));
    fixture.store.flush().unwrap();
    assert_eq!(sweep(&fixture.store, 30), 6_002);
    assert_eq!(versions(&fixture.store, "left"), [1]);
}

#[test]
fn a_sweep_begins_only_when_something_may_be_removed() {
    let fixture = Fixture::new();
    let looked_at = |safe_point| {
        fixture.store.set_gc(rule(Interval::all(), safe_point, false));
        fixture.store.flush().unwrap();
        let swept = fixture.store.sweep(usize::MAX).unwrap();
        assert!(!swept.more);
        (swept.bytes > 0, swept.removed)
    };
    put(&fixture.store, &[("a", 1, value("1"))]);
    assert_eq!(looked_at(1), (true, 0), "nothing is known of a store that was opened");
    put(&fixture.store, &[("a", 2, value("2")), ("b", 20, Stored::Tombstone), ("c", 2, expiring("2", 30))]);
    for (safe_point, looks, removed) in [(5, false, 0), (19, false, 0), (20, true, 1), (29, false, 0), (30, true, 1)] {
        assert_eq!(looked_at(safe_point), (looks, removed), "{safe_point}");
    }
    assert_eq!(looked_at(99), (false, 0));
}

#[test]
fn a_range_that_is_pinned_or_let_go_is_reason_for_a_sweep_only_if_something_in_it_was_spared() {
    let fixture = Fixture::new();
    // All keys before `m` have a safe point; the others too, unless they are pinned.
    let looked_at = |pinned| {
        let (stays, moves) = (rule(interval("", Some("m")), 10, false), rule(interval("m", None), 10, pinned));
        fixture.store.set_gc(GcRules([stays.0, moves.0].concat()));
        fixture.store.flush().unwrap();
        let swept = fixture.store.sweep(usize::MAX).unwrap();
        (swept.bytes > 0, swept.removed)
    };
    put(&fixture.store, &[("a", 1, value("1")), ("x", 1, value("1"))]);
    assert_eq!(looked_at(false), (true, 0), "nothing is known of a store that was opened");
    assert_eq!([true, false, true].map(looked_at), [(false, 0); 3], "nothing in it dies");
    put(&fixture.store, &[("x", 2, Stored::Tombstone)]);
    assert_eq!([true, true].map(looked_at), [(true, 0), (false, 0)], "it is found to be pinned, once");
    assert_eq!([false, true].map(looked_at), [(true, 2), (false, 0)]);
}

#[test]
fn the_space_of_what_was_deleted_is_given_back_though_nothing_else_is_written() {
    const KEYS: u64 = 2_000;
    let fixture = Fixture::new();
    let write = |at, stored: &dyn Fn(u64) -> Stored| {
        let mut batch = fixture.store.batch();
        for n in 0..KEYS {
            batch.put_version(SHARD, &key(n.to_string()), ts(at), &stored(n)).unwrap();
        }
        batch.commit().unwrap();
        fixture.store.flush().unwrap();
    };
    write(1, &|n| value(noise(n, 1 << 10)));
    write(2, &|_| Stored::Tombstone);
    let full = fixture.store.stats().live_sst_bytes;
    assert!(full > KEYS * 1_000);
    fixture.store.set_gc(rule(Interval::all(), 3, false));
    fixture.store.flush().unwrap();
    assert_eq!(sweep(&fixture.store, usize::MAX), 2 * KEYS);
    fixture.store.flush().unwrap();
    let deadline = Instant::now() + Duration::from_secs(60);
    while fixture.store.stats().live_sst_bytes > full / 10 {
        assert!(Instant::now() < deadline, "{:?}", fixture.store.stats());
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Files lie over all that is below them, so that one that is compacted has all of that written again.
#[test]
fn a_file_is_not_compacted_for_as_many_deletions_as_rows() {
    const KEYS: u64 = 2_000;
    // The first file is of rows that expire; the second one of as many deletions, and of rows that stay or of nothing else.
    let swept = |stay: u64| {
        let fixture = Fixture::new();
        let write = |range: std::ops::Range<u64>, at, stored: &Stored| {
            let mut batch = fixture.store.batch();
            range.for_each(|n| batch.put_version(SHARD, &key(n.to_string()), ts(at), stored).unwrap());
            batch.commit().unwrap();
        };
        write(0..KEYS, 1, &expiring("x", 2));
        fixture.store.set_gc(rule(Interval::all(), 3, false));
        fixture.store.flush().unwrap();
        write(KEYS..KEYS + stay, 4, &value("x"));
        assert_eq!(sweep(&fixture.store, usize::MAX), KEYS);
        fixture.store.flush().unwrap();
        fixture
    };
    let (both, deletions) = (swept(KEYS), swept(0));
    let deadline = Instant::now() + Duration::from_secs(60);
    while deletions.store.stats().flushed_files == 2 {
        assert!(Instant::now() < deadline, "{:?}", deletions.store.stats());
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(both.store.stats().flushed_files, 2);
}

#[test]
fn rows_outside_every_rule_and_in_pinned_intervals_stay_as_they_are() {
    let fixture = Fixture::new();
    for (rules, why) in [
        (GcRules::default(), "no rule"),
        (rule(Interval::all(), 10, true), "pinned"),
        (rule(interval("x", None), 10, false), "another interval"),
        (rule(interval("a", Some("alive")), 10, false), "an interval that ends before"),
        (
            GcRules(vec![GcRule { shard: ShardId(8), interval: Interval::all(), safe_point: ts(10), pinned: false }]),
            "another shard",
        ),
    ] {
        put(&fixture.store, &history());
        fixture.store.flush().unwrap();
        fixture.store.set_gc(rules);
        fixture.store.compact().unwrap();
        assert_eq!(versions(&fixture.store, "alive"), [12, 7, 5, 1], "{why}");
        assert_eq!(versions(&fixture.store, "dead"), [6, 2], "{why}");
    }
}

#[test]
fn a_digest_covers_rows_of_every_kind() {
    let fixture = Fixture::new();
    let mut digests = vec![digest(&fixture.store, 0)];
    assert_eq!(digests[0], Digest::default());
    let mut change = |write: &dyn Fn(&mut drover_mvcc::Batch<'_>)| {
        let mut batch = fixture.store.batch();
        write(&mut batch);
        batch.commit().unwrap();
        digests.push(digest(&fixture.store, 0));
    };
    change(&|batch| batch.put_version(SHARD, &key("a"), ts(1), &value("x")).unwrap());
    change(&|batch| batch.put_version(SHARD, &field("a", 1, "s"), ts(1), &value("x")).unwrap());
    change(&|batch| batch.put_version(ShardId(8), &key("a"), ts(1), &value("x")).unwrap());
    change(&|batch| batch.put_version(SHARD, &key("a"), ts(2), &Stored::Tombstone).unwrap());
    change(&|batch| batch.put_lock(SHARD, &key("a"), "x".into()));
    change(&|batch| batch.put_record(SHARD, b"a", RecordKind::Idempotency, b"n", "x".into()).unwrap());
    change(&|batch| batch.put_meta(MetaKey::GroupState, "x".into()));
    for (n, digest) in digests.iter().enumerate() {
        assert_eq!(digest.rows, n as u64);
        assert!(!digests[..n].iter().any(|d| d.hash == digest.hash), "change {n} shows");
    }
    // Where replicas stand in their logs is no part of their state.
    let mut batch = fixture.store.batch();
    batch.put_applied_state("x".into());
    batch.commit().unwrap();
    assert_eq!(digest(&fixture.store, 0), *digests.last().unwrap());
}

/// What is put is a tombstone, or a value that expires after `ttl`, if it does.
#[derive(Debug, Clone)]
enum Action {
    Put { key: u8, tombstone: bool, ttl: Option<u64> },
    Flush,
    Compact,
    Sweep(usize),
    Advance,
}

fn an_action() -> impl Strategy<Value = Action> {
    prop_oneof![
        10 => (0u8..4, proptest::bool::weighted(0.3), proptest::option::of(1u64..5))
            .prop_map(|(key, tombstone, ttl)| Action::Put { key, tombstone, ttl }),
        4 => Just(Action::Flush),
        1 => Just(Action::Compact),
        3 => (1usize..200).prop_map(Action::Sweep),
        2 => Just(Action::Advance),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn nobody_can_tell_a_store_that_collects_from_one_that_does_not(
        actions in proptest::collection::vec(an_action(), 1..80), reopen: bool,
    ) {
        let (mut fixture, hoarder) = (Fixture::new(), Fixture::new());
        let mut model: BTreeMap<(u8, u64), Stored> = BTreeMap::new();
        let (mut now, mut safe_point) = (1u64, 0u64);
        for action in actions {
            match action {
                Action::Put { key: name, tombstone, ttl } => {
                    now += 1;
                    let (value, expire_at) = (now.to_be_bytes().to_vec().into(), ttl.map(|ttl| ts(now + ttl)));
                    let stored = if tombstone { Stored::Tombstone } else { Stored::Put { value, expire_at } };
                    for store in [&fixture.store, &hoarder.store] {
                        let mut batch = store.batch();
                        batch.put_version(SHARD, &key(vec![name]), ts(now), &stored).unwrap();
                        batch.commit().unwrap();
                    }
                    model.insert((name, now), stored);
                }
                Action::Flush => drop(fixture.store.flush().unwrap()),
                Action::Compact => fixture.store.compact().unwrap(),
                Action::Sweep(bytes) => drop(fixture.store.sweep(bytes).unwrap()),
                Action::Advance => {
                    safe_point = now;
                    fixture.store.set_gc(rule(Interval::all(), safe_point, false));
                }
            }
        }
        prop_assert_eq!(shown(&fixture.store, safe_point), shown(&hoarder.store, safe_point));
        if reopen {
            fixture.store.flush().unwrap();
            fixture = fixture.reopen();
            prop_assert_eq!(shown(&fixture.store, safe_point), shown(&hoarder.store, safe_point));
        }
        let snapshot = fixture.store.snapshot();
        // Beyond the last commit as well: there the last values expire.
        for at in safe_point..=now + 4 {
            // A tombstone, what has expired and nothing are alike.
            let is_there = |stored: &Stored| !stored.is_absent_at(ts(at));
            for name in 0..4u8 {
                let newest = model.range((name, 0)..=(name, at)).next_back().map(|(_, stored)| stored.clone());
                let row: LogicalKey = key(vec![name]);
                let got = snapshot.visible(SHARD, &row, ts(at)).unwrap().map(|(_, stored)| stored);
                prop_assert_eq!(got.filter(is_there), newest.filter(is_there), "key {} at {}", name, at);
            }
            let live = |store: &Arc<GroupStore>, reverse| {
                let mut rows = collect(store, &Interval::all(), at, reverse);
                rows.retain(|(_, _, stored)| is_there(stored));
                rows
            };
            for reverse in [false, true] {
                prop_assert_eq!(live(&fixture.store, reverse), live(&hoarder.store, reverse));
            }
        }
    }
}
