//! The writer thread, which combines queued requests into one batch with one write and one fsync. In simulations it
//! runs as an async task.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_guards::{self as guards, Guard, Place, crash_point};
use drover_rafttypes::{LogId, TypeConfig, Vote};
use drover_seams::blocking::reached;
use drover_types::GroupId;
use openraft::storage::IOFlushed;
use tokio::sync::OwnedSemaphorePermit;

use crate::engine::Change;
use crate::error::LogError;
use crate::group_state::GroupCell;
use crate::node_log::Shared;
use crate::queue::{Done, Request, Work};
use crate::record::Window;
use crate::stats::add;

/// How often a batch also carries the committed ids of groups that have stopped appending.
const COMMITTED_INTERVAL: Duration = Duration::from_secs(1);

/// The action that completes a request once its batch is durable.
enum Completion {
    Flushed { write: u64, flushed: IOFlushed<TypeConfig>, entries: usize, bytes: usize, _permit: OwnedSemaphorePermit },
    Voted { vote: Vote, done: Done },
    Done { done: Done },
}

/// A batch being assembled.
#[derive(Default)]
struct Batch {
    changes: Vec<(GroupId, Change)>,
    completions: Vec<(Arc<GroupCell>, Completion)>,
    /// Groups whose window must be written, in the order of their first request.
    touched: Vec<Arc<GroupCell>>,
    requests: usize,
    /// Number of entries purged or removed with their group.
    removed: u64,
}

/// A simulated disk's latency for one batch.
#[derive(Debug, Clone, Copy, Default)]
pub struct Delay {
    /// Time until the batch is durable. A crash during this time loses the batch.
    pub durable: Duration,
    /// Additional time until the writer sees the completion. A crash during this time leaves the batch durable but
    /// unacknowledged.
    pub reported: Duration,
}

/// Returns a simulated disk's latency for the next batch.
pub type Pace = Box<dyn FnMut() -> Delay + Send>;

/// The writer's private state, including each group's window as stored on disk.
pub struct Writer {
    shared: Arc<Shared>,
    windows: HashMap<GroupId, Window>,
    /// Approximate total size of the entries in all windows.
    bytes: u64,
}

impl Writer {
    pub fn new(shared: Arc<Shared>, windows: HashMap<GroupId, Window>) -> Self {
        // The size of the recovered log is unknown. Assume the smallest size at which the engine reclaims space.
        let bytes = shared.options.reclaim_bytes;
        Self { shared, windows, bytes }
    }

    /// Writes until the queue is closed and empty, or a write fails.
    pub fn run(mut self) {
        let mut committed_at = Instant::now();
        while let Some(requests) = self.shared.queue.take(self.shared.options.batch_bytes) {
            reached(Place::LogTaken);
            let mut batch = self.build_batch(requests);
            if committed_at.elapsed() >= COMMITTED_INTERVAL {
                committed_at = Instant::now();
                self.add_committed(&mut batch);
            }
            self.shared.counters.set_writing(true);
            let Ok(written_bytes) = self.store(&mut batch) else { return };
            self.shared.counters.set_writing(false);
            crash_point(Place::LogWritten);
            self.complete(batch.completions);
            let removed_bytes = self.subtract_removed(batch.removed);
            self.shared.wake_reclaimer(written_bytes, removed_bytes);
        }
        self.write_committed();
    }

    /// Like [`Writer::run`], but as an async task with simulated disk latencies from `pace`.
    pub async fn run_paced(mut self, mut pace: Pace) {
        while let Some(requests) = self.shared.queue.take_async(self.shared.options.batch_bytes).await {
            let mut batch = self.build_batch(requests);
            let delay = pace();
            self.shared.counters.set_writing(true);
            tokio::time::sleep(delay.durable).await;
            if self.store(&mut batch).is_err() {
                return;
            }
            tokio::time::sleep(delay.reported).await;
            self.shared.counters.set_writing(false);
            self.complete(batch.completions);
        }
    }

    /// Builds a batch from requests.
    fn build_batch(&mut self, requests: Vec<Request>) -> Batch {
        let mut batch = Batch { requests: requests.len(), ..Batch::default() };
        for Request { group, work } in requests {
            self.add(&mut batch, group, work);
        }
        for group in std::mem::take(&mut batch.touched) {
            self.add_window(&mut batch, &group);
        }
        if !guards::on(Guard::ReportedWhenDurable) {
            self.complete(std::mem::take(&mut batch.completions));
        }
        batch
    }

    /// Writes a batch durably and returns the bytes written. On failure, stops the store and notifies all waiting
    /// callers.
    fn store(&self, batch: &mut Batch) -> Result<u64, ()> {
        let started = Instant::now();
        match self.shared.with_engine(|engine| engine.write(&batch.changes)) {
            Ok(written_bytes) => {
                self.shared.counters.batch(batch.requests, written_bytes, started.elapsed());
                Ok(written_bytes)
            }
            Err(error) => {
                let error = self.shared.stop(error);
                for (group, completion) in std::mem::take(&mut batch.completions) {
                    completion.fail(&group, &error);
                }
                Err(())
            }
        }
    }

