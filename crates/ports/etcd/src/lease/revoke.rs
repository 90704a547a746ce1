//! `LeaseRevoke`, and the revocation of an expired lease.

use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use drover_etcdtypes::row::{Envelope, all_user_keys, index_key, index_range, indexed_key, lease_key, renewal_key};
use drover_txn::Transaction;
use drover_types::{Expectation, Limits, Marker, Timestamp};
use futures::future::BoxFuture;
use tonic::Code;

use super::inspect::attached_keys;
use super::{ITEM_BYTES, conceal_keys, read_lease, swap};
use crate::{Call, Error, Result, View, pb};

/// After this many conflicts, a revocation closes the lease, so that no more keys can be attached to it.
const CLOSE_AFTER_CONFLICTS: u32 = 2;
/// The part of a transaction's size that is kept for the lease's own rows and the read set.
const RESERVED_BYTES: usize = 512;
/// The number of values that a revocation reads at once.
const READ_KEYS: usize = 256;

/// The result of a revocation's first transaction.
enum Step {
    /// The lease is missing, closed, or renewed since it was due.
    Skipped,
    Closed,
    Deleted,
}

pub(crate) async fn revoke(call: &Call, request: pb::LeaseRevokeRequest) -> Result<pb::LeaseRevokeResponse> {
    let at = match begin(&call.for_update(), request.id, None).await.map_err(conceal_keys)? {
        (Step::Deleted, at) => at,
        (Step::Closed, _) => finish(call, request.id).await.map_err(Error::after_commit)?,
        (Step::Skipped, _) => return finish(call, request.id).await.and(Err(Error::LEASE_NOT_FOUND)),
    };
    Ok(pb::LeaseRevokeResponse { header: call.at(at).header() })
}

/// Revokes a lease if its last renewal is still the one at `renewed`.
pub(super) async fn expire(call: &Call, id: i64, renewed: Timestamp) -> Result<()> {
    // Check that keep-alives can be written: the renewal row's disk may be full while heartbeats succeed in another
    // Raft group. This compare-and-set is then refused as a keep-alive would be. Otherwise it changes nothing, since no
    // renewal row is empty.
    swap(call, renewal_key(id), Expectation::Value(Bytes::new()), Some(Bytes::new())).await?;
    match begin(call, id, Some(renewed)).await?.0 {
        Step::Skipped | Step::Closed => finish_revocation(call, id).await,
        Step::Deleted => Ok(()),
    }
}

/// Deletes the lease and its keys if it is closed. Closing was authorized, so this needs no rights.
pub(crate) async fn finish_revocation(call: &Call, id: i64) -> Result<()> {
    finish(call, id).await.map(drop)
}

/// Deletes or closes an open lease. Returns the commit timestamp.
async fn begin(call: &Call, id: i64, renewed: Option<Timestamp>) -> Result<(Step, Timestamp)> {
    // Closing the lease is a put, but it leads to freeing space, so a nearly full disk must accept it.
    let call = &call.finishing();
    match try_begin(call, id, renewed, CLOSE_AFTER_CONFLICTS).await {
        // The lease's index may have too many tombstones for one commit to validate. Close the lease instead.
        Err(error) if error == Error::TOO_LARGE => try_begin(call, id, renewed, 0).await,
        result => result,
    }
}

async fn try_begin(call: &Call, id: i64, renewed: Option<Timestamp>, close_after: u32) -> Result<(Step, Timestamp)> {
    let runs = &AtomicU32::new(0);
    let is_client = renewed.is_none();
    let step = call.transact(|txn, view| async move {
        txn.add_read_key(&lease_key(id));
        if renewed.is_some() && txn.version(&renewal_key(id)).await?.map(|row| row.commit_ts) != renewed {
            return Ok(Step::Skipped);
        }
        let Some(mut lease) = read_lease(view, id).await?.filter(|lease| !lease.is_closed) else {
            // A recovery can leave a renewal row behind.
            if !is_client {
                txn.delete(renewal_key(id));
            }
            return Ok(Step::Skipped);
        };
        txn.delete(renewal_key(id));
        if runs.fetch_add(1, Ordering::Relaxed) < close_after {
            let batch = Batch::read(view, id).await?;
            if batch.is_last {
                // Attaching, reassigning or deleting a key writes its index row, and so conflicts.
                txn.add_read_range(index_range(id));
                // The session authorizes the deletes.
                return batch.delete(&txn, view).await.map(|()| Step::Deleted);
            }
        }
        if is_client {
            authorize_close(&txn, view, id).await?;
        }
        lease.is_closed = true;
        txn.put(lease_key(id), lease.encode());
        Ok(Step::Closed)
    });
    step.await.map(|(step, view)| (step, view.at))
}

