//! Creates checkpoints of a store and validates them before use.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_types::DataKey;
use rocksdb::checkpoint::Checkpoint;

use crate::bounds::PhysicalRange;
use crate::engine::{self, Db, Family, handle};
use crate::env::{EnvResources, StoreEnvOptions};
use crate::error::StoreError;
use crate::format;
use crate::meta::{APPLIED_KEY, FORMAT_KEY};
use crate::record::{decode_kept_key, decode_record_key};
use crate::scrub::table::Table;
use crate::value::unframed;
use crate::view::{Caching, View};

/// A summary of a checkpoint's contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckpointInfo {
    /// The encoded `AppliedState`; `None` if nothing was applied.
    pub applied_state: Option<Bytes>,
    /// Number of rows in all column families.
    pub rows: u64,
    /// Number of table files.
    pub files: u64,
    /// Total size of the table files.
    pub bytes: u64,
}

/// Rate limit for reading a checkpoint, in key and value bytes per second.
const INSPECT_RATE: u64 = 256 << 20;
/// Bytes to read between two pauses.
const INSPECT_STRIDE: u64 = 4 << 20;

/// Validates the store or checkpoint in `dir` without modifying it: verifies the checksum of each block and the format
/// of each key and value. Reads are throttled to leave disk and CPU capacity for other work. The store must not be
/// written to during the call.
///
/// # Errors
/// [`StoreError::Corruption`] for the first fault, [`StoreError::NotAStore`], [`StoreError::NewerFormat`], or a disk
/// error.
pub fn inspect_checkpoint(dir: &Path) -> Result<CheckpointInfo, StoreError> {
    let (db, info) = open_for_inspection(dir)?;
    let mut rows = 0;
    let started = Instant::now();
    let mut read = 0;
    let mut pause_at = INSPECT_STRIDE;
    let view = View::latest(&db);
    for family in Family::ALL {
        view.each(family, &PhysicalRange::ALL, Caching::Bypass, |key, value| {
            rows += 1;
            check_row(family, key, value)?;
            read += (key.len() + value.len()) as u64;
            if read >= pause_at {
                pause_at = read + INSPECT_STRIDE;
                let due = Duration::from_secs_f64(read as f64 / INSPECT_RATE as f64);
                std::thread::sleep(due.saturating_sub(started.elapsed()));
            }
            Ok(ControlFlow::<()>::Continue(()))
        })?;
    }
    Ok(CheckpointInfo { rows, ..info })
}

/// Like [`inspect_checkpoint`], for a checkpoint whose table files have all passed [`inspect_table`]. It reads no rows,
/// so the count of rows includes deleted and overwritten ones.
///
/// # Errors
/// See [`inspect_checkpoint`].
pub fn inspect_checkpoint_metadata(dir: &Path) -> Result<CheckpointInfo, StoreError> {
    open_for_inspection(dir).map(|(_, info)| info)
}

/// Does the work of [`inspect_checkpoint`] for one table file, which need not be part of a store yet. It has no rate
/// limit, because files are checked as they arrive.
///
/// # Errors
/// If a block or a row is invalid or has an unknown layout, or the disk fails. The row may be one that a newer file has
/// deleted, so only [`inspect_checkpoint`] can tell that a checkpoint is unusable.
pub fn inspect_table(path: &Path) -> io::Result<()> {
    let mut table = Table::open(path, path.metadata()?.len() as usize)?;
    let named = Family::ALL.into_iter().find(|family| table.family() == Some(family.name().as_bytes()));
    // Only versions are ingested.
    let family = named.unwrap_or(Family::Data);
    while table.visit_next(|key, value| check_row(family, key, value).map_err(io::Error::other))? > 0 {}
    Ok(())
}

fn open_for_inspection(dir: &Path) -> Result<(Db, CheckpointInfo), StoreError> {
    // An inspection must not share the cache of the node's stores.
    let options = StoreEnvOptions { block_cache_bytes: 8 << 20, ..StoreEnvOptions::default() };
    let (db, applied_state) = open_closed(dir, &EnvResources::new(options)?, true)?;
    let files = db.live_files()?;
    let bytes = files.iter().map(|file| file.size as u64).sum();
    let rows = files.iter().map(|file| file.num_entries).sum();
    Ok((db, CheckpointInfo { applied_state, rows, files: files.len() as u64, bytes }))
}

fn check_row(family: Family, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    match family {
        Family::Data => {
            DataKey::decode(key).map_err(|e| StoreError::bad_row(family.name(), key, e))?;
            unframed(value).map(|_| ()).map_err(|why| StoreError::bad_row(family.name(), key, why))
        }
        Family::Records if decode_kept_key(key).is_some() => Ok(()),
        Family::Records => decode_record_key(key).map(|_| ()).map_err(|e| StoreError::bad_row(family.name(), key, e)),
        Family::Locks | Family::Meta | Family::Tracker => Ok(()),
    }
}

/// Creates a checkpoint in `dir` and returns its applied state.
pub(crate) fn create(db: &Db, dir: &Path, resources: &EnvResources) -> Result<Option<Bytes>, StoreError> {
    link(db, dir)?;
    // Read the applied state from the checkpoint, because the store may have committed more since.
    open_closed(dir, resources, false).map(|(_, applied)| applied)
}

pub(crate) fn link(db: &Db, dir: &Path) -> Result<(), StoreError> {
    // No flush is needed: the Raft log still has the unflushed writes.
    Checkpoint::new(db)?.create_checkpoint_with_log_size(dir, u64::MAX)?;
    format::write(dir)
}

/// Opens a store that has no writer and checks its format. With `check_files`, also checks each of its files.
fn open_closed(dir: &Path, resources: &EnvResources, check_files: bool) -> Result<(Db, Option<Bytes>), StoreError> {
    format::require_store(dir)?;
    let db = engine::open_read_only(dir, resources, check_files)?;
    let row = |key: &[u8]| -> Result<Option<Bytes>, StoreError> {
        Ok(db.get_pinned_cf(handle(&db, Family::Meta), key)?.map(|value| Bytes::copy_from_slice(&value)))
    };
    let stored_format = row(FORMAT_KEY)?.ok_or_else(|| StoreError::Corruption {
        message: format!("the format version is missing from the meta column family of {}", dir.display()),
    })?;
    check_format(dir, &stored_format)?;
    let applied = row(APPLIED_KEY)?;
    Ok((db, applied))
}

/// Validates the format version stored inside a database.
pub(crate) fn check_format(dir: &Path, bytes: &[u8]) -> Result<(), StoreError> {
    let number = bytes.try_into().map_err(|_| StoreError::Corruption {
        message: format!("the format version stored in {} has {} bytes, expected 4", dir.display(), bytes.len()),
    })?;
    format::check_version(dir, u32::from_be_bytes(number))
}

#[cfg(test)]
mod tests {
    use rocksdb::{BlockBasedOptions, Options, SstFileWriter};

    use super::*;

    #[test]
    fn a_table_with_valid_checksums_and_an_invalid_row_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("1.sst");
        let mut format = BlockBasedOptions::default();
        format.set_format_version(6);
        let mut options = Options::default();
        options.set_block_based_table_factory(&format);
        options.set_compression_type(rocksdb::DBCompressionType::None);
        let mut writer = SstFileWriter::create(&options);
        writer.open(&path).unwrap();
        writer.put(b"k", b"v").unwrap();
        writer.finish().unwrap();
        let error = inspect_table(&path).unwrap_err();
        assert!(error.get_ref().is_some_and(|cause| cause.is::<StoreError>()), "{error}");
    }
}
