//! Adds up the nodes' recent throughput and latency. Samples carry their age, so the nodes' clocks need not agree.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use axum::Json;
use drover_front::metrics::latency_buckets;
use drover_front::metrics::traffic::{INTERVAL_MS, SAMPLES, unix_ms};
use drover_wire::proto::v1;
use futures::future::join_all;
use serde::Serialize;
use utoipa::ToSchema;

use crate::admin::call::Call;

const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize, ToSchema)]
pub struct Traffic {
    interval_ms: u64,
    /// The nodes that did not report. Their requests are missing from all points.
    silent_nodes: Vec<u64>,
    /// Oldest first.
    points: Vec<Point>,
}

/// The requests that ended in one interval.
#[derive(Serialize, ToSchema)]
struct Point {
    /// The end of the interval.
    at_unix_ms: u64,
    /// The number of nodes that are included. A node remembers only the time since its start.
    nodes: usize,
    errors_per_second: f64,
    reads: Requests,
    writes: Requests,
    /// The clients' commands in each protocol. One runs any number of the reads and writes, or fails before the first.
    ports: Vec<PortTraffic>,
}

/// Latencies leave out the time that commands blocked on purpose.
#[derive(Serialize, ToSchema)]
struct PortTraffic {
    /// Such as `redis`, or `native`.
    protocol: String,
    #[serde(flatten)]
    requests: Requests,
    /// Commands that failed by their client's mistake.
    client_errors_per_second: f64,
    /// Commands that the cluster failed to serve.
    server_errors_per_second: f64,
}

/// Latencies are estimated from a histogram, and null if there were no requests.
#[derive(Serialize, ToSchema)]
struct Requests {
    per_second: f64,
    p50_ms: Option<f64>,
    p99_ms: Option<f64>,
}

/// Get the cluster's throughput and latency over the last ten minutes
#[utoipa::path(get, path = "/v1/traffic", responses((status = OK, body = Traffic)))]
pub async fn get_traffic(call: Call) -> Json<Traffic> {
    let nodes = &call.services.nodes;
    let now_ms = unix_ms();
    let mut histories = vec![nodes.view().front.metrics().traffic.history()];
    let mut silent_nodes = Vec::new();
    let others = nodes.others();
    let fetches = others.keys().map(|node| call.services.cluster.traffic_of(*node, Instant::now() + TIMEOUT));
    for (node, history) in others.keys().zip(join_all(fetches).await) {
        match history {
            Some(history) => histories.push(history),
            None => silent_nodes.push(node.0),
        }
    }
    Json(Traffic { interval_ms: INTERVAL_MS, silent_nodes, points: merge(&histories, now_ms) })
}

/// Each point takes from each node the sample that covers the middle of its interval.
fn merge(histories: &[v1::TrafficHistory], now_ms: u64) -> Vec<Point> {
    let point = |back: u64| {
        let end_age = now_ms % INTERVAL_MS + back * INTERVAL_MS;
        let covers = |sample: &&v1::TrafficSample| {
            (end_age + INTERVAL_MS / 2).checked_sub(sample.age_ms).is_some_and(|offset| offset < sample.duration_ms)
        };
        let samples: Vec<_> = histories.iter().filter_map(|history| history.samples.iter().find(covers)).collect();
        (!samples.is_empty()).then(|| Point {
            at_unix_ms: now_ms.saturating_sub(end_age),
            nodes: samples.len(),
            errors_per_second: samples.iter().map(|sample| per_second(sample.errors, sample)).sum(),
            reads: requests(samples.iter().map(|sample| (*sample, &sample.reads))),
            writes: requests(samples.iter().map(|sample| (*sample, &sample.writes))),
            ports: ports(&samples),
        })
    };
    // The newest and the oldest interval would show a false drop, because not all nodes sample at the same instant.
    let mut points: Vec<Point> = (0..SAMPLES as u64 - 2).rev().filter_map(point).collect();
    points.pop_if(|newest| newest.nodes < histories.len());
    points
}

fn per_second(count: u64, sample: &v1::TrafficSample) -> f64 {
    1_000.0 * count as f64 / sample.duration_ms as f64
}

fn ports(samples: &[&v1::TrafficSample]) -> Vec<PortTraffic> {
    let all = || samples.iter().flat_map(|&sample| sample.ports.iter().map(move |port| (sample, port)));
    let protocols: BTreeSet<&String> = all().map(|(_, port)| &port.protocol).collect();
    let ports = protocols.into_iter().map(|protocol| {
        let parts = || all().filter(|(_, port)| port.protocol == *protocol);
        PortTraffic {
            protocol: protocol.clone(),
            requests: requests(parts().map(|(sample, port)| (sample, &port.requests))),
            client_errors_per_second: parts().map(|(sample, port)| per_second(port.client_errors, sample)).sum(),
            server_errors_per_second: parts().map(|(sample, port)| per_second(port.server_errors, sample)).sum(),
        }
    });
    ports.collect()
}

fn requests<'a>(histograms: impl Iterator<Item = (&'a v1::TrafficSample, &'a Vec<u64>)>) -> Requests {
    let bounds = latency_buckets();
    let mut rates = vec![0.0; bounds.len()];
    for (sample, counts) in histograms {
        rates.iter_mut().zip(counts).for_each(|(rate, count)| *rate += per_second(*count, sample));
    }
    let per_second = rates.iter().sum();
    // Interpolates within the bucket, like `histogram_quantile` in Prometheus.
    let quantile_ms = |quantile: f64| {
        let mut rank: f64 = quantile * per_second;
        let mut lower: f64 = 0.0;
        for (&rate, &upper) in rates.iter().zip(&bounds) {
            if rank < rate {
                return Some(1_000.0 * (lower + (upper - lower) * rank / rate));
            }
            rank -= rate;
            lower = upper;
        }
        None
    };
    Requests { per_second, p50_ms: quantile_ms(0.5), p99_ms: quantile_ms(0.99) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histograms_are_added_before_percentiles_and_an_incomplete_interval_waits() {
        let history = |ages: &[u64], duration_ms, reads: &[u64]| {
            let sample = |&age_ms| v1::TrafficSample { age_ms, duration_ms, reads: reads.into(), ..Default::default() };
            v1::TrafficHistory { samples: ages.iter().map(sample).collect() }
        };
        let busy = history(&[5_100, 100], 5_000, &[490]);
        let late = history(&[4_000], 4_000, &[0, 0, 8]);
        let points = merge(&[busy, late, history(&[5_000], 5_000, &[])], 1_000_100);
        let [Point { at_unix_ms: 995_000, nodes: 3, reads, writes, .. }] = &points[..] else { panic!("other points") };
        let micros = |ms: Option<f64>| ms.map(|ms| (ms * 1_000.0).round());
        assert_eq!((reads.per_second, micros(reads.p50_ms), micros(reads.p99_ms)), (100.0, Some(26.0), Some(150.0)));
        assert_eq!((writes.per_second, writes.p99_ms), (0.0, None));
    }
}
