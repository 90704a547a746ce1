//! Tests the read path on a real store populated through the log.

use bytes::Bytes;
use drover_fsm::{
    At, Bounded, Command, DeleteBounds, ReadError, ReadOutcome, SCAN_BUDGET_ROWS, VERSION_BYTES, ValidationLimits,
};
use drover_types::{
    CatalogVersion, End, Interval, Limits, Reason, RefreshRequest, Refusal, ScanCursor, ScanLimits, ScanPage,
    ScanRequest, TxnCommit, TxnWrite, Versioned, WriteKind,
};
use proptest::prelude::*;

use crate::support::*;

const BOUNDS: DeleteBounds = DeleteBounds { keys: 99, scanned_keys: 99, scanned_bytes: 99 };

async fn filled(writes: Vec<drover_fsm::TimedWrite>) -> (tempfile::TempDir, Machine) {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = Machine::bootstrapped(&env(), &dir.path().join("group")).await;
    machine.command(Command::Write(writes)).await;
    (dir, machine)
}

fn version(value: &str, commit_ts: u64) -> Option<Versioned> {
    Some(Versioned { value: key(value), commit_ts: ts(commit_ts), expire_at: None })
}

fn found(version: Option<Versioned>) -> Result<ReadOutcome, ReadError> {
    Ok(ReadOutcome::Version(version))
}

fn request(interval: Interval, read_ts: u64) -> ScanRequest {
    ScanRequest {
        interval,
        read_ts: ts(read_ts),
        reverse: false,
        keys_only: false,
        count_only: false,
        limits: ScanLimits::default(),
        prefixes_only: false,
    }
}

fn keys(page: &ScanPage) -> Vec<&[u8]> {
    page.entries.iter().map(|entry| entry.key.as_ref()).collect()
}

fn reason<T: std::fmt::Debug>(result: Result<T, ReadError>) -> Reason {
    match result {
        Err(ReadError::Failed(error)) => error.reason,
        other => panic!("not an error: {other:?}"),
    }
}

#[tokio::test]
async fn a_key_is_read_at_its_newest_version_or_as_of_a_timestamp() {
    let (_dir, machine) = filled(vec![at(10, put("k", "1")), at(20, put("k", "2")), at(30, delete("k"))]).await;
    let get = |at| machine.handle.get(&key("k"), at, V1);
    let table = [(9, None), (10, version("1", 10)), (19, version("1", 10)), (20, version("2", 20)), (30, None)];
    for (read_ts, expect) in table {
        assert_eq!(get(At::Ts(ts(read_ts))), found(expect), "at {read_ts}");
    }
    assert_eq!(get(At::Latest), found(None));
    assert_eq!(machine.handle.latest_commit_ts(&key("k"), V1), Ok(Some(ts(30))));
    assert_eq!(machine.handle.latest_commit_ts(&key("l"), V1), Ok(None));
}

/// Replicas must agree even if only some of them have collected the tombstone.
#[tokio::test]
async fn no_replica_reports_a_deletion_below_the_safe_point() {
    let rows = vec![at(10, put("k", "1")), at(11, put_ttl("t", "1", 0)), at(12, put("v", "1")), at(20, delete("k"))];
    let (_dir, mut machine) = filled(rows).await;
    // A value with a TTL of zero expires at the end of the current millisecond.
    let table =
        [(19, [Some(20), Some(11), Some(12)]), (20, [None, Some(11), Some(12)]), (1 << 16, [None, None, Some(12)])];
    for (safe_point, expect) in table {
        machine.command(Command::AdvanceSafePoint(ts(safe_point))).await;
        let latest = |name: &str| machine.handle.latest_commit_ts(&key(name), V1).unwrap();
        assert_eq!(["k", "t", "v"].map(latest), expect.map(|at| at.map(ts)), "safe point {safe_point}");
    }
}

