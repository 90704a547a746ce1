//! The table of mutants: which guards to disable, and the run that must detect each.

use crate::nemesis::Fault;
use crate::workload::Kind;

/// A set of disabled guards and the run that must detect it.
#[derive(Debug, Clone, Copy)]
pub struct Mutant {
    /// The guards to disable, comma-separated.
    pub guards: &'static str,
    /// The guards that mask the one under test. With only these disabled, the run must not find `expected`.
    pub masking: &'static str,
    /// The number of nodes.
    pub nodes: u64,
    /// The workload. Those of the S3 port all run together, as in their cell.
    pub workload: Kind,
    /// The faults to inject.
    pub nemeses: &'static [Fault],
    /// The allowed fault targets; empty means any.
    pub targets: &'static [&'static str],
    /// The allowed crash and pause points; empty means any.
    pub steps: &'static [&'static str],
    /// The probes to run; empty means the quick ones.
    pub probes: &'static [&'static str],
    /// Settings of the nodes.
    pub settings: &'static [&'static str],
    /// `netns`, `loopback` or none.
    pub net: Option<&'static str>,
    /// The duration of a run in seconds.
    pub time_s: u64,
    /// Operations per second.
    pub rate: u64,
    /// The number of seeds to try before the mutant counts as missed.
    pub tries: u64,
    /// The required finding; empty means any. Needed when a disabled masking guard causes findings of its own.
    pub expected: &'static str,
}

/// The defaults: no faults, 15 seconds, two tries.
const BASE: Mutant = Mutant {
    guards: "",
    masking: "",
    nodes: 3,
    workload: Kind::Set,
    nemeses: &[],
    targets: &[],
    steps: &[],
    probes: &[],
    settings: &[],
    net: None,
    time_s: 15,
    rate: 300,
    tries: 2,
    expected: "",
};

/// Repeats one probe alongside the register workload.
const PROBED: Mutant = Mutant { workload: Kind::Register, nemeses: &[Fault::Probe], ..BASE };
/// Repeats a probe under light load, so that workload requests rarely queue ahead of a stalled put.
const LIGHT_PROBED: Mutant = Mutant { workload: Kind::Set, rate: 10, expected: "wrong-answer", ..PROBED };
/// Requires the probe itself to report the violation.
const STRICT_PROBED: Mutant = Mutant { expected: "wrong-answer", ..PROBED };
/// Settings that collect old versions quickly.
const COLLECTING: &[&str] =
    &["storage.gc_retention_ms=1s", "limits.default_deadline_ms=1s", "storage.flush_interval_ms=300ms"];
/// Settings that purge nearly all of the log as early as possible.
const PURGING: &[&str] =
    &["storage.flush_interval_ms=300ms", "raft.log_retention_entries=1", "raft.purge_batch_entries=1"];
/// Stalls the oracle, so that timestamps are issued out of request order.
const DISORDER: Mutant = Mutant {
    workload: Kind::Register,
    nemeses: &[Fault::LateRequest, Fault::LateRequest],
    steps: &["oracle.proven"],
    ..BASE
};
/// Splits and merges ranges through the planner.
const PLANNED: Mutant = Mutant {
    workload: Kind::Append,
    nemeses: &[Fault::Planner],
    nodes: 5,
    time_s: 30,
    rate: 30,
    net: Some("loopback"),
    tries: 3,
    ..BASE
};

