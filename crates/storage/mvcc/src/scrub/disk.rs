//! Reads past the page cache.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::{Advice, OFlags, fadvise};

/// The alignment of a direct read's address, offset and length.
const ALIGNMENT: usize = 4 << 10;
/// The size of one read, which other requests to the disk may have to wait for.
pub const READ_BYTES: usize = 1 << 20;

pub(crate) fn damage(what: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what.into())
}

/// Reads a part of a file from the disk. A direct read leaves the pages that clients use in the cache.
pub fn read(path: &Path, range: Range<usize>) -> io::Result<Vec<u8>> {
    let direct = File::options().read(true).custom_flags(OFlags::DIRECT.bits().cast_signed()).open(path);
    match direct.and_then(|file| read_aligned(&file, &range)) {
        // The file system has no direct reads.
        Err(error) if error.kind() == ErrorKind::InvalidInput => read_aligned(&open_evicted(path)?, &range),
        read => read,
    }
}

fn read_aligned(file: &File, range: &Range<usize>) -> io::Result<Vec<u8>> {
    let padding = range.start % ALIGNMENT;
    let len = (padding + range.len()).next_multiple_of(ALIGNMENT);
    let mut buffer = vec![0_u8; len + ALIGNMENT];
    let start = buffer.as_ptr().align_offset(ALIGNMENT);
    let mut done = 0;
    while done < padding + range.len() {
        let offset = range.start - padding + done;
        match file.read_at(&mut buffer[start + done..start + len.min(done + READ_BYTES)], offset as u64)? {
            0 => return Err(damage(format!("it was truncated before offset {}", range.end))),
            read => done += read,
        }
    }
    buffer.drain(..start + padding);
    buffer.truncate(range.len());
    Ok(buffer)
}

fn open_evicted(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    fadvise(&file, 0, None, Advice::DontNeed)?;
    Ok(file)
}

/// Drops a directory's control files, which have no extension, from the page cache. It reports no error, because files
/// come and go, and the checks that follow read the ones that matter.
pub fn evict_control_files(dir: &Path) {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    // Closing any descriptor of a file releases the process's POSIX locks on it.
    paths
        .filter(|path| path.extension().is_none() && !path.ends_with("LOCK"))
        .for_each(|path| drop(open_evicted(&path)));
}
