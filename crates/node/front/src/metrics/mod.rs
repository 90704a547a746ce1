//! The node's Prometheus metrics.
//!
//! # Model
//!
//! [`Metrics`] owns one registry and a handle for each family. Event handlers update their families directly.
//! *Samplers* ([`Metrics::on_scrape`]) run before each scrape and copy in values that other components keep, such as
//! the Raft log, the peer links and the kernel. They use [`follow_total`] for counters and `set` for gauges.
//!
//! Names start with `drover_` and end in their base unit, except for the standard `process_` families. Labels have low
//! cardinality (`group`, `peer`, `method`, `reason`) and hold no keys, apart from the names of queues.

mod admission;
mod auth;
mod feeds;
mod holds;
mod jobs;
mod leases;
mod parking;
mod planner;
mod ports;
mod process;
mod protocol;
mod queues;
mod quotas;
mod replica;
mod requests;
mod served;
mod tls;
pub mod traffic;
mod watch;

pub use admission::PortMetrics;
use drover_datadir::disk::DiskState;
use drover_types::NodeId;
pub use jobs::JobMetrics;
pub use parking::ParkingMetrics;
use parking_lot::Mutex;
pub use ports::{PortSeries, RequestResult};
pub use process::resident_bytes;
use prometheus::core::Collector;
use prometheus::{
    Counter, Gauge, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    Registry, TextEncoder,
};
pub use protocol::{MethodMetrics, OpenCall};
pub use replica::{ReplicaMetrics, ReplicaSeries};
pub use requests::{RequestMetrics, RequestTimer};

type Sampler = Box<dyn Fn(&Metrics) + Send>;

/// All metric families of a node.
pub struct Metrics {
    registry: Registry,
    samplers: Mutex<Vec<Sampler>>,
    /// Client requests.
    pub requests: RequestMetrics,
    /// Calls in other protocols. Each runs any number of `requests`.
    pub protocols: protocol::ProtocolMetrics,
    /// The results and latency of client commands, by protocol.
    pub ports: ports::PortRequestMetrics,
    /// The recent history of `requests`.
    pub traffic: traffic::TrafficRing,
    /// Writes parked during a cutover.
    pub parking: ParkingMetrics,
    /// Move jobs.
    pub jobs: JobMetrics,
    /// Garbage collection holds.
    pub holds: holds::HoldMetrics,
    /// Feeds.
    pub feeds: feeds::FeedMetrics,
    /// Served keyspaces.
    pub served: served::ServedMetrics,
    /// The backlogs of queues.
    pub queues: queues::QueueMetrics,
    /// 1 while a port passes its readiness probe; labels `port` and `protocol`.
    pub port_ready: IntGaugeVec,
    /// etcd's leases.
    pub leases: leases::LeaseMetrics,
    /// Quotas.
    pub quotas: quotas::QuotaMetrics,
    /// Watches.
    pub watch: watch::WatchMetrics,
    /// The authorization point.
    pub auth: auth::AuthMetrics,
    /// The planner.
    pub planner: planner::PlannerMetrics,
    /// Abnormal exits of job drivers.
    pub failed_drivers: IntCounter,
    /// 1 for each group that should have a leader; label `group`.
    pub groups: IntGaugeVec,
    /// Local replicas.
    pub replicas: ReplicaMetrics,
    /// The Raft log of the node.
    pub raftlog: RaftLogMetrics,
    /// The file system of the data directory.
    pub disk: DiskMetrics,
    /// 1 while the disk is stalled.
    pub disk_stalled: IntGauge,
    /// Bytes that background verification has read.
    pub verified_bytes: IntCounter,
    /// Log lines that standard error did not take.
    pub dropped_log_lines: IntCounter,
    /// Connections to other nodes.
    pub links: LinkMetrics,
    /// The node's hybrid logical clock.
    pub clock: ClockMetrics,
    /// How far cluster time is ahead of the wall clock.
    pub time_lead_seconds: IntGauge,
    /// Connections and the memory budget.
    pub admission: admission::AdmissionMetrics,
    /// Certificates and handshakes.
    pub tls: tls::TlsMetrics,
    process: process::ProcessMetrics,
}

