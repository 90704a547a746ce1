//! Rows on their way from source to target.
//!
//! They go in *flights*: portions that follow each other, one for each stream, which are sent at once. The leader of the target puts
//! them in order. Pacing knows only flights, so the rate and the share of a copy are those of all its streams together.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::job::SplitJob;
use drover_fsm::MoveCommand;
use drover_fsm::moving::{Chunk, ChunkRows, ExportRequest, ExportRows, Exported, ImportJob, MoveStep};
use drover_keys::NodeId;
use drover_kv::{Error, Reason};
use drover_mvcc::{CopyMark, CopyMarks, ExportBudget, RawRow, RowKind, RowSum};
use drover_transport::RateLimit;
use futures::StreamExt;
use futures::stream::{BoxStream, FuturesOrdered};

use crate::cluster::{Cluster, Lag, Prefer};
use crate::measure::Measures;
use crate::options::MigratorOptions;
use crate::portion::PortionSize;

/// How long the next portion may take.
const STALL: Duration = Duration::from_secs(10);

/// One round of a copy: rows of one kind, or of the source's list, from where the copy is until nothing is left.
pub(crate) struct Round<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) options: &'a MigratorOptions,
    pub(crate) job: &'a SplitJob,
    /// Index of the source's log entry that armed the tracker.
    pub(crate) armed_at: u64,
    /// Where it begins.
    pub(crate) rows: ExportRows,
    /// The sum of the range as of the arming: the last portion closes the import.
    pub(crate) close: Option<RowSum>,
    pub(crate) rate: &'a RateLimit,
    /// Where it ends, although more may be left.
    pub(crate) end: RoundEnd,
    /// Whom it reads.
    pub(crate) prefer: Prefer,
    /// Who had less than the leader lately.
    pub(crate) lag: &'a Lag,
}

/// How a round of a copy has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Came {
    /// As far as it was to go, or the job takes another course.
    Through,
    /// The replica of this node had no more, although the leader has listed more.
    ToWhereTheReplicaIs(NodeId),
}

/// Where a round of a copy ends before nothing is left.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RoundEnd {
    /// When so many rows of the source's list were copied.
    pub(crate) tracked: Option<u64>,
    /// At the first portion after this.
    pub(crate) at: Option<Instant>,
}

impl RoundEnd {
    /// How a round has ended in which the replica of `node` had no more behind these rows of the list.
    fn came(self, node: NodeId, tracked: u64) -> Came {
        match self.tracked.is_some_and(|end| tracked < end) {
            true => Came::ToWhereTheReplicaIs(node),
            false => Came::Through,
        }
    }

    fn is_reached(self, import: &ImportJob, now: Instant) -> bool {
        self.tracked.is_some_and(|end| import.tracked >= end) || self.at.is_some_and(|end| now >= end)
    }
}

/// What pacing owes from the last portion, whichever round that was in.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Rest(Option<Instant>);

impl Rest {
    /// A portion came to its end at `ended`, and a rest is owed for it.
    fn after(ended: Instant, rest: Duration) -> Self {
        Self(Some(ended + rest))
    }

    /// How much of it is left for a portion that begins at `began`: between two rounds the copy has rested already.
    fn left(self, began: Instant) -> Duration {
        self.0.map_or(Duration::ZERO, |end| end.saturating_duration_since(began))
    }
}

