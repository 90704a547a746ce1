//! Runs the lanes of a restore side by side. Each reads, merges and writes the rows of one group, in all keyspaces.
//!
//! The lanes follow the routes at the start. A later move costs speed at most, because the cluster routes each batch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_client::Interval;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::budget::Budget;
use super::files::FileWriter;
use super::read::Rows;
use super::source::Source;
use super::write::{SharedSnapshot, Target, Written};
use crate::format::fact::Fact;
use crate::patch::Patcher;
use crate::plan::batch::Batcher;
use crate::plan::file::FileCutter;
use crate::plan::lanes::{Segment, at_once, segments};
use crate::plan::patch::Rules;
use crate::plan::pieces::Mode;
use crate::{Ingester, RestoreJob, Result, Row, Runner, Tally};

/// How often to record the progress and fetch the routes.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Both ends of one piece.
struct Transfer {
    job: RestoreJob,
    source: Source,
    target: Arc<Target>,
    route_starts: Vec<Bytes>,
}

type Lane = Vec<(Arc<Transfer>, Segment)>;

/// How the rows of a segment are divided.
enum Cutter {
    Batches(Batcher),
    Files(FileCutter),
}

impl Runner {
    /// Writes the rows of `sources`, and then counts them in the target.
    pub(crate) async fn write_rows(&self, job: &RestoreJob, sources: Vec<Source>) -> Result<Tally> {
        Written::check(self.write_lanes(job, sources).await?, self.parallel).await
    }

    pub(super) async fn write_lanes(&self, job: &RestoreJob, sources: Vec<Source>) -> Result<Vec<Written>> {
        let lane_bytes = sources.iter().map(|source| source.lane_bytes).max().unwrap_or(0);
        let lanes = self.lanes(job, sources).await?;
        let count = at_once(lanes.len(), lane_bytes, self.merge_bytes, self.parallel);
        let queue = Arc::new(Mutex::new(lanes.into_iter()));
        let budget = Budget::new(count);
        let ingester = Arc::new(Ingester::new(self.file_sizes.min_bytes));
        let mut workers: JoinSet<_> = (0..count)
            .map(|_| work(Arc::clone(&queue), Arc::clone(&ingester), budget.clone(), self.parallel))
            .collect();
        let mut written = Vec::new();
        let mut due = Instant::now() + REPORT_INTERVAL;
        let mut reported = 0;
        loop {
            match tokio::time::timeout_at(due, workers.join_next()).await {
                Ok(Some(lanes)) => written.extend(lanes??),
                Ok(None) => return Ok(written),
                Err(_) => {
                    let rows = self.progress.status().rows;
                    if rows > reported {
                        self.report(Fact::RestoreProgress { id: job.id.clone(), rows }).await?;
                    }
                    due = Instant::now() + REPORT_INTERVAL;
                    reported = rows;
                }
            }
        }
    }

    async fn lanes(&self, job: &RestoreJob, sources: Vec<Source>) -> Result<Vec<Lane>> {
        let mut lanes = BTreeMap::<_, Lane>::new();
        let snapshot = SharedSnapshot::default();
        for source in sources {
            let target = self.target(job, source.piece.to_keyspace.as_deref(), &snapshot).await?;
            let target = Arc::new(Target { mode: source.piece.mode, ..target });
            let routes = target.runner.cluster.route_groups().await?;
            let route_starts = routes.iter().map(|(start, _)| start.clone()).collect();
            let transfer = Arc::new(Transfer { job: job.clone(), source, target, route_starts });
            for segment in segments(job, &transfer.source.piece, &routes) {
                lanes.entry(segment.group).or_default().push((Arc::clone(&transfer), segment));
            }
        }
        Ok(lanes.into_values().collect())
    }

