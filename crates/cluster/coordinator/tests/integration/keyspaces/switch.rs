//! Requests that meet the switch or the copy.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_coordinator::Answer;
use drover_types::atomic::{AtomicOp, Change};
use drover_types::{
    Attempt, Expectation, Interval, KeyspaceId, Mutation, Outcome, Reason, RollbackCause, Timestamp, TxnId, TxnRef,
    TxnRollback, TxnStatus, TxnWrite, Update, WriteKind, WriteOp,
};
use drover_wire::proto::v1::IncrementResponse;
use drover_wire::{CommitRequest, ReadOptions, Request};
use futures::FutureExt;
use futures::future::join_all;

use super::adoption::*;
use crate::increments::add;
use crate::support::{Native, request, set, soon};

async fn put_expiring(adoption: &Adoption, key: &'static str) {
    let kind = WriteKind::Put { key: key.into(), value: "expiring".into(), ttl_ms: Some(5) };
    adoption.run(APP, Request::Write { kind, options: once() }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_parks_writes_and_blocks_reads_of_the_prefix_alone() {
    let adoption = Adoption::new("app/").await;
    let commit = Request::Commit(request(1, adoption.now().await, vec![set("c", "1")], &[]));
    adoption.pause().await;
    let switch = async {
        adoption.parked(3).await;
        for request in [get("app/a"), put("app/d", "1"), Request::Scan(scan(Interval::under(b"app/")))] {
            let error =
                adoption.coordinator.handle(request, Instant::now() + Duration::from_millis(5)).await.unwrap_err();
            assert_eq!((error.reason, error.is_unknown()), (Reason::Timeout, false));
        }
        adoption.run(DEFAULT, put("app/", "1")).await.unwrap();
        adoption.switch().await;
    };
    let writes = [(APP, put("a", "1")), (DEFAULT, put("app/b", "1")), (APP, commit)];
    let (answers, ()) = tokio::join!(join_all(writes.map(|(id, write)| adoption.run(id, write))), switch);
    let reasons: Vec<_> = answers.into_iter().map(|answer| answer.err().map(|error| error.reason)).collect();
    assert_eq!(reasons, [None, None, Some(Reason::TxnConflict)]);
    for (stored, rows) in [(Interval::under(b"app/"), 0), (marker().interval(), 2)] {
        assert_eq!(adoption.coordinator.row_count(stored, soon()).await, Ok(Some(rows)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_across_the_switch_applies_once() {
    let adoption = Adoption::new("app/").await;
    let alias = adoption.routes();
    let start_ts = adoption.now().await;
    let swap = swap("k", Expectation::Absent, "1");
    let old = request(1, start_ts, vec![set("app/t", "1")], &[]);
    let swapped = adoption.run(APP, swap.clone()).await.unwrap();
    let old_ts = adoption.commit(old.clone()).await.unwrap();
    adoption.pause().await;
    let paused = adoption.routes();
    adoption.switch().await;
    let new = request(2, adoption.now().await, vec![set("app/u", "1")], &[]);
    // A stale node finds this one's record, with another fingerprint than its own.
    let mixed = request(3, adoption.now().await, vec![set("z", "1"), set("app/v", "1")], &[]);
    let new_ts = adoption.commit(new.clone()).await.unwrap();
    let mixed_ts = adoption.commit(mixed.clone()).await.unwrap();
    assert_eq!(delete_all(&adoption.coordinator, APP).await, 4);
    // A stale node that resent `new` has cleaned up its attempt under the former key.
    let txn = TxnRef { id: new.id, attempt: Attempt { number: 3, coordinator: 0 } };
    let rollback = TxnRollback {
        txn,
        start_ts: new.start_ts,
        primary: "app/u".into(),
        cause: RollbackCause::Asked,
        role: drover_types::KeyRole::Unchecked,
    };
    let kind = WriteKind::Txn(Box::new(TxnWrite::Rollback(rollback)));
    let observed_version = Some(paused.version());
    adoption.left().serve_write(WriteOp { kind, observed_version, idempotency: None }, soon()).await.unwrap();
    for is_complete in [false, true] {
        if is_complete {
            adoption.complete().await;
        }
        for map in [&alias, &paused, &adoption.routes()] {
            let node = || adoption.stale_node(map);
            assert_eq!(run(&node(), APP, swap.clone()).await.as_ref(), Ok(&swapped));
            for (commit, at) in [(&old, old_ts), (&new, new_ts), (&mixed, mixed_ts)] {
                assert_eq!(node().commit(CommitRequest { number: 2, ..commit.clone() }, soon()).await, Ok(at));
                let primary = commit.mutations[0].key.clone();
                let status = node().read_txn_status(KeyspaceId::DEFAULT, commit.id, &primary, soon()).await.unwrap();
                std::assert_matches!(status, TxnStatus::Committed { commit_ts, .. } if commit_ts == at);
                assert_eq!(
                    node().abort_txn(KeyspaceId::DEFAULT, commit.id, primary, commit.start_ts, soon()).await,
                    Ok(status)
                );
            }
        }
        for (id, reason) in [(1, Reason::TxnReused), (4, Reason::TxnConflict)] {
            let other = CommitRequest { number: 2, ..request(id, start_ts, vec![set("app/t", "2")], &[]) };
            let error = adoption.commit(other).await.unwrap_err();
            assert_eq!((error.reason, error.is_unknown()), (reason, false));
        }
        assert_eq!(delete_all(&adoption.coordinator, APP).await, 0, "the keys stay deleted");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refresh_does_not_validate_a_prefix_that_has_switched() {
    let adoption = Arc::new(Adoption::new("app/").await);
    let commit = request(1, adoption.now().await, vec![set("z", "1")], &["app/k"]);
    let shared = Arc::clone(&adoption);
    adoption.on_timestamp(move |_| {
        let adoption = Arc::clone(&shared);
        async move {
            adoption.clock.hook.lock().take();
            adoption.pause().await;
            adoption.switch().await;
        }
        .boxed()
    });
    assert_eq!(adoption.commit(commit).await.unwrap_err().reason, Reason::TxnConflict);
    let status = adoption.coordinator.read_txn_status(KeyspaceId::DEFAULT, TxnId([1; 16]), &"z".into(), soon()).await;
    std::assert_matches!(status, Ok(TxnStatus::RolledBack { .. }));
}

#[tokio::test(flavor = "multi_thread")]
async fn racing_increments_of_a_fallback_key_are_exact() {
    let adoption = &Adoption::new("app/").await;
    adoption.run(APP, put("n", "a")).await.unwrap();
    adoption.pause_and_switch().await;
    let increment = |(id, key)| async move {
        loop {
            let Ok(Answer::Get { version: Some(seen), .. }) = adoption.run(id, get(key)).await else { panic!() };
            let next = swap(key, Expectation::Version(seen.commit_ts), vec![seen.value[0] + 1]);
            if let Answer::Written(Outcome::Written { .. }) = adoption.run(id, next).await.unwrap() {
                return;
            }
        }
    };
    tokio::join!(join_all([(APP, "n"), (DEFAULT, "app/n")].repeat(4).into_iter().map(increment)), adoption.copy(100));
    assert_eq!(adoption.value(APP, "n").await.unwrap(), "i");
    let fallback = adoption.left().fsm().latest_commit_ts(&"app/n".into(), Some(adoption.routes().version()));
    assert!(fallback.unwrap() < adoption.app().switch_ts);
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_counts_on_both_sides_of_a_copy() {
    let adoption = Adoption::new("app/").await;
    put_expiring(&adoption, "old").await;
    adoption.run(APP, put("hidden", "1")).await.unwrap();
    adoption.pause_and_switch().await;
    put_expiring(&adoption, "hidden").await;
    let start_ts = adoption.now().await;
    adoption.clock.advance(Duration::from_millis(5));
    assert_eq!(adoption.value(APP, "hidden").await, None);
    let mut range = request(1, start_ts, vec![set("z", "1")], &[]);
    range.reads.intervals.push(Interval::prefix("o"));
    for commit in [range, request(2, start_ts, vec![set("old", "2")], &["old"])] {
        let error = adoption.run(APP, Request::Commit(commit)).await.unwrap_err();
        assert!(error.message.starts_with("old changed at"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ranges_larger_than_a_backfill_are_scanned_and_deleted_whole() {
    let adoption = Adoption::new("app/").await;
    let update = Update::Put { value: "1".into(), ttl_ms: None };
    let rows = (0..1_100).map(|n| Mutation { key: format!("app/{n:04}").into(), update: update.clone().into() });
    adoption.commit(request(1, adoption.now().await, rows.collect(), &[])).await.unwrap();
    let mut page = scan(Interval::all());
    page.limits.rows = 1;
    let Ok(Answer::Scan { cursor, .. }) = adoption.run(APP, Request::Scan(page.clone())).await else { panic!() };
    adoption.pause_and_switch().await;
    assert_eq!(delete_all(&adoption.coordinator, APP).await, 1_100);
    for (cursor, expect) in [(None, vec![]), (cursor, vec!["0001"])] {
        page.cursor = cursor;
        let Ok(Answer::Scan { entries, .. }) = adoption.run(APP, Request::Scan(page.clone())).await else { panic!() };
        assert_eq!(entries.into_iter().map(|entry| entry.key).collect::<Vec<_>>(), expect);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn history_that_an_adoption_does_not_copy_is_refused() {
    let adoption = Adoption::new("app/").await;
    adoption.pause_and_switch().await;
    let oldest = adoption.app().history_start;
    for (at, expect) in [(oldest, None), (Timestamp::from_raw(oldest.raw() - 1), Some(Reason::SnapshotTooOld))] {
        let request = Request::Get { key: "k".into(), options: ReadOptions { read_ts: Some(at), timeout_ms: None } };
        assert_eq!(adoption.run(APP, request).await.err().map(|error| error.reason), expect);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_replaced_before_its_fallback_value_expires_is_never_absent() {
    let adoption = Adoption::new("app/").await;
    put_expiring(&adoption, "k").await;
    adoption.pause_and_switch().await;
    let mut asked = adoption.clock.asked.subscribe();
    adoption.clock.held.send_replace(true);
    // The read misses the primary, and is not polled again once the fallback waits for a timestamp.
    let mut read = std::pin::pin!(adoption.value(APP, "k"));
    tokio::select! {
        value = &mut read => panic!("{value:?} was read without a timestamp"),
        _ = asked.changed() => {}
    }
    adoption.clock.held.send_replace(false);
    adoption.run(APP, put("k", "new")).await.unwrap();
    adoption.clock.advance(Duration::from_millis(5));
    assert_eq!(read.await.unwrap(), "new");
}

/// Hazard H70.
#[tokio::test(flavor = "multi_thread")]
async fn an_increment_counts_once_on_either_side_of_the_switch() {
    let adoption = Adoption::new("app/").await;
    let count = async |options| {
        let kind = drover_types::WriteKind::Atomic {
            key: "n".into(),
            op: AtomicOp::new(Change::Increment(1), "".into()).into(),
        };
        let Answer::Written(outcome) = adoption.run(APP, Request::Write { kind, options }).await.unwrap() else {
            panic!()
        };
        IncrementResponse::try_from(outcome).unwrap().count
    };
    let first = once();
    assert_eq!(count(first.clone()).await, 1);
    adoption.pause_and_switch().await;
    assert_eq!([count(once()).await, count(first).await], [2, 1]);
    adoption.copy(100).await;
    assert_eq!(count(once()).await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_increments_a_counter_that_is_only_in_the_fallback() {
    let adoption = Adoption::new("app/").await;
    for key in ["m", "n"] {
        adoption.run(APP, put(key, "40")).await.unwrap();
    }
    adoption.pause_and_switch().await;
    // The second transaction spans groups.
    for (id, keyspace, writes) in [(1, APP, vec![add("m", 2)]), (2, DEFAULT, vec![set("b", "row"), add("app/n", 2)])] {
        adoption.run(keyspace, Request::Commit(request(id, adoption.now().await, writes, &[]))).await.unwrap();
    }
    adoption.unlocked().await;
    adoption.complete().await;
    for key in ["m", "n"] {
        assert_eq!(adoption.value(APP, key).await.unwrap(), "42");
    }
}
