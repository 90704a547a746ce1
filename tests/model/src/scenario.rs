//! The bounds of a model run. Each scenario enables only a few behaviours, because enabling all of them produces too
//! many states to explore.

/// The build that the nodes run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Build {
    /// A build that supports moves.
    Current,
    /// A build that does not support moves and reports that.
    WithoutMoves,
    /// The node registered with move support and was then downgraded, which the cluster version allows.
    RolledBack,
}

/// The bounds of a run.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// The name to pass to `--scenario`.
    pub name: &'static str,
    /// Initial number of versions of the key.
    pub versions: u8,
    /// Number of tracked rows per chunk.
    pub chunk: usize,
    /// Number of client writes. Puts and deletes alternate, ending with a put.
    pub writes: u8,
    /// Writes may also use an old timestamp: the lowest that could succeed, or a lower one.
    pub low_timestamps: bool,
    /// Requests may also be routed by old maps.
    pub old_maps: bool,
    /// Requests may also carry no map version.
    pub no_map: bool,
    /// Clients read the latest version and the initial snapshot.
    pub reads: bool,
    /// Adds a key beside the range. A coordinator with the pre-split map reads or writes both keys in one request.
    pub beside: bool,
    /// Number of scans that read the two keys in separate requests.
    pub scans: u8,
    /// Number of failing compare-and-sets, or commits that read the key and write elsewhere.
    pub compares: u8,
    /// Number of transaction attempts. Zero disables the transaction.
    pub attempts: u8,
    /// An attempt may also read the initial snapshot.
    pub old_snapshots: bool,
    /// A duplicate prepare may arrive after its attempt has ended.
    pub late_prepares: bool,
    /// The cleanup of a rolled-back attempt's lock may be delayed, even until after a later attempt replaces the lock.
    pub late_rollbacks: bool,
    /// Migrators wait while this many messages are undelivered.
    pub in_flight: usize,
    /// Any message may be redelivered at any time.
    pub duplicates: bool,
    /// How often the second migrator observes the job before it is deposed.
    pub observations: u8,
    /// Number of epochs per job. The operator may abandon the job in any of them.
    pub epochs: u64,
    /// The operator may abandon jobs.
    pub abandons: bool,
    /// Jobs may fail and be retried.
    pub fails: bool,
    /// Fences may exceed the pause limit.
    pub overruns: bool,
    /// The migrator may copy catch-up rounds of tracked writes before fencing.
    pub rounds: bool,
    /// Number of successive jobs. Each moves the range to the other group.
    pub jobs: u8,
    /// The operator may request a job while another is running.
    pub concurrent_jobs: bool,
    /// Number of rounds that advance the safe point and collect garbage.
    pub collections: u8,
    /// Garbage collection also removes transaction markers.
    pub forgets_txns: bool,
    /// Number of rows that the copy loses in transit.
    pub losses: u8,
    /// Number of chunks that are duplicated with a stray row.
    pub strays: u8,
    /// Number of cutover events from an older epoch that the catalog accepts as current.
    pub stale_cutovers: u8,
    /// The copy may be read from a lagging replica.
    pub lagging: bool,
    /// Groups remove their markers of ended jobs.
    pub horizons: bool,
    /// Number of reads that stall between passing the gates and reading the rows.
    pub slow_reads: u8,
    /// The safe point advances without compaction, so the copy must skip dead versions.
    pub dead_rows: bool,
    /// Groups receive steps that no correct migrator sends.
    pub faulty_steps: bool,
    /// The range starts in the second group and merges back. A job with epochs left may start over in any phase.
    pub merges: bool,
    /// The range may also merge with its right neighbour.
    pub joins_right: bool,
    /// The build that the nodes run.
    pub build: Build,
}

/// One move with one migrator at a time and no writes.
pub const QUIET: Scenario = Scenario {
    name: "quiet",
    versions: 1,
    chunk: 1,
    writes: 0,
    low_timestamps: false,
    old_maps: false,
    no_map: false,
    reads: false,
    beside: false,
    scans: 0,
    compares: 0,
    attempts: 0,
    old_snapshots: false,
    late_prepares: false,
    late_rollbacks: false,
    in_flight: 1,
    duplicates: false,
    observations: 0,
    epochs: 1,
    abandons: false,
    fails: false,
    overruns: false,
    rounds: false,
    jobs: 1,
    concurrent_jobs: false,
    collections: 0,
    forgets_txns: false,
    losses: 0,
    strays: 0,
    stale_cutovers: 0,
    lagging: false,
    horizons: false,
    slow_reads: 0,
    dead_rows: false,
    faulty_steps: false,
    merges: false,
    joins_right: false,
    build: Build::Current,
};

/// Writes, reads and a transaction during one move.
pub const CLIENTS: Scenario = Scenario {
    name: "clients",
    writes: 2,
    low_timestamps: true,
    old_maps: true,
    no_map: true,
    reads: true,
    attempts: 1,
    rounds: true,
    ..QUIET
};

