//! Callers that name "z", a secondary key of a transaction whose primary is "a".

use drover_fsm::{Command, DueRecords, RecordClass};
use drover_types::{Attempt, KeyspaceId, Reason, Timestamp, TxnId, TxnPrepare, TxnRef, TxnStatus, TxnWrite, WriteKind};
use drover_wire::CommitRequest;

use crate::support::*;

const ID: TxnId = TxnId([7; 16]);
const ABORTED: TxnStatus = TxnStatus::RolledBack { through: Attempt::MAX };

async fn begin() -> (Fixture, Timestamp) {
    let fixture = Fixture::new().await.with_catalog().await;
    let start_ts = fixture.now().await;
    (fixture, start_ts)
}

async fn abort(fixture: &Fixture, start_ts: Timestamp) -> TxnStatus {
    fixture.coordinator.abort_txn(KeyspaceId::DEFAULT, ID, "z".into(), start_ts, soon()).await.unwrap()
}

fn both(start_ts: Timestamp) -> CommitRequest {
    request(7, start_ts, vec![set("a", "1"), set("z", "1")], &[])
}

/// Hazard H98.
#[tokio::test(flavor = "multi_thread")]
async fn a_secondary_key_reports_a_commit_from_its_lock_and_then_its_marker() {
    let (fixture, start_ts) = begin().await;
    let txn = fixture.prepare(7, start_ts, &["a", "z"]).await;
    let commit_ts = fixture.now().await;
    fixture.decide(txn, start_ts, &["a"], commit_ts).await;
    let committed = TxnStatus::Committed { attempt: txn.attempt, commit_ts };
    for source in ["lock", "marker"] {
        assert_eq!(abort(&fixture, start_ts).await, committed, "{source}");
        assert_eq!(fixture.status(7, "z").await, committed, "{source}");
        assert_eq!(
            fixture.coordinator.extend_txn(KeyspaceId::DEFAULT, ID, "z".into(), soon()).await.unwrap(),
            committed,
            "{source}"
        );
        assert_eq!(fixture.coordinator_value("z", fixture.now().await).await.unwrap(), "prepared");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_and_an_abort_under_a_secondary_key_reach_the_primary() {
    let (fixture, start_ts) = begin().await;
    fixture.prepare(7, start_ts, &["a", "z"]).await;
    let before = fixture.status(7, "a").await;
    fixture.clock.advance(TTL / 2);
    let extended = fixture.coordinator.extend_txn(KeyspaceId::DEFAULT, ID, "z".into(), soon()).await.unwrap();
    assert_ne!(extended, before);
    assert_eq!(fixture.status(7, "a").await, extended);
    assert_eq!((abort(&fixture, start_ts).await, fixture.status(7, "a").await), (ABORTED, ABORTED));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abort_that_finds_a_rollback_marker_stops_later_attempts_at_the_primary() {
    let (fixture, start_ts) = begin().await;
    fixture.prepare(7, start_ts, &["a", "z"]).await;
    fixture.coordinator.resolve_by_id(ID, true, soon()).await.unwrap();
    assert_eq!((abort(&fixture, start_ts).await, fixture.status(7, "a").await), (ABORTED, ABORTED));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abort_that_overtakes_the_prepare_of_a_secondary_key_stops_the_commit() {
    let (fixture, start_ts) = begin().await;
    assert_eq!(abort(&fixture, start_ts).await, ABORTED);
    assert_eq!(fixture.commit(both(start_ts)).await.unwrap_err().reason, Reason::TxnAborted);
    assert_eq!(fixture.coordinator_value("a", fixture.now().await).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_reuses_an_id_leaves_the_locks_of_another_primary() {
    let (fixture, start_ts) = begin().await;
    let txn = fixture.prepare(7, start_ts, &["a", "z"]).await;
    let reversed = CommitRequest { number: 2, ..request(7, start_ts, vec![set("z", "2"), set("a", "2")], &[]) };
    assert_eq!(fixture.commit(reversed).await.unwrap_err().reason, Reason::TxnReused);
    // The failed commit rolls itself back after it responds.
    let group = fixture.group("z");
    let mut applied = group.fsm().applied_log_id();
    while group.fsm().txn_rows(ID, &"z".into(), V1).unwrap().record.is_none() {
        tokio::time::timeout_at(soon().into(), applied.changed()).await.expect("no rollback").unwrap();
    }
    fixture.decide(txn, start_ts, &["a"], fixture.now().await).await;
    assert_eq!(fixture.coordinator_value("z", fixture.now().await).await.unwrap(), "prepared");
}

/// Without the record, the holder could still prepare its primary and commit, although "z" has lost its lock.
#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_has_decided_a_lock_outlasts_the_holders_snapshot() {
    for has_committed in [true, false] {
        let (fixture, first_use) = begin().await;
        match has_committed {
            true => _ = fixture.commit(request(7, first_use, vec![set("a", "1")], &[])).await.unwrap(),
            false => {
                _ = fixture.coordinator.abort_txn(KeyspaceId::DEFAULT, ID, "a".into(), first_use, soon()).await.unwrap()
            }
        }
        let between = fixture.now().await;
        let start_ts = fixture.now().await;
        let txn = TxnRef { id: ID, attempt: Attempt { number: 1, coordinator: 1 } };
        let primary = "a".into();
        let mutations = vec![set("z", "2")];
        let lock = TxnPrepare {
            txn,
            start_ts,
            primary,
            fingerprint: 0,
            ttl_ms: 60_000,
            supersedes: false,
            mutations,
            blind: Vec::new(),
        };
        write(&fixture.group("z"), WriteKind::Txn(Box::new(TxnWrite::Prepare(lock)))).await.unwrap();
        assert_eq!(fixture.coordinator_value("z", fixture.now().await).await, None);
        let is_collected = |horizon| {
            let group = fixture.group("a");
            let mut due = DueRecords::new(RecordClass::Finished);
            assert!(due.has_page(group.fsm(), horizon), "a new list starts with a scan");
            let removal = due.next_removal(group.fsm(), horizon).unwrap();
            matches!(removal, Some(Command::RemoveTxnRecords(names)) if names.iter().any(|name| !name.marker))
        };
        assert_eq!([between, start_ts].map(is_collected), [false, true], "committed: {has_committed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_conflicts_with_the_lock_of_another_transaction_that_has_the_same_id() {
    let (fixture, start_ts) = begin().await;
    fixture.prepare(7, start_ts, &["a", "z"]).await;
    let reader = request(7, start_ts, vec![set("b", "1"), set("y", "1")], &["z"]);
    assert_eq!(fixture.commit(reader).await.unwrap_err().reason, Reason::TxnConflict);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_retry_is_acknowledged_only_if_its_own_mutations_committed() {
    let (fixture, start_ts) = begin().await;
    fixture.commit(request(1, start_ts, vec![set("b", "changed")], &[])).await.unwrap();
    for (id, value, expected) in [(7, "1", Ok(())), (8, "2", Err(Reason::TxnReused))] {
        let retry = CommitRequest { number: 2, ..request(id, start_ts, vec![set("a", value)], &["b"]) };
        let first = request(id, start_ts, vec![set("a", "1")], &[]);
        // The first attempt applies after the retry's conflict, and before its rollback.
        fixture.clock.held.send_replace(true);
        let mut retry = Box::pin(fixture.commit(retry));
        let mut asked = fixture.clock.asked.subscribe();
        tokio::select! {
            result = &mut retry => panic!("{result:?} without a timestamp"),
            _ = asked.changed() => {}
        }
        fixture.clock.held.send_replace(false);
        let commit_ts = fixture.commit(first).await.unwrap();
        assert_eq!(retry.await.map_err(|error| error.reason), expected.map(|()| commit_ts));
    }
}
