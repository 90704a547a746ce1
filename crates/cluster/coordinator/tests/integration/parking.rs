//! Request behaviour during a cutover.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_coordinator::{Answer, CoordinatorOptions, ParkingLimits};
use drover_fsm::moving::MoveStep;
use drover_raftgroup::GroupOptions;
use drover_types::{
    CatalogVersion, End, Error, Expectation, Interval, Outcome, ReadOp, Reason, Timestamp, TxnStatus, Update,
    WriteKind, WriteOp,
};
use drover_wire::{CommitRequest, IdempotencyKey, ReadOptions, Request, ScanPageRequest, WriteOptions};
use tokio::task::JoinHandle;

use crate::support::*;

type Answered = JoinHandle<Result<Answer, Error>>;

fn send(fixture: &Fixture, request: Request, deadline: Instant) -> Answered {
    let coordinator = Arc::clone(&fixture.coordinator);
    tokio::spawn(async move { coordinator.handle(request, deadline).await })
}

fn write(kind: WriteKind) -> Request {
    Request::Write { kind, options: WriteOptions::default() }
}

fn put_request(key: &'static str, value: &'static str) -> Request {
    write(WriteKind::Put { key: key.into(), value: value.into(), ttl_ms: None })
}

fn named(key: &'static str, value: &'static str, name: &'static str) -> Request {
    let kind = WriteKind::Put { key: key.into(), value: value.into(), ttl_ms: None };
    let idempotency = IdempotencyKey { key: name.into(), not_after: Some(Timestamp::MAX) };
    Request::Write { kind, options: WriteOptions { idempotency: Some(idempotency), timeout_ms: None } }
}

