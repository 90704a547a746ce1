use std::io;
use std::path::{Path, PathBuf};

use drover_types::advice::REPLACE_NODE;

use super::identity::IdentityError;

/// A failure to open a data directory. Its existing contents are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another process holds the lock.
    #[error(
        "the directory {} is in use{}; stop that process, or use another directory",
        root.display(),
        user.as_ref().map(|user| format!(" by process {user}")).unwrap_or_default()
    )]
    InUse {
        /// The directory.
        root: PathBuf,
        /// The process id of the lock holder, if known.
        user: Option<String>,
    },
    /// The identity file is unreadable, or names another node or cluster.
    #[error("cannot use the data directory {}: {source}; nothing was changed", root.display())]
    Identity {
        /// The directory.
        root: PathBuf,
        /// The cause.
        source: IdentityError,
    },
    /// The directory is not empty but has no identity file.
    #[error(
        "the data directory {} holds {found:?} but no identity file: it was not made by drover, or is damaged; use an empty \
         directory (if a node lost its identity, replace it); nothing was changed. {REPLACE_NODE}",
        root.display()
    )]
    NoIdentity {
        /// The directory.
        root: PathBuf,
        /// The name of one unexpected entry.
        found: String,
    },
    /// The directory already belongs to a node.
    #[error(
        "the data directory {} already belongs to a node: start that node, or use an empty directory; nothing was \
         changed",
        root.display()
    )]
    Taken {
        /// The directory.
        root: PathBuf,
    },
    /// The directory of a founding node is empty, and the operator did not pass `--found`.
    #[error(
        "the data directory {} is empty, and [bootstrap] lists this node as a founder. If the cluster is new, start \
         each founder with --found this once. Otherwise this is not the node's directory: mount its disk, or replace \
         the node; no group was founded. {REPLACE_NODE}",
        root.display()
    )]
    NothingToGoOnWith {
        /// The directory.
        root: PathBuf,
    },
    /// An entry in `groups/` is not the store of a group.
    #[error("{} is not the store of a group; move it away; nothing was changed", path.display())]
    Foreign {
        /// The unexpected entry.
        path: PathBuf,
    },
    /// The `replicas` file is missing or invalid.
    #[error(
        "{}: {what}; restore it from the same directory, or replace the node; nothing was changed. {REPLACE_NODE}",
        path.display()
    )]
    Replicas {
        /// The file.
        path: PathBuf,
        /// The cause.
        what: &'static str,
    },
    /// A file system operation failed.
    #[error("cannot {doing} {}: {source}", path.display())]
    Io {
        /// The operation.
        doing: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

impl DataDirError {
    /// Converts the error of `doing` something to `path`.
    pub(super) fn io(doing: &'static str, path: &Path) -> impl Fn(io::Error) -> Self + Copy {
        move |source| Self::Io { doing, path: path.to_owned(), source }
    }

    pub(super) fn identity(root: &Path, source: IdentityError) -> Self {
        Self::Identity { root: root.to_owned(), source }
    }
}
