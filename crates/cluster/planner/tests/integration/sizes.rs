//! The number of groups when no operator has set their size.

use std::collections::BTreeMap;

use drover_catalog::Policy;
use drover_catalog::PolicySetting::{GroupBytes, GroupCooldown, MergeAfter};
use drover_planner::{Rule, Step, group_bytes};
use drover_types::{GroupId, NodeId};
use drover_wire::proto::v1;

use crate::world::{GIB, Key, World, spread};

const ABC: &[u64] = &[1, 2, 3];
const TB: u64 = 1_000_000_000_000;
/// The default of `raft.snapshot_bytes_per_second`.
const SENT_PER_SECOND: u64 = 32 << 20;

#[test]
fn the_size_of_a_group_follows_the_nodes_and_their_disks() {
    // Columns: the disks in GiB, a letter for each one's zone, and the size in GiB.
    let table: [(&[u64], &str, f64); 15] = [
        (&[], "", 128.0),
        (&[640], "", 128.0),
        (&[4_000; 3], "", 128.0),
        (&[100; 3], "", 20.0),
        (&[640, 200, 640], "", 40.0),
        (&[11; 3], "", 2.0),
        (&[11; 4], "", 2.0),
        (&[1; 3], "", 0.0625),
        (&[50; 9], "", 8.0),
        (&[640; 9], "", 60.0),
        (&[11, 640, 640, 640], "", 60.0),
        (&[11, 11, 640, 640], "", 2.0),
        (&[100, 100, 640, 640, 640, 640], "aabbcc", 20.0),
        (&[100, 640, 100, 640, 640, 640], "aabbcc", 60.0),
        (&[4_000; 50], "", 128.0),
    ];
    for (disks, zones, expected) in table {
        let node = |(n, gibs): (usize, &u64)| v1::NodeStatus {
            disk_used_bytes: GIB,
            disk_free_bytes: (gibs - 1) * GIB,
            disk_reserve_bytes: GIB,
            zone: zones.get(n..=n).unwrap_or_default().to_owned(),
            ..Default::default()
        };
        let silent = v1::NodeStatus { error: "unreachable".to_owned(), ..Default::default() };
        let statuses: Vec<_> = disks.iter().enumerate().map(node).chain([silent]).collect();
        assert_eq!(group_bytes(&Policy::default(), &statuses) as f64 / GIB as f64, expected, "{disks:?}");
        assert_eq!(group_bytes(&Policy::default().with(GroupBytes, GIB), &statuses), GIB);
    }
}

#[test]
fn disks_of_any_size_keep_space_for_a_second_copy_of_any_group() {
    // Columns: the disks in GiB, their zones, and the data in GiB.
    let table: [(&[u64], &str, u64); 6] = [
        (&[100; 3], "", 70),
        (&[10; 3], "", 7),
        (&[10; 5], "", 9),
        (&[640, 20, 640], "", 14),
        (&[640, 40, 640, 640], "", 300),
        (&[640, 640, 50, 640, 640, 50], "abcabc", 50),
    ];
    for (disks, zones, gibs) in table {
        let mut world = World::with_derived_sizes(disks.len() as u64, &[ABC, ABC]);
        (1..).zip(disks).for_each(|(node, gibs)| world.machine(node).capacity = gibs * GIB);
        world.zones(zones);
        world.set(GroupCooldown, 0);
        for step in 1..=20 {
            world.size(2, gibs * GIB * step / 20);
            world.settle(2);
            for status in world.statuses() {
                let largest = status.replicas.iter().map(|replica| replica.state_bytes).max().unwrap_or(0);
                let fits = largest + status.disk_reserve_bytes < status.disk_free_bytes;
                assert!(fits, "{disks:?}, step {step}, node {}: {:#?}", status.node_id, world.plan());
            }
        }
        assert!(world.data_groups() <= 10, "{disks:?}: {}", world.layout());
    }
}

#[test]
fn small_groups_join_once_their_size_is_derived_busy_ones_first() {
    let mut world = World::new(3, &[ABC, ABC]);
    world.set(GroupCooldown, 60_000);
    world.size(2, 64 * GIB);
    world.settle(20);
    assert_eq!(world.data_groups(), 8);
    // Neither the first nor the last group by any other order.
    let busy = world.catalog.routes().unwrap().routes().find(|route| route.group == GroupId(6)).unwrap().clone();
    let keys = world.keys_of(&busy.interval);
    world.keys[keys].iter_mut().for_each(|key| key.load = 100);
    world.log.clear();
    world.set(GroupBytes, 0);
    world.run(25);
    assert!(world.log.iter().all(|action| action.rule != Rule::JoinGroups), "merge_after: {:#?}", world.log);
    world.settle(40);
    let joins: Vec<_> = world.log.iter().filter(|action| action.rule == Rule::JoinGroups).collect();
    assert_eq!(joins[0].step.groups()[0], busy.group, "{joins:#?}");
    assert!(joins.len() <= 14, "{joins:#?}");
    assert_eq!((world.data_groups(), world.catalog.groups().count()), (1, 2));
}

/// Prints the table of `sizing.md`.
#[test]
#[ignore = "deep tier"]
fn nodes_of_a_terabyte_have_few_replicas_and_repair_them() {
    for nodes in [3, 9, 50] {
        let mut world = World::with_derived_sizes(nodes, &[ABC, ABC]);
        (1..=nodes).for_each(|node| world.machine(node).capacity = 2 * TB);
        world.set(GroupCooldown, 0);
        world.set(MergeAfter, 300_000);
        let keys = 100 * nodes;
        let mut bytes = 100 * GIB;
        while bytes < nodes * TB / 3 {
            bytes = (bytes + bytes / 4).min(nodes * TB / 3);
            world.keys = vec![Key { bytes: bytes / keys, load: 0 }; keys as usize];
            world.settle(10);
        }
        let groups = world.data_groups();
        let counts = world.replica_counts();
        let sizes: BTreeMap<GroupId, u64> =
            world.catalog.routes().unwrap().routes().fold(BTreeMap::new(), |mut sizes, route| {
                *sizes.entry(route.group).or_default() +=
                    world.keys_of(&route.interval).len() as u64 * world.keys[0].bytes;
                sizes
            });
        assert!(sizes.values().all(|bytes| *bytes <= 128 * GIB), "{:#?}", world.plan());
        assert!(spread(&counts) <= 1 && counts.iter().all(|count| (7..=16).contains(count)), "{counts:?}");

        world.kill(3);
        if nodes == 3 {
            world.join(4);
            world.machine(4).capacity = 2 * TB;
        }
        let mut sent: BTreeMap<NodeId, u64> = BTreeMap::new();
        for _ in 0..12 * 30 {
            let before = world.log.len();
            world.round();
            for action in world.log[before..].iter().filter(|action| action.rule == Rule::Repair) {
                if let Step::AddReplica { group, .. } = action.step {
                    *sent.entry(world.leaders[&group].0).or_default() += sizes.get(&group).unwrap_or(&0);
                }
            }
        }
        assert_eq!(world.replica_counts()[2], 0, "{:#?}", world.plan());
        let hours = (sent.values().max().unwrap() / SENT_PER_SECOND) as f64 / 3_600.0;
        let low = counts.iter().min().unwrap();
        let high = counts.iter().max().unwrap();
        eprintln!("| {nodes} | {groups} | {low} to {high} | {} | {hours:.1} h |", sent.len());
    }
}
