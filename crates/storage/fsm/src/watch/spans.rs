//! The contents of the index. Half of its memory is for new positions, of which the oldest are evicted first. The other
//! half is for the results of walks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::watch::{EVENT_OVERHEAD_BYTES, Position, SpanRead, Topic};
use drover_types::{CatalogVersion, Error, Interval, NodeId, Reason, Timestamp};

use super::WalkResult;
use super::span_table::{SpanId, SpanTable};
use super::spilled::{SPILLED_SWEEPS, Spilled, SpilledSegment};
use super::walked::Walked;

/// The number of sweeps that a subscription survives without a read.
pub const LEASE_SWEEPS: u32 = 4;
/// The memory of a span besides its bounds.
const SPAN_BYTES: usize = 512;
/// Limits the spans themselves, which outlive their watches by a lease.
const MAX_SPAN_BYTES: usize = 128 << 20;
/// Limits how long a reader blocks apply.
const MAX_LISTED: usize = 4_096;
/// One poll reads ahead at most this many spans. The node reads the others itself.
const MAX_AHEAD_SPANS: usize = 64;
/// Limits the events of one poll. A span gets at most an eighth.
const MAX_AHEAD_BYTES: usize = 512 << 10;
/// A span with longer bounds is not read ahead, because the response repeats them.
const MAX_AHEAD_BOUNDS_BYTES: usize = 2 << 10;

/// The memory of a position in a collection.
pub(crate) fn position_bytes(position: &Position) -> usize {
    position.key.len() + 128
}

/// All positions of a span in `[from, end)`, in order.
#[derive(Debug, Clone)]
pub struct Segment {
    pub(crate) from: Position,
    pub(crate) end: Position,
    pub(crate) positions: Vec<Position>,
}

impl Segment {
    /// The positions that `read` may have room for. `known` lists all from its lower bound up to `end`.
    pub(super) fn cut(read: &SpanRead, known: impl Iterator<Item = Position>, end: Position) -> Self {
        let mut positions = Vec::new();
        let mut bytes = 0;
        let from = read.from.clone();
        for position in known.take_while(|position| *position < end) {
            if bytes > read.max_bytes || positions.len() == MAX_LISTED {
                return Self { from, end: position, positions };
            }
            bytes += position.key.len() + EVENT_OVERHEAD_BYTES;
            positions.push(position);
        }
        Self { from, end, positions }
    }

    /// Keeps the first `len` positions, which must be fewer than it has.
    pub(super) fn truncate(&mut self, len: usize) {
        self.end = self.positions[len].clone();
        self.positions.truncate(len);
        self.positions.shrink_to_fit();
    }

    pub(super) fn bytes(&self) -> usize {
        self.positions.iter().chain([&self.from, &self.end]).map(position_bytes).sum()
    }
}

/// What the index knows of a read's first positions.
pub(crate) enum Listing {
    Known(Segment),
    /// They are in a file.
    Spilled(Arc<SpilledSegment>),
    /// Nothing, but a walk of the span is running.
    Walking,
    Unknown,
}

/// A node's subscription, with the options of its last read.
struct Subscriber {
    node: NodeId,
    topic: Topic,
    observed: CatalogVersion,
    previous: bool,
    /// The number of sweeps since that read.
    age: u32,
}

struct Span {
    interval: Interval,
    /// Changes whenever the group may have received versions of the span without indexing them.
    acquired: Option<CatalogVersion>,
    /// `recent` lists every version above this timestamp.
    complete_after: Timestamp,
    recent: BTreeSet<Position>,
    is_walking: bool,
    spilled: Spilled,
    subscribers: Vec<Subscriber>,
    /// The number of sweeps that have found no subscriber, since there last was one.
    idle_sweeps: u32,
    own_bytes: usize,
}

impl Span {
    /// No version of the span lies above this timestamp.
    fn newest(&self) -> Timestamp {
        self.recent.last().map_or(self.complete_after, |last| last.ts.max(self.complete_after))
    }

    fn list(&mut self, read: &SpanRead, walked: Option<&Segment>) -> Listing {
        let from = &read.from;
        let spilled = self.spilled.read(from);
        let end = Position::after(read.through);
        if *from >= end || from.ts > self.complete_after || !guards::on(Guard::WatchIndexComplete) {
            return Listing::Known(Segment::cut(read, self.recent.range(from..).cloned(), end));
        }
        match (walked, spilled) {
            (Some(Segment { positions, end: walked_to, .. }), _) => {
                let rest = &positions[positions.partition_point(|position| position < from)..];
                Listing::Known(Segment::cut(read, rest.iter().cloned(), end.min(walked_to.clone())))
            }
            (None, Some(spilled)) => Listing::Spilled(spilled),
            (None, None) if self.is_walking => Listing::Walking,
            (None, None) => Listing::Unknown,
        }
    }

