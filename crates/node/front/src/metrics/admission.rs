use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec};

use super::{Families, follow_total, gauge_value};

/// Connections and the memory budget.
pub struct AdmissionMetrics {
    open: IntGaugeVec,
    closed: IntCounterVec,
    over_limit: IntCounter,
    used: IntGaugeVec,
    waiting: IntGaugeVec,
    refused: IntCounterVec,
}

/// The connections of one port.
#[derive(Clone)]
pub struct PortMetrics {
    port: &'static str,
    closed: IntCounterVec,
    /// Open connections.
    pub open: IntGauge,
    /// Calls refused because their connection exceeds the limit.
    pub refused: IntCounter,
}

impl PortMetrics {
    /// Counts a connection that the node closed.
    pub fn closed(&self, cause: &str) {
        self.closed.with_label_values(&[self.port, cause]).inc();
    }
}

impl AdmissionMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        Self {
            open: families.gauges("drover_connections", "Open incoming connections", &["port"]),
            closed: families.counters(
                "drover_connections_closed_total",
                "Connections that the node closed",
                &["port", "cause"],
            ),
            over_limit: families
                .counter("drover_connections_refused_calls_total", "Calls on client connections above the limit"),
            used: families.gauges("drover_inflight_bytes", "Memory charged for requests and responses", &["pool"]),
            waiting: families.gauges("drover_inflight_waiting", "Messages that wait for memory", &["pool"]),
            refused: families.counters(
                "drover_inflight_refused_total",
                "Messages refused for lack of memory",
                &["pool"],
            ),
        }
    }

    /// The metrics with this `port` label.
    pub fn port(&self, port: &'static str) -> PortMetrics {
        PortMetrics {
            port,
            closed: self.closed.clone(),
            open: self.open.with_label_values(&[port]),
            refused: self.over_limit.clone(),
        }
    }

    /// Copies the state of one of the budget's pools.
    pub fn observe_pool(&self, name: &str, used_bytes: usize, waiting: usize, refused: u64) {
        self.used.with_label_values(&[name]).set(gauge_value(used_bytes as u64));
        self.waiting.with_label_values(&[name]).set(gauge_value(waiting as u64));
        follow_total(&self.refused.with_label_values(&[name]), refused);
    }
}
