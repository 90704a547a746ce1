//! Nodes that report their own replica limit.

use drover_catalog::PolicySetting::{GroupCooldown, MaxReplicasPerNode, MergeAfter, Mode};
use drover_wire::proto::v1;

use crate::world::{GIB, World};

const ABC: &[u64] = &[1, 2, 3];

fn report<const LIMIT: u64>(status: &mut v1::NodeStatus) {
    status.resources.get_or_insert_default().replica_limit = LIMIT;
}

/// Three nodes whose groups are too large to take another's range.
fn cluster(groups: usize, edit: fn(&mut v1::NodeStatus)) -> World {
    let mut world = World::new(3, &vec![ABC; groups]);
    world.set(MergeAfter, 86_400_000);
    world.set(GroupCooldown, 0);
    (2..=groups).for_each(|group| world.size(group, 5 * GIB));
    (1..=3).for_each(|node| world.machine(node).edit = Some(edit));
    world
}

#[test]
fn memory_only_raises_the_replica_limit_and_the_policy_overrides_it() {
    let groups_after_growth = |mut world: World| {
        world.size(2, 11 * GIB);
        world.run(25);
        world.catalog.groups().count()
    };
    assert_eq!(groups_after_growth(cluster(8, report::<4>)), 9);
    assert_eq!(groups_after_growth(cluster(32, report::<0>)), 32);
    assert_eq!(groups_after_growth(cluster(32, report::<100>)), 33);
    let mut limited = cluster(32, report::<100>);
    limited.set(MaxReplicasPerNode, 32);
    assert_eq!(groups_after_growth(limited), 32);
}

#[test]
fn balancing_fills_a_small_node_only_to_its_limit() {
    let mut world = cluster(48, report::<100>);
    world.join(4);
    world.run(60);
    assert_eq!(world.replica_counts()[3], 32, "{:?}", world.replica_counts());
}

#[test]
fn repair_prefers_a_node_below_its_limit() {
    let mut world = cluster(72, report::<100>);
    world.set(Mode, 1);
    (4..=5).for_each(|node| world.join(node));
    world.machine(5).edit = Some(report::<100>);
    world.kill(3);
    world.run(15);
    assert_eq!(world.replica_counts(), [72, 72, 0, 32, 40]);
}
