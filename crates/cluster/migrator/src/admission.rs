//! Limits how many jobs copy concurrently. Does no I/O.

use drover_catalog::job::{JobPhase, SplitJob};

/// Whether the planned `job` may start, given `all` jobs and a limit of `max_concurrent` copies. Jobs start in order of
/// creation. Paused and failed jobs, and jobs that are only cleaning up, do not count towards the limit.
pub fn may_begin<'a>(job: &SplitJob, all: impl IntoIterator<Item = &'a SplitJob>, max_concurrent: usize) -> bool {
    let before = |other: &&SplitJob| match other.phase {
        _ if other.id == job.id || other.paused => false,
        JobPhase::Planned => other.id < job.id,
        JobPhase::Backfill | JobPhase::Fence | JobPhase::DeltaCopy | JobPhase::Cutover => true,
        JobPhase::Cleanup | JobPhase::Done | JobPhase::Abandoning | JobPhase::Abandoned | JobPhase::Failed => false,
    };
    all.into_iter().filter(before).count() < max_concurrent
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_job::job;

    #[test]
    fn jobs_start_in_creation_order_within_the_concurrency_limit() {
        use JobPhase::{Abandoning, Backfill, Cleanup, Cutover, Done, Failed, Planned};
        let of = |id, phase| job(id, phase);
        let paused = |id, phase| SplitJob { paused: true, ..job(id, phase) };
        // Other jobs, concurrency limit, whether job 5 may start.
        let table = [
            (vec![], 1, true),
            (vec![of(4, Planned)], 1, false),
            (vec![of(6, Planned)], 1, true),
            (vec![of(4, Planned)], 2, true),
            (vec![of(6, Backfill)], 1, false),
            (vec![of(2, Backfill), of(3, Cutover), of(4, Planned)], 3, false),
            (vec![of(2, Backfill), of(3, Cutover), of(4, Planned)], 4, true),
            (vec![paused(2, Backfill), paused(3, Planned)], 1, true),
            (vec![of(1, Done), of(2, Cleanup), of(3, Failed), of(4, Abandoning)], 1, true),
        ];
        for (n, (others, max_concurrent, expect)) in table.into_iter().enumerate() {
            let this = job(5, Planned);
            assert_eq!(may_begin(&this, others.iter().chain([&this]), max_concurrent), expect, "case {n}");
        }
    }
}
