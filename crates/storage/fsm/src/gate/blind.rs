//! The rules for a transaction's *blind* keys: those that it writes without having read them.
//!
//! A prepare locks a blind key whatever versions it has, so a late duplicate of the prepare could lock it again after
//! the transaction has committed. Apply detects such a duplicate by the prepare's first key. That key is locked until
//! it is resolved, and then has the transaction's record or marker until the horizon refuses the snapshot.
//! `docs/internals/design/0058-blind-writes.md` has the design.

use std::collections::BTreeSet;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{LockInfo, Mutation, ReadSet, Timestamp, TxnId, TxnPrepare};

use crate::codec::lock::Lock;

/// Computes [`TxnPrepare::blind`]. A key that was read is never blind, because the refresh skips locked keys and relies
/// on the prepare's check.
pub fn flags(mutations: &[Mutation], reads: &ReadSet) -> Vec<bool> {
    let mut unread: BTreeSet<&Bytes> = mutations.iter().map(|mutation| &mutation.key).collect();
    if guards::on(Guard::TxnReadIsNotBlind) {
        for key in &reads.keys {
            unread.remove(key);
        }
        for read in &reads.intervals {
            while let Some(key) = unread.range::<Bytes, _>(read.start()..).next().copied()
                && read.contains(key)
            {
                unread.remove(key);
            }
        }
    }
    if unread.is_empty() {
        return Vec::new();
    }
    mutations.iter().map(|mutation| unread.contains(&mutation.key)).collect()
}

/// Whether `prepare` has blind keys and was applied before, given the lock on its `first` key. It must then lock nothing:
/// a key that is free again has been resolved.
pub fn is_repeated(prepare: &TxnPrepare, first: Option<&Lock>) -> bool {
    !prepare.blind.is_empty() && first.is_some_and(|lock| lock.txn == prepare.txn) && guards::on(Guard::TxnPrepareOnce)
}

/// Computes [`Lock::leaves_marker`] for the lock that `prepare` takes on `key`. The primary has its record instead.
pub fn leaves_marker(prepare: &TxnPrepare, key: &Bytes) -> bool {
    let is_first = *key == prepare.mutations[0].key;
    !prepare.blind.is_empty() && is_first && *key != prepare.primary && guards::on(Guard::TxnBlindMarker)
}

/// Whether a transaction that holds locks may wait for `lock`, in a prepare or a refresh. Only the older of two
/// transactions may (wait-die), so the waits form no cycle.
pub fn may_wait(start_ts: Timestamp, id: TxnId, lock: &LockInfo) -> bool {
    (start_ts, id) < (lock.start_ts, lock.txn.id) || !guards::on(Guard::TxnOnlyOlderWaits)
}
