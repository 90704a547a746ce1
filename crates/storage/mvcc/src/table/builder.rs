//! Builds the table file of a move from exported rows.

use std::io;

use bytes::Bytes;
use drover_types::{Interval, ShardId, Timestamp};

use super::TableId;
use super::memory::MemoryTable;
use crate::engine::strip_stamp;
use crate::row::{RawRow, RowChecksum};
use crate::spans::KEY_TRAILER_BYTES;
use crate::value::absent_from;

/// What apply must know about a table's rows without reading them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct TableSummary {
    /// The shard that prefixes every key.
    pub shard: ShardId,
    /// The checksum of the rows.
    pub checksum: RowChecksum,
    /// The uncompressed size of the rows.
    pub row_bytes: u64,
    /// The highest commit timestamp.
    pub highest: Timestamp,
}

impl TableSummary {
    /// The size of the rows as a store's spans count it.
    pub(super) fn span_bytes(&self) -> u64 {
        self.row_bytes + self.checksum.rows * (size_of::<ShardId>() as u64 + KEY_TRAILER_BYTES)
    }
}

/// Builds one table file from versions in key order. Its methods compress, so they block.
pub struct TableBuilder {
    table: MemoryTable,
    interval: Interval,
    summary: TableSummary,
    /// The physical key and the commit timestamp of the last row. The key starts with the shard even before the first.
    last_key: Vec<u8>,
    last_commit_ts: Timestamp,
    garbage_from: Timestamp,
}

impl TableBuilder {
    /// Starts a table for an interval of a shard.
    ///
    /// # Errors
    /// If the system provides no file in memory.
    pub fn new(shard: ShardId, interval: Interval) -> io::Result<Self> {
        Ok(Self {
            table: MemoryTable::new()?,
            interval,
            summary: TableSummary { shard, ..TableSummary::default() },
            last_key: shard.0.to_be_bytes().to_vec(),
            last_commit_ts: Timestamp::ZERO,
            garbage_from: Timestamp::MAX,
        })
    }

    /// Appends rows.
    ///
    /// # Errors
    /// If a row is malformed, is not a version in the interval, or is out of order.
    pub fn append(mut self, rows: &[RawRow]) -> io::Result<Self> {
        for row in rows {
            let commit_ts = row.check(&self.interval).map_err(io::Error::other)?;
            let (Some(commit_ts), Some(value)) = (commit_ts, &row.value) else {
                return Err(io::Error::other("a table holds only versions"));
            };
            if strip_stamp(&self.last_key[size_of::<ShardId>()..]) == strip_stamp(&row.key) {
                self.garbage_from = self.garbage_from.min(self.last_commit_ts);
            }
            if let Some(absent_from) = absent_from(value) {
                self.garbage_from = self.garbage_from.min(absent_from.max(commit_ts));
            }
            self.last_key.truncate(size_of::<ShardId>());
            self.last_key.extend_from_slice(&row.key);
            self.last_commit_ts = commit_ts;
            self.table.put(&self.last_key, value)?;
            let summary = &mut self.summary;
            summary.checksum = summary.checksum.plus(RowChecksum::of(row.kind, &row.key, value));
            summary.row_bytes += row.bytes() as u64;
            summary.highest = summary.highest.max(commit_ts);
        }
        Ok(self)
    }

    /// The lowest safe point at which one of the rows so far is replaced, deleted or expired. [`Timestamp::MAX`] if
    /// there is none.
    pub fn garbage_from(&self) -> Timestamp {
        self.garbage_from
    }

    /// The compressed size so far.
    pub fn file_bytes(&self) -> u64 {
        self.table.file_bytes()
    }

    /// Returns the file and its content, or `None` if it has no rows.
    ///
    /// # Errors
    /// If memory runs out.
    pub fn finish(self) -> io::Result<Option<(TableId, TableSummary, Bytes)>> {
        if self.summary.checksum.rows == 0 {
            return Ok(None);
        }
        let (file, content) = self.table.finish()?;
        Ok(Some((file, self.summary, content)))
    }
}
