//! The differences from etcd that the test allows, besides sparse revisions. `docs/using/etcd.md` lists them for users.
//!
//! Some are removed from responses, and some requests are not generated. The test at the end shows both systems'
//! responses to such KV requests. Unknown sort options are never sent, because etcd 3.5 does not validate them.

use std::ops::RangeInclusive;

use drover_etcdtypes::pb::range_request::{SortOrder, SortTarget};
use drover_etcdtypes::pb::{self, request_op};

use super::message::{Request, Response};
use super::pair::Pair;
use super::watch::{Watched, revision};
use crate::etcd::{Etcd, put, range, range_all};

/// Drover breaks ties in a sort by key. etcd's sort is unstable, and does that only up to this many rows.
pub const MAX_KEYS: usize = 12;

pub fn response(mut response: Response) -> Response {
    header(response.header());
    match &mut response {
        Response::TimeToLive(lease) => {
            // The two clocks are read at different times.
            if (0..3_600).contains(&(lease.granted_ttl - lease.ttl)) && lease.ttl > 0 {
                lease.ttl = lease.granted_ttl;
            }
            // etcd lists the keys in random order.
            lease.keys.sort();
        }
        // Both list leases by the time left, so the order depends on their clocks.
        Response::Leases(list) => list.leases.sort_by_key(|lease| lease.id),
        _ => {}
    }
    response
}

/// Each cluster has its own ids and terms, so only their presence counts.
fn header(header: &mut Option<pb::ResponseHeader>) {
    if let Some(pb::ResponseHeader { cluster_id, member_id, raft_term, .. }) = header {
        [cluster_id, member_id, raft_term].into_iter().for_each(|number| *number = u64::from(*number != 0));
    }
}

pub fn watched(etcd: &mut Watched, drover: &mut Watched, mark: i64) {
    // Drover stores no order within a commit, so a revision's events are in key order.
    etcd.events.sort_by_key(|event| (revision(event), event.kv.as_ref().map(|kv| kv.key.clone())));
    // etcd has dropped what an event at the compaction revision replaced. Drover still sends it.
    drover.events.iter_mut().filter(|event| revision(event) == mark).for_each(|event| event.prev_kv = None);
    for response in [&mut etcd.created, &mut etcd.last, &mut drover.created, &mut drover.last] {
        header(&mut response.header);
    }
}

pub fn comparable_range(mut range: pb::RangeRequest, in_txn: bool) -> pb::RangeRequest {
    // Given a target and a limit but no order, etcd sorts only the first `limit + 1` keys. Drover sorts all.
    if range.sort_order() == SortOrder::None && range.sort_target() != SortTarget::Key && range.limit > 0 {
        range.set_sort_order(SortOrder::Ascend);
    }
    // A negative revision means the newest. Only within a Txn does etcd report it as compacted.
    if in_txn {
        range.revision = range.revision.max(0);
    }
    range
}

pub fn comparable_start(revision: i64, retained: &RangeInclusive<i64>) -> i64 {
    // A client would resume too early after a progress response below its watch's start. etcd 3.5.16 sends one, but
    // 3.5.22 and Drover do not.
    let revision = revision.min(retained.end() + 1);
    // etcd 3.5.16 creates a watch from a negative revision, but 3.5.24 and Drover refuse it.
    revision.max(0)
}

/// etcd's check for duplicate keys misses a put that is also deleted, if the delete has no upper bound or is in a later
/// nested Txn. The key then has two events in one revision, which one version cannot represent. Drover sends the net
/// change in the first case, and refuses the second.
pub fn is_comparable(txn: &pb::TxnRequest) -> bool {
    [&txn.success, &txn.failure].into_iter().all(|branch| {
        let mut pairs =
            branch.iter().enumerate().flat_map(|one| branch.iter().enumerate().map(move |other| (one, other)));
        let is_missed = pairs.any(|((put_at, putting), (delete_at, deleting))| {
            let is_later = put_at < delete_at && nested(putting).is_some() && nested(deleting).is_some();
            let is_unchecked = |delete: &pb::DeleteRangeRequest| is_later || delete.range_end == "\0";
            put_at != delete_at && overlaps(putting, deleting, is_unchecked)
        });
        !is_missed && branch.iter().filter_map(nested).all(is_comparable)
    })
}

fn overlaps(
    putting: &pb::RequestOp,
    deleting: &pb::RequestOp,
    counts: impl Fn(&pb::DeleteRangeRequest) -> bool,
) -> bool {
    let covers = |delete: &pb::DeleteRangeRequest, key: &[u8]| match &delete.range_end[..] {
        [] => delete.key == key,
        end => delete.key <= key && (end == [0] || key < end),
    };
    leaves(putting).into_iter().any(|put| {
        leaves(deleting).into_iter().any(|delete| match (put, delete) {
            (request_op::Request::RequestPut(put), request_op::Request::RequestDeleteRange(delete)) => {
                counts(delete) && covers(delete, &put.key)
            }
            _ => false,
        })
    })
}

fn nested(operation: &pb::RequestOp) -> Option<&pb::TxnRequest> {
    if let Some(request_op::Request::RequestTxn(txn)) = &operation.request { Some(txn) } else { None }
}

fn leaves(operation: &pb::RequestOp) -> Vec<&request_op::Request> {
    match nested(operation) {
        Some(txn) => txn.success.iter().chain(&txn.failure).flat_map(leaves).collect(),
        None => operation.request.iter().collect(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_requests_that_are_not_generated_differ_as_documented() {
    let drover = Etcd::single().await;
    let mut pair = Pair::start(vec![drover.client(1)]).await;
    let txn = |success| pb::TxnRequest { success, ..Default::default() };
    let delete = |end: &'static str| pb::DeleteRangeRequest { key: "a".into(), range_end: end.into(), prev_kv: true };

    // Only the events differ, when the second round replaces the keys.
    let puts = [put("a", "3"), put("b", "2"), put("c", "1")].map(Into::into);
    let replace = txn([&[delete("\0").into()], &puts[..], &[range_all().into()]].concat());
    assert!(!is_comparable(&replace));
    for _ in 0..2 {
        let [etcd, drover] = pair.send(Request::Txn(replace.clone())).await;
        assert_eq!(etcd.unwrap(), drover.unwrap());
    }

    let lowest = pb::RangeRequest { limit: 1, sort_target: SortTarget::Value.into(), ..range_all() };
    let found = pair.send(Request::Range(lowest)).await.map(|outcome| match outcome {
        Ok(Response::Range(found)) => found.kvs[0].value.clone(),
        other => panic!("{other:?}"),
    });
    assert_eq!(found, ["2", "1"]);

    let mut errors = async |txn| pair.send(Request::Txn(txn)).await.map(|outcome| outcome.err().map(|(_, text)| text));
    let negative = txn(vec![pb::RangeRequest { revision: -2, ..range("a") }.into()]);
    assert_eq!(errors(negative).await, [Some("etcdserver: mvcc: required revision has been compacted".into()), None]);

    let twice = txn(vec![txn(vec![put("a", "").into()]).into(), txn(vec![delete("").into()]).into()]);
    assert!(!is_comparable(&twice));
    assert_eq!(errors(twice).await, [None, Some("etcdserver: duplicate key given in txn request".into())]);
}
