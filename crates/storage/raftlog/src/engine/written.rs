//! Remembers what the engine has written to each file. The files alone cannot show that their ends were lost.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use parking_lot::Mutex;

use super::torn::intact_len;

/// The files in use. A file is listed after its creation, and until just before its deletion.
pub type WrittenFiles = Arc<Mutex<BTreeMap<PathBuf, LogFile>>>;

/// A file of an open log. Its checks report damage as [`io::ErrorKind::InvalidData`] or [`io::ErrorKind::NotFound`].
#[derive(Debug, Clone)]
pub struct LogFile {
    /// The file's location.
    pub path: PathBuf,
    /// The end of the last batch. The bytes before it never change.
    pub bytes: usize,
    inode: u64,
}

impl LogFile {
    pub(super) fn of(path: &Path) -> io::Result<Self> {
        fs::metadata(path).map(|found| Self { path: path.to_owned(), bytes: found.len() as usize, inode: found.ino() })
    }

    /// Checks that the file was not deleted, replaced or truncated. Blocks.
    pub fn check_present(&self) -> io::Result<()> {
        match Self::of(&self.path)? {
            found if found.inode != self.inode => damage("it was replaced by another file".to_owned()),
            found if found.bytes < self.bytes => damage(format!("it was truncated at byte {}", found.bytes)),
            _ => Ok(()),
        }
    }

    /// Checks the file's first [`LogFile::bytes`].
    pub fn check_content(&self, content: &[u8]) -> io::Result<()> {
        let number = self.path.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok());
        match intact_len(content, number.ok_or(io::ErrorKind::InvalidFilename)? as u32) {
            end if end < self.bytes => damage(format!("invalid batch at byte {end}")),
            _ => Ok(()),
        }
    }
}

fn damage(what: String) -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::InvalidData, what))
}
