//! Large nodes and large clusters, under the default policy.

use std::collections::BTreeMap;

use drover_catalog::PolicySetting::{GroupCooldown, MergeAfter, Mode, Moves, ReplicaChanges};
use drover_catalog::ReplicaState;
use drover_catalog::job::MigratorOptions;
use drover_planner::{Observations, Rule};
use drover_types::NodeId;
use drover_wire::proto::v1;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::index::sample;

use crate::world::{Costs, GIB, World, spread};

const ABC: &[u64] = &[1, 2, 3];

/// Three nodes of 32 cores. Their data group can apply a load of `limit`, which takes 15% of its leader's CPU.
fn large_nodes(limit: u64) -> World {
    let mut world = World::new(3, &[ABC, ABC]);
    (1..=3).for_each(|node| world.machine(node).millicores = 32_000);
    world.apply_us = 1_000_000 / limit;
    world.costs = Some(Costs { leader: 4_800_000 / limit, follower: world.apply_us, oracle: 0, unbatched: 1 });
    world
}

/// Fifty nodes, with groups of 5.5 GiB on random ones.
fn fifty_nodes(groups: usize) -> World {
    let mut rng = StdRng::seed_from_u64(1);
    let members: Vec<Vec<u64>> =
        (0..groups).map(|_| sample(&mut rng, 50, 3).iter().map(|n| n as u64 + 1).collect()).collect();
    let mut world = World::new(50, &members.iter().map(Vec::as_slice).collect::<Vec<_>>());
    (1..=50).for_each(|node| world.machine(node).capacity = 2_000 * GIB);
    (2..=groups).for_each(|group| world.size(group, 11 * GIB / 2));
    world
}

fn kill_fullest_node(world: &mut World) -> u64 {
    let (_, node) = world.replica_counts().into_iter().zip(1_u64..).max().unwrap();
    world.kill(node);
    node
}

/// The replicas being copied: in all, and the most that one node sends or receives.
fn copies(world: &World) -> (usize, usize) {
    let mut sent = BTreeMap::<NodeId, usize>::new();
    let mut received = BTreeMap::<NodeId, usize>::new();
    for group in world.catalog.groups() {
        for node in group.nodes_in(ReplicaState::Joining) {
            *sent.entry(world.leaders[&group.id].0).or_default() += 1;
            *received.entry(node).or_default() += 1;
        }
    }
    (sent.values().sum(), sent.values().chain(received.values()).copied().max().unwrap_or(0))
}

#[test]
fn a_saturated_group_splits_on_a_node_that_is_15_percent_busy() {
    let mut world = large_nodes(20_000);
    world.load(2, 40_000);
    assert_eq!(world.statuses()[0].resources.unwrap().cpu_used_millicores, Some(4_800));
    world.run(3);
    assert_eq!(world.count("move"), 1, "{:#?}", world.plan());
    assert!(world.log[0].reason.contains("group 2 applies entries 100% of the time"), "{:?}", world.log[0]);
    world.run(60);
    assert_eq!((world.count("move"), world.served()), (3, 1.0), "{:#?}", world.log);
}

#[test]
#[rustfmt::skip]
fn a_busy_group_stays_whole_if_a_split_would_not_help() {
    fn crowded(status: &mut v1::NodeStatus) {
        status.resources.as_mut().unwrap().cpu_spare_millicores = Some(0);
    }
    type Case = (&'static str, fn(&mut World), &'static str);
    let table: [Case; 5] = [
        ("half busy", |w| w.load(2, 10_000), ""),
        ("a burst", |w| { w.load(2, 40_000); (0..6).for_each(|_| w.round()); w.load(2, 0) }, ""),
        ("hot key", |w| w.keys[7].load = 40_000, "one key cannot be split"),
        ("waiting for a CPU", |w| { w.load(2, 40_000); w.machine(1).edit = Some(crowded) }, ""),
        ("waiting for a disk", |w| { w.load(2, 640); w.apply_us = 5_000; w.machine(1).millicores = 1_000 }, "no core"),
    ];
    for (name, event, blocked) in table {
        let mut world = large_nodes(20_000);
        event(&mut world);
        world.run(5);
        assert_eq!(world.log, [], "{name}");
        world.assert_blocked(name, blocked);
    }
}

#[test]
fn a_low_but_costly_load_merges_only_once_one_group_can_apply_it() {
    let mut world = large_nodes(1_000);
    world.set(GroupCooldown, 0);
    world.set(MergeAfter, 120_000);
    for (load, merges) in [(960, 0), (160, 1)] {
        world.load(2, load);
        world.run(20);
        assert_eq!((world.count("move"), world.count("merge-routes")), (1, merges), "{:#?}", world.log);
    }
}

