//! Fatal apply errors and read errors, and what they mean for a replica.

use std::io;

use drover_mvcc::StoreError;
use drover_types::healing::Grade;
use drover_types::{Error, Refusal};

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
pub enum Severity {
    /// Some files have failed, with evidence of this grade. Whatever the replica can still read is right.
    Files(Grade),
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
            let inner = error.get_ref().filter(|inner| inner.is::<ApplyError>() || inner.is::<StoreError>());
            return match inner {
                _ if is_full => Self::NoSpace,
                Some(inner) => Self::of(inner),
                None => Self::Files(Grade::of(error)),
            };
        }
        match (error.downcast_ref::<ApplyError>(), error.downcast_ref::<StoreError>()) {
            (Some(ApplyError::Store(inner)), _) => Self::of(inner),
            (_, Some(StoreError::NoSpace { .. })) => Self::NoSpace,
            (Some(_), _) | (_, Some(StoreError::NewerFormat { .. } | StoreError::BadRow { .. })) => Self::Fatal,
            (_, store) => {
                let is_corrupt = matches!(store, Some(StoreError::Corruption { .. } | StoreError::NotAStore { .. }));
                Self::Files(Grade::of_message(&error.to_string(), is_corrupt))
            }
        }
    }

    /// The strength of the evidence against the replica.
    pub fn grade(self) -> Grade {
        match self {
            Self::Files(grade) => grade,
            Self::NoSpace => Grade::Shortage,
            Self::Fatal => Grade::Proof,
        }
    }
}

/// The reason a read failed. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadError {
    /// A gate refused the read.
    Refused(Refusal),
    /// The store failed.
    Store {
        /// What the failure means for the replica.
        severity: Severity,
        /// The store's error.
        why: String,
    },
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
        ApplyError::Store(error).into()
    }
}

impl From<ApplyError> for ReadError {
    fn from(error: ApplyError) -> Self {
        // A read writes nothing, so a full disk does not stop its replica.
        let severity = match Severity::of(&error) {
            Severity::NoSpace => Severity::Files(Grade::Shortage),
            other => other,
        };
        ReadError::Store { severity, why: error.to_string() }
    }
}
