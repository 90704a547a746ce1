//! The durability mark: a separate file that records how much of the log is durable.
//!
//! An engine treats anything after the last intact batch of its newest file as a torn write and drops it. A file that
//! was truncated later, or whose last batch is corrupt, looks the same, but then the dropped data may have been
//! acknowledged. Every batch therefore has a sequence number. After a batch is durable and before it is acknowledged,
//! the writer records its number in a small file next to the log. A log that ends before that number has lost data and
//! fails to open.
//!
//! The mark is not synced for each batch. It survives a process kill in the page cache. After a power loss it may lag
//! behind the log and detect less, but it never raises a false alarm, because it only records durable batches.
//! Protocol-aware recovery (Alagappan et al., FAST 2018) uses similar separate records to distinguish crashes from
//! corruption.
//!
//! The file `DURABLE` has 256 bytes, in four zero-padded slots of 64 bytes:
//!
//! | offset | bytes | |
//! |---|---|---|
//! | 0 | 1 | format, 1 |
//! | 1 | 1 | kind: 1 for the last batch, 2 for the end of the rewrite files |
//! | 8 | 8 | sequence number of this record, from 0, little-endian |
//! | 16 | 8 | batch: its number; rewritten: number of the newest file, 0 if there is none |
//! | 24 | 8 | batch: 0; rewritten: end offset of that file's last intact batch |
//! | 32 | 4 | CRC-32 of the preceding 32 bytes |
//!
//! Records of each kind alternate between two slots, so a torn write leaves the previous record intact.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::error::{LogError, Place};

pub(super) const NAME: &str = "DURABLE";
const FORMAT: u8 = 1;
const SLOT_LEN: usize = 64;
const CHECKED_LEN: usize = 32;
const FILE_LEN: usize = 4 * SLOT_LEN;

/// The kind of a mark record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Batch = 1,
    Rewritten = 2,
}

/// The contents of one slot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct MarkRecord {
    number: u64,
    values: [u64; 2],
}

/// The durable end of raft-engine's rewrite files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RewrittenEnd {
    /// Number of the newest file, or zero if there is none.
    pub file: u64,
    /// End offset of that file's last intact batch.
    pub offset: u64,
}

/// A log's open `DURABLE` file.
#[derive(Debug)]
pub struct Mark {
    file: File,
    path: PathBuf,
    /// Sequence number of the last record written, per kind.
    written: [AtomicU64; 2],
    /// The last durable batch, as recorded when the mark was opened.
    pub batch: u64,
    /// The durable end of the rewrite files, as recorded when the mark was opened.
    pub rewritten: RewrittenEnd,
}

impl Mark {
    /// Opens the mark in `dir`. Returns `None` if there is none.
    ///
    /// # Errors
    /// If the file is corrupt or unreadable.
    pub fn open(dir: &Path) -> Result<Option<Mark>, LogError> {
        let path = dir.join(NAME);
        let failed = |doing| move |error| LogError::io(Place::file(&dir.join(NAME)), doing, error);
        let file = match File::options().read(true).write(true).open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed("open")(error)),
        };
        let bytes = fs::read(&path).map_err(failed("read"))?;
        let damaged = || LogError::corrupt(Place::file(&path), "the file has no valid durability mark");
        let [batch, rewritten] = parse(&bytes).ok_or_else(damaged)?;
        Ok(Some(Mark {
            batch: batch.values[0],
            rewritten: RewrittenEnd { file: rewritten.values[0], offset: rewritten.values[1] },
            written: [AtomicU64::new(batch.number), AtomicU64::new(rewritten.number)],
            file,
            path,
        }))
    }

    /// Durably creates the mark for an empty log in `dir`.
    ///
    /// # Errors
    /// If the file system fails.
    pub fn create(dir: &Path) -> Result<Mark, LogError> {
        let path = dir.join(NAME);
        let create = || {
            let temporary = dir.join(format!("{NAME}.new"));
            let file = File::options().read(true).write(true).create(true).truncate(true).open(&temporary)?;
            file.write_all_at(&render([MarkRecord::default(); 2]), 0)?;
            file.sync_all()?;
            fs::rename(&temporary, &path)?;
            File::open(dir)?.sync_all()?;
            Ok(file)
        };
        let file = create().map_err(|error| LogError::io(Place::file(&path), "create", error))?;
        Ok(Mark { file, path, written: Default::default(), batch: 0, rewritten: RewrittenEnd::default() })
    }

    /// Records that a batch is durable.
    ///
    /// # Errors
    /// If the file system fails.
    pub fn record_batch(&self, batch: u64) -> Result<(), LogError> {
        self.write_record(Kind::Batch, [batch, 0])
    }

    /// Records the durable end of the rewrite files.
    ///
    /// # Errors
    /// If the file system fails.
    pub fn record_rewritten(&self, end: RewrittenEnd) -> Result<(), LogError> {
        self.write_record(Kind::Rewritten, [end.file, end.offset])
    }

    fn write_record(&self, kind: Kind, values: [u64; 2]) -> Result<(), LogError> {
        let number = self.written[kind as usize - 1].fetch_add(1, Ordering::Relaxed) + 1;
        let slot = slot(kind, MarkRecord { number, values });
        let written = self.file.write_all_at(&slot, position(kind, number) as u64);
        written.map_err(|error| LogError::io(Place::file(&self.path), "write", error))
    }
}

