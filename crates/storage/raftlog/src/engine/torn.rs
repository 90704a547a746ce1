//! Distinguishes a torn final write from corruption in raft-engine's files.
//!
//! raft-engine recovers its newest files up to the first invalid batch and drops the rest. That is correct if the
//! batch's fsync was interrupted, but it silently loses durable batches if a byte in the middle of the file has
//! flipped. Every batch is synced before the next one is written, so **no intact batch can follow a torn one**. Before
//! raft-engine opens the directory, this module scans the newest append file and the newest rewrite file. It reports
//! corruption if an intact batch appears anywhere after an invalid one.
//!
//! The file layout (raft-engine 0.4, file format 2):
//!
//! - file: a magic of 53 bytes, version (8 bytes, big-endian), alignment (8 bytes), then batches without gaps; zeros at
//!   the end are preallocated space;
//! - batch: `length << 8 | compression` (8 bytes, big-endian), offset of the items (8 bytes, big-endian), any entries
//!   with their CRC-32 (little-endian), then the items with their CRC-32 XORed with the file number.
//!
//! Format 1 has no alignment and no XOR. raft-engine falls back to it when it replaces a torn file header, so this module
//! replaces such a header first. Releases up to 0.5 did not, and their logs may have files of format 1.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::files::{SUFFIXES, numbered_files};
use crate::error::{LogError, Place};

const MAGIC: &[u8] = b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5";
const FILE_HEADER_LEN: usize = MAGIC.len() + 16;
const FORMAT_1_HEADER_LEN: usize = MAGIC.len() + 8;
const FORMAT_VERSION: u64 = 2;
const BATCH_HEADER_LEN: usize = 16;
const CHECKSUM_LEN: usize = 4;

/// Checks the newest file of each kind in `dir`, which need not exist, and completes its header if that is torn.
///
/// # Errors
/// If a file is damaged before its last batch, or cannot be read or written.
pub fn check_newest_files(dir: &Path) -> Result<(), LogError> {
    for suffix in SUFFIXES {
        let Some((number, path)) = numbered_files(dir, suffix)?.pop() else { continue };
        let bytes = fs::read(&path).map_err(|e| LogError::io(Place::file(&path), "read", e))?;
        // raft-engine XORs the low 32 bits of the file number into checksums.
        check(&bytes, number as u32).map_err(|damage| {
            let detail = format!("invalid data is followed by an intact batch at byte {}", damage.next_intact);
            LogError::corrupt(Place::at(&path, damage.offset as u64), detail)
        })?;
        if header_len(&bytes).is_none() {
            let written = fs::File::options().write(true).open(&path).and_then(|file| file.write_all_at(&header(), 0));
            written.map_err(|e| LogError::io(Place::file(&path), "write", e))?;
        }
    }
    Ok(())
}

/// Locates the first invalid batch, searching the oldest file first. Used for the error message after raft-engine fails
/// to open the directory. Reads each file in full.
pub fn first_damage(dir: &Path) -> Option<Place> {
    for suffix in SUFFIXES {
        for (number, path) in numbered_files(dir, suffix).ok()? {
            if let Some(offset) = first_invalid_offset(&fs::read(&path).ok()?, number as u32) {
                return Some(Place::at(&path, offset as u64));
            }
        }
    }
    None
}

/// Returns the number and path of the newest file of a kind, and the end offset of its last intact batch.
///
/// # Errors
/// If the file cannot be read.
pub fn newest_end(dir: &Path, suffix: &str) -> Result<Option<(u64, PathBuf, u64)>, LogError> {
    let Some((number, path)) = numbered_files(dir, suffix)?.pop() else { return Ok(None) };
    let bytes = fs::read(&path).map_err(|e| LogError::io(Place::file(&path), "read", e))?;
    // Release 0.5 finds no batch in format 1, and would refuse a log whose mark is beyond that.
    let end = if header_len(&bytes) == Some(FORMAT_1_HEADER_LEN) { 0 } else { intact_len(&bytes, number as u32) };
    Ok(Some((number, path, end as u64)))
}

/// Returns the offset of the first invalid header or batch, or `None` if the file is intact.
pub(crate) fn first_invalid_offset(file: &[u8], signature: u32) -> Option<usize> {
    let offset = intact_len(file, signature);
    (offset == 0 || file[offset..].iter().any(|byte| *byte != 0)).then_some(offset)
}

