use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use drover_coordinator::oracle::VoterClocks;
use drover_types::{Hlc, NodeId, PhysicalMs, Timestamp, WallClock};
use futures::FutureExt;
use futures::future::BoxFuture;

use super::Nodes;

/// The offset of [`SystemClock`] from the machine's clock, in milliseconds.
static SHIFT_MS: AtomicI64 = AtomicI64::new(0);

/// Offsets this process's wall clock, for testing clock skew.
pub fn shift_clock(ms: i64) {
    SHIFT_MS.store(ms, Ordering::Relaxed);
}

/// The machine's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl WallClock for SystemClock {
    fn now(&self) -> PhysicalMs {
        // Treat a time before 1970 as zero. The oracle ignores a clock that is behind.
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let unix_ms = u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX);
        let shifted = unix_ms.saturating_add_signed(SHIFT_MS.load(Ordering::Relaxed));
        PhysicalMs::new(shifted).unwrap_or(PhysicalMs::MAX)
    }
}

/// A node's hybrid logical clock, which tracks the highest timestamp seen. It only reports the skew between the oracle
/// and this machine; no decision depends on it.
pub struct NodeClock {
    hlc: Hlc,
    wall: Arc<dyn WallClock>,
    refused: AtomicU64,
    /// The highest timestamp seen, even if it was refused.
    highest: AtomicU64,
}

impl fmt::Debug for NodeClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeClock").field("hlc", &self.hlc).field("refused", &self.refused).finish_non_exhaustive()
    }
}

impl NodeClock {
    /// Creates a clock that ignores timestamps more than `max_ahead_ms` ahead of `wall`.
    pub fn new(max_ahead_ms: u64, wall: Arc<dyn WallClock>) -> Arc<Self> {
        Arc::new(Self { hlc: Hlc::new(max_ahead_ms), wall, refused: AtomicU64::new(0), highest: AtomicU64::new(0) })
    }

    /// Advances the clock to `seen`, unless that is too far ahead.
    pub fn observe(&self, seen: Timestamp) {
        self.highest.fetch_max(seen.raw(), Ordering::Relaxed);
        if let Err(error) = self.hlc.observe(seen, self.wall.now())
            && self.refused.fetch_add(1, Ordering::Relaxed) == 0
        {
            tracing::warn!(%error, "this machine's clock is far behind the oracle's; check its time synchronisation");
        }
    }

    /// Reads the wall clock.
    pub fn wall(&self) -> PhysicalMs {
        self.wall.now()
    }

    /// The number of timestamps ignored for being too far ahead.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    /// A lower bound on cluster time, however far that is ahead of the wall clock. Zero before the first timestamp.
    pub(crate) fn highest(&self) -> Timestamp {
        Timestamp::from_raw(self.highest.load(Ordering::Relaxed))
    }

    /// The highest timestamp seen, and the wall clock's lead over it in milliseconds (negative if it lags). The lead is
    /// meaningful only while the node sees timestamps. `None` before the first one.
    pub fn reading(&self) -> Option<(Timestamp, i64)> {
        let last = self.hlc.last();
        let difference = |wall: u64, seen: u64| i64::try_from(i128::from(wall) - i128::from(seen)).unwrap_or(i64::MAX);
        (last > Timestamp::ZERO).then(|| (last, difference(self.wall.now().unix_ms(), last.physical().unix_ms())))
    }
}

impl VoterClocks for Nodes {
    fn read(&self, node: NodeId) -> BoxFuture<'_, Option<PhysicalMs>> {
        async move {
            let status = self.statuses(&[node]).await.pop().filter(|status| status.clock_unix_ms != 0)?;
            Some(PhysicalMs::default().saturating_add_ms(status.clock_unix_ms))
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_of_a_node_shows_the_highest_timestamp_and_refuses_the_far_future() {
        let clock = NodeClock::new(60_000, Arc::new(SystemClock));
        assert_eq!(clock.reading(), None);
        let now = SystemClock.now();
        let seen = Timestamp::new(now.saturating_sub_ms(5_000), 3);
        clock.observe(seen);
        clock.observe(Timestamp::new(now.saturating_sub_ms(9_000), 0));
        let (last, behind) = clock.reading().unwrap();
        assert_eq!(last, seen);
        assert!(behind >= 5_000, "{behind}");
        clock.observe(Timestamp::new(now.saturating_add_ms(3_600_000), 0));
        assert_eq!((clock.reading().unwrap().0, clock.refused()), (seen, 1));
        assert_eq!(clock.highest().physical(), now.saturating_add_ms(3_600_000));
    }
}
