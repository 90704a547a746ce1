//! The write pipeline and the read path, on the real log and state machine.

use std::time::{Duration, Instant};

use drover_fsm::Command;
use drover_raftgroup::Leadership;
use drover_types::{
    Expectation, Interval, Outcome, ReadOp, ReadReply, Reason, ScanLimits, ScanRequest, Timestamp, Update, WriteKind,
    WriteOp,
};
use futures::FutureExt;
use openraft::impls::leader_id_std::LeaderId;

use crate::support::{Fixture, observed, put, reason, soon, waits};

type Read = Result<(Option<String>, Option<Timestamp>), drover_types::Error>;

#[tokio::test(flavor = "multi_thread")]
async fn a_key_without_pending_writes_is_read_without_a_timestamp() {
    let fixture = Fixture::new().await;
    fixture.put("a", "1").await.unwrap();
    let requests = fixture.script.requests();
    assert_eq!(fixture.get("a", None).await.unwrap(), (Some("1".to_owned()), None));
    assert_eq!(fixture.get("b", None).await.unwrap(), (None, None));
    assert_eq!(fixture.script.requests(), requests);
    fixture.close().await;
}

/// Hazard H40.
#[tokio::test(flavor = "multi_thread")]
async fn a_latest_read_waits_for_the_write_that_was_pending_when_it_arrived() {
    let fixture = Fixture::new().await;
    fixture.put("a", "old").await.unwrap();
    let write = fixture.pending_put("a", "new").await;
    // The write is registered and has no timestamp yet. A read of its key waits; a read of another key does not.
    let mut read = Box::pin(fixture.get("a", None));
    assert!(waits(&fixture, &mut read, "b").await);
    fixture.script.release();
    let (written, seen): (_, Read) = tokio::join!(write, read);
    assert_eq!(seen.unwrap().0.as_deref(), Some("new"));
    written.unwrap();
    fixture.close().await;
}

/// Newer writes may arrive while the read waits. With its own timestamp, the read sees every write below that
/// timestamp.
///
/// Hazard H50.
#[tokio::test(flavor = "multi_thread")]
async fn a_latest_read_that_waited_is_made_at_a_fresh_timestamp() {
    let fixture = Fixture::new().await;
    fixture.put("a", "old").await.unwrap();
    assert_eq!(fixture.get("a", None).await.unwrap().1, None, "an unblocked read needs no timestamp");
    let write = fixture.pending_put("a", "new").await;
    let mut read = Box::pin(fixture.get("a", None));
    assert!(waits(&fixture, &mut read, "b").await);
    fixture.script.release();
    let (written, seen): (_, Read) = tokio::join!(write, read);
    let (value, at) = seen.unwrap();
    assert_eq!(value.as_deref(), Some("new"));
    assert!(at.is_some_and(|at| at > written.unwrap()), "{at:?}");
    fixture.close().await;
}

/// Hazard H28.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_read_waits_while_a_pending_write_may_come_below_it() {
    let fixture = Fixture::new().await;
    let first = fixture.put("a", "old").await.unwrap();
    let write = fixture.pending_put("a", "new").await;
    let at = first.raw() + 100;
    let mut read = Box::pin(fixture.get("a", Some(at)));
    assert!(waits(&fixture, &mut read, "b").await);
    fixture.script.release();
    let (written, seen): (_, Read) = tokio::join!(write, read);
    assert!(written.unwrap().raw() < at);
    assert_eq!(seen.unwrap().0.as_deref(), Some("new"));
    fixture.close().await;
}

