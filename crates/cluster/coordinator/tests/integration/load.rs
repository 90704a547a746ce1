//! Transactions under contention and overload, and large ones.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_coordinator::CoordinatorOptions;
use drover_raftgroup::GroupOptions;
use drover_types::{Interval, KeyspaceId, Outcome, Reason, Reservation, TxnHeartbeat, TxnId, TxnWrite, WriteKind};
use futures::FutureExt;
use futures::future::join_all;
use tokio::sync::Semaphore;

use crate::support::*;

fn reservation(id: u8, key: &'static str) -> Reservation {
    Reservation::new(TxnId([id; 16]), vec![Interval::point(key)], Reservation::MAX_LEASE)
}

fn shortly() -> Instant {
    Instant::now() + Duration::from_millis(100)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reservation_waits_for_earlier_locks() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.now().await;
    let txn = fixture.prepare(1, start_ts, &["a"]).await;
    assert_eq!(
        fixture.coordinator.reserve_ranges(KeyspaceId::DEFAULT, reservation(2, "a"), shortly()).await,
        Ok(false)
    );
    fixture.decide(txn, start_ts, &["a"], fixture.now().await).await;
    assert_eq!(fixture.coordinator.reserve_ranges(KeyspaceId::DEFAULT, reservation(2, "a"), soon()).await, Ok(true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reservation_hides_no_outcome_and_skips_no_validation() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.now().await;
    let committed = request(1, start_ts, vec![set("a", "1"), set("z", "1")], &[]);
    let commit_ts = fixture.commit(committed.clone()).await.unwrap();
    assert_eq!(fixture.coordinator.reserve_ranges(KeyspaceId::DEFAULT, reservation(2, "a"), soon()).await, Ok(true));
    assert_eq!(fixture.commit(committed).await, Ok(commit_ts));
    let stale = request(2, start_ts, vec![set("a", "2")], &["a"]);
    assert_eq!(fixture.commit(stale).await.unwrap_err().reason, Reason::TxnConflict);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_overtakes_queued_writes() {
    // One put is in flight, three are queued, and four wait for capacity.
    let narrow =
        GroupOptions { max_inflight_bytes: 1_100, max_entry_ops: 1, max_entries_inflight: 1, ..Default::default() };
    let fixture = Fixture::with(CoordinatorOptions::default(), narrow).await;
    let txn = fixture.prepare(1, fixture.now().await, &["a"]).await;
    fixture.clock.advance(TTL);
    fixture.clock.held.send_replace(true);
    let mut puts = join_all((0..8).map(|_| fixture.put("b", "1"))).boxed();
    let group = fixture.group("a");
    let step = TxnWrite::Heartbeat(TxnHeartbeat { txn, primary: "a".into(), ttl_ms: 0 });
    let mut heartbeat = write(&group, WriteKind::Txn(Box::new(step))).boxed();
    assert!((&mut puts).now_or_never().is_none() && (&mut heartbeat).now_or_never().is_none());
    fixture.clock.held.send_replace(false);
    let (puts, heartbeat) = tokio::join!(puts, heartbeat);
    // Without a TTL, the expiry is the heartbeat's own timestamp.
    let Ok(Outcome::TxnLocked { expire_at, .. }) = heartbeat else { panic!("{heartbeat:?}") };
    let later = puts.iter().filter(|put| matches!(put, Ok(Outcome::Written { commit_ts }) if *commit_ts > expire_at));
    assert!(later.count() >= 7, "{puts:?}, {expire_at}");
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_are_shed_until_cleanup_catches_up() {
    let options = CoordinatorOptions { txn_cleanup_bytes: 1, ..Default::default() };
    let fixture = Fixture::with(options, GroupOptions::default()).await;
    let start_ts = fixture.now().await;
    fixture.clock.held.send_replace(true);
    let stuck = request(1, start_ts, vec![set("a", "1"), set("y", "1")], &[]);
    fixture.coordinator.commit(stuck, shortly()).await.unwrap_err();
    let next = request(2, start_ts, vec![set("b", "1"), set("z", "1")], &[]);
    let error = fixture.coordinator.commit(next.clone(), shortly()).await.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::Overloaded, false), "{error}");
    fixture.clock.held.send_replace(false);
    let deadline = soon();
    while let Err(error) = fixture.commit(next.clone()).await {
        assert!(error.reason == Reason::Overloaded && Instant::now() < deadline, "{error}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepare_in_chunks_commits_or_rolls_back_as_a_whole() {
    let options = CoordinatorOptions { txn_prepare_overhead_bytes: 1, ..Default::default() };
    let fixture = Fixture::with(options, GroupOptions::default()).await;
    let keys = ["a", "b", "c", "d", "e", "f", "y", "z"];
    let all = |value| keys.map(|key| set(key, value)).to_vec();
    let start_ts = fixture.now().await;
    let entries = *fixture.clock.asked.borrow();
    fixture.commit(request(1, start_ts, all("1"), &[])).await.unwrap();
    assert!(*fixture.clock.asked.borrow() - entries > keys.len(), "each key has its own entry");
    fixture.unlocked().await;
    let start_ts = fixture.now().await;
    fixture.put("f", "1").await.unwrap();
    assert_eq!(fixture.commit(request(2, start_ts, all("2"), &[])).await.unwrap_err().reason, Reason::TxnConflict);
    fixture.unlocked().await;
    for key in keys {
        assert_eq!(fixture.value_at(key, fixture.now().await).await.unwrap().unwrap(), "1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn range_validations_take_turns() {
    let validating = Arc::new(Semaphore::new(1));
    let options = GroupOptions { validating: Arc::clone(&validating), ..Default::default() };
    let fixture = Fixture::with(CoordinatorOptions::default(), options).await;
    for (id, key) in [(1, "a"), (2, "z")] {
        let mut commit = request(id, fixture.now().await, vec![set(key, "1")], &[]);
        commit.reads.intervals.push(side(LEFT));
        let turn = validating.acquire().await.unwrap();
        let mut committed = fixture.commit(commit).boxed();
        assert!(tokio::time::timeout_at(shortly().into(), &mut committed).await.is_err(), "{key}");
        drop(turn);
        committed.await.unwrap();
    }
}
