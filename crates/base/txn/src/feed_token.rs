//! Lets the consumer of a feed learn whether the transaction that was to acknowledge its batch has committed.
//!
//! A token covers all earlier batches too, so a consumer that read on after a failed transaction would skip events. Each
//! token therefore carries a handle to its consumer's [`FeedTracker`], to which a transaction reports.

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
    tracker: FeedTracker,
}

/// Follows the last transaction that was given a token of one consumer.
#[derive(Debug, Clone, Default)]
pub struct FeedTracker(Arc<Mutex<State>>);

#[derive(Debug, Default)]
enum State {
    #[default]
    Unused,
    /// The transaction has failed if its buffer is gone: it was dropped before or during its commit.
    Open(Weak<Mutex<Buffer>>),
    Committed,
    /// The commit was refused, or has an unknown outcome.
    Failed,
    /// The consumer has returned to its last acknowledgement, and has a new tracker.
    Rewound,
}

impl FeedTracker {
    /// A token whose transactions report to this tracker.
    pub fn token(&self, bytes: Bytes) -> FeedToken {
        FeedToken { bytes, tracker: self.clone() }
    }

    /// Whether the last transaction has ended without a confirmed commit.
    pub fn has_failed(&self) -> bool {
        match &*self.0.lock() {
            State::Open(buffer) => buffer.strong_count() == 0,
            State::Failed => true,
            State::Unused | State::Committed | State::Rewound => false,
        }
    }

    /// Whether a transaction was given a token, and has not been forgotten.
    pub fn has_transaction(&self) -> bool {
        !matches!(*self.0.lock(), State::Unused)
    }

    /// Forgets the last transaction if it has committed.
    pub fn forget_committed(&self) {
        let mut state = self.0.lock();
        if matches!(*state, State::Committed) {
            *state = State::Unused;
        }
    }

    /// Forgets the last transaction, because its events were acknowledged in another way.
    pub fn forget(&self) {
        self.set(State::Unused);
    }

    /// Makes commits refuse the tokens issued so far. Their events come again, and would apply twice.
    pub fn rewind(&mut self) {
        std::mem::take(self).set(State::Rewound);
    }

    fn set(&self, next: State) {
        let mut state = self.0.lock();
        if !matches!(*state, State::Rewound) {
            *state = next;
        }
    }
}

impl FeedToken {
    pub(crate) fn report_open(&self, buffer: &Arc<Mutex<Buffer>>) {
        self.tracker.set(State::Open(Arc::downgrade(buffer)));
    }

    pub(crate) fn report_outcome(&self, has_committed: bool) {
        self.tracker.set(if has_committed { State::Committed } else { State::Failed });
    }

    pub(crate) fn check_current(&self) -> Result<(), Error> {
        if !matches!(*self.tracker.0.lock(), State::Rewound) {
            return Ok(());
        }
        let message = "the feed has returned to its last acknowledgement since this batch was read; nothing was changed; \
                       discard the batch, because its events come again";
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
