//! A RocksDB table that is written to memory.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::sync::LazyLock;

use bytes::Bytes;
use rocksdb::{Options, SstFileWriter};
use rustix::fs::{MemfdFlags, memfd_create};

use super::TableId;
use crate::engine::{Family, family_options};

static OPTIONS: LazyLock<Options> = LazyLock::new(|| family_options(Family::Data, None));

/// Takes stored versions in the order of their physical keys.
pub(super) struct MemoryTable {
    writer: SstFileWriter<'static>,
    /// RocksDB writes only to a path. A file on disk would compete with the log's syncs.
    memory: File,
}

impl MemoryTable {
    pub fn new() -> io::Result<Self> {
        let memory = File::from(memfd_create("drover-table", MemfdFlags::CLOEXEC)?);
        let writer = SstFileWriter::create(&OPTIONS);
        writer.open(format!("/proc/self/fd/{}", memory.as_raw_fd())).map_err(io::Error::other)?;
        Ok(Self { writer, memory })
    }

    pub fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.writer.put(key, value).map_err(io::Error::other)
    }

    /// The compressed size so far.
    pub fn file_bytes(&self) -> u64 {
        self.writer.file_size()
    }

    /// Returns the file and its content. The table must have a row.
    pub fn finish(mut self) -> io::Result<(TableId, Bytes)> {
        self.writer.finish().map_err(io::Error::other)?;
        let mut content = Vec::new();
        self.memory.read_to_end(&mut content)?;
        Ok((TableId::of(&content), content.into()))
    }
}
