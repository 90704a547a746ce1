use drover_types::JobId;

/// A job's progress as last reported by its driver. It is not persisted: a new driver recomputes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JobProgress {
    /// The job id.
    pub job: JobId,
    /// A human-readable description of what the job is waiting for. Empty if it is not waiting.
    pub waits_for: String,
    /// Row bytes copied so far.
    pub bytes_copied: u64,
    /// Estimated total bytes to copy.
    pub bytes_total: u64,
    /// The current copy rate.
    pub bytes_per_second: u64,
    /// Rows written since the tracker was armed that have not been copied yet.
    pub tracked_left: u64,
    /// The projected write pause if the fence started now.
    pub projected_pause_ms: u64,
    /// The estimated time until the move completes, if known.
    pub eta_ms: Option<u64>,
    /// The duration of the last write pause, in milliseconds.
    pub write_pause_ms: Option<u64>,
    /// The duration of the last read pause, in milliseconds.
    pub read_pause_ms: Option<u64>,
}
