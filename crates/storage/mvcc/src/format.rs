//! The store's format version. It is kept in a `FORMAT` file next to RocksDB's files, so it can be checked before the
//! database is opened. The database holds the same number, which reveals a lost or mismatched file.
//!
//! ```text
//! FORMAT: "drover-store 1\n"
//! ```
//!
//! The file is written before a database is created and after a checkpoint is complete, so a directory with RocksDB
//! files but no `FORMAT` is not a store.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::Path;

use crate::error::StoreError;
use crate::install::sync_dir;

/// The format this build writes, and the newest it reads.
pub(crate) const CURRENT: u32 = 1;
pub(crate) const FILE: &str = "FORMAT";
const MAGIC: &str = "drover-store ";
/// RocksDB's pointer to its manifest. Its presence means that a database exists.
const DATABASE_MARK: &str = "CURRENT";

/// Whether `dir` has a store that this build can read, without opening the database. A store whose creation was
/// interrupted counts as none.
pub(crate) fn has_store(dir: &Path) -> Result<bool, StoreError> {
    let has_database = dir.join(DATABASE_MARK).try_exists().map_err(|e| StoreError::io("reading", dir, &e))?;
    let file = dir.join(FILE);
    let bytes = match fs::read(&file) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() != ErrorKind::NotFound => return Err(StoreError::io("reading", &file, &e)),
        Err(_) if has_database => return Err(StoreError::not_a_store(dir, "its FORMAT file is missing")),
        Err(_) => return Ok(false),
    };
    check_version(dir, parse(&bytes).ok_or_else(|| StoreError::not_a_store(dir, "its FORMAT file is damaged"))?)?;
    // An interrupted creation leaves no table files. If there are any, a database existed here, and creating a new one
    // would silently lose them.
    if !has_database && has_tables(dir)? {
        let message = format!("{} has table files, but its {DATABASE_MARK} file is missing", dir.display());
        return Err(StoreError::Corruption { message });
    }
    Ok(has_database)
}

/// Like [`has_store`], but a directory without a store is an error.
pub(crate) fn require_store(dir: &Path) -> Result<(), StoreError> {
    if has_store(dir)? { Ok(()) } else { Err(StoreError::not_a_store(dir, "the directory contains no database")) }
}

fn has_tables(dir: &Path) -> Result<bool, StoreError> {
    let failed = |e| StoreError::io("listing", dir, &e);
    for entry in fs::read_dir(dir).map_err(failed)? {
        if Path::new(&entry.map_err(failed)?.file_name()).extension().is_some_and(|e| e == "sst") {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Rejects format versions that this build does not support.
pub(crate) fn check_version(dir: &Path, found: u32) -> Result<(), StoreError> {
    match found {
        CURRENT => Ok(()),
        newer if newer > CURRENT => Err(StoreError::NewerFormat { path: dir.to_owned(), found: newer, known: CURRENT }),
        older => Err(StoreError::not_a_store(dir, format!("invalid format version {older}"))),
    }
}

/// Durably writes the `FORMAT` file.
pub(crate) fn write(dir: &Path) -> Result<(), StoreError> {
    let path = dir.join(FILE);
    let temporary = dir.join("FORMAT.tmp");
    let written = File::create(&temporary).and_then(|mut file| {
        file.write_all(current().as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, &path)
    });
    written.map_err(|e| StoreError::io("writing", &path, &e))?;
    sync_dir(dir)
}

/// Returns the contents of the `FORMAT` file that this build writes.
pub(crate) fn current() -> String {
    format!("{MAGIC}{CURRENT}\n")
}

/// Parses the version from the contents of a `FORMAT` file.
pub(crate) fn parse(bytes: &[u8]) -> Option<u32> {
    std::str::from_utf8(bytes).ok()?.strip_prefix(MAGIC)?.strip_suffix('\n')?.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn format_file_matches_golden_bytes() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(has_store(dir.path()), Ok(false));
        write(dir.path()).unwrap();
        assert_eq!(fs::read(dir.path().join("FORMAT")).unwrap(), b"drover-store 1\n");
        assert_eq!(has_store(dir.path()), Ok(false));
        fs::write(dir.path().join("CURRENT"), "x").unwrap();
        assert_eq!(has_store(dir.path()), Ok(true));
    }

    #[test]
    fn newer_damaged_and_missing_format_files_are_distinguished() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("CURRENT"), "x").unwrap();
        assert!(has_store(dir.path()).unwrap_err().to_string().contains("FORMAT file is missing"));
        fs::write(dir.path().join("FORMAT"), "drover-store 2\n").unwrap();
        let newer = has_store(dir.path()).unwrap_err();
        std::assert_matches!(newer, StoreError::NewerFormat { found: 2, known: 1, .. });
        assert!(newer.to_string().contains("run a newer build"), "{newer}");
        for bad in ["drover-store 0\n", "drover-store 1", "", "drover-store x\n", "drover-store 99999999999\n"] {
            fs::write(dir.path().join("FORMAT"), bad).unwrap();
            assert!(matches!(has_store(dir.path()), Err(StoreError::NotAStore { .. })), "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let _ = parse(&bytes);
        }
    }
}
