//! Finds the small table files that are worth merging.
//!
//! A move ingests files of half the usual size, or one per second if it is slow. The files land in the last level, which
//! RocksDB does not compact unless their rows are overwritten. Each costs a file descriptor and memory. Merging them
//! costs as much as building them, so those of a fast move stay until the store has too many.

use crate::bounds::PhysicalRange;
use crate::engine::{Db, FILE_BYTES, Family};

/// RocksDB's default.
const LAST_LEVEL: i32 = 6;
/// Smaller files are always merged.
const TINY_BYTES: u64 = FILE_BYTES / 4;
/// Smaller files are merged once the last level takes a quarter of the files that the store may keep open.
const SMALL_BYTES: u64 = FILE_BYTES / 4 * 3;
/// Merging this many small files always yields fewer files, so repeated merging terminates.
const MIN_FILES: usize = 4;
const MAX_MERGE_BYTES: u64 = 8 * FILE_BYTES;

/// The ranges to compact, given `free_bytes` of disk space. Only files that start in `owned` count, so a range that is
/// still being moved in is skipped.
pub(super) fn ranges(db: &Db, owned: &[PhysicalRange], free_bytes: u64, max_open_files: usize) -> Vec<PhysicalRange> {
    let mut files = db.live_files().unwrap_or_default();
    files.retain(|file| file.level == LAST_LEVEL && file.column_family_name == Family::Data.name());
    files.sort_by(|a, b| a.start_key.cmp(&b.start_key));
    let kept_bytes = if files.len() > max_open_files / 4 { SMALL_BYTES } else { TINY_BYTES };
    let is_owned =
        |key: &Option<Vec<u8>>| key.as_ref().is_some_and(|key| owned.iter().any(|range| range.contains(key)));
    let mut ranges = Vec::new();
    for mut rest in files.split(|file| file.size as u64 >= kept_bytes || !is_owned(&file.start_key)) {
        while rest.len() >= MIN_FILES {
            let mut bytes = 0;
            let fits = rest.iter().take_while(|file| {
                bytes += file.size as u64;
                bytes <= MAX_MERGE_BYTES.min(free_bytes / 4)
            });
            let merged;
            (merged, rest) = rest.split_at(fits.count().max(1));
            if merged.len() >= MIN_FILES {
                let lower = merged[0].start_key.clone();
                let upper = merged[merged.len() - 1].end_key.clone();
                ranges.push(PhysicalRange { lower: lower.unwrap_or_default(), upper });
            }
        }
    }
    ranges
}
