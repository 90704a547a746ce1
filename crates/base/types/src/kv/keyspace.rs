//! What keyspaces need from a group. A group knows only route keys and map versions.

use crate::{Change, Interval};

/// A log entry that changes nothing that clients can see. Each is safe to repeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyspaceStep {
    /// Makes the owned intervals that cover this one refuse maps older than that of the request.
    RequireVersion(Interval),
    /// Writes versions with their original timestamps, regardless of floors and locks.
    Backfill(Vec<Change>),
    /// Deletes all versions. Records stay until they expire.
    Purge(Interval),
}

/// What [`crate::ReadOp::Summarize`] computes for a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Summary {
    /// The wrapping sum of the hashes of the exported versions, without the first `prefix_bytes` of each key.
    Checksum { prefix_bytes: u32 },
    /// A raw timestamp at or above the `not_after` of every idempotency record, including removed ones.
    RecordBound,
}
