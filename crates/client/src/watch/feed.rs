//! Keeps one watch subscribed to a node that makes progress.

use std::sync::Arc;
use std::time::Duration;

use drover_types::{Error, Reason};
use drover_wire::encode_key_range;
use drover_wire::proto::v1::WatchCreate;
use drover_wire::proto::v1::watch_create::Keys;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::cursor::Cursor;
use super::multiplexer::{Delivery, Subscription};
use super::{WatchBatch, WatchEvent, WatchQuery};
use crate::connection::Epoch;
use crate::node::Node;
use crate::retry::is_temporary;
use crate::{Client, RetryPolicy};

/// How long a node may take to accept a watch, and the least that it may take to advance one.
const MIN_TIMEOUT: Duration = Duration::from_secs(3);
const MISSED_NOTICES: u32 = 3;
/// The timeout doubles with each stall. A long catch-up looks like a stall, and would otherwise restart forever.
pub(crate) const MAX_DOUBLINGS: u32 = 8;
pub(crate) const RECONNECT: RetryPolicy =
    RetryPolicy { max_attempts: None, first_backoff: Duration::from_millis(10), max_backoff: Duration::from_secs(1) };

#[derive(Debug)]
pub(super) struct Feed {
    client: Client,
    query: WatchQuery,
    cursor: Cursor,
    /// The node of the current or the failed subscription.
    node: Option<Arc<Node>>,
    /// The epoch of `node` at that subscription.
    epoch: Epoch,
    /// The search for another node behind the only address, which the next subscription waits for.
    redial: Option<JoinHandle<()>>,
    subscription: Option<Subscription>,
    /// When to abandon the subscription or, without one, to subscribe.
    due: Instant,
    /// The subscriptions that have failed since the cursor last advanced, and those of them that stalled.
    failures: u32,
    stalls: u32,
    interruption: Option<Error>,
}

impl Feed {
    pub(super) fn new(client: Client, query: WatchQuery) -> Self {
        let cursor = Cursor::new(query.after);
        let due = Instant::now();
        Self {
            client,
            query,
            cursor,
            node: None,
            epoch: Epoch::default(),
            redial: None,
            subscription: None,
            due,
            failures: 0,
            stalls: 0,
            interruption: None,
        }
    }

    pub(super) fn interruption(&self) -> Option<&Error> {
        self.interruption.as_ref()
    }

    /// A request that is lost with its subscription is made up for by the next periodic notice.
    pub(super) fn request_progress(&self) {
        if let Some(subscription) = &self.subscription {
            subscription.request_progress();
        }
    }

    pub(super) fn unsubscribe(&mut self) {
        self.subscription = None;
    }

    /// Waits for a response. The first batch is empty, and resolved at the start of the watch.
    pub(super) async fn next(&mut self) -> Result<WatchBatch, Error> {
        loop {
            self.client.inner.check_current()?;
            let Some(subscription) = &mut self.subscription else {
                if self.failures > 0 {
                    sleep_until(self.due).await;
                }
                if let Some(redial) = &mut self.redial {
                    // This fails only when the runtime shuts down.
                    let _ = redial.await;
                    self.redial = None;
                }
                self.subscribe()?;
                continue;
            };
            match timeout_at(self.due, subscription.next()).await {
                Ok(Ok(delivery)) => return self.accept(delivery),
                Ok(Err(error)) => self.retry(error)?,
                Err(_) => {
                    self.stalls = MAX_DOUBLINGS.min(self.stalls + 1);
                    let message = "the watch makes no progress; nothing was changed; check `drover status`";
                    self.retry(Error::definite(Reason::Timeout, message))?;
                }
            }
        }
    }

    fn subscribe(&mut self) -> Result<(), Error> {
        let node = self.client.inner.pick(&self.client.route_key(self.query.interval.start()), self.node.as_ref())?;
        self.epoch = node.epoch();
        self.subscription = Some(node.watches().subscribe(WatchCreate {
            keys: Some(Keys::Range(encode_key_range(&self.query.interval))),
            after_ts: self.cursor.rewind().raw(),
            previous: self.query.previous,
            progress_ms: u32::try_from(self.query.notice_interval().as_millis()).unwrap_or(u32::MAX),
            keyspace_id: self.client.keyspace_id(),
        }));
        self.node = Some(node);
        self.set_timeout(MIN_TIMEOUT);
        Ok(())
    }

    fn accept(&mut self, Delivery { events, resolved_ts, is_first }: Delivery) -> Result<WatchBatch, Error> {
        let advanced = resolved_ts > self.cursor.resolved_ts();
        if advanced {
            self.failures = 0;
            self.stalls = 0;
            self.interruption = None;
        }
        // A node that is cut off from a group still sends notices, so a repeated one does not count.
        if advanced || is_first || !events.is_empty() {
            self.set_timeout(MIN_TIMEOUT.max(self.query.notice_interval() * MISSED_NOTICES));
        }
        self.cursor.advance(events.into_iter().map(WatchEvent::decode), resolved_ts)
    }

    fn set_timeout(&mut self, timeout: Duration) {
        self.due = Instant::now() + timeout * (1 << self.stalls);
    }

    /// Schedules the next subscription, or returns the error if no node would accept one.
    fn retry(&mut self, error: Error) -> Result<(), Error> {
        self.unsubscribe();
        if self.client.inner.caller.has_newer_token(&error, self.epoch) {
            self.due = Instant::now();
            return Ok(());
        }
        self.client.inner.refresh.notify_one();
        let nodes = self.client.inner.topology.load().nodes().len();
        self.failures = self.failures.saturating_add(1);
        // Another cluster may have taken over only this address.
        let others_left = (self.failures as usize) < nodes;
        if !(is_temporary(&error) || (error.reason == Reason::WrongCluster && others_left)) {
            return Err(error.for_read());
        }
        tracing::debug!(%error, node = ?self.node, "a watch was interrupted; resuming");
        self.redial = self.node.as_ref().and_then(|node| node.start_redial(self.epoch)).filter(|_| nodes == 1);
        self.due = Instant::now() + RECONNECT.backoff(self.failures, rand::random());
        self.interruption = Some(error.for_read());
        Ok(())
    }
}
