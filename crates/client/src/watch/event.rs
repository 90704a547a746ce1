use bytes::Bytes;
use drover_types::{Entry, Timestamp, Versioned};
use drover_wire::decode_version;
use drover_wire::proto::v1;

use super::WatchPosition;

/// Consecutive events of a watch. A transaction is never divided between batches.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WatchBatch {
    /// Ordered by timestamp, then expiries before writes, then by key. Initial rows are ordered by key alone.
    pub events: Vec<WatchEvent>,
    /// Exactly the events up to this timestamp have been returned. Zero while the initial scan is incomplete.
    pub resolved_ts: Timestamp,
    /// What to save, to [resume](super::WatchQuery::resume) after this batch. `None` while the initial scan is
    /// incomplete.
    pub position: Option<WatchPosition>,
}

/// What happened to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// It had a value at the start of the watch.
    Initial,
    /// It was written.
    Put,
    /// It was deleted, whether or not it had a value.
    Delete,
    /// Its value expired.
    Expire,
}

impl EventKind {
    /// The name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            EventKind::Initial => "initial",
            EventKind::Put => "put",
            EventKind::Delete => "delete",
            EventKind::Expire => "expire",
        }
    }
}

/// One change to one key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WatchEvent {
    /// What happened.
    pub kind: EventKind,
    /// The key.
    pub key: Bytes,
    /// The commit timestamp, or the time of the expiry.
    pub timestamp: Timestamp,
    /// The key's value after the event.
    pub version: Option<Versioned>,
    /// Its value just before, if it had one and the query [asks for it](super::WatchQuery::previous).
    pub previous: Option<Versioned>,
}

impl WatchEvent {
    pub(super) fn initial(Entry { key, version }: Entry) -> Self {
        Self { kind: EventKind::Initial, key, timestamp: version.commit_ts, version: Some(version), previous: None }
    }

    pub(crate) fn decode(event: v1::WatchEvent) -> Self {
        Self {
            kind: if event.version.is_some() { EventKind::Put } else { EventKind::Delete },
            key: event.key,
            timestamp: Timestamp::from_raw(event.commit_ts),
            version: event.version.map(decode_version),
            previous: event.previous.map(decode_version),
        }
    }
}
