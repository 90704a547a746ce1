use prometheus::IntGaugeVec;

use super::{Families, gauge_value};

/// The backlogs of SQS queues and Redis keys. Unlike other families, these have labels that clients chose.
pub struct QueueMetrics {
    depth: IntGaugeVec,
    oldest_age: IntGaugeVec,
    incomplete: IntGaugeVec,
}

impl QueueMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        let labels = &["keyspace", "queue"];
        Self {
            depth: families.gauges("drover_queue_depth", "Messages that no consumer has finished", labels),
            oldest_age: families.gauges("drover_queue_oldest_age_seconds", "Age of a queue's oldest message", labels),
            incomplete: families.gauges(
                "drover_queue_sample_incomplete",
                "1 if a failure or the limit left queues out of the last sample",
                &["keyspace"],
            ),
        }
    }

    /// `None` removes a series.
    pub fn set(&self, keyspace: &str, queue: &str, depth: Option<u64>, age_ms: Option<u64>) {
        set(&self.depth, &[keyspace, queue], depth);
        set(&self.oldest_age, &[keyspace, queue], age_ms.map(|ms| ms / 1000));
    }

    /// `None` removes the series.
    pub fn set_incomplete(&self, keyspace: &str, is_incomplete: Option<bool>) {
        set(&self.incomplete, &[keyspace], is_incomplete.map(u64::from));
    }
}

fn set(family: &IntGaugeVec, labels: &[&str], value: Option<u64>) {
    match value {
        Some(value) => family.with_label_values(labels).set(gauge_value(value)),
        // Removal fails only if the series does not exist.
        None => _ = family.remove_label_values(labels),
    }
}
