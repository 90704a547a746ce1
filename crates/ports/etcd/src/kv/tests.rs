//! The pure steps of a Txn. The differential test compares whole responses with etcd's.

use drover_etcdtypes::row::{Envelope, index_key};
use drover_types::{Interval, Timestamp, Update};
use prost::Message;

use super::path::Path;
use super::scan::ScannedRow;
use super::select::Selection;
use super::state::{Rows, mutations};
use super::{CountCache, validate};
use crate::pb::range_request::SortTarget;
use crate::{Error, pb};

fn validate(request: &pb::TxnRequest) -> Result<validate::Access, Error> {
    validate::txn(request, 128)
}

fn put(key: &'static str, lease: i64) -> pb::RequestOp {
    pb::PutRequest { key: key.into(), lease, ..Default::default() }.into()
}

fn delete(key: &'static str, end: &'static str) -> pb::RequestOp {
    pb::DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: false }.into()
}

/// Succeeds if `key` is absent.
fn if_absent(key: &'static str, success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp>) -> pb::TxnRequest {
    pb::TxnRequest { compare: vec![pb::Compare { key: key.into(), ..Default::default() }], success, failure }
}

fn always(success: Vec<pb::RequestOp>) -> pb::TxnRequest {
    pb::TxnRequest { success, ..Default::default() }
}

#[test]
fn a_key_may_be_written_twice_only_in_branches_that_exclude_each_other() {
    let either = || pb::RequestOp::from(if_absent("a", vec![put("b", 0)], vec![put("b", 0)]));
    let error = |operations| validate(&always(operations)).err();
    assert_eq!(error(vec![either(), delete("a", "b"), delete("a", "")]), None);
    for other in [either(), put("b", 0), delete("a", "c")] {
        assert_eq!(error(vec![either(), other.clone()]), Some(Error::DUPLICATE_KEY));
        assert_eq!(error(vec![other, either()]), Some(Error::DUPLICATE_KEY));
    }
    for [first, second] in [[delete("a", "z"), delete("b", "")], [delete("b", ""), delete("a", "z")]] {
        assert_eq!(error(vec![first, second, put("c", 0)]), Some(Error::DUPLICATE_KEY));
    }
}

#[test]
fn nesting_does_not_multiply_the_limit_on_operations() {
    let wide = |operation: pb::RequestOp| always(vec![operation; 40]);
    assert!(validate(&wide(wide(delete("a", "")).into())).is_ok());
    assert_eq!(validate(&wide(wide(wide(delete("a", "")).into()).into())).err(), Some(Error::TOO_MANY_OPS));
}

#[test]
fn the_rights_cover_nested_branches_that_do_not_run() {
    let reveal = pb::PutRequest { key: "c".into(), prev_kv: true, ..Default::default() };
    let nested = if_absent("b", vec![reveal.into()], vec![delete("d", "")]);
    let access = validate(&if_absent("a", vec![], vec![nested.into()])).unwrap();
    assert_eq!(access.reads, ["a", "b", "c"].map(Interval::point));
    assert_eq!(access.writes, ["c", "d"].map(Interval::point));
    assert_eq!(access.only_key(), None);
}

#[test]
fn a_put_keeps_the_creation_and_moves_the_index_and_an_absent_key_is_not_deleted() {
    let old = pb::KeyValue {
        key: "a".into(),
        create_revision: 3,
        mod_revision: 4,
        version: 2,
        lease: 7,
        ..Default::default()
    };
    let rows = Rows::from([("a".into(), Some(old.clone())), ("b".into(), None)]);
    let request = if_absent("a", vec![], vec![put("a", 8), delete("b", "")]);
    let path = Path::choose(&request, &rows);
    let value = |value| Update::Put { value, ttl_ms: None };
    let new = Envelope::of(&pb::KeyValue { mod_revision: 0, version: 3, lease: 8, ..old }).encode();
    assert_eq!(
        mutations(&path, &rows, &[8]).unwrap(),
        [("a".into(), value(new)), (index_key(7, b"a"), Update::Delete), (index_key(8, b"a"), value("".into()))]
    );
    assert_eq!(mutations(&path, &rows, &[7]), Err(Error::LEASE_NOT_FOUND));
}

#[test]
fn a_sorted_range_counts_all_rows_but_keeps_only_twice_its_limit() {
    let sort_target = SortTarget::Mod.into();
    let row = |mod_revision| pb::KeyValue { mod_revision, ..Default::default() };
    let request = pb::RangeRequest { limit: 2, sort_target, min_mod_revision: 10, ..Default::default() };
    let mut selection = Selection::new(&request);
    let grown: usize = (0..101).map(|index| selection.add(row(index * 37 % 101).into())).sum();
    assert_eq!(grown, 4 * ScannedRow::from(row(0)).memory_bytes());
    let (response, rows) = selection.finish();
    assert_eq!((response.more, response.count), (true, 101));
    assert!(rows.into_iter().map(|row| row.kv).eq([row(10), row(11)]));
}

#[test]
fn a_row_has_the_same_size_without_its_value() {
    for unread_bytes in (0..140).chain(16_370..16_390) {
        let kv = pb::KeyValue { key: "k".into(), version: 1, ..Default::default() };
        let kvs = vec![pb::KeyValue { value: vec![0; unread_bytes].into(), ..kv.clone() }];
        assert_eq!(
            ScannedRow { kv, unread_bytes }.encoded_bytes(),
            pb::RangeResponse { kvs, ..Default::default() }.encoded_len()
        );
    }
}

#[test]
fn a_count_serves_only_its_own_revision_and_range() {
    let counts = CountCache::default();
    let at = Timestamp::from_raw;
    counts.insert(at(512), &Interval::prefix("a"), 7);
    assert_eq!([0, 512, 1_024].map(|raw| counts.get(at(raw), &Interval::prefix("a"))), [None, Some(7), None]);
    assert_eq!(counts.get(at(512), &Interval::point("a")), None);
}
