//! Tests client transactions and snapshots.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use drover_client::{Certainty, Client, End, Error, Interval, Reason, RetryPolicy, Timestamp};
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::proto::v1::*;
use parking_lot::Mutex;

use super::common::{Action, Server, failed, written};
use super::{certainty, script, short_deadline, single_server};

#[tokio::test]
async fn a_transaction_keeps_a_read_set_and_a_snapshot_does_not() {
    let server = single_server(script(|call| match call {
        Call::BatchGet(get) => {
            let versions = get.keys.iter().map(|_| MaybeVersion::default()).collect();
            Action::Answer(Answer::BatchGet(BatchGetResponse { versions, read_ts: 7 }), 1)
        }
        Call::Scan(_) => Action::Answer(Answer::Scan(ScanResponse { read_ts: 7, ..ScanResponse::default() }), 1),
        other => panic!("{other:?} is not expected"),
    }))
    .await;
    let client = Client::connect([server.endpoint()]).await.unwrap();
    let range = Interval::new("first-of-range", End::Key("last-of-range".into())).unwrap();
    let transaction = client.begin();
    transaction.get("lone-key").await.unwrap();
    transaction.scan(range.clone(), false, 0).await.unwrap();
    let contents = transaction.contents();
    assert_eq!((contents.read_keys, contents.read_intervals), (vec!["lone-key".into()], vec![range.clone()]));
    let snapshot = client.snapshot(None);
    snapshot.get("lone-key").await.unwrap();
    snapshot.scan(range, false, 0).await.unwrap();
    assert_eq!(snapshot.read_ts(), transaction.start_ts(), "the read should set the timestamp");
    // The debug output contains the entire state.
    for (shown, remembers) in [(format!("{transaction:?}"), true), (format!("{snapshot:?}"), false)] {
        for part in ["lone-key", "first-of-range"] {
            assert_eq!(shown.contains(part), remembers, "{part}: {shown}");
        }
    }
}

#[tokio::test]
async fn timestamp_zero_is_not_treated_as_the_latest_snapshot() {
    let server = single_server(script(|call| panic!("{call:?} must not be sent"))).await;
    let client = short_deadline(&server).connect().await.unwrap();
    let zero = client.begin().commit().await.unwrap();
    let reads = [
        client.get_at("k", zero).await.map(|_| ()),
        client.batch_get(vec!["k".into()], Some(zero)).await.map(|_| ()),
        client.count(Interval::all(), Some(zero)).await.map(|_| ()),
        client.snapshot(Some(zero)).get("k").await.map(|_| ()),
        client.begin_at(zero).scan(Interval::all(), false, 0).await.map(|_| ()),
    ];
    for read in reads {
        assert_eq!(certainty(&read.unwrap_err()), (Reason::SnapshotTooOld, Certainty::Definite));
    }
    let transaction = client.begin_at(zero);
    transaction.put("k", "v");
    assert_eq!(certainty(&transaction.commit().await.unwrap_err()), (Reason::TxnTooOld, Certainty::Definite));
}

/// The snapshot timestamp and attempt number of each commit received.
type Commits = Arc<Mutex<Vec<(u64, u32)>>>;

/// Starts a server that handles the first commit with `first` and later commits with `others`.
async fn committing(first: fn() -> Action, others: fn() -> Action) -> (Server, Commits) {
    let commits = Commits::default();
    let log = commits.clone();
    let server = single_server(script(move |call| {
        let Call::Commit(commit) = call else { return written(1) };
        let mut log = log.lock();
        log.push((commit.start_ts, commit.attempt));
        if log.len() == 1 { first() } else { others() }
    }));
    (server.await, commits)
}

fn committed() -> Action {
    Action::Answer(Answer::Commit(TxnCommitResponse { commit_ts: 9 }), 0)
}

fn lost() -> Action {
    failed(&Error::unknown(Reason::TimeoutIndefinite, "the response was lost"))
}

fn full() -> Action {
    failed(&Error::definite(Reason::DiskFull, "disk full"))
}

/// Connects a client with a long deadline that sends each commit once.
async fn client_without_retries(server: &Server) -> Client {
    let builder = Client::builder().endpoints([server.endpoint()]).deadline(Duration::from_secs(600));
    builder.retry(RetryPolicy::never()).connect().await.unwrap()
}

#[tokio::test]
async fn a_repeated_commit_keeps_its_snapshot_and_increments_the_attempt() {
    let (server, commits) = committing(lost, committed).await;
    let transaction = client_without_retries(&server).await.begin();
    transaction.put("k", "v");
    assert!(transaction.clone().commit().await.unwrap_err().is_unknown());
    assert_eq!(transaction.commit().await, Ok(Timestamp::from_raw(9)));
    assert_eq!(*commits.lock(), [(1, 1), (1, 2)]);
}

