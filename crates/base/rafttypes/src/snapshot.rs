use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

/// A directory that holds the files of one snapshot. Dropping it removes the directory.
#[derive(Debug)]
pub struct SnapshotDir {
    path: PathBuf,
    alive: Arc<()>,
}

impl SnapshotDir {
    /// Takes exclusive ownership of the directory at `path`.
    pub fn new(path: PathBuf) -> Self {
        Self { path, alive: Arc::default() }
    }

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a reference that dangles once the directory is dropped.
    pub fn lifetime(&self) -> Weak<()> {
        Arc::downgrade(&self.alive)
    }
}

impl Drop for SnapshotDir {
    fn drop(&mut self) {
        // Drop cannot return an error. A leftover directory only wastes space, and the next startup removes it.
        let _ = drover_seams::blocking::anywhere(|| std::fs::remove_dir_all(&self.path));
    }
}
