//! What the route map keeps of a dropped keyspace that had adopted a prefix.

use bytes::Bytes;
use drover_types::{KeyspaceId, Timestamp};

/// A prefix that a drop has returned to `default`. Ordered by age.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FreedPrefix {
    /// The oldest snapshot that can be read under the prefix.
    pub oldest: Timestamp,
    /// The prefix. It is empty in an entry that replaces several old ones.
    pub prefix: Bytes,
    /// The dropped keyspace, if known. Its primary keeps the outcomes of forwarded writes until they expire.
    pub keyspace: Option<KeyspaceId>,
    /// No write with a higher `not_after` was ever recorded in that primary.
    pub records_until: Timestamp,
}

impl FreedPrefix {
    /// Creates an entry from its fields.
    pub fn new(oldest: Timestamp, prefix: Bytes, keyspace: Option<KeyspaceId>, records_until: Timestamp) -> Self {
        Self { oldest, prefix, keyspace, records_until }
    }
}