/// The mutants, at least one per guard that is not in `WITHOUT_MUTANT` in `tests.rs`. In a list of guards, the last is under
/// test and the others mask it. The first row is the exception: it disables all read validation together.
///
/// - Mutants without a probe depend on chance, and some probes depend on timing. A starved machine can miss
///   `OwnerGate` and `TxnRefreshAtCommitTimestamp`. It can also fail the control runs of
///   `JobsDisjoint` (moves need longer pauses), `WritersTakeTurns` (throttling starts too late) and
///   `CaughtUpBeforeFence` (commits are slower than the copy).
/// - The eleven guards from `AbsentVersion` on reject what no correct node does, so their probes inject a bug.
/// - `PinsAtOnce`, `CollectBehindFlush`, `ScanBudget`, `FreshAfterWait`, `TruncatedStaysGone`, `VotesInOrder` and
///   `MembersByTheCatalog` show only in a reported value or log line. Their probes prove that the rule is broken, not
///   that a client is harmed.
pub const MUTANTS: &[Mutant] = &[
    Mutant { guards: "TxnReadsValidated,TxnRefresh,TxnRefreshAtCommitTimestamp", workload: Kind::Append, ..BASE },
    Mutant { guards: "TxnReadsValidated", workload: Kind::Append, ..BASE },
    Mutant { guards: "TxnRefresh", workload: Kind::Append, ..BASE },
    Mutant { guards: "TxnRefreshAtCommitTimestamp", workload: Kind::Append, ..BASE },
    Mutant { guards: "TxnTimestampAfterPrepares", workload: Kind::Append, ..BASE },
    Mutant { guards: "LockGate", workload: Kind::Bank, ..BASE },
    Mutant { guards: "ReadsWait", workload: Kind::Bank, ..BASE },
    Mutant { guards: "AboveLast", workload: Kind::Monotonic, ..BASE },
    Mutant { guards: "TimestampsNotKept", workload: Kind::Monotonic, ..BASE },
    Mutant { guards: "CompareGate", workload: Kind::Register, ..BASE },
    Mutant { guards: "IdempotencyGate", workload: Kind::Counter, ..BASE },
    Mutant { guards: "TxnExpiryCounts", workload: Kind::Expiry, ..BASE },
    Mutant { guards: "ReadTimestampIssued", workload: Kind::Expiry, ..BASE },
    Mutant { guards: "SettlePoisons", workload: Kind::Settle, ..BASE },
    Mutant {
        guards: "ObjectConditionsHold",
        workload: Kind::Create,
        rate: 150,
        net: Some("loopback"),
        expected: "not-linearizable",
        time_s: 30,
        ..BASE
    },
    Mutant { guards: "NotAfter", probes: &["too-late"], ..LIGHT_PROBED },
    Mutant {
        guards: "OracleProvesLeadership",
        workload: Kind::Monotonic,
        nemeses: &[Fault::Pause],
        targets: &["default-leader"],
        tries: 3,
        ..BASE
    },
    Mutant { guards: "OwnerGate", workload: Kind::Stale, nemeses: &[Fault::StaleRoutes], ..BASE },
    Mutant { guards: "ComposedGate", probes: &["old-map"], expected: "ownership", ..LIGHT_PROBED },
    Mutant { guards: "ReadFence", probes: &["old-owner"], ..LIGHT_PROBED },
    Mutant { guards: "RegisterFirst", workload: Kind::Expiry, nemeses: &[Fault::LateRequest], ..BASE },
    Mutant { guards: "UnproposedIsRemoved", workload: Kind::Register, nemeses: &[Fault::LateRequest], ..BASE },
    Mutant {
        guards: "WriteFenceGate",
        nemeses: &[Fault::LateRequest, Fault::Move, Fault::Move],
        steps: &["request.routed", "write.timestamped"],
        tries: 4,
        ..BASE
    },
    Mutant {
        guards: "TxnAnswerAfterDecision",
        workload: Kind::Append,
        nemeses: &[Fault::LateTxn, Fault::Kill],
        settings: &["txn.lock_ttl_ms=200ms"],
        ..BASE
    },
    Mutant {
        guards: "BoundToLeadership,AdmittedTerm",
        masking: "BoundToLeadership",
        probes: &["late-write"],
        ..LIGHT_PROBED
    },
    Mutant {
        guards: "AdmittedTerm,BoundToLeadership",
        masking: "AdmittedTerm",
        probes: &["late-write"],
        ..LIGHT_PROBED
    },
    Mutant {
        guards: "TxnRollbackRecord",
        workload: Kind::Append,
        nemeses: &[Fault::LateTxn],
        steps: &["txn.prepare_primary.unsent"],
        settings: &["txn.lock_ttl_ms=200ms"],
        ..BASE
    },
    Mutant {
        guards: "AboveFormerOracle,CeilingRises",
        masking: "AboveFormerOracle",
        expected: "timestamp-back",
        workload: Kind::Monotonic,
        nemeses: &[Fault::Clock, Fault::Leader, Fault::Leader],
        ..BASE
    },
    Mutant {
        guards: "CeilingRises,AboveFormerOracle",
        masking: "CeilingRises",
        expected: "timestamp-back",
        workload: Kind::Monotonic,
        nemeses: &[Fault::Clock, Fault::Leader, Fault::Leader],
        ..BASE
    },
    Mutant { guards: "ReportedWhenDurable", nemeses: &[Fault::Power], targets: &["all"], ..BASE },
    Mutant {
        guards: "TrackWrites,CopyIsEqual",
        masking: "TrackWrites",
        expected: "lost",
        nemeses: &[Fault::Move],
        tries: 3,
        ..BASE
    },
    Mutant {
        guards: "CopyIsEqual,TrackWrites",
        masking: "CopyIsEqual",
        expected: "lost",
        nemeses: &[Fault::Move],
        tries: 3,
        ..BASE
    },
    Mutant { guards: "ReadsInFootprint", probes: &["read-elsewhere"], ..PROBED },
    Mutant { guards: "RecordHorizonMoves", probes: &["forgotten"], ..PROBED },
    Mutant { guards: "ForgottenRecords", probes: &["forgotten"], ..PROBED },
    Mutant { guards: "RetiredJobs", probes: &["late-step"], ..PROBED },
    Mutant { guards: "ForwardAfterHandover", probes: &["no-way-back"], ..PROBED },
    Mutant { guards: "WholeFootprint", probes: &["two-pieces"], ..PROBED },
    Mutant { guards: "AnswersBeforeRouting", probes: &["sent-again"], ..PROBED },
    Mutant { guards: "RouteKeyFirst", probes: &["sent-again"], expected: "wrong-answer", ..PROBED },
    Mutant { guards: "MillisecondsConverted", workload: Kind::Expiry, ..BASE },
    Mutant { guards: "CursorChecked", probes: &["cursor"], ..PROBED },
    Mutant { guards: "TxnHorizon", probes: &["late-commit"], settings: &["txn.max_age_ms=1s"], ..PROBED },
    Mutant { guards: "TxnAttempts", probes: &["two-attempts"], ..PROBED },
    Mutant { guards: "RecordsKept", probes: &["late-put"], ..PROBED },
    Mutant { guards: "TxnRecordsKept", probes: &["late-commit"], ..PROBED },
    Mutant { guards: "TxnRollbackMarker", probes: &["late-lock"], ..PROBED },
    Mutant { guards: "TxnLockLives", probes: &["kept-alive"], settings: &["txn.lock_ttl_ms=2s"], ..PROBED },
    Mutant { guards: "TxnSuccessMarker", probes: &["reused"], ..PROBED },
    Mutant { guards: "HolderNeverParks", probes: &["lock-at-fence"], expected: "wrong-answer", ..PROBED },
    Mutant { guards: "SafePointBehindLocks", probes: &["long-lock"], settings: COLLECTING, time_s: 25, ..PROBED },
    Mutant {
        guards: "WriteFenceGate,SealAfterDrain",
        masking: "WriteFenceGate",
        probes: &["lock-at-seal"],
        expected: "wrong-answer",
        ..PROBED
    },
    Mutant {
        guards: "FloorOfSafePoint",
        probes: &["under-safe-point"],
        settings: COLLECTING,
        time_s: 25,
        ..LIGHT_PROBED
    },
    Mutant {
        guards: "ComposedGate,FloorOfOwnership",
        masking: "ComposedGate",
        probes: &["under-owner"],
        ..LIGHT_PROBED
    },
    Mutant { guards: "MarksRise", probes: &["longer-retention"], settings: COLLECTING, time_s: 45, ..PROBED },
    Mutant { guards: "DestroyOnlyDropped", probes: &["just-added"], expected: "wrong-answer", tries: 3, ..PROBED },
    Mutant { guards: "GoneStaysGone", probes: &["just-removed"], expected: "wrong-answer", tries: 3, ..PROBED },
    Mutant { guards: "UnboundedIsAbove", expected: "unserved", ..BASE },
    Mutant { guards: "CaughtUpBeforeFence", probes: &["left-behind"], expected: "wrong-answer", ..PROBED },
    Mutant {
        guards: "ControlStateApart",
        probes: &["odd-keys"],
        settings: &["storage.flush_interval_ms=300ms"],
        expected: "wrong-answer",
        ..PROBED
    },
    Mutant { guards: "AllAreCapable", probes: &["unable"], ..PROBED },
    Mutant { guards: "HighWaterMark", probes: &["old-build"], ..PROBED },
    Mutant {
        guards: "LeaseTermsFit",
        probes: &["short-promise"],
        settings: &["raft.read_mode=lease"],
        time_s: 25,
        ..PROBED
    },
    Mutant { guards: "LiveJobsBounded", probes: &["too-many"], ..PROBED },
    Mutant { guards: "QuorumStays", probes: &["last-majority"], time_s: 45, ..PROBED },
    Mutant {
        guards: "ProgressWithoutRows",
        probes: &["dead-rows"],
        settings: &["storage.gc_retention_ms=1s", "limits.default_deadline_ms=1s"],
        time_s: 25,
        ..PROBED
    },
    Mutant {
        guards: "LeaseMargin",
        probes: &["drifting-clocks"],
        settings: &[
            "raft.election_min_ms=200ms",
            "raft.election_max_ms=3s",
            "raft.lease_margin_ms=2300ms",
            "raft.read_mode=lease",
        ],
        time_s: 25,
        ..PROBED
    },
    Mutant { guards: "SuspendWatch", probes: &["suspended"], settings: &["raft.read_mode=lease"], ..PROBED },
    Mutant { guards: "ChunkContinues", probes: &["lost-chunk"], settings: &["migration.streams=4"], ..PROBED },
    Mutant { guards: "BelowCeiling", probes: &["ceiling"], ..PROBED },
    Mutant { guards: "CeilingCommitted", probes: &["ceiling"], ..PROBED },
    Mutant { guards: "LogEndNoted", probes: &["cut-log"], ..PROBED },
    Mutant {
        guards: "LogEndNoted,VotesNotLost",
        masking: "LogEndNoted",
        probes: &["lost-log"],
        settings: &["storage.flush_interval_ms=300ms"],
        expected: "wrong-answer",
        ..PROBED
    },
    Mutant { guards: "VotersNotReopened", probes: &["lost-replica"], ..PROBED },
    Mutant { guards: "CaughtUpBeforeVote", probes: &["early-vote"], time_s: 25, ..PROBED },
    Mutant { guards: "TxnSnapshotKept", probes: &["old-snapshot"], settings: COLLECTING, time_s: 25, ..PROBED },
    Mutant { guards: "MovingIsPinned", probes: &["collected"], settings: COLLECTING, time_s: 25, ..PROBED },
    Mutant { guards: "TombstonesStay", probes: &["buried"], settings: COLLECTING, time_s: 25, ..PROBED },
    Mutant {
        guards: "BoundToLeadership,AdmittedTerm,FailedCompareIsRead",
        masking: "BoundToLeadership,AdmittedTerm",
        probes: &["failed-compare"],
        ..LIGHT_PROBED
    },
    Mutant {
        guards: "UnknownSticks",
        probes: &["rejected-retry"],
        settings: &["limits.max_parked_requests=0"],
        time_s: 25,
        ..PROBED
    },
    Mutant { guards: "MoveEpochs", probes: &["late-lift"], time_s: 25, ..PROBED },
    Mutant { guards: "DigestEndsBatch", probes: &["late-digest"], ..PROBED },
    Mutant { guards: "WritersTakeTurns", probes: &["outrun"], time_s: 25, ..PROBED },
    Mutant { guards: "JobHistoryBounded", probes: &["long-history"], time_s: 60, ..PROBED },
    Mutant { guards: "ClientUnknownSticks", probes: &["lost-answer"], ..PROBED },
    Mutant { guards: "ClientBlindWriteOnce", probes: &["lost-unnamed"], ..PROBED },
    Mutant { guards: "BlindWriteOnce", workload: Kind::Once, nemeses: &[Fault::Reset], ..BASE },
    Mutant { guards: "LogInTimestampOrder", expected: "log-order", ..DISORDER },
    Mutant {
        guards: "LogInTimestampOrder,FloorOfNewestVersion",
        masking: "LogInTimestampOrder",
        expected: "hidden-version",
        ..DISORDER
    },
    Mutant {
        guards: "LogInTimestampOrder,MaxCommitTs",
        masking: "LogInTimestampOrder",
        expected: "hidden-version",
        ..DISORDER
    },
    Mutant {
        guards: "LogInTimestampOrder,FloorOfReads",
        masking: "LogInTimestampOrder",
        workload: Kind::Counter,
        expected: "below-compared",
        ..DISORDER
    },
    Mutant { guards: "SnapshotsHeld", workload: Kind::Append, ..BASE },
    Mutant {
        guards: "SafePointAfterRead,HistoryStart",
        masking: "SafePointAfterRead",
        expected: "lost",
        workload: Kind::Expiry,
        nemeses: &[Fault::Leader, Fault::Leader],
        settings: &["storage.gc_retention_ms=1s", "limits.default_deadline_ms=1s", "storage.flush_interval_ms=300ms"],
        time_s: 20,
        ..BASE
    },
    Mutant { guards: "FinishingIsExempt", workload: Kind::Bank, ..BASE },
    Mutant { guards: "JobsDisjoint", nemeses: &[Fault::Move, Fault::Move, Fault::Move], ..BASE },
    Mutant { guards: "AbandonedClearsUp", nemeses: &[Fault::Abandon, Fault::Abandon], ..BASE },
    Mutant { guards: "CursorNamesVersion", probes: &["cut-key"], ..LIGHT_PROBED },
    Mutant {
        guards: "CopyIsEqual,TombstonesTravel",
        masking: "CopyIsEqual",
        expected: "ownership",
        workload: Kind::Clear,
        nemeses: &[Fault::Move, Fault::Move],
        ..BASE
    },
    Mutant { guards: "FreshAfterWait", probes: &["waited"], rate: 1, ..LIGHT_PROBED },
    Mutant { guards: "PendingWhileUnknown", probes: &["unknown-put"], rate: 1, ..LIGHT_PROBED },
    Mutant { guards: "ProofOfThisTerm", probes: &["led-again"], ..STRICT_PROBED },
    Mutant {
        guards: "ProofExpires,ProofCoversTimestamp",
        masking: "ProofExpires",
        probes: &["old-proof"],
        nodes: 5,
        ..LIGHT_PROBED
    },
    Mutant { guards: "OwnerAfterRead", probes: &["slow-scan"], settings: COLLECTING, time_s: 25, ..STRICT_PROBED },
    Mutant { guards: "SafePointAfterRead", probes: &["outlived"], settings: COLLECTING, time_s: 25, ..STRICT_PROBED },
    Mutant { guards: "OneView", probes: &["emptied"], time_s: 25, ..LIGHT_PROBED },
    Mutant { guards: "SealOfThisEpoch", probes: &["old-seal"], time_s: 25, ..LIGHT_PROBED },
    Mutant {
        guards: "ScanBudget",
        probes: &["dead-versions"],
        time_s: 25,
        settings: &["storage.gc_retention_ms=1s", "limits.default_deadline_ms=1s"],
        ..LIGHT_PROBED
    },
    Mutant { guards: "MembersByTheCatalog", probes: &["old-members"], ..LIGHT_PROBED },
    Mutant { guards: "MembersProven", probes: &["deposed"], nodes: 5, time_s: 25, ..LIGHT_PROBED },
    Mutant { guards: "TruncatedStaysGone", probes: &["truncated"], time_s: 25, rate: 1, ..LIGHT_PROBED },
    Mutant { guards: "CommittedWithinLog", probes: &["committed-ahead"], ..STRICT_PROBED },
    Mutant { guards: "VotesInOrder", probes: &["voted-ahead"], ..LIGHT_PROBED },
    Mutant {
        guards: "AppliedIdInBatch",
        probes: &["replayed"],
        settings: &["storage.flush_interval_ms=300ms"],
        time_s: 25,
        rate: 1,
        tries: 3,
        ..LIGHT_PROBED
    },
    Mutant { guards: "CollectBehindFlush", probes: &["swept-unflushed"], settings: COLLECTING, ..LIGHT_PROBED },
    Mutant { guards: "PinsAtOnce", probes: &["swept-pinned"], time_s: 25, settings: COLLECTING, ..LIGHT_PROBED },
    Mutant {
        guards: "SnapshotAsAnnounced",
        probes: &["other-snapshot"],
        settings: PURGING,
        time_s: 25,
        ..LIGHT_PROBED
    },
    Mutant {
        guards: "SnapshotAsAnnounced,SnapshotNotBack",
        masking: "SnapshotAsAnnounced",
        probes: &["older-snapshot"],
        settings: PURGING,
        time_s: 25,
        ..LIGHT_PROBED
    },
    Mutant { guards: "WipedPeerRefused", probes: &["wiped"], ..LIGHT_PROBED },
    Mutant { guards: "DropByInterval", workload: Kind::Bank, ..PLANNED },
    Mutant { guards: "JoinTakesMaximum", expected: "ownership", ..PLANNED },
    Mutant { guards: "AbsentVersion", probes: &["no-version"], ..LIGHT_PROBED },
    Mutant {
        guards: "TxnFinishOfTheAttempt",
        probes: &["earlier-attempt"],
        settings: &["txn.max_age_ms=1s", "txn.lock_ttl_ms=8s"],
        time_s: 25,
        tries: 3,
        ..LIGHT_PROBED
    },
    Mutant { guards: "RoutesTile", probes: &["map-cut"], nodes: 5, ..LIGHT_PROBED },
    Mutant { guards: "DeltaFits", probes: &["change-cut"], nodes: 5, ..LIGHT_PROBED },
    Mutant { guards: "GrantOnce", probes: &["grant-again"], expected: "ownership", ..LIGHT_PROBED },
    Mutant { guards: "PurgeBehindFlush", probes: &["purge-unflushed"], settings: PURGING, ..STRICT_PROBED },
    Mutant { guards: "FreshShard", probes: &["shard-in-use"], ..LIGHT_PROBED },
    Mutant { guards: "ActivateClosed", probes: &["activate-early"], ..LIGHT_PROBED },
    Mutant { guards: "ReleaseFenced", probes: &["release-early"], ..LIGHT_PROBED },
    Mutant { guards: "JobEpochs", probes: &["old-epoch"], ..LIGHT_PROBED },
    Mutant { guards: "ImportClosed", probes: &["late-chunk"], ..LIGHT_PROBED },
];
