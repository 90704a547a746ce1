//! Produces the batches of one feed's stream.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_catalog::feed::Feed;
use drover_coordinator::cursor::Cursor;
use drover_coordinator::feeds::{self, HISTORY_LOST, Position, Token};
use drover_guards::{self as guards, Guard};
use drover_types::watch::{self, Event};
use drover_types::{Entry, Error, Interval, Reason, ScanLimits, Timestamp};
use futures::{StreamExt, stream};
use tokio::time::Instant;

use super::{FeedBatch, FeedBatches};
use crate::budget::Charge;
use crate::op::request::Scanned;
use crate::{Front, Session, WatchRequest, WatchUpdates, op};

/// The largest transaction that is sent in one response. It leaves a margin below gRPC's default limit of 4 MiB.
const WHOLE_BYTES: usize = 3 << 20;
/// One batch of a backlog. It is larger than a watch's update, because its acknowledgement costs a write.
const BACKLOG_BYTES: usize = 256 << 10;
/// One batch of initial rows.
const PAGE: ScanLimits = ScanLimits { rows: 1_000, bytes: 1 << 20 };
/// The time between the responses of an idle feed.
const PROGRESS: Duration = Duration::from_secs(1);
/// The time between two reads of the feed's row, unless the retention is short.
const CHECK_PERIOD: Duration = Duration::from_secs(5);
/// How long such a read may delay the events.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

type Response = (FeedBatch, Option<Charge>);

/// How the watch cuts the changes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Whole,
    /// The next transaction is too large for one response. Holds its timestamp from its first event on.
    Fragments(Option<Timestamp>),
}

pub(super) struct Reader {
    session: Session,
    front: Arc<Front>,
    feed: Arc<Feed>,
    /// The token of the last complete batch.
    token: Token,
    previous: bool,
    mode: Mode,
    watch: Option<WatchUpdates>,
    check_period: Duration,
    checked_at: Instant,
    /// Whether it has just taken over the feed, and has neither found an event nor advanced the feed since.
    is_catching_up: bool,
}

impl Reader {
    pub(super) fn new(session: Session, feed: Arc<Feed>, token: Token, previous: bool) -> Result<Self, Error> {
        let ingress = session.memory().ingress();
        let front = Arc::clone(ingress.front()?);
        let check_period = CHECK_PERIOD.min(ingress.watches()?.retention() / 8);
        let mode = Mode::Whole;
        let checked_at = Instant::now();
        Ok(Self {
            session,
            front,
            feed,
            token,
            previous,
            mode,
            watch: None,
            check_period,
            checked_at,
            is_catching_up: false,
        })
    }

    pub(super) fn into_stream(mut self, is_takeover: bool, created: bool) -> FeedBatches {
        self.is_catching_up = is_takeover;
        let first = FeedBatch { created, ..self.batch(Vec::new(), self.token.position.clone(), false) };
        let rest = stream::try_unfold(self, |mut this| async move {
            match Box::pin(this.next()).await {
                Ok(response) => Ok(Some((response, this))),
                Err(error) => Err(this.explain(error).await),
            }
        });
        stream::iter([Ok((first, None))]).chain(rest).boxed()
    }

    async fn next(&mut self) -> Result<Response, Error> {
        let response = match self.token.position.next_row.clone() {
            Some(start) => self.rows(start).await?,
            None => self.changes().await?,
        };
        self.is_catching_up &= response.0.events.is_empty();
        if self.is_catching_up && !response.0.initial && self.token.position > self.token.last_events {
            self.is_catching_up = false;
            self.advance().await;
        }
        if self.checked_at.elapsed() >= self.check_period {
            match self.check().await {
                Err(error) if error.reason == Reason::FailedPrecondition => return Err(error),
                // Ignore other errors. The group that stores the position may be unavailable while the feed's range can
                // still be read.
                Err(_) | Ok(()) => self.checked_at = Instant::now(),
            }
        }
        Ok(response)
    }

    /// Reads one page of the initial rows.
    async fn rows(&mut self, start: Bytes) -> Result<Response, Error> {
        let keyspace = self.feed.keyspace;
        let at = self.token.position.ts();
        let rest = Interval::new(start, self.feed.keys.end().clone())
            .map_err(|_| Error::definite(Reason::CursorInvalid, "the token points outside of the feed's range"))?;
        let mut scan = self.session.reader(keyspace, None).at(at).scan(rest);
        scan.limits = PAGE;
        let (request, expected) = op::request::scan(scan).in_keyspace(keyspace).split();
        let reply = self.session.run(request, None).await?;
        let Scanned { entries, cursor, .. } = expected.check(reply.answer)?;
        let event = |Entry { key, version }| Event {
            position: watch::Position { ts: version.commit_ts, key },
            version: Some(version),
            previous: None,
        };
        let end = Position::new(at, cursor.as_ref().map(Cursor::start_of).transpose()?);
        let has_events = !entries.is_empty();
        let batch = self.batch(entries.into_iter().map(event).collect(), end, has_events);
        Ok((FeedBatch { initial: true, ..batch }, reply.charge))
    }

