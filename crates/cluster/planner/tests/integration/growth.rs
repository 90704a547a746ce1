//! Clusters whose nodes report their CPU.

use std::ops::Range;

use drover_catalog::PolicySetting::{GroupLoad, MaxReplicasPerNode};
use drover_types::{GroupId, NodeId};
use drover_wire::proto::v1;
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::world::{Costs, Key, World, spread};

const ABC: &[u64] = &[1, 2, 3];
const READS: Costs = Costs { leader: 100, follower: 0, oracle: 0, unbatched: 1 };
/// A sixth of the load is writes, which are half of the leader's work.
const MIXED: Costs = Costs { leader: 100, follower: 50, oracle: 3, unbatched: 1 };
/// A seventh of the load that a node can serve keeps it over 90% busy.
const BATCHED_READS: Costs = Costs { unbatched: 7, ..READS };

/// Three nodes and one data group, whose leader can serve a load of 10,000/s.
fn cluster(costs: Costs, load: u64) -> World {
    let mut world = World::new(3, &[&[2, 1, 3], &[2, 1, 3]]);
    world.costs = Some(costs);
    world.write_percent = if costs.follower > 0 { 17 } else { 0 };
    offer(&mut world, load);
    world
}

fn offer(world: &mut World, load: u64) {
    world.keys = vec![Key { bytes: 1 << 20, load: load / 200 }; 200];
}

fn nothing_to_spare(status: &mut v1::NodeStatus) {
    status.resources.as_mut().unwrap().cpu_spare_millicores = Some(0);
}

fn compacting(status: &mut v1::NodeStatus) {
    let resources = status.resources.as_mut().unwrap();
    resources.cpu_limit_millicores = 8_000;
    resources.cpu_used_millicores = Some(8_000);
    nothing_to_spare(status);
}

#[test]
#[rustfmt::skip]
fn a_group_splits_only_if_its_leader_lacks_cpu_that_another_node_has() {
    // Columns: the load, the circumstances, the number of moves, and the obstacle.
    type Case = (&'static str, u64, fn(&mut World), usize, &'static str);
    let table: [Case; 10] = [
        ("above the default group_load", 8_000, |_| {}, 0, ""),
        ("above the operator's", 8_000, |w| w.set(GroupLoad, 5_000), 1, ""),
        ("an older leader", 8_000, |w| w.machine(2).edit = Some(|status| status.resources = None), 1, ""),
        ("short", 9_000, |_| {}, 1, ""),
        ("one machine", 9_000, |w| (1..=3).for_each(|n| w.machine(n).edit = Some(nothing_to_spare)), 0, ""),
        ("another process", 1_000, |w| w.machine(2).edit = Some(nothing_to_spare), 0, ""),
        ("compactions", 200, |w| w.machine(2).edit = Some(compacting), 0, "too low to be the cause"),
        ("hot key", 0, |w| w.keys[7].load = 9_000, 0, "one key cannot be split"),
        ("pinned", 9_000, |w| w.pin(2), 0, "pinned"),
        ("replica limit", 9_000, |w| w.set(MaxReplicasPerNode, 2), 0, "max_replicas_per_node"),
    ];
    for (name, load, event, moves, blocked) in table {
        let mut world = cluster(READS, load);
        event(&mut world);
        world.run(5);
        assert_eq!((world.count("move"), world.count("create-group")), (moves, moves), "{name}: {:#?}", world.log);
        world.assert_blocked(name, blocked);
    }
}

#[test]
fn brief_shortages_move_nothing() {
    let mut world = cluster(READS, 0);
    for load in [9_000, 6_000].repeat(8) {
        offer(&mut world, load);
        (0..8).for_each(|_| world.round());
    }
    assert_eq!(world.log, []);
}

#[test]
fn a_node_that_idles_briefly_takes_no_load() {
    let mut world = cluster(READS, 9_000);
    for _ in 0..3 {
        (1..=3).for_each(|node| world.machine(node).edit = Some(nothing_to_spare));
        world.run(3);
        world.machine(3).edit = None;
        world.round();
    }
    assert_eq!(world.log, []);
}

#[test]
fn a_saturated_cluster_grows_with_its_nodes() {
    grow_all(0..3);
}

#[test]
#[ignore = "deep tier"]
fn many_saturated_clusters_grow_with_their_nodes() {
    grow_all(3..60);
}