/// Readers share the newest timestamp, which may belong to a write in flight.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_at_the_timestamp_of_a_pending_write_includes_it() {
    let fixture = Fixture::new().await;
    let shared = fixture.put("a", "old").await.unwrap().raw() + 100;
    fixture.script.advance_to(shared);
    let write = fixture.pending_put("a", "new").await;
    assert_eq!(fixture.get("b", Some(shared)).await.unwrap().0, None);
    let mut read = Box::pin(fixture.get("a", Some(shared)));
    assert!(waits(&fixture, &mut read, "b").await);
    fixture.script.release();
    let (written, seen): (_, Read) = tokio::join!(write, read);
    assert_eq!(written.unwrap().raw(), shared);
    assert_eq!(seen.unwrap().0.as_deref(), Some("new"));
    fixture.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_waits_for_pending_writes_of_its_interval_only() {
    let fixture = Fixture::new().await;
    fixture.put("a", "1").await.unwrap();
    let scan = |interval: Interval| {
        ReadOp::Scan(ScanRequest {
            interval,
            read_ts: Timestamp::from_raw(1_000),
            reverse: false,
            keys_only: false,
            count_only: false,
            limits: ScanLimits::default(),
            prefixes_only: false,
        })
    };
    let write = fixture.pending_put("m", "2").await;
    let left = Interval::new("a", drover_types::End::Key("m".into())).unwrap();
    let ReadReply::Scan(page) = fixture.group.serve_read(scan(left), observed(), None, soon()).await.unwrap() else {
        panic!()
    };
    assert_eq!(page.count, 1);
    let mut whole = Box::pin(fixture.group.serve_read(scan(Interval::all()), observed(), None, soon()));
    assert!(waits(&fixture, &mut whole, "b").await);
    fixture.script.release();
    let (written, page) = tokio::join!(write, whole);
    written.unwrap();
    let ReadReply::Scan(page) = page.unwrap() else { panic!() };
    assert_eq!(page.count, 2);
    fixture.close().await;
}

/// Hazard H39.
#[tokio::test(flavor = "multi_thread")]
async fn entries_are_logged_in_timestamp_order() {
    let fixture = Fixture::new().await;
    // The second entry gets a timestamp below that of the first and must request another.
    fixture.script.list([1_000, 500, 2_000]);
    let first = fixture.put("a", "1").await.unwrap();
    let second = fixture.put("a", "2").await.unwrap();
    assert_eq!((first.raw(), second.raw()), (1_000, 2_000));
    assert_eq!(fixture.get("a", None).await.unwrap().0.as_deref(), Some("2"));
    fixture.close().await;
}

/// A leadership that this replica never had, and whose end it would not notice.
fn another_leadership(fixture: &Fixture) -> std::sync::Arc<Leadership> {
    let term = fixture.group.require_leader().unwrap().term;
    Leadership::begin(LeaderId { term: term + 1, voted_for: 1 }, None)
}

/// Hazard H28.
#[tokio::test(flavor = "multi_thread")]
async fn a_proposal_of_another_leadership_is_not_appended() {
    let fixture = Fixture::new().await;
    let other = another_leadership(&fixture);
    let command = Command::AdvanceRecordHorizon(Timestamp::from_raw(1)).encode(other.term).unwrap();
    let error = fixture.group.propose_control(&other, command, soon()).await.unwrap_err();
    assert_eq!(reason(&error), (Reason::NotLeader, false));
    fixture.close().await;
}

/// Hazard H28.
#[tokio::test(flavor = "multi_thread")]
async fn a_proof_of_another_leadership_does_not_count() {
    let fixture = Fixture::new().await;
    let error = fixture.group.confirm_leadership(&another_leadership(&fixture), soon()).await.unwrap_err();
    assert_eq!(reason(&error), (Reason::NotLeader, false));
    fixture.close().await;
}

/// Hazard H52.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_times_out_unproposed_never_applies_or_blocks_reads() {
    let fixture = Fixture::new().await;
    fixture.put("a", "old").await.unwrap();
    fixture.script.hold();
    let op = WriteOp { kind: put("a", "new"), observed_version: observed(), idempotency: None };
    let error = fixture.group.serve_write(op, Instant::now() + Duration::from_millis(100)).await.unwrap_err();
    assert_eq!(reason(&error), (Reason::Timeout, false));
    fixture.script.release();
    assert_eq!(fixture.get("a", None).await.unwrap().0.as_deref(), Some("old"));
    assert_eq!(fixture.group.require_leader().unwrap().pending.len(), 0);
    fixture.close().await;
}

