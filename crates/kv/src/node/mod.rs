//! The types that a node works on.
//!
//! Released programs match on every variant of the types at the crate's root, and build them field by field, so those
//! can never grow. Their namesakes here are internal, and may change in any release. The enums of writes and reads are
//! exhaustive on purpose: after a new variant, the compiler lists every gate, codec and router that must handle it.

pub mod atomic;
mod detail;
mod error;
pub mod value_prefix;

pub use detail::{Detail, LostMajority};
pub use error::Error;

pub use crate::outcome::{OpResult, Outcome};
pub use crate::read::{ReadOp, ReadReply, ScanRequest};
pub use crate::txn::{KeyRole, Mutation, TxnCommit, TxnPrepare, TxnResolve, TxnRollback, TxnUpdate, TxnWrite};
pub use crate::write::{WriteKind, WriteOp};
