//! Ingestion writes sorted rows into an empty interval as one table file (`docs/internals/design/0060-ingestion.md`).
//!
//! A [`RowPacker`] collects [`SortedRows`], which stay packed from the client to the table's builder. The node cuts
//! them into parts, and reports an [`IngestOutcome`] for each.

mod packer;
mod rows;

pub use packer::RowPacker;
pub use rows::{PackedRow, SortedRows};

use crate::{CatalogVersion, Error, Interval, ShardId, Step, Timestamp};

/// Fewer packed bytes are not worth a file and a flush.
pub const MIN_FILE_BYTES: usize = 1 << 20;

/// Consecutive rows, of which either all or none were written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IngestPart {
    /// The rows.
    pub rows: SortedRows,
    /// What became of them.
    pub outcome: IngestOutcome,
}

/// The result of an ingestion for one part of its rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IngestOutcome {
    /// A read at `commit_ts` sees all rows that have not expired by then.
    Ingested {
        /// The highest of their commit timestamps.
        commit_ts: Timestamp,
    },
    /// Nothing was changed. Write the rows in transactions.
    Declined(Declined),
    /// The error says whether the rows may have been written. Writing them in transactions is safe either way, because
    /// any write to their interval stops a late ingestion.
    Failed(Error),
}

/// Why rows were not ingested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Declined {
    /// The interval has a live key, a lock, a reservation, a version above the snapshot, or very many dead keys.
    Occupied,
    /// A move or an adoption is copying the interval.
    Moving,
    /// The rows have fewer than [`MIN_FILE_BYTES`].
    TooFew,
    /// The node or the cluster version is below 0.9.
    Unsupported,
    /// Other requests, elections or failed transfers have stopped several attempts.
    Interrupted,
}

/// Asks a leader for an ingestion's timestamps. Reads of the interval then wait until the ingestion ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimRequest {
    /// Route keys.
    pub interval: Interval,
    /// No key of the interval may be live at this timestamp, or be written after it.
    pub snapshot: Timestamp,
    /// The version of the map that routed the rows.
    pub observed_version: CatalogVersion,
    /// How many timestamps the rows need.
    pub timestamps: u32,
}

/// What a table file needs from the leader. No other write has a timestamp between the first and the last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claim {
    /// The lowest timestamp, which also identifies the claim.
    pub first_ts: Timestamp,
    /// The distance from each timestamp to the next.
    pub step: Step,
    /// The shard that stores the interval.
    pub shard: ShardId,
}

impl Claim {
    /// The timestamp with this index, counted from zero.
    pub fn timestamp(&self, index: u32) -> Timestamp {
        Timestamp::from_raw(self.first_ts.raw() + u64::from(index) * self.step.get())
    }
}
