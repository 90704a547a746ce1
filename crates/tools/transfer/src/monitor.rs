//! How a transfer reports its progress.

/// Receives the progress and the warnings of a transfer. At most one phase is active at a time.
pub trait Monitor {
    /// Ends the current phase, and starts one that has `total` units of work. Zero means that the total is not known.
    fn begin(&self, phase: Phase, total: u64);
    /// Corrects the total of the current phase.
    fn set_total(&self, total: u64);
    /// Sets the counter of the current phase.
    fn set_count(&self, count: u64);
    /// Adds to the counter of the current phase.
    fn advance(&self, units: u64);
    /// Ends the current phase. Updates are ignored until the next one begins.
    fn end(&self);
    /// Reports a problem that does not stop the transfer.
    fn warn(&self, message: &str);
}

/// What a transfer is doing. Each variant names the unit of its counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Counts the keys of a Redis export.
    CountingKeys,
    /// Runs all passes of a Redis transfer. Each pass counts each key once.
    RedisPasses,
    /// Reads leases.
    ReadingLeases,
    /// Reads the keys of an etcd export.
    ReadingKeys,
    /// Copies etcd's keys.
    CopyingKeys,
    /// Copies the leases and keys of an etcd export.
    CopyingLeasesAndKeys,
    /// Compares keys with etcd's.
    VerifyingKeys,
    /// Checks that etcd gets no writes. The counter is the number of seconds left.
    WatchingEtcd,
    /// Checks that Drover gets no writes. There is no counter.
    WatchingDrover,
    /// Checks the bytes of DynamoDB's files.
    CheckingFiles,
    /// Writes items.
    WritingItems,
    /// Counts the items of the table.
    CountingItems,
}

/// The monitor of work that belongs to no phase.
pub(crate) struct Silent;

impl Monitor for Silent {
    fn begin(&self, _: Phase, _: u64) {}
    fn set_total(&self, _: u64) {}
    fn set_count(&self, _: u64) {}
    fn advance(&self, _: u64) {}
    fn end(&self) {}
    fn warn(&self, _: &str) {}
}