#[tokio::test]
async fn a_latest_read_of_an_expiring_value_needs_a_timestamp() {
    let (_dir, machine) = filled(vec![at(10, put_ttl("k", "v", 0))]).await;
    assert_eq!(machine.handle.get(&key("k"), At::Latest, V1), Ok(ReadOutcome::NeedTimestamp));
    let expiring = Versioned { value: key("v"), commit_ts: ts(10), expire_at: Some(ts(0xffff)) };
    assert_eq!(machine.handle.get(&key("k"), At::Ts(ts(0xfffe)), V1), found(Some(expiring)));
    assert_eq!(machine.handle.get(&key("k"), At::Ts(ts(0xffff)), V1), found(None));
}

/// Hazard H2.
#[tokio::test]
async fn every_read_checks_owner_and_route_version_on_all_its_keys() {
    let (_dir, machine) = filled(vec![at(10, put("k", "1"))]).await;
    let handle = &machine.handle;
    let moved = ReadError::Refused(Refusal::RouteMoved { hint: None });
    let stale = ReadError::Refused(Refusal::StaleRoute { acquired_version: CatalogVersion(1) });
    let latest = At::Latest;
    assert_eq!(handle.get(&key("A"), latest, V1), Err(moved.clone()));
    assert_eq!(handle.get(&key("A"), At::Ts(ts(10)), V1), Err(moved.clone()));
    assert_eq!(handle.get(&key("k"), latest, None), Err(stale.clone()));
    assert_eq!(handle.batch_get(&[key("k"), key("A")], ts(10), V1, &Limits::default()), Err(moved.clone()));
    assert_eq!(handle.batch_get(&[key("k")], ts(10), None, &Limits::default()), Err(stale.clone()));
    assert_eq!(handle.latest_commit_ts(&key("A"), V1), Err(moved.clone()));
    assert_eq!(handle.latest_commit_ts(&key("k"), None), Err(stale.clone()));
    for reverse in [false, true] {
        let scan = |start, observed| {
            handle
                .scan_page(&ScanRequest { reverse, ..request(interval(start, "p"), 10) }, observed)
                .map(|page| page.count)
        };
        assert_eq!(scan("A", V1), Err(moved.clone()), "the part that is owned is not enough");
        assert_eq!(scan("a", None), Err(stale.clone()));
        assert_eq!(scan("a", V1), Ok(1));
    }
    assert_eq!(handle.bound_delete_range(&interval("A", "p"), ts(10), BOUNDS, V1), Err(moved));
}

#[tokio::test]
async fn a_read_routed_below_the_acquired_version_is_stale() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = Machine::open(&env(), &dir.path().join("group"));
    let acquired_version = CatalogVersion(5);
    machine.command(Command::GrantRange(vec![drover_fsm::Grant { acquired_version, ..grant("a", "", 1) }])).await;
    let get = |version| machine.handle.get(&key("k"), At::Latest, Some(CatalogVersion(version)));
    assert_eq!(get(4), Err(ReadError::Refused(Refusal::StaleRoute { acquired_version })));
    assert_eq!(get(5), found(None));
}

#[tokio::test]
async fn a_snapshot_below_the_safe_point_is_refused_and_the_latest_value_is_not() {
    let (_dir, mut machine) = filled(vec![at(10, put("k", "1"))]).await;
    machine.command(Command::AdvanceSafePoint(ts(20))).await;
    let handle = &machine.handle;
    assert_eq!(reason(handle.get(&key("k"), At::Ts(ts(19)), V1)), Reason::SnapshotTooOld);
    assert_eq!(reason(handle.batch_get(&[key("k")], ts(19), V1, &Limits::default())), Reason::SnapshotTooOld);
    assert_eq!(reason(handle.scan_page(&request(interval("a", ""), 19), V1)), Reason::SnapshotTooOld);
    assert_eq!(handle.get(&key("k"), At::Ts(ts(20)), V1), found(version("1", 10)));
    assert_eq!(handle.get(&key("k"), At::Latest, V1), found(version("1", 10)));
}

#[tokio::test]
async fn a_batch_get_reads_one_snapshot_in_request_order() {
    let (_dir, machine) = filled(vec![at(10, put("k", "1")), at(20, put("n", "2")), at(30, put("k", "3"))]).await;
    let got = machine.handle.batch_get(&[key("n"), key("x"), key("k"), key("n")], ts(25), V1, &Limits::default());
    assert_eq!(got, Ok(vec![version("2", 20), None, version("1", 10), version("2", 20)]));
}

