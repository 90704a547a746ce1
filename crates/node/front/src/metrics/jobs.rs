use drover_catalog::job::{JobPhase, SplitJob};
use prometheus::IntGaugeVec;

use super::{Families, gauge_value};

/// Counts unfinished move jobs by the label `state`.
pub struct JobMetrics {
    jobs: IntGaugeVec,
}

/// The states of an unfinished job.
const STATES: [&str; 4] = ["running", "paused", "failed", "abandoning"];

impl JobMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        let help = "Unfinished move jobs, reported by the leader of the default group";
        Self { jobs: families.gauges("drover_migration_jobs", help, &["state"]) }
    }

    /// Sets the count of each state from `jobs`.
    pub fn observe<'a>(&self, jobs: impl Iterator<Item = &'a SplitJob>) {
        let found: Vec<&str> = jobs.filter_map(state).collect();
        for name in STATES {
            let count = found.iter().filter(|state| **state == name).count();
            self.jobs.with_label_values(&[name]).set(gauge_value(count as u64));
        }
    }

    /// Removes the series when this node does not lead the default group.
    pub fn forget(&self) {
        self.jobs.reset();
    }
}

fn state(job: &SplitJob) -> Option<&'static str> {
    match job.phase {
        JobPhase::Done | JobPhase::Abandoned => None,
        JobPhase::Abandoning => Some("abandoning"),
        JobPhase::Failed => Some("failed"),
        _ if job.paused => Some("paused"),
        _ => Some("running"),
    }
}

#[cfg(test)]
mod tests {
    use drover_catalog::job::{JobOptions, NewJob};
    use drover_types::{GroupId, Interval, JobId, PhysicalMs, RouteId, ShardId};

    use super::*;
    use crate::metrics::Metrics;

    fn job(phase: JobPhase, paused: bool) -> SplitJob {
        let begun = SplitJob::new(NewJob {
            id: JobId(5),
            interval: Interval::all(),
            from_route: RouteId(1),
            source: GroupId(2),
            target: GroupId(3),
            shard: ShardId(9),
            options: JobOptions::default(),
            actor: "a".to_owned(),
            now: PhysicalMs::default(),
        });
        SplitJob { phase, paused, ..begun }
    }

    #[test]
    fn jobs_are_counted_by_state_until_reset() {
        let metrics = Metrics::new();
        let shown = || {
            let text = metrics.render().unwrap();
            STATES.map(|state| {
                let name = format!("drover_migration_jobs{{state=\"{state}\"}} ");
                text.lines().find_map(|line| line.strip_prefix(&name)).map(|count| count.parse::<u64>().unwrap())
            })
        };
        assert_eq!(shown(), [None; 4]);
        let jobs = JobPhase::ALL.map(|phase| [job(phase, false), job(phase, true)]);
        metrics.jobs.observe(jobs.iter().flatten());
        // A failed or abandoning job counts as such even if it was paused.
        assert_eq!(shown(), [Some(6), Some(6), Some(2), Some(2)]);
        metrics.jobs.observe(std::iter::empty());
        assert_eq!(shown(), [Some(0); 4]);
        metrics.jobs.forget();
        assert_eq!(shown(), [None; 4]);
    }
}
