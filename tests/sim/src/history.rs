//! The history of client operations and their results.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use drover_client::Timestamp;
use drover_types::{GroupId, NodeId};
use parking_lot::Mutex;

use crate::trace::Trace;

/// The outcome of a write or transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// Committed at this timestamp.
    Done(Timestamp),
    /// Definitely not applied, now or later.
    Never(String),
    /// May or may not be applied.
    Unknown(String),
}

/// The kind of a client event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    /// A key's only writer started writing a number higher than all previous ones.
    WriteStarted {
        /// The key.
        key: String,
        /// The number.
        number: u64,
    },
    /// A write finished.
    WriteFinished {
        /// The key.
        key: String,
        /// The number.
        number: u64,
        /// The write's outcome.
        outcome: Outcome,
    },
    /// A client read a key's number. An absent key reads as zero.
    Read {
        /// The key.
        key: String,
        /// The number.
        number: u64,
    },
    /// A client repeated a multi-key read at the same timestamp.
    ReadAgain {
        /// The timestamp.
        at: Timestamp,
        /// The keys.
        keys: Vec<String>,
        /// The numbers from the original read.
        first: Vec<u64>,
        /// The numbers from the repeated read.
        again: Vec<u64>,
    },
    /// A transaction that appends a unique element to all lists finished.
    AppendFinished {
        /// The element to append.
        element: String,
        /// The lists including the element, if the append committed.
        lists: Vec<Vec<String>>,
        /// The transaction's outcome.
        outcome: Outcome,
    },
    /// A client read all lists at one snapshot.
    Listed {
        /// The contents of each list.
        lists: Vec<Vec<String>>,
    },
    /// A transfer between two accounts finished.
    Transferred(Outcome),
    /// A client read all accounts at one snapshot and got these balances.
    Audited(Vec<i64>),
    /// A client compared the digests of a group's replicas.
    Compared {
        /// The group.
        group: GroupId,
        /// Whether the digests match.
        equal: bool,
        /// The digests, formatted for display.
        digests: String,
    },
    /// A client wrote and then read a key through one node.
    Sampled {
        /// The node that received the requests.
        node: NodeId,
        /// The group that owns the key.
        group: GroupId,
        /// Why either request failed.
        error: Option<String>,
    },
    /// A push to the adapter's queue had a definite outcome.
    Pushed {
        /// The element, which is unique.
        element: u64,
        /// Its position, unless the push failed.
        position: Option<u64>,
    },
    /// A pop from that queue succeeded.
    Popped {
        /// The position.
        position: u64,
        /// The element, unless its row was missing.
        element: Option<u64>,
    },
    /// A client requested or abandoned a move.
    MoveChange(String),
    /// A client requested adding or removing a replica.
    MembershipChange(String),
    /// A client wrote a keyspace with revisions.
    RevisionWritten {
        /// The keyspace's step.
        step: u64,
        /// The commit timestamp.
        at: Timestamp,
    },
}

/// A client event with its simulated start and end times.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The client's name.
    pub client: String,
    /// When the operation started.
    pub began: Duration,
    /// When the operation finished.
    pub ended: Duration,
    /// The operation and its result.
    pub kind: EventKind,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} since {:.6}: {:?}", self.client, self.began.as_secs_f64(), self.kind)
    }
}

/// The history of a run, shared by all clones.
#[derive(Clone)]
pub struct History {
    trace: Trace,
    events: Arc<Mutex<Vec<Event>>>,
}

impl History {
    /// Creates an empty history that also writes its events to `trace`.
    pub fn new(trace: Trace) -> Self {
        Self { trace, events: Arc::default() }
    }

    /// Records an event that ends now.
    pub fn record(&self, client: &str, began: Duration, kind: EventKind) {
        let event = Event { client: client.to_owned(), began, ended: crate::machine::now(), kind };
        self.trace.record(&event);
        self.events.lock().push(event);
    }

    /// Returns the events recorded since the last call.
    pub fn take(&self) -> Vec<Event> {
        std::mem::take(&mut self.events.lock())
    }
}
