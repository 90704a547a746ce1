//! When a job has to bear with something, and when it gives up. Pure.
//!
//! The table of steps ([`drover_catalog::job::next_step`]) knows what is safe, and nothing of time. What stands here only puts a step
//! off, or has the job fail where it has a way back: at any moment either is safe.

use std::time::Duration;

use drover_catalog::job::{JobPhase, JobStep, SplitJob, WaitingFor};
use drover_keys::GroupId;

use crate::measure::Measures;
use crate::projection::{MOST_LIFTED, Obstacle};

/// How a job gets on, beside the step that is next.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Signs<'a> {
    /// The target has taken something in since the last look.
    pub(crate) gains: bool,
    /// Why the last step did not work, if it did not.
    pub(crate) failing: Option<&'a str>,
    /// The copy did not gain on the writers in the last round, and the pause does not fit.
    pub(crate) falls_behind: bool,
    /// What stands in the way of a pause that fits.
    pub(crate) obstacle: Option<Obstacle>,
}

/// What keeps a job from getting on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stall<'a> {
    /// Its steps end with this error.
    Failing(&'a str),
    /// This group has no leader.
    NoLeader(GroupId),
    /// The pause does not come to fit.
    Pause(Obstacle),
    /// Too many fences were lifted.
    ClosedInVain,
}

/// Whether only slow commits keep the job catching up.
pub(crate) fn commits_are_slow(step: &JobStep, obstacle: Option<Obstacle>) -> bool {
    *step == (JobStep::CopyTracked { close: false }) && obstacle == Some(Obstacle::Commits)
}

/// What keeps a job from getting on that is to take `step`; `None`: it gets on, or waits for what may take any time.
pub(crate) fn stall<'a>(job: &SplitJob, step: &JobStep, signs: Signs<'a>) -> Option<Stall<'a>> {
    if !is_copied(job) || job.paused || *step == JobStep::Wait(WaitingFor::Turn) {
        return None;
    }
    let is_outrun =
        *step == JobStep::Wait(WaitingFor::Writers) || signs.falls_behind || commits_are_slow(step, signs.obstacle);
    match (signs.failing, step) {
        _ if signs.gains && !is_outrun => None,
        (Some(error), _) => Some(Stall::Failing(error)),
        (None, JobStep::Wait(WaitingFor::Source)) => Some(Stall::NoLeader(job.source)),
        (None, JobStep::Wait(WaitingFor::Target)) => Some(Stall::NoLeader(job.target)),
        (None, JobStep::ResolveLocks) => Some(Stall::Pause(Obstacle::Locks)),
        (None, _) => is_outrun.then(|| Stall::Pause(signs.obstacle.unwrap_or(Obstacle::Writers))),
    }
}

/// Why a job fails now, if it does: it has been stalled for longer than it `may`, or `lifted` fences in a row were in vain.
pub(crate) fn gives_up<'a>(
    job: &SplitJob,
    stall: Option<Stall<'a>>,
    stalled: Duration,
    may: Duration,
    lifted: u32,
) -> Option<Stall<'a>> {
    match is_copied(job) && lifted >= MOST_LIFTED {
        true => Some(Stall::ClosedInVain),
        false => stall.filter(|_| stalled > may),
    }
}

fn is_copied(job: &SplitJob) -> bool {
    matches!(job.phase, JobPhase::Planned | JobPhase::Backfill)
}

