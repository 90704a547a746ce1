//! Finds the small table files that are worth merging.
//!
//! A move ingests one SST file per second of copying. The files land in the last level, which RocksDB does not compact
//! unless their rows are overwritten. Each costs a file descriptor and memory, and the limits on those assume full-size
//! files.

use crate::bounds::PhysicalRange;
use crate::engine::{Db, FILE_BYTES, Family};

/// RocksDB's default.
const LAST_LEVEL: i32 = 6;
const SMALL_BYTES: u64 = FILE_BYTES / 4 * 3;
/// Merging this many small files always yields fewer files, so repeated merging terminates.
const MIN_FILES: usize = 4;
const MAX_MERGE_BYTES: u64 = 8 * FILE_BYTES;

/// The ranges to compact, given `free_bytes` of disk space. Only files that start in `owned` count, so a range that is
/// still being moved in is skipped.
pub(super) fn ranges(db: &Db, owned: &[PhysicalRange], free_bytes: u64) -> Vec<PhysicalRange> {
    let mut files = db.live_files().unwrap_or_default();
    files.retain(|file| file.level == LAST_LEVEL && file.column_family_name == Family::Data.name());
    files.sort_by(|a, b| a.start_key.cmp(&b.start_key));
    let is_owned =
        |key: &Option<Vec<u8>>| key.as_ref().is_some_and(|key| owned.iter().any(|range| range.contains(key)));
    let mut ranges = Vec::new();
    for mut rest in files.split(|file| file.size as u64 >= SMALL_BYTES || !is_owned(&file.start_key)) {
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
