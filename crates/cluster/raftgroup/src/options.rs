use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use drover_fsm::{DeleteBounds, ValidationLimits};
use drover_guards::{self as guards, Guard};
use drover_types::Limits;

use crate::catch_up::Presence;
use crate::watch::WatchBudget;

/// Bulk reads may wait for the disk, so a small machine runs more of them than it has cores.
const MIN_BULK_READS: usize = 16;

/// Settings of a Raft group.
#[derive(Debug, Clone)]
pub struct GroupOptions {
    /// Interval between the leader's heartbeats, in milliseconds.
    pub heartbeat_ms: u64,
    /// A follower starts an election after a random time without messages, between this and `election_max_ms`. The
    /// maximum is also the lease: how long a voter refuses other candidates.
    pub election_min_ms: u64,
    /// See `election_min_ms`.
    pub election_max_ms: u64,
    /// Margin for clock rate drift, in milliseconds. The leader's lease is this much shorter than the voters' promise,
    /// and a restarted voter waits this much longer before it votes.
    pub lease_margin_ms: u64,
    /// The largest `election_max_ms` under which this replica may have granted a lease before this start. Matters only
    /// if it exceeds the current value.
    pub promised_ms: u64,
    /// Whether every proof of leadership needs a quorum (ReadIndex) instead of trusting the lease.
    pub read_index: bool,
    /// Size limits for responses.
    pub limits: Limits,
    /// Maximum bytes of writes in flight. Further writes wait.
    pub max_inflight_bytes: u32,
    /// Bytes after which an entry is closed.
    pub max_entry_bytes: u32,
    /// Operations after which an entry is closed.
    pub max_entry_ops: usize,
    /// Maximum entries in flight, from their timestamp request until apply. A new entry must be full or at least as
    /// large as those in flight combined, so writes do not wait under light load and entries are large under heavy
    /// load. Long links allow four times as many entries and timestamp requests, of any size.
    pub max_entries_inflight: usize,
    /// Maximum timestamp requests in flight.
    pub max_timestamp_requests: usize,
    /// How long a batch waits for its timestamps.
    pub timestamp_timeout: Duration,
    /// Limits for one entry of a range delete.
    pub delete_range: DeleteBounds,
    /// Size limits for the ranges that one transaction reads in this group. Apply or a refresh scans every key in them.
    pub validation: ValidationLimits,
    /// Limits concurrent validation scans across the replicas that share it. Each holds a thread and a few values.
    pub validating: Arc<tokio::sync::Semaphore>,
    /// How long the group keeps a transaction's outcome, counted from the transaction's read snapshot. Older
    /// transactions are refused.
    pub txn_max_age: Duration,
    /// How often the state machine is flushed if something was applied.
    pub flush_interval: Duration,
    /// Number of applied entries that triggers an early flush.
    pub flush_entries: u64,
    /// Bytes of rows scanned per second for deleted and expired keys, across all replicas that share `sweeping`.
    pub sweep_bytes_per_second: u64,
    /// Held by the replica that is currently sweeping.
    pub sweeping: Arc<tokio::sync::Mutex<()>>,
    /// Flushed log entries kept for followers that are down, unless they are large and stop the node's log from
    /// reclaiming files.
    pub log_keep_entries: u64,
    /// Log size in bytes above which entries are no longer kept for slow followers. The state machine is flushed after
    /// half this many bytes.
    pub log_keep_bytes: u64,
    /// Lets the log exceed both limits for a replica that is behind. The node keeps it current, and sets it to `None`
    /// while the limits must hold.
    pub presence: Arc<parking_lot::Mutex<Option<Presence>>>,
    /// Whether the disk has no space for more log, even during a snapshot. The node keeps it current.
    pub is_out_of_log_space: Arc<AtomicBool>,
    /// How many entries the log may keep for other replicas, given the memory for its index. The node keeps it current.
    pub max_held_entries: Arc<AtomicU64>,
    /// Log entries removed at a time.
    pub purge_batch_entries: u64,
    /// How long versions that were overwritten stay readable.
    pub retention: Duration,
    /// How far ahead the `not_after` of a new idempotency record may be. `None`: no limit.
    pub not_after_horizon: Option<Duration>,
    /// Limits the scans and large batch gets that read the store at once, across all replicas that share it. Each takes
    /// a thread and builds a response whose size is not yet known.
    pub bulk_reads: Arc<tokio::sync::Semaphore>,
    /// How often the safe point and the record horizon move.
    pub housekeeping_interval: Duration,
    /// How long a leader holds a request for a range whose copy is complete here and waits to be activated.
    pub hold_arriving: Duration,
    /// Maximum number of requests held for an activation. Further requests are refused, and their coordinators retry.
    pub max_held_requests: usize,
    /// A learner may vote when it is at most this many entries behind.
    pub learner_max_lag: u64,
    /// How long a leadership transfer may block admission while the target catches up.
    pub transfer_catch_up: Duration,
    /// How long reads may have to wait for an ingestion's table file.
    pub claim_grace: Duration,
    /// The length of each window in which a leader measures load. `None` disables the measurement.
    pub load_window: Option<Duration>,
    /// Limits the watch indexes of the replicas that share it.
    pub watch: Arc<WatchBudget>,
}

