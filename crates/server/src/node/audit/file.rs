//! The file that a collector reads. Every call may block.

use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, FileTypeExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Checks that the file can be opened. A named pipe is exempt, because opening it waits for its reader.
pub fn check(path: &Path) -> io::Result<()> {
    if path.metadata().is_ok_and(|file| file.file_type().is_fifo()) { Ok(()) } else { append(path, "") }
}

/// Durably appends whole `lines`. The path `-` is standard output.
///
/// The file is opened for each call, so a rotation may rename, truncate or delete it without telling the node.
pub fn append(path: &Path, lines: &str) -> io::Result<()> {
    if path == Path::new("-") {
        return io::stdout().write_all(lines.as_bytes());
    }
    let is_new = !path.exists();
    let mut file = File::options().append(true).create(true).mode(0o640).open(path)?;
    if is_new {
        // The umask may have taken the access of the group, through which a collector reads.
        file.set_permissions(Permissions::from_mode(0o640))?;
    }
    let metadata = file.metadata()?;
    let mut last = [0];
    // A crash or a full disk may have left part of a line, which must not spoil the next one.
    if metadata.len() > 0 && File::open(path)?.read_at(&mut last, metadata.len() - 1)? == 1 && last != *b"\n" {
        file.write_all(b"\n")?;
    }
    file.write_all(lines.as_bytes())?;
    if metadata.is_file() && !lines.is_empty() { file.sync_data() } else { Ok(()) }
}
