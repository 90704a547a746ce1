//! The job lifecycle: events and the state transitions they cause.

use drover_guards::{self as guards, Guard};
use drover_types::{JobEpoch, JobId, PhysicalMs};

use super::{
    BaseChecksum, ClosedSince, CopyTime, Failure, Handover, HandoverTerms, JOB_PAUSES, JobAdjustment, JobContext,
    JobPause, JobPhase, MAX_FAILURE_REASON_BYTES, SplitJob,
};

/// An event in a job's lifecycle. Some events start a new epoch, after which the groups refuse in-flight steps from the
/// old one.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum JobEvent {
    /// The groups are prepared: the copy begins.
    Begin,
    /// The source's scan produced this checksum.
    Scanned(BaseChecksum),
    /// The target has linked the source's files, so the range keeps its shard id and needs no scan. Since cluster
    /// version 0.9.
    Linked,
    /// The moving interval gets its own route.
    Carve,
    /// The write fence begins.
    Fence {
        /// The copy's size and duration so far, if measured.
        copied: Option<CopyTime>,
    },
    /// The source sealed the range, so its rows can no longer change.
    Sealed,
    /// The copy matches the source, and cutover begins.
    CutOver,
    /// The catalog assigns the range to the target.
    HandOver(HandoverTerms),
    /// The target is serving the range.
    Activated,
    /// The source has cleaned up.
    Finish,
    /// Lifts the fence and continues copying. Starts a new epoch.
    Unfence,
    /// Discards the copy and restarts into a new shard. Starts a new epoch.
    StartOver,
    /// Fails the job. Starts a new epoch.
    Fail {
        /// The human-readable reason.
        why: String,
    },
    /// Retries a failed job. Starts a new epoch.
    Retry,
    /// Abandons the job. Starts a new epoch.
    Abandon,
    /// The source has retired the abandoned job, so other jobs may move the range.
    Freed,
    /// Both groups have cleaned up the abandoned job.
    Abandoned,
    /// Records how long a completed fence blocked requests.
    Held(JobPause),
    /// Pauses the job until it is resumed.
    Pause,
    /// Resumes a paused job.
    Resume,
    /// Changes the maximum write pause or copy rate for the remaining steps.
    Adjust(JobAdjustment),
}

impl JobEvent {
    /// Creates a failure event, truncating a long reason.
    pub fn fail(why: &str) -> Self {
        JobEvent::Fail { why: truncate_reason(why) }
    }

    /// The event's display name. Apply writes it to the audit log, so it must not change between releases.
    pub fn name(&self) -> &'static str {
        match self {
            JobEvent::Begin => "begin",
            JobEvent::Scanned(_) => "note its sum",
            JobEvent::Linked => "note its link",
            JobEvent::Carve => "carve",
            JobEvent::Fence { .. } => "fence",
            JobEvent::Sealed => "copy the rest",
            JobEvent::CutOver => "cut over",
            JobEvent::HandOver(_) => "hand over",
            JobEvent::Activated => "clean up",
            JobEvent::Finish => "finish",
            JobEvent::Unfence => "unfence",
            JobEvent::StartOver => "start over",
            JobEvent::Fail { .. } => "fail",
            JobEvent::Retry => "retry",
            JobEvent::Abandon => "abandon",
            JobEvent::Freed => "free its range",
            JobEvent::Abandoned => "end abandoning",
            JobEvent::Held(_) => "note its pause",
            JobEvent::Pause => "pause",
            JobEvent::Resume => "resume",
            JobEvent::Adjust(_) => "adjust",
        }
    }

    /// Whether operators may send this event. Unlike the driver, they need not supply the epoch.
    pub fn is_operator_event(&self) -> bool {
        matches!(self, JobEvent::Retry | JobEvent::Abandon | JobEvent::Pause | JobEvent::Resume | JobEvent::Adjust(_))
    }
}

/// Why the catalog refused a job event. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JobRefusal {
    /// No such job.
    #[error("there is no job {job}; nothing was changed; run `drover job list`")]
    Unknown { job: JobId },
    /// The event's epoch is not the job's current epoch.
    #[error("job {job} is at epoch {current}, not at {epoch}; nothing was changed; reload the job and retry")]
    OtherEpoch { job: JobId, epoch: JobEpoch, current: JobEpoch },
    /// A driver event carries no epoch.
    #[error("job {job} cannot {event} without an epoch; nothing was changed")]
    NoEpoch { job: JobId, event: &'static str },
    /// The job's phase does not allow the event.
    #[error("job {job} is {phase}: it cannot {event}; nothing was changed{advice}")]
    WrongPhase { job: JobId, phase: JobPhase, event: &'static str, advice: &'static str },
    /// The event requires the interval to have its own route.
    #[error("job {job} cannot {event}: its interval {why}; nothing was changed")]
    Route { job: JobId, event: &'static str, why: &'static str },
}