fn grow_all(seeds: Range<u64>) {
    let failures: Vec<String> = seeds.filter_map(|seed| grow(seed).err()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn grow(seed: u64) -> Result<(), String> {
    let costs = [READS, MIXED, BATCHED_READS][seed as usize % 3];
    let mut world = cluster(costs, 200_000);
    world.noise_percent = 4;
    world.speed = 0.7;
    world.rng = StdRng::seed_from_u64(seed);
    world.hurry();
    for nodes in [3, 6, 9] {
        (world.machines.len() as u64 + 1..=nodes).for_each(|node| world.join(node));
        if seed % 6 >= 3 {
            world.zones(&"abcabcabc"[..nodes as usize]);
        }
        world.settle(5);
        let cores = world.served() * 0.2 * (costs.leader + 2 * costs.follower + costs.oracle) as f64;
        let context =
            format!("seed {seed}: {cores:.2} of {nodes} cores, {}, {} moves", world.layout(), world.count("move"));
        eprintln!("{context}");
        let checks = [
            (cores >= if costs.unbatched > 1 { 0.8 } else { 0.75 } * nodes as f64, "uses too few cores"),
            (world.catalog.groups().count() as u64 <= nodes + 3, "has too many groups"),
            (world.count("move") as u64 <= 3 * nodes, "has moved too often"),
            (spread(&world.replica_counts()) <= 1 && spread(&world.leader_counts()) <= 1, "is uneven"),
        ];
        if let Some((_, fault)) = checks.iter().find(|(holds, _)| !holds) {
            return Err(format!("{context}: {fault}{}", world.history()));
        }
    }
    Ok(())
}

#[test]
fn busy_nodes_even_out_their_shares_unless_they_share_a_machine() {
    let shared: fn(&mut v1::NodeStatus) = |status| status.resources.as_mut().unwrap().cpu_used_millicores = Some(330);
    for (loads, edit, moves) in [([15, 10, 5], None, 1), ([11, 10, 10], None, 0), ([15, 10, 5], Some(shared), 0)] {
        let mut world = World::new(3, &[ABC, ABC, &[2, 1, 3], &[3, 1, 2]]);
        world.costs = Some(BATCHED_READS);
        world.noise_percent = 4;
        for (node, load) in (1..).zip(loads) {
            world.load(node + 1, load * 1_000);
            world.machine(node as u64).edit = edit;
        }
        world.hurry();
        world.settle(5);
        assert_eq!(world.log.len(), moves, "{loads:?}: {:#?}", world.log);
    }
}

#[test]
fn load_does_not_move_back_and_forth_between_a_slow_node_and_fast_ones() {
    for slower_percent in [50, 150, 300] {
        let mut world = cluster(READS, 100_000);
        world.machine(3).slower_percent = slower_percent;
        world.noise_percent = 4;
        world.hurry();
        world.settle(5);
        assert!(world.log.len() <= 20, "{slower_percent}: {:#?}", world.log);
    }
}

#[test]
fn a_larger_node_takes_more_of_the_load() {
    let mut world = cluster(READS, 100_000);
    world.machine(3).millicores = 3_000;
    world.hurry();
    world.settle(5);
    assert!(world.served() >= 0.4, "{}: {:#?}", world.served(), world.log);
}

#[test]
fn routes_on_small_nodes_merge_only_once_one_node_can_serve_them() {
    let mut world = cluster(Costs { leader: 1_000, ..READS }, 1_000);
    world.hurry();
    world.settle(5);
    assert_eq!((world.count("move"), world.count("merge-routes")), (1, 0));
    offer(&mut world, 400);
    world.settle(5);
    assert_eq!((world.count("move"), world.count("merge-routes")), (1, 1));
}

#[test]
fn the_busiest_group_is_led_beside_the_oracle_if_that_node_can_afford_it() {
    // Columns: the loads of group 2, which starts beside the oracle, and of group 3; and the leader of group 3.
    for (second, third, leader) in [(1_000, 3_000, 1), (2_800, 3_000, 2), (100, 300, 2), (5_000, 8_000, 2)] {
        let mut world = World::new(3, &[ABC, ABC, &[2, 1, 3], &[3, 1, 2]]);
        world.costs = Some(READS);
        world.noise_percent = 4;
        world.load(2, second);
        world.load(3, third);
        world.run(10);
        assert_eq!((world.leaders[&GroupId(3)].0, world.leader_counts()), (NodeId(leader), vec![2, 1, 1]), "{third}");
        assert_eq!(world.log.len(), if leader == 1 { 2 } else { 0 });
    }
}

#[test]
fn the_only_data_group_returns_to_the_oracle_and_stays_there() {
    let mut world = cluster(MIXED, 3_000);
    world.elect(GroupId(2), NodeId(3));
    world.run(5);
    offer(&mut world, 0);
    world.run(5);
    assert_eq!((world.leader_counts(), world.log.len()), (vec![0, 2, 0], 1));
}
