//! Counts locks by transaction in memory, so that periodic work need not read the locks of a large transaction.
//!
//! The counts start empty whenever a store is opened, so they may miss locks. No count is ever too high. If they add up
//! to the group's number of locks, each is therefore exact. They are used only then, and so never change a result.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use drover_types::{Attempt, LockInfo, Timestamp, TxnId};

use crate::FsmHandle;
use crate::codec::lock::Lock;

/// For each attempt, the first lock that it took and the number that it holds.
#[derive(Clone, Default)]
pub(crate) struct LockHolders(BTreeMap<(Timestamp, TxnId, Attempt), (LockInfo, u64)>);

impl LockHolders {
    pub fn add(&mut self, key: &[u8], lock: &Lock) {
        let holder = self.0.entry((lock.start_ts, lock.txn.id, lock.txn.attempt));
        holder.or_insert_with(|| (lock.info(Bytes::copy_from_slice(key)), 0)).1 += 1;
    }

    pub fn remove(&mut self, lock: &Lock) {
        if let Entry::Occupied(mut holder) = self.0.entry((lock.start_ts, lock.txn.id, lock.txn.attempt)) {
            holder.get_mut().1 -= 1;
            if holder.get().1 == 0 {
                holder.remove();
            }
        }
    }

    /// The holders, oldest first, if they account for all `locks` of the group.
    pub fn all(&self, locks: u64) -> Option<impl Iterator<Item = &(LockInfo, u64)>> {
        (self.0.values().map(|(_, count)| count).sum::<u64>() == locks).then(|| self.0.values())
    }
}

impl FsmHandle {
    /// For each attempt that holds locks, the first that it took and their number. `None` while locks from before a
    /// restart or a snapshot remain.
    pub fn lock_holders(&self) -> Option<Vec<(LockInfo, u64)>> {
        let (holders, locks) = self.shared.cell.holders.lock().clone();
        Some(holders.all(locks)?.cloned().collect())
    }
}
