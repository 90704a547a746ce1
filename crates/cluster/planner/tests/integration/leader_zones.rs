//! Leaders and voters under the policy's `leader_zones`.

use drover_catalog::PolicySetting::{DeadAfter, MaxReplicasPerNode, Mode, Replicas};
use drover_types::{GroupId, NodeId};

use crate::world::{World, spread};

/// Six groups on the first three nodes, all led by node 3.
fn world(zones: &'static str, leader_zones: &'static str) -> World {
    let mut world = World::new(zones.len() as u64, &[&[3, 1, 2][..]; 6]);
    world.zones(zones);
    world.leader_zones = leader_zones;
    world
}

#[track_caller]
fn assert_settled(world: &mut World) {
    let before = world.log.len();
    world.run(30);
    assert_eq!(world.log[before..], []);
}

#[test]
fn leaders_go_to_the_first_zone_that_can_serve() {
    type Case = (&'static str, fn(&mut World), [usize; 3]);
    let table: [Case; 10] = [
        ("healthy", |_| {}, [6, 0, 0]),
        ("down", |w| w.kill(1), [0, 6, 0]),
        ("drained", |w| w.drain(1), [0, 6, 0]),
        ("full", |w| w.machine(1).edit = Some(|status| status.disk_full = true), [0, 6, 0]),
        ("restarting", |w| w.machine(1).edit = Some(|status| status.uptime_ms = 1), [0, 6, 0]),
        ("a wrong clock", |w| w.machine(1).edit = Some(|status| status.clock_unix_ms += 100_000), [5, 1, 0]),
        ("pinned", |w| w.pin(2), [5, 0, 1]),
        ("no such zone", |w| w.leader_zones = "z", [2, 2, 2]),
        ("repair", |w| w.set(Mode, 1), [0, 0, 6]),
        ("off", |w| w.set(Mode, 0), [0, 0, 6]),
    ];
    for (name, event, counts) in table {
        let mut world = world("abc", "ab");
        event(&mut world);
        world.run(2);
        assert_eq!((world.leader_counts(), world.log.len()), (counts.to_vec(), 6 - counts[2]), "{name}");
        assert_settled(&mut world);
    }
}

#[test]
fn leaders_return_once_their_zone_has_stayed_up() {
    for restarts in [true, false] {
        let mut world = world("acb", "ab");
        // The oracle must not wait in proportion to the nodes' uptime, as it does for balance.
        world.run(600);
        world.kill(1);
        world.run(2);
        assert_eq!(world.leader_counts(), [0, 0, 6]);
        let before = world.log.len();
        for round in 0..=100 {
            match round % 10 {
                0 if restarts => world.start(1),
                0 => world.machine(1).is_up = true,
                8 => world.kill(1),
                _ => {}
            }
            world.round();
        }
        assert_eq!(world.log.len(), before, "a flapping node leads");
        world.run(2);
        assert_eq!((world.leader_counts(), world.log.len()), (vec![6, 0, 0], before + 6));
    }
}

#[test]
fn every_group_gets_a_voter_in_the_listed_zones_and_leaders_are_even_within_the_first() {
    let mut world = world("abcdde", "de");
    world.run(30);
    for group in world.catalog.groups() {
        let ranks = Vec::from_iter(group.replicas.keys().map(|node| world.rank(*node)));
        assert_eq!(ranks, [usize::MAX, 0, 1], "{}", world.layout());
    }
    assert_eq!((world.leader_counts(), spread(&world.replica_counts()[..3])), (vec![0, 0, 0, 3, 3, 0], 0));
    assert_settled(&mut world);

    // A repair stays in the zone, although other nodes are emptier.
    world.set(DeadAfter, 60_000);
    world.kill(4);
    let before = world.count("add-replica");
    world.run(10);
    assert_eq!((world.leader_counts()[4], world.count("add-replica")), (6, before + 3));
}

#[test]
fn a_listed_zone_gets_no_replicas_past_its_limit() {
    let mut world = world("abcd", "d");
    world.set(MaxReplicasPerNode, 5);
    world.run(30);
    assert_eq!(world.replica_counts()[3], 5);
}

#[test]
fn leaders_stay_away_from_a_disk_that_keeps_stalling() {
    let mut world = world("abc", "ab");
    for round in 0..30 {
        world.machine(1).edit = (round % 3 == 0).then_some(|status| status.disk_stalled = true);
        world.round();
        assert_eq!(world.leader_counts()[0], 0, "round {round}");
    }
}

#[test]
fn a_shrinking_group_and_a_new_one_keep_the_first_zone() {
    let mut world = world("abcd", "b");
    world.set(Replicas, 1);
    world.run(30);
    assert_eq!((world.layout().as_str(), world.count("add-replica")), ("2 2 2 2 2 2", 0));
    assert_eq!(world.leaders[&GroupId::DEFAULT].0, NodeId(2));
    (2..=6).for_each(|group| world.size(group, 7 << 30));
    world.size(2, 12 << 30);
    world.run(30);
    assert!(world.count("create-group") > 0 && world.count("add-replica") == 0, "{:#?}", world.log);
    assert_eq!(world.replica_counts()[1], world.catalog.groups().count());
}
