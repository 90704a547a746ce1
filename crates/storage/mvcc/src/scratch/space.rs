//! Limits the disk space and the number of a node's scratch files.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

/// Each file takes a file descriptor.
const MAX_FILES: usize = 512;

/// The disk space that the scratch files of a node share.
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

/// Where one replica creates scratch files.
#[derive(Debug, Clone)]
pub struct ScratchDir {
    /// The space that they count against.
    pub space: Arc<ScratchSpace>,
    /// A directory that startup empties. On a file system without `O_TMPFILE`, each file has a name for a moment.
    pub path: PathBuf,
}

/// One file's part of a [`ScratchSpace`]. Dropping it returns that part.
#[derive(Debug)]
pub(super) struct Reservation {
    space: Arc<ScratchSpace>,
    bytes: u64,
}

impl Reservation {
    pub(super) fn new(space: &Arc<ScratchSpace>) -> io::Result<Self> {
        let mut usage = space.usage.lock();
        if usage.files == MAX_FILES || usage.bytes >= usage.limit_bytes {
            return Err(used_up());
        }
        usage.files += 1;
        Ok(Self { space: Arc::clone(space), bytes: 0 })
    }

    pub(super) fn grow(&mut self, bytes: u64) -> io::Result<()> {
        let mut usage = self.space.usage.lock();
        if usage.bytes + bytes > usage.limit_bytes {
            return Err(used_up());
        }
        usage.bytes += bytes;
        self.bytes += bytes;
        Ok(())
    }

    pub(super) fn is_space_exceeded(&self) -> bool {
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
