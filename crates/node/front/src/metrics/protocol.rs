use std::sync::Arc;
use std::time::Instant;

use prometheus::{Histogram, HistogramVec, IntCounterVec, IntGauge, IntGaugeVec};

use super::{Families, latency_buckets};

/// Calls on the ports of other protocols, such as etcd's.
pub struct ProtocolMetrics {
    seconds: HistogramVec,
    errors: IntCounterVec,
    open: IntGaugeVec,
    forwarded: IntCounterVec,
    redelivered: IntCounterVec,
}

/// The series of one method.
pub struct MethodMetrics {
    labels: [&'static str; 2],
    seconds: Histogram,
    errors: IntCounterVec,
    open: IntGauge,
}

/// Counts and times a call or a stream until it is dropped.
pub struct OpenCall {
    method: Arc<MethodMetrics>,
    start: Instant,
}

impl ProtocolMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        let labels = ["protocol", "method", "code"];
        Self {
            seconds: families.histograms(
                "drover_protocol_call_seconds",
                "Duration of calls and streams in another protocol",
                &labels[..2],
                latency_buckets(),
            ),
            errors: families.counters("drover_protocol_errors_total", "Calls and streams that failed", &labels),
            open: families.gauges("drover_protocol_calls_in_flight", "Open calls and streams", &labels[..2]),
            redelivered: families.counters(
                "drover_redis_redelivered_total",
                "Popped elements that returned to their list because their connection or node ended",
                &["cause"],
            ),
            forwarded: families.counters(
                "drover_protocol_forwarded_total",
                "Commands that were sent to the leader of their keys",
                &["protocol", "outcome"],
            ),
        }
    }

    /// Counts commands that were sent to the leader of their keys.
    pub fn count_forwarded(&self, protocol: &str, outcome: &str, commands: usize) {
        self.forwarded.with_label_values(&[protocol, outcome]).inc_by(commands as u64);
    }

    /// Counts popped elements that returned to their Redis list.
    pub fn count_redelivered(&self, cause: &str, elements: usize) {
        self.redelivered.with_label_values(&[cause]).inc_by(elements as u64);
    }

    /// Creates the series of a method.
    pub fn method(&self, protocol: &'static str, method: &'static str) -> Arc<MethodMetrics> {
        let labels = [protocol, method];
        let seconds = self.seconds.with_label_values(&labels);
        let open = self.open.with_label_values(&labels);
        Arc::new(MethodMetrics { labels, seconds, errors: self.errors.clone(), open })
    }
}

impl MethodMetrics {
    /// Records the arrival of a call.
    pub fn start(self: &Arc<Self>) -> OpenCall {
        self.open.inc();
        OpenCall { method: Arc::clone(self), start: Instant::now() }
    }
}

impl OpenCall {
    /// Counts a failure under the protocol's own error code.
    pub fn fail(&self, code: &str) {
        let [protocol, method] = self.method.labels;
        self.method.errors.with_label_values(&[protocol, method, code]).inc();
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.method.open.dec();
        self.method.seconds.observe(self.start.elapsed().as_secs_f64());
    }
}
