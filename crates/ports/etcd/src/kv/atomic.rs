//! Runs plain puts, and Kubernetes' compare-and-put, as atomic operations, which the Raft state machine evaluates when
//! it applies them. They need no read beforehand, so concurrent writes to one key can share a log entry. Each still
//! gets its own revision.

use bytes::Bytes;
use drover_catalog::keyspace::Revisions;
use drover_etcdtypes::row::{Envelope, stored_key};
use drover_front::op;
use drover_front::op::request::Replacement;
use drover_txn::is_conflict;
use drover_types::atomic::{AtomicOp, Change, Replace, Rule};
use drover_types::{Mutation, ReadSet, Timestamp, TxnId, TxnUpdate};

use super::commit::only_attempt;
use crate::pb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::request_op::Request::RequestPut;
use crate::pb::response_op::Response::ResponsePut;
use crate::{Call, Error, Result, pb};

/// Runs a Txn that touches only `key` as one atomic operation.
///
/// Returns `None`, having changed nothing, if the general path must run it: it is not a single put without a lease, its
/// compare may be false, or the existing row has a lease or an imported revision.
pub(super) async fn put(call: &Call, request: &pb::TxnRequest, key: &Bytes) -> Result<Option<pb::TxnResponse>> {
    let Some(op) = operation(request, call.store.revisions) else { return Ok(None) };
    let replaced = call.execute(op::request::replace(key.clone(), op)).await?;
    let Replacement::Done { commit_ts, previous } = replaced else { return Ok(None) };
    let prev_kv = previous.map(|old| call.store.key_value(key, old)).transpose().map_err(Error::after_commit)?;
    Ok(Some(respond(call, commit_ts, vec![prev_kv])))
}

/// Like [`put`], for several puts without a compare. Also returns `None` if the keys are in different groups.
pub(super) async fn put_all(call: &Call, request: &pb::TxnRequest) -> Result<Option<pb::TxnResponse>> {
    let limits = call.store.attachment.limits();
    let puts: Option<Vec<_>> = request.success.iter().map(|one| plain_put(one).filter(|put| !put.prev_kv)).collect();
    let Some(puts) = puts.filter(|puts| request.compare.is_empty() && !puts.is_empty()) else { return Ok(None) };
    let mutation = |put: &pb::PutRequest| {
        let op = AtomicOp { max_value_bytes: limits.value_bytes as u64, ..replace(put, None, call.store.revisions) };
        Mutation { key: stored_key(&put.key), update: TxnUpdate::Atomic(Box::new(op)) }
    };
    let mutations: Vec<_> = puts.into_iter().map(mutation).collect();
    let reads = ReadSet::default();
    // An atomic operation is slightly larger than a plain put, so a Txn that is too large here may still fit the
    // general path.
    if limits.check_txn(&mutations, &reads).is_err() {
        return Ok(None);
    }
    let committed = commit(call, call.now().await?.at, mutations, reads).await?;
    Ok(committed.map(|commit_ts| respond(call, commit_ts, vec![None; request.success.len()])))
}

/// Tries once to commit. Returns `None` after a conflict, or if the condition of an atomic operation does not hold.
pub(super) async fn commit(
    call: &Call,
    start_ts: Timestamp,
    mutations: Vec<Mutation>,
    reads: ReadSet,
) -> Result<Option<Timestamp>> {
    match call.execute(op::request::commit(only_attempt(TxnId(rand::random()), start_ts, mutations, reads))).await {
        Ok(commit_ts) => Ok(Some(commit_ts)),
        Err(error) if error.refusal().is_some_and(is_conflict) => Ok(None),
        Err(error) => Err(error),
    }
}

pub(super) fn respond(call: &Call, commit_ts: Timestamp, prev_kvs: Vec<Option<pb::KeyValue>>) -> pb::TxnResponse {
    let view = call.at(commit_ts);
    let header = Some(pb::ResponseHeader { revision: view.revision(), ..Default::default() });
    let response = |prev_kv| pb::ResponseOp { response: Some(ResponsePut(pb::PutResponse { header, prev_kv })) };
    pb::TxnResponse { header: view.header(), succeeded: true, responses: prev_kvs.into_iter().map(response).collect() }
}

fn plain_put(operation: &pb::RequestOp) -> Option<&pb::PutRequest> {
    let Some(RequestPut(put)) = &operation.request else { return None };
    (put.lease == 0 && !put.ignore_lease && !put.ignore_value).then_some(put)
}

fn operation(request: &pb::TxnRequest, revisions: Revisions) -> Option<AtomicOp> {
    let [only] = &request.success[..] else { return None };
    let version = match &request.compare[..] {
        [] => None,
        [compare] => Some(required_version(compare, revisions)?),
        _ => return None,
    };
    Some(replace(plain_put(only)?, version, revisions))
}

fn replace(put: &pb::PutRequest, version: Option<Timestamp>, revisions: Revisions) -> AtomicOp {
    let header = envelope(revisions, put.lease);
    let returns_previous = put.prev_kv;
    let replace = Replace { header, version, returns_previous, requires_absence: false };
    AtomicOp::new(Change::Replace(replace), put.value.clone())
}

/// For a compare of the form `mod_revision == N`, the commit timestamp that the row must have.
fn required_version(compare: &pb::Compare, revisions: Revisions) -> Option<Timestamp> {
    let Some(TargetUnion::ModRevision(revision)) = compare.target_union else { return None };
    let is_equality = compare.target == CompareTarget::Mod as i32 && compare.result == CompareResult::Equal as i32;
    Some(revisions.timestamp(revision)).filter(|at| is_equality && revisions.revision(*at) == revision)
}

/// The rules by which an atomic put computes each metadata field of the new [`Envelope`]. The put fails if the existing
/// row has a lease other than `lease`.
pub(super) fn envelope(Revisions { base, origin, step, .. }: Revisions, lease: i64) -> Vec<Rule> {
    let format = Rule::Constant(Envelope::FORMAT.into());
    let create_revision = Rule::Created { base: base.cast_unsigned(), origin: origin.raw(), step };
    let mod_revision = Rule::Constant(0);
    let version = Rule::Counter;
    let lease = Rule::Constant(lease.cast_unsigned());
    vec![format, create_revision, mod_revision, version, lease]
}
