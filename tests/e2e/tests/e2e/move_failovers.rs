//! The driver, the source leader or the target leader is partitioned or killed at each step of a move. The move must
//! end without that node, and clients of the other nodes must make progress. When the node returns, its delayed
//! messages must have no visible effect and leave no state behind.

use std::time::{Duration, Instant};

use drover_client::{Client, GroupId, JobId, JobPhase, NodeId};
use drover_guards::{CrashPoint, Moment, MoveEntry};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::moves::Shuttle;
use drover_testkit::wait::eventually;
use futures::{StreamExt, TryStreamExt};

use crate::move_scenarios::{Fixture, LONG_CATCH_UP, Role, SHORT_CATCH_UP, Scenario, is_operator_event};
use crate::size::sample;

/// Far more rows than the workload writes during one copy round.
const WRITTEN_SINCE: usize = 20_000;

/// How the node becomes unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loss {
    /// All of the node's links are cut.
    Isolated,
    /// The node gets SIGKILL. `move_crashes` covers this for the driver.
    Killed,
    /// Only the node's link to the driver is cut. Both keep their quorums, so neither is replaced.
    LinkCut,
}

/// Returns the points at which the driver is about to take a step. Operator events are excluded.
fn steps() -> Vec<CrashPoint> {
    CrashPoint::all()
        .filter(|point| match point {
            CrashPoint::Move(_, Moment::Unsent) => true,
            CrashPoint::Job(mark, Moment::Unsent) => !is_operator_event(*mark),
            _ => false,
        })
        .collect()
}

impl Fixture {
    async fn lose_node(&self, point: CrashPoint, role: Role, loss: Loss) {
        let began = Instant::now();
        let scenario = Scenario::reaching(point);
        let (victim, group, job) = self.run_until_loss(point, role, loss).await;
        let lost = Instant::now();
        if loss != Loss::LinkCut {
            self.cluster.leader_after(victim, group, TIMEOUT).await.unwrap();
        }
        let led = lost.elapsed();
        // A job with a tight pause is finished later, after the node has returned.
        let ended = match scenario.is_tight() {
            true => None,
            false => Some(self.ended_without(job, victim).await),
        };
        let over = lost.elapsed();
        self.load.advance_without_sessions(1).await.unwrap();
        let progressed = lost.elapsed();
        let before = lost.duration_since(began);
        match loss {
            Loss::Isolated | Loss::LinkCut => self.cluster.heal(),
            Loss::Killed => self.cluster.node(victim).start().unwrap(),
        }
        let ended = match ended {
            Some(ended) => ended,
            None => self.finish(job, scenario).await,
        };
        assert_eq!(
            ended == JobPhase::Abandoned,
            scenario == Scenario::Abandoned,
            "{point}, {role:?} {loss:?}: {ended:?}"
        );
        self.cluster.wait_ready(TIMEOUT).await.unwrap();
        let ready = lost.elapsed();
        self.cluster.wait_no_leftovers(false, TIMEOUT).await.unwrap();
        let clean = lost.elapsed();
        self.cluster.assert_replicas_equal().await.unwrap();
        eprintln!(
            "{point}, {role:?} {loss:?} after {before:?}: new leader {led:?}, move ended {over:?}, \
             clients progressed {progressed:?}, nodes ready {ready:?}, cleaned up {clean:?}, \
             replicas equal {:?}",
            lost.elapsed()
        );
    }

    /// Repeats the move until the driver reaches `point`, which not every move does, and then injects the fault.
    /// Returns the node, the group that it led, and the job.
    async fn run_until_loss(&self, point: CrashPoint, role: Role, loss: Loss) -> (NodeId, GroupId, JobId) {
        let scenario = Scenario::reaching(point);
        let until = Instant::now() + TIMEOUT;
        loop {
            let (source, target) = self.shuttle.direction().await.unwrap();
            let [driver, leads_source, leads_target] = self.spread_leaders().await;
            let (victim, group) = match role {
                Role::Migrator => (driver, GroupId::DEFAULT),
                Role::Source => (leads_source, source),
                Role::Target => (leads_target, target),
            };
            let at = self.cluster.node(driver);
            at.arm(None, Some(scenario.hold_point().unwrap_or(point))).unwrap();
            let job = self.begin(scenario).await;
            let release = || at.arm(None, Some(point)).unwrap();
            tokio::select! {
                biased;
                held = at.wait_held(point, 1, 2 * TIMEOUT) => {
                    held.unwrap();
                    match loss {
                        Loss::Isolated => self.cluster.isolate(victim),
                        Loss::Killed => self.cluster.node(victim).kill().unwrap(),
                        Loss::LinkCut => self.cluster.cut_link(driver, victim),
                    }
                    at.arm(None, None).unwrap();
                    return (victim, group, job);
                }
                _ = self.follow(scenario, at, job, release) => {
                    assert!(Instant::now() < until, "no move reached {point} for {role:?} {loss:?}");
                }
            }
        }
    }

