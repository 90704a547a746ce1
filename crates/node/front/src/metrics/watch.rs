use drover_coordinator::watch::HubStats;
use drover_raftgroup::Group;
use prometheus::{IntCounter, IntCounterVec, IntGauge};

use super::{Families, follow_total, gauge_value};

/// The watches of this node's clients, and the indexes that its replicas keep for any node.
pub struct WatchMetrics {
    pub events: IntCounter,
    pub errors: IntCounterVec,
    watchers: IntGauge,
    buffer_bytes: IntGauge,
    reads: IntCounter,
    index_bytes: IntGauge,
    walks: IntCounter,
}

impl WatchMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        Self {
            events: families.counter("drover_watch_events_total", "Events sent to clients"),
            errors: families.counters("drover_watch_errors_total", "Watches and streams that failed", &["reason"]),
            watchers: families.gauge("drover_watchers", "Open watches"),
            buffer_bytes: families.gauge("drover_watch_buffer_bytes", "Memory of events being read for watches"),
            reads: families.counter("drover_watch_reads_total", "Spans that this node has read for its watches"),
            index_bytes: families.gauge("drover_watch_index_bytes", "Memory of the indexes of watched spans"),
            walks: families.counter("drover_watch_walks_total", "Long scans for watches that were behind the index"),
        }
    }

    pub fn observe<'a>(&self, watchers: usize, hub: HubStats, groups: impl Iterator<Item = &'a Group>) {
        self.watchers.set(gauge_value(watchers as u64));
        self.buffer_bytes.set(gauge_value(hub.buffer_bytes as u64));
        follow_total(&self.reads, hub.reads);
        let mut index_bytes = 0;
        for group in groups {
            index_bytes += group.fsm().watch_index().bytes();
            follow_total(&self.walks, group.options().watch.walks());
        }
        self.index_bytes.set(gauge_value(index_bytes as u64));
    }
}
