//! Checks the cluster's state at startup, under load and after healing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use drover_client::{Client, GroupId, JobAction, JobFilter, JobId, JobPhase, PreparedPage, Role, SplitJob};
use drover_testkit::cluster::leftover_lines;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::{Facts, STUCK, UNSERVED};
use crate::cluster::{Cluster, READY_TIMEOUT};
use crate::diagnostic;
use crate::nemesis::assist_job;

/// Interval between replica comparisons under load.
const COMPARE_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for listing the groups before such a comparison.
const LIST_TIMEOUT: Duration = Duration::from_millis(500);
/// Problem prefix: a finished move or transaction left state behind.
pub const LEFT: &str = "leftover state";
/// Problem prefix: replicas have diverged.
pub const DIFFER: &str = "the replicas differ";
/// Problem prefix: a move failed with no fault active.
const FAILED_AGAIN: &str = "a move has failed again after healing: job";

/// Time allowed after healing for jobs and locks to finish and for the remaining checks to pass.
const AFTER_HEALING: Duration = Duration::from_secs(120);
/// Minimum time for each check, however long the earlier ones took.
const MIN_CHECK_TIME: Duration = Duration::from_secs(10);

fn until(healed: Instant) -> Instant {
    (healed + AFTER_HEALING).max(Instant::now() + MIN_CHECK_TIME)
}

