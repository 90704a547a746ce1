//! Mutation tests of the harness: it must detect each disabled safety guard.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use tokio_util::sync::CancellationToken;

use crate::analysis::{Results, TWO_MOVES, UNEXPECTED_EXIT, UNNOTICED, WRONG_RESPONSE};
use crate::check::Valid;
use crate::nemesis::Fault;
use crate::ownership::{BELOW_COMPARED, HIDDEN, LED_TWICE, LOG_ORDER};
use crate::run::{DIFFER, LEFT, Paths, STUCK, Test, UNREAD, UNSERVED, run};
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

/// The mutants, at least one per guard that is not in `WITHOUT_MUTANT` below. In a list of guards, the last is under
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
    Mutant { guards: "ClusterVersionReached", probes: &["old-cluster"], time_s: 25, ..PROBED },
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

/// Runs all mutants, or those whose guards contain `only`. Returns the number of missed mutants and failed control
/// runs.
///
/// # Errors
/// If a run cannot start or is interrupted.
pub async fn run_all(paths: &Paths, only: Option<&str>, seed: u64, stop: &CancellationToken) -> Result<usize> {
    let mut missed = 0;
    let mut valid_with_all = BTreeSet::new();
    for mutant in MUTANTS.iter().filter(|mutant| only.is_none_or(|only| mutant.guards.contains(only))) {
        let began = Instant::now();
        // Mutants that share a cell share its control run.
        let whole = test(mutant, seed, "");
        if valid_with_all.insert(serde_json::to_string(&whole)?) {
            let (dir, results) = run(&whole, paths, stop).await?;
            if results.valid != Valid::True {
                missed += 1;
                println!("INVALID with all guards on: {}; {}", whole.name(), dir.display());
            }
        }
        if !mutant.masking.is_empty() {
            let (dir, results) = run(&test(mutant, seed, mutant.masking), paths, stop).await?;
            if detected(&results).is_some_and(|how| how.contains(mutant.expected)) {
                missed += 1;
                println!("FOUND   {} with only {} disabled; {}", mutant.expected, mutant.masking, dir.display());
            }
        }
        let mut found = None;
        for attempt in 0..mutant.tries {
            let test = test(mutant, seed + attempt, mutant.guards);
            let (dir, results) = match acts_in_clients(mutant) {
                true => run_in_subprocess(&test, mutant.guards, paths).await?,
                false => run(&test, paths, stop).await?,
            };
            // An interrupted run always has problems, which must not count as detection.
            ensure!(!stop.is_cancelled(), "interrupted; {} and later mutants were not tested", mutant.guards);
            if let Some(how) = detected(&results).filter(|how| how.contains(mutant.expected)) {
                found = Some((how, dir));
                break;
            }
        }
        let took = began.elapsed().as_secs();
        let cell = test(mutant, seed, mutant.guards).name();
        match found {
            Some((how, dir)) => {
                println!("caught  {:58} by {cell} in {took} s: {how}; {}", mutant.guards, dir.display());
            }
            None => {
                missed += 1;
                println!("MISSED  {:58} by {cell} in {took} s", mutant.guards);
            }
        }
    }
    Ok(missed)
}

/// Whether the mutant disables a client guard, which runs inside the harness.
fn acts_in_clients(mutant: &Mutant) -> bool {
    mutant.guards.split(',').any(|guard| guard.starts_with("Client"))
}

