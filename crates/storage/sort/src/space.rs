//! Limits the disk space and the number of scratch files.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

/// Each file takes a file descriptor.
const MAX_FILES: usize = 512;
/// The directory of [`ScratchDir::temporary`] without `$TMPDIR`. On many systems, `/tmp` is in memory.
const DEFAULT_DIRECTORY: &str = "/var/tmp";
/// [`ScratchDir::temporary`] leaves this much to other programs, or half of the free space if that is less.
const SPARE_BYTES: u64 = 64 << 30;

/// The disk space that the scratch files of a process share.
#[derive(Debug)]
pub struct ScratchSpace {
    usage: Mutex<Usage>,
}

#[derive(Debug)]
struct Usage {
    limit_bytes: u64,
    bytes: u64,
    files: usize,
}

impl ScratchSpace {
    /// Creates a space of `limit_bytes`.
    pub fn new(limit_bytes: u64) -> Arc<Self> {
        Arc::new(Self { usage: Mutex::new(Usage { limit_bytes, bytes: 0, files: 0 }) })
    }

    /// Changes the limit. If the files exceed it, their owners should drop them.
    pub fn set_limit(&self, bytes: u64) {
        self.usage.lock().limit_bytes = bytes;
    }

    /// The size of all files.
    pub fn used_bytes(&self) -> u64 {
        self.usage.lock().bytes
    }
}

/// Where a replica or a tool creates scratch files.
#[derive(Debug, Clone)]
pub struct ScratchDir {
    /// The space that they count against.
    pub space: Arc<ScratchSpace>,
    /// On a file system without `O_TMPFILE`, each file has a name for a moment, while it is still empty.
    pub path: PathBuf,
}

impl ScratchDir {
    /// The directory for a tool's files: `$TMPDIR`, or else `/var/tmp`. They never fill its disk, which a node may share.
    pub fn temporary() -> Self {
        let named = std::env::var_os("TMPDIR").filter(|path| !path.is_empty());
        let path = PathBuf::from(named.unwrap_or_else(|| DEFAULT_DIRECTORY.into()));
        // If the directory is unusable, creating the first file says why. A small sort needs none.
        let free_bytes =
            rustix::fs::statvfs(path.as_path()).map_or(u64::MAX, |stat| stat.f_bavail.saturating_mul(stat.f_frsize));
        Self { space: ScratchSpace::new(free_bytes - SPARE_BYTES.min(free_bytes / 2)), path }
    }
}

/// One file's part of a [`ScratchSpace`]. Dropping it returns that part.
#[derive(Debug)]
pub(crate) struct Reservation {
    space: Arc<ScratchSpace>,
    bytes: u64,
}

impl Reservation {
    pub(crate) fn new(space: &Arc<ScratchSpace>) -> io::Result<Self> {
        let mut usage = space.usage.lock();
        if usage.files == MAX_FILES || usage.bytes >= usage.limit_bytes {
            return Err(used_up());
        }
        usage.files += 1;
        Ok(Self { space: Arc::clone(space), bytes: 0 })
    }

    pub(crate) fn grow(&mut self, bytes: u64) -> io::Result<()> {
        let mut usage = self.space.usage.lock();
        if usage.bytes + bytes > usage.limit_bytes {
            return Err(used_up());
        }
        usage.bytes += bytes;
        self.bytes += bytes;
        Ok(())
    }

    pub(crate) fn shrink(&mut self, bytes: u64) {
        self.space.usage.lock().bytes -= bytes;
        self.bytes -= bytes;
    }

    pub(crate) fn is_space_exceeded(&self) -> bool {
        let usage = self.space.usage.lock();
        usage.bytes > usage.limit_bytes
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut usage = self.space.usage.lock();
        usage.bytes -= self.bytes;
        usage.files -= 1;
    }
}

fn used_up() -> io::Error {
    io::Error::new(ErrorKind::StorageFull, "the space for scratch files is used up")
}
