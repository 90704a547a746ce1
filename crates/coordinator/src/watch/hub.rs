//! A node's feeds and links, and the timer that keeps idle feeds resolved.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use drover_hlc::Timestamp;
use drover_keys::{GroupId, Interval};
use drover_kv::Reason;
use drover_kv::node::Error;
use drover_kv::watch::{Position, SpanPage, SpanRead, Topic};
use drover_raftgroup::WATCH_LEASE;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};

use super::feed::{Feed, WatchSpec};
use super::link::Link;
use super::page::PageSize;
use super::previous::CONCURRENT_LOOKUPS;
use super::refused::checked_routes;
use super::watcher::Watcher;
use crate::Coordinator;

/// The timer's period, and so the shortest [`WatchSpec::progress`].
pub const MIN_PROGRESS: Duration = Duration::from_millis(100);
/// How often an idle feed is read, which renews its subscriptions and covers lost hints.
const REFRESH: Duration = Duration::from_secs(1);
/// Replaces [`REFRESH`] above [`MANY_WATCHERS`].
const SLOW_REFRESH: Duration = Duration::from_secs(5);
const MANY_WATCHERS: usize = 2_000;
/// This many feeds are refreshed at one tick, and share its calls. Further ones are spread over the period.
const ALIGNED_FEEDS: usize = 128;
/// How long a new watch waits for its subscriptions.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the timer may fail to get a timestamp before the node counts as cut off. It outlasts an election.
const CUT_OFF_AFTER: Duration = Duration::from_secs(8);

const _: () = assert!(SLOW_REFRESH.as_secs() * 2 < WATCH_LEASE.as_secs());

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
#[non_exhaustive]
pub struct HubStats {
    /// Groups whose leaders are polled for hints.
    pub links: usize,
    /// The memory of rounds and pages.
    pub buffer_bytes: usize,
    /// Spans read so far.
    pub reads: u64,
}

#[derive(Default)]
struct Registry {
    /// The timer runs exactly while this is not empty. Only the timer removes topics.
    feeds: BTreeMap<Topic, Vec<Weak<Feed>>>,
    /// With the tick of each one's last read.
    links: BTreeMap<GroupId, (Link, u64)>,
    tick: u64,
    watchers: usize,
}

fn ticks(duration: Duration) -> u64 {
    (duration.div_duration_f64(MIN_PROGRESS) as u64).max(1)
}

impl Registry {
    /// Forgets what is unused, and returns the feeds to refresh. `None` if no feed is left.
    ///
    /// On a busy node, the time `elapsed` since the last call exceeds a tick. Refreshes may then slow down to half of
    /// their rate but no further, or subscriptions would lapse and events would cause no hints.
    fn tick(&mut self, elapsed: Duration, refresh_all: bool) -> Option<Vec<Arc<Feed>>> {
        let refresh = if std::mem::take(&mut self.watchers) > MANY_WATCHERS { SLOW_REFRESH } else { REFRESH };
        let mut due = Vec::new();
        let step = (elapsed.div_duration_f64(2 * MIN_PROGRESS).ceil() as u64).clamp(1, ticks(SLOW_REFRESH));
        self.tick += step;
        self.feeds.retain(|_, feeds| {
            feeds.retain(|feed| feed.strong_count() > 0);
            for feed in feeds.iter().filter_map(Weak::upgrade) {
                self.watchers += feed.target.receiver_count();
                let period = ticks(feed.spec.progress.min(refresh));
                if refresh_all || self.tick.wrapping_add(feed.phase) % period < step {
                    due.push(feed);
                }
            }
            !feeds.is_empty()
        });
        self.links.retain(|_, (_, used)| !self.feeds.is_empty() && self.tick - *used < ticks(WATCH_LEASE));
        (!self.feeds.is_empty()).then_some(due)
    }
}

impl Hub {
    /// Creates a hub whose reads use at most `buffer_bytes`, or the size of one larger event.
    pub fn new(coordinator: Arc<Coordinator>, buffer_bytes: u32) -> Arc<Self> {
        let (registry, is_suspect, reads, cut_off) = Default::default();
        let buffers = Arc::new(Semaphore::new(buffer_bytes as usize));
        let lookups = Semaphore::new(CONCURRENT_LOOKUPS);
        Arc::new(Self { coordinator, lookups, buffers, buffer_bytes, registry, is_suspect, reads, cut_off })
    }

