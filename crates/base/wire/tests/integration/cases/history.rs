//! Holds, changes and absolute expiry.

use drover_types::atomic::{AtomicOp, Change};
use drover_types::{self as kv, Interval, ReadOp, ReadReply, Timestamp};
use drover_wire::{CatalogPart, GroupOp, GroupReply};

use super::Case;
use super::group::{answer, call};

pub fn cases() -> Vec<Case> {
    let ts = Timestamp::from_raw;
    let cursor = || kv::ChangesCursor::new("k", ts(4));
    let query = kv::ChangesQuery::new(Interval::point("k"), ts(1), ts(5)).resume(cursor()).page(7, 8);
    let mut page = kv::ChangesPage::default();
    page.changes.push(kv::Change::new("k".into(), ts(5), Some("".into()), Some(ts(9))));
    page.changes.push(kv::Change::new("k".into(), ts(4), None, None));
    page.cursor = Some(cursor());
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
    let increment = AtomicOp::new(Change::Increment(1), "".into());
    vec![
        call("GroupRequest/catalog_last_backups", GroupOp::ReadCatalog { part: CatalogPart::LastBackups, limit: 2 }),
        call("GroupRequest/put_until", commit(kv::TxnUpdate::PutUntil { value: "v".into(), expire_at: ts(9) })),
        call("GroupRequest/commit_atomic", commit(kv::TxnUpdate::Atomic(Box::new(increment)))),
        call("GroupRequest/catalog_holds", GroupOp::ReadCatalog { part: CatalogPart::Holds, limit: 2 }),
        call("GroupRequest/changes", GroupOp::Read { op: ReadOp::Changes(query), observed_version: None }),
        answer("GroupResponse/changes", Ok(GroupReply::Read(ReadReply::Changes(page)))),
    ]
}
