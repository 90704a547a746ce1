use bytes::Bytes;

use crate::kv::atomic::AtomicOp;
use crate::{CatalogVersion, Interval, Timestamp, TxnCommit, TxnPrepare, TxnUpdate, TxnWrite};

/// Identifies a logical client operation so that it applies at most once across retries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Idempotency {
    /// Chosen by the client and unique per operation under one route key. At most 64 bytes.
    pub key: Bytes,
    /// The operation is refused at any higher commit timestamp, so its record can be garbage collected afterwards.
    pub not_after: Timestamp,
}

/// The condition of a compare-and-set, evaluated against the value visible at its commit timestamp.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expectation {
    /// The key has no value: never written, deleted or expired.
    Absent,
    /// The key has any value.
    Present,
    /// The key has exactly this value.
    Value(Bytes),
    /// The key has a value and it was committed at this timestamp.
    Version(Timestamp),
}

/// The write that a successful compare-and-set or a transaction mutation performs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Update {
    /// Put this value; it expires `ttl_ms` milliseconds after the commit timestamp, if given.
    Put { value: Bytes, ttl_ms: Option<u64> },
    /// Delete the key.
    Delete,
}

/// One write on route keys of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteKind {
    /// Put a value; it expires `ttl_ms` milliseconds after the commit timestamp, if given.
    Put { key: Bytes, value: Bytes, ttl_ms: Option<u64> },
    /// Delete a key. Deleting an absent key succeeds.
    Delete { key: Bytes },
    /// Write if the current value matches the expectation.
    CompareAndSet { key: Bytes, expect: Expectation, update: Update },
    /// Write a value that apply derives from the current one.
    Atomic { key: Bytes, op: Box<AtomicOp> },
    /// Delete every live key in an interval. A client's interval may span the whole owned range. Before proposing, the
    /// leader narrows it to a bounded batch and sets `resume` to the start of the remainder.
    DeleteRange { interval: Interval, resume: Option<Bytes> },
    /// Settle the operation that carries this idempotency key: report its recorded outcome, or make sure that it never
    /// applies. The key to settle is the operation's [`Idempotency`].
    Settle { key: Bytes },
    /// A step of a transaction.
    Txn(Box<TxnWrite>),
}

/// A write routed to a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteOp {
    /// The operation.
    pub kind: WriteKind,
    /// The catalog version by which this attempt was routed; `None` is refused by the Composed-1 gate.
    pub observed_version: Option<CatalogVersion>,
    /// Set if the client may retry. A [`TxnCommit`] may have one for its `not_after`. The key
    /// is then the transaction's id, and only the transaction's record is stored.
    pub idempotency: Option<Idempotency>,
}

impl WriteKind {
    /// The smallest interval of route keys that covers all the operation's reads and writes.
    pub fn footprint(&self) -> Interval {
        match self {
            WriteKind::Txn(step) => step.hull(),
            WriteKind::Put { key, .. }
            | WriteKind::Delete { key }
            | WriteKind::CompareAndSet { key, .. }
            | WriteKind::Atomic { key, .. }
            | WriteKind::Settle { key } => Interval::point(key.clone()),
            WriteKind::DeleteRange { interval, .. } => interval.clone(),
        }
    }

    /// The route key under which the operation's idempotency record is kept.
    pub fn record_key(&self) -> &Bytes {
        match self {
            WriteKind::Txn(step) => step.first_key(),
            WriteKind::Put { key, .. }
            | WriteKind::Delete { key }
            | WriteKind::CompareAndSet { key, .. }
            | WriteKind::Atomic { key, .. }
            | WriteKind::Settle { key } => key,
            WriteKind::DeleteRange { interval, .. } => interval.start(),
        }
    }

    /// Whether the operation commits a transaction in one entry.
    pub fn is_txn_commit(&self) -> bool {
        matches!(self, WriteKind::Txn(step) if matches!(**step, TxnWrite::Commit(_)))
    }

    /// Whether the operation only deletes, and so eventually frees space.
    pub fn only_deletes(&self) -> bool {
        match self {
            WriteKind::Delete { .. } | WriteKind::DeleteRange { .. } => true,
            // Even a compare-and-set that deletes can carry a full-size expected value.
            WriteKind::Put { .. }
            | WriteKind::CompareAndSet { .. }
            | WriteKind::Atomic { .. }
            | WriteKind::Settle { .. } => false,
            WriteKind::Txn(step) => match &**step {
                TxnWrite::Commit(TxnCommit { mutations, .. }) | TxnWrite::Prepare(TxnPrepare { mutations, .. }) => {
                    mutations.iter().all(|mutation| mutation.update == TxnUpdate::Delete)
                }
                _ => false,
            },
        }
    }

    /// Bytes that apply stores beyond the payload, because each lock of a prepare repeats the primary key.
    pub fn lock_overhead_bytes(&self) -> usize {
        let WriteKind::Txn(step) = self else { return 0 };
        let TxnWrite::Prepare(prepare) = step.as_ref() else { return 0 };
        prepare.mutations.len() * prepare.primary.len()
    }

    /// Bytes of the current value that apply may copy for an atomic operation.
    pub fn reserved_bytes(&self) -> usize {
        if let WriteKind::Atomic { op, .. } = self { op.reserved_bytes as usize } else { 0 }
    }

    /// Bytes of payload, for batching and limits.
    pub fn payload_bytes(&self) -> usize {
        match self {
            WriteKind::Put { key, value, .. } => key.len() + value.len(),
            WriteKind::Delete { key } | WriteKind::Settle { key } => key.len(),
            WriteKind::CompareAndSet { key, expect, update } => {
                let expect = match expect {
                    Expectation::Value(value) => value.len(),
                    Expectation::Absent | Expectation::Present | Expectation::Version(_) => 0,
                };
                let update = match update {
                    Update::Put { value, .. } => value.len(),
                    Update::Delete => 0,
                };
                key.len() + expect + update
            }
            WriteKind::Atomic { key, op } => key.len() + op.value.len(),
            WriteKind::Txn(step) => step.payload_bytes(),
            WriteKind::DeleteRange { interval, .. } => interval.bound_bytes(),
        }
    }
}
