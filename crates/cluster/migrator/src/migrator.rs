//! Starts and supervises the job drivers while this node leads the default group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_raftgroup::{Group, Leadership};
use drover_types::{GroupId, JobId};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::{JoinError, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::driver::Driver;
use crate::respawn::Respawn;
use crate::{MigratorOptions, keyspace};

/// The first job id. No markers exist below it.
const FIRST_JOB: JobId = JobId(1);
/// Timeout for one group to drop its job markers, and the retry interval for unreachable groups.
const FORGET_TIMEOUT: Duration = Duration::from_secs(2);
const FORGET_RETRY: Duration = Duration::from_secs(5);

/// Drives the catalog's jobs while this node leads the default group.
pub struct Migrator {
    cluster: Arc<Cluster>,
    options: MigratorOptions,
}

impl Migrator {
    /// Creates a migrator that operates on `cluster`.
    pub fn new(cluster: Arc<Cluster>, options: MigratorOptions) -> Self {
        Self { cluster, options }
    }

    /// Drives jobs whenever `group`, the local replica of the default group, is the leader. Runs until `stop`.
    pub fn run(self, group: Arc<Group>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        async move {
            loop {
                let leadership = tokio::select! {
                    () = stop.cancelled() => return,
                    leadership = group.led() => leadership,
                };
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = leadership.over.cancelled() => {}
                    () = self.lead(&group, &leadership) => {}
                    () = self.forget(&group) => {}
                    () = keyspace::drive(&self.cluster, &self.options, &group) => {}
                }
            }
        }
        .boxed()
    }

    /// Makes each job's source and target drop their markers of it once the lowest unfinished job id has passed it.
    /// That id never decreases, so a deposed leader's request is harmless.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    async fn forget(&self, group: &Arc<Group>) {
        let mut catalog = group.fsm().catalog();
        // The catalog may prune a job before its markers are due, so they are remembered here.
        let mut markers = BTreeSet::<(JobId, GroupId)>::new();
        let mut unseen = FIRST_JOB;
        loop {
            let known = Arc::clone(&catalog.borrow_and_update());
            for job in known.jobs().filter(move |job| job.id >= unseen) {
                markers.extend([(job.id, job.source), (job.id, job.target)]);
                unseen = JobId(job.id.0 + 1);
            }
            let due = markers.range(..(known.job_horizon(), GroupId(0)));
            let horizons: BTreeMap<GroupId, JobId> = due.map(|(job, id)| (*id, JobId(job.0 + 1))).collect();
            for (id, horizon) in horizons {
                if known.group(id).is_none()
                    || self.cluster.forget(id, horizon, Instant::now() + FORGET_TIMEOUT).await.is_ok()
                {
                    markers.retain(|(job, holder)| *holder != id || *job >= horizon);
                }
            }
            tokio::select! {
                changed = catalog.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(FORGET_RETRY) => {}
            }
        }
    }

    /// Runs a driver for each unfinished job. Dropping the future aborts the drivers.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: passes the time to the restart backoff")]
    async fn lead(&self, group: &Arc<Group>, leadership: &Arc<Leadership>) {
        let mut drivers = JoinSet::new();
        let mut driven = BTreeMap::new();
        let mut respawn = Respawn::default();
        let mut catalog = group.fsm().catalog();
        loop {
            let known = Arc::clone(&catalog.borrow_and_update());
            let now = tokio::time::Instant::now();
            let live = known.jobs().filter(|job| !job.phase.has_ended() && respawn.may_begin(job.id, now));
            for job in live {
                driven.entry(job.id).or_insert_with(|| {
                    let driver = Driver {
                        cluster: Arc::clone(&self.cluster),
                        options: self.options.clone(),
                        group: Arc::clone(group),
                        leadership: Arc::clone(leadership),
                        job: job.id,
                    };
                    drivers.spawn(driver.run()).id()
                });
            }
            let next = respawn.next(now);
            tokio::select! {
                changed = catalog.changed() => if changed.is_err() { return },
                () = tokio::time::sleep_until(next.unwrap_or(now)), if next.is_some() => {}
                Some(ended) = drivers.join_next_with_id() => {
                    let id = ended.as_ref().map_or_else(JoinError::id, |(id, ())| *id);
                    let Some((job, _)) = driven.extract_if(.., |_, task| *task == id).next() else { continue };
                    match ended {
                        Ok(_) => respawn.forget(job),
                        Err(error) => {
                            let (times, pause) = respawn.record_failure(job, tokio::time::Instant::now());
                            tracing::error!(%job, %error, times, ?pause, "job driver failed; restarting it");
                            self.cluster.directory().jobs().driver_failed(job, times, pause);
                        }
                    }
                }
            }
        }
    }
}
