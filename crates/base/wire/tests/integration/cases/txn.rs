//! Transaction messages: the steps that nodes send each other, and reservations.

use bytes::Bytes;
use drover_types::{
    Attempt, CatalogVersion, End, Error, Interval, KeyRole, LockInfo, Mutation, Outcome, ReadOp, ReadReply, ReadSet,
    Reason, RefreshRequest, RollbackCause, Timestamp, TxnCommit, TxnDecide, TxnFinish, TxnHeartbeat, TxnId, TxnPrepare,
    TxnRef, TxnResolve, TxnRollback, TxnStatus, TxnUpdate, TxnWrite, Verdict, WriteKind, WriteOp,
};
use drover_wire::proto::v1;
use drover_wire::{GroupOp, GroupReply};

use super::group::{answer, call};
use super::{Case, case};

const ID: TxnId = TxnId([7; 16]);
const ATTEMPT: Attempt = Attempt { number: 2, coordinator: 3 };
const TXN: TxnRef = TxnRef { id: ID, attempt: ATTEMPT };

fn reservation() -> v1::Reservation {
    let lease = std::time::Duration::from_millis(100);
    drover_wire::encode_reservation(&drover_types::Reservation::new(ID, vec![Interval::point("a")], lease))
}

fn ts(raw: u64) -> Timestamp {
    Timestamp::from_raw(raw)
}

fn keys() -> Vec<Bytes> {
    vec!["k".into(), "l".into()]
}

fn mutations() -> Vec<Mutation> {
    vec![
        Mutation { key: "k".into(), update: TxnUpdate::Put { value: "v".into(), ttl_ms: Some(6) } },
        Mutation { key: "l".into(), update: TxnUpdate::Delete },
    ]
}

fn reads() -> ReadSet {
    let interval = Interval::new("a", End::Key("m".into())).unwrap();
    ReadSet { keys: vec!["r".into()], intervals: vec![interval, Interval::new("n", End::Unbounded).unwrap()] }
}

fn lock() -> LockInfo {
    LockInfo { key: "k".into(), txn: TXN, primary: "p".into(), start_ts: ts(5), expire_at: ts(6) }
}

pub fn locked(message: &str) -> Error {
    let mut error = Error::definite(Reason::Locked, message);
    error.lock = Some(Box::new(lock()));
    error
}

pub fn cases() -> Vec<Case> {
    let reserve = v1::ReserveRequest { reservation: Some(reservation()), timeout_ms: 8, keyspace_id: 0 };
    let reservations = vec![case("ReserveRequest/plain", reserve)];
    [steps(), read_requests(), answers(), key_roles(), reservations].into_iter().flatten().collect()
}

fn steps() -> Vec<Case> {
    let step = |name, step| {
        let kind = WriteKind::Txn(Box::new(step));
        call(name, GroupOp::Write(WriteOp { kind, observed_version: Some(CatalogVersion(3)), idempotency: None }))
    };
    let start_ts = ts(5);
    let prepare = TxnPrepare {
        txn: TXN,
        start_ts,
        primary: "p".into(),
        fingerprint: 8,
        ttl_ms: 9,
        supersedes: true,
        mutations: mutations(),
        blind: Vec::new(),
    };
    let decide =
        TxnDecide { txn: TXN, start_ts, commit_ts: ts(6), fingerprint: 8, keys: keys(), remote: vec!["z".into()] };
    let resolve = |verdict| TxnWrite::Resolve(TxnResolve { txn: TXN, start_ts, verdict, keys: keys(), primary: None });
    let rollback = |cause| {
        TxnWrite::Rollback(TxnRollback { txn: TXN, start_ts, primary: "p".into(), cause, role: KeyRole::Unchecked })
    };
    let commit = TxnCommit { txn: TXN, start_ts, mutations: mutations(), reads: reads() };
    let heartbeat = TxnHeartbeat { txn: TXN, primary: "p".into(), ttl_ms: 9 };
    vec![
        step("GroupRequest/txn_commit", TxnWrite::Commit(commit)),
        step("GroupRequest/txn_prepare", TxnWrite::Prepare(prepare.clone())),
        step("GroupRequest/txn_prepare blind", TxnWrite::Prepare(TxnPrepare { blind: vec![false, true], ..prepare })),
        step("GroupRequest/txn_decide", TxnWrite::Decide(decide)),
        step("GroupRequest/txn_resolve committed", resolve(Verdict::Committed { commit_ts: ts(6) })),
        step("GroupRequest/txn_resolve rolled back", resolve(Verdict::RolledBack)),
        step("GroupRequest/txn_rollback expired", rollback(RollbackCause::Expired { seen: ts(4) })),
        step("GroupRequest/txn_rollback asked", rollback(RollbackCause::Asked)),
        step("GroupRequest/txn_heartbeat", TxnWrite::Heartbeat(heartbeat)),
        step("GroupRequest/txn_finish", TxnWrite::Finish(TxnFinish { txn: TXN, primary: "p".into() })),
    ]
}

