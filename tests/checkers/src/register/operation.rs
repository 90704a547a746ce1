//! Operations on one register.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A request on one key. Workloads write unique numbers, so that every stale read is detectable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Read the newest value.
    Read,
    /// Write a value.
    Write { value: u64 },
    /// Delete the key.
    Delete,
    /// Compare, then write (`Some`) or delete (`None`).
    Cas { expect: Expect, update: Option<u64> },
}

/// The condition of a compare-and-set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect {
    /// No value.
    Absent,
    /// Any value.
    Present,
    /// This value.
    Value(u64),
    /// A value committed at this timestamp.
    Version(u64),
}

/// A version returned in a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// The value, or `None` if the reply omitted it (a retried compare-and-set).
    pub value: Option<u64>,
    /// The raw 64-bit commit timestamp, if the protocol reports one.
    pub commit_ts: Option<u64>,
}

/// The reply to an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The result of a read. `None` means that the key is absent.
    Read(Option<Seen>),
    /// A write, delete or compare-and-set succeeded.
    Written { commit_ts: Option<u64> },
    /// A compare-and-set failed, and found this version.
    CompareFailed(Option<Seen>),
}

/// How an operation completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Completion {
    /// The client received a reply.
    Answered(Reply),
    /// The client received a definite error: the operation never takes effect.
    Refused,
    /// The operation may have taken effect, may do so later, or never.
    Unknown,
}

/// One operation on one key. Times are positions in the history's event order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// The client id.
    pub client: u64,
    /// The key.
    pub key: String,
    /// The request.
    pub action: Action,
    /// The time just before the request was sent.
    pub called: u64,
    /// The time just after the operation returned, or `None` if it was still in flight when the history was taken.
    pub returned: Option<u64>,
    /// The result, or `None` if the operation never returned.
    pub ended: Option<Completion>,
}

impl Operation {
    /// Returns the result. An operation that never returned has an unknown outcome.
    pub fn completion(&self) -> Completion {
        self.ended.unwrap_or(Completion::Unknown)
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let returned = self.returned.map_or("never".to_owned(), |at| at.to_string());
        write!(f, "[{}..{returned}] client {}: {:?} -> {:?}", self.called, self.client, self.action, self.completion())
    }
}
