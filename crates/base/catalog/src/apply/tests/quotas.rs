use std::sync::Arc;

use super::keyspaces::{plain, remove, reserved};
use super::*;
use crate::keyspace::{KeyspaceCommand as Command, Quota, ServedCommand};

fn set(name: &str, bytes: Option<u64>) -> Command {
    Command::Served(ServedCommand::SetQuota { name: name.to_owned(), bytes })
}

fn measured(used_bytes: u64) -> Command {
    Command::Served(ServedCommand::Measured { id: 1, used_bytes })
}

#[test]
fn the_map_follows_the_counts_without_changing_any_translation() {
    let mut world = reserved([plain("a")]);
    let map = |world: &World| Arc::clone(world.catalog.routes().unwrap().keyspaces());
    let before = map(&world);
    for (command, expected) in [
        (set("a", Some(100)), Some((false, false))),
        (measured(100), Some((false, false))),
        (measured(Quota::UNCOUNTED), Some((true, false))),
        (measured(90 << 20), Some((true, false))),
        (measured(95 << 20), Some((true, true))),
        (measured(101), Some((true, false))),
        (set("a", Some(50)), Some((true, false))),
        (measured(50), Some((false, false))),
        (measured(51), Some((true, false))),
        (set("a", Some(60)), Some((false, false))),
        (set("a", None), None),
        (measured(1_000), None),
    ] {
        world.keyspace(command.clone()).unwrap();
        let found = map(&world).get(1).unwrap().quota.map(|quota| (quota.is_exceeded(), quota.is_overrun));
        assert_eq!(found, expected, "{command:?}");
        assert!(map(&world).translates_like(&before));
    }
    [set("a", Some(1)), remove("a")].into_iter().for_each(|command| drop(world.keyspace(command).unwrap()));
    assert!(!map(&world).translates_like(&before) && map(&world).get(1).unwrap().quota.is_none());
    assert!(world.keyspace(set("a", Some(1))).is_err());
}

#[test]
fn a_cluster_at_version_0_4_logs_no_quota() {
    let mut world = World::at_version(Version::new(0, 4));
    for command in [set("a", Some(1)), measured(1)] {
        world.assert_too_new(Kind::Keyspace(command));
    }
}
