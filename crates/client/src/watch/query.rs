use std::time::Duration;

use drover_types::{Interval, Timestamp};

use super::WatchPosition;

/// The shortest interval between notices that a node accepts.
const MIN_PROGRESS: Duration = Duration::from_millis(100);
/// Notices also prove that the node works, so every watch gets them this often.
const MAX_PROGRESS: Duration = Duration::from_secs(5);

/// The parameters of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchQuery {
    pub(super) interval: Interval,
    pub(super) after: Option<Timestamp>,
    /// The position that `after` was taken from, if any.
    pub(super) position: Option<WatchPosition>,
    pub(super) initial: bool,
    pub(super) previous: bool,
    pub(super) expiries: bool,
    pub(super) progress: Option<Duration>,
}

impl WatchQuery {
    /// Watches the puts and deletes in `interval` from now on.
    pub fn new(interval: Interval) -> Self {
        Self { interval, after: None, position: None, initial: false, previous: false, expiries: false, progress: None }
    }

    /// Starts after `timestamp`, such as the snapshot of a scan.
    #[must_use]
    pub fn after(self, timestamp: Timestamp) -> Self {
        Self { after: Some(timestamp), position: None, ..self }
    }

    /// Continues where another watch stopped. It fails with `SNAPSHOT_TOO_OLD` on any other cluster than that watch's,
    /// including one that has replaced it.
    #[must_use]
    pub fn resume(self, position: WatchPosition) -> Self {
        Self { after: Some(position.resolved_ts), position: Some(position), ..self }
    }

    /// First reports the rows that exist at the start, in key order. Their last batch, which may be empty, is the first
    /// with a nonzero `resolved_ts`.
    #[must_use]
    pub fn initial(self) -> Self {
        Self { initial: true, ..self }
    }

    /// Includes the value that each event replaced.
    #[must_use]
    pub fn previous(self) -> Self {
        Self { previous: true, ..self }
    }

    /// Reports values that expire. The client scans the range and keeps every key that has a TTL in memory, with its
    /// value if [`previous`](Self::previous) is set.
    #[must_use]
    pub fn expiries(self) -> Self {
        Self { expiries: true, ..self }
    }

    /// Returns a batch at least this often while connected, even without events. Clamped to between 100 ms and 5 s.
    #[must_use]
    pub fn progress(self, every: Duration) -> Self {
        Self { progress: Some(every.clamp(MIN_PROGRESS, MAX_PROGRESS)), ..self }
    }

    pub(super) fn notice_interval(&self) -> Duration {
        self.progress.unwrap_or(MAX_PROGRESS)
    }
}

impl From<Interval> for WatchQuery {
    fn from(interval: Interval) -> Self {
        Self::new(interval)
    }
}
