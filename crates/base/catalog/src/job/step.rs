//! Picks a job's next step, as a pure function of the job and the durable state of its source and target.
//!
//! The driver loops: it observes both groups and executes the step. Every step is idempotent, so a driver may crash at
//! any point, and two drivers may execute the same step concurrently.

use drover_guards::{self as guards, Guard};
use drover_types::{JobEpoch, ShardId};

use super::{JobEvent, JobPhase, SplitJob};

/// Maximum number of times a job starts from scratch before it fails.
const MAX_STARTS: u32 = 5;

/// The fence level on the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Closed {
    /// No fence.
    Open,
    /// New writes are blocked.
    New,
    /// All writes are blocked.
    Writes,
    /// Reads and writes are blocked.
    Reads,
}

/// The job's replicated state on the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceView {
    /// The group has no leader or is unreachable.
    Unreachable,
    /// The group has no record of the job.
    Unknown,
    /// The source is tracking writes to the range.
    Armed {
        /// The latest epoch that the source has seen.
        epoch: JobEpoch,
        /// The fence level.
        closed: Closed,
        /// The epoch that set the fence.
        closed_in: JobEpoch,
        /// The number of rows tracked so far.
        tracked: u64,
    },
    /// The group has retired the job.
    Retired,
}

/// The job's replicated state on the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImportView {
    /// The group has no leader or is unreachable.
    Unreachable,
    /// The group has no record of the job.
    Unknown,
    /// The target accepts chunks.
    Open {
        /// The shard that holds the copy.
        shard: ShardId,
        /// Whether all versions have been copied.
        versions: bool,
        /// Whether all records have been copied.
        records: bool,
        /// The number of the source's tracker entries copied so far.
        tracked: u64,
        /// Whether the versions and records came from a link of the source's files.
        linked: bool,
    },
    /// The copy matches the source.
    Closed {
        /// The shard that holds the copy.
        shard: ShardId,
        /// The epoch that closed the import.
        closed_in: JobEpoch,
    },
    /// The copy does not match the source and is unusable.
    Differs {
        /// The shard that holds the copy.
        shard: ShardId,
    },
    /// The group has retired the job.
    Retired,
}

/// The inputs for choosing the next step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Observed {
    /// The source's state, read linearizably.
    pub source: SourceView,
    /// The target's state, read linearizably.
    pub target: ImportView,
    /// The projected pause is within the job's budget, and another catch-up round would not shorten it noticeably.
    pub pause_fits: bool,
    /// The interval has locks old enough that they must be resolved before fencing.
    pub old_lock: bool,
    /// The interval contains a lock.
    pub locked: bool,
    /// The fence has exceeded its time limit.
    pub overrun: bool,
    /// The job has been failed for longer than the retention period of its copy.
    pub failed_for_long: bool,
    /// A node with a replica of an involved group no longer supports moves.
    pub incapable: bool,
    /// The limit on concurrent copies allows this job to start.
    pub has_turn: bool,
}

/// What a job waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitingFor {
    /// An operator must resume the job.
    Resume,
    /// An operator must retry or abandon the job.
    Retry,
    /// Another job must release a copy slot.
    Turn,
    /// Writes must slow down so that the copy can catch up.
    Writers,
    /// The source needs a reachable leader.
    Source,
    /// The target needs a reachable leader.
    Target,
    /// The job has ended.
    Nothing,
}

