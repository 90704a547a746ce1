//! How busy a group is: the share of the time that its leader spends applying entries.
//!
//! A group applies one entry after another, so this share limits its writes however many cores its nodes have.

use std::time::Duration;

use drover_types::NodeId;

/// A group that is this busy splits. Its writes queue well before 100%, because apply also waits for commits.
pub(crate) const APPLY_SATURATED_PERCENT: u64 = 60;
/// Splits and merges add load to a group only while it is less busy than this.
pub(crate) const APPLY_SPARE_PERCENT: u64 = 30;

/// A leader's counters at one poll.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading {
    /// The node and its term. A restart, which resets the counters, also ends the term.
    pub leader: (NodeId, u64),
    pub uptime_ms: u64,
    pub apply_ms: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct ApplyShare {
    /// The share in the last complete window of the current leader.
    pub percent: Option<u64>,
    window_start: Option<Reading>,
}

impl ApplyShare {
    /// Adds a poll. One without a reading restarts the measurement.
    pub(super) fn observe(&mut self, reading: Option<Reading>, window: Duration) {
        let Some((start, end)) = self.window_start.zip(reading).filter(|(start, end)| start.leader == end.leader)
        else {
            *self = Self { percent: None, window_start: reading };
            return;
        };
        let elapsed_ms = end.uptime_ms.saturating_sub(start.uptime_ms);
        if Duration::from_millis(elapsed_ms) >= window {
            let percent = end.apply_ms.saturating_sub(start.apply_ms).saturating_mul(100).checked_div(elapsed_ms);
            *self = Self { percent: percent.map(|percent| percent.min(100)), window_start: reading };
        }
    }
}
