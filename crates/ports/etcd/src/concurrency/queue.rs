//! Joins the queue of a lock or an election, and waits to be first.

use std::time::Duration;

use bytes::Bytes;
use drover_front::trace::{self, Phase};
use futures::{TryStreamExt, stream};
use tokio::sync::oneshot;
use tonic::Code;

use super::keys;
use crate::pb::response_op::Response;
use crate::{Call, Error, Result, kv, lease, pb};

/// The TTL of the lease that a caller without one gets, as in etcd. Nothing renews it.
const DEFAULT_TTL_SECONDS: i64 = 60;
/// The pause before a retry after a transient failure.
const BACKOFF: Duration = Duration::from_millis(500);
const WITHDRAW_ATTEMPTS: u32 = 20;

/// The winning key, without its value, and a header with a revision at which it was first in the queue.
pub(super) struct Winner {
    pub header: Option<pb::ResponseHeader>,
    pub kv: pb::KeyValue,
}

pub(super) async fn lease_or_default(call: &Call, lease: i64) -> Result<i64> {
    match lease {
        0 => Ok(lease::grant(call, pb::LeaseGrantRequest { ttl: DEFAULT_TTL_SECONDS, id: 0 }).await?.id),
        lease => Ok(lease),
    }
}

/// Joins the queue `name` and waits, without a deadline, to be first. Returns `None` if the caller's key is deleted
/// before then. Dropping the future leaves the queue.
pub(super) async fn win(call: &Call, name: Bytes, value: Bytes, lease: i64) -> Result<Option<Winner>> {
    trace::key(&name);
    let lease = lease_or_default(call, lease).await?;
    let call = call.renewed();
    let (mut reply, result) = oneshot::channel();
    let (joined, has_joined) = oneshot::channel::<()>();
    // Run in a separate task: the put may commit after the caller has cancelled, and the key must then be deleted.
    tokio::spawn(async move {
        let key = keys::key_of(&name, lease);
        // Put the key even if it exists. It keeps its place in the queue, and its new `mod_revision` stops an earlier,
        // cancelled call from deleting it.
        let oldest = pb::RangeRequest { keys_only: true, ..keys::oldest(&name) };
        let joining = vec![keys::put(&key, value, lease).into(), keys::get(&key).into(), oldest.into()];
        let (header, own, is_first) = match run(&call, joining).await {
            Ok((header, [Some(own), Some(oldest)])) => (header, own, oldest.key == key),
            failed => return drop(reply.send(Err(failed.err().unwrap_or_else(Error::unexpected)))),
        };
        drop(joined);
        let must_withdraw = if is_first {
            // If the caller has left, delete the key only if this call created it. Otherwise an earlier call may be
            // holding the lock with it.
            reply.send(Ok(Some(Winner { header, kv: own.clone() }))).is_err() && own.version == 1
        } else {
            tokio::select! {
                () = reply.closed() => true,
                result = wait(&call, &name, &own) => result.is_err() | reply.send(result).is_err(),
            }
        };
        if must_withdraw {
            withdraw(&call, &own).await;
        }
    });
    let _joining = trace::span(Phase::Commit);
    let _ = has_joined.await;
    let _waiting = trace::span(Phase::Blocked);
    result.await.map_err(|_| Error::TIMED_OUT)?
}

/// Runs a Txn with two ranges, and returns the first key of each.
async fn run(
    call: &Call,
    success: Vec<pb::RequestOp>,
) -> Result<(Option<pb::ResponseHeader>, [Option<pb::KeyValue>; 2])> {
    let response = Box::pin(kv::txn(&call.renewed(), pb::TxnRequest { success, ..Default::default() })).await?;
    let found = response.responses.into_iter().filter_map(|op| match op.response? {
        Response::ResponseRange(range) => Some(range.kvs.into_iter().next().map(detached)),
        _ => None,
    });
    Ok((response.header, found.collect::<Vec<_>>().try_into().map_err(|_| Error::unexpected())?))
}

/// Copies the key and drops the value, so that a long wait does not keep a whole scan page in memory.
fn detached(kv: pb::KeyValue) -> pb::KeyValue {
    pb::KeyValue { key: Bytes::copy_from_slice(&kv.key), value: Bytes::new(), ..kv }
}

/// Waits to be first. Transient errors are retried, so the caller keeps its place through an outage.
async fn wait(call: &Call, name: &[u8], own: &pb::KeyValue) -> Result<Option<Winner>> {
    loop {
        match follow_predecessors(call, name, own).await.map_err(Error::resumable) {
            Err(error) if error.code == Code::Unavailable || error == Error::COMPACTED => {
                tokio::time::sleep(BACKOFF).await;
            }
            result => return result,
        }
    }
}

/// Each waiter watches the key before its own, so a release wakes only one.
async fn follow_predecessors(call: &Call, name: &[u8], own: &pb::KeyValue) -> Result<Option<Winner>> {
    loop {
        let reads = vec![keys::get(&own.key).into(), keys::predecessor(name, own.create_revision).into()];
        let (header, [current, predecessor]) = run(call, reads).await?;
        let Some(kv) = current.filter(|kv| kv.create_revision == own.create_revision) else { return Ok(None) };
        let Some(predecessor) = predecessor else { return Ok(Some(Winner { header, kv })) };
        let ahead = keys::watch(call, &keys::get(&predecessor.key), header).await?;
        let mut updates = stream::select(ahead, keys::watch(call, &keys::get(&own.key), header).await?);
        while let Some((update, _charge)) = updates.try_next().await? {
            if update.events.iter().any(|event| event.version.is_none()) {
                break;
            }
        }
    }
}

/// Leaves the queue by deleting the key, unless a later call has put it again. This uses the node's rights, because the
/// caller's may have been revoked.
async fn withdraw(call: &Call, own: &pb::KeyValue) {
    for attempt in 1..=WITHDRAW_ATTEMPTS {
        let request = keys::if_modified_at(&own.key, own.mod_revision, keys::delete(&own.key));
        let Err(error) = Box::pin(kv::txn(&Call::background(&call.store), request)).await else { return };
        if attempt == WITHDRAW_ATTEMPTS || error == Error::STOPPED || call.store.attachment.has_ended() {
            tracing::info!(lease = own.lease, %error, "a cancelled etcd waiter keeps its place until its lease ends");
            return;
        }
        tokio::time::sleep(BACKOFF).await;
    }
}
