//! Loads of writes and transactions, for which a split may cost more than it gains.

use std::ops::Range;

use drover_catalog::CatalogCommandKind as Kind;
use drover_catalog::PolicySetting::{GroupBytes, GroupLoad, LeaderCooldown};
use drover_catalog::keyspace::{KeyspaceCommand, KeyspaceEvent};
use drover_planner::{Rule, Step, Subject, explain};
use drover_types::{GroupId, Marker, NodeId, RouteId, Timestamp};
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::world::{Costs, Flow, GIB, KEYS, Key, World, spread};

const ABC: &[u64] = &[1, 2, 3];
/// A follower has enough to spare that the CPU alone would ask for a split.
const WRITES: Costs = Costs { leader: 100, follower: 78, oracle: 0, unbatched: 1 };
/// A group with a third of the load that it could serve keeps its leader 90% busy.
const BATCHED_WRITES: Costs = Costs { unbatched: 3, ..WRITES };
const READS: Costs = Costs { follower: 0, ..WRITES };
const ALL: Range<usize> = 0..216;

fn within(keys: Range<usize>, rate: u64) -> Flow {
    Flow { keys: [keys.clone(), keys], rate }
}

fn tenants(count: usize, rate: u64) -> Vec<Flow> {
    let size = ALL.len() / count;
    (0..count).map(|n| within(n * size..(n + 1) * size, rate / count as u64)).collect()
}

fn of_writes(nodes: u64, groups: &[&[u64]]) -> World {
    let mut world = World::new(nodes, groups);
    world.costs = Some(WRITES);
    world.write_percent = 100;
    world.noise_percent = 3;
    world.hurry();
    world
}

/// One data group, which can serve 10,000 writes a second.
fn cluster(nodes: u64, puts: u64, flows: Vec<Flow>) -> World {
    let mut world = of_writes(nodes, &[ABC, ABC]);
    world.keys = vec![Key { bytes: 1 << 20, load: puts / ALL.len() as u64 }; ALL.len()];
    world.flows = flows;
    world
}

fn by(world: &World, rule: Rule) -> usize {
    world.log.iter().filter(|action| action.rule == rule && action.step.name().starts_with("move")).count()
}

fn cuts(world: &World) -> Vec<usize> {
    world.catalog.routes().unwrap().routes().skip(1).map(|route| world.keys_of(&route.interval).start).collect()
}

fn why(world: &World, subject: Subject) -> String {
    explain(&world.catalog, world.catalog.policy(), &world.observations, world.now(), subject).unwrap().join("\n")
}

#[test]
fn more_nodes_never_serve_less_and_nine_serve_much_more() {
    grow(0..1);
}

#[test]
#[ignore = "deep tier"]
fn more_nodes_never_serve_less_whatever_the_noise() {
    grow(1..20);
}