/// The next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JobStep {
    /// Record an event in the catalog.
    Event(JobEvent),
    /// Prepare a shard for the copy on the target.
    PrepareImport,
    /// Start tracking writes and suspend garbage collection on the source.
    Arm,
    /// Copy a chunk of versions. Before the first one, the driver may link the source's files instead.
    CopyVersions,
    /// Copy a chunk of records.
    CopyRecords,
    /// Copy a chunk of tracked writes. With `close`, the last chunk closes the import.
    CopyTracked { close: bool },
    /// Compute the range's checksum on the source.
    Scan,
    /// Resolve the transactions that hold locks in the interval.
    ResolveLocks,
    /// Fence new writes on the source and, concurrently, in the catalog.
    Fence,
    /// Fence new writes on the source.
    FenceSource,
    /// Seal the range on the source, so that its rows can no longer change.
    Seal,
    /// Copy the remaining tracked writes, closing the import with the last chunk. Concurrently, record the seal in the
    /// catalog.
    CopyRest,
    /// Fence reads on the source. Concurrently, record in the catalog that the copy matches.
    CutOver,
    /// Fence reads on the source.
    FenceReads,
    /// Get a timestamp above all that the source has served, then assign the range to the target in the catalog.
    HandOver,
    /// Lift the source's fences from older epochs.
    ClearSource,
    /// Reopen an import that an older epoch closed on the target.
    ClearTarget,
    /// Start serving the range on the target.
    Activate,
    /// Release the range and clean up on the source.
    Release,
    /// Retire the job on the source, which keeps the range.
    RetireSource,
    /// Retire the job on the target, which drops the copy.
    RetireTarget,
    /// No step is possible now.
    Wait(WaitingFor),
}

/// Decides the next step of a job.
pub fn next_step(job: &SplitJob, seen: &Observed) -> JobStep {
    if seen.incapable && can_fail(job) {
        return failed(
            "a node with a replica of an involved group cannot move ranges any more; upgrade it, then retry the job",
        );
    }
    match job.phase {
        JobPhase::Planned => planned(job, seen),
        JobPhase::Backfill => backfill(job, seen),
        JobPhase::Fence => fence(job, seen),
        JobPhase::DeltaCopy => delta_copy(job, seen),
        JobPhase::Cutover => cutover(job, seen),
        JobPhase::Cleanup => match seen.source {
            SourceView::Retired => JobStep::Event(JobEvent::Finish),
            SourceView::Armed { .. } | SourceView::Unknown => JobStep::Release,
            SourceView::Unreachable => JobStep::Wait(WaitingFor::Source),
        },
        JobPhase::Abandoning => abandoning(job, seen),
        // Lift the fences before waiting for an operator. The range would otherwise stay blocked until one acts.
        JobPhase::Failed => match clear_stale_fences(job, seen) {
            Some(step) => step,
            None if seen.failed_for_long => JobStep::Event(JobEvent::Abandon),
            None if seen.source == SourceView::Unreachable => JobStep::Wait(WaitingFor::Source),
            None => JobStep::Wait(WaitingFor::Retry),
        },
        JobPhase::Done | JobPhase::Abandoned => JobStep::Wait(WaitingFor::Nothing),
    }
}

/// Whether the job is running and can still roll back.
fn can_fail(job: &SplitJob) -> bool {
    use JobPhase::{Backfill, Cutover, DeltaCopy, Fence, Planned};
    matches!(job.phase, Planned | Backfill | Fence | DeltaCopy | Cutover) && !job.is_handed_over()
}

fn failed(why: &str) -> JobStep {
    JobStep::Event(JobEvent::Fail { why: why.to_owned() })
}

/// Reopens whatever an older epoch closed. Also advances the source to the current epoch, so that a delayed step from
/// an older one cannot fence it.
fn clear_stale_fences(job: &SplitJob, seen: &Observed) -> Option<JobStep> {
    if let SourceView::Armed { epoch, closed, closed_in, .. } = seen.source
        && (epoch < job.epoch || (closed > Closed::Open && closed_in < job.epoch))
    {
        return Some(JobStep::ClearSource);
    }
    match seen.target {
        ImportView::Closed { shard, closed_in } if shard == job.shard && closed_in < job.epoch => {
            Some(JobStep::ClearTarget)
        }
        _ => None,
    }
}

/// Restarts the copy a bounded number of times. A copy that never matches indicates a bug, and more retries would only
/// add load.
fn start_over(job: &SplitJob) -> JobStep {
    match job.starts < MAX_STARTS {
        true => JobStep::Event(JobEvent::StartOver),
        false => failed("the copy differed from the source every time; abandon the job and report this bug"),
    }
}

/// Whether either group has retired the job. For a running job, only a bug or manual intervention causes this.
fn is_retired(seen: &Observed) -> bool {
    seen.source == SourceView::Retired || seen.target == ImportView::Retired
}

