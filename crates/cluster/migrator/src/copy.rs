//! Copies rows from the source to the target.
//!
//! Rows travel in *batches* of consecutive chunks, one chunk per stream, sent concurrently. The target leader puts them
//! in order. Pacing applies to whole batches, so the rate limit and duty cycle cover all streams together.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::job::SplitJob;
use drover_fsm::MoveCommand;
use drover_fsm::moving::{Chunk, ChunkRows, ExportRequest, ExportRows, Exported, ImportJob, MoveStep};
use drover_mvcc::{CopyMark, CopyMarks, ExportBudget, RawRow, RowChecksum, RowKind};
use drover_transport::RateLimit;
use drover_types::{Error, NodeId, Reason};
use futures::StreamExt;
use futures::stream::FuturesOrdered;

use crate::MigratorOptions;
use crate::chunk_size::ChunkSize;
use crate::cluster::{Chunks, Cluster, Lag, Prefer};
use crate::measure::Measurements;

/// Timeout for each chunk.
pub(crate) const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// One copy round: copies rows of one kind, or tracked writes, from the target's position until none are left.
pub(crate) struct Round<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) options: &'a MigratorOptions,
    pub(crate) job: &'a SplitJob,
    /// Index of the source's log entry that armed the tracker.
    pub(crate) armed_at: u64,
    /// The rows to export and the starting position.
    pub(crate) rows: ExportRows,
    /// The range's checksum when the tracker was armed. If set, the last chunk closes the import.
    pub(crate) close: Option<RowChecksum>,
    pub(crate) rate: &'a RateLimit,
    /// Limits that end the round early.
    pub(crate) end: RoundEnd,
    /// Which replicas to export from.
    pub(crate) prefer: Prefer,
    /// Replicas that recently lagged behind the leader.
    pub(crate) lag: &'a Lag,
    /// Whether the writers are throttled as far as they may be. Only a faster copy can then catch up.
    pub(crate) is_urgent: &'a (dyn Fn() -> bool + Sync),
}

/// How a copy round ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RoundResult {
    /// The round reached its end, or a change to the job interrupted it.
    Finished,
    /// This node's replica ran out of rows although the leader has tracked more.
    ReplicaLags(NodeId),
}

/// Limits that end a round while rows remain.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RoundEnd {
    /// Stop once the target has this many tracked rows.
    pub(crate) tracked: Option<u64>,
    /// Stop once the target has this many bytes.
    pub(crate) bytes: Option<u64>,
    /// Stop at the first batch that completes after this time.
    pub(crate) at: Option<Instant>,
}

impl RoundEnd {
    /// Classifies a round in which the replica on `node` ran out of rows at tracker position `tracked`.
    fn result(self, node: NodeId, tracked: u64) -> RoundResult {
        match self.tracked.is_some_and(|end| tracked < end) {
            true => RoundResult::ReplicaLags(node),
            false => RoundResult::Finished,
        }
    }

    fn is_reached(self, import: &ImportJob, now: Instant) -> bool {
        self.tracked.is_some_and(|end| import.tracked >= end)
            || self.bytes.is_some_and(|end| import.bytes >= end)
            || self.at.is_some_and(|end| now >= end)
    }
}

/// What a round leaves for the next one.
#[derive(Default)]
pub(crate) struct Carryover {
    delay: PacingDelay,
    /// An unfinished export of tracked writes, with the request that it continues. The source reads megabytes ahead,
    /// and on a busy node that takes longer than a round. A new export for each round would discard most of its work.
    pub(crate) export: Option<(ExportRequest, NodeId, Chunks)>,
}

/// The end of the pacing delay after the last chunk.
#[derive(Debug, Clone, Copy, Default)]
struct PacingDelay(Option<Instant>);

impl PacingDelay {
    /// Starts a `delay` after a chunk that finished at `ended`.
    fn after(ended: Instant, delay: Duration) -> Self {
        Self(Some(ended + delay))
    }

    /// The delay left for a chunk that starts at `began`. Time between rounds counts towards it.
    fn left(self, began: Instant) -> Duration {
        self.0.map_or(Duration::ZERO, |end| end.saturating_duration_since(began))
    }
}

