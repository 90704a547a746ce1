//! Detects a stalled job and decides when it fails. Does no I/O.
//!
//! [`drover_catalog::job::next_step`] decides what is safe and knows nothing of time. This module only delays a step,
//! or fails a job that can still roll back. Both are always safe.

use std::time::Duration;

use drover_catalog::job::{JobPhase, JobStep, SplitJob, WaitingFor};
use drover_types::GroupId;

use crate::measure::Measurements;
use crate::projection::{MAX_LIFTED_FENCES, Obstacle};

/// The longest pause that a job accepts.
const MAX_PAUSE_SECONDS: u128 = 60;

/// Indicators of a job's progress, apart from its next step.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ProgressSignals<'a> {
    /// Whether the import has advanced since the last observation.
    pub(crate) advanced: bool,
    /// The last step's error, if it failed.
    pub(crate) failing: Option<&'a str>,
    /// Whether the last round failed to converge and the projected pause exceeds the budget.
    pub(crate) falls_behind: bool,
    /// Why the projected pause exceeds the budget.
    pub(crate) obstacle: Option<Obstacle>,
}

/// Why a job makes no progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stall<'a> {
    /// The job's steps fail with this error.
    Failing(&'a str),
    /// This group has no leader.
    NoLeader(GroupId),
    /// The projected pause stays above the budget.
    Pause(Obstacle),
    /// Too many fences were lifted.
    TooManyLiftedFences,
}

/// Whether slow commits alone keep the job in catch-up.
pub(crate) fn commits_are_slow(step: &JobStep, obstacle: Option<Obstacle>) -> bool {
    *step == (JobStep::CopyTracked { close: false }) && obstacle == Some(Obstacle::Commits)
}

/// Why a job whose next step is `step` is stalled. `None` if it is progressing or may wait indefinitely.
pub(crate) fn stall<'a>(job: &SplitJob, step: &JobStep, signals: ProgressSignals<'a>) -> Option<Stall<'a>> {
    if !is_copying(job) || job.paused || *step == JobStep::Wait(WaitingFor::Turn) {
        return None;
    }
    let is_outrun =
        *step == JobStep::Wait(WaitingFor::Writers) || signals.falls_behind || commits_are_slow(step, signals.obstacle);
    match (signals.failing, step) {
        _ if signals.advanced && !is_outrun => None,
        (Some(error), _) => Some(Stall::Failing(error)),
        (None, JobStep::Wait(WaitingFor::Source)) => Some(Stall::NoLeader(job.source)),
        (None, JobStep::Wait(WaitingFor::Target)) => Some(Stall::NoLeader(job.target)),
        (None, JobStep::ResolveLocks) => Some(Stall::Pause(Obstacle::Locks)),
        (None, _) => is_outrun.then(|| Stall::Pause(signals.obstacle.unwrap_or(Obstacle::Writers))),
    }
}

/// Returns the cause if the job should fail: it has been stalled for longer than `timeout`, or too many consecutive
/// fences were `lifted`.
pub(crate) fn should_fail<'a>(
    job: &SplitJob,
    stall: Option<Stall<'a>>,
    stalled: Duration,
    timeout: Duration,
    lifted: u32,
) -> Option<Stall<'a>> {
    match is_copying(job) && lifted >= MAX_LIFTED_FENCES {
        true => Some(Stall::TooManyLiftedFences),
        false => stall.filter(|_| stalled > timeout),
    }
}

/// Whether the job is in a phase before its fence.
pub(crate) fn is_copying(job: &SplitJob) -> bool {
    matches!(job.phase, JobPhase::Planned | JobPhase::Backfill)
}

impl Stall<'_> {
    /// The failure message for the operator. `projected` is the projected write pause.
    pub(crate) fn explain(self, job: &SplitJob, measures: &Measurements, projected: Duration) -> String {
        let allowed = job.options.max_pause_ms;
        let longer =
            allow_longer_pause(job, projected.max(measures.last_pauses.map_or(Duration::ZERO, |last| last.write)));
        let offer = |lead: &str| longer.as_ref().map_or(String::new(), |longer| format!("{lead} {longer}"));
        let or_longer = offer(" or");
        match self {
            Stall::Failing(error) => {
                format!("the copy has been failing for too long: {error}; fix the cause and retry")
            }
            Stall::NoLeader(group) => format!("group {group} has had no leader for too long; restore it and retry"),
            Stall::Pause(Obstacle::Commits) => {
                let projected = projected.as_millis();
                let commit = measures.commit().as_millis();
                let target = measures.target_commit().as_millis();
                format!(
                    "the projected write pause is {projected} ms and {allowed} ms are allowed; a commit takes \
                     {commit} ms ({target} ms on the target): reduce commit latency{or_longer}, and retry"
                )
            }
            Stall::Pause(Obstacle::Locks) => {
                let held_for = measures.locks.held_for().as_millis();
                let or_longer = offer(", or, if they hold locks for less than a second,");
                format!(
                    "transactions hold locks in the range, the oldest for {held_for} ms, and the maximum write pause \
                     is {allowed} ms: end or shorten these transactions (`drover txn list`){or_longer}, and retry"
                )
            }
            Stall::Pause(Obstacle::Writers) => {
                format!("the copy does not catch up with the writers: slow them down{or_longer}, and retry")
            }
            Stall::TooManyLiftedFences => {
                let times = measures.lifted();
                let ms = measures.last_pauses.map_or(0, |pauses| pauses.write.as_millis());
                let or_longer = offer(", or");
                format!(
                    "the cutover timed out {times} times, most recently after pausing writes for {ms} ms: check for \
                     slow commits, long-held locks or a slow target{or_longer}, and retry"
                )
            }
        }
    }
}