/// Returns `job` after `event`, or `None` if the event is a no-op. The caller updates the routes.
///
/// # Errors
/// [`JobRefusal::OtherEpoch`] if the driver's epoch is stale, or [`JobRefusal::WrongPhase`].
pub(crate) fn apply(
    job: &SplitJob,
    epoch: Option<JobEpoch>,
    event: &JobEvent,
    context: &JobContext,
) -> Result<Option<SplitJob>, JobRefusal> {
    use JobPhase::{Abandoned, Abandoning, Backfill, Cleanup, Cutover, DeltaCopy, Done, Failed, Fence, Planned};

    if let Some(epoch) = epoch.filter(|epoch| *epoch != job.epoch && guards::on(Guard::JobEpochs)) {
        return Err(JobRefusal::OtherEpoch { job: job.id, epoch, current: job.epoch });
    }
    if epoch.is_none() && !event.is_operator_event() {
        return Err(JobRefusal::NoEpoch { job: job.id, event: event.name() });
    }
    let mut next = job.clone();
    next.changed = context.now;
    let bump_epoch = |next: &mut SplitJob| next.epoch = JobEpoch(job.epoch.0 + 1);
    let restart = |next: &mut SplitJob| {
        next.shard = context.next_shard;
        next.base = None;
        next.phase = Planned;
        next.starts += 1;
    };
    let wrong = |advice| Err(JobRefusal::WrongPhase { job: job.id, phase: job.phase, event: event.name(), advice });
    // A job cannot roll back once the catalog has assigned the range to the target.
    let can_roll_back = !job.is_handed_over() || !guards::on(Guard::ForwardAfterHandover);
    match (event, job.phase) {
        (JobEvent::Begin, Planned) => next.phase = Backfill,
        (JobEvent::Scanned(base), Backfill) if next.base != Some(*base) => next.base = Some(*base),
        (JobEvent::Linked, Backfill) if job.base.is_none() => {
            next.shard = context.route_shard;
            next.base = Some(BaseChecksum::OF_LINK);
        }
        (JobEvent::Scanned(_) | JobEvent::Linked, Backfill) => return Ok(None),
        (JobEvent::Carve, Backfill) if job.own_route.is_none() => next.own_route = Some(context.own_route),
        (JobEvent::Carve, Backfill) => return Ok(None),
        (JobEvent::Fence { .. }, Backfill) if job.own_route.is_none() => {
            let why = "does not have its own route yet";
            return Err(JobRefusal::Route { job: job.id, event: event.name(), why });
        }
        (JobEvent::Fence { copied }, Backfill) => {
            next.phase = Fence;
            next.fences += 1;
            next.closed = Some(ClosedSince { writes: context.now, reads: None });
            // Keep the larger measurement: this driver may have copied only what its predecessor left.
            next.copied = job.copied.into_iter().chain(*copied).max_by_key(|copied| copied.bytes);
        }
        (JobEvent::Sealed, Fence) => next.phase = DeltaCopy,
        (JobEvent::CutOver, DeltaCopy) => {
            next.phase = Cutover;
            next.closed = job.closed.map(|closed| ClosedSince { reads: Some(context.now), ..closed });
        }
        (JobEvent::HandOver(terms), Cutover) if job.handover.is_none() => {
            next.handover = Some(Handover { version: context.next_version, terms: *terms });
        }
        (JobEvent::HandOver(_), Cutover | Cleanup) => return Ok(None),
        (JobEvent::Activated, Cutover) if job.is_handed_over() => next.phase = Cleanup,
        (JobEvent::Finish, Cleanup) => next.phase = Done,
        (JobEvent::Unfence, Fence | DeltaCopy | Cutover) if can_roll_back => {
            bump_epoch(&mut next);
            next.phase = Backfill;
        }
        (JobEvent::StartOver, Backfill | Fence | DeltaCopy | Cutover) if can_roll_back => {
            bump_epoch(&mut next);
            restart(&mut next);
        }
        (JobEvent::Fail { why }, Planned | Backfill | Fence | DeltaCopy | Cutover) if can_roll_back => {
            bump_epoch(&mut next);
            next.phase = Failed;
            let retry_phase = if job.phase == Planned { Planned } else { Backfill };
            next.failure = Some(Failure { why: truncate_reason(why), at: context.now, retry_phase });
        }
        (JobEvent::Retry, Failed) => {
            bump_epoch(&mut next);
            match &job.failure {
                Some(Failure { retry_phase: Backfill, .. }) => next.phase = Backfill,
                Some(_) | None => restart(&mut next),
            }
        }
        (JobEvent::Retry, _) => return wrong("; only a failed job can be retried"),
        (JobEvent::Abandon, Abandoning | Abandoned) => return Ok(None),
        (JobEvent::Abandon, Planned | Backfill | Fence | DeltaCopy | Cutover | Failed) if can_roll_back => {
            bump_epoch(&mut next);
            next.phase = Abandoning;
        }
        (JobEvent::Abandon, _) => return wrong("; the range was handed over, so the job cannot roll back"),
        (JobEvent::Freed, Abandoning) if !job.range_is_free => next.range_is_free = true,
        (JobEvent::Abandoned, Abandoning) => next.phase = Abandoned,
        (JobEvent::Held(pause), Planned | Backfill | Cleanup | Abandoning | Failed)
            if (1..=job.fences).contains(&pause.fence) =>
        {
            let is_known = |known: &JobPause| (known.fence, !known.by_catalog) >= (pause.fence, !pause.by_catalog);
            if job.pauses.last().is_some_and(is_known) {
                return Ok(None);
            }
            record_pause(&mut next, *pause);
        }
        (JobEvent::Pause, Abandoning) => return wrong(""),
        (JobEvent::Pause | JobEvent::Resume, phase) if !phase.has_ended() => {
            next.paused = *event == JobEvent::Pause;
            if next.paused == job.paused {
                return Ok(None);
            }
        }
        (JobEvent::Adjust(to), phase) if !phase.has_ended() && phase != Abandoning => {
            next.options = job.options.adjusted(to);
            if next.options == job.options {
                return Ok(None);
            }
        }
        // Repeating an event that already applied is a no-op.
        (JobEvent::Begin, Backfill)
        | (JobEvent::Fence { .. }, Fence)
        | (JobEvent::Sealed, DeltaCopy)
        | (JobEvent::CutOver, Cutover)
        | (JobEvent::Activated, Cleanup)
        | (JobEvent::Finish, Done)
        | (JobEvent::Freed, Abandoning | Abandoned)
        | (JobEvent::Abandoned, Abandoned)
        | (JobEvent::Fail { .. }, Failed) => return Ok(None),
        _ => return wrong(""),
    }
    if !matches!(next.phase, Fence | DeltaCopy | Cutover)
        && let Some(ClosedSince { writes, reads }) = next.closed.take()
    {
        let us = |since: PhysicalMs| context.now.unix_ms().saturating_sub(since.unix_ms()) * 1_000;
        let write_us = us(writes);
        let read_us = reads.map_or(0, us);
        record_pause(&mut next, JobPause { fence: job.fences, write_us, read_us, by_catalog: true });
    }
    Ok(Some(next))
}

