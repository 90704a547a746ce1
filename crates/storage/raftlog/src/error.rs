//! Log store errors and their locations.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use drover_types::GroupId;
use drover_types::advice::REPLACE_NODE;

/// The location of an error in the store, as far as it is known.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Place {
    /// The affected group.
    pub group: Option<GroupId>,
    /// The affected file or directory.
    pub file: Option<PathBuf>,
    /// Byte offset in the file.
    pub offset: Option<u64>,
}

impl Place {
    pub(crate) fn group(group: GroupId) -> Self {
        Self { group: Some(group), ..Self::default() }
    }

    pub(crate) fn file(file: &Path) -> Self {
        Self { file: Some(file.to_owned()), ..Self::default() }
    }

    pub(crate) fn at(file: &Path, offset: u64) -> Self {
        Self { file: Some(file.to_owned()), offset: Some(offset), ..Self::default() }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.group {
            Some(group) => write!(f, "log of group {group}")?,
            None => f.write_str("log store")?,
        }
        if let Some(file) = &self.file {
            write!(f, ", {}", file.display())?;
        }
        if let Some(offset) = self.offset {
            write!(f, " at byte {offset}")?;
        }
        Ok(())
    }
}

/// An error from the log store.
///
/// Only [`LogError::Hole`], [`LogError::Purged`] and [`LogError::Removed`] leave the store usable.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LogError {
    /// Files are corrupt or were written by a newer version. Nothing was changed. Rebuild this replica from its peers.
    #[error("{place}: damaged: {detail}; nothing was changed. {REPLACE_NODE}")]
    Corrupt {
        /// Location of the corruption.
        place: Place,
        /// Description of the corruption.
        detail: String,
    },
    /// Durable batches are missing from the end of the log. No readable data was changed. Rebuild this replica from its
    /// peers.
    #[error(
        "{place}: truncated or damaged: the log ends here with batch {found}, but batch {durable} was durable; \
         no readable data was changed. {REPLACE_NODE}"
    )]
    CutOff {
        /// Location of the end of the log.
        place: Place,
        /// The last batch found, or zero if there is none.
        found: u64,
        /// The last batch known to have been durable.
        durable: u64,
    },
    /// A read or write failed in the operating system. A failed write is not in the log, but earlier writes are.
    #[error("{place}: {doing} failed: {source}; acknowledged writes remain durable")]
    Io {
        /// Location of the failure.
        place: Place,
        /// The operation that failed.
        doing: &'static str,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
    /// The disk is full. The failed write is not in the log, but earlier writes are. Free space and restart the node.
    #[error(
        "{place}: the disk is full: {detail}; this write was not stored, earlier writes are safe; free space and restart the node"
    )]
    DiskFull {
        /// Location of the failure.
        place: Place,
        /// The operating system's message: a full disk, an exceeded quota or a file size limit.
        detail: String,
    },
    /// The storage engine failed in another way.
    #[error("{place}: {doing} failed: {detail}; acknowledged writes remain durable")]
    Engine {
        /// Location of the failure.
        place: Place,
        /// The operation that failed.
        doing: &'static str,
        /// The engine's message.
        detail: String,
    },
    /// An earlier write failed, so the store accepts no more requests. Restart the node.
    #[error("the log store has stopped after a failed write; restart the node; cause: {0}")]
    Stopped(Arc<LogError>),
    /// The store was closed. Nothing was changed.
    #[error("the log store is closed; nothing was changed")]
    Closed,
    /// The group's log was removed from this node through this or another handle. Nothing was changed.
    #[error("log of group {0}: the log was removed; nothing was changed; get a new handle from the store")]
    Removed(GroupId),
    /// The entries would leave a gap in the log. Nothing was changed.
    #[error("log of group {group}: cannot append entry {got}, expected entry {expected}; nothing was changed")]
    Hole {
        /// The group.
        group: GroupId,
        /// The expected next index.
        expected: u64,
        /// The index that the caller passed.
        got: u64,
    },
    /// The truncation reaches into purged entries. Nothing was changed.
    #[error("log of group {group}: entry {index} has been purged; nothing was changed")]
    Purged {
        /// The group.
        group: GroupId,
        /// The highest purged index.
        index: u64,
    },
}

impl LogError {
    pub(crate) fn corrupt(place: Place, detail: impl fmt::Display) -> Self {
        Self::Corrupt { place, detail: detail.to_string() }
    }

    pub(crate) fn engine(place: Place, doing: &'static str, detail: impl fmt::Display) -> Self {
        Self::Engine { place, doing, detail: detail.to_string() }
    }

    pub(crate) fn io(place: Place, doing: &'static str, source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
                Self::DiskFull { place, detail: source.to_string() }
            }
            _ => Self::Io { place, doing, source: Arc::new(source) },
        }
    }

    /// Adds a group to the error's location, unless it already has one.
    pub(crate) fn with_group(mut self, group: GroupId) -> Self {
        match &mut self {
            Self::Corrupt { place, .. }
            | Self::CutOff { place, .. }
            | Self::Io { place, .. }
            | Self::DiskFull { place, .. }
            | Self::Engine { place, .. } => {
                place.group.get_or_insert(group);
            }
            _ => {}
        }
        self
    }
}

impl From<LogError> for io::Error {
    fn from(error: LogError) -> Self {
        let kind = match &error {
            LogError::Corrupt { .. } | LogError::CutOff { .. } => io::ErrorKind::InvalidData,
            LogError::DiskFull { .. } => io::ErrorKind::StorageFull,
            LogError::Io { source, .. } => source.kind(),
            LogError::Hole { .. } | LogError::Purged { .. } => io::ErrorKind::InvalidInput,
            LogError::Removed(_) => io::ErrorKind::NotFound,
            LogError::Engine { .. } | LogError::Stopped(_) | LogError::Closed => io::ErrorKind::Other,
        };
        io::Error::new(kind, error)
    }
}