fn read_requests() -> Vec<Case> {
    let read = |name, op| call(name, GroupOp::Read { op, observed_version: Some(CatalogVersion(3)) });
    let refresh = RefreshRequest { id: ID, start_ts: ts(5), commit_ts: ts(6), reads: reads() };
    let interval = Interval::new("a", End::Key("m".into())).unwrap();
    vec![
        read("GroupRequest/txn_refresh", ReadOp::Refresh { request: refresh, primary: None }),
        read("GroupRequest/txn_status", ReadOp::TxnStatus { id: ID, primary: "p".into(), role: KeyRole::Unchecked }),
        read("GroupRequest/locks", ReadOp::Locks { interval, limit: 9 }),
    ]
}

fn answers() -> Vec<Case> {
    let written = |name, outcome| answer(name, Ok(GroupReply::Written(outcome)));
    let read = |name, found| answer(name, Ok(GroupReply::Read(found)));
    let status = |name, status| read(name, ReadReply::TxnStatus(status));
    let committed = TxnStatus::Committed { attempt: ATTEMPT, commit_ts: ts(6) };
    let prepared = TxnStatus::Prepared { attempt: ATTEMPT, start_ts: ts(5), expire_at: ts(6) };
    vec![
        written("GroupResponse/txn_committed", Outcome::TxnCommitted { commit_ts: ts(6) }),
        written("GroupResponse/txn_locked", Outcome::TxnLocked { expire_at: ts(6), changes_at: None }),
        written("GroupResponse/txn_locked_expiring", Outcome::TxnLocked { expire_at: ts(6), changes_at: Some(ts(5)) }),
        written("GroupResponse/txn_rolled_back", Outcome::TxnRolledBack),
        written("GroupResponse/txn_resolved", Outcome::TxnResolved),
        read("GroupResponse/txn_refreshed", ReadReply::Refreshed),
        status("GroupResponse/txn_status nothing", TxnStatus::Nothing),
        status("GroupResponse/txn_status prepared", prepared),
        status("GroupResponse/txn_status committed", committed),
        status("GroupResponse/txn_status rolled back", TxnStatus::RolledBack { through: ATTEMPT }),
        read("GroupResponse/locks", ReadReply::Locks { locks: vec![lock()], resume: Some("n".into()) }),
        answer("GroupResponse/locked", Err(locked("no"))),
    ]
}

/// The steps and replies that tell a primary from another key.
fn key_roles() -> Vec<Case> {
    let txn = TXN;
    let start_ts = ts(5);
    let write = |step| {
        GroupOp::Write(WriteOp { kind: WriteKind::Txn(Box::new(step)), observed_version: None, idempotency: None })
    };
    let resolve =
        TxnResolve { txn, start_ts, verdict: Verdict::RolledBack, keys: vec!["k".into()], primary: Some("p".into()) };
    let rollback =
        TxnRollback { txn, start_ts, primary: "p".into(), cause: RollbackCause::Asked, role: KeyRole::Primary };
    let status = ReadOp::TxnStatus { id: txn.id, primary: "k".into(), role: KeyRole::Claimed };
    let request = RefreshRequest { id: txn.id, start_ts, commit_ts: ts(6), reads: Default::default() };
    let refresh = ReadOp::Refresh { request, primary: Some("p".into()) };
    vec![
        call("GroupRequest/txn_refresh with primary", GroupOp::Read { op: refresh, observed_version: None }),
        call("GroupRequest/txn_resolve with primary", write(TxnWrite::Resolve(resolve))),
        call("GroupRequest/txn_rollback of primary", write(TxnWrite::Rollback(rollback))),
        call("GroupRequest/txn_status of claimed key", GroupOp::Read { op: status, observed_version: None }),
        answer(
            "GroupResponse/txn_other_primary written",
            Ok(GroupReply::Written(Outcome::TxnOtherPrimary { primary: "p".into() })),
        ),
        answer(
            "GroupResponse/txn_other_primary read",
            Ok(GroupReply::Read(ReadReply::TxnOtherPrimary { primary: "p".into() })),
        ),
    ]
}