/// Hazard H52.
#[tokio::test(flavor = "multi_thread")]
async fn a_caller_that_goes_away_leaves_its_key_pending_until_the_write_is_applied() {
    let fixture = Fixture::new().await;
    let write = fixture.pending_put("a", "new").await;
    drop(write);
    assert_eq!(fixture.group.require_leader().unwrap().pending.len(), 1);
    let mut read = Box::pin(fixture.get("a", None));
    assert!(futures::poll!(&mut read).is_pending());
    fixture.script.release();
    assert_eq!(read.await.unwrap().0.as_deref(), Some("new"), "a queued write is still applied");
    assert_eq!(fixture.group.require_leader().unwrap().pending.len(), 0);
    fixture.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_share_entries_and_get_their_own_responses() {
    let fixture = Fixture::new().await;
    let before = fixture.group.stats().snapshot();
    let keys: Vec<String> = (0..500).map(|i| format!("k{i:03}")).collect();
    let writes = keys.iter().map(|key| fixture.put(key, key));
    let stamps = futures::future::try_join_all(writes).await.unwrap();
    let after = fixture.group.stats().snapshot();
    assert_eq!(after.operations - before.operations, 500);
    assert!(after.entries - before.entries < 500, "{after:?}");
    let mut unique = stamps.clone();
    unique.sort();
    unique.dedup();
    assert_eq!(unique.len(), 500);
    for (key, stamp) in keys.iter().zip(stamps) {
        let ReadReply::LatestCommitTs(found) = fixture
            .group
            .serve_read(ReadOp::LatestCommitTs { key: key.clone().into() }, observed(), None, soon())
            .await
            .unwrap()
        else {
            panic!()
        };
        assert_eq!(found, Some(stamp));
    }
    fixture.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_with_an_expiry_takes_one_proof_and_one_timestamp_until_it_expires() {
    let fixture = Fixture::new().await;
    let kind = WriteKind::Put { key: "a".into(), value: "1".into(), ttl_ms: Some(1) };
    fixture.write(kind, None).await.unwrap();
    let costs = || (fixture.group.stats().snapshot().proofs, fixture.script.requests());
    let (proofs, timestamps) = costs();
    assert_eq!(fixture.get("a", None).await.unwrap(), (Some("1".to_owned()), None));
    assert_eq!(costs(), (proofs + 1, timestamps + 1));
    // This source increments the logical part, so one millisecond is 65,536 timestamps.
    fixture.script.list([5 << 16]);
    assert_eq!(fixture.get("a", None).await.unwrap(), (None, Some(Timestamp::from_raw(5 << 16))));
    fixture.close().await;
}

/// Hazard H50.
#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_renewed_during_a_read_is_never_absent() {
    let fixture = Fixture::new().await;
    fixture.write(WriteKind::Put { key: "a".into(), value: "old".into(), ttl_ms: Some(1) }, None).await.unwrap();
    let seen = fixture.script.requests();
    let mut read = Box::pin(fixture.get("a", None));
    fixture.script.hold();
    tokio::select! {
        early = &mut read => panic!("{early:?}"),
        () = fixture.script.wait_for_request(seen) => {}
    }
    // The read has found the old value, and gets its timestamp only when it is polled again.
    fixture.script.release();
    fixture.put("a", "new").await.unwrap();
    fixture.script.advance_to(5 << 16);
    assert_eq!(read.await.unwrap().0.as_deref(), Some("new"));
    fixture.close().await;
}

/// Hazard H44.
#[tokio::test(flavor = "multi_thread")]
async fn a_retry_gets_the_first_result_after_a_restart_and_a_settled_key_never_applies() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::open(dir.path()).await;
    let cas = || WriteKind::CompareAndSet {
        key: "a".into(),
        expect: Expectation::Absent,
        update: Update::Put { value: "1".into(), ttl_ms: None },
    };
    let first = fixture.write(cas(), Some("i1")).await.unwrap();
    std::assert_matches!(first, Outcome::Written { .. });
    assert_eq!(fixture.write(cas(), Some("i1")).await.unwrap(), first);
    let settled = fixture.write(WriteKind::Settle { key: "a".into() }, Some("i2")).await.unwrap();
    assert_eq!(settled, Outcome::Settled);
    fixture.close().await;

    let fixture = Fixture::open(dir.path()).await;
    fixture.script.list([1 << 20, 1 << 21, 1 << 22, 1 << 23]);
    assert_eq!(fixture.write(cas(), Some("i1")).await.unwrap(), first);
    assert_eq!(fixture.write(WriteKind::Settle { key: "a".into() }, Some("i1")).await.unwrap(), first);
    let error = fixture.write(put("a", "late"), Some("i2")).await.unwrap_err();
    assert_eq!(reason(&error), (Reason::IdempotencySettled, false));
    assert_eq!(fixture.get("a", None).await.unwrap().0.as_deref(), Some("1"));
    fixture.close().await;
}

