use std::sync::Arc;

use drover_types::{CatalogVersion, End, Interval, JobEpoch, JobId};

use super::*;
use crate::job::{
    BaseChecksum, JOB_HISTORY, JOB_HISTORY_MS, JobEvent, JobOptions, JobPhase, JobRefusal, MAX_LIVE_JOBS, SplitJob,
    terms,
};
use crate::routes::strategies::interval;
use crate::{Meta, RouteState, StartJob, legacy};

/// A command that starts a job with the default options.
pub(crate) fn start(version: u64, route: u64, interval: Interval, target: u64) -> Kind {
    Kind::StartJob(StartJob {
        expected_version: CatalogVersion(version),
        route: RouteId(route),
        interval,
        target: GroupId(target),
        options: JobOptions::default(),
    })
}

/// The interval from the lower key to the higher one, or an unbounded interval if the keys are equal.
pub(super) fn some_interval(a: Vec<u8>, b: Vec<u8>) -> Interval {
    let (low, high) = if a < b { (a, b) } else { (b, a) };
    let end = if low == high { End::Unbounded } else { End::Key(high.into()) };
    Interval::new(low, end).unwrap()
}

pub(crate) fn event(job: u64, epoch: u64, event: JobEvent) -> Kind {
    Kind::JobEvent { job: JobId(job), epoch: Some(JobEpoch(epoch)), event }
}

pub(crate) fn operator_event(job: u64, event: JobEvent) -> Kind {
    Kind::JobEvent { job: JobId(job), epoch: None, event }
}

impl World {
    /// Starts a job that moves part of route 1 from group 2 to group 1.
    fn moving(&mut self, start_key: &str, end: &str) -> SplitJob {
        let version = self.version().0;
        self.job(start(version, 1, interval(start_key, Some(end.as_bytes())), 1))
    }

    fn job(&mut self, kind: Kind) -> SplitJob {
        match self.run(kind).unwrap() {
            CatalogReply::Job(job) => *job,
            other => panic!("{other:?}"),
        }
    }

    /// Takes a new job up to its fence.
    fn fence_job(&mut self, job: JobId) {
        for next in [JobEvent::Begin, JobEvent::Carve, JobEvent::Fence { copied: None }] {
            self.job(event(job.0, 1, next));
        }
    }

    /// A cluster whose job 1 has fenced the keys from "c" to "f".
    fn fenced() -> Self {
        let mut world = Self::stable();
        let job = world.moving("c", "f");
        world.fence_job(job.id);
        world
    }

    /// Creates an abandoning job that only the target has yet to retire.
    fn freed(&mut self) -> SplitJob {
        let job = self.moving("a", "b").id.0;
        self.job(operator_event(job, JobEvent::Abandon));
        self.job(event(job, 2, JobEvent::Freed))
    }

    fn route_at(&self, key: &str) -> (u64, u64, u64, RouteState) {
        let route = self.catalog.routes().unwrap().route_of(key.as_bytes());
        (route.id.0, route.group.0, route.shard.0, route.state)
    }
}

const BASE: BaseChecksum = BaseChecksum { armed_at: 7, hash: 8, rows: 9 };

