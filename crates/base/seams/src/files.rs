//! Finds out what the file system really holds: which directory a path leads to, and which bytes are on the disk.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, fadvise};

/// An open handle to a directory, and the path that it was opened by. A mount, unmount or rename can make the path
/// point elsewhere, and writes or deletes by name would then hit another directory.
#[derive(Debug)]
pub struct Anchor {
    path: PathBuf,
    /// Keeps the inode number from being reused.
    dir: File,
    id: (u64, u64),
}

/// Why a path no longer leads to its [`Anchor`].
#[derive(Debug)]
pub enum Displaced {
    /// The directory has been deleted.
    Deleted,
    /// The directory still exists, but another one has its path.
    Replaced,
    /// The path cannot be followed.
    Unreachable(io::Error),
}

impl From<Displaced> for io::Error {
    fn from(displaced: Displaced) -> Self {
        match displaced {
            Displaced::Deleted => io::Error::other("the directory was deleted"),
            Displaced::Replaced => io::Error::other("the path leads to another directory than the one that was opened"),
            Displaced::Unreachable(error) => error,
        }
    }
}

impl Anchor {
    /// Opens the directory at `path`.
    pub fn open(path: &Path) -> io::Result<Self> {
        let dir = File::open(path)?;
        let found = dir.metadata()?;
        Ok(Self { path: path.to_owned(), dir, id: (found.dev(), found.ino()) })
    }

    /// The path that was opened.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Checks that the path still leads to the directory. Blocks.
    pub fn check(&self) -> Result<(), Displaced> {
        match fs::metadata(&self.path) {
            _ if self.dir.metadata().is_ok_and(|own| own.nlink() == 0) => Err(Displaced::Deleted),
            Ok(found) if (found.dev(), found.ino()) == self.id => Ok(()),
            Ok(_) => Err(Displaced::Replaced),
            Err(error) => Err(Displaced::Unreachable(error)),
        }
    }

    /// Makes this the working directory of the process. Relative paths then resolve inside it even if it is moved.
    pub fn enter(&self) -> io::Result<()> {
        Ok(rustix::process::fchdir(&self.dir)?)
    }
}

/// Syncs a file and drops it from the page cache, so that the next read returns what the disk has.
///
/// After a failed sync, Linux keeps the lost pages in its cache and marks them clean. They can still be read, and every
/// later sync succeeds without writing them (Rebello et al., "Can Applications Recover from fsync Failures?", 2020).
pub fn sync_and_evict(file: &File) -> io::Result<()> {
    file.sync_all()?;
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_anchor_tells_a_moved_directory_from_a_replaced_and_a_deleted_one() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("data");
        let away = root.path().join("away");
        fs::create_dir(&path).unwrap();
        let anchor = Anchor::open(&path).unwrap();
        fs::rename(&path, &away).unwrap();
        std::assert_matches!(anchor.check(), Err(Displaced::Unreachable(_)));
        fs::create_dir(&path).unwrap();
        std::assert_matches!(anchor.check(), Err(Displaced::Replaced));
        fs::rename(&away, &path).unwrap();
        anchor.check().unwrap();
        fs::remove_dir(&path).unwrap();
        fs::create_dir(&path).unwrap();
        std::assert_matches!(anchor.check(), Err(Displaced::Deleted));
    }
}
