//! Oscillation, false deaths, useless splits and upgrades.

use drover_catalog::PolicySetting::{DeadAfter, GroupCooldown, LeaderCooldown, MergeAfter, Mode, Moves, Replicas};
use drover_planner::{Step, is_idle, plan};
use drover_types::NodeId;
use rand::rngs::StdRng;
use rand::seq::index::sample;
use rand::{RngExt, SeedableRng};

use crate::world::{GIB, KEYS, Key, MINUTE, World};

const ABC: &[u64] = &[1, 2, 3];

#[test]
fn an_upgraded_cluster_is_not_rearranged() {
    let mut world = World::upgraded(6, &[ABC, ABC, ABC, &[1], &[1, 2, 4]]);
    world.zones("aaabbc");
    world.load(2, 50_000);
    world.drain(2);
    world.kill(4);
    world.run(15);
    assert!(world.log.is_empty() && is_idle(&world.catalog));
    let full = world.catalog.policy().clone().with(Mode, 2);
    assert_ne!(plan(&world.catalog, &full, &world.observations, world.now()).actions, []);
}

#[test]
fn an_outage_or_a_suspended_planner_kills_no_node() {
    for keeps_term in [false, true] {
        let mut world = World::new(4, &[ABC, ABC]);
        world.set(Mode, 1);
        world.kill(3);
        world.run(1);
        world.time += 60 * MINUTE;
        for (node, after_ms) in [(1, 3_600_000), (2, 0), (4, 0)] {
            world.register(node, node, after_ms);
        }
        if !keeps_term {
            world.new_term();
        }
        world.run(3);
        assert_eq!(world.log, []);
        world.run(3);
        assert_eq!(world.layout(), "124 124");
    }
}

#[test]
fn a_heartbeat_or_a_response_to_a_leader_keeps_a_node_alive() {
    let signs: [fn(&mut World); 2] = [
        |w| w.register(3, 3, 1),
        |w| w.machine(1).edit = Some(|status| status.replicas[1].follower_silence_ms = [(3, 100)].into()),
    ];
    for sign in signs {
        let mut world = World::new(4, &[ABC, ABC]);
        world.kill(3);
        for _ in 0..10 {
            sign(&mut world);
            world.run(1);
        }
        assert_eq!(world.log, []);
    }
}

#[test]
fn slow_rounds_do_not_prevent_repair() {
    let mut world = World::new(4, &[ABC, ABC]);
    world.kill(3);
    for _ in 0..40 {
        world.time += MINUTE;
        world.round();
    }
    assert_eq!(world.layout(), "124 124");
}

#[test]
fn sequential_inserts_move_only_empty_tails() {
    let mut world = World::new(3, &[ABC, ABC]);
    world.set(GroupCooldown, 0);
    world.size(2, 0);
    for tail in 0..20 {
        world.tail = Some(tail);
        world.keys[tail].load = 20_000;
        world.run(2);
        world.keys[tail] = Key { bytes: GIB, load: 0 };
    }
    let cuts = world.log.iter().filter_map(|action| match &action.step {
        Step::Move { interval, .. } => Some(world.keys_of(interval)),
        _ => None,
    });
    assert_eq!(cuts.collect::<Vec<_>>(), [6..KEYS, 12..KEYS, 18..KEYS]);
}

#[test]
fn single_key_and_bursty_loads_cause_a_bounded_number_of_moves() {
    // Columns: the keys that take a burst every ten minutes, whether it has a steady split point, and the moves.
    for (keys, is_steady, moves) in [(7..8, true, 0), (0..KEYS, false, 0), (0..KEYS, true, 1)] {
        let mut world = World::new(3, &[ABC, ABC]);
        world.set(GroupCooldown, 0);
        world.is_steady = is_steady;
        for _ in 0..8 {
            world.keys[keys.clone()].iter_mut().for_each(|key| key.load = 9_000 / keys.len() as u64);
            world.run(2);
            world.load(2, 0);
            world.run(8);
        }
        assert_eq!((world.catalog.jobs().count(), world.count("create-group")), (moves, moves));
    }
}