/// Prints a line for each case, and the actions of those that fail.
fn grow(seeds: Range<u64>) {
    // Columns: the load, its costs, and the least gain on nine nodes.
    let table = [
        ("puts", 216_000, Vec::new(), WRITES, 2.5),
        ("batched puts", 216_000, Vec::new(), BATCHED_WRITES, 2.5),
        ("tenants", 0, tenants(18, 216_000), WRITES, 2.0),
        ("transfers", 0, tenants(1, 216_000), WRITES, 1.0),
    ];
    let mut failures = Vec::new();
    for (seed, (name, puts, flows, costs, gain)) in seeds.flat_map(|seed| table.clone().map(|case| (seed, case))) {
        let mut world = cluster(3, puts, flows);
        world.costs = Some(costs);
        world.speed = 0.7;
        world.rng = StdRng::seed_from_u64(seed);
        let base = world.served();
        let failed = failures.len();
        let mut line = format!("{name}, seed {seed}:");
        for nodes in [3, 4, 6, 9] {
            (world.machines.len() as u64 + 1..=nodes).for_each(|node| world.join(node));
            let has_settled = world.settles(10);
            let ratio = world.served() / base;
            let groups = world.data_groups();
            line += &format!(" {ratio:.2}");
            let checks = [
                (has_settled, "does not settle"),
                (ratio >= if nodes == 9 { gain } else { 1.0 }, "serves too little"),
                (groups == 1 || (nodes > 4 && name != "transfers"), "has too many groups"),
                (groups as u64 <= nodes / 3 + 1 && world.count("move") as u64 <= nodes, "has split too much"),
                (name != "tenants" || cuts(&world).iter().all(|cut| cut % 12 == 0), "has cut a tenant"),
                (by(&world, Rule::UndoSplit) == 0, "has undone a split"),
            ];
            let faults = checks.into_iter().filter(|(holds, _)| !holds);
            failures.extend(faults.map(|(_, fault)| format!("{line} on {nodes} nodes {fault}")));
        }
        eprintln!("{line} on {}, cut at {:?}, in groups {:?}", world.layout(), cuts(&world), world.owners());
        if failures.len() > failed {
            eprintln!("{}", world.history());
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn a_saturated_node_sheds_its_share_only_if_it_stays_slow() {
    let mut world = cluster(9, 216_000, Vec::new());
    world.settle(10);
    world.set(LeaderCooldown, 60_000);
    world.run(3);
    let settled = world.log.len();
    let leaders: Vec<u64> = world.owners().into_iter().map(|group| world.leaders[&GroupId(group)].0.0).collect();
    // Columns: for how many rounds of 5 s each node is slow, and whether the planner reacts.
    for (rounds, reacts) in [(10, false), (30, true)] {
        for leader in &leaders {
            world.machine(*leader).slower_percent = 200;
            (0..rounds).for_each(|_| world.round());
            world.machine(*leader).slower_percent = 0;
            world.run(3);
        }
        assert_eq!(world.log.len() > settled, reacts, "{}", world.history());
    }
}

#[test]
fn replica_counts_stay_uneven_while_a_move_would_overload_a_node() {
    // Node 4 has one replica, of the busiest group. Each of the others would add a half to its work.
    let mut world = of_writes(6, &[ABC, &[4, 5, 6], &[2, 1, 3], &[3, 1, 2]]);
    world.pin(2);
    [(2, 9_600), (3, 4_800), (4, 4_800)].into_iter().for_each(|(group, load)| world.load(group, load));
    world.settle(5);
    assert_eq!((world.layout().as_str(), world.served()), ("123 456 123 123", 1.0), "{:#?}", world.log);
    world.assert_blocked("busy", "% of its CPU");
    world.load(2, 0);
    world.settle(5);
    assert!(spread(&world.replica_counts()) <= 1, "{}", world.layout());
}

#[test]
fn three_tenants_are_cut_between_two_whatever_asks_for_the_split() {
    type Case = (&'static str, u64, u64, fn(&mut World));
    let table: [Case; 4] = [
        ("CPU", 6, 12_960, |_| {}),
        ("size", 3, 2_160, |w| w.set(GroupBytes, 200 << 20)),
        ("load", 3, 2_160, |w| w.set(GroupLoad, 2_000)),
        ("apply", 3, 2_160, |w| {
            w.apply_us = 370;
            (1..=3).for_each(|node| w.machine(node).millicores = 8_000);
        }),
    ];
    for (name, nodes, rate, event) in table {
        let mut world = cluster(nodes, 0, tenants(3, rate));
        event(&mut world);
        world.settle(10);
        assert!(matches!(cuts(&world)[..], [72 | 144] | [72, 144]), "{name}: {:?} {:#?}", cuts(&world), world.log);
    }
}

#[test]
fn a_refused_split_is_explained_with_its_figures() {
    for (nodes, puts, flows, words) in [
        (3, 21_600, Vec::new(), "would do 100% of that work, with 100% writes"),
        (6, 0, tenants(1, 21_600), "transactions across groups"),
    ] {
        let mut world = cluster(nodes, puts, flows);
        world.noise_percent = 0;
        world.settle(5);
        world.assert_blocked("refused", "no split gains enough");
        world.assert_blocked("figures", words);
    }
    let mut world = cluster(3, 0, tenants(1, 2_160));
    world.apply_us = 370;
    (1..=3).for_each(|node| world.machine(node).millicores = 8_000);
    world.run(5);
    world.assert_blocked("saturated", "which costs more than a split gains");
}

#[test]
fn a_small_gain_does_not_pay_for_smaller_batches_of_writes() {
    // Halving the group would save its leader 32% of the work with 10% writes, and 16% with 30%.
    for (write_percent, is_split) in [(10, true), (30, false)] {
        let mut world = cluster(3, 21_600, Vec::new());
        world.costs = Some(READS);
        world.write_percent = write_percent;
        world.noise_percent = 0;
        world.run(10);
        assert_eq!(world.data_groups() > 1, is_split, "{write_percent}: {:#?}", world.log);
        world.assert_blocked("refused", if is_split { "" } else { "no split gains enough" });
    }
}

#[test]
fn a_harmful_split_is_undone_and_tried_ever_more_rarely() {
    let mut world = cluster(3, 21_600, Vec::new());
    world.costs = Some(READS);
    world.write_percent = 0;
    let mut splits = Vec::new();
    for _ in 0..12 * 120 {
        // A cost that the planner's model does not know.
        let slower_percent = if world.data_groups() > 1 { 200 } else { 0 };
        (1..=3).for_each(|node| world.machine(node).slower_percent = slower_percent);
        world.round();
        splits.resize(by(&world, Rule::CpuSplit), world.time);
    }
    assert!((3..=7).contains(&splits.len()) && by(&world, Rule::UndoSplit) + 1 >= splits.len(), "{:#?}", world.log);
    assert!(splits.windows(2).map(|pair| pair[1] - pair[0]).is_sorted(), "{splits:?}");
    assert!(why(&world, Subject::Group(GroupId(2))).contains("it is not split for CPU now"));
}

#[test]
fn a_split_is_not_blamed_while_a_replica_is_copied_from_its_nodes() {
    let mut world = cluster(3, 21_600, Vec::new());
    world.costs = Some(READS);
    world.write_percent = 0;
    world.run_until("move");
    world.join(4);
    world.machine(4).is_stuck = true;
    (1..=4).for_each(|node| world.machine(node).slower_percent = 300);
    world.take(Step::AddReplica { group: GroupId::DEFAULT, node: NodeId(4), replaces: Some(NodeId(3)) });
    world.run(5);
    assert_eq!(by(&world, Rule::UndoSplit), 0, "{:#?}", world.log);
    world.machine(4).is_stuck = false;
    world.run(5);
    assert_eq!(by(&world, Rule::UndoSplit), 1, "{:#?}", world.log);
}

#[test]
fn harm_must_last_longer_than_the_move_took() {
    let mut world = cluster(3, 21_600, Vec::new());
    world.costs = Some(READS);
    world.write_percent = 0;
    world.run_until("move");
    world.speed = 0.0;
    world.run(8);
    world.speed = 1.0;
    (1..=3).for_each(|node| world.machine(node).slower_percent = 300);
    world.run(7);
    assert_eq!((by(&world, Rule::UndoSplit), world.data_groups()), (0, 2), "{:#?}", world.log);
    world.run(5);
    assert_eq!(by(&world, Rule::UndoSplit), 1, "{:#?}", world.log);
}

#[test]
fn a_split_stays_if_the_clients_merely_ask_for_less() {
    let mut world = cluster(3, 21_600, Vec::new());
    world.costs = Some(READS);
    world.write_percent = 0;
    world.run_until("move");
    world.keys.iter_mut().for_each(|key| key.load = 35);
    world.run(10);
    assert_eq!((by(&world, Rule::UndoSplit), world.data_groups()), (0, 2), "{:#?}", world.log);
}

#[test]
#[rustfmt::skip]
fn an_index_moves_to_its_table_unless_a_limit_forbids_it() {
    // An operator has put the table in group 2, and its smaller index in group 4.
    type Case = (&'static str, fn(&mut World), [u64; 3], &'static str);
    let table: [Case; 7] = [
        ("together", |_| {}, [2, 3, 2], ""),
        ("pinned index", |w| w.pin(4), [2, 3, 4], ""),
        ("pinned table", |w| w.pin(2), [2, 3, 4], ""),
        ("few cross", |w| w.flows.extend([within(0..KEYS, 1_920), within(2 * KEYS..3 * KEYS, 1_920)]), [2, 3, 4], ""),
        ("size", |w| w.size(2, 6 * GIB), [2, 3, 4], "over 75% of group_bytes"),
        ("load", |w| w.set(GroupLoad, 3_000), [2, 3, 4], "over 75% of group_load"),
        ("apply", |w| { w.apply_us = 100; w.load(2, 2_880); w.load(4, 2_880) }, [2, 3, 4], "and apply entries"),
    ];
    for (name, event, owners, blocked) in table {
        let mut world = of_writes(3, &[ABC, ABC, &[2, 1, 3], &[3, 1, 2]]);
        (1..=3).for_each(|node| world.machine(node).millicores = 8_000);
        world.size(4, GIB / 2);
        world.flows = vec![Flow { keys: [0..KEYS, 2 * KEYS..3 * KEYS], rate: 640 }];
        event(&mut world);
        world.settle(10);
        assert_eq!(world.owners(), owners, "{name}: {:#?}", world.log);
        world.assert_blocked(name, blocked);
        assert!(why(&world, Subject::Route(RouteId(1))).contains("of them also touch route 3"), "{name}");
    }
}

#[test]
fn an_adoption_gathers_nothing() {
    let mut world = of_writes(3, &[ABC, ABC, &[2, 1, 3]]);
    let marker = || Marker::new([7; 16]).as_bytes().to_vec().into();
    for command in [
        KeyspaceCommand::DrawMarker { marker: marker() },
        KeyspaceCommand::MarkerReserved { marker: marker() },
        KeyspaceCommand::Create { name: "old".to_owned(), prefix: Some("00001".into()), adopt: Some(true) },
    ] {
        world.apply(Kind::Keyspace(command));
    }
    let at = Timestamp::from_raw(1);
    for event in [KeyspaceEvent::Pause, KeyspaceEvent::Switch { at, is_empty: false }] {
        let version = world.catalog.routes().unwrap().keyspaces().get(1).unwrap().version;
        world.apply(Kind::Keyspace(KeyspaceCommand::Advance { id: 1, version, event }));
    }
    // The prefix is in the first route, and the keyspace in the last.
    world.flows = vec![Flow { keys: [10..20, KEYS..2 * KEYS], rate: 640 }];
    world.settle(10);
    assert_eq!(world.owners(), [2, 3]);
}

#[test]
fn a_merge_does_not_take_a_route_from_those_that_share_its_transactions() {
    let mut world = of_writes(3, &[ABC, ABC, &[2, 1, 3], &[3, 1, 2]]);
    // The last keys of the first route are an index of the table in group 4, and have moved there.
    world.flows = vec![Flow { keys: [2 * KEYS..3 * KEYS, 24..KEYS], rate: 64 }, within(0..24, 240)];
    world.split_off(24..KEYS, 4);
    world.settle(10);
    assert_eq!(world.owners(), [4, 3, 4], "{:#?}", world.log);
}

#[test]
fn gathering_does_not_undo_a_join_of_several_routes() {
    let mut world = World::with_derived_sizes(3, &[ABC, ABC]);
    // Too large for the routes to merge.
    world.size(2, 32 * GIB);
    world.take(Step::CreateGroup { founder: NodeId(1), nodes: [1, 2, 3].map(NodeId).into(), source: GroupId(2) });
    [4..6, 12..16, 20..24].into_iter().for_each(|keys| world.split_off(keys, 3));
    world.flows = vec![Flow { keys: [4..6, 20..24], rate: 64 }];
    world.write_percent = 100;
    world.settle(40);
    assert_eq!((world.data_groups(), by(&world, Rule::JoinGroups), by(&world, Rule::Gather)), (1, 3, 0));
}

#[test]
fn random_transfers_over_nine_groups_end_in_one() {
    let ring: Vec<_> = (0..10).map(|group| [0, 1, 2].map(|n| (group + n) % 9 + 1)).collect();
    for seed in 0..3 {
        let mut world = of_writes(9, &ring.iter().map(|group| &group[..]).collect::<Vec<_>>());
        world.keys.iter_mut().for_each(|key| key.bytes = 1 << 20);
        world.flows = vec![within(0..9 * KEYS, 288_000)];
        world.rng = StdRng::seed_from_u64(seed);
        let before = world.served();
        world.settle(15);
        assert_eq!((world.data_groups(), by(&world, Rule::CpuSplit)), (1, 0), "seed {seed}: {:#?}", world.log);
        assert!(world.served() > before && by(&world, Rule::Gather) <= 16, "seed {seed}: {:#?}", world.log);
    }
}

#[test]
fn groups_are_joined_only_if_no_node_and_no_apply_thread_then_does_too_much() {
    // Columns: the costs, the load, the time to apply a unit, and why the second group stays.
    for (costs, load, apply_us, stays) in [
        (WRITES, 21_600, 0, ""),
        (READS, 4_320, 0, ""),
        (READS, 8_640, 0, "% of its CPU"),
        (WRITES, 4_320, 120, "and apply entries"),
    ] {
        let mut world = cluster(3, load, Vec::new());
        world.costs = Some(costs);
        world.write_percent = 100 * u64::from(costs.follower > 0);
        world.apply_us = apply_us;
        world.set(GroupBytes, 200 << 20);
        world.run_until("move");
        world.run(2);
        world.set(GroupBytes, GIB);
        world.settle(10);
        assert_eq!(world.data_groups(), if stays.is_empty() { 1 } else { 2 }, "{load}: {:#?}", world.log);
        assert!(stays.is_empty() || why(&world, Subject::Group(GroupId(3))).contains(stays), "{load}");
    }
}

#[test]
fn a_load_that_comes_and_goes_is_not_followed_forever() {
    let mut world = cluster(3, 0, Vec::new());
    world.costs = Some(READS);
    world.write_percent = 0;
    // Too large for its routes to merge.
    world.keys.iter_mut().for_each(|key| key.bytes = 24 << 20);
    let cycle = |world: &mut World| {
        for load in [45, 0] {
            world.keys.iter_mut().for_each(|key| key.load = load);
            world.run(10);
        }
        by(world, Rule::CpuSplit) + by(world, Rule::JoinGroups)
    };
    let moves: Vec<usize> = (0..10).map(|_| cycle(&mut world)).collect();
    assert!(moves[0] >= 2 && moves[6] == moves[9], "{moves:?}: {:#?}", world.log);
}
