use drover_types::ReplicaId;

use super::*;
use crate::job::JobEvent;
use crate::{GroupDescriptor, ReplicaRole, ReplicaState};

fn add(n: u64) -> Kind {
    Kind::AddReplica { group: GroupId(2), node: NodeId(n) }
}

fn remove<const N: usize>(ids: [u64; N]) -> Kind {
    Kind::RemoveReplicas { group: GroupId(2), nodes: nodes(ids) }
}

fn promote(n: u64, replica: u64) -> Kind {
    Kind::PromoteReplica { group: GroupId(2), node: NodeId(n), replica: ReplicaId(replica) }
}

fn drop_replica(n: u64, replica: u64) -> Kind {
    Kind::DropReplica { group: GroupId(2), node: NodeId(n), replica: ReplicaId(replica) }
}

fn group(world: &World) -> &GroupDescriptor {
    world.catalog.group(GroupId(2)).unwrap()
}

fn states(world: &World) -> Vec<(u64, u64, ReplicaRole, ReplicaState)> {
    group(world).replicas.iter().map(|(node, r)| (node.0, r.id.0, r.role, r.state)).collect()
}

#[test]
fn a_replica_joins_as_a_learner_and_rejoins_with_a_new_id() {
    use ReplicaRole::{Learner, Voter};
    use ReplicaState::{Active, Joining, Leaving};
    let mut world = World::stable();
    world.run(add(4)).unwrap();
    assert_eq!(states(&world)[3], (4, 4, Learner, Joining));
    world.run(promote(4, 4)).unwrap();
    assert_eq!(states(&world)[3], (4, 4, Voter, Active));
    world.run(remove([4])).unwrap();
    assert_eq!(states(&world)[3], (4, 4, Voter, Leaving));
    world.run(drop_replica(4, 4)).unwrap();
    assert_eq!(states(&world).len(), 3);
    world.run(add(4)).unwrap();
    assert_eq!(states(&world)[3], (4, 5, Learner, Joining));
    assert_eq!(world.audited(), "admin add-replica group 2: replica 5 joins on node 4");
}

#[test]
fn promote_and_drop_are_idempotent() {
    let mut world = World::stable();
    world.run(add(4)).unwrap();
    world.run(promote(4, 4)).unwrap();
    let before = world.catalog.clone();
    assert_eq!(world.run(promote(4, 4)), Ok(CatalogReply::Group(group(&world).clone())));
    assert_eq!(world.catalog, before);
    world.run(remove([4])).unwrap();
    world.run(drop_replica(4, 4)).unwrap();
    world.run(add(4)).unwrap();
    let before = world.catalog.clone();
    let reply = world.run(drop_replica(4, 4));
    assert_eq!(reply, Ok(CatalogReply::Group(group(&world).clone())), "replica 4, not replica 5");
    assert_eq!(world.catalog, before);
}

#[test]
fn invalid_replica_changes_are_refused() {
    let mut world = World::stable();
    world.run(register(5, V1)).unwrap();
    world.run(Kind::DrainNode { node: NodeId(5), on: true }).unwrap();
    world.now += 40_000;
    (1..=3).chain([5]).for_each(|n| drop(world.run(heartbeat(n, V1)).unwrap()));
    let group = GroupId(2);
    let unknown = |n| CatalogRefusal::UnknownGroup { group: GroupId(n) };
    let table = [
        (Kind::AddReplica { group: GroupId(9), node: NodeId(4) }, unknown(9)),
        (Kind::RemoveReplicas { group: GroupId(9), nodes: nodes([4]) }, unknown(9)),
        (add(9), CatalogRefusal::UnknownNode { node: NodeId(9) }),
        (add(4), CatalogRefusal::NodeNotLive { node: NodeId(4) }),
        (add(5), CatalogRefusal::NodeDraining { node: NodeId(5) }),
        (add(3), CatalogRefusal::AlreadyReplica { group, node: NodeId(3) }),
        (remove([]), CatalogRefusal::NothingToRemove { group }),
        (remove([4]), CatalogRefusal::NotAReplica { group, node: NodeId(4) }),
        (remove([3, 4]), CatalogRefusal::NotAReplica { group, node: NodeId(4) }),
        (remove([1, 2]), CatalogRefusal::Majority { group, removed: 2, voters: 3 }),
        (remove([1, 2, 3]), CatalogRefusal::LastReplica { group }),
    ];
    for (kind, refusal) in table {
        assert_eq!(world.run(kind.clone()), Err(refusal), "{kind:?}");
    }
    for kind in [promote(3, 9), promote(9, 1), drop_replica(3, 3), drop_replica(3, 9), drop_replica(3, 0)] {
        let refusal = world.run(kind.clone()).unwrap_err();
        assert!(matches!(refusal, CatalogRefusal::WrongReplica { .. }), "{kind:?}: {refusal}");
    }
}

#[test]
fn a_group_is_not_left_without_a_live_majority() {
    let mut world = World::stable();
    world.now += 40_000;
    for n in [1, 3, 4] {
        world.run(heartbeat(n, V1)).unwrap();
    }
    let refusal = |live, voters| Err(CatalogRefusal::NoQuorumLeft { group: GroupId(2), live, voters });
    assert_eq!(world.run(remove([3])), refusal(1, 2), "nodes 1 and 2 would be left, and node 2 is gone");
    world.run(add(4)).unwrap();
    world.run(promote(4, 4)).unwrap();
    world.run(remove([3])).unwrap();
    world.run(drop_replica(3, 3)).unwrap();
    assert_eq!(world.run(remove([4])), refusal(1, 2));
    world.run(remove([2])).unwrap();
    assert_eq!(world.run(drop_replica(2, 2)).map(|_| group(&world).replicas.len()), Ok(2));
}

