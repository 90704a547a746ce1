//! The inputs and commands of a stream's state machine.

use std::time::Duration;

use drover_types::Interval;

use crate::pb;

/// The id of a native watch. Unlike the client's ids, it is never reused, so a late update reaches no later watch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NativeId(pub u64);

/// An input of the state machine. The first four come from client requests, and carry the current `revision` as read
/// after the request arrived.
#[derive(Debug)]
pub(crate) enum Input {
    Create { options: Options, source: Source, revision: i64 },
    Refuse { reason: String, revision: i64 },
    Cancel { id: i64, revision: i64 },
    Progress { revision: i64 },
    Update(Update),
    End(NativeId, End),
    Timer,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Options {
    /// The watch id. Zero in a request asks the server to assign one.
    pub id: i64,
    /// The first revision, or zero to start after the current one.
    pub start: i64,
    pub puts: bool,
    pub deletes: bool,
    pub notifies: bool,
    pub fragments: bool,
}

#[derive(Debug)]
pub(crate) enum Source {
    /// Stored keys, and whether their events have `prev_kv`.
    Keys { keys: Interval, previous: bool },
    /// Like `Keys`, but the `events` from the start to the current revision are already known, so no history is needed.
    Unchanged { keys: Interval, previous: bool, events: Vec<pb::Event> },
    /// The start revision is compacted. The value is the `compact_revision` to report.
    Compacted(i64),
}

/// The next events of a native watch, complete up to the revision `resolved`. A watch's first update has no events.
#[derive(Debug)]
pub(crate) struct Update {
    pub native: NativeId,
    pub events: Vec<pb::Event>,
    pub resolved: i64,
}

#[derive(Debug)]
pub(crate) enum End {
    /// With the `compact_revision`.
    Compacted(i64),
    /// With the `cancel_reason`.
    Failed(String),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// Starts a native watch after the revision `after`, which is at most the current `revision`.
    Create { native: NativeId, keys: Interval, previous: bool, progress: Duration, after: i64, revision: i64 },
    /// Ends a watch. Its queued updates still arrive.
    Cancel(NativeId),
    /// Asks for an update whose `resolved` is at least the current revision.
    Resolve(NativeId),
}
