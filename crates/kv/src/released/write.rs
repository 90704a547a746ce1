//! Writes and their outcomes, in the shapes of release 0.5. The types of the same names in [`crate::node`] explain them.

use bytes::Bytes;
use drover_hlc::Timestamp;
use drover_keys::{CatalogVersion, Interval};

use crate::node::TxnUpdate;
use crate::{Error, Expectation, Idempotency, Limits, Refusal, TxnCommit, TxnPrepare, TxnWrite, Update, Versioned};

/// Released programs express an absolute expiry as a `ttl_ms` that starts with these bits, followed by the timestamp.
const EXPIRY_BAND: u64 = 0b10 << 62;

/// One write on route keys of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteKind {
    /// Put a value; it expires `ttl_ms` milliseconds after the commit timestamp, if given.
    Put { key: Bytes, value: Bytes, ttl_ms: Option<u64> },
    /// Delete a key. Deleting an absent key succeeds.
    Delete { key: Bytes },
    /// Write if the current value matches the expectation.
    CompareAndSet { key: Bytes, expect: Expectation, update: Update },
    /// Delete every live key in an interval. A client's interval may span the whole owned range. Before proposing, the
    /// leader narrows it to a bounded batch and sets `resume` to the start of the remainder.
    DeleteRange { interval: Interval, resume: Option<Bytes> },
    /// Settle the operation that carries this idempotency key: report its recorded outcome, or make sure that it never
    /// applies. The key to settle is the operation's [`Idempotency`].
    Settle { key: Bytes },
    /// A step of a transaction.
    Txn(Box<TxnWrite>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteOp {
    pub kind: WriteKind,
    pub observed_version: Option<CatalogVersion>,
    pub idempotency: Option<Idempotency>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Written { commit_ts: Timestamp },
    CompareFailed { current: Option<Versioned> },
    RangeDeleted { commit_ts: Timestamp, deleted: u64, resume: Option<Bytes> },
    Settled,
    TxnCommitted { commit_ts: Timestamp },
    TxnLocked { expire_at: Timestamp, changes_at: Option<Timestamp> },
    TxnRolledBack,
    TxnResolved,
}

pub type OpResult = Result<Outcome, Refusal>;

impl WriteKind {
    /// The smallest interval of route keys that covers all the operation's reads and writes.
    pub fn footprint(&self) -> Interval {
        match self {
            WriteKind::Txn(step) => step.hull(),
            WriteKind::Put { key, .. }
            | WriteKind::Delete { key }
            | WriteKind::CompareAndSet { key, .. }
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
            WriteKind::Put { .. } | WriteKind::CompareAndSet { .. } | WriteKind::Settle { .. } => false,
            WriteKind::Txn(step) => match &**step {
                TxnWrite::Commit(TxnCommit { mutations, .. }) | TxnWrite::Prepare(TxnPrepare { mutations, .. }) => {
                    mutations.iter().all(|mutation| mutation.update == Update::Delete)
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
            WriteKind::Txn(step) => step.payload_bytes(),
            WriteKind::DeleteRange { interval, .. } => {
                interval.start().len() + interval.end().as_key().map_or(0, Bytes::len)
            }
        }
    }
}

#[doc(hidden)]
impl Update {
    pub fn until(value: Bytes, expire_at: Timestamp) -> Option<Self> {
        let raw = expire_at.raw();
        TxnUpdate::EXPIRIES.contains(&raw).then_some(Update::Put { value, ttl_ms: Some(EXPIRY_BAND | raw) })
    }

    pub fn as_until(&self) -> Option<(&Bytes, Timestamp)> {
        let Update::Put { value, ttl_ms: Some(ttl_ms) } = self else { return None };
        let raw = ttl_ms ^ EXPIRY_BAND;
        TxnUpdate::EXPIRIES.contains(&raw).then(|| (value, Timestamp::from_raw(raw)))
    }
}

impl Limits {
    /// Checks a write against all limits.
    ///
    /// # Errors
    /// The first limit exceeded; definite.
    pub fn check_write(&self, kind: &WriteKind) -> Result<(), Error> {
        match kind {
            WriteKind::Put { key, value, .. } => {
                self.check_key(key)?;
                self.check_value(value)?;
            }
            WriteKind::Delete { key } => self.check_key(key)?,
            // The settled operation may be a range delete, whose key is a range bound.
            WriteKind::Settle { key } => self.check_bound(key)?,
            WriteKind::CompareAndSet { key, expect, update } => {
                self.check_key(key)?;
                if let Expectation::Value(value) = expect {
                    self.check_value(value)?;
                }
                if let Update::Put { value, .. } = update {
                    self.check_value(value)?;
                }
            }
            WriteKind::DeleteRange { interval, .. } => self.check_interval(interval)?,
            WriteKind::Txn(step) => step.keys().try_for_each(|key| self.check_key(key))?,
        }
        self.check_batch(kind.payload_bytes())
    }
}
