//! Transaction steps in the write pipeline and the read path, on the real log and state machine.

use std::time::{Duration, Instant};

use drover_fsm::{Command, TimedWrite, ValidationLimits};
use drover_raftgroup::GroupOptions;
use drover_types::{
    Attempt, End, Error, Interval, Mutation, Outcome, PhysicalMs, ReadOp, ReadReply, ReadSet, Reason, RefreshRequest,
    Reservation, Timestamp, TxnCommit, TxnId, TxnPrepare, TxnRef, TxnResolve, TxnUpdate, TxnWrite, Verdict, WriteKind,
};
use futures::FutureExt;

use crate::support::{Fixture, observed, reason, soon, waits};

/// A one-entry commit that writes `keys` if the keys in `read` are unchanged since `start_ts`.
pub fn commit(id: u8, start_ts: Timestamp, keys: &[&str], read: &[&str]) -> WriteKind {
    let set = |key: &&str| Mutation {
        key: (*key).to_owned().into(),
        update: TxnUpdate::Put { value: "committed".into(), ttl_ms: None },
    };
    WriteKind::Txn(Box::new(TxnWrite::Commit(TxnCommit {
        txn: TxnRef { id: TxnId([id; 16]), attempt: Attempt { number: 1, coordinator: 0 } },
        start_ts,
        mutations: keys.iter().map(set).collect(),
        reads: reads(read),
    })))
}

fn reads(keys: &[&str]) -> ReadSet {
    ReadSet { keys: keys.iter().map(|key| (*key).to_owned().into()).collect(), intervals: Vec::new() }
}

async fn committed(fixture: &Fixture, kind: WriteKind) -> Result<Timestamp, Error> {
    fixture.write(kind, None).await.map(|outcome| match outcome {
        Outcome::TxnCommitted { commit_ts } => commit_ts,
        other => panic!("a commit returned {other:?}"),
    })
}

/// Hazard H28.
#[tokio::test(flavor = "multi_thread")]
async fn a_refresh_waits_for_a_write_that_may_come_below_the_commit_timestamp() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.put("a", "read").await.unwrap();
    let write = fixture.pending_put("a", "changed").await;
    // The write is registered and has no timestamp yet: it may get one below that of the transaction.
    let commit_ts = Timestamp::from_raw(start_ts.raw() + 100);
    let refresh = RefreshRequest { id: TxnId([1; 16]), start_ts, commit_ts, reads: reads(&["a"]) };
    let mut refreshed = Box::pin(fixture.group.serve_read(
        ReadOp::Refresh { request: refresh, primary: None },
        observed(),
        None,
        soon(),
    ));
    assert!(waits(&fixture, &mut refreshed, "b").await);
    fixture.script.release();
    let (written, refreshed): (_, Result<ReadReply, Error>) = tokio::join!(write, refreshed);
    assert!(written.unwrap() < commit_ts);
    assert_eq!(reason(&refreshed.unwrap_err()), (Reason::TxnConflict, false));
    fixture.close().await;
}

/// Hazard H40.
#[tokio::test(flavor = "multi_thread")]
async fn a_latest_read_waits_for_the_transaction_that_was_pending_when_it_arrived() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.put("a", "old").await.unwrap();
    fixture.script.hold();
    let requests = fixture.script.requests();
    let mut write = Box::pin(committed(&fixture, commit(1, start_ts, &["z", "a"], &["c"])));
    assert!(write.as_mut().now_or_never().is_none());
    fixture.script.wait_for_request(requests).await;
    // All written keys are pending, both primary and secondary. Keys that were only read are not.
    let mut a = Box::pin(fixture.get("a", None));
    let mut z = Box::pin(fixture.get("z", None));
    assert!(waits(&fixture, &mut a, "c").await);
    assert!(waits(&fixture, &mut z, "c").await);
    fixture.script.release();
    let (written, a, z) = tokio::join!(write, a, z);
    for seen in [a, z] {
        let (value, at) = seen.unwrap();
        assert_eq!(value.as_deref(), Some("committed"));
        assert!(at.unwrap() > *written.as_ref().unwrap(), "a read that waited restarts at a fresh timestamp");
    }
    fixture.close().await;
}

/// Hazard H39.
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_and_writes_to_its_read_set_commit_in_log_order() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.put("a", "read").await.unwrap();
    // The later write gets a timestamp below that of the transaction that read its key, and must request another.
    fixture.script.list([1_000, 500, 2_000]);
    let commit_ts = committed(&fixture, commit(1, start_ts, &["b"], &["a"])).await.unwrap();
    let changed = fixture.put("a", "changed").await.unwrap();
    assert_eq!((commit_ts.raw(), changed.raw()), (1_000, 2_000));
    assert_eq!(fixture.get("a", Some(1_000)).await.unwrap().0.as_deref(), Some("read"));
    // A transaction sees the write that precedes it in the log, even if its first timestamp was lower.
    fixture.script.list([3_000, 2_500, 4_000, 5_000]);
    fixture.put("c", "changed").await.unwrap();
    let blind = committed(&fixture, commit(2, changed, &["d"], &[])).await.unwrap();
    assert_eq!(blind.raw(), 4_000);
    let error = committed(&fixture, commit(3, changed, &["d"], &["c"])).await.unwrap_err();
    assert_eq!(reason(&error), (Reason::TxnConflict, false));
    fixture.close().await;
}