#[tokio::test]
async fn a_batch_get_fails_early_at_the_response_limit() {
    let value = "v".repeat(1_000);
    let (_dir, machine) = filled(vec![at(10, put("k", &value)), at(20, put("n", "2"))]).await;
    let limits = |batch_bytes| Limits { batch_bytes, ..Limits::default() };
    let get = |keys: &[&'static str], batch_bytes| {
        let keys: Vec<_> = keys.iter().copied().map(key).collect();
        machine.handle.batch_get(&keys, ts(25), V1, &limits(batch_bytes)).map(|versions| versions.len())
    };
    assert_eq!(get(&["k", "k", "x"], 2_000), Ok(3), "a missing key does not count");
    assert_eq!(reason(get(&["k", "k"], 1_999)), Reason::BatchTooLarge);
    assert_eq!(
        reason(get(&["k", "k", "A"], 1_999)),
        Reason::BatchTooLarge,
        "it stops before a key that it does not own"
    );
    assert_eq!(get(&["n", "n"], 2 * VERSION_BYTES), Ok(2));
    assert_eq!(reason(get(&["n", "n"], 2 * VERSION_BYTES - 1)), Reason::BatchTooLarge, "a small value counts too");
}

#[tokio::test]
async fn a_scan_runs_over_adjacent_intervals_in_both_directions() {
    let names = ["b", "k", "l\0", "m", "n", "z"];
    let writes = names.iter().zip(10..).map(|(name, commit_ts)| at(commit_ts, put(name, "v")));
    let (_dir, machine) = filled(writes.collect()).await;
    let mut scan = request(interval("k", "z"), 100);
    assert_eq!(keys(&machine.handle.scan_page(&scan, V1).unwrap()), [&b"k"[..], b"l\0", b"m", b"n"]);
    scan.reverse = true;
    assert_eq!(keys(&machine.handle.scan_page(&scan, V1).unwrap()), [&b"n"[..], b"m", b"l\0", b"k"]);
    scan.limits.rows = 2;
    let page = machine.handle.scan_page(&scan, V1).unwrap();
    assert_eq!(keys(&page), [b"n", b"m"]);
    assert!(page.cursor.is_some());
    let old = request(interval("a", ""), 12);
    assert_eq!(keys(&machine.handle.scan_page(&old, V1).unwrap()), [&b"b"[..], b"k", b"l\0"]);
}

#[tokio::test]
async fn keys_newer_than_the_snapshot_count_against_the_page_budget() {
    let old = ["a", "z"].map(|name| at(5, put(name, "v")));
    let young = (0..=SCAN_BUDGET_ROWS).map(|n| at(20, put(&format!("b{n:08}"), "")));
    let (_dir, machine) = filled(old.into_iter().chain(young).collect()).await;
    let above_first = "b00000000\0";
    let last = format!("b{SCAN_BUDGET_ROWS:08}");
    // Columns: direction, scanned interval, the first page's cursor, the remaining interval, and the key in it.
    let table = [
        (false, interval("b", ""), key(&last), interval(&last, ""), "z"),
        (true, interval("a", "c"), key(above_first), interval("a", above_first), "a"),
    ];
    for (reverse, whole, cursor, rest, found) in table {
        let scan = |part| machine.handle.scan_page(&ScanRequest { reverse, ..request(part, 10) }, V1).unwrap();
        assert_eq!(scan(whole), ScanPage { cursor: Some(ScanCursor(cursor)), ..ScanPage::default() });
        let page = scan(rest);
        assert_eq!(keys(&page), [found.as_bytes()]);
        assert_eq!(page.cursor, None);
    }
}

/// Returns a commit that has read `intervals`, both as a log step and as the leader sees it before proposing.
fn has_read(id: u8, start_ts: u64, intervals: &[(&str, &str)]) -> (TxnWrite, TxnCommit) {
    let step = commit(txn(id, 1), start_ts, puts(&[("y", "1")]), reads(&[], intervals));
    let TxnWrite::Commit(seen) = step.clone() else { unreachable!("the step is a commit") };
    (step, seen)
}

