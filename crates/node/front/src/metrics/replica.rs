use std::collections::BTreeSet;

use drover_types::GroupId;
use parking_lot::Mutex;
use prometheus::{CounterVec, IntCounterVec, IntGaugeVec, Opts};

use super::{Families, follow_micros, follow_total, gauge_value};

/// A point-in-time sample of a replica's statistics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicaSample {
    /// Whether the replica leads its group.
    pub is_leader: bool,
    /// Raft term.
    pub term: u64,
    /// Highest index in the log, durable or not.
    pub last_log_index: u64,
    /// Highest log index known to be committed.
    pub committed_index: u64,
    /// Highest log index applied.
    pub applied_index: u64,
    /// Highest log index whose effects survive a crash without replay.
    pub flushed_index: u64,
    /// Highest log index removed from the log.
    pub purged_index: u64,
    /// Size of the state.
    pub state_bytes: u64,
    /// Flushed files awaiting compaction, in the column family that has the most.
    pub flushed_files: u64,
    /// The store's compaction backlog in bytes.
    pub pending_compaction_bytes: u64,
    /// Whether the store slows or stops writes until flushes and compactions catch up.
    pub is_stalled: bool,
    /// Write entries proposed as leader.
    pub proposed_entries: u64,
    /// Writes in those entries.
    pub proposed_operations: u64,
    /// Proofs of leadership for reads and timestamps.
    pub leadership_proofs: u64,
    /// Those that waited for a round of heartbeats.
    pub heartbeat_proofs: u64,
    /// Reads that waited for a pending write.
    pub waited_reads: u64,
    /// Requests held until an incoming range was activated.
    pub held_requests: u64,
    /// Writes throttled because the copy of their range fell behind.
    pub slowed_writes: u64,
    /// Total delay of the throttled writes, in microseconds.
    pub slowed_us: u64,
    /// Versions of deleted or expired keys removed by garbage collection.
    pub swept_versions: u64,
    /// Ranges moving out of the group. Each is pinned, and its writes are tracked.
    pub leaving_ranges: u64,
    /// Outgoing ranges that are fenced.
    pub fenced_ranges: u64,
    /// Ranges being copied into the group.
    pub arriving_ranges: u64,
    /// Finished moves, remembered so that their late messages have no effect.
    pub ended_moves: u64,
    /// Transaction locks.
    pub locks: u64,
}

/// Metrics of local replicas; label `group` is a group id.
pub struct ReplicaMetrics {
    is_leader: IntGaugeVec,
    term: IntGaugeVec,
    last_log_index: IntGaugeVec,
    committed_index: IntGaugeVec,
    applied_index: IntGaugeVec,
    flushed_index: IntGaugeVec,
    purged_index: IntGaugeVec,
    apply_lag: IntGaugeVec,
    state_bytes: IntGaugeVec,
    flushed_files: IntGaugeVec,
    pending_compaction_bytes: IntGaugeVec,
    is_stalled: IntGaugeVec,
    proposed_entries: IntCounterVec,
    proposed_operations: IntCounterVec,
    load: IntCounterVec,
    leadership_proofs: IntCounterVec,
    heartbeat_proofs: IntCounterVec,
    waited_reads: IntCounterVec,
    held_requests: IntCounterVec,
    slowed_writes: IntCounterVec,
    slowed_seconds: CounterVec,
    swept_versions: IntCounterVec,
    scanned_keys: IntCounterVec,
    verified: IntGaugeVec,
    verify_by: IntGaugeVec,
    leaving_ranges: IntGaugeVec,
    fenced_ranges: IntGaugeVec,
    arriving_ranges: IntGaugeVec,
    ended_moves: IntGaugeVec,
    compared: IntGaugeVec,
    differed: IntGaugeVec,
    locks: IntGaugeVec,
    is_asleep: IntGaugeVec,
    is_damaged: IntGaugeVec,
    stray_ranges: IntGaugeVec,
    gauges: Vec<IntGaugeVec>,
    counters: Vec<IntCounterVec>,
    /// The groups that currently have series.
    exported: Mutex<BTreeSet<GroupId>>,
}

