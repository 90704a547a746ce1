//! Decides how much work a group keeps in flight while its node is shared.

use std::time::Duration;

/// How long an entry should take from its proposal to its apply, besides two round trips.
const TARGET: Duration = Duration::from_millis(40);
/// Below this, the fixed cost of an entry would dominate.
const MIN_COST: usize = 256 << 10;
/// More than the pipeline's other limits allow.
const MAX_COST: usize = 32 << 20;

/// A congestion window, in the [cost](crate::write_queue::cost) of writes.
pub(crate) struct Window(usize);

impl Window {
    pub const INITIAL: Self = Self(MIN_COST);

    pub fn cost(&self) -> usize {
        self.0
    }

    pub fn entry_finished(&mut self, took: Duration, round_trip: Duration) {
        let next = if took > TARGET + 2 * round_trip { self.0 / 4 * 3 } else { self.0 / 8 * 9 };
        self.0 = next.clamp(MIN_COST, MAX_COST);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_follows_the_rate_and_the_distance() {
        let (mut window, ms) = (Window::INITIAL, |ms: usize| Duration::from_millis(ms as u64));
        for (kib_per_ms, trip, expected_kib) in [(500, 0, 20_000), (25, 0, 1_000), (25, 160, 5_000), (1, 0, 256)] {
            (0..50).for_each(|_| window.entry_finished(ms(trip + (window.cost() >> 10) / kib_per_ms), ms(trip)));
            assert!((window.cost() >> 10).abs_diff(expected_kib) <= expected_kib / 4, "{}", window.cost());
        }
    }
}