/// A transaction makes two attempts during a move, and any copy message may be duplicated.
pub const COPY: Scenario =
    Scenario { name: "copy", versions: 2, attempts: 2, late_prepares: true, duplicates: true, rounds: true, ..QUIET };

/// Jobs change epoch, fail and are abandoned. Any message may be redelivered at any time.
pub const EPOCHS: Scenario = Scenario {
    name: "epochs",
    writes: 1,
    duplicates: true,
    epochs: 2,
    abandons: true,
    fails: true,
    overruns: true,
    ..QUIET
};

/// Two migrators drive one job, one of them from a stale observation.
pub const MIGRATORS: Scenario = Scenario {
    name: "migrators",
    writes: 1,
    in_flight: 2,
    observations: 2,
    epochs: 2,
    abandons: true,
    overruns: true,
    ..QUIET
};

/// Messages are reordered across epoch changes.
pub const OVERTAKING: Scenario =
    Scenario { name: "overtaking", in_flight: 2, epochs: 2, abandons: true, overruns: true, ..QUIET };

/// The copy reads from a lagging replica while fences are lifted and set again.
pub const LAGGING: Scenario =
    Scenario { name: "lagging", writes: 2, attempts: 1, epochs: 2, overruns: true, lagging: true, ..QUIET };

/// A range moves away and back, with duplicate messages from the first move.
pub const BACK: Scenario = Scenario {
    name: "back",
    writes: 1,
    low_timestamps: true,
    old_maps: true,
    reads: true,
    duplicates: true,
    jobs: 2,
    ..QUIET
};

/// A move is abandoned and another starts, with duplicate messages from the first.
pub const SECOND_JOB: Scenario =
    Scenario { name: "second-job", duplicates: true, jobs: 2, abandons: true, horizons: true, ..QUIET };

/// The operator requests a second job while the first is running.
pub const AT_ONCE: Scenario = Scenario { name: "at-once", jobs: 2, concurrent_jobs: true, writes: 1, ..QUIET };

/// Garbage is collected while a range moves.
pub const GARBAGE: Scenario = Scenario {
    name: "garbage",
    versions: 2,
    writes: 1,
    old_maps: true,
    reads: true,
    attempts: 1,
    rounds: true,
    collections: 2,
    ..QUIET
};

/// The copy loses rows in transit.
pub const LOSSES: Scenario =
    Scenario { name: "losses", versions: 2, writes: 1, reads: true, rounds: true, losses: 1, epochs: 2, ..QUIET };

/// A chunk is duplicated with a stray row.
pub const STRAYS: Scenario =
    Scenario { name: "strays", writes: 1, reads: true, strays: 1, in_flight: 2, epochs: 2, ..QUIET };

/// The catalog wrongly records the copy as closed.
pub const FAULTY_CATALOG: Scenario = Scenario {
    name: "faulty-catalog",
    in_flight: 2,
    writes: 1,
    reads: true,
    duplicates: true,
    stale_cutovers: 1,
    epochs: 2,
    overruns: true,
    ..QUIET
};

/// Coordinators with old maps send requests that span the boundary of the moving range.
pub const SCANS: Scenario = Scenario {
    name: "scans",
    writes: 2,
    low_timestamps: true,
    old_maps: true,
    reads: true,
    beside: true,
    scans: 1,
    rounds: true,
    ..QUIET
};

/// Log entries read the key, and delayed writes arrive with old timestamps, even below the safe point.
pub const COMPARES: Scenario = Scenario {
    name: "compares",
    versions: 2,
    writes: 1,
    low_timestamps: true,
    old_maps: true,
    compares: 1,
    collections: 1,
    ..QUIET
};

/// A transaction reads an old snapshot while later changes are collected.
pub const SNAPSHOTS: Scenario =
    Scenario { name: "snapshots", writes: 2, attempts: 1, old_snapshots: true, reads: true, collections: 1, ..QUIET };

/// A duplicate prepare arrives after its attempt's marker was removed.
pub const FORGOTTEN: Scenario = Scenario {
    name: "forgotten",
    attempts: 2,
    late_prepares: true,
    collections: 1,
    forgets_txns: true,
    rounds: true,
    ..QUIET
};

/// An attempt supersedes an earlier one whose lock still exists.
pub const ATTEMPTS: Scenario = Scenario { name: "attempts", attempts: 2, late_rollbacks: true, rounds: true, ..QUIET };

/// A lock becomes a version after the group served a newer read of another key.
pub const RESOLUTION: Scenario = Scenario { name: "resolution", attempts: 1, beside: true, compares: 1, ..QUIET };

/// A read stalls after the gates while garbage is collected and the range moves away and back.
pub const SLOW_READS: Scenario =
    Scenario { name: "slow-reads", versions: 2, slow_reads: 1, collections: 1, jobs: 2, ..QUIET };

/// The source still stores dead versions that the copy skips.
pub const DEAD_ROWS: Scenario =
    Scenario { name: "dead-rows", versions: 3, writes: 2, collections: 1, dead_rows: true, ..QUIET };