fn planned(job: &SplitJob, seen: &Observed) -> JobStep {
    if is_retired(seen) {
        return failed("a group has already retired the job; abandon it and start a new one");
    }
    if let Some(step) = clear_stale_fences(job, seen) {
        return step;
    }
    if job.paused {
        return JobStep::Wait(WaitingFor::Resume);
    }
    match (seen.target, seen.source) {
        (ImportView::Unreachable, _) => JobStep::Wait(WaitingFor::Target),
        (_, SourceView::Unreachable) => JobStep::Wait(WaitingFor::Source),
        (ImportView::Open { shard, .. }, SourceView::Armed { .. }) if shard == job.shard => {
            JobStep::Event(JobEvent::Begin)
        }
        (_, _) if !seen.has_turn => JobStep::Wait(WaitingFor::Turn),
        (ImportView::Open { shard, .. }, _) if shard == job.shard => JobStep::Arm,
        (_, _) => JobStep::PrepareImport,
    }
}

fn backfill(job: &SplitJob, seen: &Observed) -> JobStep {
    if is_retired(seen) || seen.source == SourceView::Unknown {
        return failed("a group no longer has the job; abandon it and start a new one");
    }
    // Lift old fences before any wait, so that a paused job or an unreachable target does not keep writes blocked.
    if let Some(step) = clear_stale_fences(job, seen) {
        return step;
    }
    let SourceView::Armed { closed, tracked: listed, .. } = seen.source else {
        return JobStep::Wait(WaitingFor::Source);
    };
    if closed > Closed::Open {
        // The source was fenced in this epoch, but the catalog has not recorded it.
        return JobStep::Event(JobEvent::Fence { copied: None });
    }
    let (versions, records, tracked) = match seen.target {
        // A link has moved the import into the shard of the source's files, and the job must follow.
        ImportView::Open { linked: true, .. } if job.base.is_none() => return JobStep::Event(JobEvent::Linked),
        ImportView::Open { shard, versions, records, tracked, .. } if shard == job.shard => {
            (versions, records, tracked)
        }
        ImportView::Differs { .. } | ImportView::Open { .. } | ImportView::Closed { .. } | ImportView::Unknown => {
            return start_over(job);
        }
        ImportView::Retired => unreachable!("a retired target was handled above"),
        ImportView::Unreachable => return JobStep::Wait(WaitingFor::Target),
    };
    if job.paused {
        return JobStep::Wait(WaitingFor::Resume);
    }
    // Finish the backfill before copying tracked writes. An old record from the backfill could otherwise overwrite a
    // newer one from the tracker.
    match (versions, records) {
        (false, _) => return JobStep::CopyVersions,
        (true, false) => return JobStep::CopyRecords,
        (true, true) => {}
    }
    // The checksum scans the whole range, so it runs before the fence. Otherwise the write pause would grow with the
    // size of the range.
    if job.base.is_none() {
        return JobStep::Scan;
    }
    if !seen.pause_fits {
        return if tracked < listed {
            JobStep::CopyTracked { close: false }
        } else {
            JobStep::Wait(WaitingFor::Writers)
        };
    }
    // Give the range its own route before fencing. Coordinators park writes by route, and would otherwise also hold
    // back the keys that are not moving.
    if job.own_route.is_none() {
        return JobStep::Event(JobEvent::Carve);
    }
    // The seal waits for every lock. Resolve old ones now, while writes still flow, instead of during the pause.
    if seen.old_lock { JobStep::ResolveLocks } else { JobStep::Fence }
}

fn fence(job: &SplitJob, seen: &Observed) -> JobStep {
    match seen.source {
        SourceView::Unreachable if seen.overrun => JobStep::Event(JobEvent::Unfence),
        SourceView::Unreachable => JobStep::Wait(WaitingFor::Source),
        SourceView::Retired | SourceView::Unknown => {
            failed("the source no longer has the job; abandon it and start a new one")
        }
        SourceView::Armed { closed, closed_in, .. } if closed > Closed::Open && closed_in < job.epoch => {
            JobStep::ClearSource
        }
        SourceView::Armed { closed: Closed::Writes | Closed::Reads, .. } => match seen.target {
            _ if seen.overrun => JobStep::Event(JobEvent::Unfence),
            ImportView::Open { shard, .. } if shard == job.shard => JobStep::CopyRest,
            _ => JobStep::Event(JobEvent::Sealed),
        },
        SourceView::Armed { .. } if seen.overrun => JobStep::Event(JobEvent::Unfence),
        SourceView::Armed { closed: Closed::Open, .. } => JobStep::FenceSource,
        SourceView::Armed { closed: Closed::New, .. } if seen.locked => JobStep::ResolveLocks,
        SourceView::Armed { closed: Closed::New, .. } => JobStep::Seal,
    }
}