    /// Ages the subscriptions and the files. Returns whether the span is still needed.
    fn sweep(&mut self) -> bool {
        self.subscribers.iter_mut().for_each(|subscriber| subscriber.age += 1);
        self.subscribers.retain(|subscriber| subscriber.age <= LEASE_SWEEPS);
        self.spilled.sweep();
        if !self.subscribers.is_empty() {
            return true;
        }
        self.idle_sweeps += 1;
        self.idle_sweeps <= SPILLED_SWEEPS && (self.is_walking || !self.spilled.is_empty())
    }
}

/// The hints that wait for one node.
#[derive(Default)]
struct Inbox {
    hints: BTreeMap<Topic, Timestamp>,
    /// The spans to read ahead, with the newest timestamp of each before it changed.
    changed: BTreeMap<(SpanId, Topic), Timestamp>,
    last_poll: u64,
}

#[derive(Default)]
pub(super) struct Spans {
    table: SpanTable,
    spans: BTreeMap<SpanId, Span>,
    last_id: u64,
    span_bytes: usize,
    /// The span of each new position, in order of insertion.
    recent_owners: VecDeque<SpanId>,
    recent_bytes: usize,
    walked: Walked,
    limit_bytes: usize,
    inboxes: BTreeMap<NodeId, Inbox>,
}

impl Spans {
    /// Every version above `start` is yet to be recorded.
    pub(super) fn subscribe(
        &mut self,
        node: Option<NodeId>,
        read: &SpanRead,
        acquired: CatalogVersion,
        start: Timestamp,
    ) -> Result<(Listing, Timestamp), Error> {
        let id = self.table.get(&read.interval).map_or_else(|| self.insert(&read.interval), Ok)?;
        let span = self.spans.get_mut(&id).expect("the table lists only existing spans");
        if span.acquired.replace(acquired) != Some(acquired) {
            span.complete_after = span.complete_after.max(start);
            span.spilled = Spilled::default();
            self.walked.remove(id);
        }
        if let Some(node) = node {
            let SpanRead { topic, observed, previous, .. } = *read;
            span.subscribers.retain(|subscriber| (subscriber.node, subscriber.topic) != (node, topic));
            span.subscribers.push(Subscriber { node, topic, observed, previous, age: 0 });
            span.idle_sweeps = 0;
        }
        Ok((span.list(read, self.walked.read(id, &read.from)), span.newest()))
    }

    fn insert(&mut self, interval: &Interval) -> Result<SpanId, Error> {
        if self.span_bytes >= MAX_SPAN_BYTES {
            let message = "too many distinct ranges of the group are watched; nothing happened, try again later";
            return Err(Error::definite(Reason::Overloaded, message));
        }
        let own_bytes = SPAN_BYTES + interval.start().len() + interval.end().as_key().map_or(0, Bytes::len);
        self.span_bytes += own_bytes;
        self.last_id += 1;
        let id = SpanId(self.last_id);
        let interval = interval.detached();
        self.table.insert(interval.clone(), id);
        let span = Span {
            interval,
            acquired: None,
            complete_after: Timestamp::ZERO,
            recent: BTreeSet::new(),
            is_walking: false,
            spilled: Spilled::default(),
            subscribers: Vec::new(),
            idle_sweeps: 0,
            own_bytes,
        };
        self.spans.insert(id, span);
        Ok(id)
    }

    /// Returns whether the version causes a hint.
    pub(super) fn record(&mut self, key: &[u8], ts: Timestamp) -> bool {
        let mut recorded = None;
        for id in self.table.containing(key) {
            let span = self.spans.get_mut(&id).expect("the table lists only existing spans");
            if ts <= span.complete_after {
                continue;
            }
            let position = recorded.get_or_insert_with(|| Position { ts, key: Bytes::copy_from_slice(key) });
            let before = span.newest();
            if span.recent.insert(position.clone()) {
                self.recent_owners.push_back(id);
                self.recent_bytes += position_bytes(position);
            }
            for Subscriber { node, topic, .. } in &span.subscribers {
                let inbox = self.inboxes.entry(*node).or_default();
                let hinted = inbox.hints.entry(*topic).or_default();
                *hinted = ts.max(*hinted);
                if topic.reads_ahead() && inbox.changed.len() < MAX_AHEAD_SPANS {
                    inbox.changed.entry((id, *topic)).or_insert(before);
                }
            }
        }
        self.evict();
        recorded.is_some()
    }

    /// Records a table file, whose versions lie in `interval` and at or below `newest`. A reader finds them by a walk.
    /// Returns whether the file causes a hint.
    pub(super) fn record_table(&mut self, interval: &Interval, newest: Timestamp) -> bool {
        let is_affected = |span: &&mut Span| span.interval.overlaps(interval) && guards::on(Guard::IngestionIsWatched);
        let mut is_hinted = false;
        for span in self.spans.values_mut().filter(is_affected) {
            span.complete_after = span.complete_after.max(newest);
            for Subscriber { node, topic, .. } in &span.subscribers {
                let hinted = self.inboxes.entry(*node).or_default().hints.entry(*topic).or_default();
                *hinted = newest.max(*hinted);
                is_hinted = true;
            }
        }
        is_hinted
    }

