//! Tests that sweeps free the disk space of each kind of garbage, and otherwise leave the tables alone.

use std::ops::Range;

use drover_mvcc::{GcRules, GroupStore, RecordKind, StoreEnv, StoreEnvOptions, Stored};
use drover_types::{Interval, PhysicalMs, Timestamp};

use crate::support::*;

const MIB: usize = 1 << 20;

/// Writes incompressible values, or tombstones if `bytes` is 0.
fn write(store: &GroupStore, keys: Range<u64>, at: u64, bytes: usize) {
    let stored = if bytes == 0 { Stored::Tombstone } else { value(noise(at, bytes)) };
    let mut batch = store.batch();
    keys.for_each(|n| batch.put_version(SHARD, &key(format!("{n:05}")), ts(at), &stored).unwrap());
    batch.commit().unwrap();
}

/// Flushes and sweeps as a replica does. Returns the bytes of work.
fn maintain(store: &GroupStore, rules: GcRules) -> usize {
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

fn advance(store: &GroupStore, safe_point: u64) -> usize {
    maintain(store, rule(Interval::all(), safe_point, false))
}

fn table_mib(store: &GroupStore) -> u64 {
    store.stats().live_sst_bytes >> 20
}

/// A store with eight values of 1 MiB that is past its first sweep.
fn filled() -> Fixture {
    let fixture = Fixture::new();
    write(&fixture.store, 0..8, 1, MIB);
    advance(&fixture.store, 1);
    fixture
}

#[test]
fn overwritten_values_are_freed_once_the_safe_point_passes_them() {
    let Fixture { store, .. } = &Fixture::new();
    advance(store, 0);
    // Each version fills a whole sweep step.
    (1..=8).for_each(|at| write(store, 0..1, at, MIB));
    advance(store, 2);
    assert_eq!(table_mib(store), 8);
    advance(store, 8);
    assert_eq!((table_mib(store), versions(store, "00000")), (1, vec![8]));
    assert_eq!(advance(store, u64::MAX - 1), 0, "an idle store does no more work");
}

#[test]
fn kept_history_causes_no_scans_and_is_freed_once_it_is_released() {
    let Fixture { store, .. } = &Fixture::new();
    let keep = |from: Option<u64>| {
        let mut batch = store.batch();
        batch.set_kept(from.map(|from| (Interval::prefix("00000"), ts(from))).into_iter().collect());
        batch.commit().unwrap();
    };
    keep(Some(0));
    (1..=8).for_each(|at| write(store, 0..2, at, MIB));
    write(store, 0..2, 9, 0);
    advance(store, 20);
    assert_eq!((table_mib(store), versions(store, "00000").len(), versions(store, "00001").len()), (8, 9, 0));
    keep(Some(1));
    assert_eq!(advance(store, 30), 0);
    keep(Some(6));
    advance(store, 31);
    assert_eq!((table_mib(store), versions(store, "00000").len()), (3, 4));
    keep(None);
    advance(store, 32);
    assert_eq!((table_mib(store), versions(store, "00000").len()), (0, 0));
}

#[test]
fn gradual_deletions_beside_a_light_writer_add_up_across_restarts() {
    let mut fixture = filled();
    for n in 0..3 {
        fixture = fixture.reopen();
        write(&fixture.store, n..n + 1, n + 2, 0);
        advance(&fixture.store, n + 2);
        write(&fixture.store, 100..120, n + 2, 10);
        fixture.store.flush().unwrap();
    }
    assert_eq!(table_mib(&fixture.store), 5);
}

#[test]
fn values_replaced_by_small_ones_are_freed() {
    let an_hour = Timestamp::new(PhysicalMs::new(3_600_000).unwrap(), 0).raw();
    // Among many small rows, a few small writes do not suggest garbage, so the sweep comes later.
    for (small_rows, safe_point) in [(0, 2), (1_000, an_hour)] {
        let Fixture { store, .. } = &Fixture::new();
        write(store, 0..8, 1, MIB);
        write(store, 8..8 + small_rows, 1, 10);
        advance(store, 1);
        write(store, 0..8, 2, 10);
        advance(store, safe_point);
        assert_eq!(table_mib(store), 0, "{small_rows}");
    }
}

#[test]
fn pinned_versions_are_freed_after_the_pin_ends() {
    let Fixture { store, .. } = &filled();
    write(store, 0..8, 2, MIB);
    maintain(store, rule(interval("x", None), 2, false));
    assert_eq!(table_mib(store), 16);
    advance(store, 2);
    assert_eq!(table_mib(store), 8);
}

#[test]
fn deleted_records_and_ranges_are_freed() {
    let Fixture { store, .. } = &filled();
    let mut batch = store.batch();
    for name in [b"a", b"b"] {
        batch.put_record(SHARD, b"k", RecordKind::Idempotency, name, noise(0, 3 * MIB).into()).unwrap();
    }
    batch.commit().unwrap();
    advance(store, 1);
    let mut batch = store.batch();
    batch.delete_record(SHARD, b"k", RecordKind::Idempotency, b"a").unwrap();
    batch.commit().unwrap();
    advance(store, 1);
    assert_eq!(table_mib(store), 8 + 3);
    let mut batch = store.batch();
    batch.delete_range(SHARD, &Interval::all());
    batch.commit().unwrap();
    maintain(store, GcRules::default());
    assert_eq!(table_mib(store), 0);
}

#[test]
fn a_store_of_mostly_live_rows_is_not_rewritten() {
    let Fixture { store, .. } = &filled();
    write(store, 0..1, 2, 10);
    assert!(advance(store, 2) < 2 * MIB, "only the span of the write is scanned");
    write(store, 6..16, 3, MIB);
    assert!(advance(store, 3) > 0);
    assert_eq!(table_mib(store), 18);
}

#[test]
fn a_store_closes_during_a_compaction_and_frees_the_space_later() {
    let Fixture { store, env, root } = filled();
    write(&store, 0..4, 2, 10);
    store.flush().unwrap();
    drop(store);
    let slow = StoreEnvOptions { background_bytes_per_second: 2 << 20, ..StoreEnvOptions::default() };
    let store = StoreEnv::new(slow).unwrap().open(&root.path().join("live")).unwrap();
    store.set_gc(rule(Interval::all(), 2, false));
    assert!(store.sweep(usize::MAX).unwrap().more, "the scan plans a compaction");
    store.sweep(usize::MAX).unwrap();
    drop(store);
    let store = env.open(&root.path().join("live")).unwrap();
    advance(&store, 2);
    assert_eq!(table_mib(&store), 4);
}
