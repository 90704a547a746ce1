//! Splits, merges and the planner's own jobs.

use drover_catalog::PolicySetting::{GroupCooldown, MaxReplicasPerNode, MergeAfter, Mode, Moves};
use drover_catalog::job::{JobEvent, JobOptions, MigratorOptions};
use drover_catalog::{CatalogCommandKind as Kind, StartJob};
use drover_planner::{Observations, is_idle};
use drover_types::{GroupId, JobEpoch, JobId, RouteId};
use drover_wire::proto::v1;

use crate::world::{GIB, World, spread};

const ABC: &[u64] = &[1, 2, 3];

/// The planner divides the time that a group has spent applying by the growth of the node's uptime.
fn hide_apply_time(status: &mut v1::NodeStatus) {
    status.uptime_ms = 3_600_000;
}

fn hide_statistics(status: &mut v1::NodeStatus) {
    status.replicas.iter_mut().for_each(|replica| replica.statistics = None);
}

fn move_by_hand(world: &mut World, route: u64, target: u64) {
    let map = world.catalog.routes().unwrap();
    let route = RouteId(route);
    let target = GroupId(target);
    let expected_version = map.version();
    let interval = map.route(route).unwrap().interval.clone();
    world.apply(Kind::StartJob(StartJob { expected_version, route, interval, target, options: JobOptions::default() }));
}

#[test]
#[rustfmt::skip]
fn groups_split_when_it_helps() {
    type Case = (&'static str, fn(&mut World), &'static [u64], &'static str);
    let table: [Case; 13] = [
        ("within the limits", |w| { w.load(2, 5_000); w.size(2, 8 * GIB) }, &[2, 3], ""),
        ("load, into a quiet group", |w| w.load(2, 6_000), &[2, 3, 3], ""),
        ("load, into a new group", |w| w.load(2, 9_000), &[2, 4, 3], ""),
        ("halves over the limit", |w| w.load(2, 18_000), &[2, 5, 4, 6, 3], ""),
        ("size, into a small group", |w| w.size(2, 9 * GIB), &[2, 3, 3], ""),
        ("size, into a new group", |w| w.size(2, 11 * GIB), &[2, 4, 3], ""),
        ("pinned source", |w| { w.load(2, 6_000); w.pin(2) }, &[2, 3], ""),
        ("pinned target", |w| { w.load(2, 6_000); w.pin(3) }, &[2, 4, 3], ""),
        ("unknown", |w| { w.load(2, 9_000); w.machine(2).edit = Some(hide_statistics) }, &[2, 3], ""),
        ("replica limit", |w| { w.load(2, 9_000); w.set(MaxReplicasPerNode, 3) }, &[2, 3], "max_replicas_per_node"),
        ("too few nodes", |w| { w.load(2, 9_000); w.drain(3) }, &[2, 3], "(2 of 3): node 3 is drained"),
        ("full disk", |w| { w.load(2, 6_000); w.machine(3).other_bytes = 800 * GIB }, &[2, 3], "over 75%"),
        ("hot key", |w| { w.load(2, 3_200); w.keys[16].load = 6_000 }, &[3, 2, 3, 3], "one key cannot be split"),
    ];
    for (name, event, expected, blocked) in table {
        let mut world = World::new(3, &[ABC, &[2, 1, 3], &[3, 1, 2]]);
        event(&mut world);
        world.run(25);
        assert_eq!(world.owners(), expected, "{name}: {:#?}", world.log);
        assert_eq!(world.catalog.groups().last().map(|group| &group.id.0), expected.iter().max(), "{name}");
        world.assert_blocked(name, blocked);
    }
}

#[test]
fn a_split_stays_on_its_nodes_to_link_its_files_and_replicas_move_afterwards() {
    let mut world = World::with_links(7, &[&[4, 5, 6], ABC]);
    world.size(2, 11 * GIB);
    world.run_until("move");
    assert_eq!(world.layout(), "456 123 123", "{}", world.history());
    world.settle(20);
    assert_eq!(world.owners(), [2, 3]);
    assert_eq!(spread(&world.replica_counts()), 1, "{}", world.layout());
}

#[test]
fn a_split_below_the_configured_size_of_a_link_starts_on_the_best_nodes() {
    let mut world = World::with_links(7, &[&[4, 5, 6], ABC]);
    world.observations = Observations::new(MigratorOptions { min_link_bytes: 16 * GIB, ..MigratorOptions::default() });
    world.size(2, 11 * GIB);
    world.run_until("create-group");
    let first_nodes = &world.catalog.placement(GroupId(3)).first_nodes;
    assert!(first_nodes.iter().any(|node| node.0 == 7), "{}", world.history());
}

#[test]
fn a_split_that_links_needs_no_margin_on_the_disk_but_space_for_a_copy() {
    for (other_gibs, owners, blocked) in [(800, &[2, 3][..], ""), (985, &[2][..], "too little free disk space")] {
        let mut world = World::with_links(3, &[ABC, ABC]);
        world.machine(3).other_bytes = other_gibs * GIB;
        world.size(2, 11 * GIB);
        world.run(10);
        assert_eq!(world.owners(), owners, "{}", world.history());
        assert!(world.history().contains(blocked), "{}", world.history());
    }
}

#[test]
fn a_single_node_splits_and_then_grows() {
    let mut world = World::new(1, &[&[1], &[1]]);
    world.load(2, 9_000);
    world.run(1);
    assert_eq!(world.owners(), [2, 3]);
    world.join(2);
    world.join(3);
    world.run(3);
    assert_eq!((world.layout().as_str(), world.leader_counts()), ("123 123 123", vec![1; 3]));
}

#[test]
fn a_replica_move_does_not_delay_a_split() {
    let mut world = World::new(4, &[ABC, &[2, 1, 3]]);
    world.run_until("add-replica");
    world.load(2, 9_000);
    world.run(1);
    assert_eq!(world.owners(), [2, 3]);
}

#[test]
fn there_is_one_unused_group_at_a_time() {
    let mut world = World::new(3, &[ABC; 4]);
    world.set(Moves, 8);
    world.set(MergeAfter, 1_000);
    world.refuses = |step| step.name() == "move";
    (2..=4).for_each(|group| world.size(group, 11 * GIB));
    world.run(10);
    assert_eq!(world.count("create-group"), 1);
}

#[test]
fn only_the_planners_own_failed_or_stuck_jobs_are_abandoned() {
    for (is_own, fails) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut world = World::new(3, &[ABC; 3]);
        if is_own {
            world.load(2, 6_000);
            world.run_until("move");
        } else {
            move_by_hand(&mut world, 1, 3);
        }
        world.set(Mode, 0);
        world.speed = 0.0;
        assert_eq!(is_idle(&world.catalog), !is_own);
        if fails {
            world.apply(Kind::JobEvent {
                job: JobId(1),
                epoch: Some(JobEpoch(1)),
                event: JobEvent::fail(&"ü".repeat(300)),
            });
        }
        world.run(9);
        assert_eq!(world.count("abandon-job"), usize::from(is_own && fails));
        world.run(2);
        assert_eq!(world.count("abandon-job"), usize::from(is_own));
    }
}