/// Waits until every range is served.
pub(super) async fn wait_for_owners(client: &Client) -> Result<()> {
    let until = Instant::now() + READY_TIMEOUT;
    for key in ["a", "d", "k", "p", "set/k", "z"] {
        while let Err(error) = client.get(format!("{key}/ready")).await {
            if Instant::now() > until {
                bail!("{UNSERVED} {key}: {error}");
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    Ok(())
}

/// The operator actions that moves needed to finish after healing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interventions {
    /// Retries of failed moves.
    pub retries: u64,
    /// Moves whose write pause was extended.
    pub longer_pauses: u64,
}

/// Observations of a move since healing.
#[derive(Debug)]
struct Watched {
    /// The initial maximum write pause.
    max_pause_ms: u32,
    /// The epochs in which the move failed. Each retry starts a new epoch.
    failed_in: BTreeSet<u64>,
}

/// Records a job's state. An earlier fault may explain one failure, but a second is a problem.
fn note(watched: &mut BTreeMap<u64, Watched>, job: &SplitJob) -> Option<String> {
    let new = || Watched { max_pause_ms: job.max_pause_ms, failed_in: BTreeSet::new() };
    let known = watched.entry(job.job_id).or_insert_with(new);
    let is_new = job.phase() == JobPhase::Failed && known.failed_in.insert(job.epoch);
    let why = job.failure.as_ref().map_or("", |failure| failure.why.as_str());
    (is_new && known.failed_in.len() == 2).then(|| format!("{FAILED_AGAIN} {}: {why}", job.job_id))
}

/// Counts interventions by comparing the observations with the jobs' current state.
fn interventions(watched: &BTreeMap<u64, Watched>, now: &[SplitJob]) -> Interventions {
    let is_longer = |job: &&SplitJob| watched.get(&job.job_id).is_some_and(|then| job.max_pause_ms > then.max_pause_ms);
    Interventions {
        retries: watched.values().map(|job| job.failed_in.len() as u64).sum(),
        longer_pauses: now.iter().filter(is_longer).count() as u64,
    }
}

/// Waits until all jobs have ended and no transaction holds a lock.
pub(super) async fn wait_quiescent(client: &Client, healed: Instant, facts: &mut Facts) -> Interventions {
    let until = until(healed);
    let watched = end_moves(client, until, facts).await;
    let ended = client.jobs(&JobFilter::default()).await.unwrap_or_default();
    let done = interventions(&watched, &ended.into_iter().filter_map(|status| status.job).collect::<Vec<_>>());
    if done != Interventions::default() {
        let Interventions { retries, longer_pauses } = done;
        diagnostic(&format!("after healing: retried {retries} failed moves and extended {longer_pauses} write pauses"));
    }
    loop {
        let left = match client.prepared_transactions(None).await.and_then(PreparedPage::whole) {
            Ok(left) if left.is_empty() => break,
            Ok(left) => format!("{left:?}"),
            Err(error) => error.to_string(),
        };
        if Instant::now() > until {
            facts.problems.push(format!("locks are left {} s after healing: {left}", AFTER_HEALING.as_secs()));
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    done
}

/// Polls, retries and resumes moves until all have ended.
async fn end_moves(client: &Client, until: Instant, facts: &mut Facts) -> BTreeMap<u64, Watched> {
    let began = Instant::now();
    let mut watched = BTreeMap::new();
    let filter = JobFilter { ended: Some(false), ..JobFilter::default() };
    loop {
        let left = match client.jobs(&filter).await {
            Ok(jobs) if jobs.is_empty() => break,
            Ok(jobs) => {
                for job in jobs.iter().filter_map(|status| status.job.as_ref()) {
                    facts.problems.extend(note(&mut watched, job));
                    // The faults that made jobs fail are healed now.
                    assist_job(client, job, began.elapsed()).await;
                    if job.paused {
                        let _ = client.change_job(JobId(job.job_id), JobAction::Resume, "jepsen").await;
                    }
                }
                format!("{jobs:?}")
            }
            Err(error) => error.to_string(),
        };
        if Instant::now() > until {
            facts.problems.push(format!("{STUCK} {} s of healing: {left}", AFTER_HEALING.as_secs()));
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    watched
}

/// Waits until no node's metrics show locks or leftovers from finished moves.
pub(super) async fn nothing_left(cluster: &Cluster, healed: Instant, facts: &mut Facts) {
    let until = until(healed);
    for node in cluster.nodes() {
        loop {
            let left = match cluster.metrics(node).await.map(|metrics| leftover_lines(&metrics, true)) {
                Ok(Ok(left)) if left.is_empty() => break,
                Ok(Ok(left)) => left.join(", "),
                Ok(Err(missing)) => format!("missing metric {missing}"),
                Err(error) => format!("{error:#}"),
            };
            if Instant::now() > until {
                facts.problems.push(format!("{LEFT} on node {node} after healing: {left}"));
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Counts of replica comparisons under load.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparisons {
    /// Comparisons attempted.
    pub asked: u64,
    /// Comparisons in which all replicas responded.
    pub answered: u64,
}

/// Compares each group's replica digests at one log index, in rotation, until `halt`. Returns the mismatches and
/// counts.
pub(super) async fn compare_while_busy(client: Client, halt: CancellationToken) -> (Vec<String>, Comparisons) {
    let client = client.with_deadline(Duration::from_secs(5));
    let mut problems = Vec::new();
    let mut comparisons = Comparisons::default();
    let mut groups = Cluster::groups();
    for turn in 0.. {
        if halt.run_until_cancelled(tokio::time::sleep(COMPARE_INTERVAL)).await.is_none() || problems.len() > 3 {
            break;
        }
        // Groups that have a majority can be compared while the catalog has none.
        groups = list_groups(&client.with_deadline(LIST_TIMEOUT)).await.unwrap_or(groups);
        let group = groups[turn % groups.len()];
        comparisons.asked += 1;
        // Replicas may not respond during faults. One restored from a snapshot has no digest for earlier entries.
        let Ok(answer) = client.compare_digests(group).await else { continue };
        if answer.digests.iter().any(|digest| !digest.error.is_empty()) {
            continue;
        }
        comparisons.answered += 1;
        if !answer.equal {
            problems.push(format!("{DIFFER} in group {group} under load: {answer:?}"));
        }
    }
    (problems, comparisons)
}

/// Checks that the replicas of every group hold the same data.
pub(super) async fn compare_replicas(client: &Client, healed: Instant, facts: &mut Facts) {
    let until = until(healed);
    let groups = match list_groups(&client.with_deadline(READY_TIMEOUT)).await {
        Ok(groups) => groups,
        Err(error) => return facts.problems.push(format!("the groups cannot be listed: {error}")),
    };
    for group in groups {
        loop {
            let seen = match client.with_deadline(Duration::from_secs(30)).compare_digests(group).await {
                Ok(answer) if answer.equal => break,
                // Some replicas did not respond.
                Ok(answer) if answer.digests.iter().any(|digest| !digest.error.is_empty()) => format!("{answer:?}"),
                Ok(answer) => {
                    facts.problems.push(format!("{DIFFER} in group {group}: {answer:?}"));
                    break;
                }
                Err(error) => error.to_string(),
            };
            if Instant::now() > until {
                facts.problems.push(format!("the replicas of group {group} cannot be compared: {seen}"));
                break;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}

/// Fails if a node distrusts a replica, or if one that `must_be_verified` has never been.
pub(crate) async fn check_sound(client: &Client, must_be_verified: bool) -> Result<()> {
    for node in client.status().await?.nodes {
        for replica in node.replicas {
            let is_sound = replica.role() != Role::Stopped && replica.damage.is_empty() && !replica.is_disputed;
            ensure!(is_sound, "node {} distrusts {replica:?}", node.node_id);
            // A node that does not verify reports no deadline.
            let is_due = must_be_verified && replica.verify_by_unix_ms > 0;
            let is_verified = replica.verified_unix_ms > 0 && replica.compared_unix_ms > 0;
            ensure!(is_verified || !is_due, "node {} has not verified and compared {replica:?}", node.node_id);
        }
    }
    Ok(())
}

/// Waits until every replica has passed the nodes' own verification. Without that, a lack of findings would prove nothing.
pub(super) async fn wait_verified(client: &Client, healed: Instant, facts: &mut Facts) {
    let until = until(healed);
    while let Err(why) = check_sound(client, true).await {
        if Instant::now() > until {
            return facts.problems.push(format!("after healing, {why:#}"));
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Lists the current groups. The initial ones are never removed, so they count even if the catalog omits them.
async fn list_groups(client: &Client) -> Result<Vec<GroupId>> {
    let listed = client.groups().await?.into_iter().map(|group| GroupId(group.group_id));
    Ok(listed.chain(Cluster::groups()).collect::<BTreeSet<_>>().into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_may_fail_once_and_interventions_are_counted() {
        let job = |phase: JobPhase, epoch, max_pause_ms| SplitJob {
            job_id: 7,
            phase: phase.into(),
            epoch,
            max_pause_ms,
            ..SplitJob::default()
        };
        let observations = [
            (job(JobPhase::Backfill, 1, 100), None),
            (job(JobPhase::Failed, 2, 100), None),
            // The retry has not applied yet.
            (job(JobPhase::Failed, 2, 100), None),
            (job(JobPhase::Backfill, 3, 1_000), None),
            (job(JobPhase::Failed, 4, 1_000), Some("a move has failed again after healing: job 7: ")),
            (job(JobPhase::Failed, 6, 1_000), None),
        ];
        let mut watched = BTreeMap::new();
        for (job, expect) in &observations {
            assert_eq!(note(&mut watched, job).as_deref(), *expect, "{job:?}");
        }
        let now = [job(JobPhase::Done, 7, 1_000), SplitJob { job_id: 8, max_pause_ms: 1_000, ..SplitJob::default() }];
        assert_eq!(interventions(&watched, &now), Interventions { retries: 3, longer_pauses: 1 });
        assert_eq!(interventions(&BTreeMap::new(), &now), Interventions::default());
    }
}
