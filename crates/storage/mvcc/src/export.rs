//! Exports a moving interval in chunks: first the stored versions and records, then the rows written during the copy.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};
use drover_guards::{self as guards, Guard};
use drover_types::{Interval, JobId, ShardId, Timestamp};

use crate::bounds::PhysicalRange;
use crate::cursor::{Cursor, OverlayCursor};
use crate::engine::{BLOCK_BYTES, Family};
use crate::error::StoreError;
use crate::kept::KeptHistory;
use crate::marks::CopyMarks;
use crate::retention::{Rank, Ranker, SafePoints};
use crate::row::{RawRow, RowChecksum, RowKind, with_shard, without_shard};
use crate::scan::split;
use crate::tracker::{decode_entry, tracker_range};
use crate::value::{is_absent_at, is_tombstone};
use crate::view::{Caching, View};

/// The rows of a chunk share buffers of up to this size, which saves three allocations for each.
const BUFFER_BYTES: usize = 64 << 10;

/// Limits on the size of a chunk and on the work to produce it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExportBudget {
    /// Maximum bytes of exported rows. A chunk's first row is exported even if it exceeds this limit.
    pub bytes: usize,
    /// The chunk ends once this many bytes have been scanned.
    pub scanned_bytes: usize,
}

/// A chunk of exported rows of one kind.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExportChunk {
    /// The rows, in key order.
    pub rows: Vec<RawRow>,
    /// Key of the last scanned row, which need not be in `rows`. The next chunk starts after it.
    pub cursor: Bytes,
    /// Whether this is the last chunk.
    pub done: bool,
}

/// A chunk of the rows written since a job's tracker was armed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrackedChunk {
    /// The rows with their current values, without duplicates.
    pub rows: Vec<RawRow>,
    /// Sequence number of the first tracker entry that this chunk does not cover.
    pub next: u64,
    /// Whether the chunk reaches the end of the tracker.
    pub done: bool,
}

/// Selects the versions to export. For each key, these are all versions above the safe point, plus the newest one at or
/// below it unless that is a tombstone or has expired by the safe point. Replicas therefore export the same rows
/// regardless of their garbage collection progress.
pub(crate) struct VersionSelector {
    ranker: Ranker,
    safe_points: SafePoints,
}

impl VersionSelector {
    pub(crate) fn new(shard: ShardId, safe_point: Timestamp, kept: &KeptHistory) -> Self {
        let safe_points = SafePoints::new([(shard, &Interval::all(), safe_point)].into_iter(), kept);
        Self { ranker: Ranker::default(), safe_points }
    }

    /// Resumes after the version that ended the previous chunk. That version may no longer exist.
    fn resume_after(&mut self, physical: &[u8]) -> Result<(), StoreError> {
        let (prefix, commit_ts) = split(physical)?;
        self.ranker.rank(prefix, commit_ts, |prefix| self.safe_points.of(prefix));
        Ok(())
    }

    fn selects(&mut self, physical: &[u8], value: &[u8]) -> Result<bool, StoreError> {
        let (prefix, commit_ts) = split(physical)?;
        Ok(match self.ranker.rank(prefix, commit_ts, |prefix| self.safe_points.of(prefix)) {
            Rank::Live => guards::on(Guard::TombstonesTravel) || !is_tombstone(value),
            Rank::Base(safe_point) => !is_absent_at(value, safe_point),
            Rank::Superseded => false,
        })
    }
}

/// Exports the rows of `kind` that follow `after` (from the start if it is empty) until the budget is exhausted.
pub(crate) fn chunk(
    view: &View<'_>,
    kind: RowKind,
    shard: ShardId,
    interval: &Interval,
    selector: VersionSelector,
    after: &[u8],
    budget: ExportBudget,
) -> Result<ExportChunk, StoreError> {
    let range = PhysicalRange::new(shard, interval);
    read_chunk(view.rows(kind.family(), &range, Caching::Bypass), kind, shard, &range.lower, selector, after, budget)
}

impl ExportChunk {
    /// Returns the chunk following `after` that a store would export if its interval contained exactly `rows`. The rows
    /// are of one kind and their keys have no shard prefix. For models, which keep rows in memory.
    ///
    /// # Errors
    /// If a version's key is malformed.
    pub fn of<'a>(
        rows: impl IntoIterator<Item = (&'a Bytes, &'a Bytes)>,
        kind: RowKind,
        safe_point: Timestamp,
        after: &[u8],
        budget: ExportBudget,
    ) -> Result<Self, StoreError> {
        let shard = ShardId(0);
        let rows: BTreeMap<_, _> =
            rows.into_iter().map(|(key, value)| (with_shard(shard, key), value.to_vec())).collect();
        let selector = VersionSelector::new(shard, safe_point, &KeptHistory::default());
        read_chunk(OverlayCursor::new(&rows), kind, shard, &[], selector, after, budget)
    }
}

