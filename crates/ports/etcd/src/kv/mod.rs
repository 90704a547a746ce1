//! The KV service.
//!
//! # Model
//!
//! Every write is a Txn:
//!
//! | step | file |
//! |---|---|
//! | check both branches, and collect the rights that they need | `validate` (pure) |
//! | evaluate the compares, which selects the operations | `path` (pure) |
//! | apply those to the rows that were read | `state` (pure) |
//! | record the deletion of a range in the audit log | `audit` |
//! | read and commit, again after a conflict | `commit`; `one_key` with a compare-and-set; `large` in chunks |
//! | apply them again at the commit's revision, and read the ranges | `respond` |
//!
//! The commonest puts first try a fast path, `atomic` or `leased`, in which the Raft state machine does the read and
//! the compare. `forward` sends other Txns to the leader of their keys, where `queues` serializes those that write the
//! same key. `deferred` reads the rows of a long response while it is being sent.
//!
//! # Invariants
//!
//! - The read set has every compared and every written key. It omits the keys of a Range, which cannot influence a
//!   write.
//! - An absent key is never deleted, because watchers would see an event for it.
//! - A key and its lease's index change in one transaction, which reads the lease's row.
//! - An error after the commit is reported as an unknown outcome.

mod atomic;
mod audit;
mod commit;
mod compact;
mod counts;
mod deferred;
mod forward;
mod large;
mod leased;
mod objects;
mod one_key;
mod path;
mod queues;
mod range;
mod respond;
mod scan;
mod select;
mod state;
#[cfg(test)]
mod tests;
mod validate;

pub(crate) use compact::compact;
pub(crate) use counts::CountCache;
pub(crate) use deferred::Deferred;
use drover_front::trace;
use drover_types::Reason;
pub(crate) use forward::{Origin, serve};
pub(crate) use leased::OpenLeases;
pub use objects::view;
pub(crate) use queues::KeyQueues;

use crate::pb::request_op::Request;
use crate::pb::response_op::Response;
use crate::{Call, Error, Result, pb};

pub(crate) async fn range(call: &Call, request: pb::RangeRequest) -> Result<pb::RangeResponse> {
    trace::key(&request.key);
    validate::range(&request)?;
    let now = call.now().await?;
    let view = if request.revision > 0 { Box::pin(now.rewind(request.revision)).await? } else { now };
    Ok(pb::RangeResponse { header: now.header(), ..range::read(view, &request, &[]).await? })
}

pub(crate) async fn put(call: &Call, request: pb::PutRequest) -> Result<pb::PutResponse> {
    let lease = pb::LeaseTimeToLiveRequest { id: request.lease, keys: false };
    let result = run_as_txn(call, request.into()).await;
    // Outside a Txn, etcd reports a missing lease before a missing key.
    if lease.id != 0
        && result.as_ref().is_err_and(|error| *error == Error::KEY_NOT_FOUND)
        && Box::pin(crate::lease::time_to_live(call, lease)).await?.ttl < 0
    {
        return Err(Error::LEASE_NOT_FOUND);
    }
    match result? {
        (header, Some(Response::ResponsePut(response))) => Ok(pb::PutResponse { header, ..response }),
        _ => Err(Error::unexpected()),
    }
}

pub(crate) async fn delete_range(call: &Call, request: pb::DeleteRangeRequest) -> Result<pb::DeleteRangeResponse> {
    match run_as_txn(call, request.into()).await? {
        (header, Some(Response::ResponseDeleteRange(response))) => Ok(pb::DeleteRangeResponse { header, ..response }),
        _ => Err(Error::unexpected()),
    }
}

pub(crate) async fn txn(call: &Call, request: pb::TxnRequest) -> Result<pb::TxnResponse> {
    trace::key(first_key(&request).unwrap_or_default());
    let access = validate::txn(&request, call.store.max_txn_ops)?;
    call.check(&access.reads, &access.writes).await?;
    let updating = call.for_update();
    match run(&updating, &request, &access).await {
        Err(error) if error.refusal() == Some(Reason::BatchTooLarge) && access.deletes_range => {
            drop(updating);
            Box::pin(large::txn(call, request, access)).await
        }
        result => result.inspect(|_| call.adopt(updating)),
    }
}

async fn run(call: &Call, request: &pb::TxnRequest, access: &validate::Access) -> Result<pb::TxnResponse> {
    let leased = access.only_key().and_then(|_| leased::only_put(request));
    let response = match access.only_key() {
        Some(key) if let Some(put) = leased => Box::pin(leased::put(call, request, key, put)).await?,
        Some(key) => atomic::put(call, request, key).await?,
        None => Box::pin(atomic::put_all(call, request)).await?,
    };
    if let Some(response) = response {
        return Ok(response);
    }
    if !access.only_key().is_some_and(|key| one_key::creates(request, key))
        && let Some(response) = Box::pin(forward::run(call, request, access)).await?
    {
        if let Some((put, header)) = leased.zip(response.header).filter(|_| response.succeeded) {
            call.store.open_leases.insert(put.lease, call.store.revisions.timestamp(header.revision));
        }
        return Ok(response);
    }
    let turns = call.store.queues.wait_all(access.written_keys(), call.deadline).await?;
    let applied = match access.only_key() {
        Some(key) => one_key::commit(call, request, key).await?,
        None => None,
    };
    let applied = match applied {
        Some(applied) => applied,
        None => Box::pin(commit::commit(call, request, access)).await?,
    };
    drop(turns);
    respond::respond(applied).await
}

fn first_key(txn: &pb::TxnRequest) -> Option<&[u8]> {
    if let Some(compare) = txn.compare.first() {
        return Some(&compare.key);
    }
    match txn.success.first()?.request.as_ref()? {
        Request::RequestRange(range) => Some(&range.key),
        Request::RequestPut(put) => Some(&put.key),
        Request::RequestDeleteRange(delete) => Some(&delete.key),
        Request::RequestTxn(nested) => first_key(nested),
    }
}

/// Runs one operation as a Txn.
async fn run_as_txn(call: &Call, operation: pb::RequestOp) -> Result<(Option<pb::ResponseHeader>, Option<Response>)> {
    let mut response = txn(call, pb::TxnRequest { success: vec![operation], ..Default::default() }).await?;
    Ok((response.header, response.responses.pop().and_then(|only| only.response)))
}
