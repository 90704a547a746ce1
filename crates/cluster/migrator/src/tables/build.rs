//! Packs consecutive exported chunks into one table file.

use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::features;
use drover_fsm::moving::{Chunk, ChunkRows, MoveStep, Stream, TableChunk};
use drover_mvcc::{CopyMark, RawRow, RowKind, TableBuilder, TableId};
use drover_seams::blocking;
use drover_types::{Error, Reason};

use crate::cluster::Chunks;
use crate::copy::{Round, next_chunk};

/// A file is full at this multiple of the maximum chunk size.
const CHUNKS_PER_FILE: u64 = 8;
/// A file also ends after this long, so that a slow copy records its progress.
const MAX_BUILD_TIME: Duration = Duration::from_secs(1);

/// A span of versions that is ready to send.
pub(super) struct Table {
    /// Absent if the span has only collectable versions. The step is then an empty chunk.
    pub file: Option<(TableId, Bytes)>,
    pub step: MoveStep,
    pub row_bytes: u64,
    /// The start and the mark of each chunk.
    pub marks: Vec<(Bytes, CopyMark)>,
}

impl Round<'_> {
    /// Returns `None` once the export has ended.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: paces the copy")]
    pub(super) async fn build_table(&self, chunks: &mut Chunks) -> Result<Option<Table>, Error> {
        let began = Instant::now();
        let full = self.options.chunk_bytes as u64 * CHUNKS_PER_FILE;
        let mut builder = TableBuilder::new(self.job.shard, self.job.interval.clone()).map_err(failed)?;
        let mut marks = Vec::new();
        let mut end = Stream::default();
        while let Some(exported) = next_chunk(chunks).await? {
            let ChunkRows::Copied { from, to, done, rows, .. } = exported.chunk.rows else {
                return Err(failed("the source sent tracked writes"));
            };
            // A slice would keep its whole chunk in memory.
            end = Stream { cursor: Bytes::copy_from_slice(&to), done };
            let mark = CopyMark { to: (!done).then(|| end.cursor.clone()), listed: exported.listed };
            marks.push((Bytes::copy_from_slice(&from), mark));
            let bytes = rows.iter().map(RawRow::bytes).sum();
            self.rate.pass(bytes).await;
            let working = Instant::now();
            builder = aside(move || builder.append(&rows)).await?;
            self.rest(working).await;
            if builder.file_bytes() >= full || began.elapsed() >= MAX_BUILD_TIME {
                break;
            }
        }
        let Some((from, _)) = marks.first().cloned() else { return Ok(None) };
        let may_state_garbage = self.cluster.parts.coordinator.cluster_version().has(features::TABLES_STATE_GARBAGE);
        let garbage_from = may_state_garbage.then(|| builder.garbage_from());
        Ok(Some(match aside(move || builder.finish()).await? {
            Some((id, rows, content)) => {
                let chunk = TableChunk { armed_at: self.armed_at, from, to: end, file: id, rows, garbage_from };
                let step = MoveStep::ImportTable(chunk);
                Table { file: Some((id, content)), step, row_bytes: rows.row_bytes, marks }
            }
            None => {
                let Stream { cursor: to, done } = end;
                let rows = ChunkRows::Copied { kind: RowKind::Version, from, to, done, rows: Vec::new() };
                let step = MoveStep::ImportChunk(Chunk { armed_at: self.armed_at, rows, close: None });
                Table { file: None, step, row_bytes: 0, marks }
            }
        }))
    }
}

async fn aside<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T, Error> {
    blocking::aside(work).await.map_err(failed)?.map_err(failed)
}

fn failed(why: impl std::fmt::Display) -> Error {
    Error::definite(Reason::Internal, format!("cannot build a table file: {why}; nothing was changed"))
}