/// Keeps one record per fence. A measurement by a driver that saw the whole fence replaces the catalog's estimate.
fn record_pause(job: &mut SplitJob, pause: JobPause) {
    job.pauses.retain(|known| known.fence != pause.fence);
    job.pauses.push(pause);
    if job.pauses.len() > JOB_PAUSES {
        job.pauses.remove(0);
    }
}

/// Truncates `text` to [`MAX_FAILURE_REASON_BYTES`] at a character boundary.
fn truncate_reason(text: &str) -> String {
    text[..text.floor_char_boundary(MAX_FAILURE_REASON_BYTES)].to_owned()
}

#[cfg(test)]
pub(crate) mod tests {
    use drover_types::{CatalogVersion, End, GroupId, Interval, PhysicalMs, RouteId, ShardId, Timestamp};

    use super::super::{JobOptions, NewJob};
    use super::*;

    pub(crate) fn job(phase: JobPhase) -> SplitJob {
        let handover = matches!(phase, JobPhase::Cleanup | JobPhase::Done).then(handover);
        let at = PhysicalMs::new(1).unwrap();
        let failure = Failure { why: "no disk".to_owned(), at, retry_phase: JobPhase::Backfill };
        let planned = SplitJob::new(NewJob {
            id: JobId(5),
            interval: Interval::new("c", End::Key("f".into())).unwrap(),
            from_route: RouteId(1),
            source: GroupId(2),
            target: GroupId(3),
            shard: ShardId(9),
            options: JobOptions::default(),
            actor: "a".to_owned(),
            now: at,
        });
        let own_route = (phase > JobPhase::Backfill).then_some(RouteId(8));
        let failure = (phase == JobPhase::Failed).then_some(failure);
        SplitJob { epoch: JobEpoch(3), phase, fences: 1, own_route, handover, failure, ..planned }
    }

