//! Commits that are invalid, late or reuse another transaction's id behave as `docs/reference/errors.md` describes.

use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use drover_client::{Client, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::eventually;
use drover_types::{Certainty, Error, GroupId, Reason, Timestamp, TxnId};
use drover_wire::proto::v1;
use drover_wire::proto::v1::txn_client::TxnClient;
use drover_wire::proto::v1::txn_state::Kind;
use drover_wire::{encode_txn_id, status_to_error};
use tonic::transport::Channel;

/// One key in each of the two data groups.
const LEFT: &str = "a";
const RIGHT: &str = "z";

struct Fixture {
    cluster: Cluster,
    txn: TxnClient<Channel>,
    client: Client,
}

impl Fixture {
    /// Starts a single node, for tests that do not involve replication.
    async fn new(settings: &[(&str, i64)]) -> Self {
        let builder = Cluster::builder().nodes(1).data_groups(2);
        let builder = settings.iter().fold(builder, |builder, (path, value)| builder.set(path, *value));
        Self::over(builder.start().await.unwrap()).await
    }

    /// Connects to node 1 of `cluster`.
    async fn over(cluster: Cluster) -> Self {
        let txn = TxnClient::connect(format!("http://{}", cluster.endpoints()[0])).await.unwrap();
        let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
        Self { cluster, txn, client }
    }

    async fn begin(&mut self) -> Timestamp {
        let begun = self.txn.begin(v1::TxnBeginRequest::default()).await.unwrap().into_inner();
        Timestamp::from_raw(begun.start_ts)
    }

    async fn commit(&mut self, request: v1::TxnCommitRequest) -> Result<Timestamp, Error> {
        let response = self.txn.commit(request).await.map_err(|status| status_to_error(&status))?;
        Ok(Timestamp::from_raw(response.into_inner().commit_ts))
    }

    async fn status(&mut self, id: u8, primary: &'static str) -> Result<v1::TxnState, Error> {
        let request =
            v1::TxnStatusRequest { txn_id: txn_id(id), primary: primary.into(), timeout_ms: 1_000, keyspace_id: 0 };
        self.txn.status(request).await.map(tonic::Response::into_inner).map_err(|status| status_to_error(&status))
    }

    async fn abort(&mut self, id: u8, primary: &'static str, start_ts: Timestamp) -> v1::TxnState {
        let txn_id = txn_id(id);
        let primary = primary.into();
        let request = v1::TxnAbortRequest { txn_id, primary, start_ts: start_ts.raw(), timeout_ms: 0, keyspace_id: 0 };
        self.txn.abort(request).await.unwrap().into_inner()
    }

    async fn value(&self, key: &'static str) -> Option<Bytes> {
        self.client.get(key).await.unwrap().map(|version| version.value)
    }

    /// Asserts that the store has no rows and no locks.
    async fn assert_untouched(&self, case: &str) {
        let rows = self.cluster.all_rows(NodeId(1)).await.unwrap();
        assert!(rows.is_empty(), "{case}: {:?}", rows.keys().collect::<Vec<_>>());
        self.wait_unlocked().await;
    }

    /// Waits until no lock remains. A failed commit removes its locks after it responds.
    async fn wait_unlocked(&self) {
        self.cluster.wait_unlocked(TIMEOUT).await.unwrap();
    }
}

fn txn_id(id: u8) -> Bytes {
    encode_txn_id(TxnId([id; 16]))
}

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> v1::Mutation {
    let update = v1::mutation::Update::Put(v1::PutUpdate { value: value.into(), ttl_ms: 0 });
    v1::Mutation { key: key.into(), update: Some(update) }
}

fn delete(key: impl Into<Bytes>) -> v1::Mutation {
    v1::Mutation { key: key.into(), update: Some(v1::mutation::Update::Delete(v1::DeleteUpdate::default())) }
}

fn request(id: u8, start_ts: Timestamp, mutations: Vec<v1::Mutation>) -> v1::TxnCommitRequest {
    let txn_id = txn_id(id);
    let start_ts = start_ts.raw();
    v1::TxnCommitRequest { txn_id, attempt: 1, start_ts, mutations, ..v1::TxnCommitRequest::default() }
}

fn both(value: &'static str) -> Vec<v1::Mutation> {
    vec![put(LEFT, value), put(RIGHT, value)]
}

/// Asserts a definite refusal, and returns its message.
fn refused<T: std::fmt::Debug>(response: Result<T, Error>, reason: Reason, case: &str) -> String {
    let error = response.expect_err(case);
    assert_eq!((error.reason, error.certainty), (reason, Certainty::Definite), "{case}: {error}");
    error.message
}

#[tokio::test]
async fn an_unknown_transaction_id_has_no_status_and_can_be_committed() {
    let mut this = Fixture::new(&[]).await;
    let start_ts = this.begin().await;
    // Such an id may come from a client that lost its state, or from another cluster.
    assert_eq!(this.status(1, LEFT).await.unwrap().kind(), Kind::Nothing);
    let heartbeat = v1::TxnHeartbeatRequest { txn_id: txn_id(1), primary: LEFT.into(), timeout_ms: 0, keyspace_id: 0 };
    assert_eq!(this.txn.heartbeat(heartbeat).await.unwrap().into_inner().kind(), Kind::Nothing);
    let resolve = v1::TxnResolveRequest { txn_id: txn_id(1), force: true, timeout_ms: 0 };
    let resolved = this.txn.resolve(resolve).await.map_err(|status| status_to_error(&status));
    let message = refused(resolved, Reason::FailedPrecondition, "resolve");
    assert!(message.contains("holds no lock"), "{message}");
    // Invalid ids, attempt numbers and snapshots are refused.
    let good = request(1, start_ts, both("1"));
    let table = [
        ("no id", Reason::InvalidArgument, v1::TxnCommitRequest { txn_id: Bytes::new(), ..good.clone() }),
        ("a short id", Reason::InvalidArgument, v1::TxnCommitRequest { txn_id: "short".into(), ..good.clone() }),
        ("no attempt", Reason::InvalidArgument, v1::TxnCommitRequest { attempt: 0, ..good.clone() }),
        ("no snapshot", Reason::InvalidArgument, v1::TxnCommitRequest { start_ts: 0, ..good.clone() }),
        (
            "a snapshot of another cluster",
            Reason::TimestampInFuture,
            v1::TxnCommitRequest { start_ts: Timestamp::MAX.raw(), ..good.clone() },
        ),
    ];
    for (case, reason, request) in table {
        refused(this.commit(request).await, reason, case);
        this.assert_untouched(case).await;
    }
    // Servers need not know an id in advance: `Begin` only generates one. A retry of a lost request acts as the first
    // attempt.
    let commit_ts = this.commit(v1::TxnCommitRequest { attempt: 7, ..good }).await.unwrap();
    let status = this.status(1, LEFT).await.unwrap();
    assert_eq!((status.kind(), status.commit_ts, status.settled), (Kind::Committed, commit_ts.raw(), true));
    assert_eq!((this.value(LEFT).await, this.value(RIGHT).await), (Some("1".into()), Some("1".into())));
}

#[tokio::test]
async fn a_finished_transaction_returns_its_original_outcome() {
    let mut this = Fixture::new(&[]).await;
    for (id, mutations) in [(1, vec![put(LEFT, "1")]), (2, both("1"))] {
        let start_ts = this.begin().await;
        let commit = request(id, start_ts, mutations);
        let commit_ts = this.commit(commit.clone()).await.unwrap();
        this.wait_unlocked().await;
        this.client.put(LEFT, "later").await.unwrap();
        for attempt in [1, 2, 9] {
            let again = v1::TxnCommitRequest { attempt, ..commit.clone() };
            assert_eq!(this.commit(again).await.unwrap(), commit_ts, "{id}, {attempt}");
        }
        let aborted = this.abort(id, LEFT, start_ts).await;
        assert_eq!((aborted.kind(), aborted.commit_ts), (Kind::Committed, commit_ts.raw()), "too late to abort");
        assert_eq!(this.value(LEFT).await.unwrap(), "later");
    }
    // After an abort, no attempt can commit, whatever it writes.
    let start_ts = this.begin().await;
    let aborted = this.abort(3, LEFT, start_ts).await;
    assert_eq!((aborted.kind(), aborted.settled), (Kind::RolledBack, true));
    for (case, mutations) in [("one group", vec![put(LEFT, "lost")]), ("several groups", both("lost"))] {
        for attempt in [1, 2] {
            let commit = v1::TxnCommitRequest { attempt, ..request(3, start_ts, mutations.clone()) };
            let message = refused(this.commit(commit).await, Reason::TxnAborted, case);
            assert!(!message.is_empty());
        }
    }
    this.wait_unlocked().await;
    assert_eq!((this.value(LEFT).await, this.value(RIGHT).await), (Some("later".into()), Some("1".into())));
}

/// Hazard H98.
#[tokio::test]
async fn an_abort_under_a_secondary_key_that_races_with_the_commit_leaves_both_writes_or_neither() {
    let mut this = Fixture::new(&[]).await;
    for id in 0..100 {
        let start_ts = this.begin().await;
        let value = Bytes::from(vec![id]);
        let mut txn = this.txn.clone();
        let commit = txn.commit(request(id, start_ts, vec![put(LEFT, value.clone()), put(RIGHT, value.clone())]));
        let abort = async {
            // Each round trip lets the commit get further.
            for _ in 0..id % 10 {
                this.begin().await;
            }
            this.abort(id, RIGHT, start_ts).await
        };
        let (committed, aborted) = tokio::join!(commit, abort);
        for key in [LEFT, RIGHT] {
            assert_eq!(this.value(key).await.as_ref() == Some(&value), committed.is_ok(), "{key} in round {id}");
        }
        let outcome = if committed.is_ok() { Kind::Committed } else { Kind::RolledBack };
        assert_eq!([aborted.kind(), this.abort(id, RIGHT, start_ts).await.kind()], [outcome; 2], "round {id}");
    }
}

#[tokio::test]
async fn a_reused_transaction_id_is_refused() {
    let mut this = Fixture::new(&[]).await;
    for (id, mutations) in [(1, vec![put(LEFT, "theirs")]), (2, both("theirs"))] {
        let start_ts = this.begin().await;
        let commit_ts = this.commit(request(id, start_ts, mutations.clone())).await.unwrap();
        this.wait_unlocked().await;
        let later = this.begin().await;
        let table = [
            ("another value", start_ts, vec![put(LEFT, "ours")]),
            ("a delete", start_ts, vec![delete(LEFT)]),
            ("another key as well", start_ts, vec![put(LEFT, "theirs"), put("b", "ours")]),
            ("a key of another group as well", start_ts, vec![put(LEFT, "theirs"), put("y", "ours")]),
            ("another snapshot", later, mutations),
        ];
        for (case, start_ts, mutations) in table {
            for attempt in [1, 2] {
                let commit = v1::TxnCommitRequest { attempt, ..request(id, start_ts, mutations.clone()) };
                refused(this.commit(commit).await, Reason::TxnReused, case);
            }
        }
        this.wait_unlocked().await;
        let status = this.status(id, LEFT).await.unwrap();
        assert_eq!((status.kind(), status.commit_ts), (Kind::Committed, commit_ts.raw()));
        let values = (this.value(LEFT).await, this.value("b").await, this.value("y").await);
        assert_eq!(values, (Some("theirs".into()), None, None));
    }
    // Transaction 2 wrote two keys. Reusing its id with the secondary key as primary is refused too.
    let start_ts = this.begin().await;
    refused(this.commit(request(2, start_ts, vec![put(RIGHT, "ours"), put("b", "ours")])).await, Reason::TxnReused, "");
    this.wait_unlocked().await;
    assert_eq!((this.value(RIGHT).await, this.value("b").await), (Some("theirs".into()), None));
}

#[tokio::test]
async fn a_snapshot_below_the_safe_point_is_too_old_for_writes_and_reads() {
    let mut this = Fixture::new(&[]).await;
    let old = Timestamp::from_raw(1);
    for key in [LEFT, RIGHT] {
        let refused = || async {
            match this.client.snapshot(Some(old)).get(key).await {
                Err(error) if error.reason == Reason::SnapshotTooOld => Ok(()),
                other => Err(format!("{other:?}")),
            }
        };
        eventually("the safe point to pass", refused).await;
    }
    let reads = |commit: v1::TxnCommitRequest| {
        let range = v1::KeyRange { start: "x".into(), end: None };
        v1::TxnCommitRequest { read_keys: vec![LEFT.into()], read_ranges: vec![range], ..commit }
    };
    let table = [
        ("one group", request(1, old, vec![put(LEFT, "lost")])),
        ("several groups", request(2, old, both("lost"))),
        ("a group that was only read", reads(request(3, old, vec![put(RIGHT, "lost")]))),
    ];
    for (case, request) in table {
        let message = refused(this.commit(request).await, Reason::TxnTooOld, case);
        assert!(message.contains("this attempt changed nothing"), "{case}: {message}");
        this.assert_untouched(case).await;
    }
}

#[tokio::test]
async fn a_key_written_twice_is_refused() {
    let mut this = Fixture::new(&[]).await;
    let start_ts = this.begin().await;
    let table = [
        ("the same twice", vec![put("k", "1"), put("k", "1")]),
        ("two values", vec![put("k", "1"), put(RIGHT, "1"), put("k", "2")]),
        ("a put and a delete", vec![put("k", "1"), delete("k")]),
        ("a delete and a put", vec![put(LEFT, "1"), delete("k"), put("k", "1")]),
        ("two deletes", vec![delete("k"), delete("k")]),
    ];
    for (case, mutations) in table {
        let message = refused(this.commit(request(1, start_ts, mutations)).await, Reason::InvalidArgument, case);
        assert_eq!(message, "the transaction writes k more than once; nothing was changed", "{case}");
    }
    let nothing = v1::Mutation { key: "k".into(), update: None };
    refused(this.commit(request(1, start_ts, vec![nothing])).await, Reason::InvalidArgument, "neither put nor delete");
    refused(this.commit(request(1, start_ts, vec![put("", "1")])).await, Reason::KeyEmpty, "an empty key");
    let reversed = v1::KeyRange { start: "z".into(), end: Some("a".into()) };
    let reversed = v1::TxnCommitRequest { read_ranges: vec![reversed], ..request(1, start_ts, both("1")) };
    refused(this.commit(reversed).await, Reason::RangeReversed, "a reversed range");
    this.assert_untouched("written twice").await;
    assert_eq!(this.status(1, "k").await.unwrap().kind(), Kind::Nothing);
}

#[tokio::test]
async fn a_transaction_beyond_the_limits_is_refused_with_the_limit() {
    let mut this = Fixture::new(&[]).await;
    let start_ts = this.begin().await;
    let many = |count: u32| (0..count).map(|n| put(format!("{n:06}"), "")).collect::<Vec<_>>();
    let message = refused(this.commit(request(1, start_ts, many(100_001))).await, Reason::BatchTooLarge, "mutations");
    assert_eq!(message, "the transaction writes 100001 keys, the limit is 100000; nothing was changed");
    let read_keys = (0..100_001u32).map(|n| format!("{n:06}").into()).collect();
    let read = v1::TxnCommitRequest { read_keys, ..request(1, start_ts, both("1")) };
    let message = refused(this.commit(read).await, Reason::BatchTooLarge, "reads");
    assert_eq!(message, "the transaction has read 100001 keys, the limit is 100000; nothing was changed");
    // Each value is within the limit, but they total 64 MiB.
    let large: Vec<v1::Mutation> = (0..8).map(|n| put(format!("{n}"), vec![7; 8 << 20])).collect();
    let message = refused(this.commit(request(1, start_ts, large)).await, Reason::BatchTooLarge, "bytes");
    assert!(message.contains("the limit is 16777216 bytes; nothing was changed"), "{message}");
    this.assert_untouched("beyond the limits").await;
    // The limits are configurable.
    let settings = [("txn.max_mutations", 3), ("txn.max_reads", 2), ("limits.batch_bytes", 9 << 20)];
    let mut this = Fixture::new(&settings).await;
    let start_ts = this.begin().await;
    let message = refused(this.commit(request(1, start_ts, many(4))).await, Reason::BatchTooLarge, "mutations");
    assert_eq!(message, "the transaction writes 4 keys, the limit is 3; nothing was changed");
    let range = || v1::KeyRange { start: "x".into(), end: None };
    let read = |read_keys: &[&'static str]| v1::TxnCommitRequest {
        read_keys: read_keys.iter().map(|key| Bytes::from_static(key.as_bytes())).collect(),
        read_ranges: vec![range()],
        ..request(1, start_ts, both("1"))
    };
    let message = refused(this.commit(read(&["b", "c"])).await, Reason::BatchTooLarge, "reads");
    assert_eq!(message, "the transaction has read 3 keys, the limit is 2; nothing was changed");
    let large = vec![put("k", vec![7; 8 << 20]), put("l", vec![7; 1 << 20])];
    let message = refused(this.commit(request(1, start_ts, large)).await, Reason::BatchTooLarge, "bytes");
    assert!(message.contains("the limit is 9437184 bytes; nothing was changed"), "{message}");
    this.assert_untouched("beyond the limits").await;
    this.commit(v1::TxnCommitRequest { mutations: many(3), ..read(&["b"]) }).await.unwrap();
    assert_eq!(this.cluster.all_rows(NodeId(1)).await.unwrap().len(), 3);
}

#[tokio::test]
async fn read_validation_limits_live_rows_and_deleted_keys_separately() {
    let settings = [("txn.max_reads", 1), ("txn.max_validated_rows", 3), ("txn.max_validated_keys", 8)];
    let mut this = Fixture::new(&settings).await;
    let queue = v1::KeyRange { start: "b/".into(), end: Some("b0".into()) };
    let rows = "hold more than 3 rows in one group; nothing was changed; read less in one transaction";
    let keys = "hold more than 8 keys in one group, deleted and expired ones included; nothing was changed; read \
                smaller ranges, or wait for garbage collection";
    // Each step has the jobs to enqueue, the jobs to dequeue, and the expected refusal for a transaction that read the
    // whole queue.
    let steps: [(u32, u32, Option<&str>); 4] = [(5, 5, None), (3, 0, None), (1, 0, Some(rows)), (0, 4, Some(keys))];
    let mut added = 0;
    let mut taken = 0;
    let mut id = 0;
    for (step, (more, fewer, refusal)) in (1..).zip(steps) {
        for n in added..added + more {
            this.client.put(format!("b/{n:04}"), "job").await.unwrap();
        }
        for n in taken..taken + fewer {
            this.client.delete(format!("b/{n:04}")).await.unwrap();
        }
        added += more;
        taken += fewer;
        // Reads are validated in apply with one group, and by a refresh with two.
        for written in [&[LEFT][..], &[LEFT, RIGHT]] {
            id += 1;
            let case = format!("step {step}, {written:?}");
            let start_ts = this.begin().await;
            let mutations = written.iter().map(|key| put(*key, case.clone())).collect();
            let before = this.value(LEFT).await;
            let response = this
                .commit(v1::TxnCommitRequest { read_ranges: vec![queue.clone()], ..request(id, start_ts, mutations) });
            let response = response.await;
            match refusal {
                Some(part) => {
                    let message = refused(response, Reason::BatchTooLarge, &case);
                    assert!(message.contains(part), "{case}: {message}");
                    this.wait_unlocked().await;
                    assert_eq!(this.value(LEFT).await, before, "{case}");
                }
                None => {
                    response.expect(&case);
                    assert_eq!(this.value(LEFT).await.as_deref(), Some(case.as_bytes()));
                }
            }
        }
    }
}

/// Commits new transactions at one snapshot until one is refused as too old, and returns that error.
async fn commit_until_too_old(this: &Fixture, name: &str, start_ts: Timestamp, keys: &[&'static str]) -> Error {
    let tried = AtomicU32::new(0);
    eventually("a snapshot to be too old", || {
        let number = tried.fetch_add(1, Ordering::Relaxed);
        let mut id = format!("{name:0>8}").into_bytes();
        id.extend_from_slice(format!("{number:08}").as_bytes());
        let mutations = keys.iter().map(|key| put(*key, format!("{number}"))).collect();
        let commit = v1::TxnCommitRequest { txn_id: id.into(), ..request(0, start_ts, mutations) };
        let mut txn = this.txn.clone();
        async move {
            match txn.commit(commit).await.map_err(|status| status_to_error(&status)) {
                Err(error) if error.reason == Reason::TxnTooOld => Ok(error),
                other => Err(format!("{other:?}")),
            }
        }
    })
    .await
}

#[tokio::test]
async fn only_transactions_older_than_the_maximum_age_are_refused() {
    let mut this = Fixture::new(&[("txn.max_age_ms", 5_000)]).await;
    let start_ts = this.begin().await;
    let groups: [(&str, &[&str]); 3] = [("left", &[LEFT]), ("right", &[RIGHT]), ("both", &[LEFT, RIGHT])];
    for (name, keys) in groups {
        let error = commit_until_too_old(&this, name, start_ts, keys).await;
        assert_eq!(error.certainty, Certainty::Definite, "{name}: {error}");
        assert!(error.message.contains("this attempt changed nothing"), "{name}: {error}");
    }
    // The snapshot stays too old, even in a group that the transaction only reads.
    let read = v1::TxnCommitRequest { read_keys: vec![LEFT.into()], ..request(1, start_ts, vec![put("y", "lost")]) };
    refused(this.commit(read).await, Reason::TxnTooOld, "a group that was only read");
    assert_eq!(this.value("y").await, None);
    for (id, mutations) in [(2, vec![put(LEFT, "young")]), (3, both("young"))] {
        let start_ts = this.begin().await;
        this.commit(request(id, start_ts, mutations)).await.unwrap();
    }
    assert_eq!((this.value(LEFT).await, this.value(RIGHT).await), (Some("young".into()), Some("young".into())));
    this.wait_unlocked().await;
}

#[tokio::test]
async fn a_transaction_at_the_limits_commits_in_one_group_and_in_two() {
    let mut this = Fixture::new(&[]).await;
    let keys = |side: &str, count: u32| (0..count).map(|n| put(format!("{side}{n:06}"), "1")).collect::<Vec<_>>();
    for (id, mutations) in [(1, keys("0", 100_000)), (2, [keys("1", 50_000), keys("z", 50_000)].concat())] {
        let start_ts = this.begin().await;
        let commit = v1::TxnCommitRequest { timeout_ms: 60_000, ..request(id, start_ts, mutations) };
        this.commit(commit).await.unwrap();
        this.wait_unlocked().await;
    }
    assert_eq!(this.cluster.all_rows(NodeId(1)).await.unwrap().len(), 200_000);
}

/// Starts a cluster in which a crashed coordinator has left locks that outlive the test.
async fn with_locks_left_behind(settings: &[(&str, i64)]) -> Fixture {
    let settings = [settings, &[("txn.lock_ttl_ms", 600_000)]].concat();
    let mut this = Fixture::new(&settings).await;
    let node = &this.cluster.nodes()[0];
    node.crash_at(Some("txn.prepared"));
    node.restart().unwrap();
    this.cluster.wait_ready(TIMEOUT).await.unwrap();
    let start_ts = this.begin().await;
    let error = this.commit(request(1, start_ts, both("held"))).await.unwrap_err();
    assert!(error.is_unknown(), "{error}");
    let node = &this.cluster.nodes()[0];
    assert!(!node.wait_exit(TIMEOUT).await.unwrap().success());
    node.crash_at(None);
    node.start().unwrap();
    this.cluster.wait_ready(TIMEOUT).await.unwrap();
    assert_eq!(this.status(1, LEFT).await.unwrap().kind(), Kind::Prepared);
    this
}

#[tokio::test]
async fn the_configured_maximum_caps_a_commit_deadline() {
    let mut this = with_locks_left_behind(&[("txn.max_deadline_ms", 500)]).await;
    let start_ts = this.begin().await;
    // A single-group commit waits for the ten-minute lock until the capped deadline, although its caller allows an
    // hour.
    let long_deadline = v1::TxnCommitRequest { timeout_ms: 3_600_000, ..request(2, start_ts, vec![put(LEFT, "lost")]) };
    refused(this.commit(long_deadline).await, Reason::Timeout, "one group");
    // A multi-group commit does not wait at all for keys that it has read.
    let long_deadline = |id| v1::TxnCommitRequest { timeout_ms: 3_600_000, ..request(id, start_ts, both("lost")) };
    let has_read = v1::TxnCommitRequest { read_keys: vec![LEFT.into(), RIGHT.into()], ..long_deadline(3) };
    refused(this.commit(has_read).await, Reason::TxnConflict, "several groups");
    // It waits for blind keys, once the restarted node has read the cluster version.
    let mut blind = this.commit(long_deadline(4)).await;
    for id in 5..=u8::MAX {
        if blind.as_ref().is_err_and(|error| error.reason == Reason::TxnConflict) {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            blind = this.commit(long_deadline(id)).await;
        }
    }
    refused(blind, Reason::Timeout, "blind keys in several groups");
    let resolve = |force| v1::TxnResolveRequest { txn_id: txn_id(1), force, timeout_ms: 0 };
    let early = this.txn.resolve(resolve(false)).await.map_err(|status| status_to_error(&status));
    refused(early, Reason::FailedPrecondition, "the coordinator may still be running");
    assert_eq!(this.txn.resolve(resolve(true)).await.unwrap().into_inner().kind(), Kind::RolledBack);
    this.assert_untouched("nothing committed").await;
    std::assert_matches!(this.status(2, LEFT).await.unwrap().kind(), Kind::Nothing | Kind::RolledBack);
}

/// Starts a cluster with the oracle and the right group on node 1, and the left group on the other nodes.
async fn with_separate_groups(settings: &[(&str, i64)]) -> Fixture {
    let group = |id: i64, replicas: &[i64]| {
        let replicas = replicas.iter().map(|node| toml::Value::Integer(*node)).collect::<Vec<_>>();
        let fields = [("id".to_owned(), id.into()), ("replicas".to_owned(), replicas.into())];
        toml::Value::Table(fields.into_iter().collect())
    };
    let groups = vec![group(1, &[1]), group(2, &[2, 3, 4]), group(3, &[1])];
    let builder = Cluster::builder().nodes(4).data_groups(2).set("bootstrap.groups", groups);
    let builder = settings.iter().fold(builder, |builder, (path, value)| builder.set(path, *value));
    Fixture::over(builder.start().await.unwrap()).await
}

impl Fixture {
    /// Pauses the left group's followers, so that its leader has no quorum. Returns the paused nodes.
    async fn stop_followers(&self) -> Vec<NodeId> {
        self.client.put("left", "led").await.unwrap();
        let leader = self.cluster.leader(GroupId(2), TIMEOUT).await.unwrap();
        let followers: Vec<NodeId> = [2, 3, 4].map(NodeId).into_iter().filter(|node| *node != leader).collect();
        for node in &followers {
            self.cluster.node(*node).stop().unwrap();
        }
        followers
    }

    fn resume(&self, nodes: &[NodeId]) {
        nodes.iter().for_each(|node| self.cluster.node(*node).resume().unwrap());
    }

    /// Waits until a transaction is committed or rolled back.
    async fn outcome(&mut self, id: u8, primary: &'static str) -> v1::TxnState {
        eventually("an outcome", || {
            let mut txn = self.txn.clone();
            async move {
                let request = v1::TxnStatusRequest {
                    txn_id: txn_id(id),
                    primary: primary.into(),
                    timeout_ms: 1_000,
                    keyspace_id: 0,
                };
                let state = txn.status(request).await.map_err(|status| status.to_string())?.into_inner();
                match state.kind() {
                    Kind::Committed | Kind::RolledBack => Ok(state),
                    other => Err(format!("{other:?}")),
                }
            }
        })
        .await
    }
}

#[tokio::test]
async fn a_timed_out_commit_is_unknown_until_its_status_is_queried() {
    let mut this = with_separate_groups(&[]).await;
    let start_ts = this.begin().await;
    let stopped = this.stop_followers().await;
    // The commit reaches the log of a leader that has no quorum.
    let commit =
        v1::TxnCommitRequest { timeout_ms: 1_500, ..request(1, start_ts, vec![put(LEFT, "1"), put("b", "1")]) };
    let error = this.commit(commit.clone()).await.unwrap_err();
    assert_eq!((error.reason, error.certainty), (Reason::TimeoutIndefinite, Certainty::Unknown), "{error}");
    assert!(error.message.contains(&TxnId([1; 16]).to_string()), "{error}");
    this.resume(&stopped);
    let outcome = this.outcome(1, LEFT).await;
    let value = match outcome.kind() {
        Kind::Committed => Some(Bytes::from("1")),
        _ => None,
    };
    assert_eq!((this.value(LEFT).await, this.value("b").await), (value.clone(), value));
    // Resending the first attempt returns its original outcome. A new attempt may commit.
    let again = this.commit(commit.clone()).await;
    let further = this.commit(v1::TxnCommitRequest { attempt: 2, timeout_ms: 0, ..commit }).await;
    match outcome.kind() {
        Kind::Committed => {
            let commit_ts = Timestamp::from_raw(outcome.commit_ts);
            assert_eq!((again, further), (Ok(commit_ts), Ok(commit_ts)));
        }
        _ => {
            refused(again, Reason::TxnAborted, "rolled back");
            further.unwrap();
        }
    }
    assert_eq!((this.value(LEFT).await, this.value("b").await), (Some("1".into()), Some("1".into())));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_multi_group_commit_with_an_unreplicated_decision_is_unknown() {
    let mut this = with_separate_groups(&[("txn.lock_ttl_ms", 600_000)]).await;
    let start_ts = this.begin().await;
    // A later transaction locks a key that this one read, and its coordinator crashes. The refresh waits for that lock.
    let node = this.cluster.node(NodeId(2));
    node.crash_at(Some("txn.prepared"));
    node.restart().unwrap();
    this.cluster.wait_ready(TIMEOUT).await.unwrap();
    let later = this.begin().await;
    let node = this.cluster.node(NodeId(2));
    let mut through = TxnClient::connect(format!("http://{}", node.grpc_address())).await.unwrap();
    through.commit(request(9, later, vec![put("r", "held"), put("b", "held")])).await.unwrap_err();
    assert!(!node.wait_exit(TIMEOUT).await.unwrap().success());
    node.crash_at(None);
    node.start().unwrap();
    this.cluster.wait_ready(TIMEOUT).await.unwrap();
    let read_keys = vec!["r".into()];
    let commit = v1::TxnCommitRequest { read_keys, timeout_ms: 8_000, ..request(1, start_ts, both("1")) };
    let mut txn = this.txn.clone();
    let committing = tokio::spawn(async move { txn.commit(commit).await.map_err(|status| status_to_error(&status)) });
    eventually("everything to be locked", || async {
        let prepared = this.client.prepared_transactions(None).await.map_err(|error| error.to_string())?.transactions;
        let keys = prepared.iter().find(|txn| txn.id == TxnId([1; 16])).map_or(0, |txn| txn.keys.len());
        if keys == 2 { Ok(()) } else { Err(format!("{prepared:?}")) }
    })
    .await;
    // The decision reaches the log of a leader that has no quorum.
    let stopped = this.stop_followers().await;
    assert_eq!(this.abort(9, "r", later).await.kind(), Kind::RolledBack);
    let error = committing.await.unwrap().unwrap_err();
    assert_eq!((error.reason, error.certainty), (Reason::TimeoutIndefinite, Certainty::Unknown), "{error}");
    this.resume(&stopped);
    // The outcome must become known although the locks last ten minutes and no request encounters them.
    let outcome = this.outcome(1, LEFT).await;
    let value = (outcome.kind() == Kind::Committed).then(|| Bytes::from("1"));
    assert_eq!((this.value(LEFT).await, this.value(RIGHT).await), (value.clone(), value));
    assert_eq!(this.value("b").await, None);
    this.wait_unlocked().await;
}

#[tokio::test]
async fn a_commit_that_times_out_before_its_decision_changes_nothing() {
    let mut this = with_separate_groups(&[]).await;
    let start_ts = this.begin().await;
    let stopped = this.stop_followers().await;
    for (id, mutations) in [(1, vec![put(LEFT, "1"), put(RIGHT, "1")]), (2, vec![put("y", "1"), put("b", "1")])] {
        let commit = v1::TxnCommitRequest { timeout_ms: 1_000, ..request(id, start_ts, mutations) };
        refused(this.commit(commit).await, Reason::Timeout, "a prepare times out");
    }
    this.resume(&stopped);
    for (id, primary) in [(1, LEFT), (2, "y")] {
        assert_eq!(this.outcome(id, primary).await.kind(), Kind::RolledBack);
    }
    this.wait_unlocked().await;
    for key in [LEFT, RIGHT, "b", "y"] {
        assert_eq!(this.value(key).await, None, "{key}");
    }
    this.commit(request(3, start_ts, both("1"))).await.unwrap();
}