fn position(kind: Kind, number: u64) -> usize {
    ((kind as usize - 1) * 2 + (number % 2) as usize) * SLOT_LEN
}

fn slot(kind: Kind, record: MarkRecord) -> [u8; SLOT_LEN] {
    let mut slot = [0; SLOT_LEN];
    slot[0] = FORMAT;
    slot[1] = kind as u8;
    slot[8..16].copy_from_slice(&record.number.to_le_bytes());
    slot[16..24].copy_from_slice(&record.values[0].to_le_bytes());
    slot[24..32].copy_from_slice(&record.values[1].to_le_bytes());
    let checksum = crc32fast::hash(&slot[..CHECKED_LEN]);
    slot[CHECKED_LEN..CHECKED_LEN + 4].copy_from_slice(&checksum.to_le_bytes());
    slot
}

/// Encodes a whole file, writing each kind's record to both of its slots.
fn render(records: [MarkRecord; 2]) -> [u8; FILE_LEN] {
    let mut file = [0; FILE_LEN];
    for (kind, record) in [Kind::Batch, Kind::Rewritten].into_iter().zip(records) {
        for slot_index in 0..2 {
            file[position(kind, slot_index)..][..SLOT_LEN].copy_from_slice(&slot(kind, record));
        }
    }
    file
}

/// Returns the newest valid record of each kind.
fn parse(file: &[u8]) -> Option<[MarkRecord; 2]> {
    if file.len() != FILE_LEN {
        return None;
    }
    let newest = |kind| {
        let slots = (0..2).map(|slot_index| &file[position(kind, slot_index)..][..SLOT_LEN]);
        slots.filter_map(|slot| parse_slot(kind, slot)).max_by_key(|record| record.number)
    };
    Some([newest(Kind::Batch)?, newest(Kind::Rewritten)?])
}

fn parse_slot(kind: Kind, bytes: &[u8]) -> Option<MarkRecord> {
    let word = |at: usize| bytes[at..].first_chunk::<8>().map(|bytes| u64::from_le_bytes(*bytes));
    let record = MarkRecord { number: word(8)?, values: [word(16)?, word(24)?] };
    (bytes == slot(kind, record)).then_some(record)
}

/// Whether the bytes are a valid `DURABLE` file.
#[cfg(feature = "fuzzing")]
pub(crate) fn is_mark(bytes: &[u8]) -> bool {
    parse(bytes).is_some()
}

/// Returns a sample `DURABLE` file.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn example() -> Vec<u8> {
    let mut file =
        render([MarkRecord { number: 6, values: [300, 0] }, MarkRecord { number: 2, values: [7, 4096] }]).to_vec();
    let newer = slot(Kind::Batch, MarkRecord { number: 7, values: [301, 0] });
    file[position(Kind::Batch, 7)..][..SLOT_LEN].copy_from_slice(&newer);
    file
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn golden_bytes() {
        let slot = slot(Kind::Rewritten, MarkRecord { number: 2, values: [7, 4096] });
        let golden = b"\x01\x02\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\0\x10\0\0\0\0\0\0";
        assert_eq!(slot[..32], golden[..]);
        assert_eq!(slot[32..36], crc32fast::hash(golden).to_le_bytes());
        assert_eq!(slot[36..], [0; 28]);
        assert_eq!(
            parse(&example()),
            Some([MarkRecord { number: 7, values: [301, 0] }, MarkRecord { number: 2, values: [7, 4096] }])
        );
    }

    #[test]
    fn reopened_mark_returns_the_latest_records() {
        let dir = tempfile::tempdir().unwrap();
        assert!(Mark::open(dir.path()).unwrap().is_none());
        let mark = Mark::create(dir.path()).unwrap();
        for batch in 1..=5 {
            mark.record_batch(batch * 10).unwrap();
            let end = RewrittenEnd { file: batch, offset: batch * 100 };
            mark.record_rewritten(end).unwrap();
            let found = Mark::open(dir.path()).unwrap().unwrap();
            assert_eq!((found.batch, found.rewritten), (batch * 10, end));
        }
        let mark = Mark::open(dir.path()).unwrap().unwrap();
        mark.record_batch(60).unwrap();
        assert_eq!(Mark::open(dir.path()).unwrap().unwrap().batch, 60);
    }

    proptest! {
        #[test]
        fn mark_records_round_trip(number: u64, values: [u64; 2]) {
            let record = MarkRecord { number, values };
            for kind in [Kind::Batch, Kind::Rewritten] {
                prop_assert_eq!(parse_slot(kind, &slot(kind, record)), Some(record));
            }
            prop_assert_eq!(parse_slot(Kind::Batch, &slot(Kind::Rewritten, record)), None);
        }

        /// One damaged slot falls back to the other. Damage to both slots, or truncation, is detected.
        #[test]
        fn damaged_slot_falls_back_to_the_other_slot(at in 0..FILE_LEN, bit in 0..8_u32) {
            let mut bytes = example();
            bytes[at] ^= 1 << bit;
            let found = parse(&bytes).unwrap();
            prop_assert!(found[0].values[0] == 301 || found[0].values[0] == 300);
            prop_assert_eq!(found[1].values, [7, 4096]);
            bytes[(at + SLOT_LEN) % (2 * SLOT_LEN) + at / (2 * SLOT_LEN) * 2 * SLOT_LEN] ^= 1 << bit;
            prop_assert_eq!(parse(&bytes), None);
            prop_assert_eq!(parse(&bytes[..at]), None);
        }
    }
}