#[tokio::test]
async fn a_failed_read_does_not_decide_an_unknown_commit() {
    let commits = Arc::new(AtomicUsize::new(0));
    let sent = commits.clone();
    let server = single_server(script(move |call| match call {
        Call::Commit(_) if sent.fetch_add(1, Ordering::SeqCst) == 0 => lost(),
        Call::Commit(_) => committed(),
        _ => failed(&Error::definite(Reason::SnapshotTooOld, "the snapshot was collected")),
    }));
    let server = server.await;
    let transaction = client_without_retries(&server).await.begin();
    transaction.put("k", "v");
    assert!(transaction.clone().commit().await.unwrap_err().is_unknown());
    assert_eq!(transaction.get("other").await.unwrap_err().reason, Reason::SnapshotTooOld);
    assert_eq!(transaction.commit().await, Ok(Timestamp::from_raw(9)));
    assert_eq!(commits.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn a_transaction_gets_its_snapshot_although_a_node_hangs() {
    let hangs = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server =
        single_server(script(|call| if matches!(call, Call::Commit(_)) { committed() } else { written(1) })).await;
    let endpoints = [hangs.local_addr().unwrap().to_string(), server.endpoint()];
    let client = Client::builder().endpoints(endpoints).deadline(Duration::from_secs(8)).connect().await.unwrap();
    let transaction = client.begin();
    transaction.put("k", "v");
    assert_eq!(transaction.commit().await, Ok(Timestamp::from_raw(9)));
}

#[tokio::test]
async fn clones_of_a_transaction_are_committed_one_after_the_other() {
    let (server, commits) = committing(|| Action::Silence, committed).await;
    let client = client_without_retries(&server).await;
    let transaction = client.begin();
    transaction.put("k", "v");
    let mut first = Box::pin(transaction.clone().commit());
    let sent = async {
        while commits.lock().is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        ended = &mut first => panic!("{ended:?} completed without a server response"),
        () = sent => {}
    }
    let mut second = Box::pin(transaction.commit());
    assert!(futures::poll!(&mut second).is_pending());
    // Once this put returns, the server has received every earlier call.
    client.put("other", "v").await.unwrap();
    assert_eq!(commits.lock().len(), 1);
    drop(first);
    assert_eq!(second.await, Ok(Timestamp::from_raw(9)));
    assert_eq!(*commits.lock(), [(1, 1), (1, 2)]);
}

#[tokio::test]
async fn a_commit_includes_the_concurrent_first_read_of_a_clone() {
    let reads = AtomicUsize::new(0);
    let puts = AtomicUsize::new(0);
    let commits = Arc::new(Mutex::new(Vec::new()));
    let log = commits.clone();
    let server = single_server(script(move |call| match call {
        Call::BatchGet(_) if reads.fetch_add(1, Ordering::SeqCst) == 0 => Action::Silence,
        Call::BatchGet(_) => {
            let versions = vec![MaybeVersion::default()];
            Action::Answer(Answer::BatchGet(BatchGetResponse { versions, read_ts: 7 }), 0)
        }
        // Hanging up loses the pending read, so the client resends it.
        Call::Put(_) if puts.fetch_add(1, Ordering::SeqCst) == 0 => Action::HangUp,
        Call::Commit(commit) => {
            log.lock().push((commit.start_ts, commit.read_keys.clone()));
            committed()
        }
        _ => written(1),
    }));
    let server = server.await;
    let client = Client::connect([server.endpoint()]).await.unwrap();
    let transaction = client.begin();
    transaction.put("k", "v");
    let clone = transaction.clone();
    let mut read = Box::pin(clone.get("read"));
    assert!(futures::poll!(&mut read).is_pending());
    let mut commit = Box::pin(transaction.commit());
    assert!(futures::poll!(&mut commit).is_pending());
    let (read, committed, put) = tokio::join!(read, commit, client.put("other", "v"));
    assert_eq!((read, committed), (Ok(None), Ok(Timestamp::from_raw(9))));
    put.unwrap();
    assert_eq!(*commits.lock(), [(7, vec![Bytes::from("read")])]);
}

#[tokio::test]
async fn a_refused_commit_is_unknown_only_after_an_unknown_attempt() {
    let table: [(fn() -> Action, Certainty); 2] = [(lost, Certainty::Unknown), (full, Certainty::Definite)];
    for (first, expect) in table {
        let (server, _) = committing(first, full).await;
        let transaction = client_without_retries(&server).await.begin();
        transaction.put("k", "v");
        for _ in 0..2 {
            let error = transaction.clone().commit().await.unwrap_err();
            assert_eq!(error.certainty, expect, "{error}");
        }
    }
}

#[tokio::test]
async fn a_timeout_caused_by_conflicts_names_the_conflict() {
    let reads = AtomicUsize::new(0);
    let server = single_server(script(move |call| match call {
        Call::BatchGet(_) if reads.fetch_add(1, Ordering::SeqCst) < 4 => {
            let versions = vec![MaybeVersion::default()];
            Action::Answer(Answer::BatchGet(BatchGetResponse { versions, read_ts: 7 }), 1)
        }
        Call::BatchGet(_) => failed(&Error::definite(Reason::Timeout, "the deadline passed")),
        _ => failed(&Error::definite(Reason::TxnConflict, "hot changed")),
    }))
    .await;
    let work = async |transaction: drover_client::Transaction| {
        transaction.get("hot").await?;
        tokio::time::sleep(Duration::from_millis(750)).await;
        transaction.put("k", "v");
        Ok::<_, Error>(())
    };
    // This server refuses every reservation.
    let error = client_without_retries(&server).await.transaction(work).await.unwrap_err();
    assert_eq!(error, Error::definite(Reason::TxnConflict, "hot changed (after 4 runs)"));
}
