//! The node's request counts of the last ten minutes, for the console and the health verdict. Sampling adds nothing to
//! a request's path.

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime};

use drover_wire::proto::v1::{PortTraffic, TrafficHistory, TrafficSample};
use parking_lot::Mutex;
use prometheus::core::Metric as _;
use prometheus::proto::Metric;

use super::{Metrics, PortSeries, RequestResult, latency_buckets};

pub const INTERVAL_MS: u64 = 5_000;
pub const SAMPLES: usize = 122;

/// The totals at the end of each interval, oldest first.
#[derive(Default)]
pub struct TrafficRing(Mutex<VecDeque<(Instant, TrafficSample)>>);

impl Metrics {
    /// Keeps `traffic` current. Never returns.
    pub async fn sample_traffic(&self) {
        self.traffic.follow(|| self.traffic_totals()).await;
    }

    fn traffic_totals(&self) -> TrafficSample {
        TrafficSample { ports: self.ports.all().iter().map(port_totals).collect(), ..self.requests.totals() }
    }
}

impl TrafficRing {
    /// Samples at multiples of the interval, so that all nodes' intervals coincide.
    async fn follow(&self, totals: impl Fn() -> TrafficSample) {
        loop {
            self.push(Instant::now(), totals());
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
        let ring = self.0.lock();
        let now = Instant::now();
        let age_ms = |at: &Instant| (now - *at).as_millis() as u64;
        let samples = ring.iter().zip(ring.iter().skip(1)).map(|((start, old), (end, new))| TrafficSample {
            age_ms: age_ms(end),
            duration_ms: age_ms(start) - age_ms(end),
            reads: minus(&new.reads, &old.reads),
            writes: minus(&new.writes, &old.writes),
            errors: new.errors.saturating_sub(old.errors),
            ports: ports_between(old, new),
        });
        TrafficHistory { samples: samples.collect() }
    }

    /// The commands of each protocol in the last `intervals`.
    pub fn recent_ports(&self, intervals: usize) -> Vec<PortTraffic> {
        let ring = self.0.lock();
        let ends = ring.get(ring.len().saturating_sub(intervals + 1)).zip(ring.back());
        ends.map(|((_, old), (_, new))| ports_between(old, new)).unwrap_or_default()
    }
}

fn port_totals(series: &PortSeries) -> PortTraffic {
    let [client_errors, server_errors] =
        [RequestResult::ClientError, RequestResult::ServerError].map(|result| series.count(result));
    let mut requests = vec![0; latency_buckets().len()];
    add_buckets(&mut requests, &series.seconds.metric());
    PortTraffic { protocol: series.protocol.to_owned(), requests, client_errors, server_errors }
}

fn ports_between(old: &TrafficSample, new: &TrafficSample) -> Vec<PortTraffic> {
    let ports = new.ports.iter().map(|new| match old.ports.iter().find(|old| old.protocol == new.protocol) {
        Some(old) => PortTraffic {
            protocol: new.protocol.clone(),
            requests: minus(&new.requests, &old.requests),
            client_errors: new.client_errors.saturating_sub(old.client_errors),
            server_errors: new.server_errors.saturating_sub(old.server_errors),
        },
        None => new.clone(),
    });
    ports.collect()
}

fn minus(new: &[u64], old: &[u64]) -> Vec<u64> {
    new.iter().zip(old).map(|(new, old)| new.saturating_sub(*old)).collect()
}

/// Adds each bucket of a histogram to its count. The last count also takes all slower requests.
pub(super) fn add_buckets(counts: &mut [u64], metric: &Metric) {
    let histogram = metric.get_histogram();
    let bounded = histogram.get_bucket().iter().take(counts.len() - 1).map(|bucket| bucket.cumulative_count());
    let mut below = 0;
    for (count, cumulative) in counts.iter_mut().zip(bounded.chain([histogram.get_sample_count()])) {
        *count += cumulative.saturating_sub(below);
        below = cumulative;
    }
}

pub fn unix_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use drover_types::Reason;

    use super::*;

    #[test]
    fn the_ring_is_bounded_and_each_sample_counts_its_own_interval() {
        let metrics = Metrics::new();
        for _ in 0..2 * SAMPLES {
            ["Get", "Scan"].into_iter().for_each(|method| metrics.requests.start(method).finish(Ok(())));
            metrics.requests.start("Put").finish(Err(Reason::Overloaded));
            metrics.ports.of("redis").record(RequestResult::ServerError, Duration::from_secs(99));
            metrics.traffic.push(Instant::now(), metrics.traffic_totals());
        }
        let recent = metrics.traffic.recent_ports(6).remove(0);
        assert_eq!((recent.requests.last(), recent.client_errors, recent.server_errors), (Some(&6), 0, 6));
        let counts = |sample: &TrafficSample| [sample.reads.iter().sum(), sample.writes.iter().sum(), sample.errors];
        assert_eq!(metrics.traffic.history().samples.iter().map(counts).collect::<Vec<_>>(), [[2, 1, 1]; SAMPLES]);
    }
}
