//! Schedules nemeses, either all together or in rotating rounds.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use drover_checkers::history::Recorder;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{Test, heal};
use crate::analysis::{
    actions, never_harmed, never_interrupted, never_moved, never_woken, too_few_successes, without_action,
};
use crate::check::bulk;
use crate::check::objects::missing_race;
use crate::cluster::Cluster;
use crate::nemesis::{Fault, Nemesis};
use crate::workload::Kind;

/// The duration of a round.
const ROUND: Duration = Duration::from_secs(30);

/// Interval between checks that every fault has happened.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a run may be extended for faults that take many steps or wait for the clients.
const LONG_OVERTIME: Duration = Duration::from_secs(300);

/// Time for a nemesis to undo its fault. One that takes longer is in the middle of an operation.
const UNDO_TIME: Duration = Duration::from_secs(3);

/// Draws indices at random, using each once before repeating any.
#[derive(Debug)]
struct Turns {
    rng: StdRng,
    count: usize,
    left: Vec<usize>,
}

impl Turns {
    fn new(count: usize, seed: u64) -> Self {
        Self { rng: StdRng::seed_from_u64(seed), count, left: Vec::new() }
    }

    /// Draws the next distinct indices.
    fn next(&mut self, at_once: usize) -> Vec<usize> {
        let mut drawn = Vec::new();
        while drawn.len() < at_once.min(self.count) {
            match self.left.iter().position(|one| !drawn.contains(one)) {
                Some(first) => drawn.push(self.left.remove(first)),
                None => {
                    let mut all: Vec<usize> = (0..self.count).collect();
                    all.shuffle(&mut self.rng);
                    self.left.extend(all);
                }
            }
        }
        drawn
    }
}

/// Runs the nemeses for the test's duration. Between rounds, heals the cluster, and waits for readiness and for moves.
pub(super) async fn run_nemeses(
    test: &Test,
    nemeses: &[(Fault, Nemesis)],
    cluster: &Cluster,
    recorder: &Recorder,
    stop: &CancellationToken,
) -> Result<()> {
    let until = Instant::now() + Duration::from_secs(test.time_s);
    let mut turns = Turns::new(nemeses.len(), test.seed);
    for round in 0.. {
        let left = until.saturating_duration_since(Instant::now());
        let (active, time) = match test.at_once {
            Some(at_once) => (turns.next(at_once), left.min(ROUND)),
            None => ((0..nemeses.len()).collect(), left),
        };
        let breaking = stop.child_token();
        let mut working = JoinSet::new();
        for number in active {
            let (fault, nemesis) = &nemeses[number];
            working.spawn(nemesis.clone().run(*fault, number, test.seed.wrapping_add(round), breaking.clone()));
        }
        stop.run_until_cancelled(tokio::time::sleep(time)).await;
        if test.at_once.is_none() {
            let is_long = test.watch
                || !test.power_during.is_empty()
                || test.nemeses.iter().any(|fault| matches!(fault, Fault::Adopt | Fault::Merge));
            let overtime = if is_long { time.max(LONG_OVERTIME) } else { time };
            stop.run_until_cancelled(wait_for_all(nemeses, overtime)).await;
            stop.run_until_cancelled(wait_for_coverage(recorder, test)).await;
        }
        stop.run_until_cancelled(wait_for_harms(recorder, test)).await;
        breaking.cancel();
        loop {
            match tokio::time::timeout(UNDO_TIME, working.join_next()).await {
                Ok(None) => break,
                Ok(Some(Err(error))) if error.is_cancelled() => {}
                Ok(Some(ended)) => ended.context("a nemesis task failed")?,
                // An interrupted run does not wait for the planner's remaining work.
                Err(_) if stop.is_cancelled() && test.nemeses.contains(&Fault::Planner) => working.abort_all(),
                // Healing now would let the cluster pass the check without serving during the fault, or with help.
                Err(_) if test.checks_liveness() || test.nemeses.contains(&Fault::BadDisk) => {}
                // A replacement needs a quorum, so restart the nodes that other nemeses left down.
                Err(_) => cluster.heal()?,
            }
        }
        if stop.is_cancelled() || Instant::now() >= until {
            break;
        }
        heal(cluster).await?;
        if let Some(at) = test.nemeses.iter().position(|fault| *fault == Fault::Probe) {
            nemeses[at].1.remove_fake_nodes().await?;
        }
        if let Some((_, nemesis)) = nemeses.first() {
            stop.run_until_cancelled(nemesis.finish_moves(ROUND)).await;
        }
    }
    Ok(())
}

/// Extends the run by up to `time` until every fault has happened. Otherwise a slow machine would make the run invalid.
async fn wait_for_all(nemeses: &[(Fault, Nemesis)], time: Duration) {
    let until = Instant::now() + time;
    while Instant::now() < until {
        let happened = nemeses.first().map(|(_, nemesis)| actions(&nemesis.recorder.history())).unwrap_or_default();
        if nemeses.iter().all(|(fault, _)| happened.get(fault.name()).is_some_and(|actions| actions.installed > 0)) {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Extends the run, with its faults, until enough operations have succeeded. A run with such a minimum also waits for
/// the races and moves that the S3 workloads require, for aimed power failures, for every target, for idle groups to
/// wake, and for ingestions and links that meet faults.
async fn wait_for_coverage(recorder: &Recorder, test: &Test) {
    const OVERTIME: Duration = Duration::from_secs(300);
    let until = Instant::now() + OVERTIME;
    let is_lacking = || {
        let history = recorder.history();
        too_few_successes(&history, test.min_successes).is_some()
            || never_moved(test, &history).is_some()
            || !never_interrupted(&test.power_during, &history).is_empty()
            || !without_action("target", &test.targets, &history).is_empty()
            || never_woken(test, &history).is_some()
            || (test.bulk && bulk::missing(&history).is_some())
            || test
                .workloads
                .iter()
                .filter_map(|name| Kind::by_name(name))
                .any(|kind| missing_race(kind, &history).is_some())
    };
    while test.min_successes > 0 && Instant::now() < until && is_lacking() {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Extends a run with `bad-disk` until it has covered every case, each of which waits for the cluster to heal.
async fn wait_for_harms(recorder: &Recorder, test: &Test) {
    let until = Instant::now() + 3 * LONG_OVERTIME;
    let is_lacking = || !never_harmed(&test.nemeses, &recorder.history()).is_empty();
    while test.nemeses.contains(&Fault::BadDisk) && Instant::now() < until && is_lacking() {
        tokio::time::sleep(4 * POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_are_fair_and_have_no_duplicates() {
        for (count, at_once) in [(7, 3), (30, 3), (2, 3), (1, 1), (0, 3)] {
            let mut turns = Turns::new(count, 5);
            let mut had = vec![0_usize; count];
            for _ in 0..50 {
                let drawn = turns.next(at_once);
                assert_eq!(
                    drawn.iter().collect::<std::collections::BTreeSet<_>>().len(),
                    at_once.min(count),
                    "{drawn:?}"
                );
                drawn.iter().for_each(|one| had[*one] += 1);
                let least = had.iter().min();
                let most = had.iter().max();
                assert!(most.zip(least).is_none_or(|(most, least)| most - least <= 1), "{had:?}");
            }
        }
    }
}
