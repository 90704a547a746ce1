//! Repeats in seconds, the base unit of Prometheus, the families that were released in other units.

use prometheus::proto::{Counter, Gauge, MetricFamily, MetricType};

/// The released name, the name in seconds, and the released units per second.
const FAMILIES: [(&str, &str, f64); 4] = [
    ("drover_clock_ahead_ms", "drover_clock_ahead_seconds", 1e3),
    ("drover_clock_last_seen_unix_ms", "drover_clock_last_seen_timestamp_seconds", 1e3),
    ("drover_raftlog_write_microseconds_total", "drover_raftlog_write_seconds_total", 1e6),
    ("drover_replica_slowed_microseconds_total", "drover_replica_slowed_seconds_total", 1e6),
];

/// Returns the copy of `family` in seconds, if it needs one.
pub(super) fn convert(family: &MetricFamily) -> Option<MetricFamily> {
    let (_, name, per_second) = FAMILIES.into_iter().find(|(released, ..)| *released == family.name())?;
    let mut copy = family.clone();
    copy.set_name(name.to_owned());
    copy.set_help(family.help().replace("milliseconds", "seconds"));
    for metric in copy.mut_metric() {
        if family.get_field_type() == MetricType::COUNTER {
            let mut counter = Counter::default();
            counter.set_value(metric.get_counter().get_value() / per_second);
            metric.set_counter(counter);
        } else {
            let mut gauge = Gauge::default();
            gauge.set_value(metric.get_gauge().get_value() / per_second);
            metric.set_gauge(gauge);
        }
    }
    Some(copy)
}

#[cfg(test)]
mod tests {
    use drover_types::GroupId;

    use crate::metrics::{Metrics, ReplicaSample};

    #[test]
    fn times_are_exported_in_seconds_and_in_their_released_units() {
        let metrics = Metrics::new();
        metrics.clock.ahead_ms.set(-250);
        metrics.clock.last_physical_ms.set(1_795_178_560_529);
        metrics.raftlog.write_micros.inc_by(1_500_000);
        metrics.replicas.observe(GroupId(2), &ReplicaSample { slowed_us: 7, ..ReplicaSample::default() });
        let text = metrics.render().unwrap();
        for expected in [
            "drover_clock_ahead_ms -250",
            "drover_clock_ahead_seconds -0.25",
            "drover_clock_last_seen_unix_ms 1795178560529",
            "drover_clock_last_seen_timestamp_seconds 1795178560.529",
            "drover_raftlog_write_microseconds_total 1500000",
            "drover_raftlog_write_seconds_total 1.5",
            "drover_replica_slowed_microseconds_total{group=\"2\"} 7",
            "drover_replica_slowed_seconds_total{group=\"2\"} 0.000007",
        ] {
            assert!(text.lines().any(|line| line == expected), "{expected}: {text}");
        }
    }
}
