//! Reads a directory as a start would, without creating, locking or changing it. Its node may be running.

use std::fs;
use std::path::{Path, PathBuf};

use drover_types::{ClusterId, NodeId};
use rustix::fs::{Access, access};

use super::{
    DataDirError, Identity, NODES, PEERS, offline, parse_nodes, pending, read_identity, read_promise, refuse_foreign,
};

/// What a directory that belongs to a node says about it.
#[derive(Debug)]
pub struct Inspected {
    /// The owner.
    pub identity: Identity,
    /// The number of saved node addresses.
    pub known_nodes: usize,
    /// See [`super::DataDir::was_recovered`].
    pub was_recovered: bool,
    /// See [`super::DataDir::peers`].
    pub peers: PathBuf,
}

impl Inspected {
    /// Returns `None` if `root` is empty or could be created. `owner` has the configured ids, if there are any.
    ///
    /// # Errors
    /// What a start would report.
    pub fn read(root: &Path, owner: Option<(ClusterId, NodeId)>) -> Result<Option<Self>, DataDirError> {
        let existing = root.ancestors().find(|path| path.symlink_metadata().is_ok()).unwrap_or(Path::new("."));
        // The dot makes a file fail too.
        access(existing.join("."), Access::WRITE_OK | Access::EXEC_OK).map_err(|errno| DataDirError::Io {
            doing: "write to",
            path: existing.to_owned(),
            source: errno.into(),
        })?;
        if existing != root {
            return Ok(None);
        }
        let Some(identity) = read_identity(root)? else {
            return refuse_foreign(root, if owner.is_some() { &[] } else { &pending::FILES }).map(|()| None);
        };
        if let Some((cluster, node)) = owner {
            identity.check_owner(cluster, node).map_err(|error| DataDirError::identity(root, error))?;
        }
        read_promise(root)?;
        let known_nodes = parse_nodes(&fs::read(root.join(NODES)).unwrap_or_default()).len();
        let was_recovered = root.join(offline::RECOVERED).exists();
        Ok(Some(Self { identity, known_nodes, was_recovered, peers: root.join(PEERS) }))
    }
}
