//! Conditional replacement and durability on a file system.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::format::Rollup;
use crate::{Error, Result};

pub(super) fn failed(verb: &str, path: &Path, error: io::Error) -> Error {
    let cause = match error.kind() {
        io::ErrorKind::NotFound => {
            object_store::Error::NotFound { path: path.display().to_string(), source: error.into() }
        }
        _ => object_store::Error::Generic { store: "LocalFileSystem", source: error.into() },
    };
    Error::store(verb, path.display(), cause)
}

/// `LocalFileSystem` reports a failed `link` as a failed rename, in an error type that is private.
pub(super) fn explain_link(error: object_store::Error) -> object_store::Error {
    let object_store::Error::Generic { store, source } = &error else { return error };
    let cause = source.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    // FAT answers EPERM, and network and FUSE mounts EOPNOTSUPP or ENOSYS.
    let refusal =
        cause.filter(|cause| matches!(cause.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported));
    let Some(cause) = refusal.filter(|_| source.to_string().starts_with("Unable to rename")) else { return error };
    let why = format!(
        "the file system refuses hard links, which keep concurrent writers apart: {cause}; use one that has them, \
         such as ext4, XFS or NFS, or an S3 bucket"
    );
    object_store::Error::Generic { store, source: why.into() }
}

/// Creates a directory and its parents durably.
pub(super) fn create(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|ancestor| !ancestor.exists()).count();
    fs::create_dir_all(&path)?;
    path.ancestors().skip(1).take(missing).try_for_each(|parent| File::open(parent)?.sync_all())
}

/// Replaces the rollup if it still has this generation, and returns whether it did. A file's ETag would not do,
/// because inode, time and size can all repeat.
pub(super) async fn replace_rollup(namespace: PathBuf, generation: u64, bytes: Vec<u8>) -> Result<bool> {
    // One blocking task does all steps, so that cancellation cannot release the lock before the rename.
    blocking(move || {
        let [lock, rollup, staged] = ["lock", "rollup", "rollup.new"].map(|name| namespace.join(name));
        let held = File::create(&lock).and_then(|file| file.lock().map(|()| file));
        let _held = held.map_err(|error| failed("lock", &lock, error))?;
        let current = fs::read(&rollup).map_err(|error| failed("read", &rollup, error))?;
        if Rollup::decode(&rollup.to_string_lossy(), &current)?.generation != generation {
            return Ok(false);
        }
        let written = File::create(&staged).and_then(|mut file| file.write_all(&bytes).and_then(|()| file.sync_all()));
        if let Err(error) = written.and_then(|()| fs::rename(&staged, &rollup)) {
            // Frees space on a full disk. A leftover is harmless, since the next attempt overwrites it.
            let _ = fs::remove_file(&staged);
            return Err(failed("write", &rollup, error));
        }
        Ok(true)
    })
    .await
}

/// Makes the directory's renames durable.
pub(super) async fn sync(path: PathBuf) -> Result<()> {
    blocking(move || File::open(&path).and_then(|file| file.sync_all()).map_err(|error| failed("sync", &path, error)))
        .await
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Error::store("finish", "a file operation", error.into()))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn exactly_one_of_many_concurrent_replacements_wins() {
        let dir = tempfile::tempdir().unwrap();
        let rollup = |generation| Rollup { generation, ..Rollup::default() }.encode();
        fs::write(dir.path().join("rollup"), rollup(1)).unwrap();
        for generation in 1..10 {
            let racers = (0..8).map(|_| replace_rollup(dir.path().into(), generation, rollup(generation + 1)));
            let results = futures::future::try_join_all(racers).await.unwrap();
            assert_eq!(results.into_iter().filter(|&won| won).count(), 1);
        }
    }
}
