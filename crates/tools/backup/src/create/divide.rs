//! Divides the keys of a new backup into spans: first at route boundaries, and then by size.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_client::{End, Interval, Reason, Timestamp};
use futures::{StreamExt, TryStreamExt, stream};

use super::refuses_bounds;
use crate::plan::create as plan;
use crate::plan::lanes::split;
use crate::plan::spans::{Bisection, Cell, Cells, MAX_BISECTIONS, Sample};
use crate::{BackupJob, Cluster, Read, Result, Row, Runner};

/// After this long, the backup starts with the splits found so far. Nothing renews its hold in the meantime.
const SAMPLING_TIMEOUT: Duration = Duration::from_secs(30);
const SAMPLES_AT_ONCE: usize = 8;
/// A span whose rows are below this fraction of the target size is left whole after a single read.
const FIRST_SAMPLE_DIVISOR: usize = 16;
/// The same fraction for the samples of its cells.
const SAMPLE_DIVISOR: usize = 256;
/// See [`Cells::min_depth`]. An incremental backup has none, so that a small one starts at once.
const FULL_BACKUP_DEPTH: u32 = 5;

/// The connection for each keyspace that has spans, by its id. `None` is `default`.
pub(super) type Clusters = BTreeMap<Option<u32>, Arc<dyn Cluster>>;

/// Reads samples of the rows that a backup will copy.
struct Sampler {
    /// The connection for each span.
    clusters: Vec<Arc<dyn Cluster>>,
    at: Timestamp,
    since: Option<Timestamp>,
    span_bytes: usize,
}

impl Runner {
    /// Divides a range of `default` at its routes. A forwarded route may start at a key that is too long for a bound
    /// there, and a span must not lie within a refused prefix. Such a span is joined with the next.
    pub(super) async fn readable_splits(&self, range: &Interval) -> Result<Vec<Bytes>> {
        let mut splits: Vec<Bytes> = Vec::new();
        for split in plan::splits(range, self.cluster.route_starts().await?) {
            let start = splits.last().unwrap_or(range.start()).clone();
            let span = Interval::new(start, End::Key(split.clone())).expect("the splits ascend within the range");
            match self.cluster.probe(&span).await {
                Ok(()) => splits.push(split),
                Err(error) if refuses_bounds(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(splits)
    }

    /// Divides the large spans of `job`. An incremental backup counts only the versions after `since`.
    pub(super) async fn split_by_size(
        &self,
        job: &mut BackupJob,
        since: Option<Timestamp>,
        clusters: &Clusters,
    ) -> Result<()> {
        let mut keyspaces = Vec::new();
        let mut all = Vec::new();
        for (span, (keyspace, keys)) in job.spans().expect("a new job has valid splits").into_iter().enumerate() {
            keyspaces.push(keyspace.map(|one| one.id));
            all.push(Cell::new(span, keys));
        }
        let clusters = keyspaces.iter().map(|id| Arc::clone(&clusters[id])).collect();
        let sampler = Sampler { clusters, at: job.at, since, span_bytes: self.span_bytes };
        let min_depth = if since.is_none() { FULL_BACKUP_DEPTH } else { 0 };
        let mut cells = Cells { all, span_bytes: self.span_bytes as u64, min_depth };
        if let Ok(result) = tokio::time::timeout(SAMPLING_TIMEOUT, sampler.refine(&mut cells)).await {
            result?;
        }
        for (span, id) in keyspaces.into_iter().enumerate() {
            let splits = match job.keyspaces.iter_mut().find(|one| Some(one.id) == id) {
                Some(keyspace) => &mut keyspace.splits,
                None => &mut job.splits,
            };
            splits.extend(cells.splits(span));
            splits.sort();
        }
        Ok(())
    }
}

impl Sampler {
    /// Measures and bisects the cells. They tile their spans at every `await`.
    async fn refine(&self, cells: &mut Cells) -> Result<()> {
        let reads: Vec<_> = cells.all.iter().map(|cell| self.measure_span(cell.clone())).collect();
        cells.all = stream::iter(reads).buffered(SAMPLES_AT_ONCE).try_collect().await?;
        for turn in 0..MAX_BISECTIONS {
            let Some((index, bisection)) = cells.next_bisection(turn) else { break };
            if let Some([lower, upper]) = unless_refused(self.bisect(&cells.all[index], bisection).await)? {
                cells.all[index] = lower;
                cells.all.insert(index + 1, upper);
            }
        }
        Ok(())
    }

    async fn measure_span(&self, cell: Cell) -> Result<Cell> {
        let bytes = self.span_bytes / FIRST_SAMPLE_DIVISOR;
        let rows = unless_refused(self.first_rows(&cell, bytes).await)?.unwrap_or_default();
        if rows.iter().map(Row::size).sum::<usize>() < bytes {
            return Ok(cell);
        }
        let last_key = unless_refused(self.clusters[cell.span].last_key(&cell.keys, self.at).await)?.flatten();
        Ok(cell.measured(Sample::of(&rows), last_key))
    }

    /// Reads from both halves, which also proves that the cluster accepts the new bound.
    async fn bisect(&self, cell: &Cell, bisection: Bisection) -> Result<[Cell; 2], drover_client::Error> {
        let Bisection { at, sample, last_key } = bisection;
        let (lower, upper) = split(&cell.keys, &at).expect("the cell has keys on both sides of its midpoint");
        let lower = cell.half(lower);
        let upper = cell.half(upper);
        let bytes = self.span_bytes / SAMPLE_DIVISOR;
        let (lower_end, rows) = futures::try_join!(
            self.clusters[cell.span].last_key(&lower.keys, self.at),
            self.first_rows(&upper, bytes)
        )?;
        let has_more = rows.iter().map(Row::size).sum::<usize>() >= bytes;
        Ok([lower.measured(Some(sample), lower_end), upper.measured(Sample::of(&rows), has_more.then_some(last_key))])
    }

    async fn first_rows(&self, cell: &Cell, bytes: usize) -> Result<Vec<Row>, drover_client::Error> {
        self.clusters[cell.span].sample(Read::new(cell.keys.clone(), self.at, self.since), bytes).await
    }
}

/// Returns `None` if a cell must stay whole. The copy reports a lost snapshot, with advice.
fn unless_refused<T>(result: Result<T, drover_client::Error>) -> Result<Option<T>> {
    match result {
        Err(error) if refuses_bounds(&error) || error.reason == Reason::SnapshotTooOld => Ok(None),
        other => Ok(Some(other?)),
    }
}
