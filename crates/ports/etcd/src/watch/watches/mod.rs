//! The watches of one stream, as a state machine.

mod messages;
mod progress;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

pub(super) use messages::{Command, End, Input, NativeId, Options, Source, Update};
use progress::Progress;
use prost::Message;

use crate::pb;
use crate::pb::event::EventType;

/// The time between the updates of an idle native watch, and so between progress notifications.
const NOTIFY_INTERVAL: Duration = Duration::from_secs(5);
/// The same for a watch without notifications. Its updates only advance the cursor at which it resumes after an outage.
const QUIET_INTERVAL: Duration = Duration::from_secs(10);
/// Tolerance for jitter: an update that arrives this much before [`NOTIFY_INTERVAL`] has passed still causes a progress
/// notification.
const NOTIFY_MARGIN: Duration = Duration::from_secs(1);
/// A fragment holds this much, or one larger event. It is etcd's default limit on requests.
const FRAGMENT_BYTES: usize = 1536 << 10;
/// The id in a refusal, and in a response to all watches.
const NO_WATCH: i64 = -1;

#[derive(Default)]
pub(super) struct Watches {
    header: pb::ResponseHeader,
    running: BTreeMap<NativeId, Watch>,
    by_id: BTreeMap<i64, NativeId>,
    /// The watch that awaits its first update.
    starting: Option<Starting>,
    next_id: i64,
    last_native: NativeId,
    /// The highest revision after which the client would resume a watch.
    announced: i64,
    progress: Progress,
    responses: VecDeque<pb::WatchResponse>,
    commands: Vec<Command>,
}

struct Starting {
    native: NativeId,
    options: Options,
    revision: i64,
    /// The events that precede the native watch.
    events: Vec<pb::Event>,
}

struct Watch {
    options: Options,
    /// Every event up to this revision is sent.
    resolved: i64,
    sent_at: Instant,
}

impl Options {
    fn wants(&self, event: &pb::Event) -> bool {
        revision_of(event) >= self.start && if event.r#type() == EventType::Put { self.puts } else { self.deletes }
    }

    /// Whether progress at `revision` may be reported. A client resumes after that revision, which must not take it
    /// back before the watch's start.
    fn accepts_progress(&self, revision: i64) -> bool {
        revision >= self.start - 1
    }
}

