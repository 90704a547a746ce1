//! At each step of a move the others lose a node: who drives the job, the leader of the source, or that of the target. It is cut off and
//! goes on believing what it believed, or it is killed. Others take its place, the move comes to its end without it, and clients of the
//! other nodes go on. When it is back, what it had sent may still arrive; nobody sees any of it, and nothing is left.

use std::time::{Duration, Instant};

use drover_client::{Client, GroupId, JobId, JobPhase, NodeId};
use drover_guards::{CrashPoint, Moment, MoveEntry};
use drover_testkit::Cluster;
use drover_testkit::cluster::PATIENCE;
use drover_testkit::moves::Shuttle;
use drover_testkit::wait::wait_until;
use futures::{StreamExt, TryStreamExt};

use crate::move_courses::{Course, HASTY, PATIENT, Role, Scene, is_asked};

/// Many more rows than the load writes while a round of the copy is made.
const WRITTEN_SINCE: usize = 20_000;

/// How the others lose a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loss {
    /// Its links carry nothing.
    CutOff,
    /// By SIGKILL. A driver that ends at a step is left to `move_crashes`.
    Killed,
    /// Only its link to who drives the job carries nothing: both keep their majorities, and so nobody takes their place.
    Parted,
}

/// Where a move stands then: its driver is about to take a step. What people ask for is no step of the driver.
fn steps() -> Vec<CrashPoint> {
    CrashPoint::all()
        .filter(|point| match point {
            CrashPoint::Move(_, Moment::Unsent) => true,
            CrashPoint::Job(mark, Moment::Unsent) => !is_asked(*mark),
            _ => false,
        })
        .collect()
}

impl Scene {
    async fn do_without(&self, point: CrashPoint, role: Role, loss: Loss) {
        let (began, course) = (Instant::now(), Course::to(point));
        let (victim, group, job) = self.come_to_loss(point, role, loss).await;
        let lost = Instant::now();
        if loss != Loss::Parted {
            self.cluster.leader_after(victim, group, PATIENCE).await.unwrap();
        }
        let led = lost.elapsed();
        // One that is allowed too short a pause is not over before all nodes can take their turn at it.
        let ended = match course.is_tight() {
            true => None,
            false => Some(self.ended_without(job, victim).await),
        };
        let over = lost.elapsed();
        self.load.advance_elsewhere(1).await.unwrap();
        let went_on = lost.elapsed();
        let before = lost.duration_since(began);
        match loss {
            Loss::CutOff | Loss::Parted => self.cluster.mend(),
            Loss::Killed => self.cluster.node(victim).start().unwrap(),
        }
        let ended = match ended {
            Some(ended) => ended,
            None => self.finish(job, course).await,
        };
        assert_eq!(ended == JobPhase::Abandoned, course == Course::Abandoned, "{point}, {role:?} {loss:?}: {ended:?}");
        self.cluster.wait_ready(PATIENCE).await.unwrap();
        let ready = lost.elapsed();
        self.cluster.wait_nothing_left(false, PATIENCE).await.unwrap();
        let clean = lost.elapsed();
        self.cluster.assert_replicas_equal().await.unwrap();
        eprintln!(
            "{point}, {role:?} {loss:?} after {before:?}: {led:?} until another led, {over:?} until the move was over, {went_on:?} until \
             clients had gone on and the node was back, {ready:?} until all were ready, {clean:?} until nothing was left, {:?} until \
             the replicas were equal",
            lost.elapsed()
        );
    }

    /// Moves the range until its driver is about to take the step, which not every move comes to, and takes a node away then. Which
    /// one, the group that it led, and the job.
    async fn come_to_loss(&self, point: CrashPoint, role: Role, loss: Loss) -> (NodeId, GroupId, JobId) {
        let (course, until) = (Course::to(point), Instant::now() + PATIENCE);
        loop {
            let (source, target) = self.shuttle.ends().await.unwrap();
            let [driver, leads_source, leads_target] = self.spread().await;
            let (victim, group) = match role {
                Role::Migrator => (driver, GroupId::DEFAULT),
                Role::Source => (leads_source, source),
                Role::Target => (leads_target, target),
            };
            let at = self.cluster.node(driver);
            at.arm(None, Some(course.held().unwrap_or(point))).unwrap();
            let job = self.begin(course).await;
            let release = || at.arm(None, Some(point)).unwrap();
            tokio::select! {
                biased;
                held = at.wait_held(point, 1, 2 * PATIENCE) => {
                    held.unwrap();
                    match loss {
                        Loss::CutOff => self.cluster.cut_off(victim),
                        Loss::Killed => self.cluster.node(victim).kill().unwrap(),
                        Loss::Parted => self.cluster.part(driver, victim),
                    }
                    at.arm(None, None).unwrap();
                    return (victim, group, job);
                }
                _ = self.follow(course, at, job, release) => {
                    assert!(Instant::now() < until, "no move comes to {point}, where the {role:?} is to be {loss:?}");
                }
            }
        }
    }

