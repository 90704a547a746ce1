//! Writes a received file without delaying the Raft log.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::OFlags;

/// The alignment of a direct write's address, offset and length.
const ALIGNMENT: usize = 4 << 10;
/// A sync of the log waits for at most one write of this size.
const WRITE_BYTES: usize = 256 << 10;

/// Writes past the page cache where the alignment and the file system allow it. Dirty pages would reach the disk in
/// one burst, and every sync of the log would wait for it.
pub(super) fn write_at(path: &Path, offset: u64, data: &[u8]) -> io::Result<()> {
    if offset.is_multiple_of(ALIGNMENT as u64) && data.len().is_multiple_of(ALIGNMENT) {
        match write_direct(path, offset, data) {
            Err(error) if error.kind() == ErrorKind::InvalidInput => {}
            written => return written,
        }
    }
    open(path, OFlags::empty())?.write_all_at(data, offset)
}

fn write_direct(path: &Path, offset: u64, data: &[u8]) -> io::Result<()> {
    let file = open(path, OFlags::DIRECT)?;
    // The buffer never outgrows this capacity, so it keeps its address.
    let mut buffer: Vec<u8> = Vec::with_capacity(WRITE_BYTES + ALIGNMENT);
    let start = buffer.as_ptr().align_offset(ALIGNMENT);
    data.chunks(WRITE_BYTES).zip((offset..).step_by(WRITE_BYTES)).try_for_each(|(part, offset)| {
        buffer.resize(start, 0);
        buffer.extend_from_slice(part);
        file.write_all_at(&buffer[start..], offset)
    })
}

fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(false).custom_flags(flags.bits().cast_signed()).open(path)
}

pub(super) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Removes a file if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
