//! Verifies every byte of a RocksDB table file, in steps. Every release writes table format 6 with XXH3 checksums.
//!
//! The footer locates the metaindex, which locates the properties, range deletions, filter and index. The last two may
//! have partitions, and the index locates the data blocks. A checksum covers a block as it is stored, so data blocks are
//! decompressed only for a caller that wants their rows.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fs, io};

use xxhash_rust::xxh3::xxh3_64;

use crate::scrub::block::{self, TRAILER_BYTES};
use crate::scrub::disk::{self, READ_BYTES, damage};

const FOOTER_BYTES: usize = 53;
/// The footer's bytes 0 and 41: the type of the checksums, and the format.
const KNOWN_FORMAT: [u8; 2] = [4, 6];
const MAGIC: [u8; 8] = 0x88e2_41b7_85f4_cff7_u64.to_le_bytes();
/// The property of a table whose index has partitions. Those of release 0.2 have none.
const PARTITIONS: &[u8] = b"rocksdb.index.partitions";
/// The property that names the column family. A table that was built for ingestion has none.
const FAMILY: &[u8] = b"rocksdb.column.family.name";
/// The kinds of entry in a data block. The kind is the first of eight bytes that follow the key.
const DELETION: u8 = 0;
const VALUE: u8 = 1;
const SINGLE_DELETION: u8 = 7;

/// A table file that is being verified.
#[derive(Debug)]
pub struct Table {
    path: PathBuf,
    bytes: usize,
    /// Each checksum depends on this random number and on the block's offset.
    salt: u32,
    /// The blocks that remain, in the order of the file.
    blocks: Vec<Range<usize>>,
    /// Where the data blocks end. They precede all others.
    data_end: usize,
    family: Option<Vec<u8>>,
}

impl Table {
    /// Locates the blocks of a file that should have `bytes`.
    pub fn open(path: &Path, bytes: usize) -> io::Result<Self> {
        let found = fs::metadata(path)?.len();
        if found != bytes as u64 {
            return Err(damage(format!("it ends at offset {found} instead of {bytes}")));
        }
        let end = understood(bytes.checked_sub(FOOTER_BYTES))?;
        let mut footer = disk::read(path, end..bytes)?;
        let [checksum, salt, metaindex_len] =
            [5, 9, 13].map(|at| u32::from_le_bytes(std::array::from_fn(|n| footer[at + n])));
        let mut table = Self { path: path.to_owned(), bytes, salt, blocks: Vec::new(), data_end: 0, family: None };
        // The footer's checksum was computed with zeros in its place.
        footer[5..9].fill(0);
        if [footer[0], footer[41]] != KNOWN_FORMAT && footer.ends_with(&MAGIC) {
            // Either these two bytes are damaged, or the table really has another format.
            [footer[0], footer[41]] = KNOWN_FORMAT;
            understood(table.check(&footer, checksum, end).ok())?;
            return Err(damage(format!("checksum mismatch in the footer at offset {end}")));
        }
        table.check(&footer, checksum, end)?;
        table.blocks = table.locate(understood(end.checked_sub(metaindex_len as usize + TRAILER_BYTES))?..end)?;
        table.blocks.sort_unstable_by_key(|block| block.start);
        // A gap would be a kind of block that is never verified.
        let covered = table.blocks.iter().try_fold(0, |at, block| (block.start == at).then_some(block.end));
        understood((covered == Some(end)).then_some(table))
    }

    /// Verifies about [`READ_BYTES`] more. Returns the bytes that it read, which are zero at the end of the file.
    pub fn verify_next(&mut self) -> io::Result<usize> {
        self.read_next(|_| Ok(()))
    }

    /// The name of the table's column family, if it states one.
    pub(crate) fn family(&self) -> Option<&[u8]> {
        self.family.as_deref()
    }