impl Stall<'_> {
    /// What people are told of a job that fails for this, and whose pause would have been `projected`.
    pub(crate) fn explain(self, job: &SplitJob, measures: &Measures, projected: Duration) -> String {
        let allowed = job.options.max_pause_ms;
        match self {
            Stall::Failing(error) => {
                format!("for too long no step of the copy has worked: {error}; see to it, and retry")
            }
            Stall::NoLeader(group) => format!("group {group} has had no leader for too long; see to it, and retry"),
            Stall::Pause(Obstacle::Commits) => {
                let (projected, commit) = (projected.as_millis(), measures.commit().as_millis());
                let target = measures.target_commit().as_millis();
                format!(
                    "writes would be held back for {projected} ms, as a commit takes {commit} ms, one of the target {target}, and {allowed} ms are allowed: allow \
                     a longer pause or make commits quicker, and retry"
                )
            }
            Stall::Pause(Obstacle::Locks) => {
                let stood = measures.locks.stood().as_millis();
                format!(
                    "transactions hold locks in the range, the oldest one for {stood} ms by now, and writes may be held back for \
                     {allowed} ms: end these transactions (`drover txn list`) or make them shorter, or allow a longer pause if their locks \
                     stand for less than a second, and retry"
                )
            }
            Stall::Pause(Obstacle::Writers) => {
                "the copy does not catch up with the writers: allow a longer pause or slow them down, and retry"
                    .to_owned()
            }
            Stall::ClosedInVain => {
                let (times, ms) =
                    (measures.lifted(), measures.last_pauses.map_or(0, |pauses| pauses.write.as_millis()));
                format!(
                    "writes were held back {times} times in vain, the last time for {ms} ms: the range did not change hands in time; see why \
                     commits, locks or the target take so long, and retry"
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_job::job;

    #[test]
    fn a_job_is_stalled_while_it_gains_nothing_or_is_outrun() {
        use JobStep::{CopyVersions, ResolveLocks, Wait};
        use Obstacle::{Commits, Locks, Writers};
        let (copying, catch_up) = (job(1, JobPhase::Backfill), JobStep::CopyTracked { close: false });
        let (quiet, gains) = (Signs::default(), Signs { gains: true, ..Signs::default() });
        let failing = Signs { failing: Some("no room"), ..quiet };
        let table = [
            (CopyVersions, quiet, None),
            (CopyVersions, failing, Some(Stall::Failing("no room"))),
            (CopyVersions, Signs { gains: true, ..failing }, None),
            (Wait(WaitingFor::Source), quiet, Some(Stall::NoLeader(copying.source))),
            (Wait(WaitingFor::Source), gains, None),
            (Wait(WaitingFor::Target), quiet, Some(Stall::NoLeader(copying.target))),
            (Wait(WaitingFor::Turn), failing, None),
            (Wait(WaitingFor::Writers), gains, Some(Stall::Pause(Writers))),
            (Wait(WaitingFor::Writers), Signs { obstacle: Some(Locks), ..quiet }, Some(Stall::Pause(Locks))),
            (ResolveLocks, quiet, Some(Stall::Pause(Locks))),
            (catch_up.clone(), Signs { obstacle: Some(Writers), ..gains }, None),
            (catch_up.clone(), Signs { falls_behind: true, ..gains }, Some(Stall::Pause(Writers))),
            (catch_up, Signs { obstacle: Some(Commits), ..gains }, Some(Stall::Pause(Commits))),
        ];
        for (step, signs, expect) in table {
            assert_eq!(stall(&copying, &step, signs), expect, "{step:?}, {signs:?}");
            // People decide how long a pause is, and a fence has a limit of its own.
            assert_eq!(stall(&SplitJob { paused: true, ..copying.clone() }, &step, signs), None);
            assert_eq!(stall(&job(1, JobPhase::Fence), &step, signs), None);
        }
    }

    #[test]
    fn a_job_gives_up_when_it_was_stalled_for_too_long_or_closed_in_vain_too_often() {
        use JobPhase::{Backfill, Cutover};
        let lost = Some(Stall::NoLeader(GroupId(2)));
        // What stalls it for how many of ten seconds, how many fences were lifted, why it fails.
        let table = [
            (Backfill, None, 0, 0, None),
            (Backfill, lost, 10, MOST_LIFTED - 1, None),
            (Backfill, lost, 11, 0, lost),
            (Backfill, None, 0, MOST_LIFTED, Some(Stall::ClosedInVain)),
            (Cutover, None, 0, MOST_LIFTED, None),
        ];
        for (phase, stall, seconds, lifted, expect) in table {
            let (stalled, may) = (Duration::from_secs(seconds), Duration::from_secs(10));
            assert_eq!(gives_up(&job(1, phase), stall, stalled, may, lifted), expect, "{phase} {stall:?} {seconds}");
        }
    }
}