impl Round<'_> {
    /// Copies until nothing is left, until the round ends, or until `off` is over: the job takes another course. `note` is told how
    /// far the copy is. `rest` is what pacing owes from the portion before, and what it owes behind the last one; `size`, how large
    /// portions are, which what they take decides while nobody waits for the last one; `marks`, what need not come again.
    ///
    /// # Errors
    /// If a side cannot be reached, or refuses a portion: whoever drives the job looks again.
    pub(crate) async fn run(
        self,
        measures: &mut Measures,
        rest: &mut Rest,
        size: &mut PortionSize,
        marks: &mut Arc<CopyMarks>,
        off: impl Future<Output = ()>,
        note: impl Fn(&Measures, &ImportJob),
    ) -> Result<Came, Error> {
        let bytes = if self.close.is_some() { self.options.chunk_bytes } else { size.bytes() };
        let mut request = ExportRequest {
            group: self.job.source,
            job: self.job.id,
            armed_at: self.armed_at,
            rows: self.rows.clone(),
            budget: ExportBudget { bytes, scanned_bytes: self.options.scanned_bytes },
        };
        tokio::pin!(off);
        if matches!(request.rows, ExportRows::Tracked { .. }) && self.close.is_none() {
            // What is written while a portion waits has to come with the next one, and at last while writers wait.
            tokio::select! {
                biased;
                () = &mut off => return Ok(Came::Through),
                () = tokio::time::sleep(rest.left(Instant::now())) => {}
            }
        }
        let mut began = Instant::now();
        let (mut node, mut portions) = self.cluster.export(&request, self.prefer, self.lag).await?;
        loop {
            let mut flight = self.read(&mut portions, request.budget.bytes).await?;
            let Some(done) = flight.last().map(|portion| portion.done) else { return Ok(Came::Through) };
            if let ChunkRows::Tracked { from, to, .. } = flight[flight.len() - 1].chunk.rows
                && from == to
                && done
                && self.close.is_none()
            {
                flight.pop();
                if flight.is_empty() {
                    return Ok(self.end.came(node, to));
                }
            }
            let (room, streams) = (request.budget.bytes, flight.len());
            let bytes = flight.iter().flat_map(|portion| portion.chunk.rows.rows()).map(RawRow::bytes).sum::<usize>();
            let got = began.elapsed();
            let may_go = async {
                // Writers wait for the last portions.
                if self.close.is_none() {
                    tokio::time::sleep(rest.left(began)).await;
                    self.rate.pass(bytes).await;
                }
            };
            tokio::select! {
                biased;
                () = &mut off => return Ok(Came::Through),
                () = may_go => {}
            }
            let sent = Instant::now();
            let import = self.send(flight, marks).await?;
            if matches!(request.rows, ExportRows::Copied { .. }) {
                measures.backfilled(bytes as u64, began.elapsed());
            }
            let imported = sent.elapsed();
            if bytes < room / 2 {
                // Little but the commit.
                measures.target_committed(imported);
            }
            let worked = got + imported;
            measures.copied(bytes as u64, room as u64, worked);
            note(measures, &import);
            began = Instant::now();
            *rest = Rest::after(began, self.options.rest(worked, self.job.options.max_bytes_per_second));
            if self.end.is_reached(&import, began) {
                return Ok(Came::Through);
            }
            if done {
                return Ok(self.end.came(node, import.tracked));
            }
            if self.close.is_none() && size.took(bytes / streams, worked) {
                request.budget.bytes = size.bytes();
                request.rows = match request.rows {
                    ExportRows::Copied { kind, .. } => rows_behind(&import, Some(kind), None, marks),
                    ExportRows::Tracked { sealed_at, .. } => rows_behind(&import, None, sealed_at, marks),
                };
                (node, portions) = self.cluster.export(&request, self.prefer, self.lag).await?;
            }
        }
    }

    /// The next flight, of portions that have `room` bytes at most; empty if the export has ended.
    async fn read(
        &self,
        portions: &mut BoxStream<'static, Result<Exported, Error>>,
        room: usize,
    ) -> Result<Vec<Exported>, Error> {
        let max = if self.close.is_some() { 0 } else { self.job.options.max_bytes_per_second };
        let streams = self.options.streams_for(room, max);
        let mut flight: Vec<Exported> = Vec::new();
        while flight.last().is_none_or(|last| !last.done && flight.len() < streams) {
            match tokio::time::timeout(STALL, portions.next()).await {
                Ok(Some(portion)) => flight.push(portion?),
                Ok(None) => break,
                Err(_) => return Err(Error::definite(Reason::Timeout, "a replica of the source gives no rows")),
            }
        }
        Ok(flight)
    }

    /// Has the target take in a flight that is not empty; how far the copy is then. `marks` learn of the portions in front of the
    /// first one that fails.
    async fn send(&self, flight: Vec<Exported>, marks: &mut Arc<CopyMarks>) -> Result<ImportJob, Error> {
        // They share a link, and on a slow one all arrive at the end.
        let deadline = Instant::now() + STALL * u32::try_from(flight.len()).unwrap_or(u32::MAX);
        let mut answers = FuturesOrdered::new();
        for portion in flight {
            let copied = match &portion.chunk.rows {
                ChunkRows::Copied { kind, from, to, done, .. } => {
                    let to = (!done).then(|| to.clone());
                    Some((*kind, from.clone(), CopyMark { to, listed: portion.listed }))
                }
                ChunkRows::Tracked { from, to, .. } => {
                    if portion.listed == 0 && from < to {
                        // A node that knows no marks has sent all: maybe as it was before, and what puts that right has to come.
                        *marks = Arc::default();
                    }
                    None
                }
            };
            let close = self.close.filter(|_| portion.done).map(|base| base.plus(portion.change));
            let step = MoveStep::ImportChunk(Chunk { close, ..portion.chunk });
            let command = MoveCommand { job: self.job.id, epoch: self.job.epoch, step };
            answers.push_back(async move { (self.cluster.import(self.job.target, &command, deadline).await, copied) });
        }
        let mut import = None;
        while let Some((answer, copied)) = answers.next().await {
            import = Some(answer?);
            if let Some((kind, from, mark)) = copied {
                Arc::make_mut(marks).copied(kind, &from, mark);
            }
        }
        Ok(import.expect("a flight has a portion"))
    }
}

/// What the target does not have yet of one kind of rows, or of the source's list.
pub(crate) fn rows_behind(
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
    fn what_is_left_of_a_rest_is_what_has_not_passed_when_the_next_portion_begins() {
        let ended = Instant::now();
        let ms = Duration::from_millis;
        let rest = Rest::after(ended, ms(40));
        // How long after the end of the last portion the next one begins, and how long it rests.
        for (passed, left) in [(0, 40), (15, 25), (40, 0), (9_000, 0)] {
            assert_eq!(rest.left(ended + ms(passed)), ms(left), "{passed} ms later");
        }
        assert_eq!(Rest::default().left(ended), Duration::ZERO);
    }

    #[test]
    fn a_replica_that_has_no_more_than_the_leader_has_listed_is_told_from_one_that_lags() {
        let to = |tracked| RoundEnd { tracked: Some(tracked), at: None };
        // Where the round was to end, how far it came.
        let table = [
            (RoundEnd::default(), 0, Came::Through),
            (to(5), 5, Came::Through),
            (to(5), 6, Came::Through),
            (to(5), 4, Came::ToWhereTheReplicaIs(NodeId(3))),
            (to(5), 0, Came::ToWhereTheReplicaIs(NodeId(3))),
        ];
        for (end, tracked, expect) in table {
            assert_eq!(end.came(NodeId(3), tracked), expect, "{end:?}, {tracked}");
        }
    }
}
