use std::time::Duration;

use prometheus::IntGauge;

use super::{Families, gauge_value};

/// etcd's leases. Zero except on the node that expires them.
pub struct LeaseMetrics {
    count: IntGauge,
    overdue_seconds: IntGauge,
}

impl LeaseMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        Self {
            count: families.gauge("drover_etcd_leases", "Leases in the etcd keyspace"),
            overdue_seconds: families.gauge(
                "drover_etcd_lease_overdue_seconds",
                "The longest time for which an ended lease has awaited its revocation",
            ),
        }
    }

    pub fn observe(&self, count: usize, overdue: Duration) {
        self.count.set(gauge_value(count as u64));
        self.overdue_seconds.set(gauge_value(overdue.as_secs()));
    }
}
