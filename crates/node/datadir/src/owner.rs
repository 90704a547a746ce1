//! The file `OWNER` in `raftlog/` and in `groups/`, which may be volumes of their own. It has the format of `identity`.
//!
//! The file detects that another node's volume is mounted. Without it, this node would vote with the other node's log,
//! use its stamps to wrongly report peers as restored from an old copy, and delete stores that it has no record of.
//! Nodes write the file from cluster version 0.7.

use std::{fs, io};

use crate::{DataDir, DataDirError, GROUPS, Identity, RAFTLOG, durable};

pub(crate) const FILE: &str = "OWNER";

impl DataDir {
    /// Checks that this is still the directory that the process opened, and that no part of it names another owner.
    /// Every step that cannot be undone calls this first.
    ///
    /// # Errors
    /// If that is not so, or cannot be read.
    pub fn check_ownership(&self) -> Result<(), DataDirError> {
        self.home.check_root()?;
        for dir in [RAFTLOG, GROUPS].map(|name| self.root().join(name)) {
            let refusal = |source| DataDirError::Io { doing: "use", path: dir.clone(), source };
            // Compare store ids, because a recovery changes the cluster id but keeps the store id. Ignore a damaged
            // file.
            if let Some(bytes) = durable::if_exists(fs::read(dir.join(FILE))).map_err(refusal)?
                && let Ok(Identity { cluster, node, store, .. }) = Identity::decode(&bytes)
                && store != self.store_id()
            {
                return Err(refusal(io::Error::other(format!(
                    "it belongs to node {node} of cluster {cluster}; nothing was changed. Mount this node's own \
                     volume there"
                ))));
            }
        }
        Ok(())
    }

    /// Names this node as the owner of the log and the stores.
    ///
    /// # Errors
    /// If they have another owner, or a file cannot be written.
    pub fn record_ownership(&self) -> Result<(), DataDirError> {
        self.check_ownership()?;
        let content = self.identity.encode();
        for path in [RAFTLOG, GROUPS].map(|name| self.root().join(name).join(FILE)) {
            if !fs::read(&path).is_ok_and(|found| found == content) {
                durable::write(&path, &content).map_err(|source| DataDirError::Io { doing: "write", path, source })?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{ClusterId, GroupId, NodeId};

    use super::*;

    #[test]
    fn the_stores_of_another_node_are_not_deleted() {
        let root = tempfile::tempdir().unwrap();
        let [mine, other] =
            [1, 2].map(|id| DataDir::open(&root.path().join(id.to_string()), ClusterId([1; 16]), NodeId(id), true));
        let mine = mine.unwrap();
        let other = other.unwrap();
        other.record_ownership().unwrap();
        fs::create_dir(other.group(GroupId(2))).unwrap();
        assert_eq!(other.groups().unwrap(), [GroupId(2)]);
        fs::rename(other.stores(), mine.stores()).unwrap();
        for refused in [mine.remove_group(GroupId(2)), mine.record_ownership()] {
            assert!(refused.unwrap_err().to_string().contains("belongs to node 2"));
        }
        assert!(mine.group(GroupId(2)).exists());
    }
}
