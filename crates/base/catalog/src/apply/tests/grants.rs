use super::*;
use crate::access::{AccessCommand, Edit, Grant};
use crate::keyspace::{KeyspaceCommand, KeyspaceEvent};

fn read(keyspace: &str, prefix: &'static str) -> Grant {
    if keyspace.is_empty() { Grant::Read(prefix.into()) } else { Grant::ReadIn(keyspace.to_owned(), prefix.into()) }
}

fn edit(world: &mut World, edit: fn(BTreeSet<Grant>) -> Edit<Grant>, grants: &[Grant]) -> Result<(), String> {
    let command = AccessCommand::Role("app".to_owned(), edit(grants.iter().cloned().collect()));
    world.run(Kind::Access(command)).map(drop).map_err(|refusal| refusal.to_string())
}

fn stored(world: &World) -> Vec<Grant> {
    world.catalog.access().unwrap().roles["app"].iter().cloned().collect()
}

fn create(world: &mut World, name: &str, adopt: bool) {
    world.keyspace(keyspaces::create(name, format!("{name}/"), Some(adopt))).unwrap();
}

fn complete(world: &mut World, id: u32) {
    world.drive_keyspace(id, &[KeyspaceEvent::Pause, KeyspaceEvent::Switch { at: Timestamp::MAX, is_empty: true }]);
}

/// Keyspace `a` is complete, `b` is switching, and `c` is an alias. At this version, their ids count from 1.
fn world(prefixes: &[&'static str]) -> World {
    let mut world = World::at_version(Version::new(0, 8));
    let marker = || vec![0xff; 17].into();
    edit(&mut world, Edit::Create, &Vec::from_iter(prefixes.iter().map(|prefix| read("", prefix)))).unwrap();
    for (name, adopt) in [("a", true), ("b", true), ("c", false)] {
        create(&mut world, name, adopt);
    }
    world.keyspace(KeyspaceCommand::DrawMarker { marker: marker() }).unwrap();
    world.keyspace(KeyspaceCommand::MarkerReserved { marker: marker() }).unwrap();
    complete(&mut world, 1);
    world
}

#[test]
fn the_bootstrap_copy_waits_for_the_last_adoption_and_revives_no_grant() {
    let mut world = world(&["a", "a/", "a/x", "b/y", "c/"]);
    let before = stored(&world);
    world.run(Kind::Keyspace(KeyspaceCommand::CompleteBootstrap)).unwrap_err();
    edit(&mut world, Edit::Add, &[read("a", "x")]).unwrap();
    assert_eq!(stored(&world), before);

    complete(&mut world, 2);
    edit(&mut world, Edit::Remove, &[read("a", "x")]).unwrap();
    world.keyspace(KeyspaceCommand::CompleteBootstrap).unwrap();
    assert_eq!(stored(&world), [read("", "a"), read("", "c/"), read("a", ""), read("b", "y")]);

    edit(&mut world, Edit::Remove, &[read("", "b/y")]).unwrap();
    edit(&mut world, Edit::Add, &[read("", "b/z")]).unwrap();
    assert_eq!(stored(&world)[2..], [read("a", ""), read("b", "z")]);
}

#[test]
fn a_revocation_removes_both_forms() {
    let mut world = world(&[]);
    edit(&mut world, Edit::Add, &[read("", "b/x"), read("b", "x")]).unwrap();
    edit(&mut world, Edit::Remove, &[read("b", "x")]).unwrap();
    assert_eq!(stored(&world), []);
}

#[test]
fn a_drop_deletes_the_grants_and_no_grant_can_wait_for_a_name() {
    let mut world = world(&["a/", "c/old"]);
    edit(&mut world, Edit::Add, &[read("a", "x"), read("c", ""), read("*", "p")]).unwrap();
    world.keyspace(KeyspaceCommand::SetLegacy { name: "a".into(), refuse: true }).unwrap();
    assert!(edit(&mut world, Edit::Add, &[read("", "a/y")]).unwrap_err().contains("use --keyspace a"));
    for name in ["a", "c"] {
        world.keyspace(KeyspaceCommand::Drop { name: name.into() }).unwrap();
        assert!(edit(&mut world, Edit::Add, &[read(name, "")]).unwrap_err().contains("there is no keyspace"));
    }
    assert!(edit(&mut world, Edit::Add, &[read("A b", "")]).unwrap_err().contains("must start with a letter"));
    let revision = world.catalog.access().unwrap().revision;
    create(&mut world, "c", false);
    assert_eq!(stored(&world), [read("", "c/old"), read("*", "p")]);
    assert!(world.catalog.access().unwrap().revision > revision);
}
