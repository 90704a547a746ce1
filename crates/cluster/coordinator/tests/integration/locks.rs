//! Resolution of blocking locks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::{Route, RouteDelta};
use drover_coordinator::txn::{LockSweep, Prepared};
use drover_fsm::UnfinishedTxn;
use drover_raftgroup::Group;
use drover_types::{
    Attempt, CatalogVersion, End, Error, Expectation, GroupId, Interval, KeyspaceId, Mutation, NodeId, Outcome, Reason,
    RollbackCause, RouteId, Timestamp, TxnDecide, TxnId, TxnPrepare, TxnRef, TxnResolve, TxnRollback, TxnStatus,
    TxnWrite, Update, Verdict, WriteKind,
};
use futures::FutureExt;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::support::*;

#[tokio::test(flavor = "multi_thread")]
async fn readers_and_writers_resolve_the_expired_locks_of_a_lost_coordinator() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.now().await;
    let lost = fixture.prepare(7, start_ts, &["a", "z"]).await;
    // The lock does not block a read at an earlier snapshot.
    assert_eq!(fixture.coordinator_value("z", start_ts).await, None);
    let Prepared { transactions: listed, away, .. } = fixture.coordinator.prepared(Bytes::new(), 1_000, soon()).await;
    assert_eq!((listed.len(), away.len()), (1, 0));
    assert_eq!((listed[0].lock.txn, listed[0].keys.len()), (lost, 2));
    std::assert_matches!(listed[0].status, Some(TxnStatus::Prepared { .. }));
    // Other requests wait until their deadline and fail with a definite error.
    let shortly = Instant::now() + Duration::from_millis(100);
    let put = drover_wire::Request::Write {
        kind: WriteKind::Put { key: "z".into(), value: "put".into(), ttl_ms: None },
        options: drover_wire::WriteOptions::default(),
    };
    let error = fixture.coordinator.handle(put.clone(), shortly).await.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::Timeout, false), "{error}");
    let error = fixture.coordinator.resolve_by_id(lost.id, false, soon()).await.unwrap_err();
    assert_eq!(error.reason, Reason::FailedPrecondition, "{error}");
    let conflict = fixture.commit(request(8, start_ts, vec![set("b", ""), set("z", "")], &["z"])).await.unwrap_err();
    assert_eq!(conflict.reason, Reason::TxnConflict, "{conflict}");
    fixture.clock.advance(TTL);
    fixture.coordinator.handle(put, soon()).await.unwrap();
    assert_eq!(fixture.coordinator_value("z", fixture.now().await).await.unwrap(), "put");
    assert_eq!(fixture.coordinator_value("a", fixture.now().await).await, None);
    assert_eq!(fixture.status(7, "a").await, TxnStatus::RolledBack { through: lost.attempt });
    fixture.unlocked().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sweep_and_manual_resolution_both_roll_back_locks() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.now().await;
    fixture.prepare(7, start_ts, &["a", "z"]).await;
    let forced = fixture.coordinator.resolve_by_id(TxnId([7; 16]), true, soon()).await.unwrap();
    std::assert_matches!(forced, TxnStatus::RolledBack { .. });
    fixture.prepare(8, start_ts, &["a", "z"]).await;
    fixture.clock.advance(TTL);
    for group in fixture.groups.values() {
        fixture.coordinator.run_lock_sweep(group, &mut LockSweep::default(), soon()).await.unwrap();
    }
    fixture.unlocked().await;
    std::assert_matches!(fixture.status(8, "a").await, TxnStatus::RolledBack { .. });
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abort_under_a_secondary_key_keeps_a_committed_write() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.now().await;
    let txn = fixture.prepare(7, start_ts, &["a", "z"]).await;
    let commit_ts = fixture.now().await;
    fixture.decide(txn, start_ts, &["a"], commit_ts).await;
    let status = fixture.coordinator.abort_txn(KeyspaceId::DEFAULT, txn.id, "z".into(), start_ts, soon()).await;
    assert_eq!(status, Ok(TxnStatus::Committed { attempt: txn.attempt, commit_ts }));
    assert_eq!(fixture.coordinator_value("z", fixture.now().await).await.unwrap(), "prepared");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refresh_conflicts_immediately_with_the_lock_of_an_older_transaction() {
    let fixture = Fixture::new().await;
    let earlier = fixture.now().await;
    let holder = fixture.prepare(7, earlier, &["a"]).await;
    let start_ts = fixture.now().await;
    // The holder makes no progress, so waiting would use up the deadline.
    let error = fixture.commit(request(8, start_ts, vec![set("z", "1")], &["a"])).await.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::TxnConflict, false), "{error}");
    assert!(error.message.contains(&holder.id.to_string()), "{error}");
    std::assert_matches!(fixture.outcome(8, "z").await, TxnStatus::RolledBack { .. });
    assert_eq!(fixture.value_at("z", fixture.now().await).await.unwrap(), None);
    assert!(matches!(fixture.status(7, "a").await, TxnStatus::Prepared { .. }), "the holder is left alone");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refresh_waits_for_the_lock_of_a_later_transaction_and_sees_what_it_commits() {
    let fixture = Fixture::new().await;
    // The holder gets its commit timestamp before the one that waits, or after it, or is rolled back.
    for (id, before, committed) in [(10, true, true), (20, false, true), (30, false, false)] {
        let start_ts = fixture.now().await;
        let later = fixture.now().await;
        let holder = fixture.prepare(id, later, &["a"]).await;
        let first = fixture.now().await;
        let mut counted = fixture.counting();
        let coordinator = Arc::clone(&fixture.coordinator);
        let commit = request(id + 1, start_ts, vec![set("z", "1")], &["a"]);
        let mut waiting = tokio::spawn(async move { coordinator.commit(commit, soon()).await });
        // The waiter fetches its commit timestamp, then another timestamp each time it hits the lock.
        let early = tokio::select! {
            counted = counted.wait_for(|count| *count >= 2) => counted.map(|_| None).unwrap(),
            ended = &mut waiting => Some(ended.unwrap()),
        };
        *fixture.clock.hook.lock() = None;
        let holder_ts = if before { first } else { fixture.now().await };
        match committed {
            true => fixture.decide(holder, later, &["a"], holder_ts).await,
            false => {
                let rollback = TxnRollback {
                    txn: holder,
                    start_ts: later,
                    primary: "a".into(),
                    cause: RollbackCause::Asked,
                    role: drover_types::KeyRole::Unchecked,
                };
                let kind = WriteKind::Txn(Box::new(TxnWrite::Rollback(rollback)));
                assert_eq!(write(&fixture.groups[&LEFT], kind).await, Ok(Outcome::TxnRolledBack));
            }
        }
        let ended = match early {
            Some(ended) => ended,
            None => waiting.await.unwrap(),
        };
        match (before, ended) {
            (true, ended) => {
                let error = ended.expect_err("its read set changed below its commit timestamp");
                assert_eq!((error.reason, error.is_unknown()), (Reason::TxnConflict, false), "{error}");
            }
            (false, ended) => assert!(ended.unwrap() < holder_ts, "{id}"),
        }
        fixture.unlocked().await;
    }
}

