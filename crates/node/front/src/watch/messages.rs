//! The messages of a watch stream.

use std::time::Duration;

use bytes::Bytes;
use drover_coordinator::watch::{MIN_PROGRESS, WatchSpec};
use drover_types::watch::Event;
use drover_types::{Error, Interval, KeyspaceId, Limits, Timestamp};
use drover_wire::WireError;

use super::batching::UPDATE_BYTES;

const DEFAULT_PROGRESS: Duration = Duration::from_secs(5);
const MAX_PROGRESS: Duration = Duration::from_secs(3_600);

/// What to watch.
#[derive(Debug)]
pub struct WatchRequest {
    target: Result<Target, Error>,
    /// The keyspace of the keys.
    pub keyspace: KeyspaceId,
    /// The watch delivers the changes after this timestamp. `None` means now.
    pub after: Option<Timestamp>,
    /// The current timestamp, if the caller has just read it. The watch then starts without a round trip.
    pub now: Option<Timestamp>,
    /// Whether events include the previous value.
    pub previous: bool,
    /// The time between the updates of an idle watch, from 100 ms to one hour. `None` means 5 s.
    pub progress: Option<Duration>,
    /// Whether no update is a fragment. A transaction with over 64 MiB of events then ends the watch.
    pub whole_transactions: bool,
    /// The size up to which an update collects the events of a backlog.
    pub(crate) update_bytes: usize,
    /// Whether an update follows as soon as the watch has reached the present, even without events.
    pub(crate) reports_catch_up: bool,
}

#[derive(Debug)]
enum Target {
    Key(Bytes),
    Range(Interval),
}

/// A client's message on a stream of several watches. The client chooses their ids.
#[derive(Debug)]
pub enum WatchCommand {
    /// Starts a watch, with a credit of [`drover_wire::WATCH_CREDIT_BYTES`].
    Create(u64, WatchRequest),
    /// Ends a watch.
    Cancel(u64),
    /// Asks for an update that resolves the current time.
    Progress(u64),
    /// Lets a watch send this many more bytes of events.
    Credit(u64, u64),
    /// Ends all watches, and the stream after its queued updates.
    Close,
}

/// The next events of one watch. Its first update has none, and resolves the timestamp that it starts after.
#[derive(Debug, Default)]
pub struct WatchUpdate {
    /// The watch's id.
    pub id: u64,
    /// In commit order.
    pub events: Vec<Event>,
    /// All events up to this timestamp have been delivered. A client resumes after it.
    pub resolved: Timestamp,
    /// Whether the last transaction continues in the next update.
    pub fragment: bool,
    /// Why the watch has ended. Only the id accompanies it, and the stream's other watches continue.
    pub error: Option<Error>,
}

/// A valid request.
pub(crate) struct Create {
    pub spec: WatchSpec,
    pub now: Option<Timestamp>,
    pub after: Option<Timestamp>,
    pub whole_transactions: bool,
    pub update_bytes: usize,
}

impl WatchRequest {
    /// Watches one key.
    pub fn key(key: Bytes) -> Self {
        Self::new(Ok(Target::Key(key)))
    }

    /// Watches a range of keys.
    pub fn range(interval: Interval) -> Self {
        Self::new(Ok(Target::Range(interval)))
    }

    /// A request that the protocol could not decode. It is refused in its turn, like any other invalid request.
    pub fn malformed(error: impl Into<Error>) -> Self {
        Self::new(Err(error.into()))
    }

    fn new(target: Result<Target, Error>) -> Self {
        Self {
            target,
            keyspace: KeyspaceId::DEFAULT,
            after: None,
            now: None,
            previous: false,
            progress: None,
            whole_transactions: false,
            update_bytes: UPDATE_BYTES,
            reports_catch_up: false,
        }
    }

    pub(crate) fn validate(self, limits: &Limits) -> Result<Create, Error> {
        let interval = match self.target? {
            Target::Key(key) => limits.check_key(&key).map(|()| Interval::point(key))?,
            Target::Range(interval) => interval,
        };
        limits.check_interval(&interval)?;
        let progress = self.progress.unwrap_or(DEFAULT_PROGRESS);
        if !(MIN_PROGRESS..=MAX_PROGRESS).contains(&progress) {
            return Err(WireError::Contradiction("progress_ms is outside 100 ms to one hour").into());
        }
        let spec = WatchSpec::new(self.keyspace, &interval, self.previous, progress);
        let Self { now, after, whole_transactions, update_bytes, .. } = self;
        Ok(Create { spec, now, after, whole_transactions, update_bytes })
    }
}
