//! The target side of a move. Until activation, the group does not own the imported range and readers cannot see it.

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_mvcc::{BadRow, RawRow, RowChecksum, RowKind};
use drover_types::{GroupId, Interval, JobEpoch, JobId, ShardId, Timestamp};

use super::step::{Chunk, ChunkRows};
use super::{MoveRefusal, advance_epoch};

/// The copy progress for one kind of row.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Stream {
    /// The key of the last source row covered by a chunk. Empty before the first chunk.
    pub cursor: Bytes,
    /// True if the source had no rows after the cursor.
    pub done: bool,
}

/// The highest key reached for one kind of row during the ordered copy. The target has no rows of that kind above it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Frontier {
    kind: RowKind,
    key: Bytes,
}

impl Frontier {
    /// Returns whether `row` is above the frontier, and therefore new. If so, advances the frontier to it.
    pub(crate) fn advance(&mut self, row: &RawRow) -> bool {
        let is_new = row.kind == self.kind && row.key > self.key;
        if is_new {
            self.key = row.key.clone();
        }
        is_new
    }
}

/// The phase of an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ImportPhase {
    /// The import accepts chunks.
    Open,
    /// The copy is complete, and the import accepts no more chunks.
    Closed,
    /// The copy's checksum did not match the source's on closing. The copy is unusable.
    Differs,
}

impl ImportPhase {
    /// Returns the display name.
    pub fn name(self) -> &'static str {
        match self {
            ImportPhase::Open => "open",
            ImportPhase::Closed => "closed",
            ImportPhase::Differs => "different from its source",
        }
    }
}

/// The target's state for an incoming range.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ImportJob {
    /// The job that moves the range.
    pub job: JobId,
    /// The highest job epoch accepted so far.
    pub epoch: JobEpoch,
    /// The interval of route keys.
    pub interval: Interval,
    /// The physical keyspace for the imported rows.
    pub shard: ShardId,
    /// The source group.
    pub source: GroupId,
    /// The source log index that armed the tracker for this copy. Zero until the first chunk.
    pub armed_at: u64,
    /// The copy progress of versions.
    pub versions: Stream,
    /// The copy progress of records.
    pub records: Stream,
    /// The number of the next source tracker entry to copy.
    pub tracked: u64,
    /// The checksum of the imported rows.
    pub sum: RowChecksum,
    /// The total bytes of rows received, including rows that replaced others.
    pub bytes: u64,
    /// The highest commit timestamp among the imported rows.
    pub highest: Timestamp,
    /// The current phase.
    pub phase: ImportPhase,
    /// The epoch that closed the import.
    pub closed_in: JobEpoch,
    /// If the rows were linked, the safe point up to which the source may have collected garbage in them.
    pub linked_safe_point: Option<Timestamp>,
}

/// The reason a chunk was refused. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChunkRefusal {
    /// The import was closed.
    #[error("the import of job {job} is {phase}")]
    NotOpen { job: JobId, phase: &'static str },
    /// The chunk comes from a tracker that was armed at a different log index.
    #[error("the import of job {job} uses the tracker armed at source log index {have}, but the chunk uses {chunk}")]
    OtherArming { job: JobId, have: u64, chunk: u64 },
    /// The chunk does not start where the previous one ended.
    #[error("a chunk of job {job} does not start where the previous chunk ended")]
    Gap { job: JobId },
    /// Tracked writes arrived before the initial copy finished. They must come last, so that an older record never
    /// overwrites a newer one.
    #[error("job {job} received tracked writes before its initial copy finished")]
    TooEarly { job: JobId },
    /// The chunk would close the import before the initial copy has finished.
    #[error("the import of job {job} cannot be closed: versions or records remain to be copied")]
    Unfinished { job: JobId },
    /// The chunk contains an invalid row.
    #[error("a chunk of job {job} is invalid: {why}")]
    BadRow { job: JobId, why: BadRow },
}

impl ImportJob {
    /// Creates an empty import.
    pub fn begun(job: JobId, epoch: JobEpoch, interval: Interval, shard: ShardId, source: GroupId) -> Self {
        Self {
            job,
            epoch,
            interval,
            shard,
            source,
            armed_at: 0,
            versions: Stream::default(),
            records: Stream::default(),
            tracked: 0,
            sum: RowChecksum::default(),
            bytes: 0,
            highest: Timestamp::ZERO,
            phase: ImportPhase::Open,
            closed_in: JobEpoch(0),
            linked_safe_point: None,
        }
    }

