use drover_types::{CatalogVersion, Interval};

use super::jobs::{event, start};
use super::*;
use crate::job::{JobEvent, JobOptions, terms};
use crate::routes::strategies::interval;

pub(crate) fn start_merge(version: u64, route: u64, neighbour: u64) -> Kind {
    let expected_version = CatalogVersion(version);
    let options = JobOptions::default();
    Kind::StartMerge { expected_version, route: RouteId(route), neighbour: RouteId(neighbour), options }
}

pub(crate) fn merge(version: u64, left: u64, right: u64) -> Kind {
    Kind::MergeRoutes { expected_version: CatalogVersion(version), left: RouteId(left), right: RouteId(right) }
}

/// Routes 1 and 2 meet at "m" in different shards of group 2. Routes 3, from "t", and 4, from "x", are in group 1.
fn world_at(version: Version) -> World {
    let away = |route| Route { group: GroupId(1), shard: ShardId(3), ..route };
    let second = Route { shard: ShardId(2), ..route(2, "m", Some("t")) };
    let routes = vec![route(1, "", Some("m")), second, away(route(3, "t", Some("x"))), away(route(4, "x", None))];
    let mut world = World { now: 1_000, ..World::default() };
    world.run(Kind::Bootstrap(Box::new(Bootstrap { routes, ..bootstrap() }))).unwrap();
    world.register_all(1..=3, version);
    world
}

fn held(world: &World) -> [bool; 4] {
    ["a", "m", "t", "x"].map(|key| world.catalog.is_held_by_job(&Interval::point(key)))
}

#[test]
fn a_route_moves_into_either_neighbour_and_the_left_id_remains() {
    use JobEvent::*;
    for (moved, neighbour, group) in [(2, 3, 1), (3, 2, 2)] {
        let mut world = world_at(V1);
        world.run(start_merge(1, moved, neighbour)).unwrap();
        assert_eq!(world.catalog.meta().unwrap().next_shard, ShardId(4));
        for next in [Begin, Carve, Fence { copied: None }, Sealed, CutOver, HandOver(terms()), Activated, Finish] {
            assert_matches!(world.run(merge(world.version().0, 2, 3)), Err(CatalogRefusal::RouteInMove { .. }));
            world.run(event(1, 1, next)).unwrap();
        }
        let command = world.command(merge(3, 2, 3));
        let route = Box::new(Route { group: GroupId(group), shard: ShardId(neighbour), ..route(2, "m", Some("x")) });
        let reply = Ok(CatalogReply::Merged { version: CatalogVersion(4), route });
        assert_eq!([world.apply(&command), world.apply(&command)], [reply.clone(), reply]);
        assert_eq!(world.audited(), r#"admin merge-routes route 2: merged with route 3 at "t", version 4"#);
        assert_eq!(world.catalog.deltas_since(CatalogVersion(3)).unwrap().next().unwrap().removed, [RouteId(3)]);
        world.run(split(4, 2, "t")).unwrap();
        assert_eq!(world.catalog.routes().unwrap().route_of(b"t").id, RouteId(5), "ids are not reused");
    }
}

#[test]
fn invalid_merges_are_refused() {
    let mut world = world_at(V1);
    let apart = |left, right| CatalogRefusal::NotAdjacent { left: RouteId(left), right: RouteId(right) };
    let shards = |left, right| CatalogRefusal::DifferentShards { left: RouteId(left), right: RouteId(right) };
    let stale = CatalogRefusal::StaleVersion { expected: CatalogVersion(2), current: CatalogVersion(1) };
    let table = [
        (merge(2, 3, 4), stale.clone()),
        (merge(1, 3, 9), CatalogRefusal::UnknownRoute { route: RouteId(9) }),
        (merge(1, 4, 3), apart(4, 3)),
        (merge(1, 3, 3), apart(3, 3)),
        (merge(1, 1, 2), shards(1, 2)),
        (merge(1, 2, 3), shards(2, 3)),
        (start_merge(2, 2, 3), stale),
        (start_merge(1, 3, 1), apart(1, 3)),
        (start_merge(1, 1, 2), CatalogRefusal::SameGroup { group: GroupId(2) }),
    ];
    for (kind, refusal) in table {
        assert_eq!(world.run(kind), Err(refusal));
    }
    world.run(start(1, 3, interval("u", Some(b"v".as_slice())), 2)).unwrap();
    assert_matches!(world.run(start_merge(1, 2, 3)), Err(CatalogRefusal::RouteInMove { .. }));
    assert_matches!(world.run(start_merge(1, 3, 2)), Err(CatalogRefusal::RangeInMove { .. }));
    for kind in [start_merge(1, 2, 3), merge(1, 3, 4)] {
        assert_matches!(world_at(Version::new(0, 2)).run(kind), Err(CatalogRefusal::ClusterVersionTooLow { .. }));
    }
}

#[test]
fn a_merging_job_holds_its_neighbour_until_it_ends_or_starts_over() {
    for (moved, neighbour) in [(2, 3), (3, 2)] {
        let mut world = world_at(V1);
        world.run(start_merge(1, moved, neighbour)).unwrap();
        assert_eq!(held(&world), [false, true, true, false]);
        for kind in [split(1, 2, "n"), split(1, 3, "u"), merge(1, 3, 4)] {
            assert_matches!(world.run(kind), Err(CatalogRefusal::RouteInMove { .. }));
        }
        let mut abandoned = world.clone();
        abandoned.run(event(1, 1, JobEvent::Abandon)).unwrap();
        abandoned.run(event(1, 2, JobEvent::Freed)).unwrap();
        assert_eq!(held(&abandoned), [false; 4]);
        world.run(event(1, 1, JobEvent::Begin)).unwrap();
        world.run(event(1, 1, JobEvent::StartOver)).unwrap();
        assert_eq!(held(&world), [false, moved == 2, moved == 3, false]);
    }
}