/// The Raft log of the node.
pub struct RaftLogMetrics {
    /// Number of fsyncs.
    pub fsyncs: IntCounter,
    /// Entries appended, over all groups.
    pub appends: IntCounter,
    /// Bytes appended.
    pub bytes: IntCounter,
    /// Time spent writing and syncing.
    pub write_seconds: Counter,
}

/// The file system of the data directory.
pub struct DiskMetrics {
    /// Bytes that can still be written.
    pub free_bytes: IntGauge,
    /// Total size of the files in the directory.
    pub used_bytes: IntGauge,
    /// 1 while writes are refused.
    pub full: IntGauge,
}

/// Connections to other nodes; label `peer` is a node id.
pub struct LinkMetrics {
    /// 1 while the peer is connected.
    pub connected: IntGaugeVec,
    /// Connections established.
    pub connects: IntCounterVec,
    /// Messages; label `direction` is `in` or `out`.
    pub messages: IntCounterVec,
    /// Bytes; label `direction` is `in` or `out`.
    pub bytes: IntCounterVec,
}

impl LinkMetrics {
    /// Removes the series of a removed node.
    pub fn forget(&self, node: NodeId) {
        let peer = node.to_string();
        // Removal fails only if the series does not exist.
        let _ = self.connected.remove_label_values(&[&peer]);
        let _ = self.connects.remove_label_values(&[&peer]);
        for direction in ["in", "out"] {
            let _ = self.messages.remove_label_values(&[peer.as_str(), direction]);
            let _ = self.bytes.remove_label_values(&[peer.as_str(), direction]);
        }
    }
}

/// The node's hybrid logical clock.
pub struct ClockMetrics {
    /// Physical part of the highest timestamp seen, as a Unix time.
    pub last_seen_seconds: Gauge,
    /// Lead of the local clock over that timestamp.
    pub ahead_seconds: Gauge,
    /// Timestamps that were too far ahead of this machine's clock.
    pub refused: IntCounter,
}

/// Registers families under checked names.
struct Families<'a>(&'a Registry);

impl Families<'_> {
    fn add<C: Collector + Clone + 'static>(&self, made: prometheus::Result<C>) -> C {
        let family = made.expect("names, labels and buckets are constants covered by a test");
        self.0.register(Box::new(family.clone())).expect("no name is used twice, and a test registers them all");
        family
    }

    fn counter(&self, name: &str, help: &str) -> IntCounter {
        self.add(IntCounter::new(name, help))
    }

    fn counters(&self, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
        self.add(IntCounterVec::new(Opts::new(name, help), labels))
    }

    fn gauge(&self, name: &str, help: &str) -> IntGauge {
        self.add(IntGauge::new(name, help))
    }

    fn gauges(&self, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
        self.add(IntGaugeVec::new(Opts::new(name, help), labels))
    }

    fn histogram(&self, name: &str, help: &str, buckets: Vec<f64>) -> Histogram {
        self.add(Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets)))
    }

    fn histograms(&self, name: &str, help: &str, labels: &[&str], buckets: Vec<f64>) -> HistogramVec {
        self.add(HistogramVec::new(HistogramOpts::new(name, help).buckets(buckets), labels))
    }
}