fn delta_copy(job: &SplitJob, seen: &Observed) -> JobStep {
    match seen.target {
        ImportView::Unreachable if seen.overrun => JobStep::Event(JobEvent::Unfence),
        ImportView::Unreachable => JobStep::Wait(WaitingFor::Target),
        ImportView::Closed { shard, closed_in } if shard == job.shard && closed_in == job.epoch => match seen.source {
            _ if seen.overrun => JobStep::Event(JobEvent::Unfence),
            SourceView::Armed { closed: Closed::Writes, .. } => JobStep::CutOver,
            _ => JobStep::Event(JobEvent::CutOver),
        },
        ImportView::Closed { shard, .. } if shard == job.shard => JobStep::ClearTarget,
        ImportView::Open { shard, .. } if shard == job.shard && !seen.overrun => JobStep::CopyTracked { close: true },
        ImportView::Open { shard, .. } if shard == job.shard => JobStep::Event(JobEvent::Unfence),
        ImportView::Open { .. } | ImportView::Closed { .. } | ImportView::Differs { .. } => start_over(job),
        ImportView::Unknown | ImportView::Retired => {
            failed("the target no longer has the job; abandon it and start a new one")
        }
    }
}

fn cutover(job: &SplitJob, seen: &Observed) -> JobStep {
    // The handover is irreversible, so check it before the time limit. Coordinators already route to the target, and
    // only its activation ends the pause.
    if job.is_handed_over() {
        return match seen.target {
            ImportView::Retired => JobStep::Event(JobEvent::Activated),
            _ => JobStep::Activate,
        };
    }
    match seen.source {
        _ if seen.overrun => JobStep::Event(JobEvent::Unfence),
        // Do not hand the range to an unreachable target. Until the handover, the job can still lift the fence.
        SourceView::Armed { .. } if seen.target == ImportView::Unreachable => JobStep::Wait(WaitingFor::Target),
        // Hand over only once the source refuses reads. It could otherwise serve old values to a node with a stale map
        // after the target has accepted writes.
        SourceView::Armed { closed: Closed::Reads, .. } => JobStep::HandOver,
        SourceView::Armed { closed: Closed::Writes, .. } => JobStep::FenceReads,
        SourceView::Armed { .. } => JobStep::Event(JobEvent::Unfence),
        SourceView::Unreachable => JobStep::Wait(WaitingFor::Source),
        SourceView::Retired | SourceView::Unknown => {
            failed("the source no longer has the job; abandon it and start a new one")
        }
    }
}

/// Retires the source before the target, so that an unreachable target does not block the range.
fn abandoning(job: &SplitJob, seen: &Observed) -> JobStep {
    match (seen.source, seen.target) {
        _ if !guards::on(Guard::AbandonedClearsUp) => JobStep::Event(JobEvent::Abandoned),
        (SourceView::Retired, ImportView::Retired) => JobStep::Event(JobEvent::Abandoned),
        (SourceView::Retired, _) if !job.range_is_free => JobStep::Event(JobEvent::Freed),
        (SourceView::Unreachable, _) if !job.range_is_free => JobStep::Wait(WaitingFor::Source),
        (_, _) if !job.range_is_free => JobStep::RetireSource,
        (_, ImportView::Retired) => JobStep::Event(JobEvent::Abandoned),
        (_, ImportView::Unreachable) => JobStep::Wait(WaitingFor::Target),
        (_, _) => JobStep::RetireTarget,
    }
}

#[cfg(test)]
mod tests {
    use drover_types::RouteId;

    use super::super::BaseChecksum;
    use super::super::lifecycle::tests::{handover, job};
    use super::*;

    const E: JobEpoch = JobEpoch(3);
    const OLD: JobEpoch = JobEpoch(2);
    const SHARD: ShardId = ShardId(9);

