use std::time::Instant;

use drover_types::Reason;
use drover_types::ingestion::{Declined, IngestOutcome};
use drover_wire::proto::v1::TrafficSample;
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{HistogramVec, IntCounterVec, IntGauge};

use super::traffic::add_buckets;
use super::{Families, latency_buckets};

const READ_METHODS: [&str; 4] = ["Get", "BatchGet", "Scan", "LatestCommitTs"];

/// Client requests; label `method` is the RPC name.
pub struct RequestMetrics {
    seconds: HistogramVec,
    errors: IntCounterVec,
    in_flight: IntGauge,
    ingested: IntCounterVec,
}

impl RequestMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        Self {
            seconds: families.histograms(
                "drover_request_seconds",
                "Request latency, from arrival to response",
                &["method"],
                latency_buckets(),
            ),
            errors: families.counters(
                "drover_request_errors_total",
                "Requests that returned an error",
                &["method", "reason"],
            ),
            in_flight: families.gauge("drover_requests_in_flight", "Requests in flight"),
            ingested: families.counters(
                "drover_ingestion_bytes_total",
                "Rows that clients offered as table files, by whether they were ingested or why not",
                &["outcome"],
            ),
        }
    }

    /// The counts since the node started.
    pub(super) fn totals(&self) -> TrafficSample {
        let buckets = latency_buckets().len();
        let mut reads = vec![0; buckets];
        let mut writes = vec![0; buckets];
        for metric in self.seconds.collect().iter().flat_map(MetricFamily::get_metric) {
            let is_read = metric.get_label().iter().any(|method| READ_METHODS.contains(&method.value()));
            add_buckets(if is_read { &mut reads } else { &mut writes }, metric);
        }
        let errors = self.errors.collect();
        let errors = errors.iter().flat_map(MetricFamily::get_metric).map(|one| one.get_counter().get_value() as u64);
        TrafficSample { reads, writes, errors: errors.sum(), ..TrafficSample::default() }
    }

    /// Counts one part of an ingestion.
    pub(crate) fn count_ingested(&self, packed_bytes: usize, outcome: &IngestOutcome) {
        let label = match outcome {
            IngestOutcome::Ingested { .. } => "ingested",
            IngestOutcome::Declined(Declined::Occupied) => "occupied",
            IngestOutcome::Declined(Declined::Moving) => "moving",
            IngestOutcome::Declined(Declined::TooFew) => "too_few",
            IngestOutcome::Declined(Declined::Unsupported) => "unsupported",
            IngestOutcome::Declined(Declined::Interrupted) => "interrupted",
            IngestOutcome::Failed(_) => "failed",
        };
        self.ingested.with_label_values(&[label]).inc_by(packed_bytes as u64);
    }

    /// Starts timing a request.
    pub fn start(&self, method: &'static str) -> RequestTimer<'_> {
        self.in_flight.inc();
        RequestTimer { metrics: self, method, start: Instant::now(), finished: false }
    }
}

/// Times one request. Dropping it unfinished, as when the client disconnects, counts as [`RequestTimer::CANCELLED`].
pub struct RequestTimer<'a> {
    metrics: &'a RequestMetrics,
    method: &'static str,
    start: Instant,
    finished: bool,
}

impl RequestTimer<'_> {
    /// The `reason` label of requests that the client cancelled.
    pub const CANCELLED: &'static str = "CANCELLED";

    /// Records the result of the request.
    pub fn finish(mut self, result: Result<(), Reason>) {
        self.finished = true;
        if let Err(reason) = result {
            self.count(reason.as_str());
        }
    }

    fn count(&self, reason: &str) {
        self.metrics.errors.with_label_values(&[self.method, reason]).inc();
    }
}

impl Drop for RequestTimer<'_> {
    fn drop(&mut self) {
        self.metrics.in_flight.dec();
        self.metrics.seconds.with_label_values(&[self.method]).observe(self.start.elapsed().as_secs_f64());
        if !self.finished {
            self.count(Self::CANCELLED);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn requests_are_in_flight_until_answered_or_dropped_and_errors_have_reasons() {
        let metrics = Metrics::new();
        let requests = &metrics.requests;
        let a = requests.start("Get");
        let b = requests.start("Get");
        let c = requests.start("Put");
        assert_eq!(requests.in_flight.get(), 3);
        a.finish(Ok(()));
        b.finish(Err(Reason::Overloaded));
        drop(c);
        assert_eq!(requests.in_flight.get(), 0);
        assert_eq!(requests.errors.with_label_values(&["Get", "OVERLOADED"]).get(), 1);
        assert_eq!(requests.errors.with_label_values(&["Put", RequestTimer::CANCELLED]).get(), 1);
        assert_eq!(requests.seconds.with_label_values(&["Get"]).get_sample_count(), 2);
    }
}
