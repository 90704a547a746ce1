use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

/// A directory that holds the files of one snapshot. Dropping it removes the directory.
#[derive(Debug)]
pub struct SnapshotDir {
    path: PathBuf,
    alive: Arc<()>,
    has_checked_tables: bool,
}

impl SnapshotDir {
    /// Takes exclusive ownership of the directory at `path`.
    pub fn new(path: PathBuf) -> Self {
        Self { path, alive: Arc::default(), has_checked_tables: false }
    }

    /// Records that the blocks and rows of every table file are valid, so the installation need not read them again.
    pub fn mark_tables_checked(&mut self) {
        self.has_checked_tables = true;
    }

    /// See [`SnapshotDir::mark_tables_checked`].
    pub fn has_checked_tables(&self) -> bool {
        self.has_checked_tables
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