    /// Advances to `epoch`, or refuses it if it is stale.
    ///
    /// # Errors
    /// [`MoveRefusal::OldEpoch`].
    pub(crate) fn advance_epoch(&mut self, epoch: JobEpoch) -> Result<(), MoveRefusal> {
        advance_epoch(self.job, &mut self.epoch, epoch)
    }

    /// Returns the frontier for the chunk's kind of row. The frontier is valid because an import starts with an empty
    /// interval and tracked writes come last. Returns `None` for tracked writes, which arrive in write order and may
    /// already exist here.
    pub(crate) fn frontier(&self, rows: &ChunkRows) -> Option<Frontier> {
        let ChunkRows::Copied { kind, .. } = *rows else { return None };
        let stream = match kind {
            RowKind::Version => &self.versions,
            RowKind::Record => &self.records,
        };
        Some(Frontier { kind, key: stream.cursor.clone() })
    }

    /// Validates a chunk and advances the cursors past it. The caller then imports the rows and updates `highest`.
    ///
    /// # Errors
    /// If the import is not open, the chunk does not continue it, or the chunk closes it too early.
    pub(crate) fn accept(&mut self, chunk: &Chunk) -> Result<(), ChunkRefusal> {
        let job = self.job;
        if self.phase != ImportPhase::Open && guards::on(Guard::ImportClosed) {
            return Err(ChunkRefusal::NotOpen { job, phase: self.phase.name() });
        }
        if self.armed_at != 0 && self.armed_at != chunk.armed_at && guards::on(Guard::ChunkContinues) {
            return Err(ChunkRefusal::OtherArming { job, have: self.armed_at, chunk: chunk.armed_at });
        }
        match &chunk.rows {
            ChunkRows::Copied { kind, from, to, done, .. } => {
                let stream = match kind {
                    RowKind::Version => &mut self.versions,
                    RowKind::Record => &mut self.records,
                };
                if (stream.done || stream.cursor != *from) && guards::on(Guard::ChunkContinues) {
                    return Err(ChunkRefusal::Gap { job });
                }
                // Copy the cursor. A slice of the log entry would keep the whole entry in memory.
                *stream = Stream { cursor: Bytes::copy_from_slice(to), done: *done };
            }
            ChunkRows::Tracked { .. } if !(self.versions.done && self.records.done) => {
                return Err(ChunkRefusal::TooEarly { job });
            }
            ChunkRows::Tracked { from, to, .. } => {
                if (self.tracked != *from || to < from) && guards::on(Guard::ChunkContinues) {
                    return Err(ChunkRefusal::Gap { job });
                }
                self.tracked = *to;
            }
        }
        if chunk.close.is_some() && !(self.versions.done && self.records.done) {
            return Err(ChunkRefusal::Unfinished { job });
        }
        self.armed_at = chunk.armed_at;
        Ok(())
    }

    /// Closes the import if its checksum equals `expected`, and marks it unusable otherwise. Returns whether the
    /// checksums match.
    pub(crate) fn close(&mut self, expected: RowChecksum) -> bool {
        let equal = self.sum == expected || !guards::on(Guard::CopyIsEqual);
        if !equal {
            // The job restarts the copy by itself, so this is the only report of the mismatch.
            let job = self.job;
            let shard = self.shard;
            tracing::warn!(%job, %shard, copy = ?self.sum, source = ?expected, "a copy differs from its source");
        }
        self.phase = if equal { ImportPhase::Closed } else { ImportPhase::Differs };
        self.closed_in = self.epoch;
        equal
    }

