//! Domain types of the key-value service: requests to a group, responses and errors.
//!
//! # Model
//!
//! A coordinator sends *group operations* to a group's leader. A [`WriteOp`] goes through the log and a [`ReadOp`]
//! through the read path. Transaction steps are writes ([`TxnWrite`]). A write ends in an [`Outcome`] (the result of
//! apply, recorded under the idempotency key) or a [`Refusal`] (a gate rejected the write, and nothing changed).
//! Clients see every failure as an [`Error`] with a stable [`Reason`] and a [`Certainty`].
//!
//! Writes, reads, their results and errors exist twice. A node works on those in `node`, which can grow. Those at the
//! crate's root are released, and keep their shapes. For clippy alone, [`Error`] and the `released` modules of the
//! node's crates are deprecated, so it reports each use of their types and functions inside the node.
//!
//! This crate knows nothing about the wire protocol, storage, Raft or time sources.

#![cfg_attr(clippy, allow(deprecated, reason = "uses the released types"))]

mod changes;
mod error;
mod keyspace;
mod limits;
#[doc(hidden)]
pub mod node;
mod outcome;
mod read;
#[cfg_attr(clippy, deprecated = "for released programs only")]
mod released;
mod reservation;
#[doc(hidden)]
pub mod revert_marker;
mod txn;
#[doc(hidden)]
pub mod watch;
mod write;

pub use changes::{Change, ChangesCursor, ChangesPage, ChangesQuery};
#[cfg(not(clippy))]
pub use error::Error;
pub use error::{Certainty, Reason};
pub use keyspace::{KeyspaceStep, Summary};
pub use limits::Limits;
pub use outcome::{Refusal, RouteHint};
pub use read::{Entry, RefreshRequest, ScanCursor, ScanLimits, ScanPage, Versioned};
pub use released::*;
pub use reservation::Reservation;
pub use txn::{
    Attempt, LockInfo, ReadSet, RollbackCause, TxnDecide, TxnFinish, TxnHeartbeat, TxnId, TxnRef, TxnStatus, Verdict,
};
pub use write::{Expectation, Idempotency, Update};

/// The released error, as the name for one that cannot have a detail. A function with a released signature returns it
/// if it only makes a local check, and `?` turns it into a [`node::Error`]. Never convert the other way.
pub use error::Error as PlainError;

#[cfg(clippy)]
#[deprecated = "use `node::Error` inside the node"]
pub type Error = PlainError;