/// Hazard H6.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_without_a_catalog_version_is_refused() {
    let fixture = Fixture::new().await;
    let op = WriteOp { kind: put("a", "1"), observed_version: None, idempotency: None };
    let error = fixture.group.serve_write(op, soon()).await.unwrap_err();
    assert_eq!(reason(&error), (Reason::StaleRoute, false));
    let read = ReadOp::Get { key: "a".into(), read_ts: None };
    let error = fixture.group.serve_read(read, None, None, soon()).await.unwrap_err();
    assert_eq!(reason(&error), (Reason::StaleRoute, false));
    fixture.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_delete_is_cut_into_bounded_batches() {
    let fixture = Fixture::new().await;
    for batch in 0..3 {
        let writes = (0..500).map(|i| {
            let key = format!("k{:04}", batch * 500 + i);
            let fixture = &fixture;
            async move { fixture.put(&key, "v").await }
        });
        futures::future::try_join_all(writes).await.unwrap();
    }
    let mut rest = Some(Interval::all());
    let mut deleted_keys = 0;
    let mut batches = 0;
    while let Some(interval) = rest.take() {
        let kind = WriteKind::DeleteRange { interval, resume: None };
        let Outcome::RangeDeleted { deleted, resume, .. } = fixture.write(kind, None).await.unwrap() else { panic!() };
        assert!(deleted <= fixture.group.options().delete_range.keys);
        deleted_keys += deleted;
        batches += 1;
        rest = resume.map(|next| Interval::new(next, drover_types::End::Unbounded).unwrap());
    }
    assert_eq!((deleted_keys, batches), (1_500, 2));
    fixture.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_lost_its_log_and_votes_does_not_open() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::open(dir.path()).await;
    fixture.put("a", "1").await.unwrap();
    fixture.group.fsm().flush().await.unwrap();
    fixture.close().await;
    std::fs::remove_dir_all(dir.path().join("log")).unwrap();
    // If the replica opens, the fixture waits for it to serve, which it may never do.
    let opened = tokio::time::timeout(Duration::from_secs(30), Fixture::try_open(dir.path())).await;
    let error = opened.expect("the replica was not refused").err().expect("its votes are gone");
    assert!(error.to_string().contains("Raft log of this replica is missing"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_whose_vote_is_older_than_its_entries_does_not_open() {
    use openraft::storage::RaftLogStorage;
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::open(dir.path()).await;
    let group = fixture.group.id();
    fixture.put("a", "1").await.unwrap();
    fixture.close().await;
    let log = drover_raftlog::NodeLog::open(&dir.path().join("log"), Default::default()).unwrap();
    log.group(group).save_vote(&drover_rafttypes::decode_vote(&Default::default())).await.unwrap();
    drop(log);
    let error = Fixture::try_open(dir.path()).await.err().expect("its vote is gone");
    assert!(error.to_string().contains("Raft log of this replica is missing"), "{error}");
}

/// Holders of the replica must not keep sending requests to a Raft task that has stopped.
#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_replica_is_not_a_leader() {
    let fixture = Fixture::new().await;
    fixture.put("k", "v").await.unwrap();
    let leadership = fixture.group.require_leader().unwrap();
    fixture.group.shutdown().await;
    assert!(leadership.over.is_cancelled() && !fixture.group.is_leader());
    assert_eq!(reason(&fixture.group.require_leader().unwrap_err()), (Reason::NotLeader, false));
    fixture.close().await;
}

/// A waiting caller keeps the store open, which would prevent its removal.
#[tokio::test(flavor = "multi_thread")]
async fn a_digest_wait_fails_when_the_replica_stops() {
    let fixture = Fixture::new().await;
    let mut digest = Box::pin(fixture.group.digest_at(1_000_000, Instant::now() + Duration::from_secs(3_600)));
    assert!(digest.as_mut().now_or_never().is_none());
    fixture.group.shutdown().await;
    assert_eq!(reason(&digest.await.unwrap_err()), (Reason::ReplicaStopped, false));
    fixture.close().await;
}