/// Runs a test in a subprocess, because a process reads its disabled guards only at startup.
async fn run_in_subprocess(test: &Test, guards: &str, paths: &Paths) -> Result<(PathBuf, Results)> {
    let mut command = tokio::process::Command::new(std::env::current_exe()?);
    command.arg("run").env(drover_guards::VARIABLE, guards);
    command.arg("--drover").arg(&paths.drover).arg("--store").arg(&paths.store).arg("--work").arg(&paths.work);
    let nemeses: Vec<&str> = test.nemeses.iter().map(|fault| fault.name()).collect();
    let lists = [("--workload", test.workloads.join(",")), ("--nemesis", nemeses.join(","))];
    let more = [("--target", &test.targets), ("--step", &test.steps), ("--probe", &test.probes)];
    let more = more.into_iter().map(|(name, values)| (name, values.join(",")));
    let settings = test.settings.iter().map(|setting| ("--set", setting.clone()));
    let net = test.net.iter().map(|net| ("--net", net.clone()));
    let all = lists.into_iter().chain(more).chain(settings).chain(net);
    for (name, value) in all.filter(|(_, value)| !value.is_empty()) {
        command.args([name, &value]);
    }
    let numbers = [
        ("--time", test.time_s),
        ("--rate", test.rate),
        ("--nodes", test.nodes),
        ("--clients", test.clients),
        ("--seed", test.seed),
    ];
    for (name, number) in numbers {
        command.args([name, &number.to_string()]);
    }
    let output = command.stderr(Stdio::inherit()).kill_on_drop(true).output().await.context("running a subprocess")?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let dir = PathBuf::from(stdout.lines().last().context("the subprocess printed nothing")?);
    let results = std::fs::read_to_string(dir.join("results.json")).with_context(|| dir.display().to_string())?;
    Ok((dir, serde_json::from_str(&results)?))
}

/// Prefixes of the problems that count as detection, with their short names.
const DETECTIONS: [(&str, &str); 9] = [
    (UNSERVED, "unserved"),
    (UNREAD, "unreadable"),
    (TWO_MOVES, "two-moves"),
    (UNNOTICED, "unnoticed"),
    (STUCK, "stuck"),
    (LEFT, "left"),
    (UNEXPECTED_EXIT, "ended"),
    (WRONG_RESPONSE, "wrong-answer"),
    (DIFFER, "replicas-differ"),
];

/// Prefixes and short names of specific log findings. All other log findings are named `ownership`.
const LOG_DETECTIONS: [(&str, &str); 4] = [
    (LED_TWICE, "led-twice"),
    (LOG_ORDER, "log-order"),
    (HIDDEN, "hidden-version"),
    (BELOW_COMPARED, "below-compared"),
];

/// Lists the kinds of findings that count as detection, if any. Unready nodes and unexpected warnings do not count: a
/// checker must see the violation.
fn detected(results: &Results) -> Option<String> {
    let of_workloads = results.workloads.values().flat_map(|verdict| &verdict.findings);
    let mut names: Vec<&str> = of_workloads.chain(&results.timestamps).map(|finding| finding.name.as_str()).collect();
    let by_logs = results.ownership.iter().flat_map(|found| &found.problems);
    names.extend(by_logs.map(|problem| {
        LOG_DETECTIONS.iter().find(|(begin, _)| problem.starts_with(begin)).map_or("ownership", |(_, name)| name)
    }));
    let name_of =
        |problem: &String| DETECTIONS.iter().find(|(begin, _)| problem.starts_with(begin)).map(|(_, name)| *name);
    names.extend(results.problems.iter().filter_map(name_of));
    names.sort_unstable();
    names.dedup();
    (!names.is_empty()).then(|| names.join(", "))
}

fn texts(of: &[&str]) -> Vec<String> {
    of.iter().map(|text| (*text).to_owned()).collect()
}

/// Builds a mutant's test with the guards in `out` disabled.
fn test(mutant: &Mutant, seed: u64, out: &str) -> Test {
    let s3 = Kind::S3.contains(&mutant.workload);
    let kinds = if s3 { Kind::S3 } else { &[mutant.workload] };
    Test {
        workloads: kinds.iter().map(|kind| kind.name().to_owned()).collect(),
        s3,
        nemeses: mutant.nemeses.to_vec(),
        time_s: mutant.time_s,
        rate: mutant.rate,
        nodes: mutant.nodes,
        clients: 12,
        seed,
        targets: texts(mutant.targets),
        steps: texts(mutant.steps),
        probes: texts(mutant.probes),
        // A node that stops a diverged replica would hide it from the checkers under test.
        settings: [texts(&["storage.scrub_interval_ms=0"]), texts(mutant.settings)].concat(),
        net: mutant.net.map(str::to_owned),
        environment: if out.is_empty() { Vec::new() } else { vec![format!("DROVER_GUARDS_OFF={out}")] },
        ..Test::default()
    }
}