#[test]
#[rustfmt::skip]
fn idle_routes_merge_and_their_group_is_removed() {
    // Columns: what happens after a split, the groups of the routes, and the number of groups.
    type Case = (&'static str, fn(&mut World), &'static [u64], usize);
    let table: [Case; 8] = [
        ("idle", |_| {}, &[2, 3], 3),
        ("warm", |w| w.load(2, 1_300), &[2, 4, 3], 4),
        ("large", |w| w.size(2, 2 * GIB), &[2, 4, 3], 4),
        ("pinned", |w| w.pin(4), &[2, 4, 3], 4),
        ("unknown", |w| w.machine(2).edit = Some(hide_statistics), &[2, 4, 3], 4),
        ("an operator's group stays", |w| w.keys[0].bytes = 0, &[4, 3], 4),
        ("two shards of one group", |w| move_by_hand(w, 3, 2), &[2, 3], 3),
        ("a new term halfway", |w| { w.run_until("move-into-neighbour"); w.new_term() }, &[2, 3], 3),
    ];
    for (name, event, expected, groups) in table {
        let mut world = World::new(3, &[ABC, &[2, 1, 3], &[3, 1, 2]]);
        // A join would also remove the groups that this rule must leave, but it waits for the time spent applying.
        (1..=3).for_each(|node| world.machine(node).edit = Some(hide_apply_time));
        world.set(MergeAfter, 180_000);
        world.set(GroupCooldown, 60_000);
        world.load(2, 9_000);
        world.run(2);
        world.load(2, 0);
        world.run(2);
        assert_eq!(world.owners(), [2, 4, 3]);
        event(&mut world);
        world.run(15);
        assert_eq!((&world.owners()[..], world.catalog.groups().count()), (expected, groups), "{name}");
    }
}
