//! A nameless file of sorted runs.
//!
//! ```text
//! run      blocks of up to BLOCK_BYTES each. A larger record has a block of its own
//! block    XXH3-64 of the rest, seeded with the block's offset (8) | size of the block (4) | end of the records (4) |
//!          records | padding
//! ```
//!
//! Only a seekable file has padding. It fills each block but a run's last to `BLOCK_BYTES`.

use std::fs::{File, Permissions};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::sync::{LazyLock, mpsc};

use bytes::{Buf, BufMut};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::record::{self, Record};
use crate::space::{Reservation, ScratchDir};

/// Exceeds the longest route key, which is a prefix and up to 64 KiB (`limits.key_bytes`).
pub(crate) const BLOCK_BYTES: usize = 80 << 10;
const CHECKSUM_BYTES: usize = 8;
const HEADER_BYTES: usize = CHECKSUM_BYTES + 4 + 4;
const SYNC_BYTES: u64 = 4 << 20;

/// How a sort writes and merges its files.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    /// Allows [`RunFile::seek`], and refuses a record that is larger than a block.
    pub(crate) is_seekable: bool,
    /// Limits the dirty pages. They would otherwise reach the disk in one burst, and delay the syncs of a Raft log.
    pub(crate) syncs: bool,
    /// Of records with equal keys, a pass keeps only the first.
    pub(crate) drops_duplicates: bool,
    /// The memory for the blocks of the runs that are merged at once.
    pub(crate) merge_bytes: usize,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Run {
    offsets: Range<u64>,
    /// The run's place in the order of the input. A pass does not write its runs in that order.
    pub(crate) number: u32,
    largest_block_bytes: u32,
}

impl Run {
    /// An upper bound on the memory of a cursor.
    pub(crate) fn cursor_bytes(&self) -> usize {
        BLOCK_BYTES.max(self.largest_block_bytes as usize)
    }
}

#[derive(Debug)]
pub(crate) struct RunFile {
    /// `None` only while dropping.
    file: Option<File>,
    dir: ScratchDir,
    settings: Settings,
    reservation: Reservation,
    runs: Vec<Run>,
    /// The block that is written next, with space for its header. Empty between runs.
    block: Vec<u8>,
    /// The offset of the last record in `block`.
    last_record: usize,
    /// Of the open run.
    largest_block_bytes: u32,
    bytes: u64,
}

impl RunFile {
    pub(crate) fn create(dir: &ScratchDir, settings: Settings) -> io::Result<Self> {
        let reservation = Reservation::new(&dir.space)?;
        let file = tempfile::tempfile_in(&dir.path)?;
        // With `O_TMPFILE`, the library leaves the mode to the umask.
        file.set_permissions(Permissions::from_mode(0o600))?;
        Ok(Self {
            file: Some(file),
            dir: dir.clone(),
            settings,
            reservation,
            runs: Vec::new(),
            block: Vec::new(),
            last_record: 0,
            largest_block_bytes: 0,
            bytes: 0,
        })
    }

    /// Creates an empty file with the same directory and settings.
    pub(crate) fn create_sibling(&self) -> io::Result<Self> {
        Self::create(&self.dir, self.settings)
    }

    pub(crate) fn file(&self) -> &File {
        self.file.as_ref().expect("only drop takes the file")
    }

    pub(crate) fn settings(&self) -> Settings {
        self.settings
    }

    /// In the order of their offsets.
    pub(crate) fn runs(&self) -> &[Run] {
        &self.runs
    }

    pub(crate) fn is_space_exceeded(&self) -> bool {
        self.reservation.is_space_exceeded()
    }

    /// Appends a record to the open run.
    pub(crate) fn push(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        let record_bytes = record::encoded_bytes(key, &[value]);
        let max_block_bytes = if self.settings.is_seekable { BLOCK_BYTES } else { u32::MAX as usize };
        if HEADER_BYTES + record_bytes > max_block_bytes {
            return Err(io::Error::new(ErrorKind::InvalidInput, "a record is too large for a scratch file"));
        }
        if !self.block.is_empty() && self.block.len() + record_bytes > BLOCK_BYTES {
            self.write_block(if self.settings.is_seekable { BLOCK_BYTES } else { 0 })?;
        }
        if self.block.is_empty() {
            self.block.resize(HEADER_BYTES, 0);
        }
        self.last_record = self.block.len();
        record::encode(&mut self.block, key, &[value]);
        Ok(())
    }

    /// The last key of the open run.
    pub(crate) fn last_key(&self) -> Option<&[u8]> {
        Record::decode(&self.block, self.last_record).map(|record| &self.block[record.key])
    }

    /// Ends the open run, unless it is empty. `number` is its place in the order of the input.
    pub(crate) fn end_run(&mut self, number: u32) -> io::Result<()> {
        if !self.block.is_empty() {
            self.write_block(0)?;
            self.block.shrink_to_fit();
            let start = self.runs.last().map_or(0, |last| last.offsets.end);
            let largest_block_bytes = std::mem::take(&mut self.largest_block_bytes);
            self.runs.push(Run { offsets: start..self.bytes, number, largest_block_bytes });
        }
        Ok(())
    }

    /// Keeps the first `runs` runs, and frees the space of the others.
    pub(crate) fn truncate(&mut self, runs: usize) -> io::Result<()> {
        let Some(end) = self.runs.get(runs).map(|first_dropped| first_dropped.offsets.start) else { return Ok(()) };
        self.file().set_len(end)?;
        self.reservation.shrink(self.bytes - end);
        self.runs.truncate(runs);
        self.bytes = end;
        Ok(())
    }