    fn seen(source: SourceView, target: ImportView) -> Observed {
        Observed {
            source,
            target,
            pause_fits: true,
            old_lock: false,
            locked: false,
            overrun: false,
            failed_for_long: false,
            incapable: false,
            has_turn: true,
        }
    }

    fn armed(closed: Closed, closed_in: JobEpoch) -> SourceView {
        SourceView::Armed { epoch: E, closed, closed_in, tracked: 10 }
    }

    fn open(versions: bool, records: bool, tracked: u64) -> ImportView {
        ImportView::Open { shard: SHARD, versions, records, tracked, linked: false }
    }

    fn closed(closed_in: JobEpoch) -> ImportView {
        ImportView::Closed { shard: SHARD, closed_in }
    }

    fn other_shard() -> ImportView {
        ImportView::Open { shard: ShardId(8), versions: true, records: true, tracked: 10, linked: false }
    }

    fn is_failure(step: &JobStep) -> bool {
        matches!(step, JobStep::Event(JobEvent::Fail { .. }))
    }

    #[test]
    fn a_link_is_recorded_and_replaces_the_backfill_and_the_scan() {
        let target = ImportView::Open { shard: ShardId(1), versions: true, records: true, tracked: 10, linked: true };
        let observed = seen(armed(Closed::Open, JobEpoch(0)), target);
        let before = job(JobPhase::Backfill);
        assert_eq!(next_step(&before, &observed), JobStep::Event(JobEvent::Linked));
        let recorded = SplitJob { shard: ShardId(1), base: Some(crate::job::BaseChecksum::OF_LINK), ..before };
        assert_eq!(next_step(&recorded, &observed), JobStep::Event(JobEvent::Carve));
        let elsewhere = SplitJob { shard: ShardId(2), ..recorded };
        assert_eq!(next_step(&elsewhere, &observed), JobStep::Event(JobEvent::StartOver));
    }

    /// A job whose backfill is complete and that is ready to fence.
    fn ready() -> SplitJob {
        let base = Some(BaseChecksum { armed_at: 1, hash: 2, rows: 3 });
        SplitJob { base, own_route: Some(RouteId(8)), ..job(JobPhase::Backfill) }
    }

    #[test]
    fn a_planned_job_is_prepared_at_the_target_then_armed_at_the_source_then_begun() {
        use SourceView::{Retired, Unknown};
        let planned = job(JobPhase::Planned);
        let step = |source, target| next_step(&planned, &seen(source, target));
        let free = armed(Closed::Open, JobEpoch(0));
        assert_eq!(step(Unknown, ImportView::Unknown), JobStep::PrepareImport);
        assert_eq!(step(Unknown, open(false, false, 0)), JobStep::Arm);
        assert_eq!(step(free, open(false, false, 0)), JobStep::Event(JobEvent::Begin));
        // A restart leaves the previous epoch's fence and copy behind.
        assert_eq!(step(armed(Closed::Writes, OLD), other_shard()), JobStep::ClearSource);
        assert_eq!(step(free, other_shard()), JobStep::PrepareImport);
        assert_eq!(step(free, ImportView::Differs { shard: ShardId(8) }), JobStep::PrepareImport);
        let behind = SourceView::Armed { epoch: OLD, closed: Closed::Open, closed_in: JobEpoch(0), tracked: 0 };
        assert_eq!(step(behind, other_shard()), JobStep::ClearSource, "the source must advance to the new epoch first");
        assert!(is_failure(&step(Retired, open(false, false, 0))) && is_failure(&step(free, ImportView::Retired)));
        // An armed job proceeds even if other jobs have since taken the copy slots.
        let behind_others = |source, target| next_step(&planned, &Observed { has_turn: false, ..seen(source, target) });
        assert_eq!(behind_others(Unknown, ImportView::Unknown), JobStep::Wait(WaitingFor::Turn));
        assert_eq!(behind_others(Unknown, open(false, false, 0)), JobStep::Wait(WaitingFor::Turn));
        assert_eq!(behind_others(free, open(false, false, 0)), JobStep::Event(JobEvent::Begin));
        assert_eq!(behind_others(armed(Closed::Writes, OLD), other_shard()), JobStep::ClearSource);
        let paused = SplitJob { paused: true, ..planned };
        let waits = next_step(&paused, &seen(Unknown, ImportView::Unknown));
        assert_eq!(waits, JobStep::Wait(WaitingFor::Resume));
    }

