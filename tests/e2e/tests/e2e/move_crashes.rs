//! The driver, the source leader or the target leader crashes at each step of a move. Every move must end, cost clients
//! only latency, and leave no state behind.
//!
//! [`CrashPoint::all`] lists every crash point in the code, and [`cases`] assigns the roles that crash at each.

use std::time::{Duration, Instant};

use drover_client::{JobId, JobPhase, NodeId};
use drover_guards::{CrashPoint, JobMark, Moment, MoveEntry};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;

use crate::move_scenarios::{Fixture, LONG_CATCH_UP, Role, SHORT_CATCH_UP, Scenario, is_operator_event};
use crate::size::sample;

#[derive(Debug, Clone, Copy)]
struct Case {
    point: CrashPoint,
    role: Role,
    scenario: Scenario,
}

/// Returns the roles whose groups log this entry.
fn roles_logging(entry: MoveEntry) -> &'static [Role] {
    use MoveEntry::*;
    match entry {
        Arm | FenceWrites | Seal | FenceReads | Release => &[Role::Source],
        PrepareImport | FirstChunk | LaterChunk | ListedChunk | LastChunk | Activate => &[Role::Target],
        Clear | Retire => &[Role::Source, Role::Target],
    }
}

/// Returns every step of a move, with each role that can crash there.
fn cases() -> Vec<Case> {
    let roles = |point| match point {
        CrashPoint::At(_) | CrashPoint::Txn(..) => vec![],
        CrashPoint::Move(_, moment) if moment.is_on_the_coordinator() => vec![Role::Migrator],
        CrashPoint::Move(entry, _) => roles_logging(entry).to_vec(),
        // An operator sends this event, through any node.
        CrashPoint::Job(mark, moment) if is_operator_event(mark) && moment.is_on_the_coordinator() => vec![],
        // The driver also leads the catalog's group, so `Unproposed` coincides with `Unsent`, and `Applied` with
        // `Answered`.
        CrashPoint::Job(mark, Moment::Unproposed | Moment::Applied) if !is_operator_event(mark) => vec![],
        CrashPoint::Job(..) => vec![Role::Migrator],
    };
    let of =
        |point| roles(point).into_iter().map(move |role| Case { point, role, scenario: Scenario::reaching(point) });
    CrashPoint::all().flat_map(of).collect()
}

impl Fixture {
    /// Crashes a node at a step and restarts it. Asserts that the move ends and leaves no state behind.
    async fn crash(&self, case: Case) {
        let Case { point, role, scenario } = case;
        let began = Instant::now();
        let (victim, job) = self.run_until_crash(case).await;
        let crashed = began.elapsed();
        if let CrashPoint::Job(JobMark::Abandon, _) = point {
            // The operator got no response and retries. The new driver is paused too.
            self.shuttle.abandon(job).await.unwrap();
        }
        self.arm(None, None);
        self.cluster.node(victim).start().unwrap();
        let ended = self.finish(job, scenario).await;
        self.cluster.wait_ready(TIMEOUT).await.unwrap();
        assert_eq!(ended == JobPhase::Abandoned, scenario == Scenario::Abandoned, "{point} at the {role:?}: {ended:?}");
        self.cluster.wait_no_leftovers(false, TIMEOUT).await.unwrap();
        self.cluster.assert_replicas_equal().await.unwrap();
        eprintln!("{point} at the {role:?}: crashed after {crashed:?}, {:?} in total", began.elapsed());
    }

    /// Repeats the move until the node crashes, because not every move reaches every step. Returns the node and the
    /// job.
    async fn run_until_crash(&self, case: Case) -> (NodeId, JobId) {
        let Case { point, role, scenario } = case;
        let until = Instant::now() + TIMEOUT;
        loop {
            let [driver, source, target] = self.spread_leaders().await;
            let victim = match role {
                Role::Migrator => driver,
                Role::Source => source,
                Role::Target => target,
            };
            self.arm(Some((victim, point)), scenario.hold_point());
            let job = self.begin(scenario).await;
            let release = || self.arm(Some((victim, point)), None);
            tokio::select! {
                biased;
                crashed = self.cluster.node(victim).wait_crash(point, 2 * TIMEOUT) => {
                    crashed.unwrap();
                    return (victim, job);
                }
                _ = self.follow(scenario, self.cluster.node(driver), job, release) => {
                    assert!(Instant::now() < until, "no move reached {point} at the {role:?}");
                }
            }
        }
    }

    /// Arms a crash point on one node, and a hold point on every node that might drive the job.
    fn arm(&self, crash: Option<(NodeId, CrashPoint)>, hold: Option<CrashPoint>) {
        for node in self.cluster.nodes() {
            let point = crash.filter(|(victim, _)| *victim == node.id()).map(|(_, point)| point);
            node.arm(point, hold).unwrap();
        }
    }
}

async fn every_crash_of(seed: u64, catch_up: Duration, which: impl Fn(&Case) -> bool) {
    let fixture = Fixture::start(seed, catch_up, Cluster::builder()).await;
    // Run the cases with a tight pause last, because they take longest.
    let mut cases = sample(cases().into_iter().filter(which), 3, seed);
    cases.sort_by_key(|case| case.scenario == Scenario::Behind);
    fixture
        .under_load(async || {
            for case in cases {
                fixture.crash(case).await;
            }
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_survives_a_driver_crash_around_each_group_step() {
    every_crash_of(31, LONG_CATCH_UP, |case| case.role == Role::Migrator && matches!(case.point, CrashPoint::Move(..)))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_survives_a_driver_crash_around_each_catalog_event() {
    every_crash_of(32, LONG_CATCH_UP, |case| {
        matches!(case.point, CrashPoint::Job(..)) && case.scenario != Scenario::Failing
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_survives_a_driver_crash_around_failure_and_retry() {
    every_crash_of(35, SHORT_CATCH_UP, |case| case.scenario == Scenario::Failing).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_survives_a_source_leader_crash_around_each_step() {
    every_crash_of(33, LONG_CATCH_UP, |case| case.role == Role::Source).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_survives_a_target_leader_crash_around_each_step() {
    every_crash_of(34, LONG_CATCH_UP, |case| case.role == Role::Target).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_completes_when_each_role_crashes_around_the_cutover() {
    let points = [
        CrashPoint::Move(MoveEntry::Seal, Moment::Committed),
        CrashPoint::Job(JobMark::HandOver, Moment::Committed),
        CrashPoint::Move(MoveEntry::Activate, Moment::Committed),
    ];
    every_crash_of(36, LONG_CATCH_UP, |case| points.contains(&case.point)).await;
}
