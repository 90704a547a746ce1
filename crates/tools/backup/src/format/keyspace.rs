//! A named keyspace, as a backup records it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::served::{Revisions, Served};
use super::text;

/// What it takes to create a keyspace again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keyspace {
    pub name: String,
    /// Distinguishes the keyspaces of one chain that had the same name. A restore or a standby gets a new id.
    pub(crate) id: u32,
    /// The prefix of `default` that it was created from, or empty.
    #[serde(with = "text")]
    pub prefix: Bytes,
    /// Whether its adoption had not started.
    pub alias: bool,
    /// Whether `default` refuses the prefix.
    pub refuse: bool,
    /// The keys that divide it into spans.
    #[serde(with = "text")]
    pub(crate) splits: Vec<Bytes>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) served: Option<Served>,
}

impl Keyspace {
    /// Whether `default` shows its keys too.
    pub(crate) fn is_forwarded(&self) -> bool {
        !self.prefix.is_empty() && !self.refuse
    }

    /// Whether it has taken keys out of `default`'s storage, so that dropping it deletes them.
    pub(crate) fn is_adopted(&self) -> bool {
        !self.prefix.is_empty() && !self.alias
    }

    /// Whether one cluster cannot have both.
    pub(crate) fn excludes(&self, other: &Self) -> bool {
        let covers = |one: &Self, other: &Self| !one.prefix.is_empty() && other.prefix.starts_with(&one.prefix);
        self.name == other.name || covers(self, other) || covers(other, self)
    }

    pub(crate) fn revisions(&self) -> Option<Revisions> {
        self.served.as_ref()?.revisions
    }
}
