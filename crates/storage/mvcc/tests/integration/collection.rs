//! Tests which versions garbage collection removes from a real store, and that reads are unaffected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_mvcc::{
    Digest, DigestScope, ExportBudget, GcRule, GcRules, GroupStore, MetaKey, RawRow, RecordKind, RowChecksum, RowKind,
    Stored,
};
use drover_types::{Interval, LogicalKey, ShardId};
use proptest::prelude::*;

use crate::support::*;

fn digest(store: &Arc<GroupStore>, safe_point: u64) -> Digest {
    let scope = DigestScope { shard: SHARD, interval: Interval::all(), safe_point: ts(safe_point) };
    store.snapshot().digest(&[scope], &[MetaKey::GroupState]).unwrap()
}

/// Returns the digest, checksum and exported rows. None of them may depend on garbage collection progress.
fn observable_state(store: &Arc<GroupStore>, safe_point: u64) -> (Digest, RowChecksum, Vec<RawRow>) {
    let snapshot = store.snapshot();
    let all = Interval::all();
    let budget = ExportBudget { bytes: usize::MAX, scanned_bytes: usize::MAX };
    let copied = snapshot.export(RowKind::Version, SHARD, &all, ts(safe_point), b"", budget).unwrap();
    let checksum = snapshot.checksum(SHARD, &all, ts(safe_point)).unwrap();
    (digest(store, safe_point), checksum, copied.rows)
}

/// Runs a full sweep in steps of `bytes` and returns the number of versions removed.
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
    let before = observable_state(&fixture.store, 10);
    fixture.store.set_gc(rule(Interval::all(), 10, false));
    fixture.store.compact().unwrap();
    assert_eq!(versions(&fixture.store, "alive"), [12, 7]);
    assert_eq!(versions(&fixture.store, "dead"), [0; 0], "the tombstone and older versions are removed");
    assert_eq!(versions(&fixture.store, "revived"), [11]);
    assert_eq!(versions(&fixture.store, "expired"), [0; 0], "no permitted read sees any version");
    assert_eq!(versions(&fixture.store, "expires"), [3], "a read at the safe point sees it");
    assert_eq!(observable_state(&fixture.store, 10), before);
}