impl Round<'_> {
    /// Copies until no rows are left, the round reaches its end, or `interrupted` signals a change to the job. Reports
    /// progress to `on_progress`.
    ///
    /// Three arguments carry state between rounds: `carryover`, the chunk `size`, which adapts to latency except in a
    /// closing or urgent round, and the `marks` that identify tracked writes that the copy already covers.
    ///
    /// # Errors
    /// The source or target is unreachable or rejects a chunk. The driver then observes the job again.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: times and paces chunks")]
    pub(crate) async fn run(
        self,
        measures: &mut Measurements,
        carryover: &mut Carryover,
        size: &mut ChunkSize,
        marks: &mut Arc<CopyMarks>,
        interrupted: impl Future<Output = ()>,
        on_progress: impl Fn(&Measurements, &ImportJob),
    ) -> Result<RoundResult, Error> {
        // On a saturated target, each chunk queues behind all clients, so its size is the copy's share of that target.
        let is_adaptive = self.close.is_none() && !(self.is_urgent)();
        let mut request = self.export_request(if is_adaptive { size.bytes() } else { self.options.chunk_bytes });
        let Carryover { delay, export } = carryover;
        let unfinished = export.take().filter(|(continued, ..)| *continued == request);
        let mut is_inherited = unfinished.is_some();
        tokio::pin!(interrupted);
        if matches!(request.rows, ExportRows::Tracked { .. }) && self.close.is_none() {
            // Wait before exporting. Writes made while a chunk waits spill into the next one, and finally into the
            // write pause.
            tokio::select! {
                biased;
                () = &mut interrupted => return Ok(RoundResult::Finished),
                () = tokio::time::sleep(delay.left(Instant::now())) => {}
            }
        }
        let mut began = Instant::now();
        let (mut node, mut chunks) = match unfinished {
            Some((_, node, chunks)) => (node, chunks),
            None => self.cluster.export(&request, self.prefer, self.lag).await?,
        };
        loop {
            let mut batch = self.read(&mut chunks, request.budget.bytes).await?;
            if is_inherited && batch.last().is_none_or(|last| last.done) {
                // That export may have ended long ago. Read its last batch again, with the rows written since.
                is_inherited = false;
                (node, chunks) = self.cluster.export(&request, self.prefer, self.lag).await?;
                continue;
            }
            let Some(done) = batch.last().map(|exported| exported.done) else { return Ok(RoundResult::Finished) };
            if let ChunkRows::Tracked { from, to, .. } = batch[batch.len() - 1].chunk.rows
                && from == to
                && done
                && self.close.is_none()
            {
                batch.pop();
                if batch.is_empty() {
                    return Ok(self.end.result(node, to));
                }
            }
            let capacity = request.budget.bytes;
            let streams = batch.len();
            let bytes = batch.iter().flat_map(|exported| exported.chunk.rows.rows()).map(RawRow::bytes).sum::<usize>();
            let got = began.elapsed();
            let paced_start = async {
                // The closing round is not paced, because writers are waiting for it.
                if self.close.is_none() {
                    tokio::time::sleep(delay.left(began)).await;
                    self.rate.pass(bytes).await;
                }
            };
            tokio::select! {
                biased;
                () = &mut interrupted => return Ok(RoundResult::Finished),
                () = paced_start => {}
            }
            let sent = Instant::now();
            let import = self.send(batch, marks).await?;
            if matches!(request.rows, ExportRows::Copied { .. }) {
                measures.backfilled(bytes as u64, began.elapsed(), self.job.options.max_bytes_per_second);
            }
            let imported = sent.elapsed();
            if bytes < capacity / 2 {
                // A small chunk measures mostly commit latency.
                measures.target_committed(imported);
            }
            let worked = got + imported;
            measures.copied(bytes as u64, capacity as u64, worked);
            on_progress(measures, &import);
            began = Instant::now();
            *delay = PacingDelay::after(began, self.pacing_delay(worked));
            request.rows = match request.rows {
                ExportRows::Copied { kind, .. } => remaining_rows(&import, Some(kind), None, marks),
                ExportRows::Tracked { sealed_at, .. } => remaining_rows(&import, None, sealed_at, marks),
            };
            if self.end.is_reached(&import, began) {
                if !done && matches!(request.rows, ExportRows::Tracked { .. }) {
                    *export = Some((request, node, chunks));
                }
                return Ok(RoundResult::Finished);
            }
            if done {
                return Ok(self.end.result(node, import.tracked));
            }
            if is_adaptive && size.record(bytes / streams, worked) {
                request.budget.bytes = size.bytes();
                (node, chunks) = self.cluster.export(&request, self.prefer, self.lag).await?;
            }
        }
    }

    /// The delay after working for `worked`.
    pub(crate) fn pacing_delay(&self, worked: Duration) -> Duration {
        match (self.is_urgent)() {
            true => Duration::ZERO,
            false => self.options.pacing_delay(worked, self.job.options.max_bytes_per_second),
        }
    }

    /// Asks for the round's rows, in chunks of up to `bytes`.
    pub(crate) fn export_request(&self, bytes: usize) -> ExportRequest {
        let group = self.job.source;
        let job = self.job.id;
        let budget = ExportBudget { bytes, scanned_bytes: self.options.scanned_bytes };
        ExportRequest { group, job, armed_at: self.armed_at, rows: self.rows.clone(), budget }
    }

    /// Reads the next batch of chunks of up to `capacity` bytes each. The batch is empty if the export has ended.
    async fn read(&self, chunks: &mut Chunks, capacity: usize) -> Result<Vec<Exported>, Error> {
        let max = if self.close.is_some() { 0 } else { self.job.options.max_bytes_per_second };
        let streams = self.options.streams_for(capacity, max);
        let mut batch: Vec<Exported> = Vec::new();
        while batch.last().is_none_or(|last| !last.done && batch.len() < streams) {
            let Some(exported) = next_chunk(chunks).await? else { break };
            batch.push(exported);
        }
        Ok(batch)
    }

    /// Imports a non-empty batch on the target and returns the import's progress. Updates `marks` for the chunks before
    /// the first failure.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    async fn send(&self, batch: Vec<Exported>, marks: &mut Arc<CopyMarks>) -> Result<ImportJob, Error> {
        // The chunks share a link. On a slow link they all finish near the end.
        let deadline = Instant::now() + CHUNK_TIMEOUT * u32::try_from(batch.len()).unwrap_or(u32::MAX);
        let mut responses = FuturesOrdered::new();
        for exported in batch {
            let copied = match &exported.chunk.rows {
                ChunkRows::Copied { kind, from, to, done, .. } => {
                    let to = (!done).then(|| to.clone());
                    Some((*kind, from.clone(), CopyMark { to, listed: exported.listed }))
                }
                ChunkRows::Tracked { from, to, .. } => {
                    if exported.listed == 0 && from < to {
                        // A node without support for marks sent every tracked write, possibly including stale row
                        // states. Clear the marks so that the writes that supersede those are sent too.
                        *marks = Arc::default();
                    }
                    None
                }
            };
            let close = self.close.filter(|_| exported.done).map(|base| base.plus(exported.change));
            let step = MoveStep::ImportChunk(Chunk { close, ..exported.chunk });
            let command = MoveCommand { job: self.job.id, epoch: self.job.epoch, step };
            responses
                .push_back(async move { (self.cluster.import(self.job.target, &command, deadline).await, copied) });
        }
        let mut import = None;
        while let Some((response, copied)) = responses.next().await {
            import = Some(response?);
            if let Some((kind, from, mark)) = copied {
                Arc::make_mut(marks).copied(kind, &from, mark);
            }
        }
        Ok(import.expect("a batch is not empty"))
    }
}

