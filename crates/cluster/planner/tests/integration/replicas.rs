//! Repair, decommissioning, resizing, zones and disks.

use drover_catalog::PolicySetting::{Mode, ReplicaChanges, Replicas};
use drover_planner::{Step, is_idle};
use drover_types::{GroupId, NodeId};

use crate::world::{GIB, World};

const ABC: &[u64] = &[1, 2, 3];

/// A name, the number of nodes, what happens to two groups on nodes 1 to 3, the final layout, and what still waits.
type Case = (&'static str, u64, fn(&mut World), &'static str, &'static str);

fn check(mode: u64, table: &[Case]) {
    for (name, nodes, event, layout, blocked) in table {
        let mut world = World::new(*nodes, &[ABC, ABC]);
        world.set(Mode, mode);
        event(&mut world);
        world.run(12);
        assert_eq!(world.layout(), *layout, "{name}: {:#?}", world.log);
        world.assert_blocked(name, blocked);
    }
}

/// Damages the node's replica of group 2, which node 1 leads, on a disk that takes no new one.
fn damage(world: &mut World, node: u64) {
    world.elect(GroupId(2), NodeId(1));
    world.machine(node).edit = Some(|status| {
        status.disk_failing = true;
        status.replicas.iter_mut().skip(1).for_each(|replica| replica.damage = "a bad block".to_owned());
    });
}

/// Like [`damage`], without proof.
fn suspect<const SUSPICION: i32>(world: &mut World, node: u64) {
    world.elect(GroupId(2), NodeId(1));
    world.machine(node).edit = Some(|status| {
        for replica in status.replicas.iter_mut().skip(1) {
            replica.damage = "an I/O error".to_owned();
            replica.suspicion = SUSPICION;
        }
    });
}

#[test]
#[rustfmt::skip]
fn failed_replicas_are_replaced() {
    check(1, &[
        ("dead node", 4, |w| w.kill(3), "124 124", ""),
        ("dead leader", 4, |w| w.kill(1), "234 234", ""),
        ("back in time", 4, |w| { w.kill(3); w.run(4); w.start(3) }, "123 123", ""),
        ("mode off", 4, |w| { w.kill(3); w.set(Mode, 0) }, "123 123", ""),
        ("pinned", 4, |w| { w.kill(3); w.pin(2) }, "124 124", ""),
        ("no resizing", 4, |w| { w.kill(3); w.set(Replicas, 1) }, "124 124", ""),
        ("no spare", 3, |w| w.kill(3), "123 123", "too few nodes"),
        ("drained spare", 4, |w| { w.kill(3); w.drain(4) }, "123 123", "node 4 is drained"),
        ("small spare", 4, |w| { w.kill(3); w.machine(4).capacity = GIB }, "124 123", "too little free disk"),
        ("tight spare", 4, |w| { w.kill(3); w.machine(4).other_bytes = 800 * GIB }, "124 124", ""),
        ("best zone", 5, |w| { w.kill(3); w.zones("abcac") }, "125 125", ""),
        ("stopped", 4, |w| w.stop_replica(2, 3), "123 124", ""),
        ("no space", 3, |w| { w.stop_replica(2, 3); w.machine(3).edit = Some(|status| status.disk_free_bytes = 1) }, "123 123", "on node 3 for a copy"),
        ("lost", 4, |w| w.machine(3).edit = Some(|status| status.replicas.truncate(1)), "123 124", ""),
        ("stalled disk", 4, |w| w.machine(3).edit = Some(|status| status.disk_stalled = true), "124 124", ""),
        ("damaged", 4, |w| damage(w, 3), "123 124", ""),
        ("two damaged", 5, |w| { damage(w, 2); damage(w, 3) }, "123 145", ""),
        ("damaged leader", 4, |w| damage(w, 1), "123 123", "damaged and cannot be copied"),
        ("damaged, and needed", 3, |w| { w.kill(2); damage(w, 3) }, "123 123", "too few nodes"),
        ("error that may pass", 4, |w| suspect::<1>(w, 3), "123 123", "still checking whether the fault passes"),
        ("error that lasts", 4, |w| suspect::<2>(w, 3), "123 124", ""),
        ("errors on most disks", 4, |w| { suspect::<2>(w, 2); suspect::<2>(w, 3) }, "123 123", "most voters return errors"),
        ("no majority", 4, |w| { w.stop_replica(2, 2); w.stop_replica(2, 3) }, "123 123", "no live majority"),
    ]);
}

#[test]
#[rustfmt::skip]
fn decommissioned_nodes_are_emptied() {
    fn dispute(world: &mut World) {
        world.elect(GroupId(2), NodeId(1));
        world.machine(1).edit = Some(|status| status.replicas[1].is_disputed = true);
    }
    check(0, &[
        ("disputed", 4, |w| { dispute(w); w.decommission(3) }, "124 1234", "the replicas of group 2 differ"),
        ("live", 4, |w| w.decommission(3), "124 124", ""),
        ("leader", 4, |w| w.decommission(1), "234 234", ""),
        ("dead", 4, |w| { w.kill(3); w.decommission(3) }, "124 124", ""),
        ("two, one dead", 5, |w| { w.kill(3); w.decommission(2); w.decommission(3) }, "145 145", ""),
        ("no spare", 3, |w| w.decommission(3), "123 123", "too few nodes"),
        ("surplus", 3, |w| { w.set(Mode, 2); w.set(Replicas, 2); w.decommission(2) }, "13 13", ""),
    ]);
}

#[test]
#[rustfmt::skip]
fn started_replacements_end_safely() {
    fn start(world: &mut World) {
        world.run_until("add-replica");
        assert_eq!(world.layout(), "123 1234");
        std::assert_matches!(world.log[0].step, Step::AddReplica { replaces: Some(NodeId(3)), .. });
        world.set(Mode, 0);
        world.new_term();
        assert!(!is_idle(&world.catalog));
    }
    check(2, &[
        ("in mode off and the next term", 4, start, "123 124", ""),
        ("the joining node dies", 4, |w| { start(w); w.kill(4) }, "123 123", ""),
        ("the new voter dies", 4, |w| { start(w); w.advance(); w.kill(4) }, "123 123", ""),
        ("a third voter dies", 4, |w| { start(w); w.kill(2) }, "123 134", ""),
        ("the join stalls", 4, |w| { start(w); w.machine(4).is_stuck = true }, "123 123", ""),
    ]);
}

#[test]
#[rustfmt::skip]
fn groups_follow_the_replica_count() {
    check(2, &[
        ("grow", 5, |w| w.set(Replicas, 5), "12345 12345", ""),
        ("grow in part", 4, |w| w.set(Replicas, 5), "1234 1234", "too few nodes"),
        ("shrink", 3, |w| { w.set(Replicas, 1); w.pin(2) }, "1 123", ""),
        ("shrink by zone", 3, |w| { w.set(Replicas, 2); w.zones("aab"); w.pin(2) }, "13 123", ""),
        ("shrink by the dead", 3, |w| { w.set(Replicas, 2); w.kill(2) }, "13 13", ""),
        ("mode repair", 5, |w| { w.set(Replicas, 5); w.set(Mode, 1) }, "123 123", ""),
    ]);
}

#[test]
#[rustfmt::skip]
fn replicas_spread_over_zones_and_leave_full_disks() {
    check(2, &[
        ("third zone", 4, |w| w.zones("abbc"), "124 134", ""),
        ("two zones", 3, |w| w.zones("aab"), "123 123", ""),
        ("full zone", 4, |w| { w.zones("abbc"); w.machine(4).other_bytes = 760 * GIB }, "123 123", "over 75%"),
        ("full disk", 4, |w| w.machine(2).capacity = GIB * 11 / 10, "123 134", ""),
        ("below 85%", 3, |w| w.machine(2).other_bytes = 840 * GIB, "123 123", ""),
        ("full target", 4, |w| { w.machine(2).capacity = GIB; w.machine(4).other_bytes = 749 * GIB }, "123 123", "75%"),
        ("zones first", 4, |w| { w.zones("abcc"); w.machine(2).capacity = GIB }, "123 124", "shares a zone"),
    ]);
}

#[test]
fn repair_starts_with_the_fewest_live_voters_and_has_an_extra_slot() {
    let mut world = World::new(6, &[ABC, &[1, 2, 3, 4, 5], ABC, ABC]);
    world.set(Mode, 1);
    world.set(ReplicaChanges, 1);
    world.kill(3);
    world.run_until("add-replica");
    let groups: Vec<_> = world.log.iter().flat_map(|action| action.step.groups()).collect();
    assert_eq!(groups, [GroupId(1), GroupId(3)]);
}

#[test]
fn the_next_term_restores_a_stopped_replica_that_was_removed_first() {
    let mut world = World::new(3, &[ABC, ABC]);
    world.set(Mode, 1);
    world.stop_replica(2, 3);
    world.run_until("remove-replica");
    world.set(Mode, 0);
    world.new_term();
    world.machine(3).is_stuck = true;
    world.run_until("remove-replica");
    world.machine(3).is_stuck = false;
    world.run(1);
    assert_eq!((world.layout().as_str(), world.count("add-replica")), ("123 123", 2));
    assert!(is_idle(&world.catalog));
}

#[test]
fn a_join_lasts_while_its_snapshot_arrives_and_then_moves_to_another_node() {
    let mut world = World::new(5, &[ABC, ABC]);
    world.set(Mode, 1);
    world.stop_replica(2, 3);
    world.machine(4).is_stuck = true;
    for _ in 0..6 {
        world.run(5);
        world.machine(4).other_bytes += GIB / 8;
    }
    assert_eq!((world.layout().as_str(), world.log.len()), ("123 1234", 1));
    world.run(11);
    assert_eq!(world.layout(), "123 125");
}

#[test]
fn an_action_that_keeps_failing_starves_no_other() {
    let mut world = World::new(4, &[ABC, ABC, ABC]);
    world.set(ReplicaChanges, 1);
    world.refuses = |step| step.groups() == [GroupId(1)];
    world.decommission(3);
    world.run(2);
    assert_eq!(world.layout(), "123 124 124");
    world.refuses = |_| false;
    world.run_until("remove-node");
}

#[test]
fn a_dead_node_is_removed_only_once_another_has_its_address() {
    let mut world = World::new(4, &[ABC, ABC]);
    world.kill(3);
    world.run(7);
    assert_eq!(world.replica_counts(), [2, 2, 0, 2]);
    world.register(5, 3, 3_600_000);
    world.start(5);
    world.round();
    assert!(world.catalog.node(NodeId(3)).is_none());
}
