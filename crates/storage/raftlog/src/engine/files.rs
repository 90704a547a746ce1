//! The numbered files in raft-engine's directory.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use drover_seams::files::sync_and_evict;

use crate::error::{LogError, Place};

/// Suffixes of the append files and the rewrite files. Each kind has its own numbers.
pub const SUFFIXES: [&str; 2] = [".raftlog", ".rewrite"];

/// Checks that the files of each kind have consecutive numbers. raft-engine would ignore all files before a gap, and
/// with them votes and entries.
///
/// A crash leaves no gap: files are created and deleted in order, each step is synced, and recycling is off.
///
/// # Errors
/// Names the first missing file.
pub fn check_consecutive(dir: &Path) -> Result<(), LogError> {
    for suffix in SUFFIXES {
        if let Some(pair) = numbered_files(dir, suffix)?.windows(2).find(|pair| pair[1].0 - pair[0].0 > 1) {
            let missing = Place::file(&dir.join(format!("{:016}{suffix}", pair[0].0 + 1)));
            return Err(LogError::corrupt(missing, "the file is missing, but older and newer ones exist"));
        }
    }
    Ok(())
}

/// Syncs the newest file of each kind and the directory entries that lead to them, and drops them from the page cache.
///
/// Raft treats everything that is recovered as durable. A killed process may have left its last batch in the cache only,
/// and a batch whose sync failed stays there although it will never be written.
///
/// # Errors
/// If the file system fails.
pub fn sync_newest(dir: &Path) -> Result<(), LogError> {
    let mut paths = Vec::new();
    for suffix in SUFFIXES {
        paths.extend(numbered_files(dir, suffix)?.pop().map(|(_, path)| path));
    }
    paths.push(dir.to_owned());
    paths.extend(dir.parent().map(|parent| Path::new(".").join(parent)));
    paths.iter().try_for_each(|path| {
        File::open(path).and_then(|file| sync_and_evict(&file)).map_err(|e| LogError::io(Place::file(path), "sync", e))
    })
}

/// Lists the files of one kind with their numbers, oldest first. `dir` need not exist.
pub fn numbered_files(dir: &Path, suffix: &str) -> Result<Vec<(u64, PathBuf)>, LogError> {
    let failed = |e| LogError::io(Place::file(dir), "list", e);
    if !dir.try_exists().map_err(failed)? {
        return Ok(Vec::new());
    }
    let mut found = Vec::new();
    for item in fs::read_dir(dir).map_err(failed)? {
        let path = item.map_err(failed)?.path();
        let name = path.file_name().and_then(|name| name.to_str()).and_then(|name| name.strip_suffix(suffix));
        if let Some(number) = name.and_then(|digits| digits.parse::<u64>().ok()) {
            found.push((number, path));
        }
    }
    found.sort();
    Ok(found)
}
