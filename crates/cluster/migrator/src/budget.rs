//! Raises the pause budget of a planner's move whose commits are too slow for the default. Does no I/O.
//!
//! A commit on a saturated leader queues behind its clients' requests. If the move that would relieve that leader
//! waited for faster commits, it would wait for ever. A budget that an operator chose is never raised.

use std::time::Duration;

use drover_catalog::job::SplitJob;
use drover_catalog::{PLANNER_ACTOR, Policy, PolicySetting};

/// A budget that is missed for this long is not missed because of one slow commit.
pub(crate) const LASTING_MISS: Duration = Duration::from_secs(5);
const MAX_RAISED_MS: u32 = 10_000;

/// Whether no operator chose the job's budget. `own_ms` has those that this driver's last raise may have left.
pub(crate) fn is_automatic(job: &SplitJob, policy: &Policy, own_ms: &[u32]) -> bool {
    let budget_ms = job.options.max_pause_ms;
    job.actor == PLANNER_ACTOR
        && !policy.values.contains_key(&PolicySetting::MaxPause)
        && (own_ms.contains(&budget_ms)
            || own_ms.is_empty() && policy.get(PolicySetting::MaxPause) == u64::from(budget_ms))
}

/// The next budget, if the `commits` of a cutover take over half of this one. A backlog or locks alone raise nothing.
pub(crate) fn raised(budget_ms: u32, commits: Duration) -> Option<u32> {
    let needed_ms = u32::try_from(2 * commits.as_millis()).unwrap_or(u32::MAX);
    (budget_ms < needed_ms.min(MAX_RAISED_MS)).then(|| needed_ms.max(2 * budget_ms).min(MAX_RAISED_MS))
}

#[cfg(test)]
mod tests {
    use drover_catalog::job::JobPhase;

    use super::*;
    use crate::test_job::job;

    #[test]
    fn a_budget_that_an_operator_chose_is_not_automatic() {
        // Columns: the actor, the policy's value, the job's budget, and the driver's last raise.
        for (name, actor, set_ms, budget_ms, raised_ms, expected) in [
            ("the default", PLANNER_ACTOR, None, 1_000, None, true),
            ("raised", PLANNER_ACTOR, None, 3_000, Some(3_000), true),
            ("a manual move", "ada", None, 1_000, None, false),
            ("set to the default", PLANNER_ACTOR, Some(1_000), 1_000, None, false),
            ("adjusted", PLANNER_ACTOR, None, 500, None, false),
            ("adjusted back", PLANNER_ACTOR, None, 1_000, Some(3_000), false),
        ] {
            let mut job = job(1, JobPhase::Backfill);
            let mut policy = Policy::default();
            job.actor = actor.to_owned();
            job.options.max_pause_ms = budget_ms;
            policy.values.extend(set_ms.map(|ms| (PolicySetting::MaxPause, ms)));
            assert_eq!(is_automatic(&job, &policy, raised_ms.as_slice()), expected, "{name}");
        }
    }

    #[test]
    fn slow_commits_at_least_double_the_budget_up_to_a_limit() {
        for (budget_ms, commits_ms, expected) in [
            (1_000, 500, None),
            (1_000, 900, Some(2_000)),
            (1_000, 1_700, Some(3_400)),
            (6_000, 7_000, Some(10_000)),
            (10_000, 20_000, None),
        ] {
            assert_eq!(raised(budget_ms, Duration::from_millis(commits_ms)), expected, "{budget_ms}, {commits_ms}");
        }
    }
}
