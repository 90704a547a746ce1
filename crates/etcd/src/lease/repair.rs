//! Makes the keys, the leases and their index agree again after `drover recover`.
//!
//! Their ranges may have survived from different times, and a key without its lease or index row would never expire. No
//! survivor need hold all of them, so the running cluster repairs them: the lease row decides whether a lease exists, and
//! a key's envelope which lease it has. Each fix is a transaction, so nodes and clients may run at the same time.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_etcdtypes::row::{self, Envelope, Lease, REPAIR_KEY};
use drover_keys::{End, Interval};
use drover_kv::Entry;
use drover_txn::Transaction;
use futures::{StreamExt, TryStreamExt, stream};

use super::read_latest;
use crate::{Call, Result, Store};

const PAGE_ROWS: u64 = 1_024;
const CONCURRENT_FIXES: usize = 8;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns when some node has checked every row since the last recovery.
pub(super) async fn repair(store: &Arc<Store>) {
    // Only a recovery raises the floor above the base.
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

/// Returns the keys that are left.
async fn repair_page(store: &Arc<Store>, keys: &Interval) -> Result<Option<Interval>> {
    let (call, done) = (Call::background(store), row::encode_mark(store.revisions.floor));
    if read_latest(&call, REPAIR_KEY.into()).await?.is_some_and(|found| found.value == done) {
        return Ok(None);
    }
    let (mut subjects, mut next) = (Vec::new(), Vec::new());
    let scan = call.now().await?.scan(keys, false, PAGE_ROWS, |rows| {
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

/// The lease that a row concerns, and the key that it attaches to it.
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

/// A lost lease loses its renewal row with its first key, so that its holder cannot keep it alive.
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
