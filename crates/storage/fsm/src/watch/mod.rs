//! The in-memory index of watched spans (`docs/internals/design/0021-watch.md`).
//!
//! # Model
//!
//! The store is ordered by key, and a watch needs the order of time. For each span that a node has read recently, the
//! index lists the positions of new versions, and collects hints for the nodes that subscribe to it. Older positions
//! come from the store's list of recent writes, or from a walk of the span (`read/walk.rs`). The index keeps
//! the results of walks, small ones in memory and large ones in scratch files.
//!
//! # Invariants
//!
//! - Apply never reads the index. Losing any of it costs only time.
//! - No file is read, written or closed under the index's lock, which apply needs.
//! - A batch is indexed before it is written, and a reader takes its view before it consults the index. So the index
//!   lists every version of that view above a span's `complete_after`. A table file's versions may enter a view sooner,
//!   but no read reaches their timestamps before the batch of their entry, which raises `complete_after` past them.

mod span_table;
mod spans;
mod spilled;
mod walked;

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use drover_mvcc::{Batch, StoreError};
use drover_types::watch::{SpanRead, Topic};
use drover_types::{Error, Interval, NodeId, Timestamp};
use parking_lot::Mutex;
use spans::Spans;
pub use spans::{LEASE_SWEEPS, Segment};
pub(crate) use spans::{Listing, position_bytes};
pub use spilled::{SPILLED_SWEEPS, SpilledSegment};
use tokio::sync::Notify;

use crate::state::OwnedInterval;

/// What a walk has found.
#[derive(Debug)]
pub enum WalkResult {
    /// Few positions, or those that fit when the disk was unavailable.
    InMemory(Segment),
    /// Any number of positions.
    Spilled(Arc<SpilledSegment>),
}

/// The index of one replica.
#[derive(Default)]
pub struct WatchIndex {
    spans: Mutex<Spans>,
    /// Whether there are spans. Changes under their lock.
    is_active: AtomicBool,
    /// Whether a task calls [`WatchIndex::sweep`].
    is_swept: AtomicBool,
    /// The highest commit timestamp, including that of a batch that is being written.
    written: AtomicU64,
    hinted: Notify,
}

impl WatchIndex {
    /// Covers a store whose versions, all at or below `max_commit_ts`, did not pass through [`WatchIndex::record`].
    pub(crate) fn skip_to(&self, max_commit_ts: Timestamp) {
        self.written.fetch_max(max_commit_ts.raw(), SeqCst);
        self.spans.lock().skip_to(max_commit_ts);
    }

    /// Indexes a batch that is about to be written. Returns whether there are new hints.
    pub(crate) fn record(&self, batch: &Batch<'_>, max_commit_ts: Timestamp) -> Result<bool, StoreError> {
        // `subscribe` does the reverse, so a new span either gets this batch or starts above it.
        self.written.store(max_commit_ts.raw(), SeqCst);
        if !self.is_active.load(SeqCst) {
            return Ok(false);
        }
        let mut spans = self.spans.lock();
        let hinted = batch.table().is_some_and(|(interval, newest)| spans.record_table(interval, newest));
        batch.versions().try_fold(hinted, |hinted, version| version.map(|(key, at)| spans.record(&key, at) | hinted))
    }

    pub(crate) fn wake(&self) {
        self.hinted.notify_waiters();
    }

    /// Subscribes `node` to a span that `owned` covers. Returns the positions to read, and the timestamp above which
    /// every version causes a hint.
    pub(crate) fn subscribe(
        &self,
        node: Option<NodeId>,
        read: &SpanRead,
        owned: &[OwnedInterval],
    ) -> Result<(Listing, Timestamp), Error> {
        let mut spans = self.spans.lock();
        self.is_active.store(true, SeqCst);
        let written = Timestamp::from_raw(self.written.load(SeqCst));
        let start = owned.iter().map(|owned| owned.history_start.max(owned.safe_point)).fold(written, Ord::max);
        let acquired = owned.iter().map(|owned| owned.acquired_version).max().unwrap_or_default();
        spans.subscribe(node, read, acquired, start)
    }

    /// Returns true if the caller is now the span's only walker. It must then call [`WatchIndex::end_walk`].
    pub fn begin_walk(&self, interval: &Interval) -> bool {
        self.spans.lock().begin_walk(interval)
    }

    /// Keeps the result of a walk, if it has one.
    pub fn end_walk(&self, interval: &Interval, result: Option<WalkResult>) {
        self.spans.lock().end_walk(interval, result);
    }

    /// Forgets a result whose file has failed.
    pub(crate) fn discard(&self, interval: &Interval, segment: &Arc<SpilledSegment>) {
        self.spans.lock().discard(interval, segment);
    }

    /// The number of sweeps for which the span has had no subscriber, or `None` if it is not indexed.
    pub(crate) fn idle_sweeps(&self, interval: &Interval) -> Option<u32> {
        self.spans.lock().idle_sweeps(interval)
    }

    /// Waits for the hints of `node`, and takes them. Returns none if the node calls again, because it has then given
    /// up on this call.
    pub async fn hints(&self, node: NodeId) -> Vec<(Topic, Timestamp)> {
        let poll = self.spans.lock().begin_poll(node);
        loop {
            let hinted = self.hinted.notified();
            if let Some(hints) = self.spans.lock().take_hints(node, poll) {
                return hints;
            }
            hinted.await;
        }
    }

    /// The reads that `node` would send for the changes since the last call, if its watches were current.
    pub fn take_reads(&self, node: NodeId) -> Vec<SpanRead> {
        self.spans.lock().take_reads(node)
    }

    /// Limits the memory of positions.
    pub fn set_limit(&self, bytes: usize) {
        self.spans.lock().set_limit(bytes);
    }

    /// Returns true if the caller must from now on call [`WatchIndex::sweep`] periodically.
    pub fn needs_sweeper(&self) -> bool {
        self.is_active.load(SeqCst) && !self.is_swept.swap(true, SeqCst)
    }

    /// Ends the subscriptions that were not renewed for [`LEASE_SWEEPS`] calls. A span with a walk or a scratch file
    /// stays for up to [`SPILLED_SWEEPS`] more. Returns false once no span is left.
    pub fn sweep(&self) -> bool {
        let mut spans = self.spans.lock();
        let is_active = spans.sweep();
        self.is_active.store(is_active, SeqCst);
        self.is_swept.store(is_active, SeqCst);
        is_active
    }

    /// The memory of spans and positions.
    pub fn bytes(&self) -> usize {
        self.spans.lock().bytes()
    }
}
