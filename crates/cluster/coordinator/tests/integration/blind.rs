//! Commits across groups that write keys which they have not read.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_types::{
    Attempt, End, Interval, Outcome, ReadSet, Reason, TxnId, TxnPrepare, TxnRef, TxnResolve, TxnStatus, TxnWrite,
    Verdict, WriteKind, WriteOp,
};
use drover_wire::CommitRequest;
use futures::future::join_all;

use crate::support::*;

#[tokio::test(flavor = "multi_thread")]
async fn only_an_unread_key_may_have_a_newer_version() {
    let fixture = Fixture::new().await;
    let key = |key: &'static str| ReadSet { keys: vec![key.into()], intervals: Vec::new() };
    let range = |start: &'static str, end: &'static str| ReadSet {
        keys: Vec::new(),
        intervals: vec![Interval::new(start, End::Key(end.into())).unwrap()],
    };
    let cases = [
        (ReadSet::default(), true),
        (key("x"), true),
        (key("y"), false),
        (range("b", "y"), true),
        (range("b", "z"), false),
        (range("y", "z"), false),
    ];
    for (id, (reads, commits)) in (1..).zip(cases) {
        let start_ts = fixture.now().await;
        fixture.put("y", "newer").await.unwrap();
        let before = fixture.now().await;
        let writes = request(id, start_ts, vec![set("a", "txn"), set("x", "txn"), set("y", "txn")], &[]);
        match fixture.commit(CommitRequest { reads, ..writes }).await {
            Ok(commit_ts) => assert!(commits && commit_ts > before, "{id}"),
            Err(error) => assert!(!commits && error.reason == Reason::TxnConflict, "{id}: {error}"),
        }
        // A failed commit rolls back in the background.
        fixture.outcome(id, "a").await;
        fixture.unlocked().await;
        assert_eq!(fixture.value_at("y", before).await.unwrap().unwrap(), "newer", "{id}");
        let expect = if commits { "txn" } else { "newer" };
        assert_eq!(fixture.value_at("y", fixture.now().await).await.unwrap().unwrap(), expect, "{id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blind_write_outwaits_a_lock_and_gives_up_its_own_meanwhile() {
    for is_older in [false, true] {
        let fixture = Fixture::new().await;
        let early = fixture.now().await;
        let late = fixture.now().await;
        let (ours, theirs) = if is_older { (early, late) } else { (late, early) };
        let holder = fixture.prepare(1, theirs, &["b"]).await;
        let coordinator = Arc::clone(&fixture.coordinator);
        let began = Instant::now();
        let blind = request(2, ours, vec![set("z", "blind"), set("b", "blind")], &[]);
        let committing = tokio::spawn(async move { coordinator.commit(blind, soon()).await });
        std::assert_matches!(fixture.outcome(2, "z").await, TxnStatus::RolledBack { .. });
        assert!(!is_older || began.elapsed() >= Duration::from_secs(1), "the older one first waits with its locks");
        assert_eq!(fixture.coordinator_value("z", fixture.now().await).await, None);
        assert!(!committing.is_finished());

        let decided_at = fixture.now().await;
        fixture.decide(holder, theirs, &["b"], decided_at).await;
        let commit_ts = committing.await.unwrap().unwrap();
        assert_eq!(fixture.coordinator_value("b", decided_at).await.unwrap(), "prepared");
        assert_eq!(fixture.coordinator_value("b", commit_ts).await.unwrap(), "blind");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_fails_a_key_that_was_read_at_once_and_a_blind_one_at_the_deadline() {
    let fixture = Fixture::new().await;
    fixture.prepare(1, fixture.now().await, &["b"]).await;
    let start_ts = fixture.now().await;
    let writes = || vec![set("z", "lost"), set("b", "lost"), set("c", "lost")];
    let error = fixture.commit(request(2, start_ts, writes(), &["b"])).await.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::TxnConflict, false), "{error}");
    let shortly = Instant::now() + Duration::from_millis(300);
    let error = fixture.coordinator.commit(request(3, start_ts, writes(), &[]), shortly).await.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::Timeout, false), "{error}");
    assert_eq!(fixture.coordinator_value("z", fixture.now().await).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn blind_writes_of_the_same_keys_in_either_order_all_commit_whole() {
    let fixture = Fixture::new().await;
    let writer = async |(index, value): (u8, &'static str)| {
        let mut commits = Vec::new();
        for round in 0..5 {
            let mut writes = vec![set("a", value), set("y", value), set("z", value)];
            writes.rotate_left(usize::from(index % 3));
            let commit_ts = fixture.commit(request(index * 5 + round, fixture.now().await, writes, &[])).await.unwrap();
            commits.push((commit_ts, value));
        }
        commits
    };
    for (commit_ts, value) in join_all((0..).zip(["1", "2", "3", "4", "5", "6"]).map(&writer)).await.concat() {
        for key in ["a", "y", "z"] {
            assert_eq!(fixture.coordinator_value(key, commit_ts).await.unwrap(), value, "{key} at {commit_ts}");
        }
    }
    fixture.unlocked().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_blind_prepare_locks_nothing_at_the_new_owner_of_its_keys() {
    let fixture = Fixture::new().await;
    let txn = TxnRef { id: TxnId([1; 16]), attempt: Attempt { number: 1, coordinator: 1 } };
    let start_ts = fixture.now().await;
    let mutations = vec![set("y", "1"), set("z", "1")];
    let blind = vec![true; 2];
    let primary = "a".into();
    let fingerprint = 0;
    let ttl_ms = 10_000;
    let supersedes = false;
    let prepare = TxnPrepare { txn, start_ts, primary, fingerprint, ttl_ms, supersedes, mutations, blind };
    let prepare = WriteKind::Txn(Box::new(TxnWrite::Prepare(prepare)));
    fixture.begin_move().await;
    write(fixture.right(), prepare.clone()).await.unwrap();
    let commit_ts = fixture.now().await;
    // The resolution begins at a key that stays behind.
    let verdict = Verdict::Committed { commit_ts };
    let keys = vec!["n".into(), "z".into(), "y".into()];
    let resolve = TxnResolve { txn, start_ts, verdict, keys, primary: Some("a".into()) };
    write(fixture.right(), WriteKind::Txn(Box::new(TxnWrite::Resolve(resolve)))).await.unwrap();
    fixture.fence(1).await;
    fixture.fence_reads(1).await;
    let version = fixture.publish_route(LEFT, false);
    fixture.activate(1, version).await;

    let late = WriteOp { kind: prepare, observed_version: Some(version), idempotency: None };
    assert_eq!(fixture.left().serve_write(late, soon()).await, Ok(Outcome::TxnCommitted { commit_ts }));
    assert_eq!(fixture.left().fsm().state().locks, 0);
}
