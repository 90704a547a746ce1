//! The node's request counts of the last ten minutes, for the console. Sampling adds nothing to a request's path.

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime};

use drover_wire::proto::v1::{TrafficHistory, TrafficSample};
use parking_lot::Mutex;

use super::RequestMetrics;

pub const INTERVAL_MS: u64 = 5_000;
pub const SAMPLES: usize = 122;

/// The totals at the end of each interval, oldest first.
#[derive(Default)]
pub struct TrafficRing(Mutex<VecDeque<(Instant, TrafficSample)>>);

impl TrafficRing {
    /// Samples at multiples of the interval, so that all nodes' intervals coincide. Never returns.
    pub async fn sample(&self, requests: &RequestMetrics) {
        loop {
            self.push(Instant::now(), requests.totals());
            tokio::time::sleep(Duration::from_millis(INTERVAL_MS - unix_ms() % INTERVAL_MS)).await;
        }
    }

    fn push(&self, at: Instant, totals: TrafficSample) {
        let mut ring = self.0.lock();
        if ring.len() > SAMPLES {
            ring.pop_front();
        }
        ring.push_back((at, totals));
    }

    pub fn history(&self) -> TrafficHistory {
        let (ring, now) = (self.0.lock(), Instant::now());
        let age_ms = |at: &Instant| (now - *at).as_millis() as u64;
        let minus = |new: &[u64], old: &[u64]| new.iter().zip(old).map(|(new, old)| new.saturating_sub(*old)).collect();
        let samples = ring.iter().zip(ring.iter().skip(1)).map(|((start, old), (end, new))| TrafficSample {
            age_ms: age_ms(end),
            duration_ms: age_ms(start) - age_ms(end),
            reads: minus(&new.reads, &old.reads),
            writes: minus(&new.writes, &old.writes),
            errors: new.errors.saturating_sub(old.errors),
        });
        TrafficHistory { samples: samples.collect() }
    }
}

pub fn unix_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use drover_kv::Reason;

    use super::*;
    use crate::Metrics;

    #[test]
    fn the_ring_is_bounded_and_each_sample_counts_its_own_interval() {
        let metrics = Metrics::new();
        for _ in 0..2 * SAMPLES {
            ["Get", "Scan"].into_iter().for_each(|method| metrics.requests.start(method).finish(Ok(())));
            metrics.requests.start("Put").finish(Err(Reason::Overloaded));
            metrics.traffic.push(Instant::now(), metrics.requests.totals());
        }
        let counts = |sample: &TrafficSample| [sample.reads.iter().sum(), sample.writes.iter().sum(), sample.errors];
        assert_eq!(metrics.traffic.history().samples.iter().map(counts).collect::<Vec<_>>(), [[2, 1, 1]; SAMPLES]);
    }
}