#[tokio::test]
async fn validation_limits_count_visible_rows_and_scanned_keys() {
    // "b4" expires at 0xffff, and "b5" much later.
    let early = vec![at(10, put_ttl("b4", "v", 0)), at(10, put_ttl("b5", "v", 1_000)), at(10, put("b3", "v"))];
    let deleted = vec![at(10, put("b1", "v")), at(10, put("b2", "v")), at(12, delete("b1")), at(12, delete("b2"))];
    let other_shard = vec![at(13, put("n1", "v"))];
    let (_dir, mut machine) = filled([early, deleted, other_shard].concat()).await;
    let all = [("b", "z")];
    let late = 0x2_0000;
    let twice = [("b", "c"), ("b", "z")];
    // Columns: case, snapshot, ranges, visible rows, keys with versions.
    type Case<'a> = (&'a str, u64, &'a [(&'a str, &'a str)], u64, u64);
    let table: [Case<'_>; 4] = [
        ("tombstones do not count as rows", 15, &all, 4, 6),
        ("expired values do not count as rows", late, &all, 3, 6),
        ("all ranges count together", late, &twice, 5, 11),
        ("a range of deleted keys holds none", late, &[("b1", "b3")], 0, 2),
    ];
    for (case, start_ts, intervals, rows, keys) in table {
        let (_, commit) = has_read(1, start_ts, intervals);
        let request = RefreshRequest {
            id: commit.txn.id,
            start_ts: ts(start_ts),
            commit_ts: ts(start_ts + 1),
            reads: commit.reads.clone(),
        };
        let check = |max_rows, max_keys| {
            let limits = ValidationLimits { max_rows, max_keys };
            let bounded = machine.handle.check_reads_bounded(&commit, limits, V1);
            assert_eq!(
                bounded,
                machine.handle.check_refresh(&request, None, limits, V1),
                "{case}: both ways count the same"
            );
            bounded
        };
        assert_eq!(check(rows, keys), Ok(()), "{case}");
        assert_eq!(reason(check(rows, keys - 1)), Reason::BatchTooLarge, "{case}");
        if rows > 0 {
            assert_eq!(reason(check(rows - 1, keys)), Reason::BatchTooLarge, "{case}");
        }
    }
    // Point reads do not count.
    let keys = RefreshRequest {
        id: txn(1, 1).id,
        start_ts: ts(late),
        commit_ts: ts(late + 1),
        reads: reads(&["b1", "b3", "b5", "n1"], &[]),
    };
    let none = ValidationLimits { max_rows: 0, max_keys: 0 };
    assert_eq!(machine.handle.check_refresh(&keys, None, none, V1), Ok(()));
    // Apply stops scanning at the first change, and does not scan at all if the outcome is recorded.
    machine.write(0x3_0000, put("b3", "new")).await;
    let (_, changed) = has_read(1, late, &all);
    let up_to_there = ValidationLimits { max_rows: 0, max_keys: 2 };
    assert_eq!(machine.handle.check_reads_bounded(&changed, up_to_there, V1), Ok(()));
    assert_eq!(reason(machine.handle.check_reads_bounded(&changed, none, V1)), Reason::BatchTooLarge);
    let (step, committed) = has_read(2, 0x3_0000, &all);
    assert_eq!(reason(machine.handle.check_reads_bounded(&committed, none, V1)), Reason::BatchTooLarge);
    machine.write(0x3_0001, WriteKind::Txn(Box::new(step))).await;
    assert_eq!(machine.handle.check_reads_bounded(&committed, none, V1), Ok(()));
    // The rollback record of a lower attempt does not exempt a higher attempt from the limits.
    let rolled_back = rollback(txn(3, 1), 0x3_0002, "y", Some(0));
    machine.write(0x3_0003, WriteKind::Txn(Box::new(rolled_back))).await;
    let attempted = |number| TxnCommit { txn: txn(3, number), ..committed.clone() };
    assert_eq!(machine.handle.check_reads_bounded(&attempted(1), none, V1), Ok(()));
    assert_eq!(reason(machine.handle.check_reads_bounded(&attempted(2), none, V1)), Reason::BatchTooLarge);
}