    pub(crate) fn handover() -> Handover {
        Handover { version: CatalogVersion(7), terms: terms() }
    }

    pub(crate) fn terms() -> HandoverTerms {
        let at = Timestamp::from_raw;
        HandoverTerms { floor_ts: at(50), history_start: at(10), txn_horizon: at(11), record_horizon: at(12) }
    }

    fn context() -> JobContext {
        JobContext {
            now: PhysicalMs::new(9).unwrap(),
            next_version: CatalogVersion(7),
            own_route: RouteId(8),
            route_shard: ShardId(1),
            next_shard: ShardId(10),
        }
    }

    /// Applies an event from the job's current driver.
    fn send(job: &SplitJob, event: &JobEvent) -> Result<Option<SplitJob>, JobRefusal> {
        apply(job, Some(job.epoch), event, &context())
    }

    fn pause(fence: u32) -> JobPause {
        JobPause { fence, write_us: 41_000, read_us: 9_000, by_catalog: false }
    }

    pub(crate) fn all_events() -> Vec<JobEvent> {
        vec![
            JobEvent::Begin,
            JobEvent::Scanned(BaseChecksum { armed_at: 1, hash: 2, rows: 3 }),
            JobEvent::Linked,
            JobEvent::Carve,
            JobEvent::Fence { copied: Some(CopyTime { bytes: 4, ms: 5 }) },
            JobEvent::Sealed,
            JobEvent::CutOver,
            JobEvent::HandOver(terms()),
            JobEvent::Activated,
            JobEvent::Finish,
            JobEvent::Unfence,
            JobEvent::StartOver,
            JobEvent::Fail { why: "x".to_owned() },
            JobEvent::Retry,
            JobEvent::Abandon,
            JobEvent::Freed,
            JobEvent::Abandoned,
            JobEvent::Held(pause(1)),
            JobEvent::Pause,
            JobEvent::Resume,
            JobEvent::Adjust(JobAdjustment { max_pause_ms: Some(250), max_bytes_per_second: None }),
        ]
    }

    /// The next phase for each event and phase. `=` is a no-op, `-` is a refusal, and `^` marks a new epoch.
    const TABLE: &str = "
                    planned     backfill    fence       delta-copy  cutover     handed-over cleanup done  abandoning abandoned failed
    begin           backfill    =           -           -           -           -           -       -     -          -         -
    scanned         -           backfill    -           -           -           -           -       -     -          -         -
    linked          -           backfill    -           -           -           -           -       -     -          -         -
    carve           -           =           -           -           -           -           -       -     -          -         -
    fence           -           fence       =           -           -           -           -       -     -          -         -
    sealed          -           -           delta-copy  =           -           -           -       -     -          -         -
    cut-over        -           -           -           cutover     =           =           -       -     -          -         -
    hand-over       -           -           -           -           cutover     =           =       -     -          -         -
    activated       -           -           -           -           -           cleanup     =       -     -          -         -
    finish          -           -           -           -           -           -           done    =     -          -         -
    unfence         -           -           ^backfill   ^backfill   ^backfill   -           -       -     -          -         -
    start-over      -           ^planned    ^planned    ^planned    ^planned    -           -       -     -          -         -
    fail            ^failed     ^failed     ^failed     ^failed     ^failed     -           -       -     -          -         =
    retry           -           -           -           -           -           -           -       -     -          -         ^backfill
    abandon         ^abandoning ^abandoning ^abandoning ^abandoning ^abandoning -           -       -     =          =         ^abandoning
    freed           -           -           -           -           -           -           -       -     abandoning =         -
    abandoned       -           -           -           -           -           -           -       -     abandoned  =         -
    held            planned     backfill    -           -           -           -           cleanup -     abandoning -         failed
    pause           planned     backfill    fence       delta-copy  cutover     cutover     cleanup -     -          -         failed
    resume          =           =           =           =           =           =           =       -     =          -         =
    adjust          planned     backfill    fence       delta-copy  cutover     cutover     cleanup -     -          -         failed
    ";

