//! Merges the parts of a round, and sizes the next round.

use drover_guards::{self as guards, Guard};
use drover_types::Timestamp;
use drover_types::revert_marker::RevertMarker;
use drover_types::watch::{Event, Position, SpanPage};
use tokio::sync::OwnedSemaphorePermit;

/// What a part may return at least. Idle ranges reserve this much.
const MIN_PART_BYTES: usize = 8 << 10;
/// What a part may return at most, unless one event is larger.
const MAX_PART_BYTES: usize = 1 << 20;
/// Shared by the parts of a round.
const MAX_ROUND_BYTES: usize = 8 << 20;

/// What a round reserves. Its size is unknown beforehand, so this follows the last round.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct PageSize {
    /// The size of the last page, with the event that did not fit.
    pub last_bytes: usize,
    /// The size of the event at the cursor, if it is known.
    pub first_bytes: usize,
}

impl PageSize {
    /// The limit for one of `parts` parts.
    pub(super) fn part_bytes(self, parts: usize, contains_cursor: bool) -> usize {
        let usual =
            self.last_bytes.saturating_mul(4).min(MAX_ROUND_BYTES / parts).clamp(MIN_PART_BYTES, MAX_PART_BYTES);
        if contains_cursor { usual.max(self.first_bytes) } else { usual }
    }
}

/// All events of a range from a round's start up to `next`.
#[derive(Debug)]
pub(super) struct Page {
    pub events: Vec<Event>,
    pub next: Position,
    pub next_size: PageSize,
    _memory: OwnedSemaphorePermit,
}

impl Page {
    /// Keeps what `merged` needs of `memory`, and returns the rest.
    pub(super) fn new(merged: SpanPage, mut memory: OwnedSemaphorePermit) -> Self {
        let SpanPage { events, next, next_bytes, .. } = merged;
        let bytes = events.iter().map(Event::bytes).sum();
        drop(memory.split(memory.num_permits().saturating_sub(bytes)));
        let next_size = PageSize { last_bytes: bytes + next_bytes, first_bytes: next_bytes };
        Self { events, next: next.detached(), next_size, _memory: memory }
    }
}

/// Merges pages of user keys up to the lowest position that all have reached.
pub(super) fn merge(parts: Vec<SpanPage>, through: Timestamp) -> SpanPage {
    let mut merged = SpanPage { events: Vec::new(), next: Position::after(through), next_bytes: 0, newest: through };
    for part in parts {
        if part.next < merged.next && guards::on(Guard::WatchWaitsForAllParts) {
            merged.next = part.next;
            merged.next_bytes = part.next_bytes;
        }
        merged.newest = merged.newest.max(part.newest);
        merged.events.extend(part.events);
    }
    merged.events.retain(|event| event.position < merged.next);
    // A revert marker is no key of the application.
    merged.events.retain(|event| event.version.is_some() || RevertMarker::parse(&event.position.key).is_none());
    merged.events.sort_by(|a, b| a.position.cmp(&b.position));
    merged
}