#[test]
fn a_job_carves_fences_and_reassigns_its_route() {
    let mut world = World::stable();
    let job = world.moving("c", "f");
    assert_eq!((job.id, job.source, job.target, job.shard), (JobId(1), GroupId(2), GroupId(1), ShardId(3)));
    assert_eq!((world.version(), world.catalog.meta().unwrap().next_shard), (CatalogVersion(1), ShardId(4)));
    assert_eq!(world.audited(), r#"admin start-job job 1: "c" to "f" of route 1 from group 2 to group 1"#);
    for quiet in [JobEvent::Begin, JobEvent::Scanned(BASE)] {
        world.job(event(1, 1, quiet));
    }
    assert_eq!(world.version(), CatalogVersion(1));
    let carved = world.job(event(1, 1, JobEvent::Carve));
    assert_eq!((carved.own_route, world.version()), (Some(RouteId(3)), CatalogVersion(2)));
    let active = RouteState::Active;
    assert_eq!(
        ["b", "d", "g"].map(|key| world.route_at(key)),
        [(1, 2, 1, active), (3, 2, 1, active), (4, 2, 1, active)]
    );
    world.job(event(1, 1, JobEvent::Fence { copied: None }));
    let fenced = RouteState::WriteFenced { job: JobId(1) };
    assert_eq!((world.route_at("d"), world.version()), ((3, 2, 1, fenced), CatalogVersion(3)));
    world.job(event(1, 1, JobEvent::Sealed));
    world.job(event(1, 1, JobEvent::CutOver));
    assert_eq!(world.version(), CatalogVersion(3));
    let handed = world.job(event(1, 1, JobEvent::HandOver(terms())));
    assert_eq!(handed.handover.map(|handover| handover.version), Some(CatalogVersion(4)));
    assert_eq!((world.route_at("d"), world.route_at("b")), ((3, 1, 3, active), (1, 2, 1, active)));
    // A retry after a lost response changes nothing.
    assert_eq!(world.job(event(1, 1, JobEvent::HandOver(terms()))), handed);
    assert_eq!(world.version(), CatalogVersion(4));
    let refused = world.run(operator_event(1, JobEvent::Abandon));
    assert_matches!(refused, Err(CatalogRefusal::Job(JobRefusal::WrongPhase { .. })));
    world.job(event(1, 1, JobEvent::Activated));
    assert_eq!(world.job(event(1, 1, JobEvent::Finish)).phase, JobPhase::Done);
    assert_eq!((world.version(), world.catalog.job_horizon()), (CatalogVersion(4), JobId(2)));
}

#[test]
fn a_linked_route_keeps_its_shard_id_and_holds_no_neighbour() {
    let mut world = World::stable();
    world.moving("c", "f");
    for quiet in [JobEvent::Begin, JobEvent::Linked] {
        world.job(event(1, 1, quiet));
    }
    let job = world.job(event(1, 1, JobEvent::Carve));
    assert_eq!(job.shard, ShardId(1));
    assert_eq!(job.neighbours(world.catalog.routes().unwrap()).count(), 0);
    for step in [JobEvent::Fence { copied: None }, JobEvent::Sealed, JobEvent::CutOver, JobEvent::HandOver(terms())] {
        world.job(event(1, 1, step));
    }
    assert_eq!(world.route_at("b"), (1, 2, 1, RouteState::Active));
    assert_eq!(world.route_at("d"), (3, 1, 1, RouteState::Active));
    let routes = world.catalog.routes().unwrap();
    let merged = routes.route_of(b"b").merged_with(routes.route_of(b"d"));
    assert_matches!(merged, Err(CatalogRefusal::DifferentShards { .. }));
}

#[test]
fn carving_a_whole_route_keeps_its_id_and_version() {
    let mut world = World::stable();
    let whole = interval("m", None);
    world.job(start(1, 2, whole, 1));
    world.job(event(1, 1, JobEvent::Begin));
    let carved = world.job(event(1, 1, JobEvent::Carve));
    assert_eq!((carved.own_route, world.version()), (Some(RouteId(2)), CatalogVersion(1)));
    world.job(event(1, 1, JobEvent::Fence { copied: None }));
    assert_eq!(world.route_at("z"), (2, 2, 2, RouteState::WriteFenced { job: JobId(1) }));
}

#[test]
fn a_new_epoch_unfences_the_route_and_rejects_a_stale_driver() {
    let fail = JobEvent::Fail { why: "no disk".to_owned() };
    let table =
        [(JobEvent::Unfence, JobPhase::Backfill), (JobEvent::StartOver, JobPhase::Planned), (fail, JobPhase::Failed)];
    for (transition, phase) in table {
        let mut world = World::fenced();
        let after = world.job(event(1, 1, transition.clone()));
        assert_eq!((after.phase, after.epoch), (phase, JobEpoch(2)), "{transition:?}");
        assert_eq!((world.route_at("d").3, world.version()), (RouteState::Active, CatalogVersion(4)), "{transition:?}");
        let shard = if transition == JobEvent::StartOver { 4 } else { 3 };
        assert_eq!((after.shard, world.catalog.meta().unwrap().next_shard), (ShardId(shard), ShardId(shard + 1)));
        let late = world.run(event(1, 1, JobEvent::Sealed));
        assert_matches!(late, Err(CatalogRefusal::Job(JobRefusal::OtherEpoch { .. })));
    }
    let mut world = World::fenced();
    assert_eq!(world.job(operator_event(1, JobEvent::Abandon)).phase, JobPhase::Abandoning);
    assert_eq!(world.route_at("d").3, RouteState::Active);
    assert_eq!(world.job(event(1, 2, JobEvent::Abandoned)).phase, JobPhase::Abandoned);
    assert_eq!(world.catalog.job_horizon(), JobId(2));
    assert!(world.run(split(world.version().0, 3, "d")).is_ok(), "the job's route can be split again");
}

#[test]
fn a_range_is_free_once_the_source_retires_the_abandoned_job() {
    let mut world = World::fenced();
    world.job(operator_event(1, JobEvent::Abandon));
    let over_it = |world: &World| start(world.version().0, 3, interval("d", Some(b"e")), 1);
    let refused = world.run(over_it(&world)).unwrap_err();
    assert_matches!(refused, CatalogRefusal::RangeInMove { job: JobId(1), .. });
    world.job(event(1, 2, JobEvent::Freed));
    // A second job takes part of the range. The first job's remaining events must not touch its route.
    let second = world.job(over_it(&world));
    world.fence_job(second.id);
    let fenced = world.route_at("d");
    assert_eq!(fenced.3, RouteState::WriteFenced { job: second.id });
    assert_eq!(world.catalog.job_horizon(), JobId(1), "the target has not retired the job yet");
    assert_eq!(world.job(event(1, 2, JobEvent::Abandoned)).phase, JobPhase::Abandoned);
    assert_eq!((world.route_at("d"), world.catalog.job_horizon()), (fenced, second.id));
    world.catalog.validate().unwrap();
}

#[test]
fn invalid_moves_are_refused() {
    let mut world = World::stable();
    let at = |start_key: &str, end: &str| interval(start_key, (!end.is_empty()).then_some(end.as_bytes()));
    let with = |options: JobOptions| {
        let Kind::StartJob(start) = start(1, 1, interval("c", Some(b"f")), 1) else { unreachable!() };
        Kind::StartJob(StartJob { options, ..start })
    };
    let pause = |max_pause_ms| with(JobOptions { max_pause_ms, ..JobOptions::default() });
    let rate = |max_bytes_per_second| with(JobOptions { max_bytes_per_second, ..JobOptions::default() });
    let long = "x".repeat(5_000);
    let table = [
        (start(2, 1, at("c", "f"), 1), "is at version 1, not at 2"),
        (start(1, 9, at("c", "f"), 1), "there is no route 9"),
        (start(1, 1, at("c", "z"), 1), "which does not contain all of"),
        (start(1, 1, at("n", ""), 1), "which does not contain all of"),
        (start(1, 1, at("c", "f"), 9), "there is no group 9"),
        (start(1, 1, at("c", "f"), 2), "group 2 already serves the range"),
        (start(1, 2, at(&long, ""), 1), "has 5000 bytes"),
        (pause(0), "the maximum pause is 0 ms"),
        (pause(1_000_000), "the maximum pause is 1000000 ms"),
        (rate(7), "the rate is 7 bytes per second"),
    ];
    for (kind, fragment) in table {
        let refusal = world.run(kind).unwrap_err().to_string();
        assert!(refusal.contains(fragment), "{refusal}");
    }
    world.moving("c", "f");
    for (from, to) in [("d", "e"), ("a", "d"), ("e", "k"), ("c", "f")] {
        let refusal = world.run(start(1, 1, at(from, to), 1)).unwrap_err();
        assert_matches!(refusal, CatalogRefusal::RangeInMove { job: JobId(1), .. });
    }
    assert_matches!(world.run(split(1, 1, "k")), Err(CatalogRefusal::RouteInMove { job: JobId(1), .. }));
    world.moving("f", "k");
    let refused = world.run(operator_event(9, JobEvent::Abandon));
    assert_matches!(refused, Err(CatalogRefusal::Job(JobRefusal::Unknown { job: JobId(9) })));
}

#[test]
fn a_move_requires_live_quorums_and_capable_nodes() {
    let mut world = World::stable();
    world.now += CatalogSettings::default().node_ttl_ms + 1;
    world.run(heartbeat(1, V1)).unwrap();
    let refusal = world.run(start(1, 1, interval("c", Some(b"f")), 1)).unwrap_err();
    assert_matches!(refusal, CatalogRefusal::NoQuorum { live: 1, voters: 3, .. });
    let mut world = World::stable();
    let Kind::Heartbeat(mut old) = heartbeat(2, V1) else { unreachable!() };
    old.capabilities.remove(MOVES_RANGES);
    world.run(Kind::Heartbeat(old)).unwrap();
    let refusal = world.run(start(1, 1, interval("c", Some(b"f")), 1)).unwrap_err();
    assert_matches!(refusal, CatalogRefusal::CapabilityMissing { capability: MOVES_RANGES, .. });
}

#[test]
fn a_move_requires_a_cluster_version_with_moves() {
    let before = Version::new(0, 1);
    let begin = || start(1, 1, interval("c", Some(b"f")), 1);
    let too_low = |have| Err(CatalogRefusal::ClusterVersionTooLow { required: legacy::MOVES, have });
    let mut world = World::new();
    world.register_all(1..=2, before);
    assert_eq!(world.run(begin()), too_low(None), "node 3 has not registered");
    world.run(register(3, before)).unwrap();
    assert_eq!(world.run(begin()), too_low(Some(before)));
    world.run(Kind::Freeze).unwrap();
    world.register_all(1..=3, legacy::MOVES);
    world.stabilize();
    assert_eq!(world.run(begin()), too_low(Some(before)), "all nodes understand it, and may be rolled back");
    world.run(Kind::Unfreeze).unwrap();
    assert!(world.run(begin()).is_ok());
}

/// Hazard H31.
#[test]
#[ignore = "deep tier"]
fn live_and_ended_jobs_are_bounded() {
    let mut world = World::stable();
    let key = |n: usize| format!("k{n:05}");
    for n in 0..MAX_LIVE_JOBS {
        world.moving(&key(n), &key(n + 1));
    }
    let over = world.run(start(1, 1, interval("a", Some(b"b")), 1));
    assert_eq!(over, Err(CatalogRefusal::TooManyJobs { live: MAX_LIVE_JOBS }));
    for job in 1..=MAX_LIVE_JOBS as u64 {
        world.job(operator_event(job, JobEvent::Abandon));
        world.job(event(job, 2, JobEvent::Abandoned));
    }
    for _ in 0..JOB_HISTORY {
        let job = world.moving("a", "b").id.0;
        world.job(operator_event(job, JobEvent::Abandon));
        world.job(event(job, 2, JobEvent::Abandoned));
    }
    assert_eq!(world.catalog.jobs().count(), JOB_HISTORY);
    assert_eq!(world.catalog.jobs().next().unwrap().id, JobId(MAX_LIVE_JOBS as u64 + 1));
    world.now += JOB_HISTORY_MS + 1;
    (1..=4).for_each(|n| drop(world.run(heartbeat(n, V1)).unwrap()));
    world.moving("a", "b");
    assert_eq!(world.catalog.jobs().count(), 1, "jobs past the retention period are pruned");
}

#[test]
fn abandoning_jobs_with_a_freed_range_are_bounded() {
    let mut world = World::stable();
    let first = world.freed();
    // Insert more such jobs as rows, because creating them through commands is slow.
    let next = JobId(JOB_HISTORY as u64);
    for id in (2..next.0).map(JobId) {
        world.write(CatalogChange::Put(CatalogRow::Job(Arc::new(SplitJob { id, ..first.clone() }))));
    }
    let meta = Meta { next_job: next, ..world.catalog.meta().unwrap().clone() };
    world.write(CatalogChange::Put(CatalogRow::Meta(Box::new(meta))));
    world.catalog = Catalog::from_rows(world.rows.values().cloned()).unwrap();
    assert_eq!(world.freed().id, next, "the limit allows one more job");
    let another = || start(1, 1, interval("a", Some(b"b")), 1);
    assert_eq!(world.run(another()), Err(CatalogRefusal::TooManyJobs { live: JOB_HISTORY }));
    // One of the targets has dropped its copy.
    world.job(event(1, 2, JobEvent::Abandoned));
    assert_eq!(world.job(another()).id, JobId(next.0 + 1));
}

#[test]
fn a_retried_start_with_different_defaults_is_deduplicated() {
    let mut world = World::stable();
    let version = world.version().0;
    let command = |max_bytes_per_second| {
        let Kind::StartJob(start) = start(version, 1, interval("a", Some(b"b")), 1) else { unreachable!() };
        Kind::StartJob(StartJob { options: JobOptions { max_bytes_per_second, ..start.options }, ..start })
    };
    let first = world.command(command(1 << 20));
    let again = CatalogCommand { kind: command(1 << 21), ..first.clone() };
    assert_eq!(world.apply(&first).unwrap(), world.apply(&again).unwrap());
}
