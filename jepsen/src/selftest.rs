//! Runs that must be found wrong: servers with a guard taken out.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use tokio_util::sync::CancellationToken;

use crate::check::Valid;
use crate::judge::{ANSWERED_WRONGLY, ENDED, Results, TWO_MOVES, UNNOTICED};
use crate::nemesis::Fault;
use crate::ownership::{BELOW_COMPARED, HIDDEN, LED_TWICE, LOG_ORDER};
use crate::run::{DIFFER, LEFT, Places, STUCK, Test, UNREAD, UNSERVED, run};
use crate::workload::Kind;

/// A guard, and the run that must notice that it is missing.
#[derive(Debug, Clone, Copy)]
pub struct Mutant {
    /// The guards that are taken out, with commas between them.
    pub guards: &'static str,
    /// Those of them that stand in front of the one that is meant. With these alone out, what the run is `by` must not be found.
    pub in_front: &'static str,
    /// How many nodes.
    pub nodes: u64,
    /// What clients do.
    pub workload: Kind,
    /// What breaks.
    pub nemeses: &'static [Fault],
    /// Whom it meets; empty: anybody.
    pub targets: &'static [&'static str],
    /// At which steps nodes crash or stand still; empty: at all.
    pub steps: &'static [&'static str],
    /// What is asked; empty: everything that is quick.
    pub probes: &'static [&'static str],
    /// Settings of the nodes.
    pub settings: &'static [&'static str],
    /// `netns`, `loopback` or none.
    pub net: Option<&'static str>,
    /// Seconds of a run.
    pub time_s: u64,
    /// Operations a second.
    pub rate: u64,
    /// Runs with other seeds before it counts as not found.
    pub tries: u64,
    /// What has to be found; empty: anything. Where another guard is out that would be found by itself.
    pub by: &'static str,
}

/// Without faults, for 15 seconds, twice.
const QUIET: Mutant = Mutant {
    guards: "",
    in_front: "",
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
    by: "",
};

/// One question, again and again, beside clients of registers.
const ASKED: Mutant = Mutant { workload: Kind::Register, nemeses: &[Fault::Probe], ..QUIET };
/// A question about a put that stands still, beside clients that seldom stand in front of it.
const LATE: Mutant = Mutant { workload: Kind::Set, rate: 10, by: "wrong-answer", ..ASKED };
/// A question whose own answer has to be wrong.
const WRONGLY: Mutant = Mutant { by: "wrong-answer", ..ASKED };
/// Old versions are gone from the files soon.
const COLLECTING: &[&str] =
    &["storage.gc_retention_ms=1s", "limits.default_deadline_ms=1s", "storage.flush_interval_ms=300ms"];
/// Nearly all of the log is purged as soon as it may be.
const PURGING: &[&str] =
    &["storage.flush_interval_ms=300ms", "raft.log_retention_entries=1", "raft.purge_batch_entries=1"];
/// Timestamps are issued late, and so not in the order in which they were asked for.
const DISORDER: Mutant = Mutant {
    workload: Kind::Register,
    nemeses: &[Fault::LateRequest, Fault::LateRequest],
    steps: &["oracle.proven"],
    ..QUIET
};

