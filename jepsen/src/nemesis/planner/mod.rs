//! Keeps the planner busy, with tiny timers and thresholds.
//!
//! Two loops run at once. One makes ranges split, merge and leave their new groups. The other keeps a node down until
//! its replicas are replaced, and then leaves the cluster unbalanced. Each stage waits for its [`Work`] to appear in
//! the audit log. A loop outlasts the other faults until each kind of its work has happened, so a slow machine makes the
//! run longer and not invalid.

mod gather;
mod policy;
mod work;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use drover_client::{Client, GroupId, GroupInfo, JobAction, JobFilter, JobId, JobPhase, NodeId};
pub use policy::{prepare_planner, start_repairs, stop_planner};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
pub use work::Work;
use work::{Started, merging_job};

use super::act::{ACTOR, other_voters};
use super::{Fault, Nemesis, Outcome};
use crate::cluster::Cluster;

/// The history's name for an audit event. The field `work` holds the [`Work`] that the event completes, if any.
pub const AUDIT: &str = "audit";
/// How long the workloads outlast the other faults. Then they pause, because no move fences on a saturated machine.
const LOADED_OVERTIME: Duration = Duration::from_secs(5);
/// How long the loops may continue after that.
const OVERTIME: Duration = Duration::from_secs(300);
/// How long a stage waits. The other faults can remove the need for its work, and the next cycle then tries again.
const STAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest write pause that a job accepts.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The number of audit events per poll, unless more are new.
const AUDIT_PAGE: u32 = 20;

impl Nemesis {
    pub(super) async fn provoke_planner(&self, number: usize, rng: &mut StdRng, stop: &CancellationToken) {
        // The attempt counts at once. The analysis checks the work separately.
        self.record("start", Fault::Planner, number, json!({"asked": true}));
        self.record("start", Fault::Planner, number, json!({"outcome": Outcome::Installed, "what": {}}));
        let loops = Loops { nemesis: self, stop, done: Mutex::default() };
        let both = async {
            tokio::join!(
                loops.until_covered(Work::on_ranges(self.gather), loops.ranges()),
                loops.until_covered(Work::ON_NODES, loops.nodes(rng))
            )
        };
        let overtime = async {
            stop.cancelled().await;
            sleep(LOADED_OVERTIME).await;
            let _paused = self.traffic.write().await;
            sleep(OVERTIME).await;
        };
        tokio::select! {
            _ = both => {}
            () = loops.follow_audit() => {}
            () = overtime => {}
        }
        self.record("stop", Fault::Planner, number, json!({}));
    }
}

struct Loops<'a> {
    nemesis: &'a Nemesis,
    /// Fires when the other faults end.
    stop: &'a CancellationToken,
    done: Mutex<Vec<Work>>,
}