/// Hazard H9.
#[test]
fn tombstone_is_removed_together_with_the_versions_it_hides() {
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
fn sweep_advances_past_keys_larger_than_its_budget() {
    let fixture = Fixture::new();
    let mut batch = fixture.store.batch();
    for at in 1..=3_000 {
        batch.put_version(SHARD, &key("hot"), ts(at), &value("x")).unwrap();
        batch.put_version(SHARD, &key("hotter"), ts(at), &expiring("x", at + 1)).unwrap();
    }
    batch.put_version(SHARD, &key("hot"), ts(3_001), &Stored::Tombstone).unwrap();
    batch.put_version(SHARD, &key("large"), ts(1), &expiring("of some more bytes than one step covers", 2)).unwrap();
    batch.put_version(SHARD, &key("left"), ts(1), &value("x")).unwrap();
    batch.commit().unwrap();
    fixture.store.set_gc(rule(Interval::all(), 4_000, false));
    fixture.store.flush().unwrap();
    assert_eq!(sweep(&fixture.store, 30), 6_002);
    assert_eq!(versions(&fixture.store, "left"), [1]);
}

#[test]
fn sweep_starts_only_when_there_may_be_garbage() {
    let fixture = Fixture::new();
    let run_sweep = |safe_point| {
        fixture.store.set_gc(rule(Interval::all(), safe_point, false));
        fixture.store.flush().unwrap();
        let swept = fixture.store.sweep(usize::MAX).unwrap();
        assert!(!swept.more);
        (swept.bytes > 0, swept.removed)
    };
    put(&fixture.store, &[("a", 1, value("1"))]);
    assert_eq!(run_sweep(1), (true, 0), "the first rows are counted");
    put(&fixture.store, &[("a", 2, value("2")), ("b", 20, Stored::Tombstone), ("c", 2, expiring("2", 30))]);
    for (safe_point, scans, removed) in [(5, false, 0), (19, false, 0), (20, true, 1), (29, false, 0), (30, true, 1)] {
        assert_eq!(run_sweep(safe_point), (scans, removed), "{safe_point}");
    }
    assert_eq!(run_sweep(99), (false, 0));
}

#[test]
fn pin_change_triggers_a_sweep_only_if_garbage_was_skipped() {
    let fixture = Fixture::new();
    // Keys before `m` always have a safe point. The others have one unless they are pinned.
    let run_sweep = |pinned| {
        let stays = rule(interval("", Some("m")), 10, false);
        let moves = rule(interval("m", None), 10, pinned);
        fixture.store.set_gc(GcRules([stays.0, moves.0].concat()));
        fixture.store.flush().unwrap();
        let swept = fixture.store.sweep(usize::MAX).unwrap();
        (swept.bytes > 0, swept.removed)
    };
    put(&fixture.store, &[("a", 1, value("1")), ("x", 1, value("1"))]);
    assert_eq!(run_sweep(false), (true, 0), "the first rows are counted");
    assert_eq!([true, false, true].map(run_sweep), [(false, 0); 3], "the range has no garbage");
    put(&fixture.store, &[("x", 2, Stored::Tombstone)]);
    assert_eq!([true, true].map(run_sweep), [(false, 0); 2], "a pinned range is not scanned");
    assert_eq!([false, true].map(run_sweep), [(true, 2), (false, 0)]);
}

#[test]
fn deleted_space_is_reclaimed_without_further_writes() {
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

/// An L0 file overlaps everything below it, so compacting it rewrites all of that data.
#[test]
fn file_with_half_deletions_is_not_marked_for_compaction() {
    const KEYS: u64 = 2_000;
    // The first file holds expiring rows. The second holds their deletions and `stay` live rows.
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
    let both = swept(KEYS);
    let deletions = swept(0);
    let deadline = Instant::now() + Duration::from_secs(60);
    while deletions.store.stats().flushed_files == 2 {
        assert!(Instant::now() < deadline, "{:?}", deletions.store.stats());
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(both.store.stats().flushed_files, 2);
}

#[test]
fn rows_that_are_pinned_or_have_no_rule_are_not_collected() {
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
        assert!(!digests[..n].iter().any(|d| d.hash == digest.hash), "change {n} must alter the digest");
    }
    // The digest excludes the replica's log position.
    let mut batch = fixture.store.batch();
    batch.put_applied_state("x".into());
    batch.commit().unwrap();
    assert_eq!(digest(&fixture.store, 0), *digests.last().unwrap());
}

/// A test step. `Put` writes a tombstone or a value with an optional `ttl`.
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
    fn gc_does_not_affect_reads_digests_or_exports(
        actions in proptest::collection::vec(an_action(), 1..80), reopen: bool,
    ) {
        let mut fixture = Fixture::new();
        let reference = Fixture::new();
        let mut model: BTreeMap<(u8, u64), Stored> = BTreeMap::new();
        let mut now = 1u64;
        let mut safe_point = 0u64;
        for action in actions {
            match action {
                Action::Put { key: name, tombstone, ttl } => {
                    now += 1;
                    let value = now.to_be_bytes().to_vec().into();
                    let expire_at = ttl.map(|ttl| ts(now + ttl));
                    let stored = if tombstone { Stored::Tombstone } else { Stored::Put { value, expire_at } };
                    for store in [&fixture.store, &reference.store] {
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
        prop_assert_eq!(observable_state(&fixture.store, safe_point), observable_state(&reference.store, safe_point));
        if reopen {
            fixture.store.flush().unwrap();
            fixture = fixture.reopen();
            let reopened = observable_state(&fixture.store, safe_point);
            prop_assert_eq!(reopened, observable_state(&reference.store, safe_point));
        }
        let snapshot = fixture.store.snapshot();
        // Also read past the last commit, where the last values expire.
        for at in safe_point..=now + 4 {
            // Deleted, expired and missing keys are equivalent.
            let is_present = |stored: &Stored| !stored.is_absent_at(ts(at));
            for name in 0..4u8 {
                let newest = model.range((name, 0)..=(name, at)).next_back().map(|(_, stored)| stored.clone());
                let row: LogicalKey = key(vec![name]);
                let got = snapshot.visible(SHARD, &row, ts(at)).unwrap().map(|(_, stored)| stored);
                prop_assert_eq!(got.filter(is_present), newest.filter(is_present), "key {} at {}", name, at);
            }
            let live = |store: &Arc<GroupStore>, reverse| {
                let mut rows = collect(store, &Interval::all(), at, reverse);
                rows.retain(|(_, _, stored)| is_present(stored));
                rows
            };
            for reverse in [false, true] {
                prop_assert_eq!(live(&fixture.store, reverse), live(&reference.store, reverse));
            }
        }
    }
}