    pub(super) async fn target(
        &self,
        job: &RestoreJob,
        mut name: Option<&str>,
        snapshot: &SharedSnapshot,
    ) -> Result<Target> {
        let mut in_place = job.in_place.as_ref();
        // A dry run has set up no keyspace, and reads only those that were in use.
        if self.is_dry_run {
            in_place = in_place.filter(|how| name.is_none_or(|name| how.keyspaces.contains(name)));
            name = in_place.and(name);
        }
        let runner = self.in_keyspace(name).await?;
        let patcher = in_place.map(|how| Patcher {
            cluster: runner.cluster.clone(),
            rules: Rules { existing: how.existing, cutoff: how.began, began: how.began, undo: false },
            markers: None,
            dry_run: self.is_dry_run,
        });
        Ok(Target { runner, id: job.id.clone(), patcher, snapshot: Arc::clone(snapshot), mode: Mode::Restore })
    }
}

/// Runs one lane after another until none is left.
async fn work(
    queue: Arc<Mutex<std::vec::IntoIter<Lane>>>,
    ingester: Arc<Ingester>,
    budget: Budget,
    parallel: Option<usize>,
) -> Result<Vec<Written>> {
    let next = || queue.lock().next();
    let mut written = Vec::new();
    while let Some(lane) = next() {
        let mut writer = FileWriter::new(Arc::clone(&ingester), budget.clone(), parallel);
        for (transfer, segment) in lane {
            transfer.copy(segment, &mut writer, &budget).await?;
        }
        written.push(writer.finish().await?);
    }
    budget.release();
    Ok(written)
}

impl Transfer {
    fn file_bytes(&self, budget: &Budget) -> usize {
        let Runner { file_sizes, bytes_per_second, .. } = &self.target.runner;
        file_sizes.in_lane(budget.share(file_sizes.memory_bytes), *bytes_per_second)
    }

    fn cutter(&self, keys: Interval, budget: &Budget) -> Cutter {
        let runner = &self.target.runner;
        let file_bytes = self.file_bytes(budget);
        let fills_a_file = self.source.extent.bytes.min(file_bytes as u64) >= runner.file_sizes.min_bytes as u64;
        if fills_a_file && self.target.gets_all_rows() && !runner.is_serial {
            return Cutter::Files(FileCutter::new(keys, file_bytes));
        }
        Cutter::Batches(Batcher::new(keys, self.route_starts.clone(), runner.batch_rows))
    }

    async fn copy(&self, segment: Segment, writer: &mut FileWriter, budget: &Budget) -> Result<()> {
        let Source { piece, parts, .. } = &self.source;
        let runner = &self.target.runner;
        let parts = parts.iter().filter(|part| part.entry.keys.overlaps(&segment.stored)).cloned().collect();
        let mut source = Rows::new(runner, budget, &segment.stored, self.job.at, parts);
        let mut cutter = self.cutter(segment.target, budget);
        let mut fetched = Instant::now();
        while let Some(rows) = source.next().await? {
            for row in rows.into_iter().filter(|row| row.value.is_some() || piece.mode == Mode::Changes) {
                let row = match &piece.served {
                    Some(served) => served.convert(row),
                    None => Some(row),
                };
                let Some(row) = row else { continue };
                // The key that equals a prefix belongs to `default`.
                let Some(key) = piece.mapping.user_key(&row.key).filter(|key| !key.is_empty()) else { continue };
                let row = Row { key: self.job.target_key(key), ..row };
                runner.fit.iter().try_for_each(|fit| fit.check(piece, &row))?;
                match &mut cutter {
                    Cutter::Batches(batcher) => {
                        if let Some(batch) = batcher.push(row.copied()) {
                            writer.batches.start(&self.target, batch).await?;
                        }
                    }
                    Cutter::Files(files) => {
                        if let Some(file) = files.push(&row)? {
                            writer.start(&self.target, file).await?;
                            // The lane's share grows as other lanes end.
                            files.full_bytes = self.file_bytes(budget);
                        }
                    }
                }
            }
            if let Cutter::Batches(batcher) = &mut cutter
                && fetched.elapsed() >= REPORT_INTERVAL
            {
                batcher.route_starts = runner.cluster.route_starts().await?;
                fetched = Instant::now();
            }
        }
        match cutter {
            Cutter::Batches(batcher) => writer.batches.start(&self.target, batcher.finish()).await,
            Cutter::Files(files) => writer.start(&self.target, files.finish()).await,
        }
    }
}
