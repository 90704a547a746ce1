//! Replica counts, leader counts and load.

use drover_planner::Rule;
use drover_types::{GroupId, NodeId};

use crate::world::{World, spread};

const ABC: &[u64] = &[1, 2, 3];

#[test]
fn leaders_go_only_where_they_can_stay() {
    type Case = (&'static str, fn(&mut World), [usize; 3]);
    let table: [Case; 9] = [
        ("healthy", |_| {}, [4, 4, 4]),
        ("drained", |w| w.drain(3), [6, 6, 0]),
        ("full", |w| w.machine(3).edit = Some(|status| status.disk_full = true), [6, 6, 0]),
        ("stalled", |w| w.machine(3).edit = Some(|status| status.disk_stalled = true), [6, 6, 0]),
        ("full leader", |w| w.machine(1).edit = Some(|status| status.disk_full = true), [12, 0, 0]),
        ("shutting down", |w| w.machine(3).edit = Some(|status| status.draining = true), [12, 0, 0]),
        ("silent", |w| w.kill(3), [12, 0, 0]),
        ("restarting", |w| w.machine(3).edit = Some(|status| status.uptime_ms = 1), [6, 6, 0]),
        ("pinned", |w| (1..=10).for_each(|group| w.pin(group)), [10, 1, 1]),
    ];
    for (name, event, counts) in table {
        let mut world = World::new(3, &[ABC; 12]);
        event(&mut world);
        world.run(3);
        assert_eq!(world.leader_counts(), counts, "{name}");
        assert_eq!((world.log.len(), world.term), (12 - counts[0], 1), "{name}");
    }
}

#[test]
fn leader_counts_are_even_three_minutes_after_a_rolling_restart() {
    for (nodes, groups, pause_rounds) in [(3, 12, 1), (3, 96, 4), (6, 12, 11), (12, 12, 2), (12, 96, 3)] {
        // In a ring, distant nodes share no group.
        let ring: Vec<_> = (0..groups).map(|group| [0, 1, 2].map(|n| (group + n) % nodes + 1)).collect();
        let mut world = World::new(nodes, &ring.iter().map(|group| &group[..]).collect::<Vec<_>>());
        for node in 1..=nodes {
            (0..pause_rounds).for_each(|_| world.round());
            world.kill(node);
            world.round();
            world.start(node);
        }
        assert!(spread(&world.leader_counts()) > 1);
        world.run(3);
        assert!(spread(&world.leader_counts()) <= 1, "{nodes} nodes: {:?}", world.leader_counts());
        assert_eq!(world.count("transfer-leader"), world.log.len());
    }
}

/// A cluster whose leader counts are even only if group 1 moves.
fn with_only_group_1_unpinned() -> World {
    let mut world = World::new(3, &[ABC, ABC, &[2, 1, 3]]);
    world.pin(2);
    world.pin(3);
    world
}

#[test]
fn group_1_moves_as_a_last_resort_but_not_to_a_wrong_clock() {
    let mut world = with_only_group_1_unpinned();
    world.machine(3).edit = Some(|status| status.clock_unix_ms += 100_000);
    world.run(5);
    assert_eq!(world.log, []);
    world.machine(3).edit = None;
    world.run(5);
    assert_eq!((world.leader_counts(), world.term), (vec![1, 1, 1], 2));
}

#[test]
fn group_1_moves_ever_more_rarely_if_it_keeps_coming_back() {
    let mut world = with_only_group_1_unpinned();
    for _ in 0..120 {
        world.run(1);
        if world.leaders[&GroupId(1)].0 != NodeId(1) {
            world.elect(GroupId(1), NodeId(1));
        }
    }
    assert!((2..=7).contains(&world.log.len()), "{}", world.log.len());
}

#[test]
fn a_new_node_gets_replicas_at_once_and_then_leaders() {
    let mut world = World::new(3, &[ABC; 12]);
    world.round();
    world.join(4);
    world.round();
    assert_eq!(world.count("add-replica"), 2);
    world.run(3);
    assert_eq!((world.replica_counts(), world.leader_counts()), (vec![9; 4], vec![3; 4]));
    assert_eq!((world.count("add-replica"), world.term), (9, 1));
}

#[test]
fn a_drained_node_neither_gains_nor_loses_replicas() {
    let mut world = World::new(5, &[ABC; 6]);
    world.drain(3);
    world.drain(5);
    world.run(3);
    assert_eq!(world.replica_counts(), [4, 4, 6, 4, 0]);
}

#[test]
fn leaders_are_swapped_only_for_a_tenth_of_a_load_that_matters() {
    // Node 2 leads groups 3 and 4. Columns: their loads, and the number of transfers.
    for (first, second, transfers) in [(2_000, 2_000, 2), (4_000, 300, 0), (200, 200, 0)] {
        let mut world = World::new(3, &[ABC, ABC, &[2, 1, 3], &[2, 1, 3], &[3, 1, 2], &[3, 1, 2]]);
        world.noise_percent = 5;
        world.load(3, first);
        world.load(4, second);
        world.run(10);
        assert_eq!((world.log.len(), world.leader_counts()), (transfers, vec![2; 3]), "{first} and {second}");
        assert!(world.log.iter().all(|action| action.rule == Rule::LoadBalance));
    }
}
