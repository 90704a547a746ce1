//! Requests and responses for exporting rows from the source of a move.

use std::sync::Arc;

use bytes::Bytes;
use drover_mvcc::{CopyMarks, ExportBudget, RowChecksum, RowKind};
use drover_types::{GroupId, JobId};

use super::Chunk;

/// A request for rows of an outgoing range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportRequest {
    /// The source group.
    pub group: GroupId,
    /// The job that moves the range.
    pub job: JobId,
    /// The index of the log entry that armed the job's tracker.
    pub armed_at: u64,
    /// The rows to export.
    pub rows: ExportRows,
    /// The size limits of one chunk.
    pub budget: ExportBudget,
}

/// The rows to export, and the position to start from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExportRows {
    /// All rows of one kind after the key `after`. An empty key starts at the first row.
    Copied { kind: RowKind, after: Bytes },
    /// The rows in tracker entries `from` onwards, except those that `marks` shows the copy already has. If `sealed_at`
    /// is set, the range must have been sealed since that log index.
    Tracked { from: u64, sealed_at: Option<u64>, marks: Arc<CopyMarks> },
}

/// One exported chunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exported {
    /// The rows and their position in the stream. This chunk never closes the import.
    pub chunk: Chunk,
    /// True if no rows remained at the time of the export.
    pub done: bool,
    /// The change in the range's checksum between the arming of the tracker and the export.
    pub change: RowChecksum,
    /// The number of rows tracked at the time of the export.
    pub listed: u64,
}
