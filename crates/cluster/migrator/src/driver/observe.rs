//! Observes the source and the target, and watches the catalog for changes that interrupt a step.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::job::{JobPhase, SplitJob};
use drover_catalog::{Catalog, MOVES_RANGES};
use tokio::sync::watch;

use super::Driver;
use crate::admission::may_begin;
use crate::observation::Observation;

impl Driver {
    /// Observes the source and the target. `is_seen` is true if this driver already knows when the current fence began.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    pub(super) async fn observe(
        &self,
        job: &SplitJob,
        catalog: &Catalog,
        is_seen: bool,
        timeout: Duration,
    ) -> Observation {
        let deadline = Instant::now() + timeout;
        let (source, target) = tokio::join!(
            self.cluster.observe(job.source, job.id, deadline),
            self.cluster.observe(job.target, job.id, deadline)
        );
        let source = source.inspect_err(|error| tracing::debug!(job = %job.id, %error, "source poll failed")).ok();
        let target = target.inspect_err(|error| tracing::debug!(job = %job.id, %error, "target poll failed")).ok();
        let has_turn = may_begin(job, catalog.jobs().map(|job| &**job), self.options.jobs_at_once);
        let mut observation =
            Observation { source, target, now: None, incapable: !are_capable(job, catalog), has_turn };
        let needs_time = match job.phase {
            JobPhase::Planned | JobPhase::Backfill => observation.is_locked(),
            JobPhase::Fence | JobPhase::DeltaCopy | JobPhase::Cutover => !is_seen,
            JobPhase::Failed => true,
            JobPhase::Cleanup | JobPhase::Done | JobPhase::Abandoning | JobPhase::Abandoned => false,
        };
        if needs_time {
            observation.now = self.cluster.fresh_timestamp(deadline).await.ok();
        }
        observation
    }
}

/// Waits until the job's options change or the job is interrupted.
pub(super) async fn job_changed(job: &SplitJob, catalog: watch::Receiver<Arc<Catalog>>) {
    let has_other_options = |known: &Catalog| known.job(job.id).is_some_and(|now| now.options != job.options);
    until(catalog, |known| has_other_options(known) || is_interrupted(job, known)).await;
}

pub(super) async fn until(mut catalog: watch::Receiver<Arc<Catalog>>, predicate: impl Fn(&Catalog) -> bool) {
    // The channel closes only when the local replica is gone, which also ends the driver.
    let _ = catalog.wait_for(|known| predicate(known)).await;
}

/// Whether the job is gone, has a new epoch or pause state, or involves a node that cannot move ranges.
pub(super) fn is_interrupted(job: &SplitJob, known: &Catalog) -> bool {
    known.job(job.id).is_none_or(|now| (now.epoch, now.paused) != (job.epoch, job.paused)) || !are_capable(job, known)
}

/// Whether every node that hosts one of the job's groups can move ranges.
fn are_capable(job: &SplitJob, catalog: &Catalog) -> bool {
    let groups = job.groups();
    let replicas = groups.iter().filter_map(|group| catalog.group(*group)).flat_map(|group| group.replicas.keys());
    catalog.all_have(MOVES_RANGES, &replicas.copied().collect::<BTreeSet<_>>()).is_ok()
}
