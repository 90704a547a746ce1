//! Evaluates a Txn's compares. As in etcd, nested ones also see the state before any operation.

use std::cmp::Ordering;

use bytes::Bytes;
use drover_etcdtypes::row::{stored_key, stored_range};
use drover_types::Interval;

use super::state::{Rows, within};
use crate::pb;
use crate::pb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::request_op::Request;
use crate::pb::response_op::Response;

#[derive(Clone, Copy)]
pub(super) enum Operation<'a> {
    Range(&'a pb::RangeRequest),
    Put(&'a pb::PutRequest),
    Delete(&'a pb::DeleteRangeRequest),
}

/// The branches that a Txn takes.
pub(super) struct Path<'a> {
    request: &'a pb::TxnRequest,
    /// Whether each Txn that is reached succeeds, outermost first.
    outcomes: Vec<bool>,
    /// In the order in which they run.
    pub operations: Vec<Operation<'a>>,
}

impl<'a> Path<'a> {
    /// Evaluates the compares against `rows`, which must include all compared keys.
    pub fn choose(request: &'a pb::TxnRequest, rows: &Rows) -> Self {
        let mut path = Self { request, outcomes: Vec::new(), operations: Vec::new() };
        path.follow(request, rows);
        path
    }

    fn follow(&mut self, txn: &'a pb::TxnRequest, rows: &Rows) {
        let succeeded = txn.compare.iter().all(|compare| holds(compare, rows));
        self.outcomes.push(succeeded);
        for request in branch(txn, succeeded) {
            match request {
                Request::RequestRange(range) => self.operations.push(Operation::Range(range)),
                Request::RequestPut(put) => self.operations.push(Operation::Put(put)),
                Request::RequestDeleteRange(delete) => self.operations.push(Operation::Delete(delete)),
                Request::RequestTxn(nested) => self.follow(nested, rows),
            }
        }
    }

    /// The stored keys that the operations may write.
    pub fn written(&self) -> impl Iterator<Item = Interval> {
        self.operations.iter().filter_map(|operation| match operation {
            Operation::Range(_) => None,
            Operation::Put(put) => Some(Interval::point(stored_key(&put.key))),
            Operation::Delete(delete) => stored_range(&delete.key, &delete.range_end),
        })
    }

    /// The stored keys of the Ranges that name a single key.
    pub fn shown_keys(&self) -> impl Iterator<Item = Bytes> {
        self.operations.iter().filter_map(|operation| match operation {
            Operation::Range(range) if range.range_end.is_empty() => Some(stored_key(&range.key)),
            _ => None,
        })
    }

    /// The leases that the puts name.
    pub fn leases(&self) -> impl Iterator<Item = i64> {
        self.operations.iter().filter_map(|operation| match operation {
            Operation::Put(put) if put.lease != 0 => Some(put.lease),
            _ => None,
        })
    }

    /// Nests the operations' responses as the request nests them.
    pub fn assemble(self, responses: Vec<Response>) -> pb::TxnResponse {
        assemble(self.request, &mut self.outcomes.into_iter(), &mut responses.into_iter())
    }
}

fn assemble(
    txn: &pb::TxnRequest,
    outcomes: &mut impl Iterator<Item = bool>,
    responses: &mut impl Iterator<Item = Response>,
) -> pb::TxnResponse {
    let succeeded = outcomes.next().expect("the path has an outcome for each Txn on it");
    let respond = |request: &Request| match request {
        Request::RequestTxn(nested) => Some(Response::ResponseTxn(assemble(nested, outcomes, responses))),
        _ => responses.next(),
    };
    let responses = branch(txn, succeeded).map(respond).map(|response| pb::ResponseOp { response }).collect();
    pb::TxnResponse { header: Some(pb::ResponseHeader::default()), succeeded, responses }
}

fn branch(txn: &pb::TxnRequest, succeeded: bool) -> impl Iterator<Item = &Request> {
    let operations = if succeeded { &txn.success } else { &txn.failure };
    operations.iter().filter_map(|operation| operation.request.as_ref())
}

/// Whether a compare holds for every key in its range. If the range is empty, the revisions, version and lease count as
/// zero, and a compare of the value fails.
fn holds(compare: &pb::Compare, rows: &Rows) -> bool {
    let keys = stored_range(&compare.key, &compare.range_end);
    let mut found = keys.iter().flat_map(|keys| within(rows, keys)).filter_map(|(_, kv)| kv.as_ref()).peekable();
    match found.peek() {
        None => compare.target() != CompareTarget::Value && holds_for(compare, &pb::KeyValue::default()),
        Some(_) => found.all(|kv| holds_for(compare, kv)),
    }
}

/// Whether a compare holds for one key. As in etcd, an operand of the wrong kind counts as zero or empty, an unknown
/// target as equal, and an unknown operator as true.
fn holds_for(compare: &pb::Compare, kv: &pb::KeyValue) -> bool {
    let mut operand = pb::KeyValue::default();
    match compare.target_union.clone() {
        Some(TargetUnion::Version(version)) => operand.version = version,
        Some(TargetUnion::CreateRevision(revision)) => operand.create_revision = revision,
        Some(TargetUnion::ModRevision(revision)) => operand.mod_revision = revision,
        Some(TargetUnion::Value(value)) => operand.value = value,
        Some(TargetUnion::Lease(lease)) => operand.lease = lease,
        None => {}
    }
    let order = CompareTarget::try_from(compare.target).map_or(Ordering::Equal, |target| match target {
        CompareTarget::Version => kv.version.cmp(&operand.version),
        CompareTarget::Create => kv.create_revision.cmp(&operand.create_revision),
        CompareTarget::Mod => kv.mod_revision.cmp(&operand.mod_revision),
        CompareTarget::Value => kv.value.cmp(&operand.value),
        CompareTarget::Lease => kv.lease.cmp(&operand.lease),
    });
    CompareResult::try_from(compare.result).map_or(true, |result| match result {
        CompareResult::Equal => order.is_eq(),
        CompareResult::Greater => order.is_gt(),
        CompareResult::Less => order.is_lt(),
        CompareResult::NotEqual => order.is_ne(),
    })
}
