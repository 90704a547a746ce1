//! The result and latency of every client command, by protocol. `front` records them.

use std::time::Duration;

use parking_lot::Mutex;
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec};

use super::{Families, latency_buckets};

/// How a command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestResult {
    /// It succeeded.
    Ok,
    /// The client's own mistake: bad syntax, a wrong type, a failed condition or a denial.
    ClientError,
    /// The cluster failed to serve it.
    ServerError,
}

impl RequestResult {
    const ALL: [Self; 3] = [Self::Ok, Self::ClientError, Self::ServerError];

    /// The `result` label.
    pub fn as_str(self) -> &'static str {
        ["ok", "client_error", "server_error"][self as usize]
    }
}

/// The commands of all protocols, including `native`.
pub struct PortRequestMetrics {
    total: IntCounterVec,
    seconds: HistogramVec,
    series: Mutex<Vec<PortSeries>>,
}

/// The series of one protocol.
#[derive(Clone)]
pub struct PortSeries {
    /// The `protocol` label.
    pub protocol: &'static str,
    /// Latency, without the time that commands blocked on purpose.
    pub seconds: Histogram,
    results: [IntCounter; 3],
}

impl PortRequestMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        Self {
            total: families.counters("drover_port_requests_total", "Finished client commands", &["protocol", "result"]),
            seconds: families.histograms(
                "drover_port_request_duration_seconds",
                "Latency of client commands, without the time that they blocked on purpose",
                &["protocol"],
                latency_buckets(),
            ),
            series: Mutex::default(),
        }
    }

    /// Finds the series of a protocol, or creates them at zero.
    pub fn of(&self, protocol: &'static str) -> PortSeries {
        let results = RequestResult::ALL.map(|result| self.total.with_label_values(&[protocol, result.as_str()]));
        let series = PortSeries { protocol, seconds: self.seconds.with_label_values(&[protocol]), results };
        let mut all = self.series.lock();
        if all.iter().all(|known| known.protocol != protocol) {
            all.push(series.clone());
        }
        series
    }

    /// The series of every protocol that the node serves.
    pub fn all(&self) -> Vec<PortSeries> {
        self.series.lock().clone()
    }
}

impl PortSeries {
    /// Counts a finished command.
    #[inline]
    pub fn record(&self, result: RequestResult, latency: Duration) {
        self.results[result as usize].inc();
        self.seconds.observe(latency.as_secs_f64());
    }

    /// The commands that have ended with `result` since the node started.
    pub fn count(&self, result: RequestResult) -> u64 {
        self.results[result as usize].get()
    }
}