#[test]
fn fifty_nodes_run_twenty_repairs_at_once_unless_the_cluster_has_a_limit() {
    for (limit, expected) in [(None, 20..=150), (Some(2), 3..=3)] {
        let mut world = fifty_nodes(500);
        limit.into_iter().for_each(|limit| world.set(ReplicaChanges, limit));
        world.speed = 0.0;
        kill_fullest_node(&mut world);
        world.set(Mode, 1);
        world.run(6);
        let (total, per_node) = copies(&world);
        assert!(expected.contains(&total) && per_node <= 3, "{total} copies, {per_node} on one node");
    }
}

#[test]
fn a_repair_waits_for_a_busy_spare_node_in_the_right_zone() {
    let mut world = World::new(5, &[ABC, ABC, ABC, &[2, 1, 3], &[2, 1, 3], &[2, 1, 3]]);
    world.set(Mode, 1);
    world.zones("abcca");
    (2..=6).for_each(|group| world.stop_replica(group, 3));
    world.speed = 0.0;
    world.run(1);
    assert_eq!((copies(&world), world.log.len()), ((3, 3), 3));
    world.assert_blocked("busy", "on the receiving node");
    world.speed = 1.0;
    world.run(1);
    assert_eq!(world.layout(), "123 124 124 124 124 124");
}

#[test]
fn a_join_lasts_while_its_leader_sends_more_of_the_snapshot() {
    let mut world = World::new(4, &[ABC, ABC]);
    world.set(Mode, 1);
    world.stop_replica(2, 3);
    world.machine(4).is_stuck = true;
    // The transfer starts again every 20 minutes.
    world.machine(1).edit = Some(|status| {
        let sent_bytes = status.uptime_ms % 1_200_000;
        status.snapshots = vec![v1::SnapshotProgress { group_id: 2, to_node: 4, sent_bytes, total_bytes: GIB }];
    });
    world.run(25);
    assert_eq!(world.count("remove-replica"), 0);
    world.run(6);
    assert_eq!(world.count("remove-replica"), 1);
}

#[test]
fn moves_on_separate_nodes_run_at_once() {
    // Columns: the nodes, `moves`, the migrator's limit, and the moves that run.
    for (nodes, limit, jobs_at_once, expected) in
        [(3, None, 4, 1), (3, Some(2), 4, 2), (18, None, 4, 4), (18, None, 64, 6), (18, Some(1), 4, 1)]
    {
        // Each set of three nodes has a large group and a small one.
        let groups: Vec<_> = (0..13).map(|n: u64| [1, 2, 3].map(|node| 3 * (n % 6) % nodes + node)).collect();
        let mut world = World::new(nodes, &groups.iter().map(|group| &group[..]).collect::<Vec<_>>());
        (2..=7).for_each(|group| world.size(group, 9 * GIB));
        limit.into_iter().for_each(|limit| world.set(Moves, limit));
        world.observations = Observations::new(MigratorOptions { jobs_at_once, ..MigratorOptions::default() });
        world.speed = 0.0;
        world.run(3);
        assert_eq!(world.count("move"), expected, "{nodes} nodes, {limit:?}: {:#?}", world.log);
    }
}

#[test]
fn a_split_needs_no_poll_that_has_the_statistics_of_every_group() {
    let mut world = World::new(3, &[ABC, &[2, 1, 3], &[3, 1, 2]]);
    world.size(2, 9 * GIB);
    let hide: fn(&mut v1::NodeStatus) = |status| status.replicas.iter_mut().for_each(|one| one.statistics = None);
    world.machine(3).edit = Some(hide);
    world.observe();
    world.machine(2).edit = Some(hide);
    world.round();
    assert_eq!(world.count("create-group"), 1, "{:#?}", world.plan());
}

#[test]
#[ignore = "deep tier"]
fn fifty_nodes_of_a_terabyte_repair_split_and_settle() {
    let mut world = fifty_nodes(3_000);
    for node in 1..=50 {
        world.machine(node).edit = Some(|status| status.resources.get_or_insert_default().replica_limit = 2_048);
    }
    let dead = kill_fullest_node(&mut world);
    world.run_until("add-replica");
    let repairs = world.log.iter().filter(|action| action.rule == Rule::Repair).count();
    eprintln!("{repairs} repairs start at once");
    assert!(repairs >= 100 && copies(&world).1 <= 3, "{repairs} repairs, {:?}", copies(&world));
    (2..22).for_each(|group| world.size(group, 9 * GIB));
    world.run(20);
    let settled = world.log.len();
    world.run(11);
    assert_eq!((world.log.len(), world.count("move")), (settled, 20), "{:#?}", world.plan());
    for mut counts in [world.replica_counts(), world.leader_counts()] {
        assert_eq!(counts.remove(dead as usize - 1), 0);
        assert!(spread(&counts) <= 1, "{counts:?}");
    }
}