impl Metrics {
    /// Registers all families.
    pub fn new() -> Self {
        let registry = Registry::new();
        let families = Families(&registry);
        Self {
            samplers: Mutex::new(Vec::new()),
            requests: RequestMetrics::register(&families),
            ports: ports::PortRequestMetrics::register(&families),
            protocols: protocol::ProtocolMetrics::register(&families),
            traffic: traffic::TrafficRing::default(),
            parking: ParkingMetrics::register(&families),
            auth: auth::AuthMetrics::register(&families),
            watch: watch::WatchMetrics::register(&families),
            planner: planner::PlannerMetrics::register(&families),
            jobs: JobMetrics::register(&families),
            holds: holds::HoldMetrics::register(&families),
            queues: queues::QueueMetrics::register(&families),
            quotas: quotas::QuotaMetrics::register(&families),
            feeds: feeds::FeedMetrics::register(&families),
            served: served::ServedMetrics::register(&families),
            port_ready: families.gauges("drover_port_ready", "1 while the port can serve", &["port", "protocol"]),
            leases: leases::LeaseMetrics::register(&families),
            failed_drivers: families
                .counter("drover_migration_failed_drivers_total", "Abnormal exits of move job drivers on this node"),
            groups: families.gauges("drover_group_info", "1 for each group that should have a leader", &["group"]),
            replicas: ReplicaMetrics::new(registry.clone()),
            raftlog: RaftLogMetrics::register(&families),
            disk: DiskMetrics::register(&families),
            disk_stalled: families.gauge("drover_disk_stalled", "1 while a write or sync exceeds the stall timeout"),
            verified_bytes: families.counter("drover_disk_verified_bytes_total", "Bytes of tables and log verified"),
            dropped_log_lines: families
                .counter("drover_log_dropped_lines_total", "Log lines that standard error did not take"),
            links: LinkMetrics::register(&families),
            clock: ClockMetrics::register(&families),
            time_lead_seconds: families
                .gauge("drover_cluster_time_lead_seconds", "Lead of cluster time over the local clock, or 0"),
            admission: admission::AdmissionMetrics::register(&families),
            tls: tls::TlsMetrics::register(&families),
            process: process::ProcessMetrics::register(&families),
            registry,
        }
    }

    /// Runs `sample` before each scrape. It must not block for long or call [`Metrics::on_scrape`] or
    /// [`Metrics::render`].
    pub fn on_scrape(&self, sample: impl Fn(&Metrics) + Send + 'static) {
        self.samplers.lock().push(Box::new(sample));
    }

