//! Locks and idempotency records in the shapes of release 0.5, and the gates that take them.

use bytes::Bytes;
use drover_hlc::Timestamp;
use drover_kv::{Idempotency, LockInfo, OpResult, Outcome, Refusal, TxnRef, Update};
use drover_wire::{Released, mirror};

use super::unreadable;
use crate::gate::idempotency::{self, Attempt};
use crate::gate::txn::{self, LockStatus, Requester};
use crate::{ApplyError, codec};

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Lock {
    pub txn: TxnRef,
    pub primary: Bytes,
    pub start_ts: Timestamp,
    pub expire_at: Timestamp,
    pub fingerprint: u64,
    pub update: Update,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutcomeRecord {
    pub fingerprint: u64,
    pub not_after: Timestamp,
    pub outcome: Outcome,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Proceed,
    Answer(OpResult),
}

mirror! { struct Lock => codec::lock::Lock { txn, primary, start_ts, expire_at, fingerprint; update } }

mirror! { struct OutcomeRecord => codec::outcome::OutcomeRecord { fingerprint, not_after; outcome } }

impl Lock {
    pub fn encode(&self) -> Bytes {
        self.clone().into_node().encode()
    }

    pub fn decode(bytes: Bytes) -> Result<Self, ApplyError> {
        Self::from_node(codec::lock::Lock::decode(bytes)?).map_err(unreadable("lock"))
    }

    pub fn info(&self, key: Bytes) -> LockInfo {
        self.clone().into_node().info(key)
    }
}

impl OutcomeRecord {
    pub fn encode(&self) -> Bytes {
        self.clone().into_node().encode()
    }

    pub fn decode(bytes: Bytes) -> Result<Self, ApplyError> {
        Self::from_node(codec::outcome::OutcomeRecord::decode(bytes)?).map_err(unreadable("idempotency record"))
    }
}

pub fn lock(key: &Bytes, lock: Option<&Lock>, requester: Requester) -> Result<LockStatus, Refusal> {
    txn::check_lock(key, lock.cloned().map(Lock::into_node).as_ref(), requester)
}

pub fn holds(lock: &Lock, txn: TxnRef) -> bool {
    txn::is_holder(&lock.clone().into_node(), txn)
}

pub fn may_become_visible(lock: &Lock, at: Option<Timestamp>) -> bool {
    crate::read::may_become_visible(&lock.clone().into_node(), at)
}

pub fn check(attempt: Attempt, key: &Idempotency, recorded: Option<&OutcomeRecord>, horizon: Timestamp) -> Verdict {
    match idempotency::known_result(attempt, key, recorded.cloned().map(OutcomeRecord::into_node).as_ref(), horizon) {
        Some(result) => Verdict::Answer(Released::from_node(result).expect("the outcome is that of a released record")),
        None => Verdict::Proceed,
    }
}
