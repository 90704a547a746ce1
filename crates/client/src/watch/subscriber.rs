//! Subscribes one watch, and resumes it from its cursor after each reconnection.

use std::sync::Arc;
use std::time::Duration;

use drover_types::{Error, Reason};
use drover_wire::encode_key_range;
use drover_wire::proto::v1::WatchCreate;
use drover_wire::proto::v1::watch_create::Keys;

use super::cursor::Cursor;
use super::multiplexer::{Delivery, Subscription};
use super::{WatchBatch, WatchEvent, WatchQuery};
use crate::Client;
use crate::node::Node;
use crate::reconnect::{Call, Reconnector};

/// How long a node may take to accept a watch, and the least that it may take to advance one.
const MIN_TIMEOUT: Duration = Duration::from_secs(3);
/// A subscription has stalled if this many progress notices in a row are missing or do not advance it.
const MISSED_NOTICES: u32 = 3;

#[derive(Debug)]
pub(super) struct Subscriber {
    client: Client,
    query: WatchQuery,
    cursor: Cursor,
    reconnector: Reconnector<Subscription>,
}

impl Subscriber {
    pub(super) fn new(client: Client, query: WatchQuery) -> Self {
        Self { cursor: Cursor::new(query.after), reconnector: Reconnector::new(client.clone()), client, query }
    }

    pub(super) fn interruption(&self) -> Option<&Error> {
        self.reconnector.interruption()
    }

    /// If the request is lost with its subscription, the next periodic notice reports the progress instead.
    pub(super) fn request_progress(&self) {
        if let Some(subscription) = self.reconnector.call() {
            subscription.request_progress();
        }
    }

    pub(super) fn unsubscribe(&mut self) {
        self.reconnector.close();
    }

    /// Waits for a response. The first batch is empty, and resolved at the start of the watch.
    pub(super) async fn next(&mut self) -> Result<WatchBatch, Error> {
        let Self { client, query, cursor, reconnector } = self;
        let subscribe = |node: &Arc<Node>| {
            node.watches().subscribe(WatchCreate {
                keys: Some(Keys::Range(encode_key_range(&query.interval))),
                after_ts: cursor.rewind().raw(),
                previous: query.previous,
                progress_ms: u32::try_from(query.notice_interval().as_millis()).unwrap_or(u32::MAX),
                keyspace_id: client.keyspace_id(),
            })
        };
        let Delivery { events, resolved_ts, is_first } = reconnector.next(query.interval.start(), subscribe).await?;
        let has_advanced = resolved_ts > cursor.resolved_ts();
        if has_advanced {
            reconnector.advanced();
        }
        // A node that is cut off from a group still sends notices, so a repeated one does not count as progress.
        if has_advanced || is_first || !events.is_empty() {
            reconnector.extend(MIN_TIMEOUT.max(query.notice_interval() * MISSED_NOTICES));
        }
        cursor.advance(events.into_iter().map(WatchEvent::decode), resolved_ts)
    }
}

impl Call for Subscription {
    type Response = Delivery;

    const FIRST_TIMEOUT: Duration = MIN_TIMEOUT;

    fn receive(&mut self) -> impl Future<Output = Result<Delivery, Error>> + Send {
        self.next()
    }

    fn stalled() -> Error {
        Error::definite(Reason::Timeout, "the watch makes no progress; nothing was changed; check `drover status`")
    }

    fn reported(error: Error) -> Error {
        error.for_read()
    }
}
