//! Rollbacks under "z", a secondary key of a transaction whose primary is "a".

use drover_fsm::codec::txn::TxnRecord;
use drover_fsm::{Command, DecodedEntry, TimedWrite, TxnRecordName, apply_batch};
use drover_mvcc::RecordKind;
use drover_rafttypes::{ApplyReply, ControlReply, Entry, Payload};
use drover_types::{
    Attempt, KeyRole, OpResult, Outcome, Refusal, RollbackCause, ShardId, TxnRef, TxnResolve, TxnRollback, TxnWrite,
    Verdict, WriteKind, WriteOp,
};

use crate::support::{Replica, V1, log_id, prepare, puts, ts, txn};

const START: u64 = 9;
const NOW: u64 = 20;

fn run(replica: &mut Replica, step: TxnWrite) -> OpResult {
    let op = WriteOp { kind: WriteKind::Txn(Box::new(step)), observed_version: V1, idempotency: None };
    let payload = Payload::Normal(Command::Write(vec![TimedWrite { op, commit_ts: ts(NOW) }]).encode(1).unwrap());
    let entry = DecodedEntry::decode(Entry { log_id: log_id(1, replica.next_index()), payload }).unwrap();
    let prepared = apply_batch(&replica.store, &replica.state, &replica.catalog, &replica.applied, &[entry]);
    let mut committed = prepared.unwrap().commit().unwrap();
    replica.state = committed.state;
    replica.applied = committed.applied;
    let Some(ApplyReply::Writes(mut results)) = committed.replies.pop() else { panic!("the entry has a write") };
    results.remove(0)
}

fn lock(primary: &str, rows: &[(&str, &str)]) -> TxnWrite {
    prepare(txn(1, 1), START, primary, puts(rows))
}

fn abort(role: KeyRole) -> TxnWrite {
    let txn = TxnRef { attempt: Attempt::MAX, ..txn(1, 1) };
    TxnWrite::Rollback(TxnRollback { txn, start_ts: ts(START), primary: "z".into(), cause: RollbackCause::Asked, role })
}

fn resolve(verdict: Verdict) -> TxnWrite {
    let keys = vec!["z".into()];
    let primary = Some("a".into());
    TxnWrite::Resolve(TxnResolve { txn: txn(1, 1), start_ts: ts(START), verdict, keys, primary })
}

fn other_primary() -> Outcome {
    Outcome::TxnOtherPrimary { primary: "a".into() }
}

/// The logs of release 0.5 have unchecked rollbacks, and must replay as they first applied.
///
/// Hazard H98.
#[test]
fn only_an_unchecked_rollback_removes_a_secondary_lock() {
    for (role, outcome, locks) in [
        (KeyRole::Unchecked, Outcome::TxnRolledBack, 0),
        (KeyRole::Primary, Outcome::TxnRolledBack, 1),
        (KeyRole::Claimed, other_primary(), 1),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let replica = &mut Replica::bootstrapped(dir.path());
        run(replica, lock("a", &[("z", "v")])).unwrap();
        assert_eq!((run(replica, abort(role)), replica.state.locks), (Ok(outcome), locks), "{role:?}");
        let reused = run(replica, lock("z", &[("z", "v")]));
        assert_eq!(reused, Err(Refusal::TxnAborted { through: Attempt::MAX }), "{role:?}");
    }
}

#[test]
fn a_lock_or_a_marker_counts_before_the_record_of_an_earlier_abort() {
    let commit_ts = ts(15);
    for (verdict, outcome) in [
        (Verdict::RolledBack, other_primary()),
        (Verdict::Committed { commit_ts }, Outcome::TxnCommitted { commit_ts }),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let replica = &mut Replica::bootstrapped(dir.path());
        assert_eq!(run(replica, abort(KeyRole::Claimed)), Ok(Outcome::TxnRolledBack));
        // A prepare looks for a marker only under its first key.
        run(replica, lock("a", &[("y", "v"), ("z", "v")])).unwrap();
        assert_eq!(run(replica, abort(KeyRole::Claimed)), Ok(other_primary()));
        run(replica, resolve(verdict)).unwrap();
        assert_eq!(run(replica, abort(KeyRole::Claimed)), Ok(outcome));
    }
}

#[test]
fn a_marker_without_a_fingerprint_does_not_acknowledge_another_primary() {
    let dir = tempfile::tempdir().unwrap();
    let replica = &mut Replica::bootstrapped(dir.path());
    let commit_ts = ts(15);
    run(replica, resolve(Verdict::Committed { commit_ts })).unwrap();
    assert_eq!(run(replica, lock("a", &[("z", "v")])), Ok(Outcome::TxnCommitted { commit_ts }));
    assert_eq!(run(replica, lock("z", &[("z", "v")])), Err(Refusal::TxnReused));
}

#[test]
fn the_record_of_an_abort_outlasts_every_snapshot_that_was_taken_before_it() {
    for (role, kept_until) in [(KeyRole::Unchecked, START), (KeyRole::Primary, NOW), (KeyRole::Claimed, NOW)] {
        let dir = tempfile::tempdir().unwrap();
        let replica = &mut Replica::bootstrapped(dir.path());
        run(replica, abort(role)).unwrap();
        let record = replica.store.snapshot().record(ShardId(2), b"z", RecordKind::TxnOutcome, &[1; 16]);
        assert_eq!(TxnRecord::decode(record.unwrap().unwrap()).unwrap().start_ts, ts(kept_until), "{role:?}");
    }
}

#[test]
fn a_marker_that_has_outlived_its_record_acknowledges_no_prepare_of_the_primary() {
    let dir = tempfile::tempdir().unwrap();
    let replica = &mut Replica::bootstrapped(dir.path());
    let verdict = Verdict::Committed { commit_ts: ts(5) };
    let old =
        TxnResolve { txn: txn(1, 1), start_ts: ts(4), verdict, keys: vec!["a".into()], primary: Some("a".into()) };
    run(replica, TxnWrite::Resolve(old)).unwrap();
    std::assert_matches!(run(replica, lock("a", &[("a", "v")])), Ok(Outcome::TxnLocked { .. }));
}

#[test]
fn an_older_transaction_with_the_same_id_does_not_shorten_the_life_of_a_record() {
    let dir = tempfile::tempdir().unwrap();
    let replica = &mut Replica::bootstrapped(dir.path());
    let cause = RollbackCause::Asked;
    let role = KeyRole::Primary;
    let rollback = TxnRollback { txn: txn(1, 1), start_ts: ts(START), primary: "a".into(), cause, role };
    run(replica, TxnWrite::Rollback(rollback)).unwrap();
    run(replica, prepare(txn(1, 2), START - 1, "a", puts(&[("a", "v")]))).unwrap();
    for (horizon, reply) in [(START - 1, ControlReply::AlreadyDone), (START, ControlReply::Done)] {
        replica.control(drover_fsm::Command::AdvanceTxnHorizon(ts(horizon)));
        let name = TxnRecordName { route_key: "a".into(), id: txn(1, 1).id, marker: false };
        assert_eq!(replica.control(drover_fsm::Command::RemoveTxnRecords(vec![name])), reply);
    }
}