/// Hazard H46.
#[test]
fn replica_changes_require_all_live_or_hosting_nodes_to_be_capable() {
    let mut world = World::stable();
    let incapable = |n| Kind::RegisterNode(RegisterNode { capabilities: BTreeSet::new(), ..node(n, V1) });
    world.run(incapable(2)).unwrap();
    let missing = Err(CatalogRefusal::CapabilityMissing { capability: CHANGES_REPLICAS, nodes: nodes([2]) });
    assert_eq!(world.run(add(4)), missing);
    assert_eq!(world.run(remove([3])), missing);
    // Node 2 expires, but still holds a replica and may return with the same build.
    world.now += 40_000;
    let heartbeat_others = |world: &mut World| [1, 3, 4].map(|n| world.run(heartbeat(n, V1)).unwrap());
    heartbeat_others(&mut world);
    assert_eq!(world.run(add(4)), missing);
    world.run(heartbeat(2, V1)).unwrap();
    // A node without replicas stops counting once it expires.
    world.run(incapable(5)).unwrap();
    let missing = Err(CatalogRefusal::CapabilityMissing { capability: CHANGES_REPLICAS, nodes: nodes([5]) });
    assert_eq!(world.run(add(4)), missing);
    world.now += 40_000;
    heartbeat_others(&mut world);
    world.run(add(4)).unwrap();
    // A change that has started can still finish.
    world.run(Kind::Heartbeat(Heartbeat { capabilities: BTreeSet::new(), ..heartbeat_of(5, V1) })).unwrap();
    world.run(promote(4, 4)).unwrap();
}

/// Hazard H23.
#[test]
fn an_unregistered_node_has_no_capabilities() {
    let mut world = World::new();
    for n in [1, 2, 4] {
        world.run(register(n, V1)).unwrap();
    }
    let missing = Err(CatalogRefusal::CapabilityMissing { capability: CHANGES_REPLICAS, nodes: nodes([3]) });
    assert_eq!(world.run(add(4)), missing);
    world.run(register(3, V1)).unwrap();
    world.run(add(4)).unwrap();
}

#[test]
fn a_group_shrinks_to_one_replica_and_no_further() {
    let mut world = World::stable();
    for n in [3, 2] {
        world.run(remove([n])).unwrap();
        world.run(drop_replica(n, n)).unwrap();
    }
    assert_eq!(world.run(remove([1])), Err(CatalogRefusal::LastReplica { group: GroupId(2) }));
}

#[test]
fn changes_run_one_at_a_time_and_a_join_can_be_cancelled() {
    let mut world = World::stable();
    world.run(register(5, V1)).unwrap();
    let busy = |n, state| Err(CatalogRefusal::ChangeUnderWay { group: GroupId(2), node: NodeId(n), state });
    world.run(add(4)).unwrap();
    for kind in [add(5), remove([1]), remove([1, 4])] {
        assert_eq!(world.run(kind), busy(4, ReplicaState::Joining));
    }
    assert!(busy(4, ReplicaState::Joining).unwrap_err().to_string().contains("cancel the join"));
    world.run(remove([4])).unwrap();
    assert_eq!(world.audited(), "admin remove-replicas group 2: replica 4 on node 4 leaves, which was joining");
    for kind in [remove([4]), remove([1])] {
        assert_eq!(world.run(kind), busy(4, ReplicaState::Leaving));
    }
    let refusal = world.run(promote(4, 4)).unwrap_err();
    assert_matches!(refusal, CatalogRefusal::WrongReplica { why: "is leaving", .. });
    world.run(drop_replica(4, 4)).unwrap();
    world.run(add(5)).unwrap();
}

#[test]
fn a_replica_joins_while_another_one_leaves() {
    use ReplicaRole::{Learner, Voter};
    use ReplicaState::{Active, Joining, Leaving};
    let mut world = World::stable();
    world.run(remove([3])).unwrap();
    world.run(add(4)).unwrap();
    assert_eq!(states(&world)[2..], [(3, 3, Voter, Leaving), (4, 4, Learner, Joining)]);
    world.run(promote(4, 4)).unwrap();
    world.run(drop_replica(3, 3)).unwrap();
    assert_eq!(states(&world)[2..], [(4, 4, Voter, Active)]);
}

#[test]
fn a_replica_added_during_a_move_must_support_moves() {
    let mut world = World::stable();
    let capabilities = BTreeSet::from([CHANGES_REPLICAS.to_owned()]);
    let range = crate::routes::strategies::interval("c", Some(b"f"));
    world.run(super::jobs::start(1, 1, range, 1)).unwrap();
    world.run(Kind::RegisterNode(RegisterNode { capabilities, ..node(4, V1) })).unwrap();
    let missing = CatalogRefusal::CapabilityMissing { capability: MOVES_RANGES, nodes: nodes([4]) };
    for involved in [GroupId::DEFAULT, GroupId(2)] {
        let add = Kind::AddReplica { group: involved, node: NodeId(4) };
        assert_eq!(world.run(add), Err(missing.clone()), "{involved}");
    }
    world.run(jobs::operator_event(1, JobEvent::Abandon)).unwrap();
    assert_eq!(world.run(add(4)), Err(missing), "the job is still cleaning up");
    world.run(jobs::event(1, 2, JobEvent::Abandoned)).unwrap();
    world.run(add(4)).unwrap();
}