/// The mutants that are found.
pub const MUTANTS: &[Mutant] = &[
    Mutant { guards: "TxnReadsValidated,TxnRefresh,TxnRefreshAtCommitTimestamp", workload: Kind::Append, ..QUIET },
    Mutant { guards: "TxnReadsValidated", workload: Kind::Append, ..QUIET },
    Mutant { guards: "TxnRefresh", workload: Kind::Append, ..QUIET },
    Mutant { guards: "TxnRefreshAtCommitTimestamp", workload: Kind::Append, ..QUIET },
    Mutant { guards: "TxnTimestampAfterPrepares", workload: Kind::Append, ..QUIET },
    Mutant { guards: "LockGate", workload: Kind::Bank, ..QUIET },
    Mutant { guards: "ReadsWait", workload: Kind::Bank, ..QUIET },
    Mutant { guards: "AboveLast", workload: Kind::Monotonic, ..QUIET },
    Mutant { guards: "TimestampsNotKept", workload: Kind::Monotonic, ..QUIET },
    Mutant { guards: "CompareGate", workload: Kind::Register, ..QUIET },
    Mutant { guards: "IdempotencyGate", workload: Kind::Counter, ..QUIET },
    Mutant { guards: "TxnExpiryCounts", workload: Kind::Expiry, ..QUIET },
    Mutant { guards: "ReadTimestampIssued", workload: Kind::Expiry, ..QUIET },
    Mutant { guards: "SettlePoisons", workload: Kind::Settle, ..QUIET },
    Mutant { guards: "NotAfter", probes: &["too-late"], ..LATE },
    Mutant {
        guards: "OracleProvesLeadership",
        workload: Kind::Monotonic,
        nemeses: &[Fault::Pause],
        targets: &["default-leader"],
        tries: 3,
        ..QUIET
    },
    Mutant { guards: "OwnerGate", workload: Kind::Stale, nemeses: &[Fault::StaleRoutes], ..QUIET },
    Mutant { guards: "ComposedGate", probes: &["old-map"], by: "ownership", ..LATE },
    Mutant { guards: "ReadFence", probes: &["old-owner"], ..LATE },
    Mutant { guards: "RegisterFirst", workload: Kind::Expiry, nemeses: &[Fault::LateRequest], ..QUIET },
    Mutant { guards: "UnproposedIsRemoved", workload: Kind::Register, nemeses: &[Fault::LateRequest], ..QUIET },
    Mutant {
        guards: "WriteFenceGate",
        nemeses: &[Fault::LateRequest, Fault::Move, Fault::Move],
        steps: &["request.routed", "write.timestamped"],
        tries: 4,
        ..QUIET
    },
    Mutant {
        guards: "TxnAnswerAfterDecision",
        workload: Kind::Append,
        nemeses: &[Fault::LateTxn, Fault::Kill],
        settings: &["txn.lock_ttl_ms=200ms"],
        ..QUIET
    },
    Mutant { guards: "BoundToLeadership,AdmittedTerm", in_front: "BoundToLeadership", probes: &["late-write"], ..LATE },
    Mutant { guards: "AdmittedTerm,BoundToLeadership", in_front: "AdmittedTerm", probes: &["late-write"], ..LATE },
    Mutant {
        guards: "TxnRollbackRecord",
        workload: Kind::Append,
        nemeses: &[Fault::LateTxn],
        steps: &["txn.prepare_primary.unsent"],
        settings: &["txn.lock_ttl_ms=200ms"],
        ..QUIET
    },
    Mutant {
        guards: "AboveFormerOracle,CeilingRises",
        in_front: "AboveFormerOracle",
        by: "timestamp-back",
        workload: Kind::Monotonic,
        nemeses: &[Fault::Clock, Fault::Leader, Fault::Leader],
        ..QUIET
    },
    Mutant {
        guards: "CeilingRises,AboveFormerOracle",
        in_front: "CeilingRises",
        by: "timestamp-back",
        workload: Kind::Monotonic,
        nemeses: &[Fault::Clock, Fault::Leader, Fault::Leader],
        ..QUIET
    },
    Mutant { guards: "ReportedWhenDurable", nemeses: &[Fault::Power], targets: &["all"], ..QUIET },
    Mutant {
        guards: "TrackWrites,CopyIsEqual",
        in_front: "TrackWrites",
        by: "lost",
        nemeses: &[Fault::Move],
        tries: 3,
        ..QUIET
    },
    Mutant {
        guards: "CopyIsEqual,TrackWrites",
        in_front: "CopyIsEqual",
        by: "lost",
        nemeses: &[Fault::Move],
        tries: 3,
        ..QUIET
    },
    Mutant { guards: "ReadsInFootprint", probes: &["read-elsewhere"], ..ASKED },
    Mutant { guards: "RecordHorizonMoves", probes: &["forgotten"], ..ASKED },
    Mutant { guards: "ForgottenRecords", probes: &["forgotten"], ..ASKED },
    Mutant { guards: "RetiredJobs", probes: &["late-step"], ..ASKED },
    Mutant { guards: "ForwardAfterHandover", probes: &["no-way-back"], ..ASKED },
    Mutant { guards: "WholeFootprint", probes: &["two-pieces"], ..ASKED },
    Mutant { guards: "AnswersBeforeRouting", probes: &["sent-again"], ..ASKED },
    Mutant { guards: "RouteKeyFirst", probes: &["sent-again"], by: "wrong-answer", ..ASKED },
    Mutant { guards: "MillisecondsConverted", workload: Kind::Expiry, ..QUIET },
    Mutant { guards: "CursorChecked", probes: &["cursor"], ..ASKED },
    Mutant { guards: "TxnHorizon", probes: &["late-commit"], settings: &["txn.max_age_ms=1s"], ..ASKED },
    Mutant { guards: "TxnAttempts", probes: &["two-attempts"], ..ASKED },
    Mutant { guards: "RecordsKept", probes: &["late-put"], ..ASKED },
    Mutant { guards: "TxnRecordsKept", probes: &["late-commit"], ..ASKED },
    Mutant { guards: "TxnRollbackMarker", probes: &["late-lock"], ..ASKED },
    Mutant { guards: "TxnLockLives", probes: &["kept-alive"], settings: &["txn.lock_ttl_ms=2s"], ..ASKED },
    Mutant { guards: "TxnSuccessMarker", probes: &["reused"], ..ASKED },
    Mutant { guards: "HolderNeverParks", probes: &["lock-at-fence"], by: "wrong-answer", ..ASKED },
    Mutant { guards: "SafePointBehindLocks", probes: &["long-lock"], settings: COLLECTING, time_s: 25, ..ASKED },
    Mutant {
        guards: "WriteFenceGate,SealAfterDrain",
        in_front: "WriteFenceGate",
        probes: &["lock-at-seal"],
        by: "wrong-answer",
        ..ASKED
    },
    Mutant { guards: "FloorOfSafePoint", probes: &["under-safe-point"], settings: COLLECTING, time_s: 25, ..LATE },
    Mutant { guards: "ComposedGate,FloorOfOwnership", in_front: "ComposedGate", probes: &["under-owner"], ..LATE },
    Mutant { guards: "MarksRise", probes: &["longer-retention"], settings: COLLECTING, time_s: 45, ..ASKED },
    Mutant { guards: "DestroyOnlyDropped", probes: &["just-come"], by: "wrong-answer", tries: 3, ..ASKED },
    Mutant { guards: "GoneStaysGone", probes: &["just-gone"], by: "wrong-answer", tries: 3, ..ASKED },
    Mutant {
        guards: "StoredVoteLeadsNothing",
        workload: Kind::Register,
        nemeses: &[Fault::Kill],
        targets: &["all"],
        by: "led-twice",
        ..QUIET
    },
    Mutant { guards: "UnboundedIsAbove", by: "unserved", ..QUIET },
    Mutant { guards: "CaughtUpBeforeFence", probes: &["left-behind"], by: "wrong-answer", ..ASKED },
    Mutant {
        guards: "ControlStateApart",
        probes: &["odd-keys"],
        settings: &["storage.flush_interval_ms=300ms"],
        by: "wrong-answer",
        ..ASKED
    },
    Mutant { guards: "AllAreCapable", probes: &["unable"], ..ASKED },
    Mutant { guards: "HighWaterMark", probes: &["old-build"], ..ASKED },
    Mutant { guards: "LeaseTermsFit", probes: &["short-promise"], ..ASKED },
    Mutant { guards: "LiveJobsBounded", probes: &["too-many"], ..ASKED },
    Mutant { guards: "QuorumStays", probes: &["last-majority"], time_s: 45, ..ASKED },
    Mutant {
        guards: "ProgressWithoutRows",
        probes: &["dead-rows"],
        settings: &["storage.gc_retention_ms=1s", "limits.default_deadline_ms=1s"],
        time_s: 25,
        ..ASKED
    },
    Mutant {
        guards: "SilentAfterRestart",
        probes: &["old-leader"],
        settings: &["raft.election_min_ms=200ms", "raft.election_max_ms=4s", "raft.lease_margin_ms=400ms"],
        time_s: 25,
        ..ASKED
    },
    Mutant {
        guards: "LateAnswersAreOld",
        probes: &["late-answers"],
        settings: &["raft.election_min_ms=200ms", "raft.election_max_ms=1200ms"],
        // What is held back comes at once when it may, and not when it is sent again.
        net: Some("loopback"),
        time_s: 45,
        tries: 3,
        ..ASKED
    },
    Mutant {
        guards: "LeaseMargin",
        probes: &["drifting-clocks"],
        settings: &["raft.election_min_ms=200ms", "raft.election_max_ms=3s", "raft.lease_margin_ms=2300ms"],
        time_s: 25,
        ..ASKED
    },
    Mutant { guards: "SuspendWatch", probes: &["suspended"], settings: &["oracle.ceiling_ahead_ms=10s"], ..ASKED },
    Mutant { guards: "ChunkContinues", probes: &["lost-chunk"], settings: &["migration.streams=4"], ..ASKED },
    Mutant { guards: "BelowCeiling", probes: &["ceiling"], settings: &["oracle.ceiling_ahead_ms=10s"], ..ASKED },
    Mutant { guards: "CeilingCommitted", probes: &["ceiling"], settings: &["oracle.ceiling_ahead_ms=10s"], ..ASKED },
    Mutant { guards: "LogEndNoted", probes: &["cut-log"], ..ASKED },
    Mutant {
        guards: "LogEndNoted,VotesNotLost",
        in_front: "LogEndNoted",
        probes: &["lost-log"],
        settings: &["storage.flush_interval_ms=300ms"],
        by: "wrong-answer",
        ..ASKED
    },
    Mutant { guards: "VotersNotReopened", probes: &["lost-replica"], ..ASKED },
    Mutant { guards: "CaughtUpBeforeVote", probes: &["early-vote"], time_s: 25, ..ASKED },
    Mutant { guards: "ClusterVersionReached", probes: &["old-cluster"], time_s: 25, ..ASKED },
    Mutant { guards: "TxnSnapshotKept", probes: &["old-snapshot"], settings: COLLECTING, time_s: 25, ..ASKED },
    Mutant { guards: "MovingIsPinned", probes: &["collected"], settings: COLLECTING, time_s: 25, ..ASKED },
    Mutant { guards: "TombstonesStay", probes: &["buried"], settings: COLLECTING, time_s: 25, ..ASKED },
    Mutant {
        guards: "BoundToLeadership,AdmittedTerm,FailedCompareIsRead",
        in_front: "BoundToLeadership,AdmittedTerm",
        probes: &["failed-compare"],
        ..LATE
    },
    Mutant {
        guards: "UnknownSticks",
        probes: &["turned-away"],
        settings: &["limits.max_parked_requests=0"],
        time_s: 25,
        ..ASKED
    },
    Mutant { guards: "MoveEpochs", probes: &["late-lift"], time_s: 25, ..ASKED },
    Mutant { guards: "DigestEndsBatch", probes: &["late-digest"], ..ASKED },
    Mutant { guards: "WritersTakeTurns", probes: &["outrun"], time_s: 25, ..ASKED },
    Mutant { guards: "JobHistoryBounded", probes: &["long-history"], time_s: 60, ..ASKED },
    Mutant { guards: "ClientUnknownSticks", probes: &["lost-answer"], ..ASKED },
    Mutant { guards: "ClientBlindWriteOnce", probes: &["lost-unnamed"], ..ASKED },
    Mutant { guards: "BlindWriteOnce", workload: Kind::Once, nemeses: &[Fault::Reset], ..QUIET },
    Mutant { guards: "LogInTimestampOrder", by: "log-order", ..DISORDER },
    Mutant {
        guards: "LogInTimestampOrder,FloorOfNewestVersion",
        in_front: "LogInTimestampOrder",
        by: "hidden-version",
        ..DISORDER
    },
    Mutant {
        guards: "LogInTimestampOrder,MaxCommitTs",
        in_front: "LogInTimestampOrder",
        by: "hidden-version",
        ..DISORDER
    },
    Mutant {
        guards: "LogInTimestampOrder,FloorOfReads",
        in_front: "LogInTimestampOrder",
        workload: Kind::Counter,
        by: "below-compared",
        ..DISORDER
    },
    Mutant { guards: "SnapshotsHeld", workload: Kind::Append, ..QUIET },
    Mutant {
        guards: "SafePointAfterRead,HistoryStart",
        in_front: "SafePointAfterRead",
        by: "lost",
        workload: Kind::Expiry,
        nemeses: &[Fault::Leader, Fault::Leader],
        settings: &["storage.gc_retention_ms=1s", "limits.default_deadline_ms=1s", "storage.flush_interval_ms=300ms"],
        time_s: 20,
        ..QUIET
    },
    Mutant {
        guards: "SilentAfterRestart,NoLeaderResume",
        in_front: "SilentAfterRestart",
        by: "stuck",
        workload: Kind::Register,
        nemeses: &[Fault::Kill],
        targets: &["all"],
        settings: &["raft.election_min_ms=2s", "raft.election_max_ms=4s"],
        time_s: 25,
        ..QUIET
    },
    Mutant { guards: "SettlingIsExempt", workload: Kind::Bank, ..QUIET },
    Mutant { guards: "JobsDisjoint", nemeses: &[Fault::Move, Fault::Move, Fault::Move], ..QUIET },
    Mutant { guards: "AbandonedClearsUp", nemeses: &[Fault::Abandon, Fault::Abandon], ..QUIET },
    Mutant { guards: "CursorNamesVersion", probes: &["cut-key"], ..LATE },
    Mutant {
        guards: "CopyIsEqual,TombstonesTravel",
        in_front: "CopyIsEqual",
        by: "ownership",
        workload: Kind::Clear,
        nemeses: &[Fault::Move, Fault::Move],
        ..QUIET
    },
    Mutant { guards: "FreshAfterWait", probes: &["waited"], rate: 1, ..LATE },
    Mutant { guards: "PendingWhileUnknown", probes: &["unknown-put"], rate: 1, ..LATE },
    Mutant { guards: "ProofOfThisTerm", probes: &["led-again"], settings: &["oracle.ceiling_ahead_ms=10s"], ..WRONGLY },
    Mutant { guards: "OwnerAfterRead", probes: &["slow-scan"], settings: COLLECTING, time_s: 25, ..WRONGLY },
    Mutant { guards: "SafePointAfterRead", probes: &["outlived"], settings: COLLECTING, time_s: 25, ..WRONGLY },
    Mutant { guards: "OneView", probes: &["emptied"], time_s: 25, ..LATE },
    Mutant { guards: "SealOfThisCourse", probes: &["old-seal"], time_s: 25, ..LATE },
    Mutant {
        guards: "ScanBudget",
        probes: &["long-look"],
        time_s: 25,
        settings: &["storage.gc_retention_ms=1s", "limits.default_deadline_ms=1s"],
        ..LATE
    },
    Mutant { guards: "MembersByTheCatalog", probes: &["old-members"], ..LATE },
    Mutant { guards: "MembersProven", probes: &["deposed"], nodes: 5, time_s: 25, ..LATE },
    Mutant { guards: "TruncatedStaysGone", probes: &["truncated"], time_s: 25, rate: 1, ..LATE },
    Mutant { guards: "CommittedWithinLog", probes: &["committed-ahead"], ..WRONGLY },
    Mutant { guards: "VotesInOrder", probes: &["voted-ahead"], ..LATE },
    Mutant {
        guards: "AppliedIdInBatch",
        probes: &["replayed"],
        settings: &["storage.flush_interval_ms=300ms"],
        time_s: 25,
        rate: 1,
        tries: 3,
        ..LATE
    },
    Mutant { guards: "CollectBehindFlush", probes: &["swept-unflushed"], settings: COLLECTING, ..LATE },
    Mutant { guards: "PinsAtOnce", probes: &["swept-pinned"], time_s: 25, settings: COLLECTING, ..LATE },
    Mutant { guards: "SnapshotAsAnnounced", probes: &["other-snapshot"], settings: PURGING, time_s: 25, ..LATE },
    Mutant {
        guards: "SnapshotAsAnnounced,SnapshotNotBack",
        in_front: "SnapshotAsAnnounced",
        probes: &["older-snapshot"],
        settings: PURGING,
        time_s: 25,
        ..LATE
    },
    Mutant { guards: "WipedPeerRefused", probes: &["wiped"], ..LATE },
    Mutant { guards: "AbsentVersion", probes: &["no-version"], ..LATE },
    Mutant {
        guards: "TxnFinishOfTheAttempt",
        probes: &["earlier-attempt"],
        settings: &["txn.max_age_ms=1s", "txn.lock_ttl_ms=8s"],
        time_s: 25,
        tries: 3,
        ..LATE
    },
    Mutant { guards: "RoutesTile", probes: &["map-cut"], nodes: 5, ..LATE },
    Mutant { guards: "DeltaFits", probes: &["change-cut"], nodes: 5, ..LATE },
    Mutant { guards: "GrantOnce", probes: &["grant-again"], by: "ownership", ..LATE },
    Mutant { guards: "PurgeBehindFlush", probes: &["purge-unflushed"], settings: PURGING, ..WRONGLY },
    Mutant { guards: "FreshShard", probes: &["shard-in-use"], ..LATE },
    Mutant { guards: "ActivateClosed", probes: &["activate-early"], ..LATE },
    Mutant { guards: "ReleaseFenced", probes: &["release-early"], ..LATE },
    Mutant { guards: "JobEpochs", probes: &["old-epoch"], ..LATE },
    Mutant { guards: "ImportClosed", probes: &["late-chunk"], ..LATE },
];

