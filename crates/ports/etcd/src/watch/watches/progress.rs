//! Answers progress requests.
//!
//! The client resumes every watch of the stream after the response's revision. So all watches must have sent their
//! events up to it, and none a later one. The watches advance independently, and it takes up to two rounds to align them:
//!
//! 1. Wait until all watches reach the request's revision. That suffices for one watch, and for a quiet stream.
//! 2. Wait until all reach the highest revision that any has sent, and hold back later events meanwhile.
//!
//! A hold that lasts too long or grows too large returns to the first round, so an unavailable range delays the events of
//! the others only once.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use prost::Message;

use super::{Command, NO_WATCH, NativeId, Update, Watches, revision_of};

/// The limit on pending progress requests. A further one replaces the last, and they share a response.
const MAX_REQUESTS: usize = 128;
/// How long events may be held back. This also breaks the deadlock in which held updates take the memory that the
/// lagging watches need.
pub(super) const HOLD_TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const HOLD_BYTES: usize = 4 << 20;

#[derive(Default)]
pub(super) struct Progress {
    /// For each pending request, the lowest revision that its response may have.
    requests: VecDeque<i64>,
    /// The revision of the current round.
    target: i64,
    /// The watches that the round waits for.
    behind: BTreeSet<NativeId>,
    hold: Option<Hold>,
}

/// The updates beyond the round's target revision, which are held back during the second round.
struct Hold {
    until: Instant,
    updates: Vec<Update>,
    bytes: usize,
}

impl Progress {
    pub(super) fn request(&mut self, revision: i64) {
        self.requests.truncate(MAX_REQUESTS - 1);
        self.requests.push_back(revision);
    }

    pub(super) fn holds_until(&self) -> Option<Instant> {
        self.hold.as_ref().map(|hold| hold.until)
    }

    pub(super) fn holds_updates(&self) -> bool {
        self.hold.as_ref().is_some_and(|hold| !hold.updates.is_empty())
    }

    /// Returns the part of an update to deliver now.
    pub(super) fn admit(&mut self, mut update: Update) -> Update {
        if update.resolved >= self.target {
            self.behind.remove(&update.native);
        }
        let Some(hold) = self.hold.as_mut().filter(|_| update.resolved > self.target) else { return update };
        let events = update.events.split_off(update.events.partition_point(|event| revision_of(event) <= self.target));
        hold.bytes += events.iter().map(Message::encoded_len).sum::<usize>();
        hold.updates.push(Update { events, ..update });
        Update { resolved: self.target, ..update }
    }
}

impl Watches {
    pub(super) fn answer_progress(&mut self, now: Instant) {
        while let Some(&wanted) = self.progress.requests.front().filter(|_| self.progress.behind.is_empty()) {
            match self.running.values().map(|watch| watch.resolved).min() {
                // etcd does not respond on a stream without watches.
                None => self.progress.requests.clear(),
                Some(resolved) if resolved >= wanted.max(self.announced) => {
                    self.broadcast(resolved);
                    self.release(now);
                }
                // A watch has started during the hold.
                Some(_) if self.progress.hold.is_some() => self.release(now),
                Some(resolved) if resolved < wanted => self.start_round(wanted),
                Some(_) => {
                    self.start_round(self.announced);
                    self.progress.hold = Some(Hold { until: now + HOLD_TIMEOUT, updates: Vec::new(), bytes: 0 });
                }
            }
        }
        if self.progress.hold.as_ref().is_some_and(|hold| now >= hold.until || hold.bytes > HOLD_BYTES) {
            self.release(now);
        }
    }

    /// Stops waiting for a watch that ends. Its held events precede its last response.
    pub(super) fn leave_round(&mut self, native: NativeId, now: Instant) {
        self.progress.behind.remove(&native);
        self.release(now);
    }

    fn start_round(&mut self, target: i64) {
        let behind = self.running.iter().filter(|(_, watch)| watch.resolved < target).map(|(native, _)| *native);
        self.progress.target = target;
        self.progress.behind = behind.collect();
        self.commands.extend(self.progress.behind.iter().copied().map(Command::Resolve));
    }

    /// Answers the progress requests that `revision` satisfies. As in etcd, they get no response while a watch waits
    /// for a future revision.
    fn broadcast(&mut self, revision: i64) {
        let answered = self.progress.requests.iter().take_while(|wanted| **wanted <= revision).count();
        self.progress.requests.drain(..answered);
        if self.running.values().all(|watch| watch.options.accepts_progress(revision)) {
            self.announced = revision;
            for _ in 0..answered {
                self.respond(NO_WATCH, revision);
            }
        }
    }

    fn release(&mut self, now: Instant) {
        for update in self.progress.hold.take().into_iter().flat_map(|hold| hold.updates) {
            self.deliver(update, now);
        }
    }
}
