//! Increments within transactions. The keys below `m` are in one group, and the rest in the other.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use drover_catalog::features;
use drover_types::{
    Attempt, Mutation, Outcome, Reason, Timestamp, TxnId, TxnPrepare, TxnRef, TxnUpdate, TxnWrite, WriteKind,
};
use futures::future::join_all;

use crate::support::*;

pub fn add(key: &'static str, by: i64) -> Mutation {
    Mutation { key: key.into(), update: TxnUpdate::increment(by) }
}

async fn put_expiring(fixture: &Fixture, key: &'static str, ttl_ms: u64) -> Timestamp {
    let put = WriteKind::Put { key: key.into(), value: "10".into(), ttl_ms: Some(ttl_ms) };
    let Ok(Outcome::Written { commit_ts }) = write(&fixture.group(key), put).await else { panic!() };
    commit_ts
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_increments_in_one_group_and_across_groups_all_count_once() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.now().await;
    let shapes = [
        vec![add("a", 1)],
        vec![add("a", 1), add("z", 1)],
        vec![add("z", 1), add("a", 1)],
        vec![set("y", "row"), add("a", 1)],
    ];
    let commit = async |id: u8| {
        let request = request(id, start_ts, shapes[usize::from(id) % 4].clone(), &[]);
        let commit_ts = fixture.commit(request.clone()).await.unwrap();
        assert_eq!(fixture.commit(drover_wire::CommitRequest { number: 2, ..request }).await, Ok(commit_ts));
        commit_ts
    };
    let mut commits = join_all((0..24).map(&commit)).await;
    commits.sort();
    for (count, commit_ts) in (1..).zip(commits) {
        assert_eq!(fixture.coordinator_value("a", commit_ts).await.unwrap(), format!("{count}"));
    }
    assert_eq!(fixture.coordinator_value("z", fixture.now().await).await.unwrap(), "12");
}

