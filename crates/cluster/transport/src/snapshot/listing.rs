//! Verifies and checksums the files of an outgoing snapshot. A later attempt reads only the files that are new.

use std::collections::HashMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use drover_types::{NodeId, Reason};
use tokio::sync::{Semaphore, watch};

use super::manifest::{self, Content, ManifestFile};
use super::send::pooled;
use crate::CallError;
use crate::network::SnapshotCheck;

/// A listing that reads more than this many bytes waits for its turn.
const LARGE: u64 = 64 << 20;

/// A file's name, inode and size.
type FileId = (PathBuf, u64, u64);

/// Lists the snapshots for one replica.
pub(crate) struct Listing {
    /// It pauses between its reads, and so paces the listing.
    check: Option<SnapshotCheck>,
    /// The table files that were read. Checkpoints link to them, and a store never changes one or reuses its name.
    known: HashMap<FileId, Content>,
}

impl Listing {
    pub(crate) fn new(check: Option<SnapshotCheck>) -> Self {
        Self { check, known: HashMap::new() }
    }

    /// Lists the files under `dir` for `node`, sorted by name. Publishes the whole list in `listed`, and then each
    /// checksum once its file has passed the check. If it is cancelled, the files that it has read stay known.
    pub(super) async fn read(
        &mut self,
        node: NodeId,
        dir: &Path,
        turns: &Semaphore,
        listed: &watch::Sender<Vec<ManifestFile>>,
    ) -> Result<(), CallError> {
        let unreadable = |error: io::Error| {
            CallError::not_sent(node, Reason::Internal, format!("the snapshot cannot be read: {error}"))
        };
        let root = dir.to_owned();
        let found = pooled(move || manifest::list(&root)).await.map_err(unreadable)?;
        let ids: Vec<FileId> = found.into_iter().map(|(name, file)| (name, file.ino(), file.len())).collect();
        self.known.retain(|id, _| ids.binary_search(id).is_ok());
        let new_bytes: u64 = ids.iter().filter(|id| !self.known.contains_key(*id)).map(|(_, _, bytes)| bytes).sum();
        let _turn = if new_bytes > LARGE { Some(turns.acquire().await) } else { None };
        let mut files = Vec::new();
        for id in &ids {
            let content = self.known.get(id).copied().unwrap_or(Content::unread(id.2));
            files.push(ManifestFile { name: id.0.clone(), content });
        }
        listed.send_replace(files);
        for (at, id) in ids.into_iter().enumerate() {
            if self.known.contains_key(&id) {
                continue;
            }
            let path = dir.join(&id.0);
            if let Some(check) = &self.check {
                check(path.clone()).await.map_err(|why| CallError::not_sent(node, Reason::ReplicaStopped, why))?;
            }
            let content = pooled(move || manifest::checksum(&path)).await.map_err(unreadable)?;
            if manifest::is_table(&id.0) {
                self.known.insert(id, content);
            }
            listed.send_modify(|files| files[at].content = content);
        }
        Ok(())
    }

    /// Makes the next listing read a file again.
    pub(super) fn forget(&mut self, name: &Path) {
        self.known.retain(|(known, _, _), _| known != name);
    }
}
