//! The steps and reads of an adoption within one group.

use drover_fsm::{At, Command, ReadError, ReadOutcome, RecordName};
use drover_types::{
    CatalogVersion, Change, ChangesQuery, Expectation, Idempotency, Interval, KeyspaceStep, Limits, Outcome, Refusal,
    ScanLimits, ScanRequest, Summary,
};

use crate::support::*;

fn routed(version: u64, step: KeyspaceStep) -> Command {
    Command::Keyspace(step, CatalogVersion(version))
}

fn version(name: &str, commit_ts: u64, value: Option<&str>, expire_at: Option<u64>) -> Change {
    Change::new(key(name), ts(commit_ts), value.map(key), expire_at.map(ts))
}

fn backfill(changes: &[Change]) -> Command {
    routed(1, KeyspaceStep::Backfill(changes.to_vec()))
}

#[tokio::test]
async fn an_export_has_the_history_from_its_hold_on_whatever_the_page_size() {
    let mut machine = Machine::new().await;
    let kept = [
        version("a1", 40, Some(""), None),
        version("a1", 30, None, None),
        version("a1", 20, Some("base"), Some(21)),
        version("a3", 25, Some("v"), Some(26)),
    ];
    let dropped = [
        version("a1", 51, Some("after the switch"), None),
        version("a1", 10, Some("superseded"), None),
        version("a2", 15, None, None),
        version("a2", 10, Some("deleted"), None),
        version("a3", 10, Some("expired"), Some(20)),
    ];
    machine.command(backfill(&[&kept[..], &dropped].concat())).await;
    let history = |prefix| ChangesQuery::new(Interval::prefix(prefix), ts(20), ts(50));
    for rows in 0..4 {
        let mut query = history("a").page(rows, 0);
        let mut exported = Vec::new();
        while exported.is_empty() || query.cursor.is_some() {
            let page = machine.handle.export(&query, V1).unwrap();
            exported.extend(page.changes);
            query.cursor = page.cursor;
        }
        assert_eq!(exported, kept);
    }

    let handle = machine.handle.clone();
    let checksum = |prefix: &'static str| {
        handle.summarize(&history(prefix), Summary::Checksum { prefix_bytes: prefix.len() as u32 }, V1).unwrap()
    };
    for mut change in kept {
        assert_ne!(checksum("a"), checksum("za"));
        change.key = [b"z", &change.key[..]].concat().into();
        machine.command(backfill(&[change])).await;
    }
    assert_eq!(checksum("a"), checksum("za"));
    machine.command(backfill(&[version("za1", 40, None, None)])).await;
    assert_ne!(checksum("a"), checksum("za"), "a deletion is not an empty value");
}

/// Hazard H70.
#[tokio::test]
async fn dead_versions_decide_a_dual_read_and_late_requests_cannot_revive_them() {
    let mut machine = Machine::new().await;
    let copy = backfill(&[version("a", 10, Some("old"), None), version("b", 10, Some("old"), Some(25))]);
    machine.write(20, delete("a")).await;
    machine.command(copy.clone()).await;
    let handle = machine.handle.clone();
    let get = || handle.primary_get(&["a", "b", "c"].map(key), ts(30), V1, &Limits::default());
    let expiries = get().unwrap().into_iter().map(|found| found?.expire_at);
    assert_eq!(expiries.collect::<Vec<_>>(), [Some(ts(20)), Some(ts(25)), None]);
    let interval = interval("a", "");
    let limits = ScanLimits::default();
    let scan = ScanRequest {
        interval,
        read_ts: ts(30),
        reverse: true,
        keys_only: false,
        count_only: false,
        limits,
        prefixes_only: false,
    };
    let scanned = handle.primary_scan_page(&scan, V1).unwrap().entries.into_iter().map(|entry| entry.version);
    assert!(scanned.rev().eq(get().unwrap().into_iter().flatten()));

    machine.command(routed(2, KeyspaceStep::RequireVersion(scan.interval.clone()))).await;
    // This stands for the garbage collection of the tombstone.
    machine.command(routed(2, KeyspaceStep::Purge(scan.interval.clone()))).await;
    machine.command(copy).await;
    assert_eq!(handle.get(&key("a"), At::Latest, Some(CatalogVersion(2))).unwrap(), ReadOutcome::Version(None));
    std::assert_matches!(get(), Err(ReadError::Refused(Refusal::StaleRoute { .. })));
}

#[test]
fn a_purge_keeps_records_and_neighbours_in_any_batching() {
    let dir = tempfile::tempdir().unwrap();
    let mut replica = Replica::bootstrapped(dir.path());
    replica.writes(vec![once(10, put("l", "v"), "i", 900), at(11, put("m", "v")), at(12, put("n", "v"))]);
    replica.store.flush().unwrap();
    replica.control(routed(1, KeyspaceStep::Purge(interval("l", "n"))));
    assert_eq!(replica.write(once(20, put("l", "v"), "i", 900)), Ok(Outcome::Written { commit_ts: ts(10) }));
    for (now, name, expect) in
        [(21, "l", Expectation::Absent), (22, "m", Expectation::Absent), (23, "n", Expectation::Present)]
    {
        assert_eq!(replica.write(at(now, cas(name, expect, "new"))), Ok(Outcome::Written { commit_ts: ts(now) }));
    }
    let digest = replica.digest();
    replica.restart();
    assert_eq!(replica.digest(), digest);
}

#[tokio::test]
async fn a_removed_record_still_counts_for_a_retry() {
    let mut machine = Machine::new().await;
    machine.command(Command::Write(vec![once(10, put("a", "v"), "i", 50)])).await;
    let handle = machine.handle.clone();
    let query = ChangesQuery::new(interval("a", ""), ts(1), ts(1));
    let has = |name, not_after| {
        handle.may_have_outcome(&key("a"), &Idempotency { key: key(name), not_after: ts(not_after) }, V1).unwrap()
    };
    let observe = || (has("i", 50), has("j", 70), handle.summarize(&query, Summary::RecordBound, V1).unwrap());
    assert_eq!(observe(), (true, false, (50, None)));
    machine.command(Command::AdvanceRecordHorizon(ts(60))).await;
    machine.command(Command::RemoveRecords(vec![RecordName { route_key: key("a"), idempotency_key: key("i") }])).await;
    assert_eq!(observe(), (true, false, (60, None)));
}
