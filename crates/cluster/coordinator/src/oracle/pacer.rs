//! Limits the rate of timestamps to what their step allows. A higher rate would push cluster time ahead of the clock,
//! and expire values and locks early.

use std::time::{Duration, Instant};

use drover_types::Step;

/// How far a burst may run ahead of the rate.
const BURST: Duration = Duration::from_millis(20);
const TICKS_PER_MS: u64 = 1 << 16;

/// Schedules requests in order of arrival. It uses the monotonic clock, so a wall clock that is behind delays nothing.
#[derive(Debug, Default)]
pub struct Pacer {
    /// When the timestamps of all scheduled requests will have elapsed.
    busy_until: Option<Instant>,
}

impl Pacer {
    /// Schedules a request and returns its delay, or `None` if it could not start by `deadline`.
    pub fn schedule(&mut self, count: u32, step: Step, now: Instant, deadline: Instant) -> Option<Duration> {
        let backlog = self.busy_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(now));
        let delay = backlog.saturating_sub(BURST);
        if delay > deadline.saturating_duration_since(now) {
            return None;
        }
        self.charge(count, step, now);
        Some(delay)
    }

    /// Counts timestamps against later requests.
    pub fn charge(&mut self, count: u32, step: Step, now: Instant) {
        let cost = Duration::from_nanos((u64::from(count) * step.get() * 1_000_000).div_ceil(TICKS_PER_MS));
        self.busy_until = Some(self.busy_until.map_or(now, |until| until.max(now)) + cost);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_beyond_the_rate_wait() {
        let mut pacer = Pacer::default();
        let start = Instant::now();
        let ms = Duration::from_millis;
        // Arrival, timeout and delay of requests that each use 15 ms.
        let table = [
            (0, 99, Some(0)),
            (0, 99, Some(0)),
            (0, 99, Some(10)),
            (0, 24, None),
            (5, 99, Some(20)),
            // Idle time earns no larger burst.
            (900, 0, Some(0)),
            (900, 99, Some(0)),
            (900, 99, Some(10)),
        ];
        for (at, timeout, delay) in table {
            let now = start + ms(at);
            assert_eq!(pacer.schedule(15 * 128, Step::new(512).unwrap(), now, now + ms(timeout)), delay.map(ms));
        }
    }
}
