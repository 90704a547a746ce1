//! Commits that meet another transaction's reservation. The keys below `m` are in one group, and the rest in the other.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::{Version, features};
use drover_types::{Error, Interval, KeyspaceId, Reason, Reservation, Timestamp, TxnId, TxnStatus};

use crate::increments::add;
use crate::support::*;

async fn at_version(version: Version) -> Fixture {
    let fixture = Fixture::new().await;
    fixture.coordinator.cluster_version().publish(version);
    fixture
}

/// Runs `work` while transaction `id` holds a reservation of `key`.
async fn while_reserved<T>(fixture: &Fixture, id: u8, key: &'static str, work: impl Future<Output = T>) -> T {
    let reservation = Reservation::new(TxnId([id; 16]), vec![Interval::point(key)], Reservation::MAX_LEASE);
    let send = async |reservation| {
        assert_eq!(fixture.coordinator.reserve_ranges(KeyspaceId::DEFAULT, reservation, soon()).await, Ok(true));
    };
    send(reservation.clone()).await;
    let mut work = Box::pin(work);
    loop {
        if let Ok(done) = tokio::time::timeout(Duration::from_millis(100), &mut work).await {
            send(reservation.release()).await;
            return done;
        }
        send(reservation.clone()).await;
    }
}

fn assert_conflict(result: Result<Timestamp, Error>) {
    let error = result.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::TxnConflict, false), "{error}");
    assert!(error.message.contains("has reserved"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blind_write_waits_for_a_reservation_without_its_locks_and_turns() {
    let fixture = at_version(features::RESERVATION_WAITS).await;
    let blind = request(2, fixture.now().await, vec![add("a", 1), add("z", 1)], &[]);
    let mut waiter = None;
    let meanwhile = async {
        let coordinator = Arc::clone(&fixture.coordinator);
        let waiter = waiter.insert(tokio::spawn(async move { coordinator.commit(blind, soon()).await }));
        std::assert_matches!(fixture.outcome(2, "a").await, TxnStatus::RolledBack { .. });
        // The holder needs the lock and the turn of both counters.
        let holder = request(1, fixture.now().await, vec![add("a", 10), add("z", 10)], &["z"]);
        fixture.commit(holder).await.unwrap();
        assert!(!waiter.is_finished());
    };
    while_reserved(&fixture, 1, "z", meanwhile).await;
    let commit_ts = waiter.unwrap().await.unwrap().unwrap();
    for key in ["a", "z"] {
        assert_eq!(fixture.coordinator_value(key, commit_ts).await.unwrap(), "11");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blind_write_that_a_reservation_outlasts_has_changed_nothing() {
    let fixture = at_version(features::RESERVATION_WAITS).await;
    let blind = request(2, fixture.now().await, vec![set("a", "lost"), set("z", "lost")], &[]);
    let commit = async { fixture.coordinator.commit(blind, Instant::now() + Duration::from_millis(500)).await };
    let error = while_reserved(&fixture, 1, "z", commit).await.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::Timeout, false), "{error}");
    assert_eq!(fixture.coordinator_value("a", fixture.now().await).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reservation_is_a_conflict_for_a_key_that_was_read_and_before_the_cluster_version() {
    for (version, reads) in [(features::RESERVATION_WAITS, vec!["z"]), (features::BASELINE, vec![])] {
        let fixture = at_version(version).await;
        let commit = request(2, fixture.now().await, vec![set("a", ""), set("y", ""), set("z", "")], &reads);
        let with_blind_key = while_reserved(&fixture, 3, "z", fixture.commit(commit));
        assert_conflict(while_reserved(&fixture, 1, "y", with_blind_key).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_holds_a_reservation_never_waits_for_another() {
    // Its own reservation is in the group of the other one or not, and it commits in one entry or across groups.
    for (own, written) in [("a", "b"), ("y", "b"), ("y", "x")] {
        let fixture = at_version(features::RESERVATION_WAITS).await;
        let commit = request(2, fixture.now().await, vec![set(written, ""), set("z", "")], &[own]);
        let as_holder = while_reserved(&fixture, 2, own, fixture.commit(commit));
        assert_conflict(while_reserved(&fixture, 1, "z", as_holder).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_that_repeats_its_commit_gets_the_outcome_despite_another_reservation() {
    let fixture = at_version(features::RESERVATION_WAITS).await;
    let commit = request(2, fixture.now().await, vec![set("y", ""), set("z", "")], &[]);
    let commit_ts = fixture.commit(commit.clone()).await.unwrap();
    let as_holder = while_reserved(&fixture, 2, "y", fixture.commit(commit));
    assert_eq!(while_reserved(&fixture, 1, "z", as_holder).await, Ok(commit_ts));
}