    pub(super) fn skip_to(&mut self, ts: Timestamp) {
        self.spans.values_mut().for_each(|span| span.complete_after = span.complete_after.max(ts));
    }

    pub(super) fn set_limit(&mut self, bytes: usize) {
        self.limit_bytes = bytes;
        self.evict();
    }

    fn evict(&mut self) {
        while self.recent_bytes > self.limit_bytes / 2
            && let Some(span) = self.recent_owners.pop_front().and_then(|id| self.spans.get_mut(&id))
            && let Some(oldest) = span.recent.pop_first()
        {
            span.complete_after = span.complete_after.max(oldest.ts);
            self.recent_bytes -= position_bytes(&oldest);
        }
        self.walked.shrink_to(self.limit_bytes / 2);
    }

    pub(super) fn idle_sweeps(&self, interval: &Interval) -> Option<u32> {
        Some(self.spans.get(&self.table.get(interval)?)?.idle_sweeps)
    }

    pub(super) fn begin_walk(&mut self, interval: &Interval) -> bool {
        let span = self.table.get(interval).and_then(|id| self.spans.get_mut(&id));
        span.is_some_and(|span| !std::mem::replace(&mut span.is_walking, true))
    }

    pub(super) fn end_walk(&mut self, interval: &Interval, result: Option<WalkResult>) {
        let Some(id) = self.table.get(interval) else { return };
        let span = self.spans.get_mut(&id).expect("the table lists only existing spans");
        span.is_walking = false;
        match result {
            Some(WalkResult::InMemory(segment)) => {
                self.walked.insert(id, segment);
                self.evict();
            }
            Some(WalkResult::Spilled(segment)) => span.spilled.insert(segment),
            None => {}
        }
    }

    pub(super) fn discard(&mut self, interval: &Interval, segment: &Arc<SpilledSegment>) {
        if let Some(span) = self.table.get(interval).and_then(|id| self.spans.get_mut(&id)) {
            span.spilled.remove(segment);
        }
    }

    pub(super) fn begin_poll(&mut self, node: NodeId) -> u64 {
        let inbox = self.inboxes.entry(node).or_default();
        inbox.last_poll += 1;
        inbox.last_poll
    }

    /// `None` if the poll should keep waiting.
    pub(super) fn take_hints(&mut self, node: NodeId, poll: u64) -> Option<Vec<(Topic, Timestamp)>> {
        match self.inboxes.get_mut(&node).filter(|inbox| inbox.last_poll == poll) {
            Some(inbox) if inbox.hints.is_empty() => None,
            Some(inbox) => Some(std::mem::take(&mut inbox.hints).into_iter().collect()),
            None => Some(Vec::new()),
        }
    }

    pub(super) fn take_reads(&mut self, node: NodeId) -> Vec<SpanRead> {
        let changed = self.inboxes.get_mut(&node).map(|inbox| std::mem::take(&mut inbox.changed)).unwrap_or_default();
        let max_bytes = MAX_AHEAD_BYTES / changed.len().max(8);
        let reads = changed.into_iter().filter_map(|((id, topic), after)| {
            let span = self.spans.get(&id).filter(|span| span.own_bytes <= SPAN_BYTES + MAX_AHEAD_BOUNDS_BYTES)?;
            let subscriber = span.subscribers.iter().find(|one| (one.node, one.topic) == (node, topic))?;
            let Subscriber { observed, previous, .. } = *subscriber;
            let interval = span.interval.clone();
            let from = Position::after(after);
            let through = span.newest();
            let read = SpanRead { interval, observed, topic, from, through, previous, max_bytes };
            // A read that may not be needed is not worth a walk.
            (span.complete_after..through).contains(&after).then_some(read)
        });
        reads.collect()
    }

    /// Returns whether any span is left.
    pub(super) fn sweep(&mut self) -> bool {
        let before = self.spans.len();
        self.walked.sweep();
        self.spans.retain(|id, span| {
            let is_needed = span.sweep();
            if !is_needed {
                self.span_bytes -= span.own_bytes;
                self.recent_bytes -= span.recent.iter().map(position_bytes).sum::<usize>();
                self.walked.remove(*id);
            }
            is_needed
        });
        if self.spans.len() < before {
            let exists = |id: &SpanId| self.spans.contains_key(id);
            self.table.retain(exists);
            self.recent_owners.retain(exists);
            self.recent_owners.shrink_to_fit();
        }
        if self.spans.is_empty() {
            self.inboxes.clear();
        }
        !self.spans.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.span_bytes + self.recent_bytes + self.walked.bytes()
    }
}
