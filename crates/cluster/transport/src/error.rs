use std::fmt;

use drover_types::{Error, NodeId, Reason};

/// Whether a failed call may have reached the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sent {
    /// The call has not reached the peer and never will.
    NotSent,
    /// The call may have reached the peer.
    Unknown,
}

/// Why a call to a peer got no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("call to node {node} failed: {message}")]
pub struct CallError {
    /// The peer.
    pub node: NodeId,
    /// Whether the peer may have received the request.
    pub sent: Sent,
    /// The reason code to report to the caller.
    pub reason: Reason,
    /// A human-readable description.
    pub message: String,
}

impl CallError {
    pub(crate) fn not_sent(node: NodeId, reason: Reason, message: impl fmt::Display) -> Self {
        // The connection attempt may have had an unknown outcome, but this call was definitely not sent.
        let reason = if reason == Reason::TimeoutIndefinite { Reason::Unavailable } else { reason };
        Self { node, sent: Sent::NotSent, reason, message: message.to_string() }
    }

    pub(crate) fn unknown(node: NodeId, reason: Reason, message: impl fmt::Display) -> Self {
        Self { node, sent: Sent::Unknown, reason, message: message.to_string() }
    }
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        match error.sent {
            Sent::NotSent => Error::definite(error.reason, format!("{error}; nothing was changed")),
            Sent::Unknown => Error::unknown(error.reason, format!("{error}; the operation may have been applied")),
        }
    }
}

/// A group's Raft has stopped and cannot respond. The message is sent to the peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EndpointError(pub String);

impl EndpointError {
    pub(crate) fn new(error: impl fmt::Display) -> Self {
        Self(error.to_string())
    }
}
