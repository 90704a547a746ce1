//! A commit as a backend receives it, and the record of its attempts.

use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bytes::Bytes;
use drover_types::{Error, Mutation, ReadSet, Reason, Timestamp, TxnId, TxnUpdate};
use drover_wire::{CommitRequest, checked_put};

/// A transaction to commit.
#[derive(Debug)]
#[non_exhaustive]
pub struct Commit {
    /// The transaction.
    pub id: TxnId,
    /// The snapshot timestamp. Never zero.
    pub start_ts: Timestamp,
    /// The writes, of which there is at least one unless it acknowledges a feed. The first key is the primary.
    pub mutations: Vec<Mutation>,
    /// The read set.
    pub reads: ReadSet,
    /// The tokens of the feeds' batches that it acknowledges.
    pub feed_acks: Vec<Bytes>,
    /// The attempts so far.
    pub attempts: Arc<CommitAttempts>,
}

impl Commit {
    /// Makes one attempt with `send`, for a backend inside a node.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for an expiry that is out of range, or an error from `send`. After an attempt with an unknown
    /// outcome, only an error that decides the whole transaction is definite.
    pub async fn send_once<F>(self, send: impl FnOnce(CommitRequest) -> F) -> Result<Timestamp, Error>
    where
        F: Future<Output = Result<Timestamp, Error>>,
    {
        let was_unknown = self.attempts.may_be_committed();
        let result = async { send(self.next_attempt()?).await }.await;
        result.map_err(|error| if was_unknown { after_unknown(error) } else { error })
    }

    fn next_attempt(self) -> Result<CommitRequest, Error> {
        let Self { id, start_ts, mut mutations, reads, feed_acks, attempts } = self;
        for Mutation { update, .. } in &mut mutations {
            *update = match update {
                TxnUpdate::Put { value, ttl_ms } => checked_put(take(value), ttl_ms.map(|ms| ms.max(1)), None)?,
                TxnUpdate::PutUntil { value, expire_at } => checked_put(take(value), None, Some(*expire_at))?,
                TxnUpdate::Delete | TxnUpdate::Atomic(_) => continue,
            };
        }
        let number = attempts.count() + 1;
        attempts.record(number);
        Ok(CommitRequest { id, number, start_ts, mutations, reads, feed_acks, timeout_ms: None })
    }
}

/// The error to report when an earlier attempt may have committed.
fn after_unknown(error: Error) -> Error {
    if error.is_unknown() || matches!(error.reason, Reason::TxnConflict | Reason::TxnAborted) {
        return error;
    }
    let message = format!("an earlier attempt may have committed; the last attempt failed with {error}");
    Error::unknown(Reason::TimeoutIndefinite, message).caused_by(&error)
}

/// A transaction's commit attempts across all its commit calls. The calls run one at a time.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct CommitAttempts {
    attempts: AtomicU32,
    /// Whether any attempt may have committed.
    unknown: AtomicBool,
}

impl CommitAttempts {
    /// The number of the last attempt, or zero.
    pub fn count(&self) -> u32 {
        self.attempts.load(Ordering::Relaxed)
    }

    /// Records that the attempt with this number is about to be sent.
    pub fn record(&self, attempt: u32) {
        self.attempts.store(attempt, Ordering::Relaxed);
        self.unknown.store(true, Ordering::Relaxed);
    }

    /// Whether any attempt may have committed. If so, only the cluster knows the transaction's outcome.
    pub fn may_be_committed(&self) -> bool {
        self.unknown.load(Ordering::Relaxed)
    }

    /// Records that no attempt so far has applied or ever will.
    pub(crate) fn mark_failed(&self) {
        self.unknown.store(false, Ordering::Relaxed);
    }
}
