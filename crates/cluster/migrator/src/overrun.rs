//! Detects a backfill that chases inserts ahead of its cursor, and so would never end. Does no I/O.

use std::time::{Duration, Instant};

use crate::convergence::RoundOutcome;

/// Long enough to hold several table files.
const WINDOW: Duration = Duration::from_secs(3);

/// A job's totals at one time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Totals {
    pub(crate) written_bytes: u64,
    pub(crate) imported_bytes: u64,
    pub(crate) at: Instant,
}

/// Divides a backfill into rounds once it has copied more than the range first held.
#[derive(Debug, Default)]
pub(crate) struct Overrun {
    window_start: Option<Totals>,
}

impl Overrun {
    /// Returns the round that ends at `now`, if one does. `size` is the range's estimated size at the start.
    pub(crate) fn observe(&mut self, size: u64, now: Totals) -> Option<RoundOutcome> {
        // The margin allows for the estimate's error.
        if now.imported_bytes <= size.saturating_add(size / 4) {
            return None;
        }
        let start = *self.window_start.get_or_insert(now);
        let took = now.at.saturating_duration_since(start.at);
        if took < WINDOW {
            return None;
        }
        self.window_start = Some(now);
        let copied_bytes = now.imported_bytes.saturating_sub(start.imported_bytes);
        let written_bytes = now.written_bytes.saturating_sub(start.written_bytes);
        // Throttling the writers would not help a copy that has stalled.
        (copied_bytes > 0).then_some(RoundOutcome { written_bytes, copied_bytes, took })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_start_past_the_estimated_size_and_skip_stalls() {
        let start = Instant::now();
        let mut overrun = Overrun::default();
        // Seconds, total bytes written and imported, and those of the round.
        for (seconds, written_bytes, imported_bytes, expected) in [
            (0, 0, 0, None),
            (9, 500, 125, None),
            (10, 600, 130, None),
            (12, 700, 150, None),
            (13, 800, 160, Some((200, 30))),
            (16, 900, 160, None),
            (19, 910, 200, Some((10, 40))),
        ] {
            let at = start + Duration::from_secs(seconds);
            let round = overrun.observe(100, Totals { written_bytes, imported_bytes, at });
            assert_eq!(round.map(|round| (round.written_bytes, round.copied_bytes)), expected, "at {seconds} s");
        }
    }
}