    fn add(&mut self, batch: &mut Batch, group: Arc<GroupCell>, work: Work) {
        let window = self.windows.entry(group.id).or_default();
        match work {
            Work::Append { records, last, write, flushed, permit } => {
                let entries = records.len();
                let bytes = records.bytes();
                self.bytes = self.bytes.saturating_add(bytes as u64);
                if last.is_some() {
                    if window.is_empty() {
                        window.first = records.first();
                        // The engine may have resurrected older entries during recovery, and it rejects a gap after
                        // them.
                        if let Some(through) = window.first.checked_sub(1) {
                            batch.changes.push((group.id, Change::Purge { through }));
                        }
                    }
                    window.last = last;
                    batch.changes.push((group.id, Change::Append(records)));
                    batch.touch(&group);
                }
                let completion = Completion::Flushed { write, flushed, entries, bytes, _permit: permit };
                batch.completions.push((group, completion));
            }
            Work::Truncate { last, done } => {
                if guards::on(Guard::TruncatedStaysGone) {
                    window.last = last;
                    batch.touch(&group);
                }
                batch.completions.push((group, Completion::Done { done }));
            }
            Work::Purge { upto } => {
                let before = entry_count(window);
                window.purged = Some(upto);
                window.first = upto.index + 1;
                window.last = window.last.filter(|last| last.index > upto.index).or(Some(upto));
                batch.removed += before.saturating_sub(entry_count(window));
                batch.changes.push((group.id, Change::Purge { through: upto.index }));
                batch.touch(&group);
            }
            Work::Vote { vote, done } => {
                batch.changes.push((group.id, Change::Vote(vote)));
                batch.completions.push((group, Completion::Voted { vote, done }));
            }
            Work::Remove { done } => {
                batch.removed += self.windows.remove(&group.id).as_ref().map_or(0, entry_count);
                batch.touched.retain(|touched| touched.id != group.id);
                batch.changes.push((group.id, Change::Remove));
                batch.completions.push((group, Completion::Done { done }));
            }
        }
    }

    /// Adds a group's window as of the end of the batch. Updates the committed id if the log then contains it.
    fn add_window(&mut self, batch: &mut Batch, group: &GroupCell) {
        let window = self.windows.entry(group.id).or_default();
        let committed = group.state.lock().committed;
        if reaches(window.last, committed) {
            window.committed = committed;
        }
        batch.changes.push((group.id, Change::Window(*window)));
    }

    /// Subtracts removed entries from the size estimate. Returns their approximate size, as a proportional share of the
    /// total.
    fn subtract_removed(&mut self, removed: u64) -> u64 {
        if removed == 0 {
            return 0;
        }
        let left: u64 = self.windows.values().map(entry_count).sum();
        let bytes = (u128::from(self.bytes) * u128::from(removed) / u128::from(removed + left)) as u64;
        self.bytes -= bytes;
        bytes
    }

    fn complete(&self, completions: Vec<(Arc<GroupCell>, Completion)>) {
        let counters = &self.shared.counters;
        for (group, completion) in completions {
            match completion {
                Completion::Flushed { write, flushed, entries, bytes, _permit } => {
                    group.state.lock().cache.written(write);
                    add(&counters.appends, 1);
                    add(&counters.entries, entries as u64);
                    add(&counters.entry_bytes, bytes as u64);
                    flushed.io_completed(Ok(()));
                }
                Completion::Voted { vote, done } => {
                    crash_point(Place::LogVoted);
                    group.state.lock().vote = Some(vote);
                    add(&counters.votes, 1);
                    // The caller may have stopped waiting.
                    let _ = done.send(Ok(()));
                }
                Completion::Done { done } => {
                    let _ = done.send(Ok(()));
                }
            }
        }
    }

    /// Adds the committed ids that no append has persisted yet. Raft does not need them, but after a crash they show
    /// that a leader without those entries belongs to another timeline.
    fn add_committed(&mut self, batch: &mut Batch) {
        for group in self.shared.cells() {
            let committed = group.state.lock().committed;
            let window = self.windows.get(&group.id).copied().unwrap_or_default();
            if committed != window.committed && reaches(window.last, committed) {
                self.add_window(batch, &group);
            }
        }
    }

    /// Writes the remaining committed ids on a clean shutdown.
    fn write_committed(&mut self) {
        let mut batch = Batch::default();
        self.add_committed(&mut batch);
        if !batch.changes.is_empty()
            && let Err(error) = self.shared.with_engine(|engine| engine.write(&batch.changes))
        {
            self.shared.stop(error);
        }
    }
}

/// Returns the number of entries in a window.
fn entry_count(window: &Window) -> u64 {
    window.last.filter(|_| !window.is_empty()).map_or(0, |last| (last.index + 1).saturating_sub(window.first))
}

/// Whether a log that ends at `last` contains `committed`.
fn reaches(last: Option<LogId>, committed: Option<LogId>) -> bool {
    committed.map(|id| id.index) <= last.map(|id| id.index) || !guards::on(Guard::CommittedWithinLog)
}

impl Batch {
    fn touch(&mut self, group: &Arc<GroupCell>) {
        // Search backwards: most batches have few groups, and most requests are for the same group as the previous one.
        if !self.touched.iter().rev().any(|touched| touched.id == group.id) {
            self.touched.push(group.clone());
        }
    }
}

impl Completion {
    fn fail(self, group: &GroupCell, error: &LogError) {
        let error = error.clone().with_group(group.id);
        match self {
            Completion::Flushed { flushed, .. } => flushed.io_completed(Err(error.into())),
            Completion::Voted { done, .. } | Completion::Done { done } => {
                let _ = done.send(Err(error));
            }
        }
    }
}
