//! Checks the table of mutants, and lists the guards that have none.

use std::collections::BTreeSet;

use drover_guards::{CrashPoint, Guard};

use super::{MUTANTS, Mutant};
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
    Guard::ClusterVersionReached,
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
    Guard::TxnReadIsNotBlind,
    Guard::TxnPrepareOnce,
    Guard::TxnBlindMarker,
    Guard::TxnOnlyOlderWaits,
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
    Guard::RestoreCommandsFenced,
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
    // No mutant uses large values or an adoption.
    Guard::AtomicBytesReserved,
    Guard::WriteReadsBothSides,
    // No mutant moves a range that is large enough for table files.
    Guard::TableBeforeEntry,
    Guard::TableOutlivesEntry,
    Guard::TableVerified,
    Guard::FlushBeforeIngest,
    Guard::TableOfThisShard,
    // No mutant ingests rows.
    Guard::IngestionFindsNoRows,
    Guard::IngestionAvoidsMoves,
    Guard::WriteCancelsClaim,
    Guard::IngestionKnowsOwnRows,
    Guard::IngestionIsWatched,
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
    // These need a read or an import within a second of a range's release.
    Guard::FilesOutliveSnapshots,
    Guard::DropPausesCompactions,
    // These need a follower that is suspended at one step.
    Guard::StandbyWritesFenced,
    Guard::FollowerCommandsFenced,
    // No mutant runs on aged data, or holds one keyspace.
    Guard::RunsCatchUp,
    Guard::RunsOnlyForLaterReads,
    Guard::HeldKeyspacesKept,
    // No mutant reads a feed, or overflows a counter.
    Guard::FeedConsumerChecked,
    Guard::FeedRowValidated,
    Guard::FeedBatchAppliedOnce,
    Guard::FeedWaitsForAck,
    Guard::FeedHistoryChecked,
    Guard::TxnSumChecked,
    Guard::LinkBeforeEntry,
    Guard::LinkOutlivesEntry,
    Guard::LinkAtItsMark,
    Guard::LinkedGarbageIgnored,
    Guard::LinkHasOnlyItsRange,
    Guard::LinkIntoEmptyGroup,
];

#[test]
fn every_guard_has_its_own_mutant_or_is_listed() {
    let under_test = |mutant: &Mutant| mutant.guards.strip_prefix(mutant.masking).map(|rest| rest.trim_matches(','));
    for guard in Guard::ALL {
        let has_mutant = MUTANTS.iter().any(|mutant| under_test(mutant) == Some(guard.name()));
        assert_ne!(has_mutant, WITHOUT_MUTANT.contains(guard), "{}", guard.name());
    }
    for mutant in MUTANTS {
        assert!(mutant.masking.is_empty() || !mutant.expected.is_empty(), "{}", mutant.guards);
    }
}