/// Waits until the log of the only replica ends at `index`.
async fn logged_up_to(fixture: &Fixture, index: u64) {
    let timeout = soon().saturating_duration_since(Instant::now());
    let logged = fixture.group.raft().wait(Some(timeout));
    logged.metrics(|metrics| metrics.last_log_index >= Some(index), "an entry in the log").await.unwrap();
}

fn txn_writes(command: Command) -> Vec<(TxnId, Timestamp)> {
    let Command::Write(writes) = command else { panic!("{command:?}") };
    let named = |TimedWrite { op, commit_ts }| match op.kind {
        WriteKind::Txn(step) => match *step {
            TxnWrite::Commit(commit) => (commit.txn.id, commit_ts),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    };
    writes.into_iter().map(named).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn consecutive_commits_of_one_group_do_not_wait_for_each_others_fsync() {
    let dir = tempfile::tempdir().unwrap();
    let (fixture, gate) = Fixture::gated(dir.path()).await;
    let start_ts = fixture.put("a", "read").await.unwrap();
    let last = fixture.group.fsm().applied_log_id().borrow().unwrap().index;
    let closed = gate.close();
    let mut first = Box::pin(committed(&fixture, commit(1, start_ts, &["a"], &["a"])));
    assert!(first.as_mut().now_or_never().is_none());
    logged_up_to(&fixture, last + 1).await;
    // The first entry is blocked before its fsync.
    let passed = gate.wait_for_batch().await;
    let requests = fixture.script.requests();
    let mut second = Box::pin(committed(&fixture, commit(2, start_ts, &["b"], &["c"])));
    assert!(second.as_mut().now_or_never().is_none());
    let requested = tokio::time::timeout_at(soon().into(), fixture.script.wait_for_request(requests));
    requested.await.expect("a commit must request its timestamp without waiting for an earlier fsync");
    logged_up_to(&fixture, last + 2).await;
    // The second entry is in the log with its timestamp, although no fsync has completed.
    let logged: Vec<_> = fixture.logged_from(last + 1).await.into_iter().map(txn_writes).collect();
    let [first_logged, second_logged] = [1, 2].map(|id| TxnId([id; 16]));
    let timestamps: Vec<Timestamp> = logged.iter().map(|entry| entry[0].1).collect();
    assert_eq!(logged, [vec![(first_logged, timestamps[0])], vec![(second_logged, timestamps[1])]]);
    // Later commits do not wait either, as long as each entry is as large as the earlier ones combined.
    let mut later = Vec::new();
    for entry in 2..4u32 {
        let size = 1 << (entry - 1);
        for _ in 0..size {
            let id = u8::try_from(3 + later.len()).unwrap();
            let mut commit = Box::pin(committed(&fixture, commit(id, start_ts, &["d"], &[])));
            assert!(commit.as_mut().now_or_never().is_none());
            later.push(commit);
        }
        logged_up_to(&fixture, last + 1 + u64::from(entry)).await;
    }
    assert_eq!(gate.passed(), passed);
    assert!(futures::poll!(&mut first).is_pending() && futures::poll!(&mut second).is_pending());
    drop(closed);
    let (first, second) = tokio::join!(first, second);
    assert_eq!([first.unwrap(), second.unwrap()], timestamps[..]);
    assert!(timestamps[0] < timestamps[1]);
    for (n, committed) in futures::future::join_all(later).await.into_iter().enumerate() {
        assert!(committed.unwrap() > timestamps[1], "{n}");
    }
    fixture.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_age_limit_applies_in_a_group_without_earlier_transactions() {
    let options = GroupOptions {
        txn_max_age: Duration::from_secs(7),
        housekeeping_interval: Duration::from_millis(5),
        ..GroupOptions::default()
    };
    let fixture = Fixture::with(options).await;
    let second = |second: u64, logical| Timestamp::new(PhysicalMs::new(second * 1_000).unwrap(), logical);
    fixture.script.advance_to(second(20, 0).raw());
    let mut applied = fixture.group.fsm().applied_log_id();
    while fixture.group.fsm().state().owned[0].txn_horizon < second(13, 0) {
        tokio::time::timeout_at(soon().into(), applied.changed()).await.expect("the horizon rises").unwrap();
    }
    let old = committed(&fixture, commit(1, second(13, 0), &["a"], &[])).await.unwrap_err();
    assert_eq!(reason(&old), (Reason::TxnTooOld, false), "{old}");
    assert_eq!(fixture.get("a", None).await.unwrap().0, None);
    // Same physical time, next logical tick.
    committed(&fixture, commit(2, second(13, 1), &["a"], &[])).await.unwrap();
    fixture.close().await;
}

async fn deleted(fixture: &Fixture, key: String) -> Timestamp {
    match fixture.write(WriteKind::Delete { key: key.into() }, None).await.unwrap() {
        Outcome::Written { commit_ts } => commit_ts,
        other => panic!("a delete returned {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_keys_in_a_range_that_was_read_do_not_count_as_rows() {
    let validation = ValidationLimits { max_rows: 3, max_keys: 10 };
    let fixture = Fixture::with(GroupOptions { validation, ..GroupOptions::default() }).await;
    let queue = Interval::new("q", End::Key("r".into())).unwrap();
    let mut last = Timestamp::ZERO;
    // Validate the range both ways: in a one-entry commit, and in the refresh that other transactions use.
    let both = |id: u8, start_ts: Timestamp| {
        let fixture = &fixture;
        let queue = queue.clone();
        async move {
            let reads = ReadSet { keys: Vec::new(), intervals: vec![queue] };
            let commit_ts = fixture.put("other", "asks what time it is").await.unwrap();
            let refresh = RefreshRequest { id: TxnId([id; 16]), start_ts, commit_ts, reads: reads.clone() };
            let refreshed = fixture
                .group
                .serve_read(ReadOp::Refresh { request: refresh, primary: None }, observed(), None, soon())
                .await;
            let WriteKind::Txn(mut step) = commit(id, start_ts, &["i"], &[]) else { unreachable!() };
            let TxnWrite::Commit(one_entry) = step.as_mut() else { unreachable!() };
            one_entry.reads = reads;
            let committed = committed(fixture, WriteKind::Txn(step)).await;
            [refreshed.map(|_| ()), committed.map(|_| ())]
        }
    };
    for n in 0..6 {
        fixture.put(&format!("q{n}"), "job").await.unwrap();
        last = deleted(&fixture, format!("q{n}")).await;
    }
    assert_eq!(both(1, last).await, [Ok(()), Ok(())]);
    for n in 0..3 {
        last = fixture.put(&format!("q{n}"), "job").await.unwrap();
    }
    assert_eq!(both(2, last).await, [Ok(()), Ok(())]);
    last = fixture.put("q3", "job").await.unwrap();
    for refused in both(3, last).await {
        let error = refused.unwrap_err();
        assert_eq!(reason(&error), (Reason::BatchTooLarge, false));
        assert!(error.message.contains("more than 3 rows in one group"), "{error}");
    }
    // Scanned keys, including deleted ones, have a separate limit.
    for n in 3..11 {
        fixture.put(&format!("q{n:02}"), "job").await.unwrap();
        deleted(&fixture, format!("q{n:02}")).await;
    }
    for n in 0..4 {
        last = deleted(&fixture, format!("q{n}")).await;
    }
    for refused in both(4, last).await {
        let error = refused.unwrap_err();
        assert_eq!(reason(&error), (Reason::BatchTooLarge, false));
        assert!(error.message.contains("more than 10 keys in one group, deleted and expired ones included"), "{error}");
    }
    fixture.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_waited_for_a_reservation_is_not_refused_by_the_locks_of_its_holder() {
    let fixture = Fixture::new().await;
    let start_ts = fixture.put("a", "old").await.unwrap();
    let txn = TxnRef { id: TxnId([1; 16]), attempt: Attempt { number: 1, coordinator: 0 } };
    let step = |step| fixture.write(WriteKind::Txn(Box::new(step)), None);
    let reserve = |lease| {
        fixture.group.serve_reservation(Reservation::new(txn.id, vec![Interval::point("a")], lease), observed(), soon())
    };
    let primary = "p".into();
    let mutations = vec![Mutation { key: "a".into(), update: TxnUpdate::Delete }];
    let prepare = TxnPrepare {
        txn,
        start_ts,
        primary,
        fingerprint: 0,
        ttl_ms: 60_000,
        supersedes: false,
        mutations,
        blind: Vec::new(),
    };
    reserve(Reservation::MAX_LEASE).await.unwrap();
    let mut write = Box::pin(fixture.put("a", "new"));
    assert!(write.as_mut().now_or_never().is_none());
    step(TxnWrite::Prepare(prepare)).await.unwrap();

    reserve(Duration::ZERO).await.unwrap();
    assert_eq!(write.as_mut().now_or_never(), None);
    let resolve = TxnResolve { txn, start_ts, verdict: Verdict::RolledBack, keys: vec!["a".into()], primary: None };
    step(TxnWrite::Resolve(resolve)).await.unwrap();
    write.await.unwrap();
    assert_eq!(fixture.get("a", None).await.unwrap().0.as_deref(), Some("new"));
    fixture.close().await;
}