/// Checks that the caller may write every key that the lease has when `txn` commits.
async fn authorize_close(txn: &Transaction, view: View<'_>, id: i64) -> Result<()> {
    match view.call.check(&[], &[all_user_keys()]).await {
        Err(error) if error == Error::PERMISSION_DENIED => {}
        result => return result,
    }
    txn.add_read_range(index_range(id));
    view.call.check(&[], &attached_keys(view, id).await?).await
}

/// Deletes a closed lease and its keys, batch by batch. Returns a timestamp at which the lease is absent or open. The
/// future is boxed to keep the callers' futures small, since they rarely get here.
fn finish(caller: &Call, id: i64) -> BoxFuture<'_, Result<Timestamp>> {
    Box::pin(async move {
        loop {
            let mut call = Call::background(&caller.store);
            call.deadline = caller.deadline;
            let step = call.transact(|txn, view| async move {
                if !read_lease(view, id).await?.is_some_and(|lease| lease.is_closed) {
                    return Ok(true);
                }
                txn.add_read_key(&lease_key(id));
                let batch = Batch::read(view, id).await?;
                // Validate only this batch's index rows. The whole index may be too large, and a closed lease gains no
                // keys.
                batch.keys.iter().for_each(|key| txn.add_read_key(&index_key(id, key)));
                batch.delete(&txn, view).await.map(|()| batch.is_last)
            });
            if let (true, view) = step.await? {
                return Ok(view.at);
            }
        }
    })
}

/// As many of a lease's keys as one transaction can delete.
struct Batch {
    id: i64,
    keys: Vec<Bytes>,
    is_last: bool,
}

impl Batch {
    async fn read(view: View<'_>, id: i64) -> Result<Self> {
        let &Limits { txn_mutations, txn_reads, batch_bytes, .. } = view.call.store.attachment.limits();
        // The lease and each of its keys take two deletes and one read.
        let max_keys = (txn_mutations / 2).min(txn_reads).saturating_sub(1).max(1);
        let mut batch = Self { id, keys: Vec::new(), is_last: true };
        let mut bytes = RESERVED_BYTES;
        view.scan(&index_range(id), max_keys as u64 + 1, |rows| {
            for row in rows {
                bytes += 3 * (row.key.len() + Marker::OVERHEAD_BYTES);
                batch.is_last &= batch.keys.is_empty() || batch.keys.len() < max_keys && bytes <= batch_bytes;
                if batch.is_last {
                    view.call.hold(3 * (row.key.len() + ITEM_BYTES))?;
                    batch.keys.extend(indexed_key(&row.key));
                }
            }
            Ok(())
        })
        .await?;
        Ok(batch)
    }

    /// Deletes the keys and their index rows, and the lease row with the last batch.
    async fn delete(&self, txn: &Transaction, view: View<'_>) -> Result<()> {
        let mut rest = &self.keys[..];
        let mut count = READ_KEYS;
        while !rest.is_empty() {
            let keys = &rest[..count.min(rest.len())];
            // The values are charged to a call that ends with this iteration.
            let reader = view.call.for_update();
            let rows = match reader.at(view.at).get_many(keys).await {
                Err(error) if error.code == Code::ResourceExhausted && count > 1 => {
                    count /= 2;
                    continue;
                }
                rows => rows?,
            };
            for (key, row) in keys.iter().zip(rows) {
                txn.delete(index_key(self.id, key));
                // A recovery or a native write can leave an index row whose key is not the lease's.
                if row.is_some_and(|row| Envelope::decode(row.value).is_ok_and(|envelope| envelope.lease == self.id)) {
                    txn.delete(key.clone());
                }
            }
            rest = &rest[keys.len()..];
        }
        if self.is_last {
            txn.delete(lease_key(self.id));
        }
        Ok(())
    }
}
