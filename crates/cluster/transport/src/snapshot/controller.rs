//! Chooses the rate of snapshot transfers from the latency of the Raft log's syncs. It does no I/O and reads no clock.
//!
//! The *baseline* is the latency at the base rate. The rate rises while syncs stay near it, and halves when they do not.
//! If clients slow the log down by themselves, the rate therefore falls to the base rate, and the baseline follows.
//! While nothing syncs, no write can be delayed, and the rate doubles.

use std::time::Duration;

/// Syncs are slow if they take half as long again as the baseline, plus this allowance for noise.
const NOISE: Duration = Duration::from_micros(200);

/// What a node did since the last observation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Observation {
    /// Snapshot bytes transferred per second.
    pub achieved_rate: u64,
    /// The mean duration of the log's syncs, or `None` if there were none.
    pub sync_latency: Option<Duration>,
}

/// Rates are in bytes per second.
#[derive(Debug)]
pub(super) struct RateController {
    base_rate: u64,
    rate: u64,
    baseline: Option<Duration>,
}

impl RateController {
    /// Starts at `base_rate`, and never goes below it.
    pub(super) fn new(base_rate: u64) -> Self {
        Self { base_rate, rate: base_rate, baseline: None }
    }

    pub(super) fn rate(&self) -> u64 {
        self.rate
    }

    pub(super) fn observe(&mut self, observation: Observation) {
        let is_slow = observation.sync_latency.is_some_and(|latency| self.is_slow(latency));
        if let Some(latency) = observation.sync_latency.filter(|_| self.rate == self.base_rate) {
            self.baseline = Some(self.baseline.map_or(latency, |baseline| (baseline * 3 + latency) / 4));
        }
        let next = match observation.sync_latency {
            None => self.rate.saturating_mul(2),
            Some(_) if is_slow => self.rate / 2,
            Some(_) => self.rate.saturating_add(self.rate / 4),
        };
        // A rate far above the achieved one is untested, and would take long to come down.
        self.rate = next.min(observation.achieved_rate.saturating_mul(2)).max(self.base_rate);
    }

    fn is_slow(&self, latency: Duration) -> bool {
        // Without a baseline, return to the base rate to measure one.
        self.baseline.is_none_or(|baseline| latency > baseline * 3 / 2 + NOISE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: u64 = 1_024;

    /// Returns the rate after each of these latencies in milliseconds, for a transfer that achieves any rate.
    fn rates(controller: &mut RateController, latencies: &[Option<u64>]) -> Vec<u64> {
        let observe = |latency: &Option<u64>| {
            let sync_latency = latency.map(Duration::from_millis);
            controller.observe(Observation { achieved_rate: controller.rate(), sync_latency });
            controller.rate()
        };
        latencies.iter().map(observe).collect()
    }

    #[test]
    fn the_rate_doubles_on_an_idle_node() {
        assert_eq!(rates(&mut RateController::new(BASE), &[None; 3]), [2_048, 4_096, 8_192]);
    }

    #[test]
    fn the_rate_rises_until_syncs_slow_down_and_then_halves() {
        let mut controller = RateController::new(BASE);
        assert_eq!(rates(&mut controller, &[Some(2); 5]), [BASE, 1_280, 1_600, 2_000, 2_500]);
        assert_eq!(rates(&mut controller, &[Some(3), Some(4), Some(4), Some(2)]), [3_125, 1_562, BASE, 1_280]);
    }

    #[test]
    fn clients_that_arrive_later_are_measured_at_the_base_rate() {
        let mut controller = RateController::new(BASE);
        rates(&mut controller, &[None; 2]);
        assert_eq!(rates(&mut controller, &[Some(1); 4]), [2_048, BASE, BASE, 1_280]);
    }

    #[test]
    fn the_baseline_follows_a_log_that_is_slow_at_the_base_rate() {
        let mut controller = RateController::new(BASE);
        rates(&mut controller, &[Some(1)]);
        assert_eq!(rates(&mut controller, &[Some(10); 5]), [BASE, BASE, BASE, BASE, 1_280]);
    }

    #[test]
    fn the_rate_stays_within_twice_the_achieved_one() {
        let mut controller = RateController::new(BASE);
        for (achieved_rate, expect) in [(2_000, 4_000), (0, BASE)] {
            for _ in 0..20 {
                controller.observe(Observation { achieved_rate, sync_latency: None });
            }
            assert_eq!(controller.rate(), expect);
        }
    }
}
