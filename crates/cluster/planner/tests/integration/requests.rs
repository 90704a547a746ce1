//! Operators' requests: their checks, their completion, and explanations.

use drover_catalog::PolicySetting::{MaxReplicasPerNode, Mode, Paused, Replicas};
use drover_catalog::{Catalog, CatalogCommandKind as Kind, PlacementCommand};
use drover_planner::{
    Observations, Plan, Subject, check_decommission, check_retire, explain, is_idle, place_group, plan,
};
use drover_types::{GroupId, NodeId, RouteId};

use crate::world::{GIB, MINUTE, World};

const ABC: &[u64] = &[1, 2, 3];

/// The number of nodes, an event, the request's argument, and a part of the result.
type Case<T> = (u64, fn(&mut World), T, &'static str);

fn check<T: Copy, R: std::fmt::Debug>(request: fn(&World, T) -> R, table: &[Case<T>]) {
    for (nodes, event, argument, expected) in table {
        let mut world = World::new(*nodes, &[ABC; 3]);
        event(&mut world);
        world.observe();
        let result = format!("{:?}", request(&world, *argument));
        assert!(result.contains(expected), "expected {expected:?} in {result}");
    }
}

fn create(world: &mut World, nodes: &[u64]) {
    let founder = NodeId(nodes[0]);
    let nodes = nodes.iter().copied().map(NodeId).collect();
    world.apply(Kind::Placement(PlacementCommand::CreateGroup { founder, nodes, pinned: true }));
}

fn retire(world: &mut World, group: u64) {
    world.apply(Kind::Placement(PlacementCommand::RetireGroup { group: GroupId(group), on: true }));
}

#[test]
fn a_new_group_is_placed_or_refused_with_the_cause() {
    let place = |w: &World, nodes: &[u64]| {
        let placed = place_group(&w.catalog, &w.observations, w.now(), &nodes.iter().copied().map(NodeId).collect());
        placed.map(|(founder, nodes)| (founder.0, nodes.iter().map(|node| node.0).collect::<Vec<_>>()))
    };
    check::<&[u64], _>(
        place,
        &[
            (5, |_| {}, &[], "(2, [2, 4, 5])"),
            (5, |w| w.zones("abccc"), &[], "(2, [1, 2, 4])"),
            (3, |w| w.set(Replicas, 5), &[], "(2, [1, 2, 3])"),
            (3, |_| {}, &[1, 3], "(3, [1, 3])"),
            (3, |w| w.kill(3), &[], "too few nodes can take a new group (2 of 3): node 3 does not answer"),
            (3, |w| w.set(MaxReplicasPerNode, 3), &[], "max_replicas_per_node"),
            (3, |w| w.machine(2).capacity = 2 * GIB, &[2], "node 2 has too little free disk space"),
            (3, |_| {}, &[9], "there is no node 9"),
        ],
    );
}

#[test]
fn a_decommission_needs_a_place_for_every_replica() {
    check(
        |w, node| check_decommission(&w.catalog, &w.observations, w.now(), NodeId(node)),
        &[
            (4, |_| {}, 3, "Ok"),
            (4, |w| w.kill(3), 3, "Ok"),
            (3, |w| w.set(Replicas, 2), 3, "Ok"),
            (3, |_| {}, 3, "too few nodes"),
            (4, |w| w.decommission(2), 3, "too few nodes"),
            (4, |w| w.decommission(3), 4, "node 4 is being decommissioned"),
            (4, |w| w.machine(4).capacity = 3 * GIB, 3, "group 3 (1.0 GiB): node 4 has too little free disk space"),
            (3, |_| {}, 9, "there is no node 9"),
        ],
    );
}

#[test]
fn a_removal_needs_a_place_for_every_route() {
    check(
        |w, group| check_retire(&w.catalog, &w.observations, w.now(), GroupId(group)),
        &[
            (3, |_| {}, 2, "Ok"),
            (3, |w| w.kill(3), 2, "Ok"),
            (3, |_| {}, 1, "holds the catalog"),
            (3, |w| retire(w, 3), 2, "last group"),
            (3, |w| w.stop_replica(3, 3), 2, "fewer live replicas"),
            (3, |w| w.machine(2).capacity = 3 * GIB, 2, "node 2 of group 3 has too little free disk space"),
            (3, |_| {}, 9, "there is no group 9"),
        ],
    );
}

#[test]
fn groups_are_created_and_removed_in_mode_off() {
    let table: [Case<()>; 6] = [
        (6, |_| {}, (), "123 123 456"),
        (6, |w| w.kill(4), (), "123 123"),
        (6, |w| w.machine(4).is_stuck = true, (), "123 123"),
        (7, |w| w.kill(6), (), "123 123 457"),
        (6, |w| retire(w, 3), (), "123 123"),
        (
            6,
            |w| {
                w.run(1);
                retire(w, 2)
            },
            (),
            "123 456",
        ),
    ];
    for (nodes, event, (), layout) in table {
        let mut world = World::upgraded(nodes, &[ABC, ABC]);
        create(&mut world, &[4, 5, 6]);
        assert!(!is_idle(&world.catalog));
        event(&mut world);
        world.run(11);
        assert_eq!((world.layout().as_str(), is_idle(&world.catalog)), (layout, true));
    }
}

#[test]
fn explanations_give_state_figures_and_rejected_candidates() {
    let node = |n| Subject::Node(NodeId(n));
    let group = |n| Subject::Group(GroupId(n));
    let route = |n| Subject::Route(RouteId(n));
    check(
        |w, subject| explain(&w.catalog, w.catalog.policy(), &w.observations, w.now(), subject),
        &[
            (4, |_| {}, node(4), "to node 4, because node 3 has 3 replicas and node 4 has 0"),
            (3, |w| w.kill(3), node(3), "silent for 0 s; dead_after is 300 s"),
            (3, |_| {}, node(1), "leader_cooldown ends in 60 s"),
            (4, |w| w.drain(4), group(2), "rejected for a new replica: node 4 is drained"),
            (3, |w| w.set(Mode, 0), group(2), "no rule of mode off asks for a change"),
            (4, |w| w.set(Mode, 0), node(4), "the planner is off"),
            (4, |w| w.set(Paused, 1), node(4), r#"the planner is paused and starts nothing", "once resumed ("#),
            (3, |w| w.keys[3].load = 9_000, route(1), "one key cannot be split"),
            (3, |_| {}, node(9), "None"),
            (3, |_| {}, group(9), "None"),
            (3, |_| {}, route(9), "None"),
        ],
    );
}

#[test]
fn nothing_is_planned_without_a_catalog_or_a_recent_poll() {
    let mut world = World::new(4, &[ABC; 3]);
    assert_eq!(plan(&Catalog::default(), world.catalog.policy(), &Observations::default(), MINUTE), Plan::default());
    assert_eq!(world.plan().actions, []);
    world.observe();
    assert_ne!(world.plan().actions, []);
    world.time += MINUTE;
    assert_eq!(world.plan().actions, []);
}

#[test]
fn a_planned_split_shows_in_the_explanations_of_its_group_and_its_route() {
    let mut world = World::new(3, &[ABC, ABC]);
    world.run(5);
    world.set(Paused, 1);
    world.size(2, 10 * GIB);
    world.observe();
    for subject in [Subject::Group(GroupId(2)), Subject::Route(RouteId(1))] {
        let lines = explain(&world.catalog, world.catalog.policy(), &world.observations, world.now(), subject).unwrap();
        assert!(lines.iter().any(|line| line.starts_with("once resumed (split): create a group")), "{lines:#?}");
    }
}

#[test]
fn a_plan_that_has_not_started_describes_the_cluster_as_it_is() {
    let mut world = World::new(3, &[ABC; 5]);
    world.run(10);
    world.set(Paused, 1);
    world.join(4);
    world.observe();
    let Plan { actions, blocked } = world.plan();
    let reasons = Vec::from_iter(actions.iter().map(|one| &one.reason).chain(blocked.iter().map(|one| &one.reason)));
    assert!(
        reasons.iter().any(|reason| reason.contains("and 1 after the running and planned changes")),
        "{reasons:#?}"
    );
    for reason in reasons {
        assert!(!reason.contains("is changing"), "{reason}");
        assert!(!reason.contains("replicas and node 4 has") || reason.contains("node 4 has 0"), "{reason}");
    }
}