    fn write_block(&mut self, min_bytes: usize) -> io::Result<()> {
        let offset = self.bytes;
        let records_end = self.block.len();
        let block_bytes = records_end.max(min_bytes);
        self.block.resize(block_bytes, 0);
        let mut sizes = &mut self.block[CHECKSUM_BYTES..HEADER_BYTES];
        sizes.put_u32(block_bytes as u32);
        sizes.put_u32(records_end as u32);
        let checksum = xxh3_64_with_seed(&self.block[CHECKSUM_BYTES..], offset);
        self.block[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_be_bytes());
        self.reservation.grow(block_bytes as u64)?;
        self.file().write_all_at(&self.block, offset)?;
        self.block.clear();
        self.largest_block_bytes = self.largest_block_bytes.max(block_bytes as u32);
        self.bytes += block_bytes as u64;
        if self.settings.syncs && self.bytes / SYNC_BYTES > offset / SYNC_BYTES {
            self.file().sync_data()?;
        }
        Ok(())
    }

    /// Returns a cursor at the last block of `run` that starts at or below `key`, or else at its first block.
    pub(crate) fn seek(&self, run: &Run, key: &[u8]) -> io::Result<RunCursor> {
        assert!(self.settings.is_seekable, "the blocks differ in size");
        let Range { start, end } = run.offsets;
        let cursor_at = |block: u64| RunCursor::new(Run { offsets: start + block * BLOCK_BYTES as u64..end, ..*run });
        let mut low = 0_u64;
        let mut high = (end - start).div_ceil(BLOCK_BYTES as u64);
        while high - low > 1 {
            let middle = low.midpoint(high);
            let mut cursor = cursor_at(middle);
            if cursor.advance(self)? && cursor.key() <= key {
                low = middle;
            } else {
                high = middle;
            }
        }
        Ok(cursor_at(low))
    }

    /// Moves the first block of `unread` into `block`, without its padding.
    fn read_block(&self, unread: &mut Run, block: &mut Vec<u8>) -> io::Result<()> {
        let offset = unread.offsets.start;
        let mut header = [0_u8; HEADER_BYTES];
        self.file().read_exact_at(&mut header, offset)?;
        let mut fields = &header[..];
        let checksum = fields.get_u64();
        let block_bytes = fields.get_u32() as usize;
        let records_end = fields.get_u32() as usize;
        let max_block_bytes = (unread.offsets.end - offset).min(unread.largest_block_bytes.into()) as usize;
        if !(HEADER_BYTES..=max_block_bytes).contains(&block_bytes) {
            return Err(damaged());
        }
        block.reserve_exact(block_bytes.saturating_sub(block.len()));
        block.resize(block_bytes, 0);
        block[..HEADER_BYTES].copy_from_slice(&header);
        self.file().read_exact_at(&mut block[HEADER_BYTES..], offset + HEADER_BYTES as u64)?;
        if checksum != xxh3_64_with_seed(&block[CHECKSUM_BYTES..], offset) {
            return Err(damaged());
        }
        block.truncate(records_end);
        unread.offsets.start += block_bytes as u64;
        Ok(())
    }
}

impl Drop for RunFile {
    fn drop(&mut self) {
        // Closing frees the file's blocks, which waits for the disk. The caller may be a runtime worker, or hold a lock
        // that apply needs. If no thread can start, the file is closed here.
        if let Some(file) = self.file.take()
            && !drover_seams::is_simulated()
        {
            let _ = CLOSER.send(file);
        }
    }
}

/// The thread that closes scratch files. It never ends, because detaching a thread while it ends can crash in glibc.
static CLOSER: LazyLock<mpsc::Sender<File>> = LazyLock::new(|| {
    let (sender, files) = mpsc::channel();
    let _ =
        std::thread::Builder::new().name("close-scratch".to_owned()).spawn(move || files.into_iter().for_each(drop));
    sender
});

/// Reads a run in order, and holds one block.
#[derive(Debug)]
pub(crate) struct RunCursor {
    unread: Run,
    block: Vec<u8>,
    record: Record,
}

impl RunCursor {
    /// Starts before the first record.
    pub(crate) fn new(run: Run) -> Self {
        Self { unread: run, block: Vec::new(), record: Record::default() }
    }

    /// Moves to the next record. Returns false at the end of the run.
    pub(crate) fn advance(&mut self, file: &RunFile) -> io::Result<bool> {
        // A heap compares the cursor even after an error, so it must not point into a block that was replaced.
        let mut offset = std::mem::take(&mut self.record).value.end;
        if offset == self.block.len() {
            if self.unread.offsets.is_empty() {
                self.block.clear();
                return Ok(false);
            }
            file.read_block(&mut self.unread, &mut self.block)?;
            offset = HEADER_BYTES;
        }
        self.record = Record::decode(&self.block, offset).ok_or_else(damaged)?;
        Ok(true)
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.block[self.record.key.clone()]
    }

    /// The current key and value.
    pub(crate) fn record(&self) -> (&[u8], &[u8]) {
        self.record.read(&self.block)
    }

    pub(crate) fn run_number(&self) -> u32 {
        self.unread.number
    }
}

fn damaged() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "a block of a scratch file is damaged")
}
