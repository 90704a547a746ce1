use std::path::{Path, PathBuf};

/// A directory that holds the files of one snapshot. Dropping it removes the directory.
#[derive(Debug)]
pub struct SnapshotDir {
    path: PathBuf,
}

impl SnapshotDir {
    /// Takes exclusive ownership of the directory at `path`.
    pub fn new(path: PathBuf) -> Self {
        Self { path }
    }

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for SnapshotDir {
    fn drop(&mut self) {
        // Drop cannot return an error. A leftover directory only wastes space, and the next startup removes it.
        let _ = drover_seams::blocking::anywhere(|| std::fs::remove_dir_all(&self.path));
    }
}
