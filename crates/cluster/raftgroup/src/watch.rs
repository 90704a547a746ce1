//! Serves watching nodes: resolved reads, polls for hints, and the background work of the index.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::{Duration, Instant};

use drover_fsm::watch::{LEASE_SWEEPS, WalkResult, WatchIndex};
use drover_fsm::{FsmHandle, SpanOutcome, Walk};
use drover_seams::blocking;
use drover_sort::ScratchSpace;
use drover_types::watch::{SpanPage, SpanRead, Topic, WatchOp};
use drover_types::{Error, NodeId, ReadReply, ReadSet, Reason, Timestamp};
use tokio::sync::Semaphore;

use crate::group::Group;
use crate::read::{Scope, read_store};

/// How long a poll waits for hints.
pub const WATCH_POLL_WAIT: Duration = Duration::from_secs(1);
/// How long a subscription lasts without a read.
pub const WATCH_LEASE: Duration = Duration::from_secs(20);
/// How long reading ahead may delay the hints of a poll.
const READ_AHEAD_TIMEOUT: Duration = Duration::from_millis(500);
/// Long walks that run on a node at once.
const MAX_WALKS: usize = 2;
/// Scratch files may take the disk's spare space divided by this.
const SCRATCH_DIVISOR: u64 = 4;

type Hints = Vec<(Topic, Timestamp)>;
type Pages = Vec<Result<SpanPage, Error>>;

/// What the watch indexes of a node's replicas share.
#[derive(Debug)]
pub struct WatchBudget {
    index_bytes: usize,
    /// Indexes that have spans. They get equal shares.
    indexes: AtomicUsize,
    walking: Semaphore,
    walks: AtomicU64,
    scratch: Arc<ScratchSpace>,
}

impl WatchBudget {
    /// Creates a budget of `index_bytes`. Walks use no disk until [`WatchBudget::set_spare_disk`] allows it.
    pub fn new(index_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            index_bytes,
            indexes: 0.into(),
            walking: Semaphore::new(MAX_WALKS),
            walks: 0.into(),
            scratch: ScratchSpace::new(0),
        })
    }

    /// Limits the scratch files of walks, given the disk's free space and how much of it must stay free.
    pub fn set_spare_disk(&self, free_bytes: u64, needed_bytes: u64) {
        let spare_bytes = free_bytes.saturating_add(self.scratch.used_bytes()).saturating_sub(needed_bytes);
        self.scratch.set_limit(spare_bytes / SCRATCH_DIVISOR);
    }

    /// The long walks that have started.
    pub fn walks(&self) -> u64 {
        self.walks.load(Relaxed)
    }

    fn share(&self) -> usize {
        self.index_bytes / self.indexes.load(Relaxed).max(1)
    }

    async fn sweep(self: Arc<Self>, index: Arc<WatchIndex>) {
        self.indexes.fetch_add(1, Relaxed);
        loop {
            index.set_limit(self.share());
            tokio::time::sleep(WATCH_LEASE / LEASE_SWEEPS).await;
            if !index.sweep() {
                break;
            }
        }
        self.indexes.fetch_sub(1, Relaxed);
    }

    /// A walk that fails has no result. The next read of the span reports the cause.
    async fn walk(&self, fsm: &FsmHandle, walk: &mut Walk) -> Option<WalkResult> {
        let _turn = self.walking.acquire().await.expect("the semaphore is never closed");
        self.walks.fetch_add(1, Relaxed);
        while walk.is_wanted(fsm) {
            match blocking::here(|| walk.step(fsm)) {
                Ok(None) => tokio::task::yield_now().await,
                Ok(result) => return result,
                Err(error) => {
                    fsm.report_read_error(&error);
                    break;
                }
            }
        }
        None
    }
}

impl Group {
    pub(crate) async fn watch(&self, op: WatchOp, deadline: Instant) -> Result<ReadReply, Error> {
        match op {
            WatchOp::Read { node, spans } => {
                self.read_spans(Some(node), &spans, deadline).await.map(ReadReply::WatchPages)
            }
            WatchOp::Poll { node, term } => {
                let (term, hints) = self.poll_hints(node, term, deadline).await?;
                Ok(ReadReply::WatchHints { term, hints, pages: Vec::new() })
            }
        }
    }