fn revision_of(event: &pb::Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

impl Watches {
    pub(super) fn new(header: pb::ResponseHeader) -> Self {
        Self { header, ..Self::default() }
    }

    /// Whether to apply the client's next request.
    pub(super) fn takes_requests(&self) -> bool {
        self.starting.is_none() && self.timer().is_none()
    }

    /// When [`Input::Timer`] is due.
    pub(super) fn timer(&self) -> Option<Instant> {
        self.progress.holds_until()
    }

    /// Whether any response is queued or any update is held.
    pub(super) fn has_backlog(&self) -> bool {
        !self.responses.is_empty() || self.progress.holds_updates()
    }

    pub(super) fn next_response(&mut self) -> Option<pb::WatchResponse> {
        self.responses.pop_front()
    }

    pub(super) fn apply(&mut self, input: Input, now: Instant) -> Vec<Command> {
        match input {
            Input::Create { options, source, revision } => self.create(options, source, revision),
            Input::Refuse { reason, revision } => self.refuse(reason, revision),
            Input::Cancel { id, revision } => {
                if self.by_id.get(&id).copied().and_then(|native| self.remove(native, now)).is_some() {
                    self.respond(id, revision).canceled = true;
                }
            }
            Input::Progress { revision } => self.progress.request(revision),
            Input::Update(update) => match self.starting.take_if(|starting| starting.native == update.native) {
                Some(starting) => self.start(starting, update.resolved, now),
                None => {
                    let update = self.progress.admit(update);
                    self.deliver(update, now);
                }
            },
            Input::End(native, end) => self.end(native, end, now),
            Input::Timer => {}
        }
        self.answer_progress(now);
        std::mem::take(&mut self.commands)
    }

    fn create(&mut self, options: Options, source: Source, revision: i64) {
        assert!(self.starting.is_none(), "requests take effect one at a time");
        let (keys, previous, after, events) = match source {
            _ if options.id != 0 && self.by_id.contains_key(&options.id) => {
                return self.refuse("mvcc: duplicate watch ID provided on the WatchStream".into(), revision);
            }
            Source::Compacted(at) => {
                let id = self.acknowledge(options.id, revision);
                return self.compacted(id, at);
            }
            Source::Keys { keys, previous } => {
                // For a future start, begin at the revision that was read. Beginning "now" could miss events, because
                // the start may have passed by then.
                (keys, previous, if options.start > 0 { revision.min(options.start - 1) } else { revision }, Vec::new())
            }
            Source::Unchanged { keys, previous, events } => (keys, previous, revision, events),
        };
        self.last_native.0 += 1;
        self.starting = Some(Starting { native: self.last_native, options, revision, events });
        let progress = if options.notifies { NOTIFY_INTERVAL } else { QUIET_INTERVAL };
        self.commands.push(Command::Create { native: self.last_native, keys, previous, progress, after, revision });
    }

    fn start(&mut self, Starting { native, options, revision, events }: Starting, resolved: i64, now: Instant) {
        let id = self.acknowledge(options.id, revision.max(resolved));
        self.announced = self.announced.max(resolved);
        self.by_id.insert(id, native);
        self.running.insert(native, Watch { options: Options { id, ..options }, resolved, sent_at: now });
        self.deliver(Update { native, events, resolved }, now);
    }

    /// Sends `created`, and returns the watch's id.
    fn acknowledge(&mut self, mut id: i64, revision: i64) -> i64 {
        if id == 0 {
            id = (self.next_id..).find(|id| !self.by_id.contains_key(id)).expect("the watches are finite");
            self.next_id = id + 1;
        }
        self.respond(id, revision).created = true;
        id
    }

    fn deliver(&mut self, Update { native, mut events, resolved }: Update, now: Instant) {
        let Some(watch) = self.running.get_mut(&native) else { return };
        let options = watch.options;
        watch.resolved = watch.resolved.max(resolved);
        events.retain(|event| options.wants(event));
        let is_idle = now + NOTIFY_MARGIN >= watch.sent_at + NOTIFY_INTERVAL;
        let revision = match events.last() {
            Some(last) => revision_of(last),
            None if options.notifies && is_idle && options.accepts_progress(watch.resolved) => watch.resolved,
            None => return,
        };
        watch.sent_at = now;
        self.announced = self.announced.max(revision);
        while let Some(count) = options.fragments.then(|| fragment_end(&events)).flatten() {
            let response = self.respond(options.id, revision);
            response.events = events.drain(..count).collect();
            response.fragment = true;
        }
        self.respond(options.id, revision).events = events;
    }

    fn end(&mut self, native: NativeId, end: End, now: Instant) {
        if let Some(Starting { options, revision, .. }) = self.starting.take_if(|starting| starting.native == native) {
            match end {
                End::Compacted(at) => self.create(options, Source::Compacted(at), revision),
                End::Failed(reason) => self.refuse(reason, revision),
            }
        } else if let Some(Watch { options, resolved, .. }) = self.remove(native, now) {
            match end {
                End::Compacted(at) => self.compacted(options.id, at),
                End::Failed(reason) => {
                    let response = self.respond(options.id, resolved);
                    response.canceled = true;
                    response.cancel_reason = reason;
                }
            }
        }
    }

    fn remove(&mut self, native: NativeId, now: Instant) -> Option<Watch> {
        self.leave_round(native, now);
        let watch = self.running.remove(&native)?;
        self.by_id.remove(&watch.options.id);
        self.commands.push(Command::Cancel(native));
        Some(watch)
    }

    fn refuse(&mut self, reason: String, revision: i64) {
        let response = self.respond(NO_WATCH, revision);
        response.created = true;
        response.canceled = true;
        response.cancel_reason = reason;
    }

    /// Cancels a watch whose history is compacted. As in etcd, the header has no revision.
    fn compacted(&mut self, id: i64, at: i64) {
        let response = self.respond(id, 0);
        response.canceled = true;
        response.compact_revision = at;
    }

    /// Queues a response, for the caller to fill in. Left empty, it reports progress.
    fn respond(&mut self, watch_id: i64, revision: i64) -> &mut pb::WatchResponse {
        let header = Some(pb::ResponseHeader { revision, ..self.header });
        self.responses.push_back(pb::WatchResponse { header, watch_id, ..Default::default() });
        self.responses.back_mut().expect("it was just added")
    }
}

/// The number of events in the first fragment, or `None` if they need no splitting.
fn fragment_end(events: &[pb::Event]) -> Option<usize> {
    let mut bytes = 0;
    let overflowing = events.iter().position(|event| {
        bytes += event.encoded_len();
        bytes > FRAGMENT_BYTES
    })?;
    Some(overflowing.max(1)).filter(|count| *count < events.len())
}