    /// Starts a watch above `after`, or from now. The caller must have passed [`Coordinator::require_history`].
    ///
    /// # Errors
    /// If `after` has not been issued, or the range cannot be read in this keyspace; definite.
    pub fn open_watch(
        self: &Arc<Self>,
        spec: WatchSpec,
        after: Option<Timestamp>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Watcher, Error>> {
        async move {
            let routes = self.coordinator.routes_for(spec.keyspace, deadline).await?;
            let mut now = self.coordinator.next_timestamp(deadline).await?;
            self.coordinator.admit(after, deadline).await?;
            checked_routes(&self.coordinator, routes, &spec, after.unwrap_or(now), deadline).await?;
            let is_one_key = spec.interval == Interval::point(spec.interval.start().clone());
            let feed = self.feed(spec);
            if after.is_none() && !is_one_key {
                // Start after the leaders have begun to index the range. If they are late, the watch costs a walk.
                let subscribed = feed.round(self, &Position::after(now), now, PageSize::default());
                tokio::time::timeout(SUBSCRIBE_TIMEOUT, subscribed).await.ok().transpose()?;
                now = self.coordinator.next_timestamp(deadline).await?;
            }
            Ok(Watcher::new(Arc::clone(self), feed, after.unwrap_or(now), now))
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

    fn feed(self: &Arc<Self>, spec: WatchSpec) -> Arc<Feed> {
        let mut registry = self.registry.lock();
        if registry.feeds.is_empty() {
            tokio::spawn(Arc::clone(self).run_timer());
        }
        let phase = if registry.feeds.len() < ALIGNED_FEEDS { 0 } else { spec.topic().0 };
        let feeds = registry.feeds.entry(spec.topic()).or_default();
        let equal = feeds.iter().filter_map(Weak::upgrade).find(|feed| feed.spec == spec);
        equal.unwrap_or_else(|| {
            let feed = Arc::new(Feed::new(spec, phase));
            feeds.push(Arc::downgrade(&feed));
            feed
        })
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: times the ticks and their timestamp requests")]
    async fn run_timer(self: Arc<Self>) {
        let mut routed_by = self.coordinator.routes().current().version();
        // Shared by a series of failed requests.
        let mut shared_deadline = None;
        let mut ticked_at = Instant::now();
        loop {
            tokio::time::sleep(MIN_PROGRESS).await;
            let version = self.coordinator.routes().current().version();
            let all = self.is_suspect.swap(false, Relaxed) | (std::mem::replace(&mut routed_by, version) != version);
            let elapsed = std::mem::replace(&mut ticked_at, Instant::now()).elapsed();
            let Some(due) = self.registry.lock().tick(elapsed, all) else { return };
            if due.is_empty() {
                continue;
            }
            let deadline = shared_deadline.take().unwrap_or_else(|| Instant::now() + CUT_OFF_AFTER);
            if let Ok(now) = self.coordinator.next_timestamp(deadline).await {
                due.iter().for_each(|feed| feed.raise(now));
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

    /// Makes every feed read, and so subscribe, at the next tick.
    pub(super) fn refresh_all(&self) {
        self.is_suspect.store(true, Relaxed);
    }

    pub(super) fn hint(&self, topic: Topic, commit_ts: Timestamp) {
        let registry = self.registry.lock();
        registry
            .feeds
            .get(&topic)
            .into_iter()
            .flatten()
            .filter_map(Weak::upgrade)
            .for_each(|feed| feed.raise(commit_ts));
    }

    pub(super) async fn reserve(&self, bytes: usize) -> OwnedSemaphorePermit {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.buffer_bytes);
        Arc::clone(&self.buffers).acquire_many_owned(bytes).await.expect("the semaphore is never closed")
    }

    pub(super) fn read(self: &Arc<Self>, group: GroupId, span: SpanRead) -> oneshot::Receiver<Result<SpanPage, Error>> {
        self.reads.fetch_add(1, Relaxed);
        let Registry { links, tick, .. } = &mut *self.registry.lock();
        let (link, used) = links.entry(group).or_insert_with(|| (Link::open(self, group), 0));
        *used = *tick;
        link.read(span)
    }
}

#[cfg(test)]
mod tests {
    use drover_keys::KeyspaceId;

    use super::*;

    #[test]
    fn late_ticks_still_refresh_a_feed_within_twice_its_period() {
        for phase in 0..ticks(REFRESH) {
            let spec = WatchSpec::new(KeyspaceId::DEFAULT, &Interval::point(bytes::Bytes::from("k")), false, REFRESH);
            let (feed, mut registry) = (Arc::new(Feed::new(spec, phase)), Registry::default());
            registry.feeds.insert(feed.topic, vec![Arc::downgrade(&feed)]);
            for (elapsed, calls) in [(MIN_PROGRESS, 10), (REFRESH, 2)] {
                assert_eq!((0..calls).map(|_| registry.tick(elapsed, false).unwrap().len()).sum::<usize>(), 1);
            }
        }
    }
}
