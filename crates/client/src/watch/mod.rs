//! Watches: ordered streams of the changes to a range.
//!
//! ```text
//! Watch ── initial scan, Expiries (pure)
//!   └─ Subscriber ── Cursor (pure): the resolved timestamp, and the events above it
//!        └─ Reconnector ── Subscription ── Multiplexer: one stream and one task per node
//! ```
//!
//! A watch has no task of its own. It returns credit and reconnects inside [`Watch::next`], and keeps all state outside
//! that future, so the caller may cancel it at any point.

mod cursor;
mod event;
mod expiries;
mod multiplexer;
mod position;
mod query;
mod subscriber;

use std::time::Duration;

use drover_types::{Error, HistoryId, Reason, Timestamp};
use futures::future::BoxFuture;
use futures::{FutureExt, Stream};
use tokio::time::{Instant, sleep, timeout_at};

pub use self::event::{EventKind, WatchBatch, WatchEvent};
use self::expiries::Expiries;
pub(crate) use self::multiplexer::Multiplexer;
pub use self::position::WatchPosition;
pub use self::query::WatchQuery;
use self::subscriber::Subscriber;
use crate::retry::is_temporary;
use crate::{Client, Scan, ScanQuery};

/// Delay after a failed page of the initial scan.
const SCAN_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Bounds on the delay until a progress request for an expiry. The lower one limits the rate of requests.
const MIN_EXPIRY_DELAY: Duration = Duration::from_millis(20);
const MAX_EXPIRY_DELAY: Duration = Duration::from_secs(3_600);

/// A running watch. Dropping it cancels it.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    query: WatchQuery,
    subscriber: Subscriber,
    phase: Phase,
    start_ts: Timestamp,
    /// The history that its positions name. The watches of locks have none.
    history: Option<HistoryId>,
    expiries: Expiries,
    /// When to request progress. Only the response proves an expiry, so this may be early or late.
    expiry_due: Option<Instant>,
    returns_empty: bool,
}

#[derive(Debug)]
enum Phase {
    Starting,
    Scanning(Box<Scan>),
    Streaming,
    Failed(Error),
}

impl Client {
    /// Starts a watch, and returns once a node has accepted it. It reports every write that starts after that.
    ///
    /// # Errors
    /// `TIMESTAMP_IN_FUTURE`, `SNAPSHOT_TOO_OLD`, or `OVERLOADED` at the limit on watchers. Always definite.
    pub async fn watch(&self, query: impl Into<WatchQuery>) -> Result<Watch, Error> {
        let query = query.into();
        if query.after == Some(Timestamp::ZERO) {
            let message = "there is no history at timestamp zero; nothing was changed; omit the timestamp";
            return Err(Error::definite(Reason::SnapshotTooOld, message));
        }
        let this = self.pinned();
        let due = self.due();
        let history = this.history_name().await?;
        query.position.map_or(Ok(()), |position| position.check(history))?;
        this.inner.check_snapshot(query.after)?;
        let mut watch = Watch { history: Some(history), ..Watch::new(this, query) };
        match timeout_at(due, watch.step()).await {
            Ok(started) => started.map(|_| watch),
            Err(_) => Err(watch.interruption().cloned().unwrap_or_else(|| {
                let message = "no node accepted the watch in time; nothing was changed; run `drover status`";
                Error::definite(Reason::Timeout, message)
            })),
        }
    }
}

impl Watch {
    /// Creates a watch that starts, without a deadline, in the first call of [`Watch::next`].
    pub(crate) fn new(client: Client, query: WatchQuery) -> Self {
        Self {
            subscriber: Subscriber::new(client.clone(), query.clone()),
            phase: Phase::Starting,
            start_ts: Timestamp::ZERO,
            history: None,
            expiries: Expiries::new(query.previous),
            expiry_due: None,
            returns_empty: query.progress.is_some(),
            client,
            query,
        }
    }

    /// The timestamp after which the watch reports changes, and the snapshot of its initial scan.
    pub fn start_ts(&self) -> Timestamp {
        self.start_ts
    }

    /// The position at [`Watch::start_ts`]. With an initial scan, save it only once that is complete.
    pub fn start_position(&self) -> WatchPosition {
        self.position_at(self.start_ts).expect("`Client::watch` has started the watch")
    }

    fn position_at(&self, resolved_ts: Timestamp) -> Option<WatchPosition> {
        let history = self.history.filter(|_| resolved_ts != Timestamp::ZERO)?;
        Some(WatchPosition { resolved_ts, history })
    }

    /// Why the watch is reconnecting, if it is.
    pub fn interruption(&self) -> Option<&Error> {
        self.subscriber.interruption()
    }

