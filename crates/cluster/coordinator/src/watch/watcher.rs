//! One watch's cursor.

use std::sync::Arc;

use drover_types::watch::{Event, Position};
use drover_types::{Error, Timestamp};
use tokio::sync::watch;

use super::broadcast::{Broadcast, SharedRound, WatchSpec};
use super::hub::Hub;
use super::page::{Page, PageSize};

/// Delivers every version of a range once, in order. It reads only when [`Watcher::read_more`] is called.
pub struct Watcher {
    hub: Arc<Hub>,
    broadcast: Arc<Broadcast>,
    target: watch::Receiver<Timestamp>,
    /// A timestamp to reach whatever the broadcast's target.
    wanted: Option<Timestamp>,
    /// Everything below is consumed.
    cursor: Position,
    last_event_ts: Timestamp,
    size: PageSize,
    state: State,
}

enum State {
    Idle,
    Reading(SharedRound),
    /// A page, and the index of the event at the cursor.
    Holding(Arc<Page>, usize),
}

impl Watcher {
    pub(super) fn new(hub: Arc<Hub>, broadcast: Arc<Broadcast>, after: Timestamp, now: Timestamp) -> Self {
        Self {
            hub,
            target: broadcast.target.subscribe(),
            broadcast,
            // Even a watch from now needs a first round, which subscribes it.
            wanted: Some(now.max(after)),
            cursor: Position::after(after),
            last_event_ts: Timestamp::ZERO,
            size: PageSize::default(),
            state: State::Idle,
        }
    }

    /// What it watches.
    pub fn spec(&self) -> &WatchSpec {
        &self.broadcast.spec
    }

    /// Every event at or below this timestamp is consumed.
    pub fn resolved(&self) -> Timestamp {
        self.cursor.resolved()
    }

    /// Whether events above [`Watcher::resolved`] are consumed.
    pub fn is_fragment(&self) -> bool {
        self.last_event_ts > self.resolved()
    }

    /// Resolves up to the issued timestamp `at` without waiting for a hint or the timer.
    pub fn want(&mut self, at: Timestamp) {
        self.wanted = self.wanted.max(Some(at));
    }

    /// Waits until there are events, or the resolved timestamp has risen. Loses nothing if it is cancelled.
    ///
    /// # Errors
    /// If the watch cannot continue; definite.
    pub async fn read_more(&mut self) -> Result<(), Error> {
        let before = self.resolved();
        while self.resolved() == before {
            match &mut self.state {
                State::Holding(..) => break,
                State::Idle => {
                    let target = Some(*self.target.borrow_and_update()).filter(|target| *target > before);
                    match target.max(self.wanted) {
                        Some(through) => {
                            let round = self.broadcast.round(&self.hub, &self.cursor, through.max(before), self.size);
                            self.state = State::Reading(round);
                        }
                        None => self.target.changed().await.expect("the watcher keeps its broadcast"),
                    }
                }
                State::Reading(round) => {
                    let page = round.await;
                    self.state = State::Idle;
                    self.state = State::Holding(page?, 0);
                    self.consume(0);
                }
            }
        }
        Ok(())
    }

    /// The next events, if they have been read.
    pub fn events(&self) -> &[Event] {
        match &self.state {
            State::Holding(page, first) => &page.events[*first..],
            State::Idle | State::Reading(_) => &[],
        }
    }

    /// [`Watcher::events`] without a last transaction that may have more events than have been read.
    pub fn whole_events(&self) -> &[Event] {
        let State::Holding(page, _) = &self.state else { return &[] };
        let events = self.events();
        &events[..events.partition_point(|event| event.position.ts < page.next.ts)]
    }

    /// Returns to the start of a transaction that is partly consumed, and gives up all memory but the cursor.
    pub fn rewind(&mut self) {
        self.want(self.cursor.ts);
        self.cursor = Position::after(self.resolved());
        self.last_event_ts = Timestamp::ZERO;
        self.state = State::Idle;
    }

    /// Moves past the first `count` of [`Watcher::events`].
    pub fn consume(&mut self, count: usize) {
        let State::Holding(page, first) = &mut self.state else { return };
        *first += count;
        self.last_event_ts = page.events[..*first].last().map_or(self.last_event_ts, |event| event.position.ts);
        match page.events.get(*first) {
            Some(event) => self.cursor = event.position.clone(),
            None => {
                self.cursor = page.next.clone();
                self.size = page.next_size;
                self.state = State::Idle;
            }
        }
        self.wanted.take_if(|wanted| *wanted < self.cursor.ts);
    }

    /// Gives up all memory but the cursor. The next [`Watcher::read_more`] reads the same events again.
    pub fn release(&mut self) {
        if let Some((at, bytes)) = self.events().first().map(|event| (event.position.ts, event.bytes())) {
            self.want(at);
            // Its key may be stored under a longer prefix.
            self.size = PageSize { last_bytes: 0, first_bytes: bytes + drover_types::Marker::OVERHEAD_BYTES };
        }
        self.cursor = self.cursor.detached();
        self.state = State::Idle;
    }
}