/// A faulty migrator sends invalid steps.
pub const FAULTY_MIGRATOR: Scenario = Scenario { name: "faulty-migrator", writes: 1, faulty_steps: true, ..QUIET };

/// The operator requests a move that a node does not support.
pub const UNABLE: Scenario = Scenario { name: "unable", writes: 1, build: Build::WithoutMoves, ..QUIET };

/// The operator requests a move in a cluster that is then downgraded to a build without moves.
pub const ROLLED_BACK: Scenario = Scenario { name: "rolled-back", build: Build::RolledBack, ..UNABLE };

/// A range merges back into the shard that it left, while clients use old maps and timestamps.
pub const MERGE: Scenario = Scenario {
    name: "merge",
    merges: true,
    writes: 1,
    low_timestamps: true,
    old_maps: true,
    reads: true,
    beside: true,
    ..QUIET
};

/// A merge is abandoned or starts over in any phase, with duplicate messages and garbage collection.
pub const MERGE_EPOCHS: Scenario = Scenario {
    name: "merge-epochs",
    merges: true,
    duplicates: true,
    epochs: 2,
    abandons: true,
    collections: 1,
    ..QUIET
};

/// A lock holds back the safe point of one side of a merge, and the range then moves again.
pub const MERGE_LOCKS: Scenario =
    Scenario { name: "merge-locks", merges: true, attempts: 1, collections: 1, jobs: 2, ..QUIET };

/// Merges on both sides of the range race with a later job, which may be abandoned.
pub const MERGE_JOBS: Scenario =
    Scenario { name: "merge-jobs", merges: true, joins_right: true, jobs: 2, abandons: true, ..QUIET };

/// The scenarios that the tests run.
pub const SMALL: [Scenario; 29] = [
    QUIET,
    CLIENTS,
    COPY,
    EPOCHS,
    MIGRATORS,
    OVERTAKING,
    LAGGING,
    BACK,
    SECOND_JOB,
    AT_ONCE,
    GARBAGE,
    LOSSES,
    STRAYS,
    FAULTY_CATALOG,
    SCANS,
    COMPARES,
    SNAPSHOTS,
    FORGOTTEN,
    ATTEMPTS,
    RESOLUTION,
    SLOW_READS,
    DEAD_ROWS,
    FAULTY_MIGRATOR,
    UNABLE,
    ROLLED_BACK,
    MERGE,
    MERGE_EPOCHS,
    MERGE_LOCKS,
    MERGE_JOBS,
];

/// Scenarios that are too slow for tests but can be explored completely.
pub const LARGE: [Scenario; 10] = [
    Scenario { name: "large-clients", writes: 3, attempts: 2, ..CLIENTS },
    Scenario { name: "large-copy", versions: 3, writes: 1, ..COPY },
    Scenario { name: "large-epochs", reads: true, epochs: 3, ..EPOCHS },
    Scenario { name: "large-migrators", fails: true, reads: true, ..MIGRATORS },
    Scenario { name: "large-overtaking", in_flight: 3, writes: 2, reads: true, ..OVERTAKING },
    Scenario { name: "large-lagging", in_flight: 2, ..LAGGING },
    Scenario { name: "large-back", writes: 2, jobs: 3, ..BACK },
    Scenario { name: "large-garbage", low_timestamps: true, ..GARBAGE },
    Scenario { name: "large-losses", attempts: 1, losses: 2, strays: 1, epochs: 3, ..LOSSES },
    Scenario { name: "large-scans", attempts: 1, ..SCANS },
];

/// Scenarios that have never been explored completely.
pub const HUGE: [Scenario; 9] = [
    Scenario { name: "huge-scans", attempts: 1, scans: 2, collections: 1, ..SCANS },
    Scenario { name: "huge-clients", writes: 3, attempts: 2, late_prepares: true, collections: 1, ..CLIENTS },
    Scenario { name: "huge-copy", versions: 3, writes: 1, in_flight: 2, lagging: true, ..COPY },
    Scenario {
        name: "huge-epochs",
        low_timestamps: true,
        old_maps: true,
        reads: true,
        attempts: 1,
        epochs: 3,
        observations: 1,
        ..EPOCHS
    },
    Scenario { name: "huge-migrators", in_flight: 2, epochs: 3, observations: 2, fails: true, ..MIGRATORS },
    Scenario { name: "huge-lagging", in_flight: 2, epochs: 3, duplicates: true, ..LAGGING },
    Scenario { name: "huge-back", writes: 2, attempts: 1, jobs: 3, epochs: 2, fails: true, ..BACK },
    Scenario {
        name: "huge-second-job",
        writes: 2,
        reads: true,
        old_maps: true,
        low_timestamps: true,
        jobs: 3,
        ..SECOND_JOB
    },
    Scenario { name: "huge-losses", writes: 2, attempts: 1, losses: 2, collections: 1, epochs: 3, ..LOSSES },
];
