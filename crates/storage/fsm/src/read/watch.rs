//! Reads the events of watched spans. A span is resolved up to a timestamp exactly if a scan at it would succeed.

use std::sync::Arc;

use drover_guards::{self as guards, Guard};
use drover_sort::{ScratchDir, ScratchSpace};
use drover_types::watch::{Event, Position, SpanPage, SpanRead};
use drover_types::{Error, LogicalKey, NodeId, Reason, Timestamp};

use super::{Admitted, Walk};
use crate::cell::View;
use crate::error::ReadError;
use crate::gate::conditions::live;
use crate::handle::FsmHandle;
use crate::watch::{Listing, Segment, WalkResult};

/// A span within these limits is faster to walk than to find among all recent writes.
const TINY_SPAN_ROWS: u64 = 16;
const TINY_SPAN_BYTES: u64 = 64 << 10;
/// A walk within these limits is part of the read.
const SHORT_WALK_ROWS: u64 = 256;
const SHORT_WALK_BYTES: u64 = 1 << 20;
/// A short walk may read this many recent writes although it cannot keep them all. The next one reads the rest again.
const MAX_REREAD_ROWS: u64 = 32_768;

/// The result of reading one span.
#[derive(Debug)]
pub enum SpanOutcome {
    /// The events.
    Page(SpanPage),
    /// The caller should run this walk, give its result to the index, and read again.
    NeedWalk(Box<Walk>),
    /// Another caller is walking the span.
    Walking,
}

/// A read that has taken its view and consulted the index, but has not touched the store.
pub struct WatchRead<'a> {
    fsm: &'a FsmHandle,
    view: View,
    spans: &'a [SpanRead],
    listings: Vec<Result<(Listing, Timestamp), ReadError>>,
}

impl FsmHandle {
    /// Begins to read `spans`, and subscribes `node` to them if there is one.
    pub fn watch<'a>(&'a self, node: Option<NodeId>, spans: &'a [SpanRead]) -> WatchRead<'a> {
        let view = self.view();
        let listings = spans.iter().map(|span| {
            let admitted = Admitted::check(&view, &span.interval, Some(span.observed), None)?;
            self.watch_index().subscribe(node, span, admitted.owned).map_err(ReadError::Failed)
        });
        WatchRead { fsm: self, listings: listings.collect(), view, spans }
    }
}

