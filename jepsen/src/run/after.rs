//! What a cluster has to come to, before the clients begin and when all is healed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use drover_client::{Client, JobAction, JobFilter, JobId, JobPhase, PreparedPage, SplitJob};
use drover_testkit::cluster::leftover_lines;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::{Facts, STUCK, UNSERVED};
use crate::cluster::{Cluster, PATIENCE};
use crate::nemesis::push_on;
use crate::say;

/// Between two looks at replicas while clients write.
const BUSY_LOOK: Duration = Duration::from_secs(2);
/// Begins the problem that something is left of what is over.
pub const LEFT: &str = "something is left";
/// Begins the problem that replicas hold something else than others.
pub const DIFFER: &str = "the replicas differ";
/// Begins the problem that a move has failed although nothing was broken any more.
const FAILED_AGAIN: &str = "a move has failed again after healing: job";

/// How long jobs and locks may take to come to their end when all is healed, and all that is looked at behind them.
const AFTER_HEALING: Duration = Duration::from_secs(120);
/// How long each of these is looked at, however long those before it have taken.
const AT_LEAST: Duration = Duration::from_secs(10);

fn until(healed: Instant) -> Instant {
    (healed + AFTER_HEALING).max(Instant::now() + AT_LEAST)
}

/// Waits until every range is served.
pub(super) async fn wait_for_owners(client: &Client) -> Result<()> {
    let until = Instant::now() + PATIENCE;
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

/// What had to be done about moves when all was healed, so that they came to their end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interventions {
    /// Failures after which a move was tried again.
    pub retries: u64,
    /// Moves that were allowed to hold writes back for longer.
    pub longer_pauses: u64,
}

/// What was seen of a move since all was healed.
#[derive(Debug)]
struct Watched {
    /// How long it might hold writes back at first.
    max_pause_ms: u32,
    /// The epochs in which it had failed: whoever tries it again begins another one.
    failed_in: BTreeSet<u64>,
}

/// Takes down how a move stands. That it fails once may be for what was broken before; the second failure is a problem.
fn note(watched: &mut BTreeMap<u64, Watched>, job: &SplitJob) -> Option<String> {
    let new = || Watched { max_pause_ms: job.max_pause_ms, failed_in: BTreeSet::new() };
    let known = watched.entry(job.job_id).or_insert_with(new);
    let is_new = job.phase() == JobPhase::Failed && known.failed_in.insert(job.epoch);
    let why = job.failure.as_ref().map_or("", |failure| failure.why.as_str());
    (is_new && known.failed_in.len() == 2).then(|| format!("{FAILED_AGAIN} {}: {why}", job.job_id))
}

/// Counts what was done about moves, by how they stand now.
fn interventions(watched: &BTreeMap<u64, Watched>, now: &[SplitJob]) -> Interventions {
    let is_longer = |job: &&SplitJob| watched.get(&job.job_id).is_some_and(|then| job.max_pause_ms > then.max_pause_ms);
    Interventions {
        retries: watched.values().map(|job| job.failed_in.len() as u64).sum(),
        longer_pauses: now.iter().filter(is_longer).count() as u64,
    }
}

