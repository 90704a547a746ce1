//! A node's broadcasts, and when each is refreshed. A refresh renews the broadcast's subscriptions, covers lost hints,
//! and keeps its cursors ahead of garbage collection. A tick touches only the broadcasts that are due.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use drover_raftgroup::WATCH_LEASE;
use drover_types::watch::Topic;

use super::broadcast::{Broadcast, WatchSpec};
use super::hub::MIN_PROGRESS;

/// How often a broadcast is refreshed, unless it asks for more frequent progress.
pub(super) const REFRESH: Duration = Duration::from_secs(1);
/// Replaces [`REFRESH`] above [`MANY_WATCHERS`], if history is kept four times as long.
const SLOW_REFRESH: Duration = Duration::from_secs(9);
const MANY_WATCHERS: usize = 256;
/// This many consecutive broadcasts are refreshed at one tick, and share its calls.
const ALIGNED_BROADCASTS: usize = 256;

const _: () = assert!(SLOW_REFRESH.as_secs() * 2 < WATCH_LEASE.as_secs());

pub(super) fn ticks(duration: Duration) -> u64 {
    (duration.div_duration_f64(MIN_PROGRESS) as u64).max(1)
}

#[derive(Default)]
pub(super) struct Broadcasts {
    pub tick: u64,
    by_topic: BTreeMap<Topic, Vec<Weak<Broadcast>>>,
    /// Each broadcast under the tick of its next refresh, with the number of its watchers at the last one.
    by_tick: BTreeMap<u64, Vec<(Topic, Weak<Broadcast>, usize)>>,
    /// The sum of those numbers.
    watchers: usize,
    created: usize,
    slow_refresh: Duration,
}

impl Broadcasts {
    pub(super) fn new(retention: Duration) -> Self {
        Self { slow_refresh: (retention / 4).clamp(REFRESH, SLOW_REFRESH), ..Self::default() }
    }

    /// Only [`Broadcasts::advance`] makes this true again.
    pub(super) fn is_empty(&self) -> bool {
        self.by_tick.is_empty()
    }

    pub(super) fn of(&self, topic: Topic) -> impl Iterator<Item = Arc<Broadcast>> {
        self.by_topic.get(&topic.with_read_ahead(false)).into_iter().flatten().filter_map(Weak::upgrade)
    }

    pub(super) fn get_or_insert(&mut self, spec: WatchSpec) -> Arc<Broadcast> {
        if let Some(equal) = self.of(spec.topic()).find(|broadcast| broadcast.spec == spec) {
            return equal;
        }
        let phase = if self.by_topic.len() < ALIGNED_BROADCASTS { 0 } else { self.created / ALIGNED_BROADCASTS };
        self.created += 1;
        let broadcast = Arc::new(Broadcast::new(spec, phase as u64));
        let same_topic = self.by_topic.entry(broadcast.topic).or_default();
        same_topic.retain(|broadcast| broadcast.strong_count() > 0);
        same_topic.push(Arc::downgrade(&broadcast));
        self.schedule(&broadcast);
        broadcast
    }

    fn schedule(&mut self, broadcast: &Arc<Broadcast>) {
        let watchers = broadcast.target.receiver_count().max(1);
        self.watchers += watchers;
        let refresh = if self.watchers > MANY_WATCHERS { self.slow_refresh } else { REFRESH };
        let period = ticks(broadcast.spec.progress.min(refresh));
        let due = self.tick + period - (self.tick + broadcast.phase) % period;
        self.by_tick.entry(due).or_default().push((broadcast.topic, Arc::downgrade(broadcast), watchers));
    }

    /// Returns the broadcasts to refresh, and forgets those among them that are unused.
    ///
    /// On a busy node, the time `elapsed` since the last call exceeds a tick. Refreshes may then slow down to half of
    /// their rate but no further, or subscriptions would lapse and events would cause no hints.
    pub(super) fn advance(&mut self, elapsed: Duration, refresh_all: bool) -> Vec<Arc<Broadcast>> {
        self.tick += (elapsed.div_duration_f64(2 * MIN_PROGRESS).ceil() as u64).clamp(1, ticks(SLOW_REFRESH));
        let later = if refresh_all { BTreeMap::new() } else { self.by_tick.split_off(&(self.tick + 1)) };
        let mut due = Vec::new();
        for (topic, broadcast, watchers) in std::mem::replace(&mut self.by_tick, later).into_values().flatten() {
            self.watchers -= watchers;
            if let Some(broadcast) = broadcast.upgrade() {
                self.schedule(&broadcast);
                due.push(broadcast);
            } else if self.of(topic).next().is_none() {
                self.by_topic.remove(&topic);
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{Interval, KeyspaceId};

    use super::*;

    /// How often each of `count` idle broadcasts is refreshed in 90 ticks that take `elapsed` each.
    fn refreshes(count: usize, progress_s: u64, retention_s: u64, elapsed: Duration) -> usize {
        let mut broadcasts = Broadcasts::new(Duration::from_secs(retention_s));
        let progress = Duration::from_secs(progress_s);
        let spec = |n: usize| WatchSpec::new(KeyspaceId::DEFAULT, &Interval::point(n.to_string()), false, progress);
        let used: Vec<_> = (0..count).map(|n| broadcasts.get_or_insert(spec(n))).collect();
        assert_eq!(broadcasts.advance(elapsed, true).len(), count);
        let total: usize = (0..90).map(|_| broadcasts.advance(elapsed, false).len()).sum();
        drop(used);
        assert!(
            broadcasts.advance(WATCH_LEASE, false).is_empty()
                && broadcasts.is_empty()
                && broadcasts.by_topic.is_empty()
        );
        total / count
    }

    #[test]
    fn many_broadcasts_are_refreshed_as_rarely_as_their_progress_the_retention_and_the_lease_allow() {
        assert_eq!(refreshes(10, 60, 600, MIN_PROGRESS), 9);
        assert_eq!(refreshes(1_900, 60, 600, MIN_PROGRESS), 1);
        assert_eq!(refreshes(1_900, 3, 600, MIN_PROGRESS), 3);
        assert_eq!(refreshes(1_900, 60, 6, MIN_PROGRESS), 6);
        assert_eq!(refreshes(1_900, 60, 600, REFRESH), 5, "late ticks at most double the period");
    }
}
