//! A *broadcast* is what the watchers of one range share, as in etcd's gRPC proxy.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use drover_types::watch::{Position, Topic};
use drover_types::{Error, Interval, KeyspaceId, Reason, Timestamp};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::hub::Hub;
use super::page::{Page, PageSize};
use super::round::Round;

/// What to watch. Watchers with equal specifications share their reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchSpec {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// User keys.
    pub interval: Interval,
    /// Whether events include the previous value.
    pub previous: bool,
    /// The resolved timestamp of an idle range advances at least this often.
    pub progress: Duration,
}

impl WatchSpec {
    /// Creates a specification.
    pub fn new(keyspace: KeyspaceId, interval: &Interval, previous: bool, progress: Duration) -> Self {
        Self { keyspace, interval: interval.detached(), previous, progress }
    }

    pub(super) fn topic(&self) -> Topic {
        let mut hasher = xxhash_rust::xxh3::Xxh3::new();
        (self.keyspace, &self.interval, self.previous).hash(&mut hasher);
        Topic(hasher.finish()).with_read_ahead(false)
    }
}

type RoundResult = BoxFuture<'static, Result<Arc<Page>, Error>>;
/// A round in flight. It is cancelled when its last watcher drops it.
pub(super) type SharedRound = Shared<RoundResult>;

pub(super) struct Broadcast {
    pub spec: WatchSpec,
    pub topic: Topic,
    /// Offsets the ticks at which the hub refreshes the broadcast.
    pub phase: u64,
    /// An issued timestamp that the watchers should reach.
    pub target: watch::Sender<Timestamp>,
    /// Whether the next round must call the leaders, since a page that was read ahead renews no subscription.
    pub must_subscribe: AtomicBool,
    rounds: Mutex<Rounds>,
}

#[derive(Default)]
struct Rounds {
    by_start: BTreeMap<Position, WeakShared<RoundResult>>,
    /// The highest upper bound so far.
    through: Timestamp,
}

impl Broadcast {
    pub(super) fn new(spec: WatchSpec, phase: u64) -> Self {
        let (target, rounds) = Default::default();
        Self { topic: spec.topic(), spec, phase, target, must_subscribe: true.into(), rounds }
    }

    pub(super) fn raise(&self, to: Timestamp) {
        self.target.send_if_modified(|target| std::mem::replace(target, to.max(*target)) < to);
    }

    /// Joins the round that starts at `from`, or starts it.
    pub(super) fn round(
        self: &Arc<Self>,
        hub: &Arc<Hub>,
        from: &Position,
        mut through: Timestamp,
        size: PageSize,
    ) -> SharedRound {
        let mut rounds = self.rounds.lock();
        if let Some(running) = rounds.by_start.get(from).and_then(WeakShared::upgrade) {
            return running;
        }
        // End where the watchers ahead will, in order to share the next round with them.
        if !rounds.by_start.is_empty() && rounds.through >= from.ts {
            through = rounds.through;
        }
        rounds.through = rounds.through.max(through);
        let round = Round { hub: Arc::clone(hub), broadcast: Arc::clone(self), from: from.clone(), through, size };
        // In its own task, a round wakes its watchers only once, and runs while they wait for their streams.
        let running = async move {
            AbortOnDropHandle::new(tokio::spawn(round.run())).await.unwrap_or_else(|error| {
                Err(Error::definite(Reason::Unavailable, format!("a read was interrupted: {error}; resume the watch")))
            })
        };
        let running = running.boxed().shared();
        rounds.by_start.extend(running.downgrade().map(|weak| (from.clone(), weak)));
        running
    }

    pub(super) fn round_ended(&self, from: &Position) {
        self.rounds.lock().by_start.remove(from);
    }
}