    /// How the job ends while a node is away.
    async fn ended_without(&self, job: JobId, away: NodeId) -> JobPhase {
        let others = self.cluster.nodes().iter().filter(|node| node.id() != away).map(|node| node.grpc_address());
        let client = Client::builder().endpoints(others).only_these_endpoints().connect().await.unwrap();
        let Shuttle { interval, groups, .. } = &self.shuttle;
        let shuttle = Shuttle { client, interval: interval.clone(), groups: *groups };
        shuttle.ended(job, PATIENCE).await.unwrap()
    }
}

/// Does without nodes of a role at the steps of moves that are given up, or at all others.
async fn do_without_at_steps(seed: u64, loss: Loss, roles: &[Role], given_up: bool) {
    let catch_up: Duration = if given_up { HASTY } else { PATIENT };
    let builder = match loss {
        Loss::CutOff | Loss::Parted => Cluster::builder().cuttable(),
        Loss::Killed => Cluster::builder(),
    };
    let scene = Scene::start(seed, catch_up, builder).await;
    let steps: Vec<CrashPoint> =
        steps().into_iter().filter(|point| (Course::to(*point) == Course::Failing) == given_up).collect();
    assert!(!steps.is_empty());
    scene
        .under_load(async || {
            for role in roles {
                for point in &steps {
                    scene.do_without(*point, *role, loss).await;
                }
            }
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn who_drives_a_move_is_cut_off_at_each_step_and_what_it_sends_late_does_no_harm() {
    do_without_at_steps(41, Loss::CutOff, &[Role::Migrator], false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_leader_of_the_source_is_cut_off_at_each_step_and_the_move_comes_to_its_end() {
    do_without_at_steps(42, Loss::CutOff, &[Role::Source], false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_leader_of_the_source_and_who_drives_the_move_lose_each_other_at_each_step_and_it_comes_to_its_end() {
    do_without_at_steps(48, Loss::Parted, &[Role::Source], false).await;
}

/// Who drives the move has a replica of the source, too, and that one has heard nothing since the link broke.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_written_after_the_driver_has_lost_the_leader_of_the_source_is_copied_from_a_third_node() {
    let scene = Scene::start(50, PATIENT, Cluster::builder().cuttable()).await;
    let point = CrashPoint::Move(MoveEntry::ListedChunk, Moment::Unsent);
    scene
        .under_load(async || {
            let (_, _, job) = scene.come_to_loss(point, Role::Source, Loss::Parted).await;
            let put = |n: usize| {
                let client = scene.shuttle.client.clone();
                async move { client.put(format!("e/since/{n}"), "s").await.map(drop) }
            };
            let written = futures::stream::iter((0..WRITTEN_SINCE).map(put)).buffer_unordered(256);
            written.try_collect::<()>().await.unwrap();
            wait_until("most of it to be copied", PATIENCE, async || {
                let status = scene.shuttle.status(job).await.map_err(|error| error.to_string())?;
                match status.progress.as_ref().map(|progress| progress.tracked_left) {
                    Some(left) if left < WRITTEN_SINCE as u64 / 4 => Ok(()),
                    // On a quick machine even that pause comes to fit.
                    _ if status.job.as_ref().is_some_and(|job| job.phase() == JobPhase::Done) => Ok(()),
                    _ => Err(format!("{status:?}")),
                }
            })
            .await
            .unwrap();
            scene.cluster.mend();
            assert_eq!(scene.finish(job, Course::to(point)).await, JobPhase::Done);
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_leader_of_the_target_and_who_drives_the_move_lose_each_other_at_each_step_and_it_comes_to_its_end() {
    do_without_at_steps(49, Loss::Parted, &[Role::Target], false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_leader_of_the_target_is_cut_off_at_each_step_and_the_move_comes_to_its_end() {
    do_without_at_steps(43, Loss::CutOff, &[Role::Target], false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn somebody_is_cut_off_when_a_move_is_given_up_and_it_is_tried_again() {
    do_without_at_steps(44, Loss::CutOff, &[Role::Migrator, Role::Source, Role::Target], true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_leader_of_the_source_is_killed_before_each_step_and_the_move_comes_to_its_end_without_it() {
    do_without_at_steps(45, Loss::Killed, &[Role::Source], false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_leader_of_the_target_is_killed_before_each_step_and_the_move_comes_to_its_end_without_it() {
    do_without_at_steps(46, Loss::Killed, &[Role::Target], false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_leader_is_killed_when_a_move_is_given_up_and_it_is_tried_again() {
    do_without_at_steps(47, Loss::Killed, &[Role::Source, Role::Target], true).await;
}