impl WatchRead<'_> {
    /// The numbers of keys and of intervals that [`WatchRead::run`] reads. A scratch file counts as an interval.
    pub fn work(&self) -> (usize, usize) {
        let lock_scans = if self.view.state.locks > 0 { self.spans.len() } else { 0 };
        self.listings.iter().flatten().fold((0, lock_scans), |(keys, intervals), (listing, _)| match listing {
            Listing::Known(segment) => (keys + segment.positions.len(), intervals),
            Listing::Walking => (keys, intervals),
            Listing::Spilled(_) | Listing::Unknown => (keys, intervals + 1),
        })
    }

    /// Reads each span. A walk that it returns keeps up to `walk_bytes` in memory, and the rest in `scratch`.
    pub fn run(mut self, walk_bytes: usize, scratch: &Arc<ScratchSpace>) -> Vec<Result<SpanOutcome, ReadError>> {
        let listings = std::mem::take(&mut self.listings);
        let outcomes = self.spans.iter().zip(listings).map(|(span, listed)| {
            let (listing, newest) = listed?;
            self.span(span, listing, newest, walk_bytes, scratch)
        });
        outcomes.collect()
    }

    fn span(
        &self,
        read: &SpanRead,
        listing: Listing,
        newest: Timestamp,
        walk_bytes: usize,
        scratch: &Arc<ScratchSpace>,
    ) -> Result<SpanOutcome, ReadError> {
        let admitted = Admitted::check(&self.view, &read.interval, Some(read.observed), None)?;
        if read.from.ts <= read.through && guards::on(Guard::WatchWaitsForLocks) {
            admitted.interval_unlocked(read.through)?;
        }
        let need_walk = |dir| SpanOutcome::NeedWalk(Box::new(Walk::new(read, walk_bytes, dir)));
        let segment = match listing {
            Listing::Known(segment) => segment,
            Listing::Spilled(spilled) => match spilled.list(read) {
                Ok(segment) => segment,
                Err(error) => {
                    tracing::warn!(%error, "failed to read a scratch file; no event is lost, but its walk repeats");
                    self.fsm.watch_index().discard(&read.interval, &spilled);
                    // A walk in memory advances the reader even if every file fails.
                    return Ok(need_walk(None));
                }
            },
            Listing::Walking => return Ok(SpanOutcome::Walking),
            Listing::Unknown => match self.short_walk(read, walk_bytes)? {
                Some(segment) => segment,
                // Start over, so that a queued walk holds no positions.
                None => {
                    let dir = ScratchDir { space: Arc::clone(scratch), path: self.fsm.shared.dir.temporary_dir() };
                    return Ok(need_walk(Some(dir)));
                }
            },
        };
        // The list is complete, so only its versions must still be kept. An idle watch survives any safe point.
        let oldest = segment.positions.first().map(Position::resolved);
        let page = fetch(&admitted, read, segment, newest);
        if let Some(oldest) = oldest {
            admitted.retains(oldest, |owned| owned.history_start)?;
            self.fsm.recheck_snapshot(&read.interval, oldest)?;
        }
        page.map(SpanOutcome::Page)
    }

    fn short_walk(&self, read: &SpanRead, walk_bytes: usize) -> Result<Option<Segment>, ReadError> {
        let mut walk = Walk::new(read, walk_bytes.min(SHORT_WALK_BYTES as usize), None);
        if let Some(segment) = walk.step_in(self.fsm, &self.view, TINY_SPAN_ROWS, TINY_SPAN_BYTES)? {
            return Ok(Some(segment));
        }
        walk.list_recent(&self.view)?;
        let segment = walk.step_in(self.fsm, &self.view, SHORT_WALK_ROWS, SHORT_WALK_BYTES)?;
        let is_partial = segment.as_ref().is_some_and(|segment| segment.end < Position::after(read.through));
        if is_partial && walk.visited_rows() > MAX_REREAD_ROWS {
            return Ok(None);
        }
        // The events may take many pages.
        if let Some(segment) = segment.as_ref().filter(|segment| segment.positions.len() as u64 > TINY_SPAN_ROWS)
            && self.fsm.watch_index().begin_walk(&read.interval)
        {
            self.fsm.watch_index().end_walk(&read.interval, Some(WalkResult::InMemory(segment.clone())));
        }
        Ok(segment)
    }
}

fn fetch(admitted: &Admitted<'_>, read: &SpanRead, segment: Segment, newest: Timestamp) -> Result<SpanPage, ReadError> {
    let mut events = Vec::new();
    let mut bytes = 0;
    for position in segment.positions {
        if read.max_bytes == 0 {
            return Ok(SpanPage { events, next: position, next_bytes: 0, newest });
        }
        let event = event(admitted, position, read.previous)?;
        bytes += event.bytes();
        if bytes > read.max_bytes {
            return Ok(SpanPage { events, next_bytes: event.bytes(), next: event.position, newest });
        }
        events.push(event);
    }
    Ok(SpanPage { events, next: segment.end, next_bytes: 0, newest })
}

fn event(admitted: &Admitted<'_>, position: Position, with_previous: bool) -> Result<Event, ReadError> {
    let missing = || {
        let message = format!("an indexed version at {} is not stored; nothing happened", position.ts);
        ReadError::Failed(Error::definite(Reason::Internal, message))
    };
    let shard = admitted.owned.iter().find(|owned| owned.interval.contains(&position.key)).ok_or_else(missing)?.shard;
    let key = LogicalKey::plain(position.key.clone());
    let visible = |at| admitted.view.snapshot.visible(shard, &key, at);
    let stored = visible(position.ts)?.filter(|(commit_ts, _)| *commit_ts == position.ts).ok_or_else(missing)?;
    let previous = if with_previous { live(visible(position.resolved())?, position.ts) } else { None };
    Ok(Event { version: live(Some(stored), position.ts), previous, position })
}