impl ReplicaMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        let (mut gauges, mut counters) = (Vec::new(), Vec::new());
        let mut gauge = |name: &str, help: &str| {
            gauges.push(families.gauges(name, help, &["group"]));
            gauges[gauges.len() - 1].clone()
        };
        let mut counter = |name: &str, help: &str| {
            counters.push(families.counters(name, help, &["group"]));
            counters[counters.len() - 1].clone()
        };
        Self {
            is_leader: gauge("drover_replica_is_leader", "1 if the replica leads a majority that responds"),
            term: gauge("drover_replica_term", "Raft term"),
            last_log_index: gauge("drover_replica_last_log_index", "Highest index in the log, durable or not"),
            committed_index: gauge("drover_replica_committed_index", "Highest log index known to be committed"),
            applied_index: gauge("drover_replica_applied_index", "Highest log index applied"),
            flushed_index: gauge(
                "drover_replica_flushed_index",
                "Highest log index that needs no replay after a crash",
            ),
            purged_index: gauge("drover_replica_purged_index", "Highest log index removed from the log"),
            apply_lag: gauge("drover_replica_apply_lag_entries", "Entries committed but not applied"),
            state_bytes: gauge("drover_replica_state_bytes", "Size of the replica's state"),
            flushed_files: gauge(
                "drover_replica_flushed_files",
                "Flushed files awaiting compaction in the replica's store",
            ),
            pending_compaction_bytes: gauge(
                "drover_replica_pending_compaction_bytes",
                "Compaction backlog of the replica's store",
            ),
            is_stalled: gauge(
                "drover_replica_is_stalled",
                "1 while the replica's store stalls writes until flushes and compactions catch up",
            ),
            proposed_entries: counter(
                "drover_replica_proposed_entries_total",
                "Entries with writes proposed as leader",
            ),
            proposed_operations: counter("drover_replica_proposed_operations_total", "Writes proposed as leader"),
            load: counter("drover_replica_load_total", "Client requests served as leader, plus one for each 4 KiB"),
            leadership_proofs: counter(
                "drover_replica_leadership_proofs_total",
                "Proofs of leadership for reads and timestamps",
            ),
            heartbeat_proofs: counter(
                "drover_replica_heartbeat_proofs_total",
                "Proofs of leadership that waited for a round of the group's heartbeats",
            ),
            waited_reads: counter("drover_replica_waited_reads_total", "Reads that waited for a pending write"),
            held_requests: counter(
                "drover_replica_held_requests_total",
                "Requests held until an incoming range was activated",
            ),
            slowed_writes: counter(
                "drover_replica_slowed_writes_total",
                "Writes throttled because the copy of their range fell behind",
            ),
            slowed_seconds: families.add(CounterVec::new(
                Opts::new(
                    "drover_replica_slowed_seconds_total",
                    "Total delay of writes throttled because the copy of their range fell behind",
                ),
                &["group"],
            )),
            swept_versions: counter(
                "drover_replica_swept_versions_total",
                "Versions of deleted or expired keys removed by garbage collection",
            ),
            scanned_keys: counter(
                "drover_replica_scanned_keys_total",
                "Keys that scans have read, including the deleted and expired ones that they could not skip",
            ),
            verified: gauge("drover_replica_verified_timestamp_seconds", "When the files were last verified, or 0"),
            verify_by: gauge("drover_replica_verify_by_timestamp_seconds", "When verification is overdue, or 0"),
            leaving_ranges: gauge("drover_replica_leaving_ranges", "Ranges moving out of the group"),
            fenced_ranges: gauge("drover_replica_fenced_ranges", "Outgoing ranges that are fenced"),
            arriving_ranges: gauge("drover_replica_arriving_ranges", "Ranges being copied into the group"),
            ended_moves: gauge("drover_replica_ended_moves", "Finished moves that the group still remembers"),
            compared: gauge("drover_replica_compared_timestamp_seconds", "When all voters last had equal data, or 0"),
            differed: gauge("drover_replica_differed_timestamp_seconds", "When the voters' data last differed, or 0"),
            locks: gauge("drover_replica_locks", "Locks held by prepared transactions"),
            is_asleep: gauge("drover_replica_is_asleep", "1 if the replica leads an idle group without heartbeats"),
            is_damaged: gauge("drover_replica_is_damaged", "1 if the replica votes but cannot read all of its store"),
            stray_ranges: gauge(
                "drover_replica_stray_ranges",
                "Key ranges that hold rows although the group neither owns nor imports them",
            ),
            gauges,
            counters,
            exported: Mutex::default(),
        }
    }

    /// Removes the series of all other groups, so that stopped replicas do not report stale values.
    pub fn keep_only(&self, groups: &BTreeSet<GroupId>) {
        let mut exported = self.exported.lock();
        for gone in exported.difference(groups) {
            let label = [gone.to_string()];
            // Removal fails only if the series does not exist.
            self.gauges.iter().for_each(|gauge| drop(gauge.remove_label_values(&label)));
            self.counters.iter().for_each(|counter| drop(counter.remove_label_values(&label)));
            drop(self.slowed_seconds.remove_label_values(&label));
        }
        exported.clone_from(groups);
    }

    /// Sets the number of keys that a replica's scans have read.
    pub fn observe_scans(&self, group: GroupId, keys: u64) {
        follow_total(&self.scanned_keys.with_label_values(&[group.to_string()]), keys);
    }

    /// Updates a replica's series from a sample.
    pub fn observe(&self, group: GroupId, sample: &ReplicaSample) {
        let lag = sample.committed_index.saturating_sub(sample.applied_index);
        for (gauge, value) in [
            (&self.is_leader, u64::from(sample.is_leader)),
            (&self.term, sample.term),
            (&self.last_log_index, sample.last_log_index),
            (&self.committed_index, sample.committed_index),
            (&self.applied_index, sample.applied_index),
            (&self.flushed_index, sample.flushed_index),
            (&self.purged_index, sample.purged_index),
            (&self.apply_lag, lag),
            (&self.state_bytes, sample.state_bytes),
            (&self.flushed_files, sample.flushed_files),
            (&self.pending_compaction_bytes, sample.pending_compaction_bytes),
            (&self.is_stalled, u64::from(sample.is_stalled)),
            (&self.leaving_ranges, sample.leaving_ranges),
            (&self.fenced_ranges, sample.fenced_ranges),
            (&self.arriving_ranges, sample.arriving_ranges),
            (&self.ended_moves, sample.ended_moves),
            (&self.locks, sample.locks),
        ] {
            gauge.with_label_values(&[group.to_string()]).set(gauge_value(value));
        }
        for (counter, total) in [
            (&self.proposed_entries, sample.proposed_entries),
            (&self.proposed_operations, sample.proposed_operations),
            (&self.leadership_proofs, sample.leadership_proofs),
            (&self.heartbeat_proofs, sample.heartbeat_proofs),
            (&self.waited_reads, sample.waited_reads),
            (&self.held_requests, sample.held_requests),
            (&self.slowed_writes, sample.slowed_writes),
            (&self.swept_versions, sample.swept_versions),
        ] {
            follow_total(&counter.with_label_values(&[group.to_string()]), total);
        }
        follow_micros(&self.slowed_seconds.with_label_values(&[group.to_string()]), sample.slowed_us);
    }

    /// Sets the Unix times at which the group's voters last agreed and last differed.
    pub fn observe_comparison(&self, group: GroupId, compared_ms: u64, differed_ms: u64) {
        self.compared.with_label_values(&[group.to_string()]).set(gauge_value(compared_ms / 1_000));
        self.differed.with_label_values(&[group.to_string()]).set(gauge_value(differed_ms / 1_000));
    }

    /// Sets whether a running replica is damaged.
    pub fn observe_damage(&self, group: GroupId, is_damaged: bool) {
        self.is_damaged.with_label_values(&[group.to_string()]).set(is_damaged.into());
    }

    /// Updates the total load that a replica has served.
    pub fn observe_load(&self, group: GroupId, total: u64) {
        follow_total(&self.load.with_label_values(&[group.to_string()]), total);
    }

    /// Sets when the replica was last verified and when that is overdue, from Unix milliseconds.
    pub fn observe_verification(&self, group: GroupId, (verified_ms, deadline_ms): (u64, u64)) {
        self.verified.with_label_values(&[group.to_string()]).set(gauge_value(verified_ms / 1_000));
        self.verify_by.with_label_values(&[group.to_string()]).set(gauge_value(deadline_ms / 1_000));
    }

    /// Sets whether the replica leads a sleeping group.
    pub fn observe_sleep(&self, group: GroupId, is_asleep: bool) {
        self.is_asleep.with_label_values(&[group.to_string()]).set(is_asleep.into());
    }

    /// Sets the number of key ranges that hold stray rows. `None` means that the scan failed, and removes the series.
    pub fn observe_strays(&self, group: GroupId, strays: Option<u64>) {
        let label = [group.to_string()];
        match strays {
            Some(strays) => self.stray_ranges.with_label_values(&label).set(gauge_value(strays)),
            // Removal fails only if the series does not exist.
            None => drop(self.stray_ranges.remove_label_values(&label)),
        }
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
            metrics.replicas.observe_strays(GroupId(2), strays);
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
            metrics.replicas.observe(group, &ReplicaSample { is_leader: true, ..ReplicaSample::default() });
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
            let sample = ReplicaSample { committed_index, applied_index, ..ReplicaSample::default() };
            metrics.replicas.observe(GroupId(2), &sample);
            let expect = format!("drover_replica_apply_lag_entries{{group=\"2\"}} {lag}\n");
            assert!(metrics.render().unwrap().contains(&expect), "{committed_index} {applied_index}");
        }
    }
}