/// Each kind of write to "a", with the resulting value if a preceding transaction set it to "prepared".
fn writes_to_a() -> [(drover_wire::Request, Option<&'static str>); 5] {
    use drover_wire::{Request, WriteOptions};
    let put = |value: &'static str| Update::Put { value: value.into(), ttl_ms: None };
    let one = |kind| Request::Write { kind, options: WriteOptions::default() };
    let cas = |expect, value| one(WriteKind::CompareAndSet { key: "a".into(), expect, update: put(value) });
    let range = Interval::new("a", End::Key("b".into())).unwrap();
    [
        (one(WriteKind::Put { key: "a".into(), value: "put".into(), ttl_ms: None }), Some("put")),
        (one(WriteKind::Delete { key: "a".into() }), None),
        (cas(Expectation::Value("prepared".into()), "met"), Some("met")),
        (cas(Expectation::Absent, "not met"), Some("prepared")),
        (Request::DeleteRange { interval: range, cursor: None, options: WriteOptions::default() }, None),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn single_key_writes_wait_for_a_lock_without_registering_as_pending() {
    let fixture = Fixture::new().await;
    for (id, (kind, expect)) in (10..).zip(writes_to_a()) {
        let start_ts = fixture.now().await;
        let holder = fixture.prepare(id, start_ts, &["a"]).await;
        // The write waits until its deadline and never reaches the log.
        let before = fixture.locks_and_entries();
        let asked = *fixture.clock.asked.borrow();
        let shortly = Instant::now() + Duration::from_millis(50);
        let error = fixture.coordinator.handle(kind.clone(), shortly).await.unwrap_err();
        assert_eq!((error.reason, error.is_unknown()), (Reason::Timeout, false), "{kind:?}: {error}");
        assert_eq!(fixture.locks_and_entries(), before, "{kind:?}");
        // Only a range delete fetches a timestamp before it checks for locks: it needs one to bound its batch.
        if !matches!(kind, drover_wire::Request::DeleteRange { .. }) {
            assert_eq!(*fixture.clock.asked.borrow(), asked, "{kind:?}");
        }
        let mut counted = fixture.counting();
        let coordinator = Arc::clone(&fixture.coordinator);
        let waiting = kind.clone();
        let waiting = tokio::spawn(async move { coordinator.handle(waiting, soon()).await });
        // The lock rejected the write, and the coordinator fetches a timestamp to check its expiry.
        counted.wait_for(|count| *count >= 1).await.unwrap();
        *fixture.clock.hook.lock() = None;
        assert_eq!(fixture.group("a").require_leader().unwrap().pending.len(), 0, "{kind:?}");
        assert!(!waiting.is_finished(), "{kind:?}");
        let commit_ts = fixture.now().await;
        fixture.decide(holder, start_ts, &["a"], commit_ts).await;
        waiting.await.unwrap().unwrap_or_else(|error| panic!("{kind:?}: {error}"));
        assert_eq!(fixture.value_at("a", commit_ts).await.unwrap().unwrap(), "prepared", "{kind:?}");
        let after = fixture.value_at("a", fixture.now().await).await.unwrap();
        assert_eq!(after.as_deref(), expect.map(str::as_bytes), "{kind:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_group_commit_waits_for_locks_and_takes_none() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.now().await;
    let holder = fixture.prepare(7, start_ts, &["a"]).await;
    let shortly = Instant::now() + Duration::from_millis(50);
    let blind = |id| request(id, start_ts, vec![set("a", "blind"), set("b", "blind")], &[]);
    let error = fixture.coordinator.commit(blind(8), shortly).await.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::Timeout, false), "{error}");
    let mut counted = fixture.counting();
    let coordinator = Arc::clone(&fixture.coordinator);
    let waiting = blind(9);
    let waiting = tokio::spawn(async move { coordinator.commit(waiting, soon()).await });
    counted.wait_for(|count| *count >= 1).await.unwrap();
    *fixture.clock.hook.lock() = None;
    let commit_ts = fixture.now().await;
    fixture.decide(holder, start_ts, &["a"], commit_ts).await;
    let blind_ts = waiting.await.unwrap().unwrap();
    assert!(blind_ts > commit_ts);
    assert_eq!(fixture.value_at("a", fixture.now().await).await.unwrap().unwrap(), "blind");
    let again = blind(9);
    let start_ts = fixture.now().await;
    let holder = fixture.prepare(10, start_ts, &["a"]).await;
    assert_eq!(fixture.commit(again).await, Ok(blind_ts), "the recorded outcome ignores newer locks");
    // A transaction that read the key also waits, and then conflicts.
    let mut counted = fixture.counting();
    let coordinator = Arc::clone(&fixture.coordinator);
    let waiting = request(11, start_ts, vec![set("b", "lost")], &["a"]);
    let waiting = tokio::spawn(async move { coordinator.commit(waiting, soon()).await });
    counted.wait_for(|count| *count >= 1).await.unwrap();
    *fixture.clock.hook.lock() = None;
    fixture.decide(holder, start_ts, &["a"], fixture.now().await).await;
    let error = waiting.await.unwrap().unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::TxnConflict, false), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_are_resolved_after_a_move_separates_their_keys() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.now().await;
    let txn = fixture.prepare(7, start_ts, &["a", "n", "y"]).await;
    let commit_ts = fixture.now().await;
    fixture.decide(txn, start_ts, &["a"], commit_ts).await;
    fixture.begin_move().await;
    fixture.publish_route(RIGHT, false);
    // Resolve the only lock in the moving range so that it can be sealed.
    let verdict = Verdict::Committed { commit_ts };
    let resolve = TxnResolve { txn, start_ts, verdict, keys: vec!["y".into()], primary: None };
    write(fixture.right(), WriteKind::Txn(Box::new(TxnWrite::Resolve(resolve)))).await.unwrap();
    fixture.fence(1).await;
    fixture.fence_reads(1).await;
    let remote = vec!["n".into(), "y".into()];
    let committed = UnfinishedTxn { txn, start_ts, commit_ts, primary: "a".into(), remote };
    let mut finishing = Box::pin(fixture.coordinator.finish_committed(&committed, soon()));
    assert!(finishing.as_mut().now_or_never().is_none(), "the source still holds both keys during the cutover");
    let version = fixture.publish_route(LEFT, false);
    fixture.activate(1, version).await;
    finishing.await.unwrap();
    fixture.unlocked().await;
    for key in ["n", "y"] {
        assert_eq!(fixture.coordinator_value(key, commit_ts).await.unwrap(), "prepared", "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unavailable_group_does_not_block_the_lock_sweep() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.now().await;
    for id in 1..=16 {
        fixture.prepare(id, start_ts, &[&*format!("a{id}").leak(), &*format!("z{id}").leak()]).await;
    }
    fixture.prepare(99, start_ts, &["y"]).await;
    fixture.clock.advance(TTL);
    fixture.left().shutdown().await;
    let deadline = Instant::now() + Duration::from_secs(5);
    let swept = fixture.coordinator.run_lock_sweep(fixture.right(), &mut LockSweep::default(), deadline).await;
    assert!(swept.is_err(), "the other transactions have unknown outcomes");
    assert_eq!(fixture.right().fsm().state().locks, 16);
}

/// Requests blocked by a transaction's locks must not end up waiting for a group that only a third transaction needs.
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_holder_does_not_wait_for_an_unavailable_group() {
    let fixture = Fixture::new().await;
    // Keys from "zz" on belong to an unreachable group.
    let away = GroupId(9);
    let routes = fixture.coordinator.routes();
    fixture.coordinator.dispatcher().directory().set_members(away, vec![NodeId(2)]);
    let whole = routes.current().route_of(b"zz").clone();
    let part = |id, start: &'static str, end, group| {
        let interval = Interval::new(start, end).unwrap();
        Route { id: RouteId(id), interval, group, ..whole.clone() }
    };
    let upserted = vec![part(20, "m", End::Key("zz".into()), RIGHT), part(21, "zz", End::Unbounded, away)];
    let delta = RouteDelta { version: CatalogVersion(2), removed: vec![whole.id], upserted };
    routes.advance(&Arc::new(delta)).unwrap();
    let prepare = TxnPrepare {
        txn: TxnRef { id: TxnId([7; 16]), attempt: Attempt { number: 1, coordinator: 1 } },
        start_ts: fixture.now().await,
        primary: "zz".into(),
        fingerprint: 0,
        ttl_ms: u64::try_from(TTL.as_millis()).unwrap(),
        supersedes: false,
        mutations: vec![set("y", "prepared")],
        blind: Vec::new(),
    };
    write(fixture.right(), WriteKind::Txn(Box::new(TxnWrite::Prepare(prepare)))).await.unwrap();
    let commit = fixture.commit(request(8, fixture.now().await, vec![set("b", "1"), set("y", "1")], &["y"]));
    let put = async {
        let mut applied = fixture.left().fsm().applied_log_id();
        while fixture.left().fsm().state().locks == 0 {
            applied.changed().await.unwrap();
        }
        let kind = WriteKind::Put { key: "b".into(), value: "put".into(), ttl_ms: None };
        let put = drover_wire::Request::Write { kind, options: drover_wire::WriteOptions::default() };
        fixture.coordinator.handle(put, Instant::now() + Duration::from_secs(15)).await
    };
    let (committed, put) = tokio::join!(commit, put);
    assert_eq!(committed.unwrap_err().reason, Reason::TxnConflict);
    put.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_resolution_works_while_a_group_is_unavailable() {
    let fixture = Fixture::new().await;
    fixture.prepare(7, fixture.now().await, &["a"]).await;
    fixture.right().shutdown().await;
    let deadline = Instant::now() + Duration::from_secs(8);
    let settled = fixture.coordinator.resolve_by_id(TxnId([7; 16]), true, deadline).await;
    std::assert_matches!(settled, Ok(TxnStatus::RolledBack { .. }));
    fixture.prepare(8, fixture.now().await, &["a"]).await;
    assert!(fixture.coordinator.resolve_by_id(TxnId([9; 16]), true, deadline).await.is_err(), "its locks may be there");
}

/// The response to the first decision is lost, and the primary's range moves before the retry. The newer map then
/// yields a different set of remote keys than the first decision recorded.
///
/// Hazard H42.
#[tokio::test(flavor = "multi_thread")]
async fn a_decision_retried_after_a_move_leaves_no_locks() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.now().await;
    let mutations = vec![set("y", "1"), set("n", "1"), set("a", "1")];
    let (issued_tx, mut issued) = watch::channel(None);
    let resume = CancellationToken::new();
    let held = resume.clone();
    fixture.on_timestamp(move |at| {
        issued_tx.send_replace(Some(at));
        held.clone().cancelled_owned().boxed()
    });
    let coordinator = Arc::clone(&fixture.coordinator);
    let commit = request(7, start_ts, mutations.clone(), &[]);
    let committing = tokio::spawn(async move { coordinator.commit(commit, soon()).await });
    let commit_ts = issued.wait_for(Option::is_some).await.unwrap().unwrap();
    *fixture.clock.hook.lock() = None;
    let TxnStatus::Prepared { attempt, .. } = fixture.status(7, "y").await else { panic!("it is not prepared") };
    let txn = TxnRef { id: TxnId([7; 16]), attempt };
    let fingerprint = drover_fsm::txn_fingerprint(start_ts, &mutations);
    let keys = vec!["y".into(), "n".into()];
    let remote = vec!["a".into()];
    let decide = TxnDecide { txn, start_ts, commit_ts, fingerprint, keys, remote };
    let decided = write(fixture.right(), WriteKind::Txn(Box::new(TxnWrite::Decide(decide)))).await;
    assert_eq!(decided, Ok(Outcome::TxnCommitted { commit_ts }));

    fixture.begin_move().await;
    fixture.fence(1).await;
    fixture.fence_reads(1).await;
    let version = fixture.publish_route(LEFT, false);
    fixture.activate(1, version).await;
    // Resume the coordinator, which prepared under the old map.
    resume.cancel();
    assert_eq!(committing.await.unwrap(), Ok(commit_ts));
    fixture.unlocked().await;
    for key in ["y", "n", "a"] {
        assert_eq!(fixture.coordinator_value(key, commit_ts).await.unwrap(), "1", "{key}");
    }
}

/// Every request allocates and copies this future, so its large branches must stay boxed.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_future_fits_in_four_kibibytes() {
    let fixture = Fixture::new().await;
    let put = drover_wire::Request::Write {
        kind: WriteKind::Put { key: "a".into(), value: "1".into(), ttl_ms: None },
        options: drover_wire::WriteOptions::default(),
    };
    let put = fixture.coordinator.execute(drover_coordinator::keyspace::Sender::Native, put, None, soon(), &|_| Ok(()));
    let bytes = size_of_val(&*put);
    assert!(bytes <= 4 << 10, "{bytes} bytes");
}

/// Generates `each` keys per group, the left group's first.
fn keys_on_both_sides(each: usize) -> [Vec<Bytes>; 2] {
    ["a", "z"].map(|side| (0..each).map(|n| format!("{side}{n:06}").into()).collect())
}

impl Fixture {
    /// Like [`Fixture::prepare`], with one entry per group for many keys. The first key is the primary.
    async fn prepare_many(&self, id: u8, start_ts: Timestamp, keys: &[Vec<Bytes>; 2]) -> TxnRef {
        let txn = TxnRef { id: TxnId([id; 16]), attempt: Attempt { number: 1, coordinator: 1 } };
        for (group, keys_there) in [LEFT, RIGHT].into_iter().zip(keys) {
            let update = || Update::Put { value: "prepared".into(), ttl_ms: None };
            let prepare = TxnPrepare {
                txn,
                start_ts,
                primary: keys[0][0].clone(),
                fingerprint: 0,
                ttl_ms: u64::try_from(TTL.as_millis()).unwrap(),
                supersedes: false,
                mutations: keys_there
                    .iter()
                    .map(|key| Mutation { key: key.clone(), update: update().into() })
                    .collect(),
                blind: Vec::new(),
            };
            write(&self.groups[&group], WriteKind::Txn(Box::new(TxnWrite::Prepare(prepare)))).await.unwrap();
        }
        txn
    }

    /// The total number of locks and of applied entries.
    pub fn locks_and_entries(&self) -> (u64, u64) {
        let of = |group: &Arc<Group>| {
            let index = group.fsm().applied_log_id().borrow().unwrap().index;
            (group.fsm().state().locks, index)
        };
        self.groups.values().map(of).fold((0, 0), |sum, (locks, index)| (sum.0 + locks, sum.1 + index))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_sweep_clears_ten_thousand_locks_in_few_entries() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.now().await;
    let keys = keys_on_both_sides(5_000);
    let lost = fixture.prepare_many(7, start_ts, &keys).await;
    let (locks, before) = fixture.locks_and_entries();
    assert_eq!(locks, 10_000);
    fixture.clock.advance(TTL);
    for group in fixture.groups.values() {
        fixture.coordinator.run_lock_sweep(group, &mut LockSweep::default(), soon()).await.unwrap();
    }
    let (locks, after) = fixture.locks_and_entries();
    assert_eq!(locks, 0);
    // Two entries per thousand keys: a rollback at the primary, which keeps the record, and the resolution.
    assert_eq!(after - before, 20);
    let primary = std::str::from_utf8(&keys[0][0]).unwrap().to_owned().leak();
    assert_eq!(fixture.status(7, primary).await, TxnStatus::RolledBack { through: lost.attempt });
    let rows = all_rows(&fixture).await.unwrap();
    assert_eq!(rows, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_committed_locks_resolve_in_few_entries() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.now().await;
    let keys = keys_on_both_sides(2_500);
    let txn = fixture.prepare_many(7, start_ts, &keys).await;
    let commit_ts = fixture.now().await;
    // The coordinator dies after the commit point, leaving the remote locks and their keys in the record.
    let remote = keys[1].clone();
    let keys = keys[0].clone();
    let decide = TxnDecide { txn, start_ts, commit_ts, fingerprint: 0, keys, remote };
    write(&fixture.groups[&LEFT], WriteKind::Txn(Box::new(TxnWrite::Decide(decide)))).await.unwrap();
    let (locks, before) = fixture.locks_and_entries();
    assert_eq!(locks, 2_500);
    fixture.clock.advance(TTL);
    let right = &fixture.groups[&RIGHT];
    fixture.coordinator.run_lock_sweep(right, &mut LockSweep::default(), soon()).await.unwrap();
    let (locks, after) = fixture.locks_and_entries();
    assert_eq!((locks, after - before), (0, 3));
    assert_eq!(all_rows(&fixture).await.unwrap(), 5_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_in_either_direction_clears_thousands_of_locks_in_few_entries() {
    for reverse in [false, true] {
        let fixture = Fixture::new().await;
        let start_ts = fixture.now().await;
        let keys = keys_on_both_sides(2_500);
        fixture.prepare_many(7, start_ts, &keys).await;
        let (_, before) = fixture.locks_and_entries();
        fixture.clock.advance(TTL);
        assert_eq!(rows_of_scan(&fixture, reverse).await.unwrap(), 0);
        let (locks, after) = fixture.locks_and_entries();
        assert_eq!(locks, 0);
        // Per group, one batch for the first lock and one per thousand others. Each takes a rollback and a resolution.
        assert!(after - before <= 16, "{} entries, reverse: {reverse}", after - before);
    }
}

/// Counts the rows that a scan returns.
async fn rows_of_scan(fixture: &Fixture, reverse: bool) -> Result<u64, Error> {
    let scan = drover_wire::ScanPageRequest {
        interval: Interval::all(),
        reverse,
        keys_only: false,
        count_only: true,
        limits: drover_types::ScanLimits::default(),
        cursor: None,
        options: drover_wire::ReadOptions::default(),
        prefixes_only: false,
    };
    match fixture.coordinator.handle(drover_wire::Request::Scan(scan), soon()).await? {
        drover_coordinator::Answer::Scan { count, cursor: None, .. } => Ok(count),
        other => panic!("{other:?}"),
    }
}

async fn all_rows(fixture: &Fixture) -> Result<u64, Error> {
    rows_of_scan(fixture, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_in_one_group_conflicts_once_the_lock_on_a_key_that_it_read_changes_hands() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.now().await;
    let first = fixture.prepare(7, start_ts, &["a"]).await;
    let group = fixture.group("a");
    // The waiting commit takes a timestamp to see whether the lock has expired.
    fixture.on_timestamp(move |_| {
        let release =
            TxnResolve { txn: first, start_ts, verdict: Verdict::RolledBack, keys: vec!["a".into()], primary: None };
        let txn = TxnRef { id: TxnId([8; 16]), ..first };
        let primary = "a".into();
        let mutations = vec![set("a", "")];
        let lock = TxnPrepare {
            txn,
            start_ts,
            primary,
            fingerprint: 0,
            ttl_ms: 10_000,
            supersedes: false,
            mutations,
            blind: Vec::new(),
        };
        let group = Arc::clone(&group);
        async move {
            for step in [TxnWrite::Resolve(release), TxnWrite::Prepare(lock)] {
                write(&group, WriteKind::Txn(Box::new(step))).await.unwrap();
            }
        }
        .boxed()
    });
    let error = fixture.commit(request(9, start_ts, vec![set("a", "1")], &["a"])).await.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::TxnConflict, false), "{error}");
}