    /// Asks the node to advance `resolved_ts` to the present. From then on [`Watch::next`] also returns batches without
    /// events. Earlier ones may come first, so read until `resolved_ts` is high enough.
    pub fn request_progress(&mut self) {
        self.returns_empty = true;
        self.subscriber.request_progress();
    }

    /// Waits for the next events. If the node fails or stalls, the watch resumes on any node, whatever the client's
    /// deadline and retry policy. Cancelling the call loses nothing.
    ///
    /// # Errors
    /// `SNAPSHOT_TOO_OLD` if garbage collection has passed the watch, a denial if its access was revoked,
    /// `FAILED_PRECONDITION` if its keyspace is gone, or `WRONG_CLUSTER` after a failover.
    /// The watch has then ended, and later calls repeat the error.
    pub async fn next(&mut self) -> Result<WatchBatch, Error> {
        loop {
            if let Some(batch) = self.step().await.inspect_err(|error| self.fail(error))? {
                return Ok(WatchBatch { position: self.position_at(batch.resolved_ts), ..batch });
            }
        }
    }

    /// Converts the watch into a stream, which ends after an error.
    pub fn into_stream(self) -> impl Stream<Item = Result<WatchBatch, Error>> + Send {
        futures::stream::try_unfold(self, |mut watch| async move { Ok(Some((watch.next().await?, watch))) })
    }

    fn fail(&mut self, error: &Error) {
        self.subscriber.unsubscribe();
        self.phase = Phase::Failed(error.clone());
    }

    fn step(&mut self) -> BoxFuture<'_, Result<Option<WatchBatch>, Error>> {
        match self.phase {
            Phase::Starting => self.start().boxed(),
            Phase::Scanning(_) => self.scan_page().boxed(),
            Phase::Streaming => self.receive().boxed(),
            Phase::Failed(ref error) => std::future::ready(Err(error.clone())).boxed(),
        }
    }

    async fn start(&mut self) -> Result<Option<WatchBatch>, Error> {
        self.start_ts = self.subscriber.next().await?.resolved_ts;
        let WatchQuery { ref interval, initial, previous, expiries, .. } = self.query;
        self.phase = if initial || expiries {
            let query = ScanQuery { keys_only: !initial && !previous, ..ScanQuery::new(interval.clone()) };
            Phase::Scanning(Box::new(self.client.scan(query.at(self.start_ts))))
        } else {
            Phase::Streaming
        };
        Ok(None)
    }

    async fn scan_page(&mut self) -> Result<Option<WatchBatch>, Error> {
        let Phase::Scanning(scan) = &mut self.phase else { unreachable!("`step` has checked the phase") };
        let rows = match scan.next_page().await {
            Ok(page) => page.map(|page| page.entries).unwrap_or_default(),
            Err(error) if is_temporary(&error) => {
                tracing::debug!(%error, "the initial scan of a watch failed; retrying");
                sleep(SCAN_RETRY_DELAY).await;
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        if self.query.expiries {
            rows.iter().for_each(|row| self.expiries.track(&row.key, Some(&row.version)));
        }
        let is_last = scan.is_finished();
        if is_last {
            self.phase = Phase::Streaming;
            // The start may be long ago, so it does not tell when the first expiry is due.
            self.expiry_due = self.expiries.earliest().map(|_| Instant::now());
        }
        Ok((self.query.initial && (is_last || !rows.is_empty())).then(|| WatchBatch {
            events: rows.into_iter().map(WatchEvent::initial).collect(),
            resolved_ts: if is_last { self.start_ts } else { Timestamp::ZERO },
            position: None,
        }))
    }

    async fn receive(&mut self) -> Result<Option<WatchBatch>, Error> {
        let received = match self.expiry_due {
            Some(due) => timeout_at(due, self.subscriber.next()).await.ok(),
            None => Some(self.subscriber.next().await),
        };
        let Some(mut batch) = received.transpose()? else {
            self.expiry_due = None;
            self.subscriber.request_progress();
            return Ok(None);
        };
        if self.query.expiries {
            self.expiries.add_to(&mut batch);
            self.expiry_due = self.expiries.earliest().map(|expire_at| {
                let left_ms = expire_at.physical().unix_ms().saturating_sub(batch.resolved_ts.physical().unix_ms());
                let due = Instant::now() + Duration::from_millis(left_ms + 1).clamp(MIN_EXPIRY_DELAY, MAX_EXPIRY_DELAY);
                // `resolved_ts` lags the cluster time, so the earliest estimate is the best.
                self.expiry_due.map_or(due, |earlier| earlier.min(due))
            });
        }
        Ok((self.returns_empty || !batch.events.is_empty()).then_some(batch))
    }
}