    /// Waits for the next update of the watch. A large transaction is read again by a watch that may cut it.
    async fn changes(&mut self) -> Result<Response, Error> {
        loop {
            if self.watch.is_none() {
                let mut request = WatchRequest::range(self.feed.keys.clone());
                request.keyspace = self.feed.keyspace;
                request.after = Some(self.token.position.ts());
                request.previous = self.previous;
                request.progress = Some(PROGRESS.min(self.check_period));
                request.whole_transactions = self.mode == Mode::Whole;
                request.update_bytes = BACKLOG_BYTES;
                request.reports_catch_up = self.is_catching_up;
                self.watch = Some(self.session.open_watch(request, None).await?);
            }
            let next = self.watch.as_mut().expect("it was just opened").next().await;
            let next = next.unwrap_or_else(|| Err(Error::definite(Reason::Unavailable, "the watch has ended; resume")));
            let is_large = match &next {
                Ok((update, _)) => update.events.iter().map(Event::bytes).sum::<usize>() > WHOLE_BYTES,
                Err(error) => error.reason == Reason::BatchTooLarge,
            };
            if is_large && self.mode == Mode::Whole {
                self.mode = Mode::Fragments(None);
                self.watch = None;
                continue;
            }
            let (update, charge) = next?;
            let mut events = update.events;
            let mut end = update.resolved;
            let mut has_events = !events.is_empty();
            if let Mode::Fragments(known) = self.mode
                && let Some(ts) = known.or(events.first().map(|event| event.position.ts))
            {
                events.retain(|event| event.position.ts == ts);
                if end < ts {
                    self.mode = Mode::Fragments(Some(ts));
                    return Ok((FeedBatch { events, resolved: end, ..FeedBatch::default() }, Some(charge)));
                }
                self.mode = Mode::Whole;
                self.watch = None;
                end = ts;
                has_events = true;
            }
            return Ok((self.batch(events, Position::new(end, None), has_events), Some(charge)));
        }
    }

    /// Ends a batch at `end`. Its events may all be in earlier fragments.
    fn batch(&mut self, events: Vec<Event>, end: Position, has_events: bool) -> FeedBatch {
        if has_events {
            self.token.last_events = end.clone();
        }
        let resolved = if end.next_row.is_some() { Timestamp::ZERO } else { end.ts() };
        self.token.position = end;
        self.token.has_events = has_events;
        FeedBatch { events, token: Some(self.token.to_bytes()), resolved, ..FeedBatch::default() }
    }

    /// Advances a feed that had no events to deliver when it was opened. A job that polls once exits before the first
    /// check, so its feed would otherwise reach the limit of the lag.
    async fn advance(&mut self) {
        let coordinator = Arc::clone(self.front.coordinator());
        let token = self.token.clone();
        let deadline = self.front.deadline(0, None);
        // The task completes even if the consumer exits now. Wait for it, because it would conflict with a transaction
        // that acknowledges this response. If it fails, the periodic check repeats it, or reports the cause.
        let task = tokio::spawn(async move {
            if let Err(error) = coordinator.advance_feed(&token, deadline).await {
                tracing::debug!(%error, "failed to advance an idle feed");
            }
        });
        let _ = tokio::time::timeout(CHECK_TIMEOUT, task).await;
    }

    /// Notices a takeover or a drop, and advances a feed whose consumer has acknowledged every event. An idle feed would
    /// otherwise reach the limit of the lag.
    async fn check(&mut self) -> Result<(), Error> {
        let coordinator = self.front.coordinator();
        let token = &self.token;
        let deadline = self.front.deadline(0, Some(CHECK_TIMEOUT));
        let acknowledged = coordinator.feed_position(token, deadline).await?;
        let idle_ms = token.position.ts().physical().unix_ms().saturating_sub(acknowledged.ts().physical().unix_ms());
        let is_caught_up = acknowledged >= token.last_events || !guards::on(Guard::FeedWaitsForAck);
        if is_caught_up && Duration::from_millis(idle_ms) >= self.check_period {
            coordinator.ack_feeds(std::slice::from_ref(token), deadline).await?;
        }
        Ok(())
    }

    /// Replaces an error of the scan or the watch that means that the feed is broken or gone.
    async fn explain(self, error: Error) -> Error {
        let is_too_old = error.reason == Reason::SnapshotTooOld;
        if !is_too_old && (error.reason != Reason::FailedPrecondition || error.detail().is_some()) {
            return error;
        }
        match self.front.coordinator().check_feed(&self.feed, self.front.deadline(0, None)).await {
            Err(cause) => self.session.caller().redact(cause),
            Ok(()) if is_too_old => feeds::broken(&self.feed, HISTORY_LOST),
            Ok(()) => error,
        }
    }
}