    /// Waits for the job to end, without contacting the node `away`.
    async fn ended_without(&self, job: JobId, away: NodeId) -> JobPhase {
        let others = self.cluster.nodes().iter().filter(|node| node.id() != away).map(|node| node.grpc_address());
        let client = Client::builder().endpoints(others).only_these_endpoints().connect().await.unwrap();
        let Shuttle { interval, groups, .. } = &self.shuttle;
        let shuttle = Shuttle { client, interval: interval.clone(), groups: *groups };
        shuttle.ended(job, TIMEOUT).await.unwrap()
    }
}

/// Injects the fault for each role at each step. `failing` selects the steps of a failing job instead of all others.
async fn lose_node_at_each_step(seed: u64, loss: Loss, roles: &[Role], failing: bool) {
    let catch_up: Duration = if failing { SHORT_CATCH_UP } else { LONG_CATCH_UP };
    let builder = match loss {
        Loss::Isolated | Loss::LinkCut => Cluster::builder().with_proxies(),
        Loss::Killed => Cluster::builder(),
    };
    let fixture = Fixture::start(seed, catch_up, builder).await;
    let steps = steps().into_iter().filter(|point| (Scenario::reaching(*point) == Scenario::Failing) == failing);
    let cases = sample(roles.iter().flat_map(|role| steps.clone().map(move |point| (point, *role))), 2, seed);
    fixture
        .under_load(async || {
            for (point, role) in cases {
                fixture.lose_node(point, role, loss).await;
            }
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_survives_an_isolated_driver_at_each_step() {
    lose_node_at_each_step(41, Loss::Isolated, &[Role::Migrator], false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_survives_an_isolated_source_leader_at_each_step() {
    lose_node_at_each_step(42, Loss::Isolated, &[Role::Source], false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_survives_a_cut_between_driver_and_source_leader_at_each_step() {
    lose_node_at_each_step(48, Loss::LinkCut, &[Role::Source], false).await;
}

/// The driver's node has a source replica too, but that replica has been stale since the link was cut.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_driver_cut_off_from_the_source_leader_copies_from_a_third_node() {
    let fixture = Fixture::start(50, LONG_CATCH_UP, Cluster::builder().with_proxies()).await;
    let point = CrashPoint::Move(MoveEntry::ListedChunk, Moment::Unsent);
    fixture
        .under_load(async || {
            let (_, _, job) = fixture.run_until_loss(point, Role::Source, Loss::LinkCut).await;
            let put = |n: usize| {
                let client = fixture.shuttle.client.clone();
                async move { client.put(format!("e/since/{n}"), "s").await.map(drop) }
            };
            let written = futures::stream::iter((0..WRITTEN_SINCE).map(put)).buffer_unordered(256);
            written.try_collect::<()>().await.unwrap();
            eventually("most rows to be copied", async || {
                let status = fixture.shuttle.status(job).await.map_err(|error| error.to_string())?;
                match status.progress.as_ref().map(|progress| progress.tracked_left) {
                    Some(left) if left < WRITTEN_SINCE as u64 / 4 => Ok(()),
                    // On a fast machine, the job may finish even with the tight pause.
                    _ if status.job.as_ref().is_some_and(|job| job.phase() == JobPhase::Done) => Ok(()),
                    _ => Err(format!("{status:?}")),
                }
            })
            .await;
            fixture.cluster.heal();
            assert_eq!(fixture.finish(job, Scenario::reaching(point)).await, JobPhase::Done);
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_survives_a_cut_between_driver_and_target_leader_at_each_step() {
    lose_node_at_each_step(49, Loss::LinkCut, &[Role::Target], false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_survives_an_isolated_target_leader_at_each_step() {
    lose_node_at_each_step(43, Loss::Isolated, &[Role::Target], false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_failing_move_is_retried_after_a_leader_is_isolated() {
    lose_node_at_each_step(44, Loss::Isolated, &[Role::Migrator, Role::Source, Role::Target], true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_survives_a_killed_source_leader_at_each_step() {
    lose_node_at_each_step(45, Loss::Killed, &[Role::Source], false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_survives_a_killed_target_leader_at_each_step() {
    lose_node_at_each_step(46, Loss::Killed, &[Role::Target], false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_failing_move_is_retried_after_a_leader_is_killed() {
    lose_node_at_each_step(47, Loss::Killed, &[Role::Source, Role::Target], true).await;
}
