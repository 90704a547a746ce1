//! All I/O. `namespace` makes the requests, and `directory` adds what a file system lacks.
//!
//! A [`Store`] is an object store or a directory, and a namespace is one journal's objects in it. Either kind must
//! offer conditional writes, and strongly consistent reads and listings.
//!
//! The rollup is replaced only if it is still the one that the caller read, so a slow compactor cannot overwrite a
//! newer one. An object store checks this with a conditional PUT, and a directory with a lock and the generation.

mod directory;
mod namespace;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) use namespace::{Namespace, StoredRollup};
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;

use crate::{Error, Result};

/// Where journals live. One store can hold many namespaces, and other objects beside them.
#[derive(Clone)]
pub struct Store {
    objects: Arc<dyn ObjectStore>,
    directory: Option<PathBuf>,
}

impl Store {
    /// Uses an object store such as S3. It must have conditional PUT, and strongly consistent GET and LIST.
    ///
    /// For a file system use [`Store::directory`]: a bare `LocalFileSystem` cannot compact.
    pub fn new(objects: Arc<dyn ObjectStore>) -> Self {
        Self { objects, directory: None }
    }

    /// Creates an empty store in memory, which its clones share.
    pub fn memory() -> Self {
        Self::new(Arc::new(InMemory::new()))
    }

    /// Uses an existing directory, and syncs every write to disk. The file system must have `flock` and hard links.
    pub fn directory(path: impl AsRef<Path>) -> Result<Self> {
        let path = path.as_ref();
        let root = path.read_dir().and_then(|_| path.canonicalize());
        let root = root.map_err(|error| directory::failed("open", path, error))?;
        let files =
            LocalFileSystem::new_with_prefix(&root).map_err(|error| Error::store("open", path.display(), error))?;
        Ok(Self { objects: Arc::new(files.with_fsync(true)), directory: Some(root) })
    }

    /// Like [`Store::directory`], but first creates the directory and its parents if they are missing.
    pub fn create_directory(path: impl AsRef<Path>) -> Result<Self> {
        let path = path.as_ref();
        directory::create(path).map_err(|error| directory::failed("create", path, error))?;
        Self::directory(path)
    }

    /// The underlying store, for the application's other objects.
    pub fn objects(&self) -> &Arc<dyn ObjectStore> {
        &self.objects
    }

    /// Names the cause if a `PutMode::Create` failed because a directory has no hard links. Keeps other errors.
    pub fn explain_create(error: object_store::Error) -> object_store::Error {
        directory::explain_link(error)
    }

    /// Wraps the underlying store, for example to count or throttle requests.
    ///
    /// In a directory, compaction replaces the rollup file directly, so the wrapper must not change paths or bytes.
    #[must_use]
    pub fn layer(self, wrap: impl FnOnce(Arc<dyn ObjectStore>) -> Arc<dyn ObjectStore>) -> Self {
        Self { objects: wrap(self.objects), directory: self.directory }
    }
}

/// Omits the client's configuration, which may hold credentials.
impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Store({})", self.objects)
    }
}
