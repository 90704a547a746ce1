//! Operations whose type names their reply.
//!
//! # Model
//!
//! Messages and log entries carry operations and replies in enums, such as [`GroupOp`] and [`GroupReply`]. A caller
//! does not match on those. It builds an [`Op`] with a function of this module, and gets the reply's own type:
//!
//! | module | operations | run by |
//! |---|---|---|
//! | [`request`] | a client's requests | a session, or the coordinator |
//! | [`catalog`] | catalog commands | [`Coordinator::change_catalog`](crate::Coordinator::change_catalog) |
//! | [`group`] | what one group does on request | the [`Dispatcher`](crate::Dispatcher) |
//! | [`read`] | reads of one group | the dispatcher, after [`Op::routed_by`] |
//! | `write` | writes and transaction steps of one group | the coordinator's routing loops |
//!
//! A method that runs an `Op` stays thin, because it is compiled for each type of reply. It calls [`Op::split`], one
//! function that is not generic, and [`Expected::check`]. None of this allocates.
//!
//! # Invariants
//!
//! - A reply of the wrong kind, which a faulty peer may send, becomes [`Reason::Internal`]. The outcome is unknown
//!   unless the operation only reads.

use std::fmt::Debug;

use bytes::Bytes;
use drover_catalog::{CatalogCommandKind, CatalogReply};
use drover_types::{Error, ReadOp, Reason, Timestamp, TxnWrite, Versioned, WriteKind};
use drover_wire::{GroupOp, GroupReply, Request};

use crate::Answer;

/// Builds the [`Expected`] of a `read` or a `write` from the match arms of its valid replies.
macro_rules! expected {
    ($kind:ident, $($pattern:pat => $reply:expr),+ $(,)?) => {
        $crate::op::Expected::$kind(|reply| match reply {
            $($pattern => Ok($reply),)+
            other => Err(other),
        })
    };
}

pub mod catalog;
pub mod group;
pub mod read;
pub mod request;
#[cfg(test)]
mod tests;
pub(crate) mod write;

/// An enum of operations, as a message or a log entry carries them.
pub trait Untyped {
    /// The enum of their replies.
    type Reply: Debug;
}

impl Untyped for Request {
    type Reply = Answer;
}

impl Untyped for CatalogCommandKind {
    type Reply = CatalogReply;
}

impl Untyped for GroupOp {
    type Reply = GroupReply;
}

impl Untyped for ReadOp {
    type Reply = GroupReply;
}

impl Untyped for WriteKind {
    type Reply = GroupReply;
}

impl Untyped for TxnWrite {
    type Reply = GroupReply;
}

/// An operation from the enum `U` whose reply is an `R`.
#[must_use]
pub struct Op<U: Untyped, R> {
    untyped: U,
    expected: Expected<U::Reply, R>,
}

impl<U: Untyped, R> Op<U, R> {
    fn new(untyped: U, expected: Expected<U::Reply, R>) -> Self {
        Self { untyped, expected }
    }

    /// The operation as it is sent.
    pub fn untyped(&self) -> &U {
        &self.untyped
    }

    /// Separates what to send from the check of its reply.
    pub fn split(self) -> (U, Expected<U::Reply, R>) {
        (self.untyped, self.expected)
    }

    /// Puts the operation into an envelope that does not change its reply.
    pub(crate) fn wrap<V: Untyped<Reply = U::Reply>>(self, envelope: impl FnOnce(U) -> V) -> Op<V, R> {
        Op::new(envelope(self.untyped), self.expected)
    }
}

impl<U: Untyped + Clone, R> Clone for Op<U, R> {
    fn clone(&self) -> Self {
        Self::new(self.untyped.clone(), self.expected)
    }
}

/// Takes an operation's reply of type `R` out of the enum `A`.
pub struct Expected<A, R> {
    /// Returns a reply of another kind as the error.
    extract: fn(A) -> Result<R, A>,
    length: Option<Length<R>>,
    is_read: bool,
}

/// How to measure a reply that is a list, and the number of items that were requested.
type Length<R> = (fn(&R) -> usize, usize);

impl<A: Debug, R> Expected<A, R> {
    const fn read(extract: fn(A) -> Result<R, A>) -> Self {
        Self { extract, length: None, is_read: true }
    }

    const fn write(extract: fn(A) -> Result<R, A>) -> Self {
        Self { extract, length: None, is_read: false }
    }

    /// Converts `reply` to its own type.
    ///
    /// # Errors
    /// [`Reason::Internal`] if it does not answer the operation. The outcome of a write is then unknown.
    pub fn check(self, reply: A) -> Result<R, Error> {
        let reply = (self.extract)(reply).map_err(|other| mismatch(&other, self.is_read))?;
        match self.length.map(|(length_of, requested)| (length_of(&reply), requested)) {
            Some((found, requested)) if found != requested => {
                Err(mismatch(&format_args!("{found} items instead of {requested}"), self.is_read))
            }
            _ => Ok(reply),
        }
    }
}

impl<A, T> Expected<A, Vec<T>> {
    /// Also requires one item for each of the `requested` ones.
    fn with_length(self, requested: usize) -> Self {
        let length: Length<Vec<T>> = (Vec::len, requested);
        Self { length: Some(length), ..self }
    }
}

// Deriving these would require the same of `A` and `R`.
impl<A, R> Clone for Expected<A, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<A, R> Copy for Expected<A, R> {}

/// The error for a reply that does not answer its operation. The reply may hold keys, so only the log shows it.
#[cold]
pub(crate) fn mismatch(reply: &dyn Debug, is_read: bool) -> Error {
    tracing::error!(?reply, "a reply does not match its operation");
    if is_read {
        Error::definite(Reason::Internal, "the reply does not match the request; nothing was changed")
    } else {
        Error::unknown(Reason::Internal, "the reply does not match the request, which may have been applied")
    }
}

/// The reply to a read of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Got {
    /// The visible version, if there is one.
    pub version: Option<Versioned>,
    /// The snapshot, if the read used one.
    pub read_ts: Option<Timestamp>,
}

/// The reply to one batch of a range delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeDeleted {
    /// The number of deleted keys.
    pub deleted: u64,
    /// Where the next batch starts, if there is one: a key from a group, and a resume token from a request.
    pub next: Option<Bytes>,
    /// The batch's commit timestamp.
    pub commit_ts: Timestamp,
}
