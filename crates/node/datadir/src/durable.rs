//! Crash-safe file operations.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The temporary file that [`write`] renames to `path`. A crash may leave it behind; it is safe to ignore.
pub fn temporary_name(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".tmp");
    path.with_file_name(name)
}

/// Atomically replaces the content of `path`. On success the new content is durable. A failure or crash before the
/// rename leaves `path` unchanged.
///
/// # Errors
/// If a file system operation fails.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    replace(path, content, |temporary| {
        // The root of a volume may be open to all users, and a recovery's plan has keys and the hashes of tokens.
        File::options().write(true).create(true).truncate(true).mode(0o660).open(temporary)
    })
}

/// Like [`write`], for a file outside a data directory that only its owner may read.
///
/// # Errors
/// If a file system operation fails.
pub fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    replace(path, content, create_private)
}

/// Creates a file that only its owner can read. It deletes an existing one, which another user may have open.
///
/// # Errors
/// If a file system operation fails.
pub fn create_private(path: &Path) -> io::Result<File> {
    if_exists(fs::remove_file(path))?;
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

/// The result of an operation, or `None` if its file does not exist.
///
/// # Errors
/// Any other error of the operation.
pub fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn replace(path: &Path, content: &[u8], create: fn(&Path) -> io::Result<File>) -> io::Result<()> {
    let temporary = temporary_name(path);
    let mut file = create(&temporary)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    sync_dir(path.parent().unwrap_or(Path::new(".")))
}

/// Makes creations, renames and deletions in a directory durable.
///
/// # Errors
/// If the directory cannot be opened or synced.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
    File::open(dir)?.sync_all()
}

/// Durably creates a directory to which only its owner has access. Missing parents get the default mode.
///
/// # Errors
/// If a file system operation fails.
pub fn create_dir_all(dir: &Path) -> io::Result<()> {
    create_with_mode(dir, 0o700)
}

fn create_with_mode(dir: &Path, mode: u32) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let parent = dir.parent().unwrap_or(Path::new("."));
    if !parent.as_os_str().is_empty() {
        create_with_mode(parent, 0o777)?;
    }
    match fs::DirBuilder::new().mode(mode).create(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    sync_dir(parent)
}