    /// Returns the term and the hints. They only trigger reads, so they need no proof of leadership.
    ///
    /// A response without hints tells the node that nothing has changed. So the poll fails as soon as the voters have
    /// been silent for long enough to elect a successor, and the node then looks for that one.
    async fn poll_hints(&self, node: NodeId, term: u64, deadline: Instant) -> Result<(u64, Hints), Error> {
        let leadership = self.require_leader()?;
        let wait = if term == leadership.term { WATCH_POLL_WAIT } else { Duration::ZERO };
        let hints = async {
            tokio::select! {
                biased;
                () = self.until_cut_off() => Err(self.not_leader()),
                hints = tokio::time::timeout(wait, self.fsm.watch_index().hints(node)) => Ok(hints.unwrap_or_default()),
            }
        };
        Ok((leadership.term, leadership.wait_for(deadline, hints).await??))
    }

    /// Waits until a quorum has been silent for as long as a follower waits at least before it campaigns.
    async fn until_cut_off(&self) {
        let limit = Duration::from_millis(self.options.election_max_ms + self.options.election_min_ms);
        while let silence = self.last_contact().unwrap_or_default()
            && silence < limit
        {
            tokio::time::sleep(limit - silence).await;
        }
    }

    /// Answers a poll with its hints, and with the results of the reads that they would trigger. A read that fails is
    /// left out: the node then sends it, and handles the error.
    pub(crate) async fn watch_ahead(&self, node: NodeId, term: u64, deadline: Instant) -> Result<ReadReply, Error> {
        let (term, hints) = self.poll_hints(node, term, deadline).await?;
        let spans = if hints.is_empty() { Vec::new() } else { self.fsm.watch_index().take_reads(node) };
        if spans.is_empty() {
            return Ok(ReadReply::WatchHints { term, hints, pages: Vec::new() });
        }
        // These reads renew no subscription, or that of a busy span would never end.
        let pages = self.read_spans(None, &spans, deadline.min(Instant::now() + READ_AHEAD_TIMEOUT)).await;
        let pages = spans.into_iter().zip(pages.unwrap_or_default());
        let pages = pages.filter_map(|(span, page)| Some((span, page.ok().filter(|page| !page.events.is_empty())?)));
        Ok(ReadReply::WatchHints { term, hints, pages: pages.collect() })
    }

    async fn read_spans(&self, node: Option<NodeId>, spans: &[SpanRead], deadline: Instant) -> Result<Pages, Error> {
        let reads = ReadSet { keys: Vec::new(), intervals: spans.iter().map(|span| span.interval.clone()).collect() };
        self.admit_read(&Scope::Reads(&reads), spans.iter().map(|span| span.through).max(), None, deadline).await?;
        let index = self.fsm.watch_index();
        let budget = &self.options.watch;
        index.set_limit(budget.share());
        let read = self.fsm.watch(node, spans);
        if index.needs_sweeper() {
            tokio::spawn(Arc::clone(budget).sweep(Arc::clone(index)));
        }
        let (keys, intervals) = read.work();
        // The results of all running walks fit into the half of the share that keeps them.
        let outcomes = read_store(keys, intervals, || read.run(budget.share() / 2 / (MAX_WALKS + 1), &budget.scratch));
        let pages = outcomes.into_iter().map(|outcome| {
            match outcome.map_err(|error| self.read_error(error))? {
                SpanOutcome::Page(page) => return Ok(page),
                SpanOutcome::NeedWalk(walk) => self.start_walk(walk)?,
                SpanOutcome::Walking => {}
            }
            Err(Error::definite(Reason::Overloaded, "the range's history is being read; nothing happened, try again"))
        });
        Ok(pages.collect())
    }

    fn start_walk(&self, mut walk: Box<Walk>) -> Result<(), Error> {
        let leadership = self.require_leader()?;
        let fsm = self.fsm.clone();
        let budget = Arc::clone(&self.options.watch);
        if fsm.watch_index().begin_walk(walk.interval()) {
            tokio::spawn(async move {
                let result = leadership.over.run_until_cancelled(budget.walk(&fsm, &mut walk)).await;
                fsm.watch_index().end_walk(walk.interval(), result.flatten());
            });
        }
        Ok(())
    }
}
