use super::*;
use crate::{CompatOutcome, CompatState, Freeze};

fn compat(world: &mut World, kind: Kind) -> (CompatOutcome, CompatState) {
    match world.run(kind) {
        Ok(CatalogReply::Compat { outcome, state }) => (outcome, state),
        other => panic!("{other:?}"),
    }
}

fn versions(world: &World) -> (Option<Version>, Version) {
    let state = world.catalog.compat().unwrap();
    (state.cluster_version, state.high_water)
}

/// Restarts nodes 1 to 4 at `version` and marks them as serving.
fn upgrade(world: &mut World, version: Version) {
    world.register_all(1..=4, version);
    world.beat();
}

#[test]
fn the_first_version_is_the_lowest_once_all_nodes_register() {
    let mut world = World::new();
    world.run(register(1, V2)).unwrap();
    world.run(register(2, V1)).unwrap();
    assert_eq!(versions(&world), (None, Version::default()));
    assert_eq!(world.run(Kind::Freeze), Err(CatalogRefusal::NoClusterVersion));
    world.run(register(3, V2)).unwrap();
    assert_eq!(versions(&world), (Some(V1), V1));
    assert!(world.catalog.at_least(V1) && !world.catalog.at_least(V2));
}

#[test]
fn a_missing_node_delays_the_first_version_by_the_stabilization_time() {
    let mut world = World::new();
    world.register_all(1..=2, V1);
    world.now += 20_000;
    world.run(Kind::Heartbeat(Heartbeat { serving: false, ..heartbeat_of(1, V1) })).unwrap();
    assert_eq!(versions(&world), (None, Version::default()));
    world.beat();
    world.now += 9_999;
    world.beat();
    assert_eq!(versions(&world), (None, Version::default()));
    world.now += 1;
    world.run(heartbeat(1, V1)).unwrap();
    assert_eq!(versions(&world), (Some(V1), V1));
}

#[test]
fn the_version_advances_after_the_last_upgrade_and_survives_restarts() {
    let mut world = World::stable();
    world.register_all(1..=3, V2);
    world.stabilize();
    assert_eq!(versions(&world), (Some(V1), V1), "node 4 is not upgraded");
    world.run(register(4, V2)).unwrap();
    world.now += 9_000;
    world.beat();
    assert_eq!(versions(&world), (Some(V1), V1), "node 4 has not stabilized");
    world.stabilize();
    assert_eq!(versions(&world), (Some(V2), V2));
    world.run(register(1, V2)).unwrap();
    assert_eq!(versions(&world), (Some(V2), V2));
}

#[test]
fn a_long_silent_node_stops_blocking_the_upgrade_and_is_then_refused() {
    let mut world = World::stable();
    world.register_all(1..=3, V2);
    for silent_ms in (5_000..=120_000).step_by(5_000) {
        assert_eq!(versions(&world), (Some(V1), V1), "after {silent_ms} ms");
        world.now += 5_000;
        (1..=3).for_each(|n| drop(world.run(heartbeat(n, V2)).unwrap()));
    }
    assert_eq!(versions(&world), (Some(V2), V2));
    for kind in [heartbeat(4, V1), register(4, V1), register(7, V1)] {
        let refusal = world.run(kind).unwrap_err();
        assert_eq!(refusal, CatalogRefusal::VersionTooLow { version: V1, high_water: V2 });
        assert!(refusal.to_string().contains("Upgrade the node to 1.1 or later"));
    }
    assert!(world.run(register(4, V2)).is_ok());
}

/// The catalog was leaderless for a while, and the upgraded nodes sent the last heartbeats before the outage.
#[test]
fn the_version_does_not_advance_past_nodes_that_expired_together() {
    for (upgraded, silent_ms) in [(1, 28_500), (3, 28_500), (1, 600_000)] {
        let mut world = World::stable();
        world.register_all(1..=upgraded, V2);
        world.stabilize();
        world.now += 2_000;
        (1..=upgraded).for_each(|n| drop(world.run(heartbeat(n, V2)).unwrap()));
        world.now += silent_ms;
        world.run(heartbeat(1, V2)).unwrap();
        assert_eq!(versions(&world), (Some(V1), V1), "{upgraded} nodes, {silent_ms} ms");
        assert!(world.run(heartbeat(4, V1)).is_ok());
    }
}

#[test]
fn an_interruption_resets_the_stabilization_time() {
    let mut world = World::stable();
    upgrade(&mut world, V2);
    world.now += 9_000;
    world.beat();
    world.run(Kind::Heartbeat(Heartbeat { serving: false, ..heartbeat_of(2, V2) })).unwrap();
    world.now += 1_000;
    world.beat();
    assert_eq!(versions(&world), (Some(V1), V1));
    world.now += 9_999;
    world.beat();
    assert_eq!(versions(&world), (Some(V1), V1));
    world.now += 1;
    world.beat();
    assert_eq!(versions(&world), (Some(V2), V2));
}