    #[test]
    fn backfill_copies_checksums_catches_up_then_fences() {
        let free = armed(Closed::Open, JobEpoch(0));
        let new = job(JobPhase::Backfill);
        let step = |job: &SplitJob, target| next_step(job, &seen(free, target));
        assert_eq!(step(&new, open(false, false, 0)), JobStep::CopyVersions);
        assert_eq!(step(&new, open(true, false, 0)), JobStep::CopyRecords);
        assert_eq!(step(&new, open(true, true, 0)), JobStep::Scan);
        let checksummed = SplitJob { own_route: None, ..ready() };
        assert_eq!(step(&checksummed, open(true, true, 0)), JobStep::Event(JobEvent::Carve));
        assert_eq!(step(&ready(), open(true, true, 0)), JobStep::Fence);
        let slow = |tracked| Observed { pause_fits: false, ..seen(free, open(true, true, tracked)) };
        assert_eq!(next_step(&ready(), &slow(9)), JobStep::CopyTracked { close: false });
        assert_eq!(next_step(&ready(), &slow(10)), JobStep::Wait(WaitingFor::Writers));
        let locked = Observed { old_lock: true, ..seen(free, open(true, true, 10)) };
        assert_eq!(next_step(&ready(), &locked), JobStep::ResolveLocks);
        let paused = SplitJob { paused: true, ..ready() };
        assert_eq!(step(&paused, open(true, true, 10)), JobStep::Wait(WaitingFor::Resume));
        // Fences from an older epoch are lifted first. A fence from this epoch is recorded in the catalog.
        let both = seen(armed(Closed::New, OLD), closed(OLD));
        assert_eq!(next_step(&ready(), &both), JobStep::ClearSource);
        assert_eq!(step(&ready(), closed(OLD)), JobStep::ClearTarget);
        let fenced = seen(armed(Closed::New, E), open(true, true, 9));
        assert_eq!(next_step(&ready(), &fenced), JobStep::Event(JobEvent::Fence { copied: None }));
        for unusable in [ImportView::Differs { shard: SHARD }, other_shard(), ImportView::Unknown] {
            assert_eq!(step(&ready(), unusable), JobStep::Event(JobEvent::StartOver));
            assert!(is_failure(&step(&SplitJob { starts: MAX_STARTS, ..ready() }, unusable)), "restarts are bounded");
        }
        assert!(is_failure(&next_step(&ready(), &seen(SourceView::Retired, open(true, true, 9)))));
    }

    #[test]
    fn a_fence_drains_and_is_sealed_or_lifted_when_it_takes_too_long() {
        let fence = job(JobPhase::Fence);
        let step = |source| next_step(&fence, &seen(source, open(true, true, 9)));
        assert_eq!(step(armed(Closed::Open, JobEpoch(0))), JobStep::FenceSource);
        assert_eq!(step(armed(Closed::New, E)), JobStep::Seal);
        assert_eq!(step(armed(Closed::Writes, E)), JobStep::CopyRest);
        // A driver finished the copy before the catalog recorded the seal, or the fence overran.
        let sealed = |target| seen(armed(Closed::Writes, E), target);
        for target in [closed(E), ImportView::Differs { shard: SHARD }] {
            assert_eq!(next_step(&fence, &sealed(target)), JobStep::Event(JobEvent::Sealed), "{target:?}");
        }
        for target in [closed(E), open(true, true, 9)] {
            let late = Observed { overrun: true, ..sealed(target) };
            assert_eq!(next_step(&fence, &late), JobStep::Event(JobEvent::Unfence), "{target:?}");
        }
        assert_eq!(step(armed(Closed::New, OLD)), JobStep::ClearSource);
        let waiting = Observed { locked: true, ..seen(armed(Closed::New, E), open(true, true, 9)) };
        assert_eq!(next_step(&fence, &waiting), JobStep::ResolveLocks);
        let late = Observed { overrun: true, ..waiting };
        assert_eq!(next_step(&fence, &late), JobStep::Event(JobEvent::Unfence));
        // A paused job continues, because writers are blocked.
        let paused = SplitJob { paused: true, ..fence };
        assert_eq!(next_step(&paused, &waiting), JobStep::ResolveLocks);
    }

