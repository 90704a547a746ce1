//! Tracks the directory that the process has locked, even if its path later points elsewhere.

use std::io;
use std::path::{Path, PathBuf};

use drover_guards::{self as guards, Guard};
use drover_seams::files::{Anchor, Displaced};

use crate::{DataDirError, DirLock, durable};

/// A locked directory.
#[derive(Debug)]
pub(crate) struct Home {
    /// The path through which files are opened: the given one, or `.` after [`Home::enter`].
    pub root: PathBuf,
    /// The open directory, with the absolute form of the given path.
    pub anchor: Anchor,
    is_entered: bool,
    _lock: DirLock,
}

impl Home {
    /// Creates `root` if necessary and locks it.
    pub fn open(root: &Path) -> Result<Self, DataDirError> {
        durable::create_dir_all(root).map_err(DataDirError::io("create", root))?;
        let anchor =
            std::path::absolute(root).and_then(|path| Anchor::open(&path)).map_err(DataDirError::io("open", root))?;
        Ok(Self { root: root.to_owned(), anchor, is_entered: false, _lock: DirLock::acquire(root)? })
    }

    /// Makes it the working directory, and opens its files by relative paths from now on.
    pub fn enter(&mut self) -> Result<(), DataDirError> {
        // Check first that the path still points here, so that earlier reads came from this directory.
        self.check_root()?;
        if !guards::on(Guard::DirectoryEntered) {
            return Ok(());
        }
        self.anchor.enter().map_err(|source| self.unusable(source))?;
        self.root = PathBuf::from(".");
        self.is_entered = true;
        Ok(())
    }

    /// Checks that [`Home::root`] leads to the locked directory.
    pub fn check_root(&self) -> Result<(), DataDirError> {
        match self.anchor.check() {
            Err(Displaced::Replaced | Displaced::Unreachable(_)) if self.is_entered => Ok(()),
            checked => checked.map_err(|displaced| self.unusable(displaced.into())),
        }
    }

    pub fn unusable(&self, source: io::Error) -> DataDirError {
        DataDirError::Io { doing: "use", path: self.anchor.path().to_owned(), source }
    }
}
