//! Reads a feed's responses, joins their fragments, and resumes after the last token when it reconnects.
//!
//! All state is outside the future of `next`, so the caller may cancel that at any point.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, mem};

use bytes::Bytes;
use drover_types::{Error, Reason};
use drover_wire::proto::v1::{FeedBatch, ReadFeedRequest, WatchEvent};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tonic::Response;

use crate::Client;
use crate::cluster::node_error;
use crate::node::Node;
use crate::reconnect::{Call, Reconnector};

/// How long a node may take to advance the feed.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Stream {
    reconnector: Reconnector<Responses>,
    /// The request for the next call. Its `resume` field holds the last token received.
    request: ReadFeedRequest,
    first_token: Option<Bytes>,
    /// Whether the feed has not advanced since a rewind.
    is_rewound: bool,
    /// The events of a transaction whose last response has not arrived.
    fragments: Vec<WatchEvent>,
    resolved_ts: u64,
}

impl Stream {
    pub(super) fn new(client: Client, request: ReadFeedRequest) -> Self {
        Self {
            reconnector: Reconnector::new(client),
            request,
            first_token: None,
            is_rewound: false,
            fragments: Vec::new(),
            resolved_ts: 0,
        }
    }

    pub(super) fn interruption(&self) -> Option<&Error> {
        self.reconnector.interruption()
    }

    /// Makes the stream continue after the last acknowledgement.
    pub(super) fn rewind(&mut self) {
        // Resume from the oldest token, because a node of release 0.8 ignores `rewind`. It continues after the token or
        // the last acknowledgement, whichever is later.
        self.request.resume = self.first_token.clone().expect("an open feed has received a token");
        self.request.rewind = true;
        self.is_rewound = true;
        self.reconnector.close();
    }

    /// Waits for a whole batch.
    pub(super) async fn next(&mut self) -> Result<FeedBatch, Error> {
        let key = Bytes::new();
        loop {
            let open = |node: &Arc<Node>| {
                // The new call sends an incomplete transaction again from its start.
                self.fragments = Vec::new();
                Responses::open(node, self.request.clone())
            };
            let response = self.reconnector.next(&key, open).await?;
            if let Some(batch) = self.accept(response) {
                return Ok(batch);
            }
        }
    }

    fn accept(&mut self, mut response: FeedBatch) -> Option<FeedBatch> {
        if mem::take(&mut self.request.rewind) {
            self.resolved_ts = response.resolved_ts;
        }
        // A node that is cut off from a group still sends responses, so a repeated one does not count as progress.
        if response.resolved_ts > self.resolved_ts || response.initial || !response.events.is_empty() {
            self.is_rewound = false;
            self.reconnector.extend(STALL_TIMEOUT);
            self.reconnector.advanced();
        }
        self.fragments.append(&mut response.events);
        if response.fragment {
            return None;
        }
        self.request.resume = response.token.clone();
        self.resolved_ts = response.resolved_ts;
        self.first_token.get_or_insert_with(|| response.token.clone());
        // After a rewind, return nothing until the feed advances. The token is at the acknowledged position until then,
        // so the node would refuse a transaction that commits it with writes, and the feed would rewind again.
        (!self.is_rewound).then(|| FeedBatch { events: mem::take(&mut self.fragments), ..response })
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream").field("feed", &self.request.name).finish_non_exhaustive()
    }
}

/// The responses of one `Read` call. The mutex is never locked: it only makes the feed `Sync`.
struct Responses(Mutex<BoxStream<'static, Result<FeedBatch, Error>>>);

impl Responses {
    fn open(node: &Arc<Node>, request: ReadFeedRequest) -> Self {
        let called = Arc::clone(node);
        let call = async move { called.feeds().read(request).await.map(Response::into_inner) };
        let node = Arc::clone(node);
        let responses = stream::once(call).try_flatten().map_err(move |status| node_error(&node, &status));
        Self(Mutex::new(responses.boxed()))
    }
}

impl Call for Responses {
    type Response = FeedBatch;

    const FIRST_TIMEOUT: Duration = STALL_TIMEOUT;

    async fn receive(&mut self) -> Result<FeedBatch, Error> {
        let response = self.0.get_mut().next().await;
        response.unwrap_or_else(|| Err(Error::definite(Reason::Unavailable, "the node closed the feed's stream")))
    }

    fn stalled() -> Error {
        stalled()
    }
}

pub(super) fn stalled() -> Error {
    Error::definite(Reason::Timeout, "the feed makes no progress; no change was skipped; check `drover status`")
}
