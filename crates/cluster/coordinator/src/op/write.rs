//! Writes and transaction steps whose caller needs their outcome. [`WriteKind`] and [`TxnWrite`] describe each.

use bytes::Bytes;
use drover_types::atomic::{AtomicOp, Evaluation};
use drover_types::{
    Error, Interval, KeyRole, Outcome, Timestamp, TxnCommit, TxnDecide, TxnHeartbeat, TxnPrepare, TxnRollback,
    TxnWrite, WriteKind,
};
use drover_wire::GroupReply;
use drover_wire::GroupReply::Written;

use super::{Expected, Op, RangeDeleted};

const COMMITTED: Expected<GroupReply, Timestamp> =
    expected!(write, Written(Outcome::TxnCommitted { commit_ts }) => commit_ts);
const LOCKING: Expected<GroupReply, Locking> = expected!(
    write,
    Written(Outcome::TxnLocked { expire_at, changes_at }) => Locking::Locked { expire_at, changes_at },
    Written(Outcome::TxnCommitted { commit_ts }) => Locking::Committed(commit_ts),
);

/// The outcome of a step that takes or extends locks.
pub(crate) enum Locking {
    /// See [`Outcome::TxnLocked`].
    Locked { expire_at: Timestamp, changes_at: Option<Timestamp> },
    /// The transaction has already committed.
    Committed(Timestamp),
}

/// How a transaction has ended, as a rollback finds or decides it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decision {
    RolledBack,
    Committed(Timestamp),
}

/// The outcome of a rollback under a key that a client claims to be the primary.
pub(crate) enum Claim {
    Decided(Decision),
    /// The rollback must be repeated under this route key.
    OtherPrimary(Bytes),
}

impl<R> Expected<GroupReply, R> {
    /// Like [`Expected::check`], for the outcome that a routing loop returns.
    pub(crate) fn check_outcome(self, outcome: Outcome) -> Result<R, Error> {
        self.check(Written(outcome))
    }
}

/// Evaluates an atomic operation. The timestamp is set if it wrote the key.
pub(crate) fn atomic(key: Bytes, op: Box<AtomicOp>) -> Op<WriteKind, (Option<Timestamp>, Evaluation)> {
    let expected = expected!(write, Written(Outcome::Atomic { commit_ts, evaluation }) => (commit_ts, evaluation));
    Op::new(WriteKind::Atomic { key, op }, expected)
}

/// Deletes the first batch of an interval.
pub(crate) fn delete_range(interval: Interval) -> Op<WriteKind, RangeDeleted> {
    let expected = expected!(
        write,
        Written(Outcome::RangeDeleted { commit_ts, deleted, resume }) =>
            RangeDeleted { deleted, next: resume, commit_ts },
    );
    Op::new(WriteKind::DeleteRange { interval, resume: None }, expected)
}

/// Commits in one entry, and returns the commit timestamp.
pub(crate) fn commit(commit: TxnCommit) -> Op<TxnWrite, Timestamp> {
    Op::new(TxnWrite::Commit(commit), COMMITTED)
}

/// Locks written keys.
pub(crate) fn prepare(prepare: TxnPrepare) -> Op<TxnWrite, Locking> {
    Op::new(TxnWrite::Prepare(prepare), LOCKING)
}

/// Extends the primary's lock.
pub(crate) fn heartbeat(heartbeat: TxnHeartbeat) -> Op<TxnWrite, Locking> {
    Op::new(TxnWrite::Heartbeat(heartbeat), LOCKING)
}

/// Writes the commit record, and returns its timestamp, which may be that of an earlier decision.
pub(crate) fn decide(decide: TxnDecide) -> Op<TxnWrite, Timestamp> {
    Op::new(TxnWrite::Decide(decide), COMMITTED)
}

/// Rolls back under a key that is known to be the primary, unless the transaction has committed.
pub(crate) fn roll_back(rollback: TxnRollback) -> Op<TxnWrite, Decision> {
    assert!(rollback.role != KeyRole::Claimed, "a claimed key may lead to another primary");
    let expected = expected!(
        write,
        Written(Outcome::TxnRolledBack) => Decision::RolledBack,
        Written(Outcome::TxnCommitted { commit_ts }) => Decision::Committed(commit_ts),
    );
    Op::new(TxnWrite::Rollback(rollback), expected)
}

/// Like [`roll_back`], under any key of the transaction.
pub(crate) fn roll_back_claimed(rollback: TxnRollback) -> Op<TxnWrite, Claim> {
    let expected = expected!(
        write,
        Written(Outcome::TxnRolledBack) => Claim::Decided(Decision::RolledBack),
        Written(Outcome::TxnCommitted { commit_ts }) => Claim::Decided(Decision::Committed(commit_ts)),
        Written(Outcome::TxnOtherPrimary { primary }) => Claim::OtherPrimary(primary),
    );
    Op::new(TxnWrite::Rollback(rollback), expected)
}

/// A step whose caller only needs to know that it has applied.
pub(crate) fn step(step: TxnWrite) -> Op<TxnWrite, ()> {
    Op::new(step, expected!(write, Written(_) => ()))
}