#[test]
fn random_clusters_converge() {
    (0..8).for_each(converge);
}

#[test]
#[ignore = "deep tier"]
fn many_random_clusters_converge() {
    (8..120).for_each(converge);
}

fn random_world(seed: u64) -> World {
    let mut rng = StdRng::seed_from_u64(seed);
    let nodes = rng.random_range(5..=8);
    let groups = rng.random_range(2..=8);
    let used = rng.random_range(3..=nodes);
    let groups: Vec<Vec<u64>> =
        (0..groups).map(|_| sample(&mut rng, used, 3).iter().map(|n| n as u64 + 1).collect()).collect();
    let mut world = World::new(nodes as u64, &groups.iter().map(Vec::as_slice).collect::<Vec<_>>());
    world.zones(&["aaaaaaaa", "abababab", "aabcabcd"][rng.random_range(0..3)][..nodes]);
    world.leader_zones = ["", "b", "", "dca"][seed as usize % 4];
    world.machine(2).capacity = rng.random_range(10..100) * GIB;
    // Cooldowns must not be what ends an oscillation.
    world.set(GroupCooldown, rng.random_range(0..2) * 60_000);
    world.set(LeaderCooldown, rng.random_range(0..2) * 60_000);
    world.set(DeadAfter, 60_000);
    world.set(MergeAfter, 120_000);
    world.set(Moves, rng.random_range(1..=3));
    world.noise_percent = 4;
    world.speed = 0.5;
    world.rng = rng;
    world
}

fn converge(seed: u64) {
    eprintln!("seed {seed}");
    let mut world = random_world(seed);
    let nodes = world.machines.len() as u64;
    let groups = world.catalog.groups().count();
    let victim = world.rng.random_range(1..nodes);
    for _ in 0..20 {
        let group = world.rng.random_range(2..=groups);
        let amount = world.rng.random_range(0..16);
        match world.rng.random_range(0..10) {
            0 => world.kill(victim),
            1 => world.start(victim),
            2 => world.new_term(),
            3 if world.catalog.node(NodeId(nodes)).is_some() => world.decommission(nodes),
            4 => world.set(Replicas, 3 + amount % 2),
            5 => world.size(group, amount * GIB),
            6 => (2..=groups).for_each(|group| world.load(group, 0)),
            _ => world.load(group, amount * 1_000),
        }
        (0..world.rng.random_range(1..16)).for_each(|_| world.round());
    }
    world.set(Replicas, 3);
    world.machine(2).capacity = 1_000 * GIB;
    let has_converged = (0..12).any(|_| {
        let before = world.log.len();
        world.run(8);
        world.log.len() == before
    });
    assert!(has_converged, "{:#?}", &world.log[world.log.len() - 12..]);

    let usable = world.catalog.nodes().map(|node| node.id).filter(|node| world.machines[node].is_up).collect();
    assert!(!world.catalog.is_decommissioning(NodeId(nodes)), "{:#?}", world.plan());
    for group in world.catalog.groups() {
        assert!(group.replicas.len() == 3 && group.active().intersection(&usable).count() == 3, "{group:?}");
        assert_eq!(world.zone_count(&group.active()), world.zone_count(&usable).min(3), "{group:?}");
        let best = usable.iter().map(|node| world.rank(*node)).min();
        assert_eq!(Some(world.rank(world.leaders[&group.id].0)), best, "{group:?}: {:#?}", world.plan());
        let routes = world.catalog.routes().unwrap().of_group(group.id);
        let keys = routes.flat_map(|route| &world.keys[world.keys_of(&route.interval)]);
        let (bytes, load) = keys.fold((0, 0), |(bytes, load), key| (bytes + key.bytes, load + key.load));
        assert!(bytes <= 8 * GIB && load <= 5_000, "{group:?}: {:#?}", world.plan());
    }
}
