//! Decides how much work a group keeps in flight while its node is shared.

use std::time::Duration;

/// How long an entry should take from its proposal to its apply, besides two round trips.
const TARGET: Duration = Duration::from_millis(40);
/// Below this, the fixed cost of an entry would dominate.
const MIN_COST: usize = 256 << 10;
/// More than the pipeline's other limits allow.
const MAX_COST: usize = 32 << 20;
/// The most windows that a backlog may fill. If a slow disk or a busy machine delays even small entries, a window that
/// followed only their time would make the queued writes time out.
const MAX_ROUNDS: usize = 32;

/// A congestion window, in the [cost](crate::write_queue::cost) of writes.
pub(crate) struct Window(usize);

impl Window {
    pub const INITIAL: Self = Self(MIN_COST);

    /// The limit while writes of the cost `waiting` are queued.
    pub fn cost(&self, waiting: usize) -> usize {
        self.0.max(waiting / MAX_ROUNDS)
    }

    /// The window grows only while the cost `in_flight` uses it, or it would not hold back a burst after a light load.
    pub fn entry_finished(&mut self, in_flight: usize, took: Duration, round_trip: Duration) {
        if took > TARGET + 2 * round_trip {
            self.0 = MIN_COST.max(self.0 / 4 * 3);
        } else if in_flight >= self.0 / 2 {
            self.0 = MAX_COST.min(self.0 / 8 * 9);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_follows_the_rate_and_the_distance() {
        let mut window = Window::INITIAL;
        let ms = |ms: usize| Duration::from_millis(ms as u64);
        for (kib_per_ms, trip, expected_kib) in [(500, 0, 20_000), (25, 0, 1_000), (25, 160, 5_000), (1, 0, 256)] {
            for _ in 0..50 {
                window.entry_finished(window.cost(0), ms(trip + (window.cost(0) >> 10) / kib_per_ms), ms(trip));
            }
            assert!((window.cost(0) >> 10).abs_diff(expected_kib) <= expected_kib / 4, "{}", window.cost(0));
        }
        window.entry_finished(1, ms(1), ms(0));
        assert_eq!((window.cost(0), window.cost(64 << 20)), (MIN_COST, 2 << 20));
    }
}