    #[test]
    fn delta_copy_closes_the_import_then_cuts_over() {
        let sealed = armed(Closed::Writes, E);
        let delta = job(JobPhase::DeltaCopy);
        let step = |target| next_step(&delta, &seen(sealed, target));
        assert_eq!(step(open(true, true, 10)), JobStep::CopyTracked { close: true });
        assert_eq!(step(closed(E)), JobStep::CutOver);
        // Reads are already fenced, but the catalog has not recorded it.
        let early = seen(armed(Closed::Reads, E), closed(E));
        assert_eq!(next_step(&delta, &early), JobStep::Event(JobEvent::CutOver));
        let late = Observed { overrun: true, ..seen(sealed, closed(E)) };
        assert_eq!(next_step(&delta, &late), JobStep::Event(JobEvent::Unfence));
        assert_eq!(step(closed(OLD)), JobStep::ClearTarget);
        assert_eq!(step(ImportView::Differs { shard: SHARD }), JobStep::Event(JobEvent::StartOver));
        let late = Observed { overrun: true, ..seen(sealed, open(true, true, 9)) };
        assert_eq!(next_step(&delta, &late), JobStep::Event(JobEvent::Unfence));

        let cutover = job(JobPhase::Cutover);
        let step = |source| next_step(&cutover, &seen(source, closed(E)));
        assert_eq!(step(sealed), JobStep::FenceReads);
        assert_eq!(step(armed(Closed::Reads, E)), JobStep::HandOver);
        let late = Observed { overrun: true, ..seen(armed(Closed::Reads, E), closed(E)) };
        assert_eq!(next_step(&cutover, &late), JobStep::Event(JobEvent::Unfence));
        // After the handover the job must complete, however long that takes.
        let handed = SplitJob { handover: Some(handover()), ..cutover };
        assert_eq!(next_step(&handed, &late), JobStep::Activate);
        let served = seen(armed(Closed::Reads, E), ImportView::Retired);
        assert_eq!(next_step(&handed, &served), JobStep::Event(JobEvent::Activated));
        let cleanup = job(JobPhase::Cleanup);
        assert_eq!(next_step(&cleanup, &served), JobStep::Release);
        let gone = seen(SourceView::Retired, ImportView::Retired);
        assert_eq!(next_step(&cleanup, &gone), JobStep::Event(JobEvent::Finish));
    }

    #[test]
    fn abandoning_frees_the_source_first_and_failure_lifts_fences() {
        let abandoning = job(JobPhase::Abandoning);
        let step = |source, target| next_step(&abandoning, &seen(source, target));
        assert_eq!(step(armed(Closed::Writes, E), closed(E)), JobStep::RetireSource);
        assert_eq!(step(SourceView::Unknown, ImportView::Unknown), JobStep::RetireSource);
        assert_eq!(step(SourceView::Retired, ImportView::Retired), JobStep::Event(JobEvent::Abandoned));
        for target in [closed(E), ImportView::Unreachable] {
            assert_eq!(step(SourceView::Retired, target), JobStep::Event(JobEvent::Freed), "{target:?}");
        }
        // Once the range is free, the source's state is irrelevant.
        let freed = SplitJob { range_is_free: true, ..abandoning };
        for source in [SourceView::Retired, SourceView::Unreachable] {
            let step = |target| next_step(&freed, &seen(source, target));
            assert_eq!(step(closed(E)), JobStep::RetireTarget);
            assert_eq!(step(ImportView::Unreachable), JobStep::Wait(WaitingFor::Target));
            assert_eq!(step(ImportView::Retired), JobStep::Event(JobEvent::Abandoned));
        }

        let failed = job(JobPhase::Failed);
        let step = |source, target| next_step(&failed, &seen(source, target));
        assert_eq!(step(armed(Closed::New, OLD), closed(OLD)), JobStep::ClearSource);
        assert_eq!(step(armed(Closed::Open, OLD), closed(OLD)), JobStep::ClearTarget);
        let quiet = seen(armed(Closed::Open, OLD), open(true, true, 3));
        assert_eq!(next_step(&failed, &quiet), JobStep::Wait(WaitingFor::Retry));
        let long = Observed { failed_for_long: true, ..quiet };
        assert_eq!(next_step(&failed, &long), JobStep::Event(JobEvent::Abandon));
        for over in [JobPhase::Done, JobPhase::Abandoned] {
            assert_eq!(next_step(&job(over), &quiet), JobStep::Wait(WaitingFor::Nothing));
        }
    }