/// Waits until every job has come to its end and no transaction holds a lock.
pub(super) async fn settle(client: &Client, healed: Instant, facts: &mut Facts) -> Interventions {
    let until = until(healed);
    let watched = end_moves(client, until, facts).await;
    let ended = client.jobs(&JobFilter::default()).await.unwrap_or_default();
    let done = interventions(&watched, &ended.into_iter().filter_map(|status| status.job).collect::<Vec<_>>());
    if done != Interventions::default() {
        let Interventions { retries, longer_pauses } = done;
        say(&format!("after healing {retries} failed moves were tried again, and {longer_pauses} got a longer pause"));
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

/// Watches over moves until all of them have come to their end.
async fn end_moves(client: &Client, until: Instant, facts: &mut Facts) -> BTreeMap<u64, Watched> {
    let (began, mut watched) = (Instant::now(), BTreeMap::new());
    let filter = JobFilter { ended: Some(false), ..JobFilter::default() };
    loop {
        let left = match client.jobs(&filter).await {
            Ok(jobs) if jobs.is_empty() => break,
            Ok(jobs) => {
                for job in jobs.iter().filter_map(|status| status.job.as_ref()) {
                    facts.problems.extend(note(&mut watched, job));
                    // What was broken when they failed is mended.
                    push_on(client, job, began.elapsed()).await;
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

/// Waits until nothing is left on any node of moves that are over, and no lock: the nodes' own figures say so.
pub(super) async fn nothing_left(cluster: &Cluster, healed: Instant, facts: &mut Facts) {
    let until = until(healed);
    for node in cluster.nodes() {
        loop {
            let left = match cluster.metrics(node).await.map(|metrics| leftover_lines(&metrics, true)) {
                Ok(Ok(left)) if left.is_empty() => break,
                Ok(Ok(left)) => left.join(", "),
                Ok(Err(missing)) => format!("it does not know {missing}"),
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

/// What came of comparing replicas while clients wrote.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparisons {
    /// How often the replicas of a group were asked.
    pub asked: u64,
    /// How often all of them had an answer.
    pub answered: u64,
}

/// Compares the replicas of one group after the other while clients write, until `halt`: what they held at one entry of the log. What
/// was not right, and how often it came to that.
pub(super) async fn compare_while_busy(client: Client, halt: CancellationToken) -> (Vec<String>, Comparisons) {
    let client = client.with_deadline(Duration::from_secs(5));
    let (mut problems, mut comparisons) = (Vec::new(), Comparisons::default());
    for group in Cluster::groups().into_iter().cycle() {
        if halt.run_until_cancelled(tokio::time::sleep(BUSY_LOOK)).await.is_none() || problems.len() > 3 {
            break;
        }
        comparisons.asked += 1;
        // While things break, replicas may have no answer; one that has come by a snapshot has none for entries before it.
        let Ok(answer) = client.compare_digests(group).await else { continue };
        if answer.digests.iter().any(|digest| !digest.error.is_empty()) {
            continue;
        }
        comparisons.answered += 1;
        if !answer.equal {
            problems.push(format!("{DIFFER} of group {group} while clients write: {answer:?}"));
        }
    }
    (problems, comparisons)
}

/// The replicas of every group hold the same.
pub(super) async fn compare_replicas(client: &Client, healed: Instant, facts: &mut Facts) {
    let until = until(healed);
    for group in Cluster::groups() {
        loop {
            let seen = match client.with_deadline(Duration::from_secs(30)).compare_digests(group).await {
                Ok(answer) if answer.equal => break,
                // Not all of them answered.
                Ok(answer) if answer.digests.iter().any(|digest| !digest.error.is_empty()) => format!("{answer:?}"),
                Ok(answer) => {
                    facts.problems.push(format!("{DIFFER} of group {group}: {answer:?}"));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_may_fail_once_and_what_is_done_about_it_is_counted() {
        let job = |phase: JobPhase, epoch, max_pause_ms| SplitJob {
            job_id: 7,
            phase: phase.into(),
            epoch,
            max_pause_ms,
            ..SplitJob::default()
        };
        let looks = [
            (job(JobPhase::Backfill, 1, 100), None),
            (job(JobPhase::Failed, 2, 100), None),
            // The retry has not come yet.
            (job(JobPhase::Failed, 2, 100), None),
            (job(JobPhase::Backfill, 3, 1_000), None),
            (job(JobPhase::Failed, 4, 1_000), Some("a move has failed again after healing: job 7: ")),
            (job(JobPhase::Failed, 6, 1_000), None),
        ];
        let mut watched = BTreeMap::new();
        for (job, expect) in &looks {
            assert_eq!(note(&mut watched, job).as_deref(), *expect, "{job:?}");
        }
        let now = [job(JobPhase::Done, 7, 1_000), SplitJob { job_id: 8, max_pause_ms: 1_000, ..SplitJob::default() }];
        assert_eq!(interventions(&watched, &now), Interventions { retries: 3, longer_pauses: 1 });
        assert_eq!(interventions(&BTreeMap::new(), &now), Interventions::default());
    }
}