/// Returns `None` once the export has ended.
pub(crate) async fn next_chunk(chunks: &mut Chunks) -> Result<Option<Exported>, Error> {
    let next = tokio::time::timeout(CHUNK_TIMEOUT, chunks.next()).await;
    next.map_err(|_| Error::definite(Reason::Timeout, "the export from a source replica stalled"))?.transpose()
}

/// Selects the rows that the target lacks: rows of `kind`, or tracked writes if `kind` is `None`.
pub(crate) fn remaining_rows(
    import: &ImportJob,
    kind: Option<RowKind>,
    sealed_at: Option<u64>,
    marks: &Arc<CopyMarks>,
) -> ExportRows {
    match kind {
        Some(kind @ RowKind::Version) => ExportRows::Copied { kind, after: import.versions.cursor.clone() },
        Some(kind @ RowKind::Record) => ExportRows::Copied { kind, after: import.records.cursor.clone() },
        None => ExportRows::Tracked { from: import.tracked, sealed_at, marks: Arc::clone(marks) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elapsed_time_counts_towards_the_pacing_delay() {
        let ended = Instant::now();
        let ms = Duration::from_millis;
        let delay = PacingDelay::after(ended, ms(40));
        // Milliseconds since the last chunk ended, and the remaining delay.
        for (passed, left) in [(0, 40), (15, 25), (40, 0), (9_000, 0)] {
            assert_eq!(delay.left(ended + ms(passed)), ms(left), "{passed} ms later");
        }
        assert_eq!(PacingDelay::default().left(ended), Duration::ZERO);
    }

    #[test]
    fn a_replica_with_fewer_tracked_rows_than_the_leader_is_lagging() {
        let to = |tracked| RoundEnd { tracked: Some(tracked), ..RoundEnd::default() };
        // Planned end of the round, position reached, expected result.
        let table = [
            (RoundEnd::default(), 0, RoundResult::Finished),
            (to(5), 5, RoundResult::Finished),
            (to(5), 6, RoundResult::Finished),
            (to(5), 4, RoundResult::ReplicaLags(NodeId(3))),
            (to(5), 0, RoundResult::ReplicaLags(NodeId(3))),
        ];
        for (end, tracked, expect) in table {
            assert_eq!(end.result(NodeId(3), tracked), expect, "{end:?}, {tracked}");
        }
    }
}
