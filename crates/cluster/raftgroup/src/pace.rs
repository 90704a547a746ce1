//! Limits how long a write waits for earlier entries on a long link.
//!
//! Waiting for the entries in flight makes the next one larger, which pays while they use CPU and disk. An entry on the
//! wire uses neither. If most of an entry's time goes to the network, the next one therefore begins after a fixed
//! spacing, whatever its size. The spacing is never shorter than the rest of that time, so overload restores batching.

use std::time::Duration;

use tokio::time::Instant;

/// The most entries that the pace adds in one round trip.
const ENTRIES_PER_ROUND_TRIP: u32 = 8;
/// Twice the resolution of tokio's timers.
const MIN_SPACING: Duration = Duration::from_millis(2);

/// The timing of one group's last entries.
#[derive(Default)]
pub struct Pace {
    last_began: Option<Instant>,
    /// From the proposal of the last finished entry until its apply.
    took: Duration,
}

impl Pace {
    /// When the next entry is due, given the `round_trip` to a quorum. `None` unless the network dominates.
    pub fn due(&self, round_trip: Duration) -> Option<Instant> {
        let spacing = self.took.saturating_sub(round_trip).max(round_trip / ENTRIES_PER_ROUND_TRIP).max(MIN_SPACING);
        self.last_began.filter(|_| 2 * spacing <= round_trip).map(|began| began + spacing)
    }

    pub fn entry_began(&mut self, now: Instant) {
        self.last_began = Some(now);
    }

    pub fn entry_finished(&mut self, took: Duration) {
        self.took = took;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_paced_only_while_their_time_goes_to_the_network() {
        let table = [
            // The round trip, the last entry's duration, the expected spacing.
            (0, 1, None),
            (0, 80, None),
            (3, 4, None),
            (8, 9, Some(2)),
            (80, 82, Some(10)),
            (80, 110, Some(30)),
            (80, 130, None),
        ];
        let ms = Duration::from_millis;
        let now = Instant::now();
        for row @ (round_trip, took, spacing) in table {
            let mut pace = Pace::default();
            pace.entry_began(now);
            pace.entry_finished(ms(took));
            assert_eq!(pace.due(ms(round_trip)), spacing.map(|spacing| now + ms(spacing)), "{row:?}");
        }
    }
}
