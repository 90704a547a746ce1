//! Opens a directory without knowing its owner.
//!
//! An empty directory stores its id in `identity.pending`, an identity with zero for the cluster and the node. The
//! catalog assigns one node id per store id, so a registration that is repeated after a crash returns the same id.

use std::fs;
use std::path::Path;

use drover_types::{ClusterId, NodeId, StoreId};

use super::{
    DIRECTORY_FORMAT, DataDir, DataDirError, Identity, NewDataDir, read_first_identity, read_identity, refuse_foreign,
    write_identity,
};
use crate::durable;
use crate::home::Home;

const PENDING: &str = "identity.pending";
/// What a directory may hold while it waits for a cluster.
pub(super) const FILES: [&str; 4] = [PENDING, "identity.pending.tmp", "start.toml", "start.toml.tmp"];

/// A locked data directory.
#[derive(Debug)]
pub enum Opened {
    /// It belongs to a node.
    Owned(DataDir),
    /// It has only a durable store id.
    Empty(NewDataDir),
}

impl Opened {
    /// The node's directory, or the empty one.
    pub fn owned(self) -> Result<DataDir, NewDataDir> {
        match self {
            Opened::Owned(data) => Ok(data),
            Opened::Empty(empty) => Err(empty),
        }
    }

    /// Creates `root` if necessary and locks it.
    pub fn open(root: &Path) -> Result<Self, DataDirError> {
        let home = Home::open(root)?;
        if let Some(identity) = read_identity(root)? {
            return owned(home, identity, false).map(Self::Owned);
        }
        refuse_foreign(root, &FILES)?;
        let store = read_first_identity(root, &[PENDING])?.map_or_else(|| StoreId(rand::random()), |found| found.store);
        let pending = Identity { format: DIRECTORY_FORMAT, cluster: ClusterId([0; 16]), node: NodeId(0), store };
        home.check_root()?;
        // Write it again even if it exists, because a killed process may not have synced it.
        durable::write(&root.join(PENDING), &pending.encode()).map_err(DataDirError::io("write to", root))?;
        Ok(Self::Empty(NewDataDir { home, store }))
    }
}

impl NewDataDir {
    /// The path of the directory, which is `.` after [`NewDataDir::enter`].
    pub fn root(&self) -> &Path {
        &self.home.root
    }

    /// See [`DataDir::enter`].
    pub fn enter(&mut self) -> Result<(), DataDirError> {
        self.home.enter()
    }

    /// Checks that the given path still leads to this directory, and that it is still empty. A volume that is mounted
    /// late has the node's real files.
    pub fn check_unclaimed(&self) -> Result<(), DataDirError> {
        self.home.anchor.check().map_err(|displaced| self.home.unusable(displaced.into()))?;
        refuse_foreign(self.root(), &FILES)
    }

    /// Like [`NewDataDir::claim`], but keeps the lock.
    pub fn into_owned(self, cluster: ClusterId, node: NodeId) -> Result<DataDir, DataDirError> {
        self.check_unclaimed()?;
        let identity = write_identity(self.root(), cluster, node, self.store)?;
        owned(self.home, identity, true)
    }
}

fn owned(home: Home, identity: Identity, created: bool) -> Result<DataDir, DataDirError> {
    let data = DataDir { home, identity, created, may_be_new: true }.with_layout()?;
    let root = data.root();
    // Otherwise a directory that loses its other files would return as the same node, without its votes.
    let path = root.join(PENDING);
    let removed = fs::remove_file(&path).and_then(|()| durable::sync_dir(root));
    durable::if_exists(removed).map_err(|source| DataDirError::Io { doing: "remove", path, source })?;
    Ok(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_id_survives_restarts_but_not_the_loss_of_the_identity() {
        let temp = tempfile::tempdir().unwrap();
        let empty = || match Opened::open(temp.path()).unwrap() {
            Opened::Empty(empty) => empty,
            Opened::Owned(data) => panic!("{data:?}"),
        };
        let store = empty().store_id();
        assert_eq!(empty().into_owned(ClusterId([1; 16]), NodeId(2)).unwrap().store_id(), store);
        std::assert_matches!(Opened::open(temp.path()), Ok(Opened::Owned(data)) if data.identity().node == NodeId(2));
        fs::remove_file(temp.path().join("identity.new")).unwrap();
        std::assert_matches!(Opened::open(temp.path()), Err(DataDirError::NoIdentity { .. }));
        for dir in ["raftlog", "groups", "snapshots"] {
            fs::remove_dir(temp.path().join(dir)).unwrap();
        }
        assert_ne!(empty().store_id(), store);
    }
}