    #[test]
    fn a_linked_job_takes_the_shard_of_its_route_until_it_starts_over() {
        let linked = send(&job(JobPhase::Backfill), &JobEvent::Linked).unwrap().unwrap();
        assert!(linked.is_linked() && linked.shard == context().route_shard);
        assert_eq!(send(&linked, &JobEvent::Linked), Ok(None));
        let restarted = send(&linked, &JobEvent::StartOver).unwrap().unwrap();
        assert!(!restarted.is_linked() && restarted.shard == context().next_shard);
    }

    #[test]
    fn all_transitions_match_the_table() {
        let mut lines = TABLE.lines().filter(|line| !line.trim().is_empty());
        let phases: Vec<&str> = lines.next().unwrap().split_whitespace().collect();
        let rows: Vec<Vec<&str>> = lines.map(|line| line.split_whitespace().collect()).collect();
        assert_eq!((phases.len(), rows.len()), (JobPhase::ALL.len() + 1, all_events().len()));
        for (row, event) in rows.iter().zip(all_events()) {
            for (phase, expect) in phases.iter().zip(&row[1..]) {
                let before = match *phase {
                    "handed-over" => SplitJob { handover: Some(handover()), ..job(JobPhase::Cutover) },
                    name => job(*JobPhase::ALL.iter().find(|phase| phase.name() == name).unwrap()),
                };
                let before = SplitJob { own_route: Some(RouteId(8)), ..before };
                before.validate().unwrap();
                let got = match send(&before, &event) {
                    Ok(None) => "=".to_owned(),
                    Ok(Some(after)) => {
                        after.validate().unwrap();
                        let raised = after.epoch == JobEpoch(before.epoch.0 + 1);
                        assert!(raised || after.epoch == before.epoch);
                        format!("{}{}", if raised { "^" } else { "" }, after.phase)
                    }
                    Err(JobRefusal::WrongPhase { .. }) => "-".to_owned(),
                    Err(error) => panic!("{phase} {}: {error}", row[0]),
                };
                assert_eq!(got, *expect, "{} in {phase}", row[0]);
            }
        }
    }

    /// Hazard H18.
    #[test]
    fn a_job_cannot_roll_back_after_handover() {
        let before = job(JobPhase::Cutover);
        let handed_over = send(&before, &JobEvent::HandOver(terms())).unwrap().unwrap();
        // The response was lost: the driver retries, while others assume that the handover failed.
        assert_eq!(send(&handed_over, &JobEvent::HandOver(terms())), Ok(None));
        let fail = JobEvent::fail("no answer");
        for back in [JobEvent::Unfence, JobEvent::StartOver, fail, JobEvent::Abandon] {
            assert!(send(&before, &back).is_ok(), "allowed before the handover: {back:?}");
            assert!(matches!(send(&handed_over, &back), Err(JobRefusal::WrongPhase { .. })), "{back:?}");
        }
        assert_eq!(send(&handed_over, &JobEvent::Activated).unwrap().unwrap().phase, JobPhase::Cleanup);
    }

    #[test]
    fn events_with_a_wrong_or_missing_epoch_are_refused() {
        let before = job(JobPhase::Backfill);
        for (epoch, accepted) in [(2, false), (3, true), (4, false)] {
            let got = apply(&before, Some(JobEpoch(epoch)), &JobEvent::Abandon, &context());
            assert_eq!(got.is_ok(), accepted, "{epoch}");
        }
        for event in all_events() {
            let unnamed = matches!(apply(&before, None, &event, &context()), Err(JobRefusal::NoEpoch { .. }));
            assert_eq!(unnamed, !event.is_operator_event(), "{event:?}");
        }
    }