/// Reads one chunk from `rows`. The interval starts at `lower`, and the cursor must stop at its end.
fn read_chunk(
    mut rows: impl Cursor,
    kind: RowKind,
    shard: ShardId,
    lower: &[u8],
    mut selector: VersionSelector,
    after: &[u8],
    budget: ExportBudget,
) -> Result<ExportChunk, StoreError> {
    if after.is_empty() {
        rows.seek(lower);
    } else {
        let mut resume_key = with_shard(shard, after);
        if kind == RowKind::Version {
            selector.resume_after(&resume_key)?;
            if !guards::on(Guard::CursorNamesVersion) {
                resume_key = [split(&resume_key)?.0, &[u8::MAX; 8]].concat();
            }
        }
        resume_key.push(0);
        rows.seek(&resume_key);
    }
    let mut chunk = ExportChunk { rows: Vec::new(), cursor: Bytes::copy_from_slice(after), done: false };
    let mut bytes = 0;
    let mut scanned = 0;
    let mut buffer = BytesMut::new();
    while let Some((key, value)) = rows.entry() {
        let size = key.len() + value.len();
        let selected = kind == RowKind::Record || selector.selects(key, value)?;
        if selected && bytes + size > budget.bytes && !chunk.rows.is_empty() {
            return Ok(chunk);
        }
        scanned += size;
        if selected {
            bytes += size;
            if buffer.capacity() < size {
                buffer = BytesMut::with_capacity(bytes.min(BUFFER_BYTES).max(size));
            }
            let mut copy = |part: &[u8]| {
                buffer.extend_from_slice(part);
                buffer.split().freeze()
            };
            chunk.cursor = copy(without_shard(key));
            chunk.rows.push(RawRow { kind, key: chunk.cursor.clone(), value: Some(copy(value)) });
        } else if guards::on(Guard::ProgressWithoutRows) {
            chunk.cursor = Bytes::copy_from_slice(without_shard(key));
        }
        rows.next();
        if bytes >= budget.bytes || (scanned >= budget.scanned_bytes && guards::on(Guard::ScanBudget)) {
            return Ok(chunk);
        }
    }
    rows.status()?;
    chunk.done = true;
    Ok(chunk)
}

/// Exports the current values of the rows in a job's tracker, starting at entry `from`. Skips entries that `marks` show
/// were already copied.
pub(crate) fn tracked(
    view: &View<'_>,
    shard: ShardId,
    job: JobId,
    from: u64,
    marks: &CopyMarks,
    budget: ExportBudget,
) -> Result<TrackedChunk, StoreError> {
    let mut chunk = TrackedChunk { next: from, done: true, ..TrackedChunk::default() };
    let mut bytes = 0;
    let mut scanned = 0;
    let mut seen = std::collections::BTreeSet::new();
    view.each(Family::Tracker, &tracker_range(shard, job, from), Caching::Bypass, |key, entry| {
        if bytes >= budget.bytes || scanned >= budget.scanned_bytes {
            chunk.done = false;
            return Ok(ControlFlow::Break(()));
        }
        let (number, kind, row) = decode_entry(key, entry)?;
        chunk.next = number + 1;
        scanned += key.len() + entry.len();
        if !marks.cover(kind, row, number) && seen.insert((kind, Bytes::copy_from_slice(row))) {
            // Small rows that were written at about the same time share their blocks. Without the cache, each would read
            // and decompress its block again, with a filter and an index for every file on the way.
            let caching = if bytes > chunk.rows.len() * BLOCK_BYTES / 2 { Caching::Bypass } else { Caching::Fill };
            let value = view.get_with(kind.family(), &with_shard(shard, row), caching)?;
            let row = RawRow { kind, key: Bytes::copy_from_slice(row), value };
            bytes += row.bytes();
            chunk.rows.push(row);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(chunk)
}

/// An incremental checksum of all exported rows in an interval. It keeps its own position and does not use the chunking
/// code, because its purpose is to verify that code's output.
pub struct ChecksumScan {
    range: PhysicalRange,
    shard: ShardId,
    safe_point: Timestamp,
    /// Set by the first step, which knows the kept history.
    selector: Option<VersionSelector>,
    kind: RowKind,
    /// Key of the next row to scan.
    next: Vec<u8>,
    checksum: RowChecksum,
}

impl ChecksumScan {
    /// Starts a checksum of an interval, excluding the versions that are collectable at `safe_point`.
    pub fn new(shard: ShardId, interval: &Interval, safe_point: Timestamp) -> Self {
        let range = PhysicalRange::new(shard, interval);
        let next = range.lower.clone();
        let checksum = RowChecksum::default();
        Self { range, shard, safe_point, selector: None, kind: RowKind::Version, next, checksum }
    }

    /// Scans another `bytes`, rounded up to a whole row, and returns the checksum if the scan is complete. Every call
    /// must pass the same view.
    pub(crate) fn advance(
        &mut self,
        view: &View<'_>,
        kept: &KeptHistory,
        bytes: usize,
    ) -> Result<Option<RowChecksum>, StoreError> {
        let selector = self.selector.get_or_insert_with(|| VersionSelector::new(self.shard, self.safe_point, kept));
        let mut remaining = bytes;
        loop {
            let mut rows = view.rows(self.kind.family(), &self.range, Caching::Bypass);
            rows.seek(&self.next);
            while let Some((key, value)) = rows.entry() {
                if remaining == 0 {
                    self.next = key.to_vec();
                    return Ok(None);
                }
                if self.kind == RowKind::Record || selector.selects(key, value)? {
                    self.checksum = self.checksum.plus(RowChecksum::of(self.kind, without_shard(key), value));
                }
                remaining = remaining.saturating_sub(key.len() + value.len());
                rows.next();
            }
            rows.status()?;
            match self.kind {
                RowKind::Version => {
                    self.kind = RowKind::Record;
                    self.next = self.range.lower.clone();
                }
                RowKind::Record => return Ok(Some(self.checksum)),
            }
        }
    }
}
