//! Exports the number of leases, and how late their revocations are.

use std::collections::HashMap;
use std::time::Duration;

use drover_front::metrics::Metrics;
use tokio::time::Instant;

use super::reaper::{Reaper, Task};

/// Sets the gauges while a reaper runs, and clears them when it is dropped.
pub(super) struct Gauges<'a> {
    metrics: &'a Metrics,
    /// The first task of each lease that is due, and when it started.
    due: HashMap<i64, (Task, Instant)>,
}

impl<'a> Gauges<'a> {
    pub fn new(metrics: &'a Metrics) -> Self {
        Self { metrics, due: HashMap::new() }
    }

    pub fn task_started(&mut self, lease: i64, task: Task) {
        self.due.entry(lease).or_insert_with(|| (task, Instant::now()));
    }

    pub fn update(&mut self, reaper: &Reaper) {
        self.due.retain(|lease, (first, _)| match reaper.task(*lease) {
            // A different expiry means that the lease was renewed.
            Some(task @ Task::Expire(_)) => task == *first,
            Some(Task::Renew | Task::Finish) => true,
            None => false,
        });
        let oldest = self.due.values().map(|(_, since)| since).min();
        self.metrics.leases.observe(reaper.lease_count(), oldest.map(Instant::elapsed).unwrap_or_default());
    }
}

impl Drop for Gauges<'_> {
    fn drop(&mut self) {
        self.metrics.leases.observe(0, Duration::ZERO);
    }
}
