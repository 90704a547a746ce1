//! The tick, which rebuilds the local view from the store.
//!
//! Ticks run one at a time, so the view never goes back. A tick changes the view only in its last step, which does not
//! wait; dropping it at any other point is safe, and is how deadlines and preemption work.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use futures::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::format::{Progress, Segment, SegmentName};
use crate::replay::{Plan, fold};
use crate::store::{Namespace, StoredRollup};
use crate::view::View;
use crate::{Error, Options, Result, Snapshot};

const PARALLEL_READS: usize = 16;
/// Far more segments than compaction ever leaves.
const LARGE_BACKLOG: usize = 10_000;

/// What a tick read. Compacting from an outdated one is safe, because its conditional PUT fails.
pub(crate) struct Observation {
    pub base: StoredRollup,
    pub plan: Plan,
    /// The content of `plan.live`.
    pub segments: Vec<Arc<Segment>>,
}

/// Segments are immutable, so even those that a failed tick fetched stay valid.
type Cache = BTreeMap<SegmentName, Arc<Segment>>;

/// This process's copy of a namespace.
pub(crate) struct Replica {
    pub namespace: Namespace,
    pub options: Options,
    pub view: Mutex<View>,
    latest: Mutex<Option<Arc<Observation>>>,
    /// Locked for a whole tick.
    cache: tokio::sync::Mutex<Cache>,
    preempt: Notify,
}

impl Replica {
    pub fn new(namespace: Namespace, options: Options) -> Self {
        let (view, latest, cache, preempt) = Default::default();
        Self { namespace, options, view, latest, cache, preempt }
    }

    /// Returns `None` until a tick has read a rollup.
    pub fn latest(&self) -> Option<Arc<Observation>> {
        self.latest.lock().clone()
    }

    /// Aborts background ticks and runs a fresh one. The caller applies a timeout.
    pub async fn flush(&self) -> Result<()> {
        // The lock is fair. Queueing before preempting leaves no moment for a background tick to get ahead, and
        // `unconstrained` keeps Tokio from yielding instead of queueing.
        let turn = tokio::task::unconstrained(self.cache.lock());
        let (mut cache, ()) = futures::future::join(turn, async { self.preempt.notify_waiters() }).await;
        self.tick(&mut cache).await
    }

    /// Times a tick out only when the store stops answering. With a limit on the total, a backlog that takes longer to
    /// read could never be compacted.
    pub async fn unless_stalled(&self, tick: impl Future<Output = Result<()>>) -> Result<()> {
        let timeout = self.options.timeout;
        let progress = &self.namespace.progress;
        let stalled = async { while tokio::time::timeout(timeout, progress.notified()).await.is_ok() {} };
        tokio::select! {
            biased;
            result = tick => result,
            () = stalled => Err(Error::TimedOut(timeout)),
        }
    }

    /// Runs a tick, unless a flush takes its place.
    pub async fn background_tick(&self) -> Result<()> {
        let preempted = self.preempt.notified();
        let tick = self.unless_stalled(async { self.tick(&mut *self.cache.lock().await).await });
        tokio::select! {
            biased;
            () = preempted => Ok(()),
            result = tick => result,
        }
    }

    async fn tick(&self, cache: &mut Cache) -> Result<()> {
        let synced_at = Some(Instant::now());
        let expected = {
            let view = self.view.lock();
            cache.extend(view.own().iter().map(|segment| (segment.name, segment.clone())));
            view.progress()
        };
        let Some(seen) = self.observe(cache, expected).await? else {
            // A reader shows what a writer would seed.
            let legacy = self.namespace.read_legacy().await?;
            let snapshot = Snapshot { exists: legacy.is_some(), state: legacy.unwrap_or_default().into(), synced_at };
            self.view.lock().swap(snapshot, Progress::default());
            return Ok(());
        };
        cache.retain(|&name, _| !seen.base.rollup.folded.covers(name));
        let replayed = fold(&seen.base.rollup, &seen.segments);
        self.view.lock().swap(Snapshot { state: replayed.state.into(), synced_at, exists: true }, replayed.folded);
        *self.latest.lock() = Some(Arc::new(seen));
        Ok(())
    }

    /// Reads a rollup and the segments that follow it. `expected` holds segments known to have been written.
    async fn observe(&self, cache: &mut Cache, mut expected: Progress) -> Result<Option<Observation>> {
        let mut relisted = false;
        let mut not_found = BTreeSet::new();
        loop {
            // LIST comes first: a segment that it misses because of a compaction is then in the rollup.
            let listing = self.namespace.list_segments().await?;
            let Some(base) = self.read_or_seed(!listing.is_empty()).await? else { return Ok(None) };
            let plan = Plan::new(&base.rollup.folded, listing);

            // A LIST can miss a segment that is written while it runs. The next LIST cannot, unless it is lost.
            let missing = plan.reach.first_missing(&expected);
            if !relisted && (missing.is_some() || !plan.after_gap.is_empty()) {
                plan.after_gap.iter().for_each(|&name| expected.include(name));
                relisted = true;
                continue;
            }
            if let Some((writer, seq)) = missing {
                let pattern = format!("{}/seg/*-{writer}-{seq:020}", self.namespace.name);
                return Err(Error::damaged(pattern, "it is missing, and the rollup does not cover it"));
            }

            let Some(gone) = self.fetch(&plan, cache).await? else {
                let segments = plan.live.iter().map(|live| cache[&live.name].clone()).collect();
                return Ok(Some(Observation { base, plan, segments }));
            };
            // A compaction has deleted it, so the next rollup must cover it.
            expected.include(gone);
            if !not_found.insert(gone) {
                return Err(Error::damaged(self.namespace.segment_path(gone), "it is listed, but cannot be found"));
            }
        }
    }

    /// Returns `None` if a reader finds a namespace that no writer has opened.
    async fn read_or_seed(&self, has_segments: bool) -> Result<Option<StoredRollup>> {
        let latest = self.latest();
        let base = latest.as_ref().map(|seen| &seen.base);
        let known = base.map_or(0, |base| base.rollup.generation);
        let damaged = |reason: &str| Err(Error::damaged(self.namespace.rollup_path(), reason));
        match self.namespace.read_rollup(base).await? {
            Some(stored) if stored.rollup.generation < known => {
                damaged(&format!("its generation fell from {known} to {}", stored.rollup.generation))
            }
            Some(stored) => Ok(Some(stored)),
            None if known > 0 || has_segments => damaged("it has vanished"),
            None if self.options.read_only => Ok(None),
            None => self.namespace.seed(self.namespace.read_legacy().await?.unwrap_or_default()).await.map(Some),
        }
    }

    /// Caches the live segments. Stops at the first that no longer exists, and returns its name.
    async fn fetch(&self, plan: &Plan, cache: &mut Cache) -> Result<Option<SegmentName>> {
        let unseen: Vec<_> = plan.live.iter().map(|live| live.name).filter(|name| !cache.contains_key(name)).collect();
        if unseen.len() > LARGE_BACKLOG {
            let namespace = &self.namespace.name;
            let segments = unseen.len();
            tracing::warn!(namespace, segments, "the journal is slow to read until a writer has compacted it");
        }
        let read = |name| async move { (name, self.namespace.read_segment(name).await) };
        let mut reads = stream::iter(unseen).map(read).buffer_unordered(PARALLEL_READS);
        while let Some((name, result)) = reads.next().await {
            let Some(segment) = result? else { return Ok(Some(name)) };
            cache.insert(name, Arc::new(segment));
        }
        Ok(None)
    }
}