/// Every kind of write to the moving range, alone and combined with another range. `n` is the first transaction id. The
/// caller must set each transaction's start timestamp.
fn writes(n: u8) -> Vec<Request> {
    let value = || Update::Put { value: "v".into(), ttl_ms: None };
    let cas = WriteKind::CompareAndSet { key: "z".into(), expect: Expectation::Present, update: value() };
    let range = |start| Interval::new(start, End::Key("y".into())).unwrap();
    let delete =
        |start| Request::DeleteRange { interval: range(start), cursor: None, options: WriteOptions::default() };
    let commit = |id, keys: &[&'static str]| {
        let mutations = keys.iter().map(|key| set(key, "committed")).collect();
        Request::Commit(request(id, Timestamp::ZERO, mutations, &[]))
    };
    vec![
        put_request("z", "put"),
        write(WriteKind::Delete { key: "xx".into() }),
        write(cas),
        delete("x"),
        commit(n, &["x1", "x2"]),
        commit(n + 1, &["x3", "n"]),
        // Two-group transactions, with the primary inside and outside the moving range.
        commit(n + 2, &["x4", "a"]),
        commit(n + 3, &["b", "x5"]),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fenced_write_waits_and_succeeds_when_the_fence_is_lifted() {
    let fixture = Fixture::new().await;
    fixture.put("z", "before").await.unwrap();
    fixture.begin_move().await;
    fixture.publish_route(RIGHT, false);
    // Whether the coordinator learns of the fence early, learns of it late, and learns that it was lifted.
    let mut epoch = 1;
    let updates = [(true, false, true), (false, true, true), (true, false, false), (false, false, false)];
    for (id, (early, late, lifted)) in (10..).step_by(10).zip(updates) {
        for mut request in writes(id) {
            if let Request::Commit(commit) = &mut request {
                commit.start_ts = fixture.now().await;
            }
            let case = format!("{early} {late} {lifted}: {request:?}");
            fixture.fence(epoch).await;
            if early {
                fixture.publish_route(RIGHT, true);
            }
            let waiting = send(&fixture, request, soon());
            fixture.parked(1).await;
            if late {
                fixture.publish_route(RIGHT, true);
            }
            assert!(!waiting.is_finished(), "{case}");
            epoch += 1;
            fixture.lift(epoch).await;
            if lifted {
                fixture.publish_route(RIGHT, false);
            }
            waiting.await.unwrap().unwrap_or_else(|error| panic!("{case}: {error}"));
            if !lifted {
                fixture.publish_route(RIGHT, false);
            }
            fixture.unlocked().await;
            fixture.parked(0).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_follows_its_range_and_applies_once_despite_retries() {
    let fixture = Fixture::new().await;
    let first = send(&fixture, named("z", "first", "one"), soon()).await.unwrap().unwrap();
    fixture.begin_move().await;
    fixture.publish_route(RIGHT, false);
    fixture.fence(1).await;
    fixture.publish_route(RIGHT, true);
    let again = send(&fixture, named("z", "first", "one"), soon());
    let second = send(&fixture, named("z", "second", "two"), soon());
    let blind = send(&fixture, put_request("x", "blind"), soon());
    fixture.parked(3).await;
    fixture.fence_reads(1).await;
    assert!(!again.is_finished() && !second.is_finished() && !blind.is_finished());
    let version = fixture.publish_route(LEFT, false);
    // The target holds the requests until it owns the range.
    fixture.held(3).await;
    assert!(!again.is_finished() && !second.is_finished() && !blind.is_finished());
    fixture.activate(1, version).await;
    assert_eq!(again.await.unwrap(), Ok(first.clone()), "it was applied before the move");
    let second = second.await.unwrap().unwrap();
    std::assert_matches!(second, Answer::Written(Outcome::Written { .. }));
    blind.await.unwrap().unwrap();
    for (request, answer) in [(named("z", "first", "one"), first), (named("z", "second", "two"), second)] {
        assert_eq!(fixture.coordinator.handle(request, soon()).await, Ok(answer));
    }
    let now = fixture.now().await;
    assert_eq!(fixture.coordinator_value("z", now).await.unwrap(), "second");
    assert_eq!(fixture.coordinator_value("x", now).await.unwrap(), "blind");
}

/// Hazard H20.
#[tokio::test(flavor = "multi_thread")]
async fn a_commit_retried_after_a_move_gets_its_original_response() {
    let fixture = Fixture::new().await;
    let keys = [
        ("two groups, one now", ["a", "z1"]),
        ("one group, two now", ["n", "z2"]),
        ("one group, and two now, where the primary is elsewhere", ["z3", "o"]),
        ("one group, and another one now", ["y", "z4"]),
        ("two groups, one now, where the primary has come", ["z5", "b"]),
    ];
    let mut commits = Vec::new();
    for (id, (case, keys)) in (1..).zip(keys) {
        let first = request(id, fixture.now().await, keys.map(|key| set(key, "first")).to_vec(), &["read"]);
        let commit_ts = fixture.commit(first.clone()).await.unwrap();
        commits.push((case, keys, first, commit_ts));
    }
    fixture.unlocked().await;
    fixture.begin_move().await;
    fixture.publish_route(RIGHT, false);
    fixture.fence(1).await;
    fixture.fence_reads(1).await;
    let version = fixture.publish_route(LEFT, false);
    fixture.activate(1, version).await;
    for request in [put_request("read", "changed"), put_request("z1", "later"), put_request("n", "later")] {
        fixture.coordinator.handle(request, soon()).await.unwrap();
    }
    for (case, keys, first, commit_ts) in commits {
        for number in [1, 2] {
            let again = CommitRequest { number, ..first.clone() };
            assert_eq!(fixture.commit(again).await, Ok(commit_ts), "{case}, sent as number {number}");
        }
        for key in keys {
            let value = fixture.coordinator_value(key, fixture.now().await).await.unwrap();
            let expect = if ["z1", "n"].contains(&key) { "later" } else { "first" };
            assert_eq!(value, expect, "{case}: {key}");
        }
    }
}

fn scan(reverse: bool) -> Request {
    Request::Scan(ScanPageRequest {
        interval: Interval::new("w", End::Unbounded).unwrap(),
        reverse,
        keys_only: false,
        count_only: false,
        limits: drover_types::ScanLimits::default(),
        cursor: None,
        options: ReadOptions::default(),
        prefixes_only: false,
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_wait_out_the_cutover_and_see_what_was_acknowledged_before_it() {
    let fixture = Fixture::new().await;
    for key in ["a", "w", "x"] {
        fixture.put(key, "copied").await.unwrap();
    }
    fixture.begin_move().await;
    fixture.publish_route(RIGHT, false);
    fixture.put("z", "acknowledged").await.unwrap();
    let snapshot = fixture.now().await;
    fixture.fence(1).await;
    let fenced = fixture.publish_route(RIGHT, true);
    // Writes wait, reads do not.
    let late = send(&fixture, put_request("z", "late"), soon());
    fixture.parked(1).await;
    assert_eq!(fixture.coordinator_value("z", snapshot).await.unwrap(), "acknowledged");
    fixture.fence_reads(1).await;
    let at = |read_ts| ReadOptions { read_ts, timeout_ms: None };
    let keys = || ["z", "a", "w", "x"].map(Into::into).to_vec();
    let reads = [
        Request::Get { key: "x".into(), options: at(None) },
        Request::Get { key: "z".into(), options: at(Some(snapshot)) },
        Request::LatestCommitTs { key: "x".into(), options: at(None) },
        Request::BatchGet { keys: keys(), options: at(Some(snapshot)) },
        scan(false),
        scan(true),
    ];
    let mut wanted = fixture.coordinator.routes().wanted();
    let waiting: Vec<_> = reads.into_iter().map(|read| send(&fixture, read, soon())).collect();
    // The source rejected the reads, which now wait for a newer map.
    wanted.wait_for(|wanted| wanted.is_above(fenced)).await.unwrap();
    assert!(waiting.iter().all(|read| !read.is_finished()));
    let version = fixture.publish_route(LEFT, false);
    fixture.held(7).await;
    assert!(!late.is_finished() && waiting.iter().all(|read| !read.is_finished()));
    fixture.activate(1, version).await;
    late.await.unwrap().unwrap();
    let value = |version: Option<drover_types::Versioned>| version.map(|version| version.value);
    for read in waiting {
        match read.await.unwrap().unwrap() {
            Answer::Get { version, read_ts } => {
                let expect = if read_ts == Some(snapshot) { "acknowledged" } else { "copied" };
                assert_eq!(value(version).unwrap(), expect);
            }
            Answer::LatestCommitTs(at) => assert!(at.unwrap() < snapshot),
            Answer::BatchGet { versions, .. } => {
                let values: Vec<_> = versions.into_iter().map(|version| value(version).unwrap()).collect();
                assert_eq!(values, ["acknowledged", "copied", "copied", "copied"]);
            }
            Answer::Scan { entries, .. } => {
                let mut keys: Vec<_> = entries.iter().map(|entry| entry.key.clone()).collect();
                keys.sort();
                assert_eq!(keys, ["w", "x", "z"]);
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Hazard H45.
#[tokio::test(flavor = "multi_thread")]
async fn a_fenced_two_group_transaction_commits_after_the_move() {
    for primary in ["a", "z"] {
        let fixture = Fixture::new().await;
        fixture.begin_move().await;
        fixture.publish_route(RIGHT, false);
        fixture.fence(1).await;
        // The coordinator's map shows no fence, so the prepares run into it.
        let start_ts = fixture.now().await;
        let other = if primary == "a" { "z" } else { "a" };
        let commit = request(7, start_ts, vec![set(primary, "1"), set(other, "1")], &["b", "y"]);
        let mut applied = fixture.left().fsm().applied_log_id();
        let before = *applied.borrow_and_update();
        let committing = send(&fixture, Request::Commit(commit), soon());
        fixture.parked(1).await;
        // The transaction took a lock in the other group and releases it instead of waiting with it.
        applied.wait_for(|now| *now != before).await.unwrap();
        fixture.publish_route(RIGHT, true);
        fixture.unlocked().await;
        fixture.fence_reads(1).await;
        let version = fixture.publish_route(LEFT, false);
        fixture.activate(1, version).await;
        let Answer::Committed(commit_ts) = committing.await.unwrap().unwrap() else { panic!("unexpected response") };
        fixture.unlocked().await;
        for key in ["a", "z"] {
            assert_eq!(fixture.coordinator_value(key, commit_ts).await.unwrap(), "1", "{primary}: {key}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_resolution_passes_a_write_fence() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.now().await;
    let holder = fixture.prepare(7, start_ts, &["a", "z"]).await;
    fixture.begin_move().await;
    fixture.fence(1).await;
    fixture.publish_route(RIGHT, true);
    let commit_ts = fixture.now().await;
    fixture.decide(holder, start_ts, &["a"], commit_ts).await;
    // A reader resolves the lock that the fence waits for.
    assert_eq!(fixture.coordinator_value("z", commit_ts).await.unwrap(), "prepared");
    fixture.unlocked().await;
    fixture.fence_reads(1).await;
    let version = fixture.publish_route(LEFT, false);
    fixture.activate(1, version).await;
    assert_eq!(fixture.coordinator_value("z", fixture.now().await).await.unwrap(), "prepared");
}

async fn fenced(parking: ParkingLimits) -> Fixture {
    let options = CoordinatorOptions { parking, ..CoordinatorOptions::default() };
    let fixture = Fixture::with(options, GroupOptions::default()).await;
    fixture.begin_move().await;
    fixture.fence(1).await;
    fixture.publish_route(RIGHT, true);
    fixture
}

/// Hazard H44.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_queue_rejects_writes_and_keeps_unknown_outcomes() {
    let fixture = fenced(ParkingLimits { requests: 0, bytes: 1_000 }).await;
    let error = send(&fixture, put_request("z", "1"), soon()).await.unwrap().unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::Unavailable, false), "{error}");
    assert!(error.retry_after_ms.is_some() && error.is_transient(), "{error}");
    let start_ts = fixture.now().await;
    for (id, mutations) in [(1, vec![set("z", "1")]), (2, vec![set("z", "1"), set("a", "1")])] {
        let commit = request(id, start_ts, mutations, &[]);
        let error = fixture.commit(commit.clone()).await.unwrap_err();
        assert_eq!((error.reason, error.is_unknown()), (Reason::Unavailable, false), "{error}");
        // The coordinator does not know the outcome of the earlier attempt.
        let error = fixture.commit(CommitRequest { number: 2, ..commit }).await.unwrap_err();
        assert_eq!((error.reason, error.is_unknown()), (Reason::Unavailable, true), "{error}");
    }
    // Requests that the fence does not block still succeed.
    fixture.put("n", "1").await.unwrap();
    assert_eq!(fixture.coordinator_value("z", fixture.now().await).await, None);
    fixture.lift(2).await;
    fixture.publish_route(RIGHT, false);
    send(&fixture, put_request("z", "1"), soon()).await.unwrap().unwrap();
    for id in [1, 2] {
        std::assert_matches!(fixture.outcome(id, "z").await, TxnStatus::RolledBack { .. });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn parking_ends_on_deadline_cancellation_or_shutdown() {
    let fixture = fenced(ParkingLimits { requests: 10, bytes: 1_000 }).await;
    let shortly = || Instant::now() + Duration::from_millis(100);
    let start_ts = fixture.now().await;
    let error = send(&fixture, put_request("z", "1"), shortly()).await.unwrap().unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::Timeout, false), "{error}");
    let second = CommitRequest { number: 2, ..request(1, start_ts, vec![set("z", "1")], &[]) };
    let error = send(&fixture, Request::Commit(second), shortly()).await.unwrap().unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::TimeoutIndefinite, true), "{error}");
    let gone = send(&fixture, put_request("z", "1"), soon());
    fixture.parked(1).await;
    gone.abort();
    fixture.parked(0).await;
    let waiting = send(&fixture, put_request("z", "1"), soon());
    fixture.parked(1).await;
    fixture.coordinator.parking().close();
    let error = waiting.await.unwrap().unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::ShuttingDown, false), "{error}");
    assert_eq!(fixture.coordinator.parking().size(), (0, 0));
}

/// Copies the range to the left group, and returns the map version that assigns the range to it.
async fn handed_over(hold_arriving: Duration) -> (Fixture, CatalogVersion) {
    let options = GroupOptions { hold_arriving, ..GroupOptions::default() };
    let fixture = Fixture::with(CoordinatorOptions::default(), options).await;
    fixture.begin_move().await;
    fixture.fence(1).await;
    fixture.fence_reads(1).await;
    let version = fixture.publish_route(LEFT, false);
    (fixture, version)
}

/// Sends a read and a write of the range directly to the left group.
fn send_to_target(fixture: &Fixture, version: CatalogVersion, deadline: Instant) -> [JoinHandle<Result<(), Error>>; 2] {
    let left = Arc::clone(fixture.left());
    let op = ReadOp::Get { key: "z".into(), read_ts: None };
    let read = async move { left.serve_read(op, Some(version), None, deadline).await.map(|_| ()) };
    let left = Arc::clone(fixture.left());
    let kind = WriteKind::Delete { key: "z".into() };
    let op = WriteOp { kind, observed_version: Some(version), idempotency: None };
    let write = async move { left.serve_write(op, deadline).await.map(|_| ()) };
    [tokio::spawn(read), tokio::spawn(write)]
}

#[tokio::test(flavor = "multi_thread")]
async fn the_target_holds_a_request_until_the_hold_limit_or_the_deadline() {
    let day = Duration::from_secs(86_400);
    let table =
        [(Duration::from_millis(50), day, Reason::CutoverPending), (day, Duration::from_millis(50), Reason::Timeout)];
    for (hold, allowed, reason) in table {
        let (fixture, version) = handed_over(hold).await;
        for answer in send_to_target(&fixture, version, Instant::now() + allowed) {
            let error = answer.await.unwrap().unwrap_err();
            assert_eq!((error.reason, error.is_unknown()), (reason, false), "{error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn held_requests_are_reevaluated_when_the_copy_is_dropped() {
    let (fixture, version) = handed_over(Duration::from_secs(86_400)).await;
    let held = send_to_target(&fixture, version, soon());
    fixture.held(2).await;
    move_step(fixture.left(), 2, MoveStep::Retire).await;
    for answer in held {
        let error = answer.await.unwrap().unwrap_err();
        assert_eq!((error.reason, error.is_unknown()), (Reason::RouteMoved, false), "{error}");
    }
}
