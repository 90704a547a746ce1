//! Log store configuration.

/// The size limits of a [`crate::NodeLog`].
#[derive(Debug, Clone)]
pub struct LogOptions {
    /// Maximum size of the entries waiting for the writer, across all groups. `append` waits while the queue is full.
    pub queue_bytes: u32,
    /// Maximum size of the entries in one batch. A batch always takes at least one request.
    pub batch_bytes: usize,
    /// Size of each group's entry cache. Entries that are not durable yet may exceed it.
    pub cache_bytes_per_group: usize,
    /// Size limit of a bounded read, which still returns at least one entry.
    pub read_bytes: usize,
    /// Disk usage above which the engine reclaims the space of purged entries.
    pub reclaim_bytes: u64,
    /// Target size of one log file, capped at `reclaim_bytes`.
    pub file_bytes: u64,
}

impl Default for LogOptions {
    fn default() -> Self {
        const MIB: usize = 1 << 20;
        Self {
            queue_bytes: 64 << 20,
            batch_bytes: 8 * MIB,
            cache_bytes_per_group: 4 * MIB,
            read_bytes: 4 * MIB,
            reclaim_bytes: 512 << 20,
            file_bytes: 32 << 20,
        }
    }
}
