//! The inputs and commands of a stream's state machine.

use drover_keys::Interval;

use crate::pb;

/// The id of a native watch. Unlike the client's ids, it is never reused, so a late update reaches no later watch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NativeId(pub u64);

/// The first four are requests. Each has the `revision` that was current after it arrived.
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
    /// Zero in a request lets the stream choose.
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
    /// Likewise, and `events` are all that happened from the start to the current revision. It needs no history.
    Unchanged { keys: Interval, previous: bool, events: Vec<pb::Event> },
    /// Only a watch from this revision on can succeed.
    Compacted(i64),
}

/// All further events of a watch up to the revision `resolved`. Its first update has none.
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
    /// Starts a watch after an issued revision, or after the current one.
    Create { native: NativeId, keys: Interval, previous: bool, after: Option<i64> },
    /// Ends a watch. Its queued updates still arrive.
    Cancel(NativeId),
    /// Asks for an update that resolves the current revision.
    Resolve(NativeId),
}