/// Hazard H115.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_increment_fails_the_whole_transaction() {
    let fixture = Fixture::new().await;
    let cases = [("text", "b"), ("text", "z"), ("9223372036854775807", "b"), ("9223372036854775807", "z")];
    for (id, (value, other)) in (1..).zip(cases) {
        fixture.put("a", value).await.unwrap();
        let commit = request(id, fixture.now().await, vec![set(other, "lost"), add("a", 1)], &[]);
        let error = fixture.commit(commit).await.unwrap_err();
        assert_eq!((error.reason, error.is_unknown()), (Reason::FailedPrecondition, false), "{error}");
        assert!(error.message.starts_with("cannot increment a: "), "{error}");
        assert_eq!(fixture.coordinator_value(other, fixture.now().await).await, None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_keeps_its_expiry_and_then_starts_again() {
    for (id, other) in [(1, "b"), (3, "z")] {
        let fixture = Fixture::new().await;
        put_expiring(&fixture, "a", 50).await;
        let increment =
            async |id| fixture.commit(request(id, fixture.now().await, vec![set(other, ""), add("a", 1)], &[])).await;
        assert_eq!(fixture.coordinator_value("a", increment(id).await.unwrap()).await.unwrap(), "11");
        fixture.clock.advance(Duration::from_millis(51));
        assert_eq!(fixture.coordinator_value("a", fixture.now().await).await, None);
        assert_eq!(fixture.coordinator_value("a", increment(id + 1).await.unwrap()).await.unwrap(), "1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sum_whose_counter_expires_before_the_commit_is_not_committed() {
    let fixture = Fixture::new().await;
    let mut conflicts = 0;
    // The prepare and the commit take about one timestamp each, so the expiry falls between them in one of the rounds.
    for ahead in 0..6 {
        let put_at = put_expiring(&fixture, "a", 50).await;
        let start_ts = fixture.now().await;
        let expire_at = Timestamp::new(put_at.physical().saturating_add_ms(50), u16::MAX);
        fixture.clock.next.store(expire_at.raw() - u64::from(ahead), Ordering::SeqCst);
        match fixture.commit(request(ahead, start_ts, vec![add("a", 1)], &["z"])).await {
            Ok(at) => {
                assert_eq!(fixture.coordinator_value("a", at).await.unwrap(), if at < expire_at { "11" } else { "1" })
            }
            Err(error) => {
                assert_eq!(error.reason, Reason::TxnConflict, "{error}");
                fixture.outcome(ahead, "a").await;
                conflicts += 1;
            }
        }
        fixture.unlocked().await;
        fixture.clock.advance(Duration::from_millis(1));
    }
    assert!(conflicts > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_prepare_reports_the_expiry_of_the_locked_sum() {
    let fixture = Fixture::new().await;
    put_expiring(&fixture, "a", 50).await;
    let txn = TxnRef { id: TxnId([1; 16]), attempt: Attempt { number: 1, coordinator: 1 } };
    let start_ts = fixture.now().await;
    let mutations = vec![add("a", 1)];
    let blind = vec![true];
    let primary = "z".into();
    let fingerprint = 0;
    let ttl_ms = 10_000;
    let supersedes = false;
    let prepare = TxnPrepare { txn, start_ts, primary, fingerprint, ttl_ms, supersedes, mutations, blind };
    let expiry =
        async || match write(&fixture.group("a"), WriteKind::Txn(Box::new(TxnWrite::Prepare(prepare.clone())))).await {
            Ok(Outcome::TxnLocked { changes_at, .. }) => changes_at,
            other => panic!("{other:?}"),
        };
    let first = expiry().await;
    fixture.clock.advance(Duration::from_millis(51));
    assert!(first.is_some());
    assert_eq!(expiry().await, first);
}

fn add_ttl(key: &'static str, ttl_ms: u64) -> Mutation {
    Mutation { key: key.into(), update: TxnUpdate::increment_ttl(1, Some(ttl_ms)) }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_increment_with_a_ttl_waits_for_its_cluster_version() {
    let fixture = Fixture::new().await.with_catalog().await;
    let error = fixture.commit(request(1, fixture.now().await, vec![add_ttl("a", 50)], &[])).await.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::FailedPrecondition, false), "{error}");
    assert!(error.message.contains("cluster version 0.9"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_new_counter_gets_the_ttl_of_an_increment() {
    for other in ["c", "z"] {
        let fixture = Fixture::new().await;
        fixture.coordinator.cluster_version().publish(features::TXN_INCREMENT_TTLS);
        fixture.put("b", "10").await.unwrap();
        let increment = async |id, ttl_ms| {
            let writes = vec![set(other, ""), add_ttl("a", ttl_ms), add_ttl("b", ttl_ms)];
            fixture.commit(request(id, fixture.now().await, writes, &[])).await
        };
        increment(1, 50).await.unwrap();
        assert_eq!(fixture.coordinator_value("a", increment(2, 5_000).await.unwrap()).await.unwrap(), "2");
        fixture.clock.advance(Duration::from_millis(51));
        assert_eq!(fixture.coordinator_value("a", fixture.now().await).await, None);
        assert_eq!(fixture.coordinator_value("b", fixture.now().await).await.unwrap(), "12");
        assert_eq!(increment(3, u64::MAX).await.unwrap_err().reason, Reason::InvalidArgument);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_that_wait_for_a_locked_row_do_not_hold_up_their_counter() {
    // The counter is in the row's group or the other, before or after the row, and the row is written or read.
    for (counter, reads_row) in [("a", false), ("z", false), ("z", true)] {
        let fixture = Fixture::new().await;
        let start_ts = fixture.now().await;
        let holder_ts = fixture.now().await;
        let holder = fixture.prepare(1, holder_ts, &["b"]).await;
        let mut waiters = Vec::new();
        for (id, own) in [(2, "x"), (3, "y")] {
            let commit = match reads_row {
                true => request(id, start_ts, vec![set(own, ""), add(counter, 1)], &["b"]),
                false => request(id, start_ts, vec![set(own, ""), add(counter, 1), set("b", "blind")], &[]),
            };
            let coordinator = Arc::clone(&fixture.coordinator);
            let deadline = Instant::now() + Duration::from_secs(600);
            waiters.push(tokio::spawn(async move { coordinator.commit(commit, deadline).await }));
            fixture.outcome(id, own).await;
        }
        for id in 4..8 {
            let writes = vec![set("c", ""), set("w", ""), add(counter, 1)];
            fixture.commit(request(id, fixture.now().await, writes, &[])).await.unwrap();
        }
        assert!(waiters.iter().all(|waiter| !waiter.is_finished()));

        fixture.decide(holder, holder_ts, &["b"], fixture.now().await).await;
        for result in join_all(waiters).await {
            assert_eq!(result.unwrap().err().map(|error| error.reason), reads_row.then_some(Reason::TxnConflict));
        }
        let count = if reads_row { "4" } else { "6" };
        assert_eq!(fixture.coordinator_value(counter, fixture.now().await).await.unwrap(), count);
    }
}
