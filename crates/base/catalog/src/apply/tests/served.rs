use super::keyspaces::{plain, remove, reserved};
use super::*;
use crate::keyspace::{KeyspaceCommand as Command, KeyspaceEvent as Event, Revisions, Served, ServedCommand};

fn at(ms: u64) -> Timestamp {
    Timestamp::new(PhysicalMs::new(ms).unwrap(), 0)
}

/// Has 128 revisions a millisecond.
fn create(name: &str, protocol: &str, origin_ms: u64, importing: bool) -> Command {
    let name = name.to_owned();
    let protocol = protocol.to_owned();
    let clock = Some((512, at(origin_ms)));
    Command::Served(ServedCommand::Create { name, protocol, clock, importing, history_ms: 0 })
}

fn attach(name: &str, restart: Option<(i64, Timestamp)>) -> Command {
    Command::Served(ServedCommand::Attach { name: name.to_owned(), restart, force: false })
}

fn detach(name: &str) -> Command {
    Command::Served(ServedCommand::Detach { name: name.to_owned() })
}

fn history(history_ms: u64) -> Command {
    Command::Served(ServedCommand::SetHistory { name: "a".to_owned(), history_ms })
}

fn served(world: &World) -> Served {
    world.catalog.routes().unwrap().keyspaces().named("a").unwrap().served.clone().unwrap()
}

#[test]
fn a_late_listener_neither_changes_the_revisions_nor_attaches() {
    let mut world = reserved([create("a", "etcd", 1, false)]);
    assert_eq!((served(&world).attached, served(&world).revisions), (true, Some(Revisions::new(1, at(1), 512, 0))));
    for next in [detach("a"), create("a", "etcd", 3, true), attach("a", Some((0, at(4))))] {
        let before = (served(&world), world.version(), world.audited());
        world.keyspace(create("a", "etcd", 2, false)).unwrap();
        assert_eq!((served(&world), world.version(), world.audited()), before);
        world.keyspace(next).unwrap();
    }
}

#[test]
fn invalid_commands_are_refused_with_their_cause() {
    let mut world = reserved([
        create("a", "etcd", 1, false),
        create("b", "etcd", 1, true),
        plain("c"),
        create("d", "etcd", 1, true),
        remove("d"),
    ]);
    for (command, cause) in [
        (remove("a"), "drover keyspace detach a"),
        (create("a", "etcd", 2, true), "drover keyspace detach a"),
        (attach("a", Some((5, at(2)))), "drover keyspace detach a"),
        (create("a", "redis", 2, false), "already exists for etcd"),
        (attach("b", None), "has not finished"),
        (attach("b", Some((-1, at(2)))), "the revision is -1"),
        (attach("b", Some((i64::MAX, at(2)))), "are allowed"),
        (create("c", "etcd", 2, false), "not a served keyspace"),
        (attach("c", None), "not a served keyspace"),
        (attach("d", Some((5, at(2)))), "being dropped"),
        (detach("e"), "no keyspace"),
        (create("e", "", 2, false), "the protocol's name"),
        (create("default", "etcd", 2, false), "always exists"),
        (history(u64::MAX), "366 days"),
    ] {
        let refusal = world.keyspace(command).unwrap_err().to_string();
        assert!(refusal.contains(cause), "{cause}: {refusal}");
    }
}

#[test]
fn each_change_of_writers_needs_its_own_enforcement() {
    let mut world = reserved([create("a", "etcd", 1, false), detach("a")]);
    let enforced = Event::LegacyEnforced(at(2));
    let late = world.keyspace_event(1, &enforced);
    world.keyspace(attach("a", None)).unwrap();
    world.keyspace(late).unwrap_err();
    world.drive_keyspace(1, &[enforced]);
    world.keyspace(attach("a", None)).and_then(|_| world.keyspace(history(5))).unwrap();
    assert_eq!((served(&world).epoch, world.keyspace_record(1).has_work()), (2, false));
}

