//! Makes the keys, the leases and their index agree again after `drover recover`.
//!
//! A recovery may restore each key range from a different point in time, and a key without its lease row or index row
//! would never expire. The offline tool cannot fix that, because no surviving node need hold all the ranges. So the
//! running cluster does: the lease row decides whether a lease exists, and a key's envelope decides which lease it has.
//! Each fix is a transaction, so it is safe while clients write and other nodes repair.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_etcdtypes::row::{self, Envelope, Lease, REPAIR_KEY};
use drover_txn::Transaction;
use drover_types::{End, Entry, Interval};
use futures::{StreamExt, TryStreamExt, stream};

use crate::{Call, Result, Store};

const PAGE_ROWS: u64 = 1_024;
const CONCURRENT_FIXES: usize = 8;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns when some node has checked every row since the last recovery.
pub(super) async fn repair(store: &Arc<Store>) {
    // Skip a keyspace that was never recovered. Only a recovery raises its lowest readable revision above its first
    // one.
    let mut rest = (store.revisions.floor > store.revisions.base).then(Interval::all);
    while let Some(keys) = &rest {
        match repair_page(store, keys).await {
            Ok(next) => rest = next,
            Err(error) => {
                tracing::debug!(%error, "the etcd leases cannot be repaired now");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Repairs one page of `keys`, and returns the range that remains.
async fn repair_page(store: &Arc<Store>, keys: &Interval) -> Result<Option<Interval>> {
    let call = Call::background(store);
    let done = row::encode_mark(store.revisions.floor);
    if call.reader().get(REPAIR_KEY.into()).await?.is_some_and(|found| found.value == done) {
        return Ok(None);
    }
    let mut subjects = Vec::new();
    let mut next = Vec::new();
    let scan = call.now().await?.scan(keys, PAGE_ROWS, |rows| {
        for row in rows {
            next = [&row.key[..], &[0]].concat();
            subjects.extend(subject(row));
        }
        Ok(())
    });
    let has_more = scan.await?;
    let fixes = stream::iter(subjects).map(|(id, key)| async move {
        Call::background(store).transact(|txn, _| fix(txn, id, key.clone())).await.map(drop)
    });
    fixes.buffer_unordered(CONCURRENT_FIXES).try_collect::<()>().await?;
    if has_more {
        return Ok(Interval::new(next, End::Unbounded).ok());
    }
    let record = |txn: Transaction, _| {
        txn.put(REPAIR_KEY, done.clone());
        std::future::ready(Ok(()))
    };
    call.renewed().transact(record).await.map(|_| None)
}

/// The lease that a row refers to and, for a user key or an index row, the attached key.
fn subject(Entry { key, version }: Entry) -> Option<(i64, Option<Bytes>)> {
    // A slice would keep its whole page in memory.
    let key = Bytes::copy_from_slice(&key);
    match row::user_key(&key) {
        Some(_) => Some((lease_of(version.value)?, Some(key))),
        None => Some((row::lease_id(&key)?, row::indexed_key(&key))),
    }
}

fn lease_of(value: Bytes) -> Option<i64> {
    Envelope::decode(value).ok().map(|envelope| envelope.lease).filter(|id| *id != 0)
}

/// Makes the renewal row, `key` and its index row agree with the lease row. If the lease row was lost, the renewal row
/// is deleted together with the first key, so that keep-alives cannot succeed once a key is gone.
async fn fix(txn: Transaction, id: i64, key: Option<Bytes>) -> Result<()> {
    let lease = txn.get(row::lease_key(id)).await?.and_then(|value| Lease::decode(value).ok());
    let open = lease.filter(|lease| !lease.is_closed);
    set(&txn, row::renewal_key(id), open.map(Lease::encode)).await?;
    let Some(key) = key else { return Ok(()) };
    let is_attached = txn.get(key.clone()).await?.and_then(lease_of) == Some(id);
    if is_attached && lease.is_none() {
        txn.delete(key.clone());
    }
    set(&txn, row::index_key(id, &key), (is_attached && lease.is_some()).then(Bytes::new)).await
}

/// Writes a row only if it differs.
async fn set(txn: &Transaction, key: Bytes, value: Option<Bytes>) -> Result<()> {
    if txn.get(key.clone()).await? != value {
        match value {
            Some(value) => txn.put(key, value),
            None => txn.delete(key),
        }
    }
    Ok(())
}