impl GroupOptions {
    /// How long a replica with Raft state helps to elect no other leader after it starts, because it may have granted a
    /// lease.
    pub fn silence_after_restart(&self) -> Duration {
        Duration::from_millis(self.election_max_ms.max(self.promised_ms).saturating_add(self.lease_margin_ms))
    }

    /// The maximum age of a quorum acknowledgement for which the leader trusts its lease. Returns zero, which forces a
    /// quorum round trip, if leases are off or their clock was suspended.
    pub(crate) fn lease(&self, trusts_clock: bool) -> Duration {
        if self.read_index || !trusts_clock && guards::on(Guard::SuspendWatch) {
            return Duration::ZERO;
        }
        let margin_ms = if guards::on(Guard::LeaseMargin) { self.lease_margin_ms } else { 0 };
        Duration::from_millis(self.election_max_ms - margin_ms)
    }
}

impl Default for GroupOptions {
    fn default() -> Self {
        Self {
            heartbeat_ms: 100,
            election_min_ms: 300,
            election_max_ms: 600,
            lease_margin_ms: 100,
            promised_ms: 0,
            read_index: false,
            limits: Limits::default(),
            max_inflight_bytes: 64 << 20,
            max_entry_bytes: 1 << 20,
            max_entry_ops: 512,
            max_entries_inflight: 4,
            max_timestamp_requests: 4,
            timestamp_timeout: Duration::from_secs(5),
            delete_range: DeleteBounds { keys: 1_000, scanned_keys: 100_000, scanned_bytes: 32 << 20 },
            validation: ValidationLimits { max_rows: 100_000, max_keys: 1_000_000 },
            validating: Arc::new(tokio::sync::Semaphore::new(4)),
            txn_max_age: Duration::from_secs(300),
            flush_interval: Duration::from_secs(30),
            flush_entries: 50_000,
            sweep_bytes_per_second: u64::MAX,
            sweeping: Arc::default(),
            log_keep_entries: 50_000,
            log_keep_bytes: 512 << 20,
            presence: Arc::default(),
            is_out_of_log_space: Arc::default(),
            max_held_entries: Arc::new(AtomicU64::new(u64::MAX)),
            purge_batch_entries: 256,
            retention: Duration::from_secs(600),
            not_after_horizon: None,
            bulk_reads: Arc::new(tokio::sync::Semaphore::new(
                std::thread::available_parallelism().map_or(1, usize::from).max(MIN_BULK_READS),
            )),
            housekeeping_interval: Duration::from_secs(10),
            hold_arriving: Duration::from_millis(500),
            max_held_requests: 10_000,
            learner_max_lag: 1_000,
            transfer_catch_up: Duration::from_millis(500),
            claim_grace: Duration::from_secs(5),
            load_window: Some(Duration::from_secs(10)),
            watch: WatchBudget::new(64 << 20),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lease_is_shorter_than_the_promise_and_zero_after_a_suspension() {
        let options = GroupOptions { election_max_ms: 600, lease_margin_ms: 100, ..GroupOptions::default() };
        assert_eq!(options.lease(true), Duration::from_millis(500));
        let silence = |promised_ms| GroupOptions { promised_ms, ..options.clone() }.silence_after_restart();
        assert_eq!([0, 600, 3_000].map(silence), [700, 700, 3_100].map(Duration::from_millis));
        assert_eq!(options.lease(false), Duration::ZERO);
    }
}
