//! Keeps a second copy of the latest jobs' credit in the rows of a full database.
//!
//! ```text
//! 00 00 j hash of the id (8, big-endian)    a `Credit`, as protobuf
//! ```
//!
//! A unit spends both copies, and gets the larger payment. It spends the row in its own transaction, so that copy
//! outlasts a failed commit, as well as the node that delivered the job.

use std::collections::{HashMap, HashSet};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_kit::adapter::{Job, Purpose, Result, Store, Txn};
use prost::Message;

use super::shared;
use super::taken::{Claim, Credit};
use crate::Node;

const TTL_MS: u64 = 3_600_000;
const INTERVAL: Duration = Duration::from_secs(1);
/// The rows count against the quota, so the nodes keep one for each KiB of it, and each node within these bounds.
const MIN_ROWS: usize = 64;
const MAX_ROWS: usize = 16 << 10;
/// The most rows that one transaction reads or writes.
const BATCH_ROWS: usize = 256;

fn key(id: u64) -> Bytes {
    [&b"\0\0j"[..], &id.to_be_bytes()].concat().into()
}

fn write(txn: &mut Txn, (id, credit): (u64, Option<Credit>)) -> Result<()> {
    match credit {
        Some(credit) => txn.put_for(key(id), credit.encode_to_vec().into(), TTL_MS),
        None => txn.delete(key(id)),
    }
}

/// Stores the credit of the jobs that a unit has taken, unless that would fail the unit. Returns whether it has.
pub(super) fn grant(node: &Node, txn: &mut Txn, ids: &[u64], purpose: Purpose) -> bool {
    if ids.is_empty() || ids.len() > BATCH_ROWS {
        return false;
    }
    let savepoint = txn.savepoint();
    let taken = node.space.taken.lock();
    let fits = ids.iter().all(|id| write(txn, (*id, taken.credit(*id))).is_ok()) && txn.has_space(purpose);
    if fits {
        txn.release(savepoint)
    } else {
        txn.rollback(savepoint)
    }
    fits
}

/// Returns how much of a claim the rows have paid.
pub(super) async fn pay(txn: &mut Txn, claim: &Claim) -> Result<usize> {
    let mut seen = HashSet::new();
    let mut owed = claim.bytes as usize;
    let ids: Vec<_> = claim.ids.iter().copied().filter(|id| owed > 0 && seen.insert(*id)).take(BATCH_ROWS).collect();
    let keys: Vec<_> = ids.iter().copied().map(key).collect();
    let rows = txn.get_many(&keys).await?;
    let mut slack_left = if claim.is_runaway { 0 } else { usize::MAX };
    for (id, row) in ids.into_iter().zip(rows) {
        let Some(mut credit) = row.and_then(|row| Credit::decode(row.value).ok()) else { continue };
        if let paid @ 1.. = credit.pay(claim, owed, &mut slack_left) {
            owed -= paid;
            write(txn, (id, Some(credit)))?;
        }
    }
    Ok(claim.bytes as usize - owed)
}

/// Stores the credit of the jobs that were taken before their database filled, and deletes the oldest rows. Never
/// returns.
pub(crate) async fn keep_credit(node: &Node) {
    let mut stored = HashMap::<u8, Vec<(u64, bool)>>::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        for (database, store) in node.databases.known() {
            if let Err(error) = update(node, database, &store, stored.entry(database).or_default()).await {
                tracing::debug!(%error, "failed to store the credit of taken jobs; retrying");
            }
        }
    }
}

/// `jobs` has this node's ids, the latest first, and whether the row of each is stored.
async fn update(node: &Node, database: u8, store: &Arc<Store>, jobs: &mut Vec<(u64, bool)>) -> Result<()> {
    let attachment = store.attachment();
    let session = store.attachment().background();
    if !shared::is_full(&session, attachment.id()) {
        return Ok(());
    }
    let quota = session.exceeded_quota(attachment.id()).map_or(usize::MAX, |(quota, _)| quota.bytes as usize);
    let capacity = ((quota >> 10) / (node.host.peers().len() + 1)).clamp(MIN_ROWS, MAX_ROWS);
    let mut seen = HashSet::new();
    let mut changes = Vec::new();
    jobs.splice(..0, node.space.taken.lock().take_latest(database));
    jobs.retain(|&(id, is_stored)| seen.insert(id) && (is_stored || seen.len() <= capacity));
    for (place, &(id, is_stored)) in jobs.iter().enumerate() {
        if place >= capacity || !is_stored {
            changes.push((id, node.space.taken.lock().credit(id).filter(|_| place < capacity)));
        }
    }
    for batch in changes.chunks(BATCH_ROWS.min(attachment.limits().txn_mutations)) {
        let batch = batch.to_vec();
        let job = Job::from_fn(Vec::new(), Vec::new(), move |txn| {
            txn.admit_as(Purpose::Takes);
            Box::pin(ready(batch.iter().try_for_each(|change| write(txn, *change))))
        });
        store.run_one(&session, job).await?;
    }
    *jobs = jobs.iter().take(capacity).map(|&(id, _)| (id, true)).collect();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        assert_eq!(key(1), "\0\0j\0\0\0\0\0\0\0\x01");
        assert_eq!(Credit { stores: 1, bytes: 2, slack_bytes: 3 }.encode_to_vec(), b"\x08\x01\x10\x02\x18\x03");
    }
}
