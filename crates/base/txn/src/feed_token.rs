//! Lets the consumer of a feed learn whether the transaction that was to acknowledge its batch has committed.
//!
//! A token covers all earlier batches too, so a consumer that read on after a failed transaction would skip events. Each
//! token therefore carries a handle to its consumer's [`FeedTracker`], to which a transaction reports.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use drover_types::{Error, Reason};
use parking_lot::Mutex;

use crate::buffer::Buffer;

/// Acknowledges a batch of a feed, and all before it. It dereferences to the bytes that the node has sent.
#[derive(Debug, Clone, Default)]
pub struct FeedToken {
    bytes: Bytes,
    /// Orders the tokens of one tracker.
    number: u64,
    tracker: FeedTracker,
}

/// Follows the transactions that were given the tokens of one consumer.
#[derive(Debug, Clone, Default)]
pub struct FeedTracker(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// How many tokens there are.
    issued: u64,
    /// The last transaction that was given each token, by the token's number.
    transactions: BTreeMap<u64, Outcome>,
    /// The consumer has returned to its last acknowledgement, and has a new tracker.
    is_rewound: bool,
}

#[derive(Debug)]
enum Outcome {
    /// The transaction has failed if its buffer is gone: it was dropped before or during its commit.
    Open(Weak<Mutex<Buffer>>),
    Committed,
    /// The commit was refused, or has an unknown outcome.
    Failed,
}

impl Outcome {
    fn has_failed(&self) -> bool {
        match self {
            Self::Open(buffer) => buffer.strong_count() == 0,
            Self::Committed => false,
            Self::Failed => true,
        }
    }

    /// Whether this transaction's batch is applied once `later` commits.
    fn is_settled_by(&self, later: Option<&Self>) -> bool {
        match (self, later) {
            (Self::Committed, _) => true,
            (Self::Open(buffer), Some(Self::Open(other))) => buffer.ptr_eq(other),
            (Self::Open(_) | Self::Failed, _) => false,
        }
    }
}

impl FeedTracker {
    /// The next token, whose transactions report to this tracker.
    pub fn token(&self, bytes: Bytes) -> FeedToken {
        let mut state = self.0.lock();
        state.issued += 1;
        FeedToken { bytes, number: state.issued, tracker: self.clone() }
    }

    /// Whether the last transaction of any token has ended without a confirmed commit.
    pub fn has_failed(&self) -> bool {
        self.0.lock().transactions.values().any(Outcome::has_failed)
    }

    /// Whether a transaction was given a token, and has not been forgotten.
    pub fn has_transaction(&self) -> bool {
        !self.0.lock().transactions.is_empty()
    }

    /// Forgets the transactions that have committed.
    pub fn forget_committed(&self) {
        self.0.lock().transactions.retain(|_, outcome| !matches!(outcome, Outcome::Committed));
    }

    /// Forgets all transactions, because their events were acknowledged in another way.
    pub fn forget(&self) {
        self.0.lock().transactions.clear();
    }

    /// Makes commits refuse the tokens issued so far. Their events come again, and would apply twice.
    pub fn rewind(&mut self) {
        std::mem::take(self).0.lock().is_rewound = true;
    }
}

impl FeedToken {
    pub(crate) fn report_open(&self, buffer: &Arc<Mutex<Buffer>>) {
        self.report(Outcome::Open(Arc::downgrade(buffer)));
    }

    pub(crate) fn report_outcome(&self, has_committed: bool) {
        self.report(if has_committed { Outcome::Committed } else { Outcome::Failed });
    }

    fn report(&self, outcome: Outcome) {
        self.tracker.0.lock().transactions.insert(self.number, outcome);
    }

    /// Refuses a commit that would apply this batch twice, or acknowledge an earlier one that was not applied.
    pub(crate) fn check_current(&self) -> Result<(), Error> {
        let state = self.tracker.0.lock();
        let own = state.transactions.get(&self.number);
        let message = if state.is_rewound {
            "the feed has returned to its last acknowledgement since this batch was read; nothing was changed; discard \
             the batch, because its events come again"
        } else if !state.transactions.range(..self.number).all(|(_, earlier)| earlier.is_settled_by(own)) {
            "the transaction of an earlier batch of the feed has not committed; nothing was changed; commit that one \
             first, or read the feed again"
        } else {
            return Ok(());
        };
        Err(Error::definite(Reason::FailedPrecondition, message))
    }
}

impl Deref for FeedToken {
    type Target = Bytes;

    fn deref(&self) -> &Bytes {
        &self.bytes
    }
}

impl From<Bytes> for FeedToken {
    fn from(bytes: Bytes) -> Self {
        FeedTracker::default().token(bytes)
    }
}

impl From<FeedToken> for Bytes {
    fn from(token: FeedToken) -> Self {
        token.bytes
    }
}

impl PartialEq for FeedToken {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for FeedToken {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_that_was_read_ahead_commits_only_after_the_one_before_it() {
        let tracker = FeedTracker::default();
        let [first, second] = ["1", "2"].map(|bytes| tracker.token(bytes.into()));
        let one = Arc::default();
        let other = Arc::default();
        first.report_open(&one);
        second.report_open(&other);
        assert!(first.check_current().is_ok() && second.check_current().is_err());

        first.report_outcome(false);
        assert!(tracker.has_failed() && second.check_current().is_err());

        // One transaction may apply both batches.
        first.report_open(&other);
        assert!(!tracker.has_failed() && second.check_current().is_ok());

        first.report_open(&one);
        first.report_outcome(true);
        assert!(second.check_current().is_ok());
    }
}