/// Advises twice the pause that was `needed` or allowed, so that the retry does not fail by a narrow margin. `None`
/// if the job already allows the longest pause.
fn allow_longer_pause(job: &SplitJob, needed: Duration) -> Option<String> {
    let id = job.id;
    let ms = needed.as_millis().max(job.options.max_pause_ms.into());
    let seconds = (2 * ms).div_ceil(1_000).min(MAX_PAUSE_SECONDS);
    let is_longer = 1_000 * seconds > u128::from(job.options.max_pause_ms);
    is_longer.then(|| format!("allow a longer pause with `drover job adjust {id} --max-pause {seconds}s`"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_job::job;

    #[test]
    fn a_job_that_fails_on_its_pause_names_the_command_that_allows_a_longer_one() {
        let pauses = [Obstacle::Commits, Obstacle::Locks, Obstacle::Writers].map(Stall::Pause);
        for stall in pauses.into_iter().chain([Stall::TooManyLiftedFences]) {
            for (projected_ms, seconds) in [(1_700, 4), (90_000, 60)] {
                let job = job(7, JobPhase::Backfill);
                let projected = Duration::from_millis(projected_ms);
                let text = stall.explain(&job, &Measurements::default(), projected);
                assert!(text.contains(&format!("`drover job adjust 7 --max-pause {seconds}s`")), "{text}");
            }
            let mut at_limit = job(7, JobPhase::Backfill);
            at_limit.options.max_pause_ms = 60_000;
            let text = stall.explain(&at_limit, &Measurements::default(), Duration::from_secs(90));
            assert!(!text.contains("longer pause") && text.ends_with(", and retry"), "{text}");
        }
    }

    #[test]
    fn a_job_is_stalled_without_progress_or_when_writers_outrun_it() {
        use JobStep::{CopyVersions, ResolveLocks, Wait};
        use Obstacle::{Commits, Locks, Writers};
        let copying = job(1, JobPhase::Backfill);
        let catch_up = JobStep::CopyTracked { close: false };
        let quiet = ProgressSignals::default();
        let advanced = ProgressSignals { advanced: true, ..ProgressSignals::default() };
        let failing = ProgressSignals { failing: Some("disk full"), ..quiet };
        let table = [
            (CopyVersions, quiet, None),
            (CopyVersions, failing, Some(Stall::Failing("disk full"))),
            (CopyVersions, ProgressSignals { advanced: true, ..failing }, None),
            (Wait(WaitingFor::Source), quiet, Some(Stall::NoLeader(copying.source))),
            (Wait(WaitingFor::Source), advanced, None),
            (Wait(WaitingFor::Target), quiet, Some(Stall::NoLeader(copying.target))),
            (Wait(WaitingFor::Turn), failing, None),
            (Wait(WaitingFor::Writers), advanced, Some(Stall::Pause(Writers))),
            (Wait(WaitingFor::Writers), ProgressSignals { obstacle: Some(Locks), ..quiet }, Some(Stall::Pause(Locks))),
            (ResolveLocks, quiet, Some(Stall::Pause(Locks))),
            (catch_up.clone(), ProgressSignals { obstacle: Some(Writers), ..advanced }, None),
            (catch_up.clone(), ProgressSignals { falls_behind: true, ..advanced }, Some(Stall::Pause(Writers))),
            (catch_up, ProgressSignals { obstacle: Some(Commits), ..advanced }, Some(Stall::Pause(Commits))),
        ];
        for (step, signals, expect) in table {
            assert_eq!(stall(&copying, &step, signals), expect, "{step:?}, {signals:?}");
            // The operator controls how long a job stays paused, and a fence has its own time limit.
            assert_eq!(stall(&SplitJob { paused: true, ..copying.clone() }, &step, signals), None);
            assert_eq!(stall(&job(1, JobPhase::Fence), &step, signals), None);
        }
    }

    #[test]
    fn a_job_fails_after_a_long_stall_or_too_many_lifted_fences() {
        use JobPhase::{Backfill, Cutover};
        let lost = Some(Stall::NoLeader(GroupId(2)));
        // Phase, stall, seconds stalled (the timeout is 10), lifted fences, expected cause of failure.
        let table = [
            (Backfill, None, 0, 0, None),
            (Backfill, lost, 10, MAX_LIFTED_FENCES - 1, None),
            (Backfill, lost, 11, 0, lost),
            (Backfill, None, 0, MAX_LIFTED_FENCES, Some(Stall::TooManyLiftedFences)),
            (Cutover, None, 0, MAX_LIFTED_FENCES, None),
        ];
        for (phase, stall, seconds, lifted, expect) in table {
            let stalled = Duration::from_secs(seconds);
            let timeout = Duration::from_secs(10);
            assert_eq!(
                should_fail(&job(1, phase), stall, stalled, timeout, lifted),
                expect,
                "{phase} {stall:?} {seconds}"
            );
        }
    }
}
