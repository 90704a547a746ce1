use std::sync::Arc;

use drover_types::{Interval, KeyspaceId};

use super::*;
use crate::access::{AccessCommand, Edit};
use crate::features;
use crate::feed::{Feed, FeedCommand, FeedName};

fn feed(owner: &str, name: &str, prefix: &'static str) -> Feed {
    Feed {
        name: FeedName { owner: owner.to_owned(), name: name.to_owned() },
        id: owner.bytes().map(u64::from).sum(),
        keyspace: KeyspaceId::DEFAULT,
        keys: Interval::prefix(prefix),
        at: Timestamp::ZERO,
        initial: false,
        broken: None,
    }
}

fn change(world: &mut World, command: FeedCommand) {
    world.run(Kind::Hold(HoldCommand::Feed(command))).unwrap();
}

/// The owner of each feed and why it is broken, after one of two users is deleted at `version`.
fn after_deleting_a_user(version: Version) -> Vec<(String, Option<String>)> {
    let mut world = World::at_version(version);
    for user in ["ada", "bob"] {
        world.run(Kind::Access(AccessCommand::User(user.to_owned(), Edit::Create(BTreeSet::new())))).unwrap();
        change(&mut world, FeedCommand::Create(feed(user, "f", "a/")));
    }
    world.run(Kind::Access(AccessCommand::User("ada".to_owned(), Edit::Delete))).unwrap();
    world.catalog.feeds().map(|feed| (feed.name.owner.clone(), feed.broken.clone())).collect()
}

#[test]
fn deleting_a_user_breaks_its_feeds_and_a_log_of_0_8_still_deletes_them() {
    let broken = ("ada".to_owned(), Some("its user was deleted".to_owned()));
    let kept = ("bob".to_owned(), None);
    assert_eq!(after_deleting_a_user(features::FEEDS_OUTLIVE_USERS), [broken, kept.clone()]);
    assert_eq!(after_deleting_a_user(features::BASELINE), [kept]);
}

#[test]
fn a_new_feed_may_replace_another_users_with_its_name_and_keys_or_with_unknown_keys() {
    let mut world = World::stable();
    change(&mut world, FeedCommand::Create(feed("ada", "f", "a/")));
    change(&mut world, FeedCommand::Inherit(vec![feed("ada", "restored", "").name]));
    let may_replace = |world: &World, new: Feed| {
        let feeds: Vec<Arc<Feed>> = world.catalog.feeds().cloned().collect();
        new.may_replace_one_of(&feeds)
    };
    assert!(may_replace(&world, feed("bob", "f", "a/")));
    assert!(may_replace(&world, feed("", "f", "a/")));
    assert!(may_replace(&world, feed("bob", "restored", "b/")));
    assert!(!may_replace(&world, feed("bob", "g", "a/")));
    assert!(!may_replace(&world, feed("bob", "f", "b/")));
    assert!(!may_replace(&world, Feed { keyspace: KeyspaceId(1), ..feed("bob", "f", "a/") }));

    change(&mut world, FeedCommand::Create(feed("", "f", "a/")));
    assert!(!may_replace(&world, feed("bob", "f", "a/")), "it gets the feed without an owner");
}