/// Returns the length of the file's valid prefix: the header and the intact batches that follow it.
pub(super) fn intact_len(file: &[u8], signature: u32) -> usize {
    let Some(mut offset) = header_len(file) else { return 0 };
    let signature = if offset == FORMAT_1_HEADER_LEN { 0 } else { signature };
    while let Some(len) = intact_batch(&file[offset..], signature) {
        offset += len;
    }
    offset
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Damage {
    /// Offset of the invalid batch or file header.
    pub(crate) offset: usize,
    /// Offset of the next intact batch.
    pub(crate) next_intact: usize,
}

/// Checks a file's contents. `signature` is the low 32 bits of the file number.
pub(crate) fn check(file: &[u8], signature: u32) -> Result<(), Damage> {
    let offset = intact_len(file, signature);
    // A damaged header may belong to either format.
    let signatures = if header_len(file) == Some(FILE_HEADER_LEN) { &[signature][..] } else { &[signature, 0] };
    let mut following = (offset + 1)..file.len().saturating_sub(BATCH_HEADER_LEN);
    match following.find(|at| signatures.iter().any(|signature| intact_batch(&file[*at..], *signature).is_some())) {
        Some(next_intact) => Err(Damage { offset, next_intact }),
        None => Ok(()),
    }
}

fn header() -> Vec<u8> {
    [MAGIC, &FORMAT_VERSION.to_be_bytes(), &0_u64.to_be_bytes()].concat()
}

/// Returns the length of the file's header, if it is intact.
fn header_len(file: &[u8]) -> Option<usize> {
    match be_u64(file.strip_prefix(MAGIC)?)? {
        1 => Some(FORMAT_1_HEADER_LEN),
        _ => file.starts_with(&header()).then_some(FILE_HEADER_LEN),
    }
}

/// Returns the length of the batch at the start of `bytes`, if it is intact.
fn intact_batch(bytes: &[u8], signature: u32) -> Option<usize> {
    let (items, len) = extent(bytes)?;
    let entries = &bytes[BATCH_HEADER_LEN..items];
    let intact =
        (entries.is_empty() || has_valid_checksum(entries, 0)) && has_valid_checksum(&bytes[items..len], signature);
    (intact && fits_compression(entries, bytes[7] == 1)).then_some(len)
}

/// Checks the compression flag, which no checksum covers. A wrong one passes only in a batch of at least 128 MiB.
///
/// Compressed entries start with their original length (4 bytes, little-endian), which LZ4 shrinks by less than 255
/// times. Plain ones are short, and their fourth byte is a protobuf tag, so they read as a length of at least 128 MiB.
fn fits_compression(entries: &[u8], is_compressed: bool) -> bool {
    let Some(length) = entries.first_chunk().map(|bytes| u32::from_le_bytes(*bytes)) else { return !is_compressed };
    if is_compressed { length as usize / 255 <= entries.len() } else { length >= 128 << 20 }
}

/// Parses the batch header at the start of `bytes`. Returns the items offset and the batch length if they are
/// plausible.
fn extent(bytes: &[u8]) -> Option<(usize, usize)> {
    let header = be_u64(bytes)?;
    let compression = header & 0xff;
    let len = usize::try_from(header >> 8).ok()?;
    let items = usize::try_from(be_u64(&bytes[8..])?).ok()?;
    let plausible = compression <= 1 && items >= BATCH_HEADER_LEN && items < len && len <= bytes.len();
    plausible.then_some((items, len))
}

/// Whether `bytes` ends with the checksum of the preceding bytes.
fn has_valid_checksum(bytes: &[u8], signature: u32) -> bool {
    bytes
        .split_last_chunk::<CHECKSUM_LEN>()
        .is_some_and(|(content, checksum)| crc32fast::hash(content) == u32::from_le_bytes(*checksum) ^ signature)
}

/// Builds a file that passes [`check`], with one batch per element of `contents`.
#[cfg(feature = "fuzzing")]
pub(crate) fn build_file(contents: &[&[u8]], signature: u32) -> Vec<u8> {
    let mut file = header();
    for items in contents {
        let len = (BATCH_HEADER_LEN + items.len() + CHECKSUM_LEN) as u64;
        file.extend_from_slice(&(len << 8).to_be_bytes());
        file.extend_from_slice(&(BATCH_HEADER_LEN as u64).to_be_bytes());
        file.extend_from_slice(items);
        file.extend_from_slice(&[0; CHECKSUM_LEN]);
    }
    write_checksums(&mut file, signature);
    file
}

/// Writes valid checksums into a file's batches, up to the first implausible header.
#[cfg(feature = "fuzzing")]
pub(crate) fn write_checksums(file: &mut [u8], signature: u32) {
    let mut rest = file.get_mut(FILE_HEADER_LEN..).unwrap_or_default();
    while let Some((items, len)) = extent(rest) {
        let (batch, following) = rest.split_at_mut(len);
        let (entries, items) = batch[BATCH_HEADER_LEN..].split_at_mut(items - BATCH_HEADER_LEN);
        for (part, signature) in [(entries, 0), (items, signature)] {
            if let Some((content, checksum)) = part.split_last_chunk_mut::<CHECKSUM_LEN>() {
                *checksum = (crc32fast::hash(content) ^ signature).to_le_bytes();
            }
        }
        rest = following;
    }
}

fn be_u64(bytes: &[u8]) -> Option<u64> {
    bytes.first_chunk::<8>().map(|bytes| u64::from_be_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use drover_rafttypes::{CommandBytes, Entry, Payload};
    use drover_types::GroupId;

    use super::*;
    use crate::engine::{Change, RaftEngineLog};
    use crate::options::LogOptions;
    use crate::record::{Records, Window};

    /// Returns a raft-engine file with five batches, and their start offsets followed by the end offset.
    fn five_batches() -> (Vec<u8>, Vec<usize>) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let engine = RaftEngineLog::open(&path, &LogOptions::default()).unwrap();
        let mut starts = vec![FILE_HEADER_LEN];
        for index in 0..5 {
            let log_id = crate::writer_tests::log_id(1, index);
            // The middle batch is large enough to be compressed.
            let bytes = if index == 2 { 20_000 } else { 50 };
            let entry = Entry { log_id, payload: Payload::Normal(CommandBytes(vec![index as u8; bytes].into())) };
            let window = Window { last: Some(log_id), ..Window::default() };
            let changes =
                [(GroupId(1), Change::Append(Records::encode(&[entry]))), (GroupId(1), Change::Window(window))];
            let len = engine.write(&changes, index + 1).unwrap() as usize;
            starts.push(starts.last().unwrap() + len);
        }
        let (number, file) = numbered_files(&path, ".raftlog").unwrap().pop().unwrap();
        assert_eq!(number, 1);
        // The engine is still open, so the file ends with preallocated zeros.
        (fs::read(file).unwrap(), starts)
    }

    #[test]
    fn flipped_byte_is_a_torn_write_only_in_the_last_batch() {
        let (mut file, starts) = five_batches();
        assert_eq!(check(&file, 1), Ok(()));
        // Each check scans the preallocated zeros.
        file.truncate(starts[5] + 8192);
        for at in (0..starts[5]).filter(|at| *at < 200 || *at % 7 == 0 || *at > starts[4]) {
            let mut flipped = file.clone();
            flipped[at] ^= 0x10;
            let batch = starts.iter().rposition(|start| *start <= at);
            let expected = match batch {
                None => Err(Damage { offset: 0, next_intact: starts[0] }),
                Some(4) => Ok(()),
                Some(batch) => Err(Damage { offset: starts[batch], next_intact: starts[batch + 1] }),
            };
            assert_eq!(check(&flipped, 1), expected, "byte {at}");
        }
    }

    #[test]
    fn truncation_at_any_offset_is_a_torn_write() {
        let (file, starts) = five_batches();
        for len in (0..starts[5] + 10).step_by(11) {
            assert_eq!(check(&file[..len], 1), Ok(()), "{len} bytes");
        }
    }

    #[test]
    fn batches_from_another_file_are_ignored() {
        let (file, starts) = five_batches();
        let mut torn = file[..starts[3] + 5].to_vec();
        torn.extend_from_slice(&file[starts[3]..starts[5]]);
        assert!(check(&torn, 1).is_err());
        assert_eq!(check(&torn, 2), Ok(()));
    }
}
