//! Fatal apply errors and read errors.

use std::io;

use drover_kv::{Error, Reason, Refusal};
use drover_mvcc::StoreError;

use crate::state::InvalidState;

/// A fatal apply error. No part of the batch was written. The replica must stop, because guessing or skipping the entry
/// would make it diverge from the other replicas.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// RocksDB failed or its data is corrupt.
    #[error("the replica's store failed: {0}")]
    Store(#[from] StoreError),
    /// The entry has a format that this build does not know.
    #[error("entry at log index {index} has format {format}, this build knows up to {known}; upgrade this node")]
    UnknownFormat { index: u64, format: u32, known: u32 },
    /// The entry is of a type that this build does not know.
    #[error("entry at log index {index} is of a type that this build does not know; upgrade this node")]
    UnknownEntry { index: u64 },
    /// The entry's bytes are not a command.
    #[error("entry at log index {index} cannot be read: {what}")]
    BadEntry { index: u64, what: String },
    /// Stored data is not in a form that this crate writes.
    #[error("stored {what} cannot be read: {why}; rebuild this replica from another one")]
    Corrupt { what: &'static str, why: String },
    /// Apply produced an invalid state. This is a bug.
    #[error("apply would break an invariant of the group's state: {0}")]
    Invalid(#[from] InvalidState),
}

impl ApplyError {
    /// Whether the disk is full.
    pub fn is_no_space(&self) -> bool {
        matches!(self, ApplyError::Store(error) if error.is_no_space())
    }
}

impl From<ApplyError> for io::Error {
    fn from(error: ApplyError) -> Self {
        match error {
            ApplyError::Store(_) => io::Error::other(error),
            ApplyError::UnknownFormat { .. } | ApplyError::UnknownEntry { .. } => {
                io::Error::new(io::ErrorKind::Unsupported, error)
            }
            ApplyError::BadEntry { .. } | ApplyError::Corrupt { .. } | ApplyError::Invalid(_) => {
                io::Error::new(io::ErrorKind::InvalidData, error)
            }
        }
    }
}

/// The reason a read failed. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadError {
    /// A gate refused the read.
    Refused(Refusal),
    /// The read failed for any other reason.
    Failed(Error),
}

impl From<Refusal> for ReadError {
    fn from(refusal: Refusal) -> Self {
        ReadError::Refused(refusal)
    }
}

impl From<StoreError> for ReadError {
    fn from(error: StoreError) -> Self {
        ReadError::Failed(Error::definite(
            Reason::ReplicaStopped,
            format!("the replica's store failed: {error}; nothing was changed, try another replica"),
        ))
    }
}

impl From<ApplyError> for ReadError {
    fn from(error: ApplyError) -> Self {
        ReadError::Failed(Error::definite(Reason::ReplicaStopped, format!("{error}; nothing was changed")))
    }
}
