//! Feeds: named watches whose history the groups keep (`docs/internals/design/0059-feeds.md`).
//!
//! The catalog has a feed's definition, and a timestamp that trails its position. The position itself is a row in
//! [`KeyspaceId::FEEDS`], so that a transaction can change it.

use std::sync::Arc;

use drover_types::{Interval, KeyspaceId, Timestamp};

use crate::Catalog;
use crate::access::check_name;

/// Maximum number of feeds, broken ones included.
pub const MAX_FEEDS: usize = 1_024;
/// Maximum number of feeds of one user.
pub const MAX_FEEDS_PER_USER: usize = 32;
/// Every leader reads all feeds before it raises a safe point, so their bounds are shorter than keys.
const MAX_BOUND_BYTES: usize = 1 << 10;

/// Identifies a feed to its users.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeedName {
    /// The user that it belongs to. Empty if it was created without credentials.
    pub owner: String,
    /// Unique among the owner's feeds.
    pub name: String,
}

/// A feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Feed {
    /// Its owner and name.
    pub name: FeedName,
    /// Random, so that no position or token of an earlier feed with this name applies to it.
    pub id: u64,
    /// The keyspace of `keys`, or [`KeyspaceId::FEEDS`] for the feed of another cluster.
    pub keyspace: KeyspaceId,
    /// The user keys that it reports.
    pub keys: Interval,
    /// The oldest snapshot that the groups keep for it. It is never above the position.
    pub at: Timestamp,
    /// Whether it begins with the rows at its creation.
    pub initial: bool,
    /// Why it cannot continue. A broken feed keeps nothing but its name, until it is dropped.
    pub broken: Option<String>,
}

/// One feed's state, as the default group's leader has read it from the feed's row and its groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedUpdate {
    /// See [`Feed::id`].
    pub id: u64,
    /// The timestamp of its position.
    pub at: Timestamp,
    /// Why it cannot continue.
    pub broken: Option<String>,
}

/// Changes the feeds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FeedCommand {
    /// Creates a feed, unless its name is taken. It starts at the floor if that has passed [`Feed::at`].
    Create(Feed),
    /// Deletes a feed.
    Drop(FeedName),
    /// Raises the timestamps of feeds, or marks them as broken.
    Update(Vec<FeedUpdate>),
    /// Adds the feeds of another cluster as broken ones. On a standby, they replace all others.
    Inherit(Vec<FeedName>),
}

impl Feed {
    /// Whether one of `feeds` has this feed's name, keyspace and range. Its consumer has then probably moved to another
    /// user, and a new feed would skip changes. The range of another cluster's feed is unknown, so there the name
    /// suffices.
    ///
    /// A feed without an owner passes to the creator with its position, so then nothing is missed.
    pub fn may_replace_one_of(&self, feeds: &[Arc<Feed>]) -> bool {
        let has_same_keys = |other: &Feed| other.keyspace == self.keyspace && other.keys == self.keys;
        let mut namesakes = feeds.iter().filter(|other| other.name.name == self.name.name && other.name != self.name);
        if namesakes.clone().any(|other| other.name.owner.is_empty() && has_same_keys(other)) {
            return false;
        }
        namesakes.any(|other| has_same_keys(other) || other.keyspace == KeyspaceId::FEEDS)
    }
}

impl FeedName {
    /// Checks the length and the characters of both parts.
    ///
    /// # Errors
    /// What a name must look like.
    pub fn check(&self) -> Result<(), String> {
        check_name("feed", &self.name)?;
        if self.owner.is_empty() { Ok(()) } else { check_name("user", &self.owner) }
    }
}

impl FeedCommand {
    pub(crate) fn check(&self) -> Result<(), String> {
        match self {
            Self::Create(Feed { name, keys, .. }) => {
                if keys.start().len().max(keys.end().as_key().map_or(0, |end| end.len())) > MAX_BOUND_BYTES {
                    return Err(format!("the bounds of a feed's range have at most {MAX_BOUND_BYTES} bytes"));
                }
                name.check()
            }
            Self::Drop(name) => name.check(),
            Self::Update(_) => Ok(()),
            Self::Inherit(names) if names.len() > MAX_FEEDS => Err(format!("a cluster has at most {MAX_FEEDS} feeds")),
            Self::Inherit(names) => names.iter().try_for_each(FeedName::check),
        }
    }
}

impl Catalog {
    /// The feeds, ordered by owner and name.
    pub fn feeds(&self) -> impl Iterator<Item = &Arc<Feed>> {
        self.contents.iter().flat_map(|contents| contents.holds.feeds.values())
    }
}
