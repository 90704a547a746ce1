//! A node's broadcasts and links, and the timer that keeps idle broadcasts resolved.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use drover_raftgroup::WATCH_LEASE;
use drover_types::watch::{SpanPage, SpanRead, Topic};
use drover_types::{Error, GroupId, Reason, Timestamp};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};

use super::ahead::PagesAhead;
use super::broadcast::{Broadcast, WatchSpec};
use super::broadcasts::{Broadcasts, REFRESH, ticks};
use super::link::Link;
use super::previous::CONCURRENT_LOOKUPS;
use super::refused::checked_routes;
use super::watcher::Watcher;
use crate::Coordinator;

/// The timer's period, and so the shortest [`WatchSpec::progress`].
pub const MIN_PROGRESS: Duration = Duration::from_millis(100);
/// How long a page that was read ahead waits for its rounds.
const KEEP_AHEAD: Duration = Duration::from_secs(2);
/// How long the timer may fail to get a timestamp before the node counts as cut off. It outlasts an election.
const CUT_OFF_AFTER: Duration = Duration::from_secs(8);

/// The watches of one node.
pub struct Hub {
    pub(super) coordinator: Arc<Coordinator>,
    pub(super) lookups: Semaphore,
    buffers: Arc<Semaphore>,
    buffer_bytes: u32,
    registry: Mutex<Registry>,
    /// Subscriptions or hints may have been lost.
    is_suspect: AtomicBool,
    reads: AtomicU64,
    cut_off: Notify,
}

/// A hub's current use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HubStats {
    /// Groups whose leaders are polled for hints.
    pub links: usize,
    /// The memory of rounds and pages.
    pub buffer_bytes: usize,
    /// Reads of spans that were sent to leaders so far.
    pub reads: u64,
}

#[derive(Default)]
struct Registry {
    /// The timer runs exactly while this is not empty.
    broadcasts: Broadcasts,
    /// With the tick of each one's last read.
    links: BTreeMap<GroupId, (Link, u64)>,
    ahead: PagesAhead,
}

impl Registry {
    /// Forgets what is unused, and returns the broadcasts to refresh. `None` if no broadcast is left.
    fn tick(&mut self, elapsed: Duration, refresh_all: bool) -> Option<Vec<Arc<Broadcast>>> {
        let due = self.broadcasts.advance(elapsed, refresh_all);
        if self.broadcasts.is_empty() {
            (self.links, self.ahead) = Default::default();
            return None;
        }
        self.links.retain(|_, (_, used)| self.broadcasts.tick - *used < ticks(WATCH_LEASE));
        self.ahead.forget_before(self.broadcasts.tick.saturating_sub(ticks(KEEP_AHEAD)));
        Some(due)
    }
}

impl Hub {
    /// Creates a hub whose reads use at most `buffer_bytes`, or the size of one larger event. The groups keep their
    /// history for `retention`.
    pub fn new(coordinator: Arc<Coordinator>, buffer_bytes: u32, retention: Duration) -> Arc<Self> {
        let registry = Mutex::new(Registry { broadcasts: Broadcasts::new(retention), ..Registry::default() });
        let (is_suspect, reads, cut_off) = Default::default();
        let buffers = Arc::new(Semaphore::new(buffer_bytes as usize));
        let lookups = Semaphore::new(CONCURRENT_LOOKUPS);
        Arc::new(Self { coordinator, lookups, buffers, buffer_bytes, registry, is_suspect, reads, cut_off })
    }