    #[test]
    fn a_job_waits_for_unreachable_groups_but_lifts_an_overdue_fence() {
        let free = armed(Closed::Open, JobEpoch(0));
        let sealed = armed(Closed::Writes, E);
        let reads = armed(Closed::Reads, E);
        let no_source = SourceView::Unreachable;
        let no_target = ImportView::Unreachable;
        let wait_source = JobStep::Wait(WaitingFor::Source);
        let wait_target = JobStep::Wait(WaitingFor::Target);
        let unfence = JobStep::Event(JobEvent::Unfence);
        let handed = SplitJob { handover: Some(handover()), ..job(JobPhase::Cutover) };
        // Columns: job, source, target, whether the fence overran, expected step.
        let table = [
            (job(JobPhase::Planned), no_source, open(false, false, 0), false, &wait_source),
            (job(JobPhase::Planned), free, no_target, false, &wait_target),
            (ready(), no_source, open(true, true, 0), false, &wait_source),
            (ready(), free, no_target, false, &wait_target),
            (job(JobPhase::Fence), no_source, open(true, true, 0), false, &wait_source),
            (job(JobPhase::Fence), no_source, open(true, true, 0), true, &unfence),
            (job(JobPhase::Fence), sealed, no_target, false, &JobStep::Event(JobEvent::Sealed)),
            (job(JobPhase::DeltaCopy), sealed, no_target, false, &wait_target),
            (job(JobPhase::DeltaCopy), sealed, no_target, true, &unfence),
            (job(JobPhase::Cutover), no_source, closed(E), false, &wait_source),
            (job(JobPhase::Cutover), no_source, closed(E), true, &unfence),
            (job(JobPhase::Cutover), reads, no_target, false, &wait_target),
            (job(JobPhase::Cutover), reads, no_target, true, &unfence),
            (handed, reads, no_target, true, &JobStep::Activate),
            (job(JobPhase::Cleanup), no_source, ImportView::Retired, false, &wait_source),
            (job(JobPhase::Abandoning), no_source, closed(E), false, &wait_source),
            (job(JobPhase::Abandoning), free, no_target, false, &JobStep::RetireSource),
            (job(JobPhase::Abandoning), SourceView::Retired, no_target, false, &JobStep::Event(JobEvent::Freed)),
            (job(JobPhase::Failed), no_source, closed(E), false, &wait_source),
        ];
        for (n, (job, source, target, overrun, expect)) in table.into_iter().enumerate() {
            assert_eq!(next_step(&job, &Observed { overrun, ..seen(source, target) }), *expect, "case {n}");
        }
    }

    #[test]
    fn a_lost_capability_fails_a_job_only_before_handover() {
        let unable = |source| Observed { incapable: true, ..seen(source, closed(E)) };
        for phase in [JobPhase::Planned, JobPhase::Backfill, JobPhase::Fence, JobPhase::DeltaCopy, JobPhase::Cutover] {
            assert!(is_failure(&next_step(&job(phase), &unable(armed(Closed::Reads, E)))), "{phase}");
        }
        let handed = SplitJob { handover: Some(handover()), ..job(JobPhase::Cutover) };
        assert_eq!(next_step(&handed, &unable(armed(Closed::Reads, E))), JobStep::Activate);
        assert_eq!(next_step(&job(JobPhase::Cleanup), &unable(armed(Closed::Reads, E))), JobStep::Release);
        let abandoning = next_step(&job(JobPhase::Abandoning), &unable(armed(Closed::Reads, E)));
        assert_eq!(abandoning, JobStep::RetireSource);
        let lifts = next_step(&job(JobPhase::Failed), &unable(armed(Closed::Reads, OLD)));
        assert_eq!(lifts, JobStep::ClearSource);
    }
}