    /// Like [`Table::verify_next`], and visits the key and value of each row in those bytes. Skips deletions.
    pub(crate) fn visit_next(&mut self, mut visit: impl FnMut(&[u8], &[u8]) -> io::Result<()>) -> io::Result<usize> {
        self.read_next(|stored| {
            let content = understood(block::decompress(stored))?;
            for (entry, value) in understood(block::named_values(&content))? {
                let (key, suffix) = understood(entry.split_last_chunk::<8>())?;
                match suffix[0] {
                    VALUE => visit(key, value)?,
                    DELETION | SINGLE_DELETION => {}
                    _ => return understood(None),
                }
            }
            Ok(())
        })
    }

    fn read_next(&mut self, mut on_data_block: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<usize> {
        let Some(start) = self.blocks.first().map(|block| block.start) else { return Ok(0) };
        let count = self.blocks.partition_point(|block| block.end - start < READ_BYTES).max(1);
        let read = disk::read(&self.path, start..self.blocks[count - 1].end)?;
        for block in &self.blocks[..count] {
            let stored = &read[block.start - start..block.end - start];
            self.check_block(stored, block.start)?;
            if block.end <= self.data_end {
                on_data_block(stored)?;
            }
        }
        self.blocks.drain(..count);
        Ok(read.len())
    }

    fn locate(&mut self, metaindex: Range<usize>) -> io::Result<Vec<Range<usize>>> {
        let listed_in = |index: &Range<usize>| understood(block::indexed_blocks(&self.content(index)?));
        let names = self.content(&metaindex)?;
        let mut blocks = vec![metaindex];
        let mut indexed = Vec::new();
        let mut has_partitions = false;
        let mut family = None;
        for (name, mut handle) in understood(block::named_values(&names))? {
            let extent = understood(block::handle(&mut handle))?;
            if name == b"rocksdb.index" {
                indexed = listed_in(&extent)?;
            } else if name.starts_with(b"partitionedfilter.") {
                blocks.extend(listed_in(&extent)?);
            } else if name == b"rocksdb.properties" {
                let properties = self.content(&extent)?;
                let properties = understood(block::named_values(&properties))?;
                has_partitions = properties.iter().any(|(name, _)| name == PARTITIONS);
                family = properties.iter().find(|(name, _)| name == FAMILY).map(|(_, value)| value.to_vec());
            }
            blocks.push(extent);
        }
        let mut data = Vec::new();
        if has_partitions {
            for partition in &indexed {
                data.extend(listed_in(partition)?);
            }
            blocks.extend(indexed);
        } else {
            data = indexed;
        }
        self.data_end = data.iter().map(|block| block.end).max().unwrap_or(0);
        self.family = family;
        Ok([blocks, data].concat())
    }

    fn content(&self, extent: &Range<usize>) -> io::Result<Vec<u8>> {
        let stored = disk::read(&self.path, understood((extent.end <= self.bytes).then(|| extent.clone()))?)?;
        self.check_block(&stored, extent.start)?;
        understood(block::decompress(&stored))
    }

    fn check_block(&self, stored: &[u8], offset: usize) -> io::Result<()> {
        let (covered, checksum) = understood(stored.split_last_chunk())?;
        self.check(covered, u32::from_le_bytes(*checksum), offset)
    }

    /// Follows RocksDB's `ComputeBuiltinChecksum` and `ChecksumModifierForContext`.
    fn check(&self, covered: &[u8], checksum: u32, offset: usize) -> io::Result<()> {
        let (last, rest) = understood(covered.split_last())?;
        let hash = xxh3_64(rest) as u32 ^ u32::from(*last).wrapping_mul(0x6b90_83d9);
        match hash.wrapping_add(self.salt ^ (offset + (offset >> 32)) as u32) == checksum {
            true => Ok(()),
            false => Err(damage(format!("checksum mismatch in the block at offset {offset}"))),
        }
    }
}

/// Bytes with a valid checksum are as RocksDB wrote them, so a failure to decode them is not damage.
fn understood<T>(decoded: Option<T>) -> io::Result<T> {
    decoded.ok_or_else(|| io::Error::other("the table has an unknown layout; this is a bug, please report it"))
}
