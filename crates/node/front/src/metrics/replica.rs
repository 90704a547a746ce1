use std::collections::{BTreeMap, BTreeSet};

use drover_types::GroupId;
use parking_lot::Mutex;
use prometheus::{Counter, CounterVec, IntGaugeVec, Opts, Registry};

use super::{Families, follow_micros, gauge_value};

/// Metrics of local replicas; label `group` is a group id. The node's sampler names each family where it reads its value,
/// and the first value registers it.
pub struct ReplicaMetrics {
    registry: Registry,
    gauges: Mutex<BTreeMap<&'static str, IntGaugeVec>>,
    counters: Mutex<BTreeMap<&'static str, CounterVec>>,
    /// The groups that currently have series.
    exported: Mutex<BTreeSet<GroupId>>,
}

/// The series of one replica.
pub struct ReplicaSeries<'a> {
    metrics: &'a ReplicaMetrics,
    label: [String; 1],
}

impl ReplicaMetrics {
    pub(super) fn new(registry: Registry) -> Self {
        Self { registry, gauges: Mutex::default(), counters: Mutex::default(), exported: Mutex::default() }
    }

    /// The series of the replica of `group`.
    pub fn of(&self, group: GroupId) -> ReplicaSeries<'_> {
        ReplicaSeries { metrics: self, label: [group.to_string()] }
    }

    /// Removes the series of all other groups, so that stopped replicas do not report stale values.
    pub fn keep_only(&self, groups: &BTreeSet<GroupId>) {
        let mut exported = self.exported.lock();
        for gone in exported.difference(groups) {
            let label = [gone.to_string()];
            // Removal fails only if the series does not exist.
            self.gauges.lock().values().for_each(|gauge| drop(gauge.remove_label_values(&label)));
            self.counters.lock().values().for_each(|counter| drop(counter.remove_label_values(&label)));
        }
        exported.clone_from(groups);
    }
}

impl ReplicaSeries<'_> {
    /// Sets a gauge. `None` means that the value is unknown, and removes the series.
    pub fn gauge(&self, name: &'static str, help: &str, value: impl Into<Option<u64>>) {
        let families = Families(&self.metrics.registry);
        let mut gauges = self.metrics.gauges.lock();
        let family = gauges.entry(name).or_insert_with(|| families.gauges(name, help, &["group"]));
        match value.into() {
            Some(value) => family.with_label_values(&self.label).set(gauge_value(value)),
            // Removal fails only if the series does not exist.
            None => drop(family.remove_label_values(&self.label)),
        }
    }

    /// Sets a gauge to 1 or 0.
    pub fn flag(&self, name: &'static str, help: &str, is_set: bool) {
        self.gauge(name, help, u64::from(is_set));
    }

    /// Like [`follow_total`](super::follow_total).
    pub fn total(&self, name: &'static str, help: &str, total: u64) {
        let counter = self.counter(name, help);
        counter.inc_by((total as f64 - counter.get()).max(0.0));
    }

    /// Like [`follow_micros`].
    pub fn seconds(&self, name: &'static str, help: &str, total_us: u64) {
        follow_micros(&self.counter(name, help), total_us);
    }

    /// Sets the committed and the applied index, and the lag between them.
    pub fn apply_progress(&self, committed: u64, applied: u64) {
        self.gauge("drover_replica_committed_index", "Highest log index known to be committed", committed);
        self.gauge("drover_replica_applied_index", "Highest log index applied", applied);
        let lag = committed.saturating_sub(applied);
        self.gauge("drover_replica_apply_lag_entries", "Entries committed but not applied", lag);
    }

    fn counter(&self, name: &'static str, help: &str) -> Counter {
        let register = || Families(&self.metrics.registry).add(CounterVec::new(Opts::new(name, help), &["group"]));
        self.metrics.counters.lock().entry(name).or_insert_with(register).with_label_values(&self.label)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn an_unknown_stray_count_is_omitted() {
        let metrics = Metrics::new();
        for (strays, exported) in
            [(Some(0), Some("0")), (Some(3), Some("3")), (None, None), (None, None), (Some(1), Some("1"))]
        {
            metrics.replicas.of(GroupId(2)).gauge("drover_replica_stray_ranges", "Stray ranges", strays);
            let text = metrics.render().unwrap();
            let line = text.lines().find_map(|line| line.strip_prefix("drover_replica_stray_ranges{group=\"2\"} "));
            assert_eq!(line, exported, "{strays:?}");
        }
    }

    #[test]
    fn a_stopped_replica_exports_no_series() {
        let metrics = Metrics::new();
        let running = [GroupId(2), GroupId(3)];
        for group in running {
            metrics.replicas.of(group).flag("drover_replica_is_leader", "1 for a leader", true);
            metrics.replicas.of(group).total("drover_replica_load_total", "Load", 1);
        }
        metrics.replicas.keep_only(&running.into());
        metrics.replicas.keep_only(&[GroupId(3)].into());
        let text = metrics.render().unwrap();
        assert!(!text.contains("group=\"2\"") && text.contains("drover_replica_is_leader{group=\"3\"} 1"), "{text}");
    }

    #[test]
    fn lag_is_what_is_committed_and_not_applied() {
        let metrics = Metrics::new();
        for (committed_index, applied_index, lag) in [(9, 4, 5), (4, 4, 0), (3, 4, 0)] {
            metrics.replicas.of(GroupId(2)).apply_progress(committed_index, applied_index);
            let expect = format!("drover_replica_apply_lag_entries{{group=\"2\"}} {lag}\n");
            assert!(metrics.render().unwrap().contains(&expect), "{committed_index} {applied_index}");
        }
    }
}
