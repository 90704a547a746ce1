//! What nodes exchange for keyspaces.

use drover_catalog::keyspace::{Keyspace, KeyspaceState, Keyspaces, Revisions, Served};
use drover_types::{
    CatalogVersion, Change, ChangesCursor, ChangesQuery, Idempotency, Interval, KeyspaceStep, ReadOp, ReadReply,
    ScanLimits, ScanRequest, Summary, Timestamp,
};
use drover_wire::proto::v1::RouteSnapshotPart;
use drover_wire::{CatalogPart, GroupOp, GroupReply, decode_keyspaces, encode_keyspaces};

use super::group::{answer, call};
use super::{Case, case};

pub fn cases() -> Vec<Case> {
    let ts = Timestamp::from_raw;
    let range = || Interval::point("k");
    let step = |step| GroupOp::Keyspace { step, observed_version: CatalogVersion(7) };
    let read = |op| GroupOp::Read { op, observed_version: Some(CatalogVersion(7)) };
    let query = || ChangesQuery::new(range(), ts(1), ts(5));
    let summarize = |summary| read(ReadOp::Summarize { query: Box::new(query()), summary });
    let changes =
        vec![Change::new("k".into(), ts(5), Some("".into()), Some(ts(9))), Change::new("k".into(), ts(4), None, None)];
    let scan = ScanRequest {
        interval: range(),
        read_ts: ts(5),
        reverse: true,
        keys_only: true,
        prefixes_only: false,
        count_only: false,
        limits: ScanLimits::default(),
    };
    let prefixes = ScanRequest { keys_only: false, prefixes_only: true, ..scan.clone() };
    let idempotency = Idempotency { key: "i".into(), not_after: ts(9) };
    let summary = ReadReply::Summary { value: 3, cursor: Some(ChangesCursor::new("k", ts(4))) };

    let mut keyspace = Keyspace::new(1, "a".to_owned(), Some("p".into()), KeyspaceState::Complete);
    keyspace.refuse = true;
    keyspace.version = CatalogVersion(6);
    keyspace.switch_ts = Some(ts(3));
    [keyspace.history_start, keyspace.records_until, keyspace.legacy_since] = [2, 4, 5].map(ts);
    let map = Keyspaces::new(CatalogVersion(7), Some(vec![255; 17].into()), true, [keyspace]);
    let keyspaces = encode_keyspaces(&map);
    assert_eq!(decode_keyspaces(&keyspaces).unwrap(), map);
    assert!(encode_keyspaces(&Keyspaces::default()).is_empty(), "release 0.2 gets the snapshots that it knows");
    vec![
        case("RouteSnapshotPart/keyspaces", RouteSnapshotPart { keyspaces, ..Default::default() }),
        case("RouteSnapshotPart/served", served()),
        call("GroupRequest/catalog_keyspaces", GroupOp::ReadCatalog { part: CatalogPart::Keyspaces, limit: 2 }),
        call("GroupRequest/require_version", step(KeyspaceStep::RequireVersion(range()))),
        call("GroupRequest/backfill", step(KeyspaceStep::Backfill(changes))),
        call("GroupRequest/purge", step(KeyspaceStep::Purge(range()))),
        call("GroupRequest/primary_get", read(ReadOp::PrimaryGet { keys: vec!["k".into()], read_ts: ts(5) })),
        call("GroupRequest/primary_scan", read(ReadOp::PrimaryScan(scan))),
        call("GroupRequest/scan_heads", read(ReadOp::Scan(prefixes))),
        call("GroupRequest/has_outcome", read(ReadOp::HasOutcome { key: "k".into(), idempotency })),
        call("GroupRequest/export", read(ReadOp::Export(query()))),
        call("GroupRequest/checksum", summarize(Summary::Checksum { prefix_bytes: 0 })),
        call("GroupRequest/record_bound", summarize(Summary::RecordBound)),
        answer("GroupResponse/has_outcome", Ok(GroupReply::Read(ReadReply::HasOutcome(false)))),
        answer("GroupResponse/summary", Ok(GroupReply::Read(summary))),
    ]
}

fn served() -> RouteSnapshotPart {
    let mut served = Served::new("p".to_owned(), true, Some(Revisions::new(1, Timestamp::from_raw(2), 3, 4)));
    served.epoch = 5;
    served.importing = true;
    served.history_ms = 6;
    let mut keyspace = Keyspace::new(1, "a".to_owned(), None, KeyspaceState::Complete);
    keyspace.served = Some(served);
    let map = Keyspaces::new(CatalogVersion(7), None, false, [keyspace]);
    let keyspaces = encode_keyspaces(&map);
    assert_eq!(decode_keyspaces(&keyspaces).unwrap(), map);
    RouteSnapshotPart { keyspaces, ..Default::default() }
}