    /// Starts a watch above `after`, or from now. It needs no round trip if the caller has just read the timestamp
    /// `now`.
    ///
    /// # Errors
    /// If `after` has not been issued, or the range cannot be read in this keyspace; definite.
    pub fn open_watch_at(
        self: &Arc<Self>,
        spec: WatchSpec,
        after: Option<Timestamp>,
        now: Option<Timestamp>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Watcher, Error>> {
        async move {
            let routes = self.coordinator.routes_for(spec.keyspace, deadline).await?;
            let now = match now.filter(|_| !self.coordinator.is_fenced()) {
                Some(now) => self.coordinator.snapshot(Some(now), deadline).await?,
                None => self.coordinator.present(deadline).await?,
            };
            let after = self.coordinator.admit(after, deadline).await?.unwrap_or(now);
            checked_routes(&self.coordinator, routes, &spec, after, deadline).await?;
            Ok(Watcher::new(Arc::clone(self), self.broadcast(spec), after, now))
        }
        .boxed()
    }

    /// Waits until the node's watches have been unable to get a timestamp for several seconds. Their clients should
    /// receive the error, because another node may be able to serve them.
    pub async fn until_cut_off(&self) -> Error {
        self.cut_off.notified().await;
        let message = format!(
            "this node has not reached a leader of group 1 for {CUT_OFF_AFTER:?}; no event was skipped; resume after \
             resolved_ts on another node, or run `drover status`"
        );
        Error::definite(Reason::Unavailable, message)
    }

    /// The hub's current use.
    pub fn stats(&self) -> HubStats {
        let buffer_bytes = self.buffer_bytes as usize - self.buffers.available_permits();
        HubStats { links: self.registry.lock().links.len(), buffer_bytes, reads: self.reads.load(Relaxed) }
    }

    fn broadcast(self: &Arc<Self>, spec: WatchSpec) -> Arc<Broadcast> {
        let mut registry = self.registry.lock();
        if registry.broadcasts.is_empty() {
            tokio::spawn(Arc::clone(self).run_timer());
        }
        registry.broadcasts.get_or_insert(spec)
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: times the ticks and their timestamp requests")]
    async fn run_timer(self: Arc<Self>) {
        let mut routed_by = self.coordinator.routes().current().version();
        // Shared by a series of failed requests.
        let mut shared_deadline = None;
        let mut ticked_at = Instant::now();
        let mut asked_at = Instant::now();
        loop {
            tokio::time::sleep(MIN_PROGRESS).await;
            let version = self.coordinator.routes().current().version();
            let all = self.is_suspect.swap(false, Relaxed) | (std::mem::replace(&mut routed_by, version) != version);
            // On a standby, only the timer raises broadcasts, from one whole backup to the next.
            let is_standby = self.coordinator.is_standby();
            let all = all || self.coordinator.is_standby();
            let elapsed = std::mem::replace(&mut ticked_at, Instant::now()).elapsed();
            let Some(due) = self.registry.lock().tick(elapsed, all) else { return };
            // However rare the refreshes are, the node must notice that it is cut off.
            if due.is_empty() && ticked_at < asked_at + 3 * REFRESH {
                continue;
            }
            asked_at = ticked_at;
            let deadline = shared_deadline.take().unwrap_or_else(|| Instant::now() + CUT_OFF_AFTER);
            if let Ok(mut now) = self.coordinator.next_timestamp(deadline).await {
                if is_standby {
                    now = self.coordinator.present(deadline).await.unwrap_or(Timestamp::ZERO);
                }
                for broadcast in due {
                    broadcast.must_subscribe.store(true, Relaxed);
                    broadcast.raise(now);
                }
                continue;
            }
            self.refresh_all();
            if Instant::now() < deadline {
                shared_deadline = Some(deadline);
            } else {
                self.cut_off.notify_waiters();
            }
        }
    }

    /// Makes every broadcast read, and so subscribe, at the next tick.
    pub(super) fn refresh_all(&self) {
        self.is_suspect.store(true, Relaxed);
    }

    /// Takes the response to a poll.
    pub(super) fn hint(&self, mut hints: Vec<(Topic, Timestamp)>, pages: Vec<(SpanRead, SpanPage)>) {
        if self.coordinator.is_standby() {
            return;
        }
        let Registry { broadcasts, ahead, .. } = &mut *self.registry.lock();
        for (read, page) in pages.into_iter().filter(|(read, _)| broadcasts.of(read.topic).next().is_some()) {
            hints.push((read.topic, read.through));
            ahead.insert(broadcasts.tick, read, page);
        }
        for (topic, commit_ts) in hints {
            broadcasts.of(topic).for_each(|broadcast| broadcast.raise(commit_ts));
        }
    }

    pub(super) fn page_ahead(&self, span: &SpanRead) -> Option<SpanPage> {
        self.registry.lock().ahead.get(span)
    }

    pub(super) async fn reserve(&self, bytes: usize) -> OwnedSemaphorePermit {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.buffer_bytes);
        Arc::clone(&self.buffers).acquire_many_owned(bytes).await.expect("the semaphore is never closed")
    }

    pub(super) fn read(self: &Arc<Self>, group: GroupId, span: SpanRead) -> oneshot::Receiver<Result<SpanPage, Error>> {
        self.reads.fetch_add(1, Relaxed);
        let Registry { links, broadcasts, .. } = &mut *self.registry.lock();
        let (link, used) = links.entry(group).or_insert_with(|| (Link::open(self, group), 0));
        *used = broadcasts.tick;
        link.read(span)
    }
}