    #[test]
    fn fencing_needs_a_carved_route_and_restarting_uses_a_new_shard() {
        let before = SplitJob { own_route: None, ..job(JobPhase::Backfill) };
        let fence = JobEvent::Fence { copied: None };
        std::assert_matches!(send(&before, &fence), Err(JobRefusal::Route { .. }));
        let carved = send(&before, &JobEvent::Carve).unwrap().unwrap();
        assert_eq!(carved.own_route, Some(RouteId(8)));
        let base = Some(BaseChecksum { armed_at: 1, hash: 2, rows: 3 });
        let before = SplitJob { base, ..job(JobPhase::DeltaCopy) };
        let over = send(&before, &JobEvent::StartOver).unwrap().unwrap();
        assert_eq!((over.shard, over.base, over.starts), (ShardId(10), None, 2));
        let failed = send(&job(JobPhase::Planned), &JobEvent::fail("x")).unwrap().unwrap();
        let again = apply(&failed, None, &JobEvent::Retry, &context()).unwrap().unwrap();
        assert_eq!((again.phase, again.shard), (JobPhase::Planned, ShardId(10)));
    }

    #[test]
    fn one_pause_is_kept_for_each_recent_fence() {
        let held = |job: &SplitJob, fence| send(job, &JobEvent::Held(pause(fence)));
        let mut known = SplitJob { fences: 20, ..job(JobPhase::Backfill) };
        for fence in 1..=20 {
            known = held(&known, fence).unwrap().unwrap();
            assert_eq!(held(&known, fence), Ok(None), "a repeated event is a no-op");
            known.validate().unwrap();
        }
        let fences: Vec<u32> = known.pauses.iter().map(|pause| pause.fence).collect();
        assert_eq!(fences, (5..=20).collect::<Vec<u32>>());
        for none in [0, 21] {
            assert!(matches!(held(&known, none), Err(JobRefusal::WrongPhase { .. })), "there was no fence {none}");
        }
    }

    #[test]
    fn a_measured_pause_replaces_the_catalog_estimate() {
        let at = |ms| JobContext { now: PhysicalMs::new(ms).unwrap(), ..context() };
        let send = |job: &SplitJob, event: JobEvent, ms| apply(job, Some(job.epoch), &event, &at(ms)).unwrap().unwrap();
        let before = SplitJob { fences: 0, own_route: Some(RouteId(8)), ..job(JobPhase::Backfill) };
        let fence = JobEvent::Fence { copied: None };
        let sealed = send(&send(&before, fence.clone(), 100), JobEvent::Sealed, 110);
        let lifted = send(&sealed, JobEvent::Unfence, 130);
        let first = JobPause { fence: 1, write_us: 30_000, read_us: 0, by_catalog: true };
        assert_eq!((&lifted.pauses[..], lifted.closed), (&[first][..], None));
        let sealed = send(&send(&lifted, fence, 200), JobEvent::Sealed, 210);
        let handed_over = send(&send(&sealed, JobEvent::CutOver, 220), JobEvent::HandOver(terms()), 230);
        assert_eq!(handed_over.pauses, [first], "requests are still blocked");
        let over = send(&handed_over, JobEvent::Activated, 240);
        let second = JobPause { fence: 2, write_us: 40_000, read_us: 20_000, by_catalog: true };
        assert_eq!(over.pauses, [first, second]);
        let known = send(&over, JobEvent::Held(pause(2)), 250);
        assert_eq!(known.pauses, [first, pause(2)]);
        assert_eq!(apply(&known, Some(known.epoch), &JobEvent::Held(second), &at(260)), Ok(None));
        known.validate().unwrap();
    }

    #[test]
    fn the_copy_time_with_the_most_bytes_is_kept() {
        let time = |bytes, ms| Some(CopyTime { bytes, ms });
        let mut job = SplitJob { own_route: Some(RouteId(8)), ..job(JobPhase::Backfill) };
        // Columns: the copy time that a fence reports, and the copy time recorded afterwards.
        let table = [
            (None, None),
            (time(300, 40), time(300, 40)),
            (None, time(300, 40)),
            (time(20, 90), time(300, 40)),
            (time(300, 50), time(300, 50)),
        ];
        for (copied, expect) in table {
            let fenced = send(&job, &JobEvent::Fence { copied }).unwrap().unwrap();
            assert_eq!(fenced.copied, expect, "{copied:?}");
            job = send(&fenced, &JobEvent::Unfence).unwrap().unwrap();
        }
    }

    #[test]
    fn a_long_reason_is_truncated_at_a_char_boundary() {
        let text = format!("{}ü", "x".repeat(MAX_FAILURE_REASON_BYTES - 1));
        assert_eq!(truncate_reason(&text).len(), MAX_FAILURE_REASON_BYTES - 1);
        assert_eq!(truncate_reason("short"), "short");
    }
}
