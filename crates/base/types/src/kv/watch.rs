//! What a watching node asks a group's leader. Only nodes use these types, so any release may change them.

use bytes::Bytes;

use crate::{CatalogVersion, Interval, NodeId, Timestamp, Versioned};

/// What an event costs besides its key and values. An upper bound on its tags, lengths and timestamps.
pub const EVENT_OVERHEAD_BYTES: usize = 96;

/// A place in the order of events: by commit timestamp, then by key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub ts: Timestamp,
    pub key: Bytes,
}

impl Position {
    /// The lowest position above every event at `ts`.
    pub fn after(ts: Timestamp) -> Self {
        Self { ts: ts.next().unwrap_or(Timestamp::MAX), key: Bytes::new() }
    }

    /// The highest timestamp whose events all lie below this position.
    pub fn resolved(&self) -> Timestamp {
        self.ts.prev().unwrap_or_default()
    }

    /// A copy that does not keep the message that the key came from in memory.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self { ts: self.ts, key: Bytes::copy_from_slice(&self.key) }
    }
}

/// One version of a watched key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    pub position: Position,
    /// `None` for a deletion.
    pub version: Option<Versioned>,
    /// The live value that it replaced, if requested.
    pub previous: Option<Versioned>,
}

impl Event {
    /// What it counts against credits and buffers.
    pub fn bytes(&self) -> usize {
        let values: usize = self.version.iter().chain(&self.previous).map(|version| version.value.len()).sum();
        self.position.key.len() + values + EVENT_OVERHEAD_BYTES
    }
}

/// The name under which a node wants hints. Ranges that share one only cause each other needless reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Topic(pub u64);

impl Topic {
    /// Whether [`crate::ReadOp::WatchAhead`] reads the topic's spans. The lowest bit says so.
    pub fn reads_ahead(self) -> bool {
        self.0 & 1 == 1
    }

    /// Sets or clears that bit.
    #[must_use]
    pub fn with_read_ahead(self, reads_ahead: bool) -> Self {
        Self((self.0 & !1) | u64::from(reads_ahead))
    }
}

/// Reads the events of a span of route keys, and subscribes the node to its hints for a while.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpanRead {
    pub interval: Interval,
    /// The version of the map that translated and routed the span.
    pub observed: CatalogVersion,
    pub topic: Topic,
    /// The inclusive lower bound.
    pub from: Position,
    /// The inclusive upper bound, which the oracle has issued.
    pub through: Timestamp,
    /// Whether to read previous values.
    pub previous: bool,
    /// Limits the sum of [`Event::bytes`], even if no event fits. Zero only checks that the span can be read.
    pub max_bytes: usize,
}

/// The response to a [`SpanRead`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpanPage {
    /// All events from the lower bound up to `next`, in order.
    pub events: Vec<Event>,
    /// Where the next read starts.
    pub next: Position,
    /// The size of the event at `next` if it did not fit, otherwise zero.
    pub next_bytes: usize,
    /// The node gets a hint for every version above this timestamp.
    pub newest: Timestamp,
}

/// A request of a watching node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchOp {
    /// Reads spans, each of which succeeds or fails by itself.
    Read { node: NodeId, spans: Vec<SpanRead> },
    /// Waits briefly for hints, unless the leader has another term than `term`.
    Poll { node: NodeId, term: u64 },
}
