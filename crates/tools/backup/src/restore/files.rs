//! Offers the table files of a lane concurrently, and passes the rows that were not ingested to its [`Writer`].
//!
//! A file has the snapshot that a batch would have, so the same fence stops a late runner. It is ingested only if its
//! whole interval is empty at that snapshot. Otherwise its batches find the rows that are equal, different or extra.

use std::sync::Arc;

use bytes::Bytes;
use drover_client::{IngestOutcome, Interval, SortedRows, Timestamp};
use tokio::task::JoinSet;

use super::budget::Budget;
use super::write::{Target, Writer, Written};
use crate::plan::batch::{BATCH_BYTES, Batcher};
use crate::plan::file::{File, tile};
use crate::{Ingester, Outcome, Result, Row, Tally, unpack_chunk};

pub struct FileWriter {
    pub batches: Writer,
    ingester: Arc<Ingester>,
    budget: Budget,
    /// The limit on the files of all lanes.
    parallel: usize,
    tasks: JoinSet<Result<Offered>>,
    packed_bytes: usize,
}

/// What became of a file.
struct Offered {
    target: Arc<Target>,
    packed_bytes: usize,
    /// The rows that were ingested.
    tally: Tally,
    /// The other rows, with the intervals that their batches must tile.
    remaining: Vec<(Interval, SortedRows)>,
    /// Fetched only if rows remain.
    route_starts: Vec<Bytes>,
}

impl FileWriter {
    pub fn new(ingester: Arc<Ingester>, budget: Budget, parallel: Option<usize>) -> Self {
        let batches = Writer::new(budget.clone(), parallel);
        let parallel = parallel.unwrap_or(usize::MAX);
        Self { batches, ingester, budget, parallel, tasks: JoinSet::new(), packed_bytes: 0 }
    }

    /// Offers the next file when the limits allow it. Returns the error of an earlier file or batch.
    pub async fn start(&mut self, target: &Arc<Target>, file: File) -> Result<()> {
        target.runner.pace(file.bytes).await;
        let packed_bytes = file.rows.packed_bytes();
        loop {
            // The lane then fills another file of about this size.
            let is_full = self.tasks.len() >= Ingester::FILES_AT_ONCE.min(self.budget.share(self.parallel))
                || self.packed_bytes + 2 * packed_bytes > self.budget.share(target.runner.file_sizes.memory_bytes);
            let done = if is_full { self.tasks.join_next().await } else { self.tasks.try_join_next() };
            let Some(done) = done else { break };
            self.complete(done??).await?;
        }
        self.batches.expect_rows(target, &file.interval, file.count, packed_bytes.div_ceil(BATCH_BYTES));
        self.packed_bytes += packed_bytes;
        self.tasks.spawn(offer(Arc::clone(&self.ingester), Arc::clone(target), file));
        Ok(())
    }

    /// Waits for all files and batches.
    pub async fn finish(mut self) -> Result<Written> {
        while let Some(done) = self.tasks.join_next().await {
            self.complete(done??).await?;
        }
        self.batches.finish().await
    }

    /// Starts the batches of the remaining rows. The rate limit and the final count include them already.
    async fn complete(&mut self, offered: Offered) -> Result<()> {
        let Offered { target, packed_bytes, tally, remaining, route_starts } = offered;
        self.batches.add_tally(tally);
        for (interval, mut rows) in remaining {
            let mut batcher = Batcher::new(interval, route_starts.clone(), target.runner.batch_rows);
            while let Some(chunk) = unpack_chunk(&mut rows) {
                for (key, value, expire_at) in chunk {
                    let row = Row { key, commit_ts: Timestamp::ZERO, value: Some(value), expire_at };
                    if let Some(batch) = batcher.push(row) {
                        self.batches.send(&target, batch).await?;
                    }
                }
            }
            self.batches.send(&target, batcher.finish()).await?;
        }
        self.packed_bytes -= packed_bytes;
        Ok(())
    }
}

async fn offer(ingester: Arc<Ingester>, target: Arc<Target>, file: File) -> Result<Offered> {
    let File { interval, rows, count, .. } = file;
    let packed_bytes = rows.packed_bytes();
    let snapshot = target.snapshot(false).await?;
    let parts = ingester.offer(target.runner.cluster.file_sink(), &interval, rows, Some(snapshot)).await;
    let mut tally = Tally::default();
    let mut remaining = Vec::new();
    for (keys, part) in tile(interval, parts) {
        match part.outcome {
            IngestOutcome::Ingested { commit_ts } => tally.merge(tally_of(&part.rows, count.first_expiry, commit_ts)),
            IngestOutcome::Declined(_) | IngestOutcome::Failed(_) => remaining.push((keys, part.rows)),
        }
    }
    target.runner.progress.update(|status| status.rows += tally.written());
    let route_starts = if remaining.is_empty() { Vec::new() } else { target.runner.cluster.route_starts().await? };
    Ok(Offered { target, packed_bytes, tally, remaining, route_starts })
}

/// Counts ingested rows, none of which expires before `first_expiry`. Reads them all only if some may have expired.
fn tally_of(rows: &SortedRows, first_expiry: Option<Timestamp>, commit_ts: Timestamp) -> Tally {
    let has_passed = |expiry: Option<Timestamp>| expiry.is_some_and(|at| at <= commit_ts);
    if !has_passed(first_expiry) {
        return Tally::of_keys(Outcome::Created, rows.len() as u64, rows.iter().map(|row| row.key));
    }
    let mut tally = Tally::default();
    for row in rows.iter() {
        tally.add(if has_passed(row.expire_at) { Outcome::Expired } else { Outcome::Created }, row.key);
    }
    tally
}