#[test]
fn expiry_or_a_version_change_resets_the_stabilization_time() {
    let since = |world: &World| world.catalog.compat().unwrap().nodes[0].serving_since.unwrap().unix_ms();
    let mut world = World::stable();
    world.now += 29_000;
    world.run(heartbeat(1, V1)).unwrap();
    assert!(since(&world) < world.now, "the heartbeat arrived within the TTL");
    world.now += 30_000;
    world.run(heartbeat(1, V1)).unwrap();
    assert_eq!(since(&world), world.now, "the node had expired");
    world.now += 1;
    world.run(heartbeat(1, V2)).unwrap();
    assert_eq!(since(&world), world.now, "the node changed its version");
}

#[test]
fn a_freeze_pins_the_version_and_allows_rollback() {
    let mut world = World::stable();
    let (outcome, state) = compat(&mut world, Kind::Freeze);
    let freeze = Freeze { version: V1, by: "admin".to_owned(), at: PhysicalMs::new(world.now).unwrap() };
    assert_eq!((outcome, state.freeze.as_ref()), (CompatOutcome::Frozen, Some(&freeze)));
    upgrade(&mut world, V2);
    world.stabilize();
    assert_eq!(versions(&world), (Some(V1), V1));
    let (outcome, state) = compat(&mut world, Kind::Freeze);
    assert_eq!((outcome, state.freeze.as_ref()), (CompatOutcome::AlreadyFrozen, Some(&freeze)), "first freeze");
    assert_eq!(state.nodes.len(), 4);
    assert!(state.nodes.iter().all(|node| node.live && node.version == Some(V2)));
    world.run(register(2, V1)).unwrap();
    world.run(register(2, V2)).unwrap();
    world.stabilize();
    let (outcome, state) = compat(&mut world, Kind::Unfreeze);
    assert_eq!((outcome, state.freeze), (CompatOutcome::Unfrozen, None));
    assert_eq!((state.cluster_version, state.high_water), (Some(V2), V2), "all have stabilized meanwhile");
    let (outcome, _) = compat(&mut world, Kind::Unfreeze);
    assert_eq!(outcome, CompatOutcome::NothingFrozen);
    assert_eq!(world.audited(), "admin unfreeze compatibility: nothing was frozen");
}

#[test]
fn a_newer_command_requires_its_cluster_version() {
    let check = |world: &World, required| {
        let contents = world.catalog.contents.as_ref().unwrap();
        contents.check_cluster_version(Some(required))
    };
    let too_low = |have| Err(CatalogRefusal::ClusterVersionTooLow { required: V2, have });
    assert_eq!(check(&World::new(), V2), too_low(None));
    let mut world = World::stable();
    assert_eq!(check(&world, V1), Ok(()));
    assert_eq!(check(&world, V2), too_low(Some(V1)));
    world.run(Kind::Freeze).unwrap();
    upgrade(&mut world, V2);
    world.stabilize();
    assert_eq!(check(&world, V2), too_low(Some(V1)), "all nodes understand it, and may be rolled back");
    assert!(check(&world, V2).unwrap_err().to_string().contains("lift a freeze"));
    world.run(Kind::Unfreeze).unwrap();
    assert_eq!(check(&world, V2), Ok(()));
}

#[test]
fn an_unknown_version_cannot_be_frozen() {
    let mut world = World::new();
    world.run(register(1, V1)).unwrap();
    assert_eq!(world.run(Kind::Freeze), Err(CatalogRefusal::NoClusterVersion));
    assert_eq!(compat(&mut world, Kind::Unfreeze).0, CompatOutcome::NothingFrozen);
}

#[test]
fn reading_the_state_is_audited_and_leaves_it_unchanged() {
    let mut world = World::stable();
    let before = world.catalog.compat().unwrap();
    let (outcome, state) = compat(&mut world, Kind::ReadCompat);
    assert_eq!((outcome, state), (CompatOutcome::Read, before));
    assert_eq!(world.audited(), "admin read-compat compatibility: cluster version 1.0");
}

#[test]
fn a_capability_counts_when_all_nodes_have_it() {
    let mut world = World::stable();
    assert_eq!(world.catalog.all_have("move", &nodes([1, 2, 4])), Ok(()));
    assert_eq!(world.catalog.all_have("fly", &nodes([1])), Err(vec![NodeId(1)]));
    world.run(Kind::Heartbeat(Heartbeat { capabilities: BTreeSet::new(), ..heartbeat_of(2, V1) })).unwrap();
    assert_eq!(world.catalog.all_have("move", &nodes([1, 2, 9])), Err(vec![NodeId(2), NodeId(9)]));
}
