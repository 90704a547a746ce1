//! Holds, changes and absolute expiry.

use drover_types::{self as kv, Interval, ReadOp, ReadReply, Timestamp};
use drover_wire::proto::v1::*;
use drover_wire::{CatalogPart, GroupOp, GroupReply, atomic};

use super::group::{answer, call};
use super::{Case, case};

pub fn cases() -> Vec<Case> {
    let ts = Timestamp::from_raw;
    let hold = || Hold { name: "h".into(), at: 5, expires_at: 9, actor: "me".into(), keyspaces: vec![] };
    let last = || LastBackup { repository: "r".into(), id: "i".into(), at: 5, period_ms: 7, scope: None };
    let ancestor = |descent| Ancestor { cluster_id: "a".into(), id: Some("i".into()), descent, until: 5 };
    let cursor = || kv::ChangesCursor::new("k", ts(4));
    let query = kv::ChangesQuery::new(Interval::point("k"), ts(1), ts(5)).resume(cursor()).page(7, 8);
    let mut page = kv::ChangesPage::default();
    page.changes.push(kv::Change::new("k".into(), ts(5), Some("".into()), Some(ts(9))));
    page.changes.push(kv::Change::new("k".into(), ts(4), None, None));
    page.cursor = Some(cursor());
    let put = mutation::Update::PutUntil(PutUntilUpdate { value: "v".into(), expire_at: 9 });
    let commit = |update| {
        let step = kv::TxnWrite::Commit(kv::TxnCommit {
            txn: kv::TxnRef { id: kv::TxnId([1; 16]), attempt: kv::Attempt::default() },
            start_ts: ts(1),
            mutations: vec![kv::Mutation { key: "k".into(), update }],
            reads: kv::ReadSet::default(),
        });
        GroupOp::Write(kv::WriteOp {
            kind: kv::WriteKind::Txn(Box::new(step)),
            observed_version: None,
            idempotency: None,
        })
    };
    let increment = atomic::AtomicOp { change: Some(atomic::Change::Increment(1)), ..Default::default() };
    vec![
        case(
            "SetHoldRequest/all",
            SetHoldRequest {
                name: "h".into(),
                at: 5,
                lease_ms: 7,
                request_id: "id".into(),
                actor: "me".into(),
                timeout_ms: 8,
                keyspaces: vec![],
            },
        ),
        case("SetHoldRequest/keyspaces", SetHoldRequest { keyspaces: vec!["k".into()], ..Default::default() }),
        case("Hold/keyspaces", Hold { keyspaces: vec!["k".into()], ..Default::default() }),
        case(
            "RenewHoldRequest/all",
            RenewHoldRequest { name: "h".into(), lease_ms: 7, raise_to: Some(5), timeout_ms: 8 },
        ),
        case("RenewHoldResponse/all", RenewHoldResponse { hold: Some(hold()) }),
        case(
            "ReleaseHoldRequest/all",
            ReleaseHoldRequest { name: "h".into(), request_id: "id".into(), actor: "me".into(), timeout_ms: 8 },
        ),
        case("ReleaseHoldResponse/all", ReleaseHoldResponse { released: true }),
        case("ListHoldsRequest/all", ListHoldsRequest { timeout_ms: 8 }),
        case("ListHoldsResponse/all", ListHoldsResponse { holds: vec![hold()], gc_floor: 4, now: 6 }),
        case("RecordBackupRequest/all", RecordBackupRequest { backup: Some(last()), timeout_ms: 8 }),
        case(
            "RetireRepositoryRequest/all",
            RetireRepositoryRequest {
                repository: "r".into(),
                request_id: "id".into(),
                actor: "me".into(),
                timeout_ms: 8,
            },
        ),
        case("LastBackup/scope", LastBackup { scope: Some(3), ..Default::default() }),
        case("BackupsChanged/all", BackupsChanged { changed: true }),
        case("ListLastBackupsRequest/all", ListLastBackupsRequest { timeout_ms: 8 }),
        case("ListLastBackupsResponse/all", ListLastBackupsResponse { backups: vec![last()], now: 6 }),
        case("GetHistoryRequest/all", GetHistoryRequest { timeout_ms: 8 }),
        case("BackupSecret/all", BackupSecret { secret: "s".into() }),
        case(
            "ClusterHistory/all",
            ClusterHistory { cluster_id: "c".into(), id: Some("h".into()), ancestors: (1..=4).map(ancestor).collect() },
        ),
        case(
            "RecordDescentRequest/all",
            RecordDescentRequest {
                ancestors: vec![ancestor(1)],
                ranges: vec![RestoredRange { keyspace: "k".into(), range: Some(KeyRange::default()) }],
                request_id: "id".into(),
                actor: "me".into(),
                timeout_ms: 8,
            },
        ),
        call("GroupRequest/catalog_last_backups", GroupOp::ReadCatalog { part: CatalogPart::LastBackups, limit: 2 }),
        case("ChangesRequest/timeout", ChangesRequest { read_ts: 5, timeout_ms: 8, ..Default::default() }),
        case("ChangesRequest/markers", ChangesRequest { with_revert_markers: true, ..Default::default() }),
        case("ChangesResponse/markers", ChangesResponse { hides_revert_markers: true, ..Default::default() }),
        case("Mutation/put_until", Mutation { key: "k".into(), update: Some(put) }),
        call("GroupRequest/put_until", commit(kv::Update::until("v".into(), ts(9)).unwrap())),
        call("GroupRequest/commit_atomic", commit(increment.into_update())),
        call("GroupRequest/catalog_holds", GroupOp::ReadCatalog { part: CatalogPart::Holds, limit: 2 }),
        call("GroupRequest/changes", GroupOp::Read { op: ReadOp::Changes(query), observed_version: None }),
        answer("GroupResponse/changes", Ok(GroupReply::Read(ReadReply::Changes(page)))),
    ]
}