#[tokio::test]
async fn a_range_delete_is_truncated_at_its_bounds() {
    let (_dir, machine) = filled(vec![
        at(10, put("b", "")),
        at(11, delete("c")),
        at(12, put_ttl("d", "", 0)),
        at(13, put("k", "")),
        at(14, put("n", "")),
    ])
    .await;
    let within = |bounds| machine.handle.bound_delete_range(&interval("a", "z"), ts(1 << 16), bounds, V1).unwrap();
    let bound = |keys, scanned_keys| within(DeleteBounds { keys, scanned_keys, ..BOUNDS });
    let bytes = |scanned_bytes| within(DeleteBounds { scanned_bytes, ..BOUNDS });
    let cut = |end| Bounded { interval: interval("a", end), resume: Some(key(end)) };
    let table = [
        (bound(9, 99), Bounded { interval: interval("a", "z"), resume: None }),
        (bound(3, 5), Bounded { interval: interval("a", "z"), resume: None }),
        (bound(2, 99), cut("n")),
        (bound(1, 99), cut("k")),
        (bound(9, 1), cut("c")),
        (bound(0, 0), cut("c")),
        (bound(9, 4), cut("n")),
        (bytes(0), cut("c")),
        (bytes(4), cut("n")),
        (bytes(5), Bounded { interval: interval("a", "z"), resume: None }),
    ];
    for (got, expect) in table {
        assert_eq!(got, expect);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn concatenated_pages_equal_the_whole_scan_in_both_directions(
        names in proptest::collection::btree_set("[b-z]\0{0,1}[b-z]{0,1}", 1..40),
        dead in proptest::collection::vec(any::<bool>(), 40),
        rows in 0u64..4,
        page_bytes in 0u64..9,
        reverse: bool,
    ) {
        let rows = if rows == 0 && page_bytes == 0 { 1 } else { rows };
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut writes = Vec::new();
        let mut expect: Vec<Bytes> = Vec::new();
        for ((name, dead), commit_ts) in names.iter().zip(&dead).zip(1u64..) {
            writes.push(at(commit_ts * 2, put(name, "v")));
            if *dead {
                writes.push(at(commit_ts * 2 + 1, delete(name)));
            } else {
                expect.push(key(name));
            }
        }
        if reverse {
            expect.reverse();
        }
        let (_dir, machine) = runtime.block_on(filled(writes));
        let mut scan = ScanRequest { reverse, ..request(interval("a", ""), 1_000) };
        scan.limits = ScanLimits { rows, bytes: page_bytes };
        let mut got: Vec<Bytes> = Vec::new();
        loop {
            let page = machine.handle.scan_page(&scan, V1).unwrap();
            prop_assert!(rows == 0 || page.count <= rows);
            got.extend(page.entries.into_iter().map(|entry| entry.key));
            let Some(cursor) = page.cursor else { break };
            let (start, end) = match reverse {
                true => (scan.interval.start().clone(), End::Key(cursor.0)),
                false => (cursor.0, scan.interval.end().clone()),
            };
            scan.interval = Interval::new(start, end).unwrap();
        }
        prop_assert_eq!(got, expect);
    }
}

#[tokio::test]
async fn scans_without_values_find_the_same_keys_and_timestamps() {
    let mut writes: Vec<_> = (1..=9).map(|n| at(n, put("c", "many versions"))).collect();
    let expiring = drover_types::WriteKind::Put { key: key("e"), value: key("v"), ttl_ms: Some(1) };
    writes.extend([at(10, put("d", "v")), at(11, expiring), at(12, delete("d"))]);
    let (_dir, machine) = filled(writes).await;
    let scan = |request| machine.handle.scan_page(&request, V1).unwrap();
    for (read_ts, count) in [(2, 1), (8, 1), (11, 3), (12, 2), (1 << 20, 1)] {
        for reverse in [false, true] {
            let request = ScanRequest { reverse, ..request(interval("a", "p"), read_ts) };
            let mut expected = scan(request.clone());
            expected.entries.iter_mut().for_each(|entry| entry.version.value.clear());
            assert_eq!(scan(ScanRequest { keys_only: true, ..request.clone() }), expected);
            assert_eq!(scan(ScanRequest { count_only: true, ..request }).count, count);
        }
    }
}
