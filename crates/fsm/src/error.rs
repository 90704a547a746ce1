//! Fatal apply errors and read errors, and what they mean for a replica.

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

/// What an error means for its replica, from mildest to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Severity {
    /// Some files are unreadable. Whatever the replica can still read is right.
    Damage,
    /// The replica stops until its disk has space again.
    NoSpace,
    /// The replica stops until the next start, and its disk is not blamed: the same cause may stop a whole group. For
    /// example, a row that passes its checksum but does not decode shows that other rows may be wrong unnoticed.
    Fatal,
}

impl Severity {
    /// Classifies an [`ApplyError`], a [`StoreError`], or an [`io::Error`] that may wrap either.
    pub fn of(error: &(dyn std::error::Error + 'static)) -> Self {
        if let Some(error) = error.downcast_ref::<io::Error>() {
            let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
            return if is_full { Self::NoSpace } else { error.get_ref().map_or(Self::Damage, |inner| Self::of(inner)) };
        }
        match (error.downcast_ref::<ApplyError>(), error.downcast_ref::<StoreError>()) {
            (Some(ApplyError::Store(inner)), _) => Self::of(inner),
            (_, Some(StoreError::NoSpace { .. })) => Self::NoSpace,
            (Some(_), _) | (_, Some(StoreError::NewerFormat { .. })) => Self::Fatal,
            (_, Some(error)) if error.is_bad_row() => Self::Fatal,
            _ => Self::Damage,
        }
    }
}

/// Starts the message of a fatal [`ReadError`], which is released and so has no field for a [`Severity`].
const FATAL: &str = "the replica must stop: ";

/// The reason a read failed. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadError {
    /// A gate refused the read.
    Refused(Refusal),
    /// The read failed for any other reason.
    Failed(Error),
}

impl ReadError {
    /// Returns the store's failure, if that is why the read failed.
    pub(crate) fn failure(&self) -> Option<(Severity, &str)> {
        let Self::Failed(Error { reason: Reason::ReplicaStopped, message, .. }) = self else { return None };
        Some(message.strip_prefix(FATAL).map_or((Severity::Damage, message.as_str()), |why| (Severity::Fatal, why)))
    }
}

impl From<Refusal> for ReadError {
    fn from(refusal: Refusal) -> Self {
        ReadError::Refused(refusal)
    }
}

impl From<StoreError> for ReadError {
    fn from(error: StoreError) -> Self {
        ApplyError::Store(error).into()
    }
}

impl From<ApplyError> for ReadError {
    fn from(error: ApplyError) -> Self {
        let prefix = if Severity::of(&error) == Severity::Fatal { FATAL } else { "" };
        let message = format!("{prefix}{error}; nothing was changed, try another replica");
        ReadError::Failed(Error::definite(Reason::ReplicaStopped, message))
    }
}
