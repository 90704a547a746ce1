//! Builds the table file of an ingestion, whose rows are new versions of plain keys.

use std::io;

use bytes::Bytes;
use drover_types::{ShardId, Timestamp, plain_key_prefix_into};

use super::TableId;
use super::memory::MemoryTable;
use crate::scan::version_stamp;
use crate::spans::row_bytes;
use crate::value::encode_put_into;

/// What a store must know about an ingestion's file without reading it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewRows {
    /// The file.
    pub file: TableId,
    /// The shard that prefixes every key.
    pub shard: ShardId,
    /// The uncompressed size of the versions.
    pub row_bytes: u64,
    /// The lowest timestamp at which a row expires.
    pub first_expiry: Option<Timestamp>,
}

/// Builds one table file from rows in key order, and allocates nothing for each. Its methods compress, so they block.
pub struct NewRowsBuilder {
    table: MemoryTable,
    shard: ShardId,
    row_bytes: u64,
    first_expiry: Option<Timestamp>,
    /// The stored form of the last row.
    key: Vec<u8>,
    value: Vec<u8>,
}

impl NewRowsBuilder {
    /// Starts a table for a shard.
    ///
    /// # Errors
    /// If the system provides no file in memory.
    pub fn new(shard: ShardId) -> io::Result<Self> {
        let table = MemoryTable::new()?;
        Ok(Self { table, shard, row_bytes: 0, first_expiry: None, key: Vec::new(), value: Vec::new() })
    }

    /// Appends a version. It must not expire at or below `commit_ts`.
    ///
    /// # Errors
    /// If the row is out of order, or memory runs out.
    pub fn put(
        &mut self,
        route_key: &[u8],
        commit_ts: Timestamp,
        value: &[u8],
        expire_at: Option<Timestamp>,
    ) -> io::Result<()> {
        self.key.clear();
        plain_key_prefix_into(self.shard, route_key, &mut self.key);
        self.key.extend_from_slice(&version_stamp(commit_ts));
        self.value.clear();
        encode_put_into(value, expire_at, &mut self.value);
        self.table.put(&self.key, &self.value)?;
        self.row_bytes += row_bytes(&self.key, &self.value);
        self.first_expiry = self.first_expiry.into_iter().chain(expire_at).min();
        Ok(())
    }

    /// Returns the file and its content, or `None` if it has no rows.
    ///
    /// # Errors
    /// If memory runs out.
    pub fn finish(self) -> io::Result<Option<(NewRows, Bytes)>> {
        let Self { table, shard, row_bytes, first_expiry, .. } = self;
        if row_bytes == 0 {
            return Ok(None);
        }
        let (file, content) = table.finish()?;
        Ok(Some((NewRows { file, shard, row_bytes, first_expiry }, content)))
    }
}
