//! The transaction steps and replies that tell a primary from another key.

use drover_types::{
    Attempt, GroupId, KeyRole, Outcome, ReadOp, ReadReply, RefreshRequest, RollbackCause, Timestamp, TxnId, TxnRef,
    TxnResolve, TxnRollback, TxnWrite, Verdict, WriteKind, WriteOp,
};
use drover_wire::{
    GroupCall, GroupOp, GroupReply, decode_group_request, decode_group_response, encode_group_request,
    encode_group_response,
};

use super::{Case, case};

pub fn call(name: &'static str, op: GroupOp) -> Case {
    let call = GroupCall { group: GroupId(2), timeout_ms: 8, pass_on: false, op };
    let message = encode_group_request(&call);
    assert_eq!(decode_group_request(message.clone()), Ok(call), "{name}");
    case(name, message)
}

pub fn answer(name: &'static str, reply: GroupReply) -> Case {
    let message = encode_group_response(Ok(reply.clone()));
    assert_eq!(decode_group_response(message.clone()), Ok(reply), "{name}");
    case(name, message)
}

pub fn cases() -> Vec<Case> {
    let txn = TxnRef { id: TxnId([7; 16]), attempt: Attempt { number: 2, coordinator: 3 } };
    let start_ts = Timestamp::from_raw(5);
    let write = |step| {
        GroupOp::Write(WriteOp { kind: WriteKind::Txn(Box::new(step)), observed_version: None, idempotency: None })
    };
    let resolve =
        TxnResolve { txn, start_ts, verdict: Verdict::RolledBack, keys: vec!["k".into()], primary: Some("p".into()) };
    let rollback =
        TxnRollback { txn, start_ts, primary: "p".into(), cause: RollbackCause::Asked, role: KeyRole::Primary };
    let status = ReadOp::TxnStatus { id: txn.id, primary: "k".into(), role: KeyRole::Claimed };
    let request = RefreshRequest { id: txn.id, start_ts, commit_ts: Timestamp::from_raw(6), reads: Default::default() };
    let refresh = ReadOp::Refresh { request, primary: Some("p".into()) };
    vec![
        call("GroupRequest/txn_refresh with primary", GroupOp::Read { op: refresh, observed_version: None }),
        call("GroupRequest/txn_resolve with primary", write(TxnWrite::Resolve(resolve))),
        call("GroupRequest/txn_rollback of primary", write(TxnWrite::Rollback(rollback))),
        call("GroupRequest/txn_status of claimed key", GroupOp::Read { op: status, observed_version: None }),
        answer(
            "GroupResponse/txn_other_primary written",
            GroupReply::Written(Outcome::TxnOtherPrimary { primary: "p".into() }),
        ),
        answer(
            "GroupResponse/txn_other_primary read",
            GroupReply::Read(ReadReply::TxnOtherPrimary { primary: "p".into() }),
        ),
    ]
}
