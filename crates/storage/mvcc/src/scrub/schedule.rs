//! Decides when a replica or the log is verified, and how fast. Times are in Unix milliseconds.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// A first pass, and a retry, waits for this fraction of the interval: an hour of a day.
const DELAY_DIVISOR: u64 = 24;
/// A short interval may not suffice for a pass, so nothing is overdue sooner than this.
const MIN_DEADLINE_MS: u64 = 600_000;
const MIN_BYTES_PER_SECOND: u64 = 4 << 20;
const MAX_BYTES_PER_SECOND: u64 = 128 << 20;

/// The pace at which a node reads all its `bytes` in half the interval, within fixed bounds.
pub fn bytes_per_second(bytes: u64, interval_ms: u64) -> u64 {
    (bytes.saturating_mul(2_000) / interval_ms.max(1)).clamp(MIN_BYTES_PER_SECOND, MAX_BYTES_PER_SECOND)
}

/// The progress of one replica, or of the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The replica's number. A replacement starts again.
    pub replica: u64,
    /// When the last complete pass ended, or zero.
    pub verified_ms: u64,
    /// When that pass began, or else when the replica was first seen.
    since_ms: u64,
    /// The last table that an unfinished pass has verified.
    pub cursor: Option<PathBuf>,
    /// When a pass last ended early.
    #[serde(skip)]
    pub failed_ms: u64,
}

impl Progress {
    /// Starts to track a replica.
    pub fn new(replica: u64, now_ms: u64) -> Self {
        Self { replica, since_ms: now_ms, ..Self::default() }
    }

    /// If a pass is due, returns its priority: the lowest goes first. A clock that was set far back makes it due too.
    pub fn due(&self, interval_ms: u64, now_ms: u64) -> Option<u64> {
        let delay_ms = interval_ms / DELAY_DIVISOR;
        let wait_ms = if self.verified_ms == 0 { delay_ms } else { interval_ms };
        let is_due = now_ms.abs_diff(self.since_ms) >= wait_ms && now_ms.abs_diff(self.failed_ms) >= delay_ms;
        is_due.then_some(self.since_ms.max(self.failed_ms))
    }

    /// When the next pass is overdue, unless it has ended.
    pub fn deadline_ms(&self, interval_ms: u64) -> u64 {
        self.since_ms.saturating_add(MIN_DEADLINE_MS.max(2 * interval_ms))
    }

    /// Whether the unfinished pass, which goes by name, is past a table. A snapshot's tables have another directory.
    pub fn has_passed(&self, table: &Path) -> bool {
        self.cursor.as_deref().is_some_and(|cursor| cursor.parent() == table.parent() && table <= cursor)
    }

    /// Records a complete pass.
    pub fn finish(&mut self, began_ms: u64, now_ms: u64) {
        *self = Self { verified_ms: now_ms, ..Self::new(self.replica, began_ms) };
    }
}
