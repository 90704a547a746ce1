//! A nameless file of sorted runs of positions.
//!
//! ```text
//! run       blocks of BLOCK_BYTES each, except that the last one has no padding
//! block     XXH3-64 of the rest, seeded with the block's offset (8) | size of the records (4) | records | padding
//! record    commit timestamp (8) | size of the key (4) | key
//! ```

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::{LazyLock, mpsc};

use bytes::{Buf, BufMut, Bytes};
use drover_types::Timestamp;
use drover_types::watch::Position;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::space::{Reservation, ScratchDir};

/// Exceeds the longest route key, which is a prefix and up to 64 KiB (`limits.key_bytes`).
const BLOCK_BYTES: usize = 80 << 10;
const CHECKSUM_BYTES: usize = 8;
const MAX_RECORDS_BYTES: usize = BLOCK_BYTES - CHECKSUM_BYTES - 4;
const RECORD_HEADER_BYTES: usize = 12;
/// Limits the dirty pages. They would otherwise reach the disk in one burst, and delay the syncs of the Raft log.
const SYNC_BYTES: u64 = 4 << 20;

/// The offsets of a run in its file.
pub(super) type Run = Range<u64>;

#[derive(Debug)]
pub(super) struct RunFile {
    /// `None` only while dropping.
    file: Option<File>,
    reservation: Reservation,
    runs: Vec<Run>,
    /// The records of the block that is written next.
    records: Vec<u8>,
    bytes: u64,
}

impl RunFile {
    pub(super) fn create(dir: &ScratchDir) -> io::Result<Self> {
        let reservation = Reservation::new(&dir.space)?;
        let file = Some(tempfile::tempfile_in(&dir.path)?);
        Ok(Self { file, reservation, runs: Vec::new(), records: Vec::new(), bytes: 0 })
    }

    pub(super) fn file(&self) -> &File {
        self.file.as_ref().expect("only drop takes the file")
    }

    pub(super) fn runs(&self) -> &[Run] {
        &self.runs
    }

    pub(super) fn is_space_exceeded(&self) -> bool {
        self.reservation.is_space_exceeded()
    }

    /// Appends a position to the open run.
    pub(super) fn push(&mut self, position: &Position) -> io::Result<()> {
        let record_bytes = RECORD_HEADER_BYTES + position.key.len();
        if record_bytes > MAX_RECORDS_BYTES {
            return Err(io::Error::new(ErrorKind::InvalidInput, "a key is too long for a scratch file"));
        }
        if self.records.len() + record_bytes > MAX_RECORDS_BYTES {
            self.write_block(BLOCK_BYTES)?;
        }
        self.records.put_u64(position.ts.raw());
        self.records.put_u32(position.key.len() as u32);
        self.records.put_slice(&position.key);
        Ok(())
    }

    /// Ends the open run, unless it is empty.
    pub(super) fn end_run(&mut self) -> io::Result<()> {
        if !self.records.is_empty() {
            self.write_block(0)?;
            self.records.shrink_to_fit();
            let start = self.runs.last().map_or(0, |last| last.end);
            self.runs.push(start..self.bytes);
        }
        Ok(())
    }

    fn write_block(&mut self, min_bytes: usize) -> io::Result<()> {
        let offset = self.bytes;
        let mut block = vec![0_u8; CHECKSUM_BYTES];
        block.put_u32(self.records.len() as u32);
        block.append(&mut self.records);
        block.resize(block.len().max(min_bytes), 0);
        let checksum = xxh3_64_with_seed(&block[CHECKSUM_BYTES..], offset);
        block[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_be_bytes());
        self.reservation.grow(block.len() as u64)?;
        self.file().write_all_at(&block, offset)?;
        self.bytes += block.len() as u64;
        if self.bytes / SYNC_BYTES > offset / SYNC_BYTES {
            self.file().sync_data()?;
        }
        Ok(())
    }

    /// Returns a cursor at the last block of `run` that starts at or below `position`, or else at its first block.
    pub(super) fn seek(&self, run: &Run, position: &Position) -> io::Result<RunCursor> {
        let cursor_at = |block: u64| RunCursor::new(run.start + block * BLOCK_BYTES as u64..run.end);
        let mut low = 0_u64;
        let mut high = (run.end - run.start).div_ceil(BLOCK_BYTES as u64);
        while high - low > 1 {
            let middle = low.midpoint(high);
            if cursor_at(middle).read(self)?.is_some_and(|first| first <= *position) {
                low = middle;
            } else {
                high = middle;
            }
        }
        Ok(cursor_at(low))
    }

    /// Returns the records of the first block of `blocks`.
    fn read_block(&self, blocks: &Run) -> io::Result<Bytes> {
        let mut block = vec![0; (blocks.end - blocks.start).min(BLOCK_BYTES as u64) as usize];
        self.file().read_exact_at(&mut block, blocks.start)?;
        let mut block = Bytes::from(block);
        if block.try_get_u64()? != xxh3_64_with_seed(&block, blocks.start) {
            return Err(damaged());
        }
        take_sized(&mut block)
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
pub(super) struct RunCursor {
    unread: Run,
    records: Bytes,
}

impl RunCursor {
    pub(super) fn new(run: Run) -> Self {
        Self { unread: run, records: Bytes::new() }
    }

    /// Returns the next position. Its key shares the block's memory.
    pub(super) fn read(&mut self, file: &RunFile) -> io::Result<Option<Position>> {
        if self.records.is_empty() {
            if self.unread.is_empty() {
                return Ok(None);
            }
            self.records = file.read_block(&self.unread)?;
            self.unread.start += BLOCK_BYTES as u64;
        }
        let ts = Timestamp::from_raw(self.records.try_get_u64()?);
        let key = take_sized(&mut self.records)?;
        Ok(Some(Position { ts, key }))
    }
}

/// Takes a size, and then that many bytes.
fn take_sized(bytes: &mut Bytes) -> io::Result<Bytes> {
    let size = bytes.try_get_u32()? as usize;
    if size <= bytes.len() { Ok(bytes.split_to(size)) } else { Err(damaged()) }
}

fn damaged() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "a block of a scratch file is damaged")
}
