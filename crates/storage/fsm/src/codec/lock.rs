//! `drover.storage.v1.TxnLock`: a transaction's lock on one key.

use bytes::Bytes;
use drover_types::{LockInfo, Timestamp, TxnRef, TxnUpdate};
use drover_wire::proto::storage::v1 as pb;
use drover_wire::{decode_attempt, decode_txn_id, decode_txn_update, encode_attempt, encode_txn_id, encode_txn_update};
use prost::Message;

use super::txn::corrupt;
use crate::ApplyError;

/// A lock on one key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Lock {
    /// The transaction attempt that holds the lock.
    pub txn: TxnRef,
    /// The key under which the holder's outcome is recorded.
    pub primary: Bytes,
    /// The holder's snapshot timestamp.
    pub start_ts: Timestamp,
    /// The time from which other requests may roll the holder back.
    pub expire_at: Timestamp,
    /// The fingerprint of all the holder's mutations.
    pub fingerprint: u64,
    /// The update to apply if the holder commits. Never an atomic operation.
    pub update: TxnUpdate,
    /// Whether resolving the lock writes a marker under its key, which stops a late duplicate of a
    /// [blind](crate::gate::blind) prepare.
    pub leaves_marker: bool,
}

impl Lock {
    /// Encodes the lock for storage.
    pub fn encode(&self) -> Bytes {
        let (put_value, ttl_ms, put_until) = encode_txn_update(&self.update);
        pb::TxnLock {
            txn_id: encode_txn_id(self.txn.id),
            attempt: Some(encode_attempt(self.txn.attempt)),
            primary: self.primary.clone(),
            start_ts: self.start_ts.raw(),
            expire_at: self.expire_at.raw(),
            put_value,
            ttl_ms,
            put_until,
            fingerprint: self.fingerprint,
            leaves_marker: self.leaves_marker,
        }
        .encode_to_vec()
        .into()
    }

    /// Decodes a stored lock.
    ///
    /// # Errors
    /// [`ApplyError::Corrupt`] if the bytes are not a valid lock.
    pub fn decode(bytes: Bytes) -> Result<Self, ApplyError> {
        let corrupt = corrupt("lock");
        let lock = pb::TxnLock::decode(bytes).map_err(|e| corrupt(e.to_string()))?;
        let id = decode_txn_id(&lock.txn_id).map_err(|e| corrupt(e.to_string()))?;
        let attempt = decode_attempt(lock.attempt).map_err(|e| corrupt(e.to_string()))?;
        Ok(Self {
            txn: TxnRef { id, attempt },
            primary: lock.primary,
            start_ts: Timestamp::from_raw(lock.start_ts),
            expire_at: Timestamp::from_raw(lock.expire_at),
            fingerprint: lock.fingerprint,
            leaves_marker: lock.leaves_marker,
            update: decode_txn_update(lock.put_value, lock.ttl_ms, lock.put_until)
                .map_err(|e| corrupt(e.to_string()))?,
        })
    }

    /// Describes this lock on `key` for other requests.
    pub fn info(&self, key: Bytes) -> LockInfo {
        LockInfo {
            key,
            txn: self.txn,
            // Copy the primary. A slice of the row would make every waiter keep the value in memory.
            primary: Bytes::copy_from_slice(&self.primary),
            start_ts: self.start_ts,
            expire_at: self.expire_at,
        }
    }
}
