//! The steps of a move, as recorded in the source's and the target's logs.

use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_catalog::job::SplitJob;
use drover_mvcc::{RawRow, RowChecksum, RowKind, TableId, TableSummary};
use drover_types::{CatalogVersion, GroupId, Interval, RouteId, ShardId, Timestamp};

use super::{Link, Stream};

/// One step of a move. Every step is safe to repeat.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum MoveStep {
    /// Target: reserves an unowned shard for the copy.
    PrepareImport { interval: Interval, shard: ShardId, source: GroupId },
    /// Target: like `PrepareImport`, but uses the shard of an adjacent owned interval. Since cluster version 0.3.
    PrepareMerge { interval: Interval, shard: ShardId, source: GroupId },
    /// Source: starts tracking every row written to the interval, and suspends garbage collection there.
    ArmMigration { interval: Interval, target: GroupId },
    /// Target: imports one chunk of the copy.
    ImportChunk(Chunk),
    /// Source: starts refusing new writes and prepares.
    ApplyWriteFence,
    /// Source: starts refusing all writes. Requires that no prepared transaction remains.
    Seal,
    /// Source: starts refusing reads.
    ArmReadFence,
    /// Source: lifts the fences of older epochs. Target: reopens an import that an older epoch closed.
    Clear,
    /// Target: takes ownership of the range.
    Activate(Activation),
    /// Source: permanently gives up the range and deletes its rows.
    Release { version: CatalogVersion },
    /// Source or target: ends the job in this group without changing ownership. The target deletes its copy.
    Retire,
    /// Target: imports one chunk of the copy from a table file. Since cluster version 0.4.
    ImportTable(TableChunk),
    /// Source: marks the entry whose rows a link will have. A job has one mark. Since cluster version 0.9.
    MarkLink,
    /// Target: replaces the store of an empty group with linked files, in place of all versions and records. Since
    /// cluster version 0.9.
    ImportLink(Link),
}

impl MoveStep {
    /// Returns the step that prepares a job's copy on its target.
    pub fn prepare(job: &SplitJob, routes: &RouteMap) -> Self {
        let interval = job.interval.clone();
        let shard = job.shard;
        let source = job.source;
        match job.neighbours(routes).next() {
            Some(_) => MoveStep::PrepareMerge { interval, shard, source },
            None => MoveStep::PrepareImport { interval, shard, source },
        }
    }

    /// Returns the display name.
    pub fn name(&self) -> &'static str {
        match self {
            MoveStep::PrepareImport { .. } => "prepare-import",
            MoveStep::PrepareMerge { .. } => "prepare-merge",
            MoveStep::ArmMigration { .. } => "arm-migration",
            MoveStep::ImportChunk(_) => "import-chunk",
            MoveStep::ImportTable(_) => "import-table",
            MoveStep::MarkLink => "mark-link",
            MoveStep::ImportLink(_) => "import-link",
            MoveStep::ApplyWriteFence => "apply-write-fence",
            MoveStep::Seal => "seal",
            MoveStep::ArmReadFence => "arm-read-fence",
            MoveStep::Clear => "clear",
            MoveStep::Activate(_) => "activate-range",
            MoveStep::Release { .. } => "release-range",
            MoveStep::Retire => "retire",
        }
    }
}

/// One chunk of a range copy.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Chunk {
    /// The source log index that armed the tracker. It identifies the copy that this chunk belongs to.
    pub armed_at: u64,
    /// The chunk's rows.
    pub rows: ChunkRows,
    /// Set on the final chunk: the expected checksum of the complete copy.
    pub close: Option<RowChecksum>,
}

/// A chunk's rows and their position in the stream.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ChunkRows {
    /// Rows of one kind in key order, after `from` and up to `to`.
    Copied { kind: RowKind, from: Bytes, to: Bytes, done: bool, rows: Vec<RawRow> },
    /// The rows in entries `from..to` of the source's tracker.
    Tracked { from: u64, to: u64, rows: Vec<RawRow> },
}

impl ChunkRows {
    /// Returns the rows.
    pub fn rows(&self) -> &[RawRow] {
        match self {
            ChunkRows::Copied { rows, .. } | ChunkRows::Tracked { rows, .. } => rows,
        }
    }
}

/// A chunk of versions whose rows are in a table file.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TableChunk {
    /// See [`Chunk::armed_at`].
    pub armed_at: u64,
    /// The cursor that the chunk continues.
    pub from: Bytes,
    /// The progress after the chunk.
    pub to: Stream,
    /// The file.
    pub file: TableId,
    /// What the file holds.
    pub rows: TableSummary,
    /// See [`drover_mvcc::TableBuilder::garbage_from`]. Without it, every replica reads the file to find its garbage.
    pub garbage_from: Option<Timestamp>,
}

impl TableChunk {
    /// The chunk that covers the same span without rows.
    pub(crate) fn span(&self) -> Chunk {
        let from = self.from.clone();
        let Stream { cursor: to, done } = self.to.clone();
        let rows = ChunkRows::Copied { kind: RowKind::Version, from, to, done, rows: Vec::new() };
        Chunk { armed_at: self.armed_at, rows, close: None }
    }
}

/// The new owner's initial state for a range.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Activation {
    /// The route id, for display only.
    pub route: RouteId,
    /// The catalog version that names this group as the owner.
    pub acquired_version: CatalogVersion,
    /// A timestamp above every one that the previous owner served or wrote.
    pub floor_ts: Timestamp,
    /// Snapshots below this timestamp are refused.
    pub history_start: Timestamp,
    /// Transactions that started at or below this timestamp are refused.
    pub txn_horizon: Timestamp,
    /// Idempotency records with `not_after` at or below this timestamp may have been removed.
    pub record_horizon: Timestamp,
}
