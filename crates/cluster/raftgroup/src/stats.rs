use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Counters of one group on one node, since the process started.
#[derive(Debug, Default)]
pub struct GroupStats {
    entries: AtomicU64,
    operations: AtomicU64,
    proofs: AtomicU64,
    heartbeat_proofs: AtomicU64,
    waited_reads: AtomicU64,
    held_requests: AtomicU64,
    slowed_writes: AtomicU64,
    slowed_us: AtomicU64,
    swept_versions: AtomicU64,
    suspensions: AtomicU64,
    load: AtomicU64,
}

/// [`GroupStats`] at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GroupStatsSnapshot {
    /// Entries proposed.
    pub entries: u64,
    /// Write operations proposed.
    pub operations: u64,
    /// Leadership proofs for reads.
    pub proofs: u64,
    /// Proofs that waited for a round of heartbeats.
    pub heartbeat_proofs: u64,
    /// Reads that waited for a pending write.
    pub waited_reads: u64,
    /// Requests that were held until a range was activated here.
    pub held_requests: u64,
    /// Writes that were throttled because the copy of their range could not keep up.
    pub slowed_writes: u64,
    /// Total delay of throttled writes, in microseconds.
    pub slowed_us: u64,
    /// Versions removed permanently because their keys were deleted or had expired.
    pub swept_versions: u64,
    /// Machine suspensions detected.
    pub suspensions: u64,
}

impl GroupStats {
    pub(crate) fn entry_proposed(&self, operations: usize) {
        self.entries.fetch_add(1, Ordering::Relaxed);
        self.operations.fetch_add(operations as u64, Ordering::Relaxed);
    }

    pub(crate) fn proof(&self) {
        self.proofs.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn heartbeat_proof(&self) {
        self.heartbeat_proofs.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn read_waited(&self) {
        self.waited_reads.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn write_slowed(&self, held: Duration) {
        self.slowed_writes.fetch_add(1, Ordering::Relaxed);
        self.slowed_us.fetch_add(u64::try_from(held.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(crate) fn request_held(&self) {
        self.held_requests.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn versions_swept(&self, versions: u64) {
        self.swept_versions.fetch_add(versions, Ordering::Relaxed);
    }

    pub(crate) fn suspended(&self) {
        self.suspensions.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn add_load(&self, units: u64) {
        self.load.fetch_add(units, Ordering::Relaxed);
    }

    /// Units of load served as leader: one for each client request, plus one for each 4 KiB.
    pub fn load(&self) -> u64 {
        self.load.load(Ordering::Relaxed)
    }

    /// Returns the current counter values.
    pub fn snapshot(&self) -> GroupStatsSnapshot {
        GroupStatsSnapshot {
            entries: self.entries.load(Ordering::Relaxed),
            operations: self.operations.load(Ordering::Relaxed),
            proofs: self.proofs.load(Ordering::Relaxed),
            heartbeat_proofs: self.heartbeat_proofs.load(Ordering::Relaxed),
            waited_reads: self.waited_reads.load(Ordering::Relaxed),
            held_requests: self.held_requests.load(Ordering::Relaxed),
            slowed_writes: self.slowed_writes.load(Ordering::Relaxed),
            slowed_us: self.slowed_us.load(Ordering::Relaxed),
            swept_versions: self.swept_versions.load(Ordering::Relaxed),
            suspensions: self.suspensions.load(Ordering::Relaxed),
        }
    }
}
