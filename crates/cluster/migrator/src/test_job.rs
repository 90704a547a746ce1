//! A job for tests.

use drover_catalog::job::{JobOptions, JobPhase, NewJob, SplitJob};
use drover_types::{GroupId, Interval, JobId, PhysicalMs, RouteId, ShardId};

/// Builds a job with the given id and phase, and placeholder values elsewhere.
pub(crate) fn job(id: u64, phase: JobPhase) -> SplitJob {
    let begun = SplitJob::new(NewJob {
        id: JobId(id),
        interval: Interval::all(),
        from_route: RouteId(1),
        source: GroupId(2),
        target: GroupId(3),
        shard: ShardId(9),
        options: JobOptions::default(),
        actor: String::new(),
        now: PhysicalMs::default(),
    });
    SplitJob { phase, ..begun }
}
