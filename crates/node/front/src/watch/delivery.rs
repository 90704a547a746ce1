//! Sends one watch's events as far as its credit and its stream allow.

use std::pin::pin;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::time::Duration;

use drover_coordinator::watch::Watcher;
use drover_types::watch::Event;
use drover_types::{Error, Timestamp};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::{Batching, Stream, WatchUpdate, footprint};

/// How long a watch may keep memory that others need: events that it cannot send, or space that it cannot fill.
const HOLD: Duration = Duration::from_secs(2);
/// How long a request for progress waits for the oracle before the watch attends to its events.
const TIMESTAMP_TIMEOUT: Duration = Duration::from_secs(1);

/// The client's requests for a running watch.
pub(super) struct Control {
    credit: AtomicI64,
    wants_progress: AtomicBool,
    changed: Notify,
}

impl Control {
    pub(super) fn new(credit: i64) -> Self {
        Self { credit: credit.into(), wants_progress: false.into(), changed: Notify::new() }
    }

    pub(super) fn add_credit(&self, bytes: u64) {
        let _ = self.credit.try_update(SeqCst, SeqCst, |credit| Some(credit.saturating_add_unsigned(bytes)));
        self.changed.notify_one();
    }

    pub(super) fn request_progress(&self) {
        self.wants_progress.store(true, SeqCst);
        self.changed.notify_one();
    }

    fn credit(&self) -> usize {
        usize::try_from(self.credit.load(SeqCst).max(0)).unwrap_or(usize::MAX)
    }
}

pub(super) struct Delivery<'a> {
    stream: &'a Stream,
    id: u64,
    control: &'a Control,
    watcher: Watcher,
    batching: Batching,
    /// When a response is due even without events.
    notice_at: Instant,
    /// When the watcher has to release the events that it holds.
    release_at: Instant,
    /// The client waits for a response that resolves this timestamp.
    requested: Option<Timestamp>,
    sent_fragment: bool,
}

impl<'a> Delivery<'a> {
    pub(super) fn new(stream: &'a Stream, id: u64, control: &'a Control, watcher: Watcher, batching: Batching) -> Self {
        let now = Instant::now();
        Self {
            stream,
            id,
            control,
            watcher,
            batching,
            notice_at: now,
            release_at: now,
            requested: None,
            sent_fragment: false,
        }
    }

    /// Returns the error that ends the watch.
    pub(super) async fn run(&mut self) -> Error {
        loop {
            let stepped = if self.is_due() { self.respond().await } else { self.wait().await };
            if let Err(error) = stepped {
                return error;
            }
        }
    }

    fn is_due(&self) -> bool {
        !self.watcher.events().is_empty() && self.control.credit() > 0
            || self.requested.is_some_and(|at| at <= self.watcher.resolved())
            || self.sent_fragment && !self.watcher.is_fragment()
            || Instant::now() >= self.notice_at
    }

    /// Rounds down to a 32nd of the interval, so that idle watches wake the node together.
    fn next_notice(&self) -> Instant {
        let started_at = self.stream.watches.started_at;
        let progress = self.watcher.spec().progress;
        let due = started_at.elapsed() + progress;
        started_at + due - Duration::from_nanos((due.as_nanos() % (progress / 32).as_nanos()) as u64)
    }

    fn authorize(&self) -> Result<(), Error> {
        self.stream.caller.recheck(footprint(self.watcher.spec()))
    }

    async fn wait(&mut self) -> Result<(), Error> {
        self.authorize()?;
        // One request at a time, or a series of them could postpone the response forever.
        if self.requested.is_none() && self.control.wants_progress.swap(false, SeqCst) {
            let coordinator = self.stream.watches.front.coordinator();
            match coordinator.present((Instant::now() + TIMESTAMP_TIMEOUT).into()).await {
                Ok(now) => {
                    self.watcher.want(now);
                    self.requested = Some(now);
                }
                Err(_) => self.control.wants_progress.store(true, SeqCst),
            }
        }
        tokio::select! {
            biased;
            () = sleep_until(self.release_at), if !self.watcher.events().is_empty() => self.watcher.release(),
            advanced = self.watcher.read_more(), if self.control.credit() > 0 => {
                advanced?;
                self.release_at = Instant::now() + HOLD;
            }
            () = self.control.changed.notified() => {}
            () = sleep_until(self.notice_at) => {}
        }
        Ok(())
    }

    async fn respond(&mut self) -> Result<(), Error> {
        let stream = self.stream;
        let events = self.watcher.events();
        let reserved = self.batching.bytes_to_reserve(&self.watcher, self.control.credit());
        let release_at = if events.is_empty() { Instant::now() + HOLD } else { self.release_at };
        let mut reserving = pin!(stream.outbox.reserve(reserved));
        let ticket = match timeout_at(release_at, &mut reserving).await {
            Ok(ticket) => ticket,
            // Keep the place in the queue, and read the events again at its head.
            Err(_) => {
                self.watcher.release();
                let ticket = reserving.await;
                if reserved > 0 {
                    timeout(HOLD, self.watcher.read_more()).await.unwrap_or(Ok(()))?;
                    self.release_at = Instant::now() + HOLD;
                }
                ticket
            }
        };
        let events = self.batching.take(&mut self.watcher, self.control.credit(), reserved).await?;
        self.authorize()?;
        let bytes: usize = events.iter().map(Event::bytes).sum();
        self.control.credit.fetch_sub(i64::try_from(bytes).unwrap_or(i64::MAX), SeqCst);
        let resolved = self.watcher.resolved();
        let fragment = self.watcher.is_fragment();
        self.requested.take_if(|at| *at <= resolved);
        self.notice_at = self.next_notice();
        self.sent_fragment = fragment;
        stream.watches.front.metrics().watch.events.inc_by(events.len() as u64);
        let response = WatchUpdate { id: self.id, events, resolved, fragment, error: None };
        stream.outbox.send(response, ticket);
        Ok(())
    }
}
