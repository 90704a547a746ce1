//! Store errors, grouped into the few kinds that callers handle differently.

use std::path::{Path, PathBuf};

use drover_types::advice::REPLACE_REPLICA;
use drover_types::escape;

/// An error from a store operation. Nothing was changed on disk unless the variant states otherwise. All of these
/// errors are fatal to a state machine: the replica stops and reports the error to the operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// Data on disk is corrupt. Discard this replica's store and rebuild it from its peers.
    #[error("store is corrupt: {message}; nothing was changed; {REPLACE_REPLICA}")]
    Corruption {
        /// Describes the corruption, including the file and offset.
        message: String,
    },
    /// A row cannot be decoded although its checksum is valid, so other rows may be wrong unnoticed.
    #[error("store is corrupt: {message}; nothing was changed; {REPLACE_REPLICA}")]
    BadRow {
        /// Names the row and its fault.
        message: String,
    },
    /// The disk is full and the failed write is not durable. Open the store again once there is space.
    #[error("no space left on the device: {message}; the write is not durable; it resumes when there is space")]
    NoSpace {
        /// The message from RocksDB or the operating system, including the file name.
        message: String,
    },
    /// The disk or file system failed, and a failed write may not be durable. Open the store again.
    #[error("I/O error: {message}; a failed write may not be durable")]
    Io {
        /// The message from RocksDB or the operating system, including the file name.
        message: String,
    },
    /// The store was written by a newer build. Nothing was changed; run that build.
    #[error(
        "{path:?} has store format {found}, but this build supports up to {known}; run a newer build; nothing was changed"
    )]
    NewerFormat {
        /// The store's directory.
        path: PathBuf,
        /// The store's format version.
        found: u32,
        /// The newest format version that this build supports.
        known: u32,
    },
    /// The directory does not contain a complete store. Nothing was changed.
    #[error("{path:?} is not a store: {message}; nothing was changed")]
    NotAStore {
        /// The directory.
        path: PathBuf,
        /// Describes the missing or unrecognized content.
        message: String,
    },
    /// The store in this directory is still open. Nothing was changed; drop every handle and snapshot of it first.
    #[error("the store in {path:?} is open; nothing was changed; close it and its snapshots first")]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// RocksDB failed for another reason, which indicates a bug in this build or its options. Nothing was changed.
    #[error("storage engine: {message}; this is a bug, please report it")]
    Engine {
        /// The message from RocksDB.
        message: String,
    },
}

impl StoreError {
    /// Whether data on disk is corrupt, so the store must be replaced.
    pub fn is_corruption(&self) -> bool {
        matches!(self, StoreError::Corruption { .. } | StoreError::BadRow { .. })
    }

    /// Whether the disk is full.
    pub fn is_no_space(&self) -> bool {
        matches!(self, StoreError::NoSpace { .. })
    }

    /// Creates the error for a stored row that cannot be decoded.
    pub(crate) fn bad_row(family: &str, key: &[u8], reason: impl std::fmt::Display) -> Self {
        StoreError::BadRow { message: format!("row {} of {family}: {reason}", escape(key)) }
    }

    pub(crate) fn not_a_store(dir: &Path, message: impl Into<String>) -> Self {
        StoreError::NotAStore { path: dir.to_owned(), message: message.into() }
    }

    /// Creates the error for a failed system call on `path`.
    pub fn io(what: &str, path: &Path, error: &std::io::Error) -> Self {
        let message = format!("{what} {}: {error}", path.display());
        match error.kind() {
            std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => StoreError::NoSpace { message },
            _ => StoreError::Io { message },
        }
    }
}

impl From<rocksdb::Error> for StoreError {
    fn from(error: rocksdb::Error) -> Self {
        classify(error.kind(), error.into_string())
    }
}

/// Message fragments that indicate a full disk. RocksDB's C API exposes no error code, but its I/O error messages
/// include the strerror(3) text.
const DISK_FULL: [&str; 3] = ["No space left on device", "Disk quota exceeded", "Space limit reached"];

fn classify(kind: rocksdb::ErrorKind, message: String) -> StoreError {
    match kind {
        rocksdb::ErrorKind::Corruption => match describe_size_mismatch(&message) {
            Some(location) => StoreError::Corruption { message: format!("{location}: {message}") },
            None => StoreError::Corruption { message },
        },
        _ if DISK_FULL.iter().any(|fragment| message.contains(fragment)) => StoreError::NoSpace { message },
        rocksdb::ErrorKind::IOError => StoreError::Io { message },
        _ => StoreError::Engine { message },
    }
}

/// Describes a table file size mismatch by file and offset. RocksDB reports both sizes but then blames its manifest,
/// which is misleading because the manifest has a checksum.
fn describe_size_mismatch(message: &str) -> Option<String> {
    let (_, lengths) = message.split_once("Sst file size mismatch between expected ")?;
    let (expected, rest) = lengths.split_once(" and file system ")?;
    let (found, rest) = rest.split_once(" sstable: ")?;
    let file = &rest[..rest.find(".sst")? + ".sst".len()];
    let expected: u64 = expected.parse().ok()?;
    let found: u64 = found.parse().ok()?;
    Some(match found < expected {
        true => format!("{file} was truncated at offset {found} of {expected}"),
        false => format!("{file} has unexpected data from offset {expected} to {found}"),
    })
}

#[cfg(test)]
mod tests {
    use rocksdb::ErrorKind::{Corruption, IOError, InvalidArgument, Unknown};

    use super::*;

    #[test]
    fn table_size_mismatch_reports_file_and_offset() {
        let render = |expected, found| {
            let lengths = format!("between expected {expected} and file system {found}");
            let message = format!(
                "Corruption: Sst file size mismatch {lengths} sstable: /d e/000027.sst The file /d e/MANIFEST-1 may be corrupted."
            );
            classify(Corruption, message.clone()).to_string().replace(&message, "…")
        };
        for (found, fault) in
            [(40, "was truncated at offset 40 of 90"), (95, "has unexpected data from offset 90 to 95")]
        {
            assert!(render(90, found).starts_with(&format!("store is corrupt: /d e/000027.sst {fault}: …;")));
        }
        for other in [
            "",
            "Sst file size mismatch",
            "Sst file size mismatch between expected x and file system 4 sstable: /1.sst",
        ] {
            assert_eq!(describe_size_mismatch(other), None);
        }
    }

    #[test]
    fn rocksdb_errors_are_classified_and_keep_their_message() {
        let table = [
            (Corruption, "Corruption: block checksum mismatch: stored = 1 in /d/000009.sst offset 0 size 9", "corrupt"),
            (IOError, "IO error: No space left on device: While appending to file: /d/000009.sst", "no space"),
            (IOError, "IO error: Disk quota exceeded: While fsync: /d/MANIFEST-1", "no space"),
            (Unknown, "No space: No space left on device: While open", "no space"),
            (IOError, "IO error: Input/output error: While pread offset 0 len 9: /d/000009.sst", "I/O error"),
            (InvalidArgument, "Invalid argument: Column families not opened: later", "storage engine"),
        ];
        for (kind, message, fragment) in table {
            let error = classify(kind, message.to_owned());
            assert!(error.to_string().contains(fragment) && error.to_string().contains(message), "{error}");
            assert_eq!(error.is_corruption(), fragment == "corrupt", "{error}");
            assert_eq!(error.is_no_space(), fragment == "no space", "{error}");
        }
    }
}
