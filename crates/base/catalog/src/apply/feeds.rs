//! Applies the commands on feeds, and the checks that protect feeds from other commands.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use drover_types::{Interval, KeyspaceId, Timestamp};

use super::keyspaces::refuse;
use super::{AuditNote, Evaluator, Plan};
use crate::feed::{Feed, FeedCommand, FeedName, FeedUpdate, MAX_FEEDS, MAX_FEEDS_PER_USER};
use crate::keyspace::Keyspace;
use crate::{CatalogChange, CatalogRefusal, CatalogReply, CatalogRow, RowKey, features};

impl Evaluator<'_> {
    pub(super) fn feed(&self, command: &FeedCommand) -> Result<Plan, CatalogRefusal> {
        let feeds = &self.contents.holds.feeds;
        let (rows, note) = match command {
            FeedCommand::Create(feed) if feeds.contains_key(&feed.name) => (Vec::new(), None),
            FeedCommand::Create(feed) => (self.create_feed(feed)?, Some(note("create-feed", &feed.name))),
            FeedCommand::Drop(name) if feeds.contains_key(name) => (vec![delete(name)], Some(note("drop-feed", name))),
            FeedCommand::Drop(_) => (Vec::new(), None),
            FeedCommand::Update(updates) => (self.update_feeds(updates), None),
            FeedCommand::Inherit(names) => (self.inherit_feeds(names)?, None),
        };
        let mut plan = self.hold_plan(self.gc_floor(), CatalogReply::Done { changed: !rows.is_empty() }, note);
        plan.rows.extend(rows);
        Ok(plan)
    }

    fn create_feed(&self, new: &Feed) -> Result<Vec<CatalogChange>, CatalogRefusal> {
        let feeds = &self.contents.holds.feeds;
        let owner = &new.name.owner;
        if !owner.is_empty() && feeds.keys().filter(|name| name.owner == *owner).count() >= MAX_FEEDS_PER_USER {
            return refuse(format!("user {owner} has {MAX_FEEDS_PER_USER} feeds, which is the limit; drop one first"));
        }
        // A feed that was created without credentials passes to the first user that opens it. Creating a new feed
        // instead would skip the changes since the old one's position.
        let ownerless = feeds.get(&FeedName { owner: String::new(), name: new.name.name.clone() });
        if let Some(old) = ownerless.filter(|old| (old.keyspace, &old.keys) == (new.keyspace, &new.keys)) {
            return Ok(vec![delete(&old.name), put(Feed { name: new.name.clone(), ..Feed::clone(old) })]);
        }
        check_count(feeds.len() + 1)?;
        Ok(vec![put(Feed { at: new.at.max(self.gc_floor()), ..new.clone() })])
    }

    fn update_feeds(&self, updates: &[FeedUpdate]) -> Vec<CatalogChange> {
        let by_id: BTreeMap<_, _> = updates.iter().map(|update| (update.id, update)).collect();
        let updated = self.live_feeds().filter_map(|old| {
            let FeedUpdate { at, broken, .. } = by_id.get(&old.id)?;
            Some(put(Feed { at: old.at.max(*at), broken: broken.clone(), ..old.clone() }))
        });
        updated.collect()
    }

    fn inherit_feeds(&self, names: &[FeedName]) -> Result<Vec<CatalogChange>, CatalogRefusal> {
        let feeds = &self.contents.holds.feeds;
        let names = BTreeSet::from_iter(names);
        let is_standby = self.contents.keyspaces.standby().is_some();
        let dropped = Vec::from_iter(feeds.keys().filter(|name| is_standby && !names.contains(name)).map(delete));
        let added = Vec::from_iter(names.into_iter().filter(|name| !feeds.contains_key(name)).map(|name| {
            put(Feed {
                name: name.clone(),
                id: 0,
                keyspace: KeyspaceId::FEEDS,
                keys: Interval::all(),
                at: Timestamp::new(self.now, 0),
                initial: false,
                broken: Some("its position was in the cluster from which this one was restored or promoted".to_owned()),
            })
        }));
        check_count(feeds.len() + added.len() - dropped.len())?;
        Ok([dropped, added].concat())
    }

    /// Breaks the feeds of a deleted user. A later user of that name must not get their changes, and their consumer must
    /// not start again at the present without noticing.
    pub(super) fn end_feeds_of(&self, user: &str) -> Vec<CatalogChange> {
        if !self.contents.at_least(features::FEEDS_OUTLIVE_USERS) {
            return self.contents.holds.feeds.keys().filter(|name| name.owner == user).map(delete).collect();
        }
        let broken = |feed: &Feed| put(Feed { broken: Some("its user was deleted".to_owned()), ..feed.clone() });
        self.live_feeds().filter(|feed| feed.name.owner == user).map(broken).collect()
    }

    /// An adoption copies no history from below the floor, so it would break a feed that still needs some.
    pub(super) fn check_feeds_allow_adoption(&self, keyspace: &Keyspace) -> Result<(), CatalogRefusal> {
        let reads_it = |feed: &Feed| match feed.keyspace {
            KeyspaceId::DEFAULT => keyspace.fallback().is_some_and(|prefix| prefix.overlaps(&feed.keys)),
            KeyspaceId(id) => id == keyspace.id,
        };
        let Some(feed) = self.live_feeds().find(|feed| feed.at < self.gc_floor() && reads_it(feed)) else {
            return Ok(());
        };
        refuse(format!(
            "feed {} needs older changes than an adoption copies; let its consumer catch up, or drop it (see `drover \
             feed list`)",
            feed.name.name
        ))
    }

    fn live_feeds(&self) -> impl Iterator<Item = &Feed> {
        self.contents.holds.feeds.values().map(Arc::as_ref).filter(|feed| feed.broken.is_none())
    }
}

fn check_count(count: usize) -> Result<(), CatalogRefusal> {
    if count <= MAX_FEEDS {
        return Ok(());
    }
    refuse(format!("a cluster has at most {MAX_FEEDS} feeds; drop some from `drover feed list` first"))
}

fn put(feed: Feed) -> CatalogChange {
    CatalogChange::Put(CatalogRow::Feed(Arc::new(feed)))
}

fn delete(name: &FeedName) -> CatalogChange {
    CatalogChange::Delete(RowKey::Feed(name.clone()))
}

fn note(action: &'static str, FeedName { owner, name }: &FeedName) -> AuditNote {
    let details = if owner.is_empty() { "without an owner".to_owned() } else { format!("of user {owner}") };
    AuditNote { action, subject: format!("feed {name}"), details }
}