    /// Runs the samplers and renders all metrics in the Prometheus text format.
    ///
    /// # Errors
    /// If a family is inconsistent, which is a bug.
    pub fn render(&self) -> prometheus::Result<String> {
        // Hold the lock while sampling, so that concurrent scrapes do not add the same delta twice.
        let samplers = self.samplers.lock();
        for sample in samplers.iter() {
            sample(self);
        }
        self.process.sample();
        TextEncoder::new().encode_to_string(&self.registry.gather())
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl RaftLogMetrics {
    fn register(families: &Families<'_>) -> Self {
        Self {
            fsyncs: families.counter("drover_raftlog_fsyncs_total", "Fsyncs of the Raft log"),
            appends: families.counter("drover_raftlog_appends_total", "Entries appended to the Raft log"),
            bytes: families.counter("drover_raftlog_appended_bytes_total", "Bytes appended to the Raft log"),
            write_seconds: families
                .add(Counter::new("drover_raftlog_write_seconds_total", "Time spent writing and syncing the Raft log")),
        }
    }
}

impl DiskMetrics {
    fn register(families: &Families<'_>) -> Self {
        Self {
            free_bytes: families.gauge("drover_disk_free_bytes", "Bytes that can still be written"),
            used_bytes: families.gauge("drover_disk_used_bytes", "Total size of the files in the data directory"),
            full: families.gauge("drover_disk_full", "1 while writes are refused because the disk is full"),
        }
    }

    /// Sets the gauges from a disk measurement.
    pub fn set(&self, state: DiskState) {
        self.free_bytes.set(gauge_value(state.free_bytes));
        self.used_bytes.set(gauge_value(state.used_bytes));
        self.full.set(state.full.into());
    }
}

impl ClockMetrics {
    fn register(families: &Families<'_>) -> Self {
        Self {
            last_seen_seconds: families.add(Gauge::new(
                "drover_clock_last_seen_timestamp_seconds",
                "Physical part of the highest timestamp seen, in Unix seconds",
            )),
            ahead_seconds: families.add(Gauge::new(
                "drover_clock_ahead_seconds",
                "Lead of the local clock over the highest timestamp seen, in seconds",
            )),
            refused: families
                .counter("drover_clock_refused_total", "Timestamps ignored for being too far ahead of the local clock"),
        }
    }
}

impl LinkMetrics {
    fn register(families: &Families<'_>) -> Self {
        Self {
            connected: families.gauges("drover_link_connected", "1 while the peer is connected", &["peer"]),
            connects: families.counters("drover_link_connects_total", "Connections made to a node", &["peer"]),
            messages: families.counters(
                "drover_link_messages_total",
                "Messages exchanged with a node",
                &["peer", "direction"],
            ),
            bytes: families.counters("drover_link_bytes_total", "Bytes exchanged with a node", &["peer", "direction"]),
        }
    }
}

/// Raises a counter to a total kept elsewhere. A lower total, as after its source restarts, adds nothing.
pub fn follow_total(counter: &IntCounter, total: u64) {
    counter.inc_by(total.saturating_sub(counter.get()));
}

/// Like [`follow_total`], for a counter of seconds whose total is kept in microseconds.
pub fn follow_micros(seconds: &Counter, total_us: u64) {
    seconds.inc_by((total_us as f64 / 1e6 - seconds.get()).max(0.0));
}

/// Converts to a gauge value, saturating at `i64::MAX`.
pub fn gauge_value(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}

/// Buckets that double from 50 µs to about 26 s.
pub fn latency_buckets() -> Vec<f64> {
    (0..20).map(|n| 50e-6 * f64::from(1u32 << n)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_family_is_registered_once_with_a_known_prefix() {
        let metrics = Metrics::new();
        metrics.requests.start("Get").finish(Ok(()));
        metrics.requests.start("Get").finish(Err(drover_types::Reason::Timeout));
        metrics.replicas.of(drover_types::GroupId(1)).apply_progress(1, 1);
        metrics.links.connected.with_label_values(&["2"]).set(1);
        let text = metrics.render().unwrap();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            assert!(line.starts_with("drover_") || line.starts_with("process_"), "{line}");
        }
        for name in [
            "drover_request_seconds_bucket",
            "drover_request_errors_total",
            "drover_parked_requests_total",
            "drover_replica_applied_index",
            "drover_disk_full",
            "drover_disk_stalled",
        ] {
            assert!(text.contains(name), "{name}: {text}");
        }
    }

    #[test]
    fn samplers_run_at_each_scrape_and_totals_are_not_counted_twice() {
        let metrics = Metrics::new();
        let total = std::sync::Arc::new(std::sync::atomic::AtomicU64::new(5));
        let source = total.clone();
        metrics.on_scrape(move |m| {
            follow_total(&m.raftlog.fsyncs, source.load(std::sync::atomic::Ordering::Relaxed));
        });
        for (now, expect) in [(5, 5), (5, 5), (9, 9), (2, 9)] {
            total.store(now, std::sync::atomic::Ordering::Relaxed);
            let text = metrics.render().unwrap();
            assert!(text.contains(&format!("drover_raftlog_fsyncs_total {expect}\n")), "{now}: {text}");
        }
    }

    #[test]
    fn totals_in_microseconds_are_exported_in_seconds() {
        let metrics = Metrics::new();
        for total_us in [500_000, 1_500_000, 1_500_000, 250_000] {
            follow_micros(&metrics.raftlog.write_seconds, total_us);
        }
        metrics.replicas.of(drover_types::GroupId(2)).seconds("drover_replica_slowed_seconds_total", "Delay", 7);
        let text = metrics.render().unwrap();
        assert!(text.contains("drover_raftlog_write_seconds_total 1.5\n"), "{text}");
        assert!(text.contains("drover_replica_slowed_seconds_total{group=\"2\"} 0.000007\n"), "{text}");
    }

    #[test]
    fn disk_gauges_match_the_measurement() {
        let metrics = Metrics::new();
        metrics.disk.set(DiskState {
            free_bytes: 3,
            reserve_bytes: 9,
            used_bytes: u64::MAX,
            full: true,
            tight: false,
            exhausted: false,
        });
        let text = metrics.render().unwrap();
        assert!(text.contains("drover_disk_free_bytes 3\n") && text.contains("drover_disk_full 1\n"), "{text}");
    }
}