/// Checks that the server binary supports disabling guards.
///
/// # Errors
/// If it does not, or cannot be read.
pub fn check_binary(path: &Path) -> Result<()> {
    let bytes = std::fs::read(path).with_context(|| path.display().to_string())?;
    let name = b"DROVER_GUARDS_OFF";
    ensure!(
        bytes.windows(name.len()).any(|window| window == name),
        "{} cannot disable guards: build it with --features drover-guards/fault-injection",
        path.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use drover_guards::{CrashPoint, Guard};

    use super::*;
    use crate::nemesis::{Probe, Target};

    #[test]
    fn mutants_have_valid_names_and_limits() {
        let mut seen = BTreeSet::new();
        for mutant in MUTANTS {
            assert!(seen.insert(mutant.guards), "duplicate mutant {}", mutant.guards);
            for guard in mutant.guards.split(',') {
                assert!(Guard::by_name(guard).is_some(), "unknown guard {guard}");
            }
            assert!(mutant.targets.iter().all(|target| Target::by_name(target).is_some()), "{}", mutant.guards);
            assert!(mutant.probes.iter().all(|probe| Probe::by_name(probe).is_some()), "{}", mutant.guards);
            assert!(mutant.steps.iter().all(|step| step.parse::<CrashPoint>().is_ok()), "{}", mutant.guards);
            assert!(mutant.time_s <= 60 && mutant.tries > 0);
        }
    }

    /// Guards that only their witness tests cover. The planner checks the same conditions before it proposes a command,
    /// or the harm needs an interleaving that no nemesis forces.
    const WITHOUT_MUTANT: &[Guard] = &[
        // No probe lets vote polls through a partition, or holds a forwarded read until its value has expired.
        Guard::VotesCounted,
        Guard::SenderCountPrecedesTimestamp,
        // No fault lets a restored node elect a leader before its witness returns.
        Guard::ForkRefused,
        Guard::PurgedHistoryCompared,
        // No workload sends a source's timestamps to its promoted standby.
        Guard::SourceTimestampsRefused,
        // No probe restarts a voter with shorter timers while an isolated leader holds its lease.
        Guard::SilentAfterRestart,
        // No probe restores an image while a replica joins.
        Guard::RejoinFencesNumbers,
        // No fault moves a data directory, or fails the calls of every node at once. The sweep of disk faults does.
        Guard::DirectoryEntered,
        Guard::SuspicionRetried,
        // No mutant restores a disk while its leader is down, or runs a node twice.
        Guard::StampChecked,
        Guard::StampsDurable,
        Guard::StampRisesWhenConnected,
        Guard::CopyRefused,
        // No mutant uses an old release, a revert, or more of a port than S3's conditions.
        Guard::PeerVersionChecked,
        Guard::BodyVerified,
        Guard::ObjectKeysVerbatim,
        Guard::PagesConfined,
        Guard::RevokedKeyForgotten,
        Guard::SignatureVerified,
        Guard::RevertKeepsNewerObject,
        Guard::IncompleteEntriesWait,
        Guard::OwnWritesByMarker,
        Guard::TxnSpansResolved,
        Guard::TxnPrimaryCompared,
        Guard::TxnPrimaryFollowed,
        Guard::TxnAbortMarker,
        Guard::TxnRollbackKept,
        Guard::TxnRolesWaitForVersion,
        Guard::FailedJobRolledBack,
        Guard::JobWritesAuthorized,
        Guard::LostCommitSettled,
        Guard::ForwardedOutcomeKept,
        Guard::LateForwardRefused,
        Guard::GuardingRowValidated,
        Guard::LeaseBoundsCommit,
        Guard::OverdueRowDeleted,
        Guard::KeptHistoryRises,
        Guard::KeptHistoryPinned,
        Guard::KeptHistoryTravels,
        Guard::WatchedKeyUnchanged,
        Guard::WaitFromSnapshot,
        Guard::WaiterAwaitsCommit,
        Guard::RevisionsValidated,
        Guard::CompactedRevisionRefused,
        Guard::OutageSparesLeases,
        Guard::SweepSparesLive,
        Guard::IndexFollowsItem,
        Guard::ReceiptIsLatest,
        Guard::OnlyWholeBodyPublished,
        Guard::SweptBlobUnpublished,
        Guard::SweeperSparesObjects,
        Guard::MissingChunkFailsRead,
        Guard::UploadEndsOnce,
        Guard::CompletedPartsMatch,
        Guard::BucketOutlastsLeases,
        Guard::MarkerOutlastsWriter,
        // A snapshot that is served too late still has the right values.
        Guard::ProofExpires,
        // No mutant renews a key just as it expires.
        Guard::ExpiredReadAgain,
        // No mutant runs an adoption.
        Guard::ProofCoversMap,
        Guard::KeyspaceVersionRequired,
        Guard::SwitchInItsPause,
        Guard::SwitchAfterDrain,
        Guard::AdoptionHoldsFloor,
        Guard::AdoptionVerified,
        Guard::BackupParentHeld,
        Guard::RestoreAfterItsTime,
        Guard::RestoreFenced,
        Guard::PruneReadsTwice,
        Guard::BackupChecksums,
        Guard::RecoveryNewestOwner,
        Guard::RecoveryReportsDoubt,
        Guard::RecoveryTimeRises,
        Guard::RecoveryNewCluster,
        Guard::RecoveryBlocksStart,
        Guard::UntrustedStaysOut,
        Guard::FilesOutlastRebuild,
        Guard::SnapshotVerifiedAtSource,
        Guard::RemoveOnlyUnusedGroup,
        Guard::PlanIsCurrent,
        Guard::JoinOneShard,
        Guard::MergeOneShard,
        Guard::JoinBehindLocks,
        Guard::JoinUnpinned,
        Guard::JoinAllPieces,
        Guard::NeighbourHeld,
        Guard::BatchSeesDeletes,
        // No workload fragments a watched transaction, derives expiries or takes locks.
        Guard::ResumeDropsFragment,
        Guard::WriteCancelsExpiry,
        Guard::LockOwnerChecked,
        // No workload races a hold with garbage collection or reads changes.
        Guard::FloorBehindHolds,
        Guard::HoldAboveFloor,
        Guard::FirstFloorIsRecent,
        Guard::SafePointBehindFloor,
        Guard::ChangesKeptFromStart,
        // No mutant sets a timestamp step.
        Guard::StepInOracle,
        Guard::StepInBatch,
        Guard::UnknownKeyspaceHasStep,
        Guard::CommitHasRevision,
        // A lock that expires early or late only aborts or delays transactions.
        Guard::LockTimeIsFresh,
        // No mutant uses large values, an older release or an adoption.
        Guard::AtomicBytesReserved,
        Guard::AtomicWaitsForVersion,
        Guard::WriteReadsBothSides,
        // No mutant moves a range that is large enough for table files.
        Guard::TableBeforeEntry,
        Guard::TableOutlivesEntry,
        Guard::TableVerified,
        Guard::FlushBeforeIngest,
        Guard::TableOfThisShard,
        // No mutant runs a watch.
        Guard::WatchWaitsForLocks,
        Guard::WatchWaitsForAllParts,
        Guard::WatchIndexComplete,
        Guard::UnlistedWritesWalked,
        // No mutant counts large values.
        Guard::HeadsCatchUp,
        // No workload falsifies a store, or delays a digest for a whole compaction.
        Guard::LateDigestAbstains,
        Guard::CopiesSettleNoDispute,
        // These need a race within one step of a sweep, or an older release on a newer store.
        Guard::SpansCatchUp,
        Guard::OldSnapshotsIgnoreSpans,
        Guard::SpansMatchApplied,
        // These need a follower that is suspended at one step.
        Guard::StandbyWritesFenced,
        Guard::FollowerCommandsFenced,
        // No mutant runs on aged data, or holds one keyspace.
        Guard::RunsCatchUp,
        Guard::RunsOnlyForLaterReads,
        Guard::HeldKeyspacesKept,
    ];

    #[test]
    fn every_guard_has_its_own_mutant_or_is_listed() {
        let under_test =
            |mutant: &Mutant| mutant.guards.strip_prefix(mutant.masking).map(|rest| rest.trim_matches(','));
        for guard in Guard::ALL {
            let has_mutant = MUTANTS.iter().any(|mutant| under_test(mutant) == Some(guard.name()));
            assert_ne!(has_mutant, WITHOUT_MUTANT.contains(guard), "{}", guard.name());
        }
        for mutant in MUTANTS {
            assert!(mutant.masking.is_empty() || !mutant.expected.is_empty(), "{}", mutant.guards);
        }
    }
}
