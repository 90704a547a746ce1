use bytes::Bytes;

use crate::kv::atomic::Evaluation;
use crate::{Attempt, CatalogVersion, GroupId, LockInfo, Timestamp, Versioned};

/// The result of applying an operation that passed the gates, which run before its conditions. Apply records it under
/// the idempotency key so that a retry gets the same result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// Put, Delete, or a compare-and-set whose expectation held.
    Written { commit_ts: Timestamp },
    /// A compare-and-set failed and wrote nothing. `current` is the version it found. A recorded outcome keeps the
    /// version's timestamps but not its value.
    CompareFailed { current: Option<Versioned> },
    /// An atomic operation was evaluated. `commit_ts` is set if it wrote the key.
    Atomic { commit_ts: Option<Timestamp>, evaluation: Evaluation },
    /// One batch of a range delete: how many keys it deleted, and where the rest starts.
    RangeDeleted { commit_ts: Timestamp, deleted: u64, resume: Option<Bytes> },
    /// A settle found no outcome: the operation never applied and never will.
    Settled,
    /// The transaction committed, in this step or an earlier one.
    TxnCommitted { commit_ts: Timestamp },
    /// The transaction's locks were acquired or extended until at least `expire_at`. Until the transaction ends, the
    /// locked values change only by expiring, the earliest at `changes_at`. A heartbeat omits `changes_at`.
    TxnLocked { expire_at: Timestamp, changes_at: Option<Timestamp> },
    /// No attempt up to and including the given one will commit.
    TxnRolledBack,
    /// A rollback claimed a key that is not the transaction's primary. The caller must repeat it under this route key.
    TxnOtherPrimary { primary: Bytes },
    /// The transaction's locks were resolved, or its record was marked finished.
    TxnResolved,
}

/// The new location of an interval that the group released.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteHint {
    /// The new owner.
    pub group: GroupId,
    /// The catalog version at which the ownership changed.
    pub version: CatalogVersion,
}

/// Why a gate refused an operation. The refused proposal had no effect and never will.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// This group does not own all of the footprint.
    RouteMoved { hint: Option<RouteHint> },
    /// The interval is in cutover.
    CutoverPending,
    /// The request's catalog version is missing or predates this group's ownership.
    StaleRoute { acquired_version: CatalogVersion },
    /// A fence blocks new writes to the interval.
    RouteFenced { retry_after_ms: u64 },
    /// The commit timestamp is not above `floor`.
    TimestampTooLow { floor: Timestamp },
    /// Another transaction holds a lock.
    Locked { lock: Box<LockInfo> },
    /// The key was written or expired after the transaction's snapshot.
    Conflict { key: Bytes, changed_at: Timestamp },
    /// The transaction's increment of the key fails.
    Counter { key: Bytes, error: crate::atomic::CounterError },
    /// The transaction's snapshot is no longer retained, or is so old that its record may have been removed.
    TxnTooOld { start_ts: Timestamp, oldest: Timestamp },
    /// The attempt was rolled back or superseded and will never commit.
    TxnAborted { through: Attempt },
    /// The transaction's id was used before with other mutations.
    TxnReused,
    /// The lock is valid until at least `expire_at`.
    NotExpired { expire_at: Timestamp },
    /// The commit timestamp is past the operation's `not_after`, or its record may have been removed already. An
    /// earlier attempt may have applied.
    IdempotencyExpired { not_after: Timestamp },
    /// The operation was settled before it could apply.
    IdempotencySettled,
    /// The idempotency key was used before for a different operation.
    IdempotencyReused,
    /// The entry was admitted in one term and appended in another.
    TermMismatch { admitted_term: u64, entry_term: u64 },
}

/// The result of one operation in a log entry.
pub type OpResult = Result<Outcome, Refusal>;