/// Runs every mutant, or those whose guards contain `only`; how many were not found.
///
/// # Errors
/// If one cannot be run or is stopped, or the binary is none whose guards can be taken out.
pub async fn run_all(places: &Places, only: Option<&str>, seed: u64, stop: &CancellationToken) -> Result<usize> {
    let mut missed = 0;
    let mut valid_with_all = BTreeSet::new();
    for mutant in MUTANTS.iter().filter(|mutant| only.is_none_or(|only| mutant.guards.contains(only))) {
        let began = Instant::now();
        // Once for all mutants of a cell.
        let whole = test(mutant, seed, "");
        if valid_with_all.insert(serde_json::to_string(&whole)?) {
            let (dir, results) = run(&whole, places, stop).await?;
            if results.valid != Valid::True {
                missed += 1;
                println!("INVALID with all guards on: {}; {}", whole.name(), dir.display());
            }
        }
        if !mutant.in_front.is_empty() {
            let (dir, results) = run(&test(mutant, seed, mutant.in_front), places, stop).await?;
            if noticed(&results).is_some_and(|how| how.contains(mutant.by)) {
                missed += 1;
                println!("FOUND   {} with only {} out; {}", mutant.by, mutant.in_front, dir.display());
            }
        }
        let mut found = None;
        for attempt in 0..mutant.tries {
            let test = test(mutant, seed + attempt, mutant.guards);
            let (dir, results) = match acts_in_clients(mutant) {
                true => run_apart(&test, mutant.guards, places).await?,
                false => run(&test, places, stop).await?,
            };
            // Of a run that was cut short something is always missing.
            ensure!(!stop.is_cancelled(), "it was stopped; nothing is known of {} and those behind it", mutant.guards);
            if let Some(how) = noticed(&results).filter(|how| how.contains(mutant.by)) {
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

/// Whether a guard is taken out that acts in clients, and so in this program.
fn acts_in_clients(mutant: &Mutant) -> bool {
    mutant.guards.split(',').any(|guard| guard.starts_with("Client"))
}

/// Runs a test in a process of its own, which hears when it begins which guards are out.
async fn run_apart(test: &Test, guards: &str, places: &Places) -> Result<(PathBuf, Results)> {
    let mut command = tokio::process::Command::new(std::env::current_exe()?);
    command.arg("run").env(drover_guards::VARIABLE, guards);
    command.arg("--drover").arg(&places.drover).arg("--store").arg(&places.store).arg("--work").arg(&places.work);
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
    let output = command.stderr(Stdio::inherit()).kill_on_drop(true).output().await.context("a run of its own")?;
    let said = String::from_utf8_lossy(&output.stdout);
    let dir = PathBuf::from(said.lines().last().context("a run of its own has said nothing")?);
    let results = std::fs::read_to_string(dir.join("results.json")).with_context(|| dir.display().to_string())?;
    Ok((dir, serde_json::from_str(&results)?))
}

/// Problems that show that a guard is missing, by how they begin, and what they are called here.
const TELLING: [(&str, &str); 9] = [
    (UNSERVED, "unserved"),
    (UNREAD, "unreadable"),
    (TWO_MOVES, "two-moves"),
    (UNNOTICED, "unnoticed"),
    (STUCK, "stuck"),
    (LEFT, "left"),
    (ENDED, "ended"),
    (ANSWERED_WRONGLY, "wrong-answer"),
    (DIFFER, "replicas-differ"),
];

/// The same for what the logs say of terms, and of each key that was written. Whatever else they say is called `ownership`.
const OF_LOGS: [(&str, &str); 4] = [
    (LED_TWICE, "led-twice"),
    (LOG_ORDER, "log-order"),
    (HIDDEN, "hidden-version"),
    (BELOW_COMPARED, "below-compared"),
];

/// The kinds of what was found in the history, in the logs of who owns what, and among the problems that tell; `None`: nothing.
/// That the cluster did not come back, or said something else in its logs, does not count: the checkers must see it.
fn noticed(results: &Results) -> Option<String> {
    let of_workloads = results.workloads.values().flat_map(|verdict| &verdict.findings);
    let mut names: Vec<&str> = of_workloads.chain(&results.timestamps).map(|finding| finding.name.as_str()).collect();
    let by_logs = results.ownership.iter().flat_map(|found| &found.problems);
    names.extend(by_logs.map(|problem| {
        OF_LOGS.iter().find(|(begin, _)| problem.starts_with(begin)).map_or("ownership", |(_, name)| name)
    }));
    let told = |problem: &String| TELLING.iter().find(|(begin, _)| problem.starts_with(begin)).map(|(_, name)| *name);
    names.extend(results.problems.iter().filter_map(told));
    names.sort_unstable();
    names.dedup();
    (!names.is_empty()).then(|| names.join(", "))
}

fn texts(of: &[&str]) -> Vec<String> {
    of.iter().map(|text| (*text).to_owned()).collect()
}

/// The run of a mutant's cell with some guards `out`.
fn test(mutant: &Mutant, seed: u64, out: &str) -> Test {
    Test {
        workloads: vec![mutant.workload.name().to_owned()],
        nemeses: mutant.nemeses.to_vec(),
        time_s: mutant.time_s,
        rate: mutant.rate,
        nodes: mutant.nodes,
        clients: 12,
        seed,
        targets: texts(mutant.targets),
        steps: texts(mutant.steps),
        probes: texts(mutant.probes),
        settings: texts(mutant.settings),
        net: mutant.net.map(str::to_owned),
        environment: if out.is_empty() { Vec::new() } else { vec![format!("DROVER_GUARDS_OFF={out}")] },
        ..Test::default()
    }
}

/// Demands a binary that was built with the switch.
///
/// # Errors
/// If it is none.
pub fn check_binary(path: &Path) -> Result<()> {
    let bytes = std::fs::read(path).with_context(|| path.display().to_string())?;
    let name = b"DROVER_GUARDS_OFF";
    ensure!(
        bytes.windows(name.len()).any(|window| window == name),
        "{} takes no guards out: build it with --features drover-guards/fault-injection",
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
    fn mutants_name_guards_and_targets_that_there_are_and_take_their_time() {
        let mut seen = BTreeSet::new();
        for mutant in MUTANTS {
            assert!(seen.insert(mutant.guards), "{} is there twice", mutant.guards);
            for guard in mutant.guards.split(',') {
                assert!(Guard::by_name(guard).is_some(), "{guard} is no guard");
            }
            assert!(mutant.targets.iter().all(|target| Target::by_name(target).is_some()), "{}", mutant.guards);
            assert!(mutant.probes.iter().all(|probe| Probe::by_name(probe).is_some()), "{}", mutant.guards);
            assert!(mutant.steps.iter().all(|step| step.parse::<CrashPoint>().is_ok()), "{}", mutant.guards);
            assert!(mutant.time_s <= 60 && mutant.tries > 0);
        }
    }

    #[test]
    fn every_guard_has_a_cell_of_its_own_and_the_page_names_it() {
        let page = include_str!("../../docs/jepsen.md");
        let names = |mutant: &Mutant| mutant.guards.split(',').collect::<Vec<_>>();
        let meant = |mutant: &Mutant| mutant.guards.strip_prefix(mutant.in_front).map(|rest| rest.trim_matches(','));
        for guard in Guard::ALL {
            assert!(MUTANTS.iter().any(|mutant| meant(mutant) == Some(guard.name())), "{}", guard.name());
        }
        for mutant in MUTANTS {
            let row = format!("\n| `{}` |", names(mutant).join("`, `"));
            assert!(page.contains(&row), "{row}");
            assert!(mutant.in_front.is_empty() || !mutant.by.is_empty(), "{row}");
        }
    }
}
