//! Runs a put, or Kubernetes' compare-and-put, as an atomic operation. It needs no read, and puts of one key share a
//! log entry.

use bytes::Bytes;
use drover_catalog::keyspace::Revisions;
use drover_etcdtypes::row::Envelope;
use drover_front::{Answer, Request};
use drover_hlc::Timestamp;
use drover_wire::atomic::{AtomicOp, AtomicOutcome, AtomicReplace, Change, Evaluation, HeaderField, Rule, Scale};

use crate::pb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::request_op::Request::RequestPut;
use crate::pb::response_op::Response::ResponsePut;
use crate::{Call, Error, Result, pb};

/// `request` touches only `key`. Returns `None`, having changed nothing, if it has another shape, its compare may be
/// false, or the row has a lease or an imported revision.
pub(super) async fn put(call: &Call, request: &pb::TxnRequest, key: &Bytes) -> Result<Option<pb::TxnResponse>> {
    let Some(op) = operation(request, key, call.store.revisions) else { return Ok(None) };
    let answer = call.execute(Request::Write { kind: op.pack(), options: Default::default() }).await?;
    let Answer::Written(outcome) = answer else { return Err(Error::unexpected()) };
    let AtomicOutcome { commit_ts, evaluation } = AtomicOutcome::unpack(&outcome).ok_or_else(Error::unexpected)?;
    let previous = match evaluation {
        Some(Evaluation::Replaced(replaced)) => replaced.into_version(),
        Some(Evaluation::Mismatch(_)) => return Ok(None),
        _ => return Err(Error::unexpected()),
    };
    let prev_kv = previous.map(|old| call.store.key_value(key, old)).transpose().map_err(Error::after_commit)?;
    let view = call.at(Timestamp::from_raw(commit_ts));
    let header = Some(pb::ResponseHeader { revision: view.revision(), ..Default::default() });
    let response = Some(ResponsePut(pb::PutResponse { header, prev_kv }));
    Ok(Some(pb::TxnResponse { header: view.header(), succeeded: true, responses: vec![pb::ResponseOp { response }] }))
}

fn operation(request: &pb::TxnRequest, key: &Bytes, revisions: Revisions) -> Option<AtomicOp> {
    let [pb::RequestOp { request: Some(RequestPut(put)) }] = &request.success[..] else { return None };
    if put.lease != 0 || put.ignore_lease || put.ignore_value {
        return None;
    }
    let version = match &request.compare[..] {
        [] => None,
        [compare] => Some(required_version(compare, revisions)?.raw()),
        _ => return None,
    };
    let change =
        Some(Change::Replace(AtomicReplace { header: envelope(revisions), version, returns_previous: put.prev_kv }));
    Some(AtomicOp { key: key.clone(), value: put.value.clone(), change, ..Default::default() })
}

/// A commit timestamp that proves the compare.
fn required_version(compare: &pb::Compare, revisions: Revisions) -> Option<Timestamp> {
    let Some(TargetUnion::ModRevision(revision)) = compare.target_union else { return None };
    let is_equality = compare.target == CompareTarget::Mod as i32 && compare.result == CompareResult::Equal as i32;
    Some(revisions.timestamp(revision)).filter(|at| is_equality && revisions.revision(*at) == revision)
}

/// How a put changes the numbers of an [`Envelope`].
fn envelope(Revisions { base, origin, step, .. }: Revisions) -> Vec<HeaderField> {
    let format = Rule::Constant(Envelope::FORMAT.into());
    let create_revision = Rule::Created(Scale { base: base.cast_unsigned(), origin: origin.raw(), step });
    let (mod_revision, version, lease) = (Rule::Constant(0), Rule::Counter(Default::default()), Rule::Constant(0));
    [format, create_revision, mod_revision, version, lease].map(|rule| HeaderField { rule: Some(rule) }).into()
}
