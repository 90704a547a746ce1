use std::io;
use std::path::PathBuf;

use drover_datadir::DataDirError;

/// Why a step of a recovery failed. Only the last two leave a change behind.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// A file or directory is not what this step needs.
    #[error("{why}; nothing was changed; {advice}")]
    Refused { why: String, advice: String },
    /// No survivor holds these ranges, and the operator has not accepted that.
    #[error(
        "no survivor holds {ranges}; no plan was written; add the files of more nodes, or pass --accept-empty to \
         recreate these ranges without their data"
    )]
    Unclaimed { ranges: String },
    /// The directory is in use, or its identity is unusable.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// Work on the copies failed.
    #[error("cannot work in {}: {source}; nothing was changed; remove the cause and run the command again", root.display())]
    Failed { root: PathBuf, source: io::Error },
    /// The directory is partly recovered.
    #[error(
        "the recovery of {} stopped partway: {source}; the node cannot start yet; remove the cause and run the command \
         again",
        root.display()
    )]
    Interrupted { root: PathBuf, source: io::Error },
    /// The files of a fork are partly deleted.
    #[error("cannot release the forks in {}: {source}; some files may be gone; remove the cause and run the command again", root.display())]
    Unreleased { root: PathBuf, source: io::Error },
}

pub(crate) fn refused(why: impl Into<String>, advice: impl Into<String>) -> RecoveryError {
    RecoveryError::Refused { why: why.into(), advice: advice.into() }
}