#[test]
fn no_revision_repeats_after_an_import_or_a_drop() {
    let mut world = reserved([create("a", "etcd", 1, false)]);
    for (last, ms, base) in [(5, 2, 130), (1_000, 3, 1_001)] {
        world.keyspace(detach("a")).unwrap();
        let command = world.command(Kind::Keyspace(attach("a", Some((last, at(ms))))));
        let retry = CatalogCommand { kind: Kind::Keyspace(attach("a", Some((last, at(9))))), ..command.clone() };
        assert_eq!(world.apply(&command).unwrap(), world.apply(&retry).unwrap());
        assert_eq!(served(&world).revisions, Some(Revisions::new(base, at(ms), 512, base)));
    }
    let issued = served(&world).revisions.unwrap().revision(at(world.now));
    world.keyspace(detach("a")).and_then(|_| world.keyspace(remove("a"))).unwrap();
    world.drive_keyspace(1, &[Event::LegacyEnforced(at(4)), Event::Removed(Timestamp::ZERO)]);
    world.keyspace(create("a", "etcd", world.now, false)).unwrap();
    let new = served(&world).revisions.unwrap();
    assert!(new.base > issued && new.floor == new.base, "{new:?}");
}

#[test]
fn history_is_held_until_it_is_compacted_too_old_or_turned_off() {
    let mut world = World::at_version(Version::new(0, 4));
    world.keyspace(create("a", "etcd", 1, false)).unwrap();
    assert_eq!((served(&world).history_ms, served(&world).has_own_history), (0, false));
    world.keyspace(history(60_000)).unwrap();
    let compacted = |ms| Command::Served(ServedCommand::Compacted { id: 1, before: at(ms) });
    let start = world.now;
    for (now, command, floor) in [
        (start + 30_000, compacted(0), start - 1_000),
        (500_000, compacted(0), 440_000),
        (500_000, compacted(470_000), 470_000),
        (600_000, compacted(0), 540_000),
        (600_000, history(0), 600_000),
    ] {
        world.now = now;
        world.keyspace(command).unwrap();
        world.run(Kind::Hold(HoldCommand::AdvanceFloor { to: at(now) })).unwrap();
        assert_eq!(world.catalog.gc_floor(), Some(at(floor)));
    }
}

#[test]
fn a_new_keyspace_keeps_a_day_of_its_own_history_and_holds_the_floor_only_on_request() {
    const DAY: u64 = 86_400_000;
    let mut world = reserved([create("a", "etcd", 1, false)]);
    let compacted = |ms| Command::Served(ServedCommand::Compacted { id: 1, before: at(ms) });
    let all = world.catalog.routes().unwrap().keyspaces().primary(1).unwrap();
    for (now, command, from, floor) in [
        (DAY + 5, compacted(0), Some(5), DAY + 5),
        (DAY + 6, compacted(900), Some(900), DAY + 6),
        (DAY + 20, history(7), Some(DAY + 13), DAY + 13),
        (DAY + 21, history(0), None, DAY + 21),
    ] {
        world.now = now;
        world.keyspace(command).unwrap();
        world.run(Kind::Hold(HoldCommand::AdvanceFloor { to: at(now) })).unwrap();
        assert_eq!(world.catalog.gc_floor(), Some(at(floor)));
        let kept = world.keyspace_record(1).own_history(world.catalog.keyspace_registry().unwrap(), at(now).physical());
        assert_eq!(kept.as_ref().map(|(_, from)| *from), from.map(at));
        let keeps = |key: &[u8]| kept.iter().any(|(keys, _)| keys.contains(&[&all.start()[..], key].concat()));
        assert_eq!([keeps(b"\0\0r"), keeps(b"\0\x01"), keeps(b"\xff")], [false, from.is_some(), from.is_some()]);
    }
}

#[test]
fn nothing_is_logged_below_the_cluster_version() {
    let mut world = World::at_version(Version::new(0, 3));
    world.keyspace(plain("b")).unwrap();
    world.assert_too_new(Kind::Keyspace(create("a", "etcd", 1, false)));
}
