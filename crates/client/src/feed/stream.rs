//! Keeps a feed's stream open on a node that makes progress. All state is outside the future of `next`, so the caller may
//! cancel that at any point.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, mem};

use bytes::Bytes;
use drover_types::{Error, Reason};
use drover_wire::proto::v1::{FeedBatch, ReadFeedRequest, WatchEvent};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Response;

use crate::Client;
use crate::cluster::node_error;
use crate::connection::Epoch;
use crate::node::Node;
use crate::retry::is_temporary;
use crate::watch::{MAX_DOUBLINGS, RECONNECT};

/// How long a node may take to advance the feed. It doubles with each stall, because a long catch-up looks like one.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Stream {
    client: Client,
    /// Its `resume` is the last token.
    request: ReadFeedRequest,
    first_token: Option<Bytes>,
    /// Whether the feed has not advanced since a rewind.
    is_rewound: bool,
    /// The node of the current or the failed call, and its epoch then.
    node: Option<(Arc<Node>, Epoch)>,
    /// The mutex only makes the feed `Sync`.
    responses: Option<Mutex<BoxStream<'static, Result<FeedBatch, Error>>>>,
    /// The events of a transaction whose last response has not arrived.
    fragments: Vec<WatchEvent>,
    resolved_ts: u64,
    /// When to abandon the call.
    due: Instant,
    /// The calls that have failed since the feed last advanced, and those of them that stalled.
    failures: u32,
    stalls: u32,
    interruption: Option<Error>,
}

impl Stream {
    pub(super) fn new(client: Client, request: ReadFeedRequest) -> Self {
        let (node, responses, fragments, resolved_ts, failures, stalls, interruption) = Default::default();
        Self {
            client,
            request,
            first_token: None,
            is_rewound: false,
            node,
            responses,
            fragments,
            resolved_ts,
            due: Instant::now(),
            failures,
            stalls,
            interruption,
        }
    }

    pub(super) fn interruption(&self) -> Option<&Error> {
        self.interruption.as_ref()
    }

    /// Makes the stream continue after the last acknowledgement.
    pub(super) fn rewind(&mut self) {
        // A node of release 0.8 ignores the flag, and continues after the token or the acknowledgement, whichever is later.
        self.request.resume = self.first_token.clone().expect("an open feed has received a token");
        self.request.rewind = true;
        self.is_rewound = true;
        self.fragments.clear();
        // Stay with a node that works.
        if self.responses.take().is_some() {
            self.node = None;
        }
    }

    /// Waits for a whole batch.
    pub(super) async fn next(&mut self) -> Result<FeedBatch, Error> {
        loop {
            self.client.inner.check_current()?;
            let Some(responses) = &mut self.responses else {
                self.open()?;
                continue;
            };
            match timeout_at(self.due, responses.get_mut().next()).await {
                Ok(Some(Ok(response))) => {
                    if let Some(batch) = self.accept(response) {
                        return Ok(batch);
                    }
                }
                Ok(Some(Err(error))) => self.retry(error)?,
                Ok(None) => self.retry(Error::definite(Reason::Unavailable, "the node closed the feed's stream"))?,
                Err(_) => {
                    self.stalls = MAX_DOUBLINGS.min(self.stalls + 1);
                    self.retry(stalled())?;
                }
            }
        }
    }

    fn open(&mut self) -> Result<(), Error> {
        let inner = &self.client.inner;
        let failed = self.node.as_ref();
        let node = inner.pick(&self.client.route_key(&Bytes::new()), failed.map(|(node, _)| node))?;
        // Another node may be behind the only address.
        let redial = failed.and_then(|(node, epoch)| node.start_redial(*epoch));
        let redial = redial.filter(|_| inner.topology.load().nodes().len() == 1);
        let pause = if self.failures > 0 { RECONNECT.backoff(self.failures, rand::random()) } else { Duration::ZERO };
        let request = self.request.clone();
        let called = Arc::clone(&node);
        let blamed = Arc::clone(&node);
        let call = async move {
            sleep(pause).await;
            if let Some(redial) = redial {
                // This fails only when the runtime shuts down.
                let _ = redial.await;
            }
            called.feeds().read(request).await.map(Response::into_inner)
        };
        let responses = stream::once(call).try_flatten().map_err(move |status| node_error(&blamed, &status));
        let epoch = node.epoch();
        self.node = Some((node, epoch));
        self.responses = Some(Mutex::new(responses.boxed()));
        self.due = Instant::now() + pause + STALL_TIMEOUT * (1 << self.stalls);
        Ok(())
    }

    fn accept(&mut self, mut response: FeedBatch) -> Option<FeedBatch> {
        if mem::take(&mut self.request.rewind) {
            self.resolved_ts = response.resolved_ts;
        }
        // A node that is cut off from a group still sends responses, so a repeated one does not count.
        if response.resolved_ts > self.resolved_ts || response.initial || !response.events.is_empty() {
            self.is_rewound = false;
            self.due = Instant::now() + STALL_TIMEOUT * (1 << self.stalls);
            self.failures = 0;
            self.stalls = 0;
            self.interruption = None;
        }
        self.fragments.append(&mut response.events);
        if response.fragment {
            return None;
        }
        self.request.resume = response.token.clone();
        self.resolved_ts = response.resolved_ts;
        self.first_token.get_or_insert_with(|| response.token.clone());
        // A commit with writes would refuse a token at the acknowledged position, which would cause the next rewind.
        (!self.is_rewound).then(|| FeedBatch { events: mem::take(&mut self.fragments), ..response })
    }

    /// Abandons the call. Returns the error if no node would accept another.
    fn retry(&mut self, error: Error) -> Result<(), Error> {
        self.responses = None;
        self.fragments = Vec::new();
        let inner = &self.client.inner;
        if self.node.as_ref().is_some_and(|(_, epoch)| inner.caller.has_newer_token(&error, *epoch)) {
            return Ok(());
        }
        inner.refresh.notify_one();
        self.failures = self.failures.saturating_add(1);
        // Another cluster may have taken over only this address.
        let others_left = (self.failures as usize) < inner.topology.load().nodes().len();
        if !(is_temporary(&error) || (error.reason == Reason::WrongCluster && others_left)) {
            return Err(error);
        }
        self.interruption = Some(error);
        Ok(())
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream").field("feed", &self.request.name).finish_non_exhaustive()
    }
}

pub(super) fn stalled() -> Error {
    Error::definite(Reason::Timeout, "the feed makes no progress; no change was skipped; check `drover status`")
}
