//! A `Watch.Watch` stream, which carries all watches that a client has on one node.
//!
//! One task always reads the stream, and files each response in its watch's inbox. An unread inbox stays small: credit
//! bounds its events, and each resolved timestamp replaces the last.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, Timestamp};
use drover_wire::proto::v1::watch_client::WatchClient;
use drover_wire::proto::v1::watch_request::Op;
use drover_wire::proto::v1::{Unit, WatchCreate, WatchEvent, WatchRequest, WatchResponse};
use drover_wire::{MAX_MESSAGE_BYTES, WATCH_CREDIT_BYTES, status_bytes_to_error, watch_event_cost};
use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Status;

use crate::cluster::address_error;
use crate::node::Link;

/// Credit is returned in amounts of at least this.
const CREDIT_BATCH_BYTES: u64 = WATCH_CREDIT_BYTES / 4;
/// Minimum interval between streams, so that thousands of watches share their attempts to reach a failed node.
const REOPEN_INTERVAL: Duration = Duration::from_millis(50);

/// One or more consecutive responses of a watch.
#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) events: Vec<WatchEvent>,
    pub(super) resolved_ts: Timestamp,
    /// The first response names the start, so it is never merged with later ones.
    pub(super) is_first: bool,
}

#[derive(Debug, Default)]
struct Inbox {
    started: bool,
    first: Option<Delivery>,
    later: Option<Delivery>,
    error: Option<Error>,
    waker: Option<Waker>,
}

impl Inbox {
    fn push(&mut self, WatchResponse { events, resolved_ts, error, .. }: WatchResponse) {
        let resolved_ts = Timestamp::from_raw(resolved_ts);
        if !error.is_empty() {
            self.error = Some(status_bytes_to_error(&error));
        } else if !std::mem::replace(&mut self.started, true) {
            self.first = Some(Delivery { events, resolved_ts, is_first: true });
        } else if let Some(unread) = &mut self.later {
            unread.events.extend(events.into_iter().map(copy));
            unread.resolved_ts = resolved_ts;
        } else {
            self.later = Some(Delivery { events, resolved_ts, is_first: false });
        }
        self.wake();
    }

    fn pop(&mut self) -> Option<Result<Delivery, Error>> {
        self.first.take().or_else(|| self.later.take()).map(Ok).or_else(|| self.error.clone().map(Err))
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// An event is a slice of the stream's buffer, so a backlog would also keep the other watches' responses in memory.
fn copy(mut event: WatchEvent) -> WatchEvent {
    let values = event.version.iter_mut().chain(&mut event.previous).map(|version| &mut version.value);
    values.chain([&mut event.key]).for_each(|bytes| *bytes = Bytes::copy_from_slice(bytes));
    event
}

#[derive(Debug, Default)]
struct State {
    inboxes: HashMap<u64, Inbox>,
    last_id: u64,
    ended: Option<Error>,
}

/// A handle to a stream, which closes with the last handle.
#[derive(Debug, Clone)]
pub(crate) struct Multiplexer {
    requests: UnboundedSender<WatchRequest>,
    state: Arc<Mutex<State>>,
    opened: Instant,
}

impl Multiplexer {
    /// Returns the stream in `slot`, after opening one in the background if there is none or it has ended.
    pub(crate) fn get_or_open(slot: &mut Option<Self>, link: &Link, address: &str) -> Self {
        let opened = match slot {
            Some(open) if open.state.lock().ended.is_none() => return open.clone(),
            Some(ended) => Instant::now().max(ended.opened + REOPEN_INTERVAL),
            None => Instant::now(),
        };
        let (requests, outbound) = unbounded();
        let state = Arc::<Mutex<State>>::default();
        let this = Self { requests, state: state.clone(), opened };
        let link = link.clone();
        let address = address.to_owned();
        tokio::spawn(async move {
            tokio::time::sleep_until(opened).await;
            let status = receive(link, outbound, &state).await.err();
            let status = status.unwrap_or_else(|| Status::unavailable("the node closed the watch stream"));
            let mut state = state.lock();
            state.ended = Some(address_error(&address, &status));
            state.inboxes.values_mut().for_each(Inbox::wake);
        });
        slot.insert(this).clone()
    }

    pub(super) fn subscribe(self, create: WatchCreate) -> Subscription {
        let id = {
            let state = &mut *self.state.lock();
            state.last_id += 1;
            state.inboxes.insert(state.last_id, Inbox::default());
            state.last_id
        };
        let subscription = Subscription { stream: self, id, owed_bytes: 0 };
        subscription.send(Op::Create(create));
        subscription
    }
}

async fn receive(link: Link, outbound: UnboundedReceiver<WatchRequest>, state: &Mutex<State>) -> Result<(), Status> {
    let mut client = WatchClient::new(link).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let mut inbound = client.watch(outbound).await?.into_inner();
    while let Some(response) = inbound.message().await? {
        // A cancelled watch has no inbox.
        if let Some(inbox) = state.lock().inboxes.get_mut(&response.id) {
            inbox.push(response);
        }
    }
    Ok(())
}

/// One watch on one stream. Dropping it cancels the watch.
#[derive(Debug)]
pub(super) struct Subscription {
    stream: Multiplexer,
    id: u64,
    /// Credit that is used and not yet returned.
    owed_bytes: u64,
}

impl Subscription {
    /// Waits for responses and returns their credit. An error comes after all responses that preceded it.
    pub(super) async fn next(&mut self) -> Result<Delivery, Error> {
        let received = poll_fn(|context| {
            let state = &mut *self.stream.state.lock();
            let inbox = state.inboxes.get_mut(&self.id).expect("only `drop` removes the inbox");
            let Some(received) = inbox.pop().or_else(|| state.ended.clone().map(Err)) else {
                inbox.waker = Some(context.waker().clone());
                return Poll::Pending;
            };
            Poll::Ready(received)
        });
        let delivery = received.await?;
        self.owed_bytes += delivery.events.iter().map(watch_event_cost).sum::<u64>();
        if self.owed_bytes >= CREDIT_BATCH_BYTES {
            self.send(Op::CreditBytes(self.owed_bytes));
            self.owed_bytes = 0;
        }
        Ok(delivery)
    }

    pub(super) fn request_progress(&self) {
        self.send(Op::Progress(Unit {}));
    }

    fn send(&self, op: Op) {
        // If the stream has ended, `next` reports why.
        let _ = self.stream.requests.unbounded_send(WatchRequest { id: self.id, op: Some(op) });
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.stream.state.lock().inboxes.remove(&self.id);
        self.send(Op::Cancel(Unit {}));
    }
}