impl Loops<'_> {
    async fn ranges(&self) {
        if self.nemesis.gather {
            return self.gather_ranges().await;
        }
        let client = &self.nemesis.client;
        // A split by load may move a whole route, which leaves nothing to merge.
        for thresholds in [policy::SPLIT_BY_SIZE, policy::SPLIT].into_iter().cycle() {
            self.stage("split", Work::Split, policy::set(client, thresholds)).await;
            self.stage("merge", Work::Merge, policy::set(client, policy::MERGE)).await;
            self.stage("remove", Work::GroupRemoval, self.retire_new_groups()).await;
        }
    }

    async fn nodes(&self, rng: &mut StdRng) {
        loop {
            self.stage("lose-node", Work::ReplicaMove, self.lose_a_node(rng)).await;
            self.stage("skew-leaders", Work::LeaderTransfer, self.skew_leaders(rng)).await;
            // Splits and merges wait while a node is silent, so give them a turn.
            let last = if self.nemesis.gather { Work::Gather } else { Work::Merge };
            self.stop.run_until_cancelled(self.wait_above(last, self.count(last))).await;
        }
    }

    /// Runs `cycles` until the other faults have ended and each of `kinds` has happened.
    async fn until_covered(&self, kinds: &[Work], cycles: impl Future<Output = ()>) {
        let covered = async {
            self.stop.cancelled().await;
            for work in kinds {
                self.wait_above(*work, 0).await;
            }
        };
        tokio::select! {
            biased;
            () = covered => {}
            () = cycles => {}
        }
    }

    /// Runs `cause`, and waits until the planner has done `work` once more.
    async fn stage(&self, name: &str, work: Work, cause: impl Future<Output = Result<()>>) {
        let before = self.count(work);
        let mut result = cause.await;
        if result.is_ok() {
            result = timeout(STAGE_TIMEOUT, self.wait_above(work, before)).await.context("the planner did not react");
        }
        let why = result.err().map(|error| format!("{error:#}"));
        self.nemesis.recorder.nemesis("planner-stage", json!({"ended": name, "why": why}));
        sleep(POLL_INTERVAL).await;
    }

    /// Asks for the removal of the planner's groups. It removes them unasked only if its merges happen to empty them.
    async fn retire_new_groups(&self) -> Result<()> {
        let groups = self.groups().await?.into_iter().map(|group| GroupId(group.group_id));
        let mut retiring = 0;
        for group in groups.filter(|group| !Cluster::groups().contains(group)) {
            retiring += usize::from(self.nemesis.client.remove_group(group, true, ACTOR).await.is_ok());
        }
        ensure!(retiring > 0, "no group is retiring");
        Ok(())
    }

    /// Keeps a node down until it has no replicas.
    async fn lose_a_node(&self, rng: &mut StdRng) -> Result<()> {
        let cluster = &*self.nemesis.cluster;
        let node = *cluster.nodes().choose(rng).context("the cluster has no nodes")?;
        ensure!(cluster.hold(node)?, "another fault has reserved node {node}");
        let down = Down(cluster, node);
        self.nemesis.recorder.nemesis("planner-kill", json!({"node": node}));
        let is_empty = || async {
            let mut replicas = self.groups().await?.into_iter().flat_map(|group| group.replicas);
            ensure!(replicas.all(|replica| replica.node_id != cluster.id(node)), "it has replicas");
            Ok(())
        };
        let emptied = self.nemesis.until(STAGE_TIMEOUT, "the node was not emptied", is_empty).await;
        drop(down);
        cluster.start_node(node).and(emptied)
    }

    /// Makes one node lead all of its groups.
    async fn skew_leaders(&self, rng: &mut StdRng) -> Result<()> {
        let groups = self.groups().await?;
        let mut followers: Vec<u64> = groups.iter().flat_map(other_voters).collect();
        let count = |node: u64| groups.iter().flat_map(|group| &group.replicas).filter(|r| r.node_id == node).count();
        followers.retain(|node| count(*node) >= 3);
        let node = *followers.choose(rng).context("no follower has three replicas")?;
        let mut moved = 0;
        for group in groups.iter().filter(|group| other_voters(group).contains(&node)) {
            moved +=
                usize::from(self.nemesis.client.transfer_leader(GroupId(group.group_id), NodeId(node)).await.is_ok());
        }
        ensure!(moved > 0, "node {node} took over no group");
        Ok(())
    }

    /// Copies the audit log to the history and counts the work. Abandons every other move that prepares a merge, so that
    /// its copy is deleted from a shard in use.
    async fn follow_audit(&self) {
        let Nemesis { client, recorder, .. } = self.nemesis;
        let mut started = Started::default();
        let mut next = 0;
        let mut abandoned_last = false;
        loop {
            sleep(POLL_INTERVAL).await;
            let mut events = client.audit_events(AUDIT_PAGE).await.unwrap_or_default();
            if events.first().is_some_and(|first| first.seq > next) {
                events = client.audit_events(u32::MAX).await.unwrap_or_default();
            }
            events.retain(|event| event.seq >= next);
            for event in events {
                next = event.seq + 1;
                let work = started.follow(&event);
                let text = format!("{} {}: {}", event.action, event.subject, event.details);
                recorder.nemesis(AUDIT, json!({"actor": event.actor, "event": text, "work": work}));
                self.done().extend(work);
                if let Some(job) = merging_job(&event).filter(|_| !self.stop.is_cancelled()) {
                    abandoned_last =
                        !abandoned_last && client.change_job(JobId(job), JobAction::Abandon, ACTOR).await.is_ok();
                }
            }
            assist_jobs(client).await;
        }
    }

    async fn groups(&self) -> Result<Vec<GroupInfo>> {
        let list = || async { Ok(self.nemesis.client.groups().await?) };
        self.nemesis.until(STAGE_TIMEOUT, "the groups were not listed", list).await
    }

    async fn wait_above(&self, work: Work, count: usize) {
        while self.count(work) <= count {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn count(&self, work: Work) -> usize {
        self.done().iter().filter(|done| **done == work).count()
    }

    fn done(&self) -> MutexGuard<'_, Vec<Work>> {
        self.done.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Extends write pauses that are too short for the commits of a busy machine. Retries the failed moves of other
/// faults, which would block their groups; the planner must deal with its own.
async fn assist_jobs(client: &Client) {
    let jobs = client.jobs(&JobFilter { ended: Some(false), ..JobFilter::default() }).await.unwrap_or_default();
    for status in jobs {
        let Some(job) = status.job else { continue };
        let projected = Duration::from_millis(status.progress.map_or(0, |progress| progress.projected_pause_ms));
        let action = match job.phase() {
            JobPhase::Failed if job.actor == ACTOR => JobAction::Retry,
            JobPhase::Backfill if projected.as_millis() > u128::from(job.max_pause_ms) => {
                JobAction::Adjust { max_pause: Some(LONGEST_PAUSE.min(4 * projected)), max_bytes_per_second: None }
            }
            _ => continue,
        };
        // On failure, the next poll tries again.
        let _ = client.change_job(JobId(job.job_id), action, ACTOR).await;
    }
}

/// Releases a reserved node, also if its stage is cancelled. Healing then starts it.
struct Down<'a>(&'a Cluster, u64);

impl Drop for Down<'_> {
    fn drop(&mut self) {
        self.0.release(self.1);
    }
}