    /// Reopens an import that an older epoch closed. Returns whether anything changed.
    pub(crate) fn clear(&mut self) -> bool {
        let reopens =
            self.phase == ImportPhase::Closed && (self.closed_in < self.epoch || !guards::on(Guard::MoveEpochs));
        if reopens {
            self.phase = ImportPhase::Open;
        }
        reopens
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::state::tests::interval;

    pub(crate) fn import(job: u64) -> ImportJob {
        ImportJob::begun(JobId(job), JobEpoch(1), interval("c", "f"), ShardId(9), GroupId(3))
    }

    fn copied(kind: RowKind, from: &'static str, to: &'static str, done: bool) -> Chunk {
        let rows = ChunkRows::Copied { kind, from: from.into(), to: to.into(), done, rows: Vec::new() };
        Chunk { armed_at: 10, rows, close: None }
    }

    fn tracked(from: u64, to: u64) -> Chunk {
        Chunk { armed_at: 10, rows: ChunkRows::Tracked { from, to, rows: Vec::new() }, close: None }
    }

    /// Hazard H14.
    #[test]
    fn a_chunk_is_accepted_only_if_it_continues_its_stream() {
        use RowKind::{Record, Version};
        let closing = |chunk: Chunk| Chunk { close: Some(RowChecksum::default()), ..chunk };
        let other = |chunk: Chunk| Chunk { armed_at: 11, ..chunk };
        let all = || vec![copied(Version, "", "", true), copied(Record, "", "", true)];
        let table = [
            ("from the start", vec![copied(Version, "", "d", false)], true),
            ("a contiguous chunk", vec![copied(Version, "", "d", false), copied(Version, "d", "e", true)], true),
            ("twice", vec![copied(Version, "", "d", false), copied(Version, "", "d", false)], false),
            ("a gap", vec![copied(Version, "", "d", false), copied(Version, "e", "f", false)], false),
            ("after the end", vec![copied(Version, "", "d", true), copied(Version, "d", "e", false)], false),
            ("streams are independent", vec![copied(Version, "", "d", false), copied(Record, "", "c", false)], true),
            ("the tracker", [all(), vec![tracked(0, 5), tracked(5, 5), tracked(5, 9)]].concat(), true),
            ("the tracker twice", [all(), vec![tracked(0, 5), tracked(0, 5)]].concat(), false),
            ("the tracker backwards", [all(), vec![tracked(0, 5), tracked(5, 4)]].concat(), false),
            ("the tracker before the records", vec![copied(Version, "", "", true), tracked(0, 5)], false),
            ("another arming", [all(), vec![tracked(0, 5), other(tracked(5, 6))]].concat(), false),
            ("the end", [all(), vec![closing(tracked(0, 5))]].concat(), true),
            (
                "the end with the records",
                vec![copied(Version, "", "", true), closing(copied(Record, "", "", true))],
                true,
            ),
            ("the end before the records", vec![closing(copied(Version, "", "", true))], false),
        ];
        for (case, chunks, accepted) in table {
            let mut job = import(1);
            let last = chunks.iter().map(|chunk| job.accept(chunk)).last().unwrap();
            assert_eq!(last.is_ok(), accepted, "{case}: {last:?}");
        }
    }

    #[test]
    fn a_row_is_new_only_above_the_frontier_of_its_kind() {
        use RowKind::{Record, Version};
        let row = |kind, key: &'static str| RawRow { kind, key: key.into(), value: Some("v".into()) };
        let stream = |cursor: &'static str| Stream { cursor: cursor.into(), done: false };
        let job = ImportJob { versions: stream("d"), records: stream("k"), ..import(1) };
        // Columns: the chunk's kind, its rows, and which rows are new.
        let table = [
            (Version, vec![row(Version, "e"), row(Version, "f")], vec![true, true]),
            (Version, vec![row(Version, "d"), row(Version, "da")], vec![false, true]),
            (Version, vec![row(Version, "e"), row(Version, "e"), row(Version, "f")], vec![true, false, true]),
            (Version, vec![row(Version, "g"), row(Version, "f"), row(Version, "h")], vec![true, false, true]),
            (Version, vec![row(Record, "z"), row(Version, "e")], vec![false, true]),
            (Record, vec![row(Record, "e"), row(Record, "l")], vec![false, true]),
        ];
        for (kind, rows, expect) in table {
            let chunk =
                ChunkRows::Copied { kind, from: Bytes::new(), to: Bytes::new(), done: false, rows: rows.clone() };
            let mut frontier = job.frontier(&chunk).unwrap();
            let new: Vec<bool> = rows.iter().map(|row| frontier.advance(row)).collect();
            assert_eq!(new, expect, "{rows:?}");
        }
        assert_eq!(job.frontier(&ChunkRows::Tracked { from: 0, to: 1, rows: Vec::new() }), None);
    }

    #[test]
    fn a_later_epoch_reopens_a_closed_import_but_not_a_mismatched_one() {
        let sum = |rows| RowChecksum { hash: 7, rows };
        let whole = Stream { cursor: Bytes::new(), done: true };
        let mut job = ImportJob { versions: whole.clone(), records: whole, sum: sum(3), ..import(1) };
        assert!(job.close(sum(3)));
        std::assert_matches!(job.accept(&tracked(0, 1)), Err(ChunkRefusal::NotOpen { .. }));
        assert!(!job.clear(), "the epoch that closed the import cannot reopen it");
        job.advance_epoch(JobEpoch(2)).unwrap();
        assert!(job.clear() && !job.clear());
        job.accept(&tracked(0, 1)).unwrap();
        assert!(!job.close(sum(4)));
        assert_eq!(job.phase, ImportPhase::Differs);
        job.advance_epoch(JobEpoch(3)).unwrap();
        assert!(!job.clear());
        assert!(job.accept(&tracked(1, 2)).is_err());
    }
}
