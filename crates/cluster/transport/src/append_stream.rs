//! The sending side of one replication stream.
//!
//! Requests are pipelined, with a limit on their number per stream and on their bytes per peer.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use drover_catalog::Version;
use drover_rafttypes::TypeConfig;
use drover_types::{GroupId, ReplicaId};
use drover_wire::proto::v1;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use prost::Message;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::CallError;
use crate::codec::{AppendSpan, MessageError, decode_stream_result, encode_append, split_append};
use crate::link::LinkStream;
use crate::options::Tuning;
use crate::outbox::Slot;
use crate::peer::Peer;
use crate::pending::LinkBody;
use crate::version::VersionFloor;

/// Maximum number of requests that the receiver buffers per stream. The sender's window is never larger.
pub(crate) const MAX_WINDOW: usize = 1_024;

/// A response, or the error that ends the stream.
pub(crate) type Item = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// A request that has not been sent yet.
struct Outgoing {
    message: v1::LinkMessage,
    span: AppendSpan,
}

/// Capacity for one request, in both the peer's window and the link's queue.
type Reservation = Result<(OwnedSemaphorePermit, Slot), crate::outbox::Closed>;

/// A request that awaits its response.
struct InFlight {
    span: AppendSpan,
    since: Instant,
    _permit: OwnedSemaphorePermit,
}

struct Flow<S> {
    peer: Arc<Peer>,
    version: Version,
    floor: VersionFloor,
    tuning: Tuning,
    /// The input stream, or `None` once it has ended.
    requests: Option<S>,
    stream: LinkStream,
    outgoing: VecDeque<Outgoing>,
    /// Reserves capacity for the first request in `outgoing`.
    reserving: Option<BoxFuture<'static, Reservation>>,
    in_flight: VecDeque<InFlight>,
}

/// Runs a replication stream to a peer, if it is known.
pub(crate) fn stream_append<S>(
    peer: Result<Arc<Peer>, CallError>,
    group: GroupId,
    replica: ReplicaId,
    floor: VersionFloor,
    tuning: Tuning,
    requests: S,
) -> BoxStream<'static, Item>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    let start = async move {
        match Flow::open(peer, group, replica, floor, tuning, requests).await {
            Err(error) => stream::once(async { Err(error) }).boxed(),
            Ok(flow) => stream::unfold(Some(Box::new(flow)), |flow| async move { flow?.next().await }).boxed(),
        }
    };
    stream::once(start).flatten().boxed()
}

impl<S> Flow<S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    async fn open(
        peer: Result<Arc<Peer>, CallError>,
        group: GroupId,
        replica: ReplicaId,
        floor: VersionFloor,
        tuning: Tuning,
        requests: S,
    ) -> Result<Self, RPCError<TypeConfig>> {
        let peer = peer.map_err(unreachable)?;
        let connect = Duration::from_millis(tuning.connect_timeout_ms);
        let connection = peer.connection(Instant::now() + connect).await.map_err(unreachable)?;
        let stream = connection.bulk.open_stream().ok_or_else(lost)?;
        let open = stream.message(LinkBody::AppendOpen(v1::AppendOpen { group_id: group.0, replica_id: replica.0 }));
        let queued = tokio::time::timeout(stall(&tuning), stream.outbox().send(open)).await;
        queued.map_err(|_| unreachable("the link is stalled"))?.map_err(|_| lost())?;
        let version = connection.version;
        let requests = Some(requests);
        let outgoing = VecDeque::new();
        let in_flight = VecDeque::new();
        Ok(Self { peer, version, floor, tuning, requests, stream, outgoing, reserving: None, in_flight })
    }

    fn enqueue(&mut self, request: AppendEntriesRequest<TypeConfig>) {
        for part in split_append(request, self.tuning.append_bytes) {
            let message = self.stream.message(LinkBody::AppendRequest(encode_append(&part)));
            self.outgoing.push_back(Outgoing { message, span: AppendSpan::of(&part) });
        }
    }

    /// Returns the next response, sending requests while it waits. Gives `self` back unless the response ends the
    /// stream.
    async fn next(mut self: Box<Self>) -> Option<(Item, Option<Box<Self>>)> {
        loop {
            if let Err(error) = self.send_or_reserve() {
                return Some((Err(error), None));
            }
            if self.requests.is_none() && self.outgoing.is_empty() && self.in_flight.is_empty() {
                return None;
            }
            let oldest = self.in_flight.front().map(|request| request.since);
            tokio::select! {
                biased;
                response = self.stream.response() => {
                    let item = self.handle_response(response);
                    let continues = matches!(item, Ok(Ok(_)));
                    return Some((item, continues.then_some(self)));
                }
                () = tokio::time::sleep_until(oldest.unwrap_or_else(Instant::now) + stall(&self.tuning)),
                    if oldest.is_some() => return Some((Err(unreachable("an append timed out")), None)),
                Some(capacity) = OptionFuture::from(self.reserving.as_mut()) => {
                    self.reserving = None;
                    match capacity {
                        Ok((capacity, slot)) => self.send(capacity, slot),
                        Err(_) => return Some((Err(lost()), None)),
                    }
                }
                Some(request) = OptionFuture::from(self.requests.as_mut().map(S::next)),
                    if self.outgoing.is_empty() => {
                    match request {
                        Some(request) => self.enqueue(request),
                        None => self.requests = None,
                    }
                }
            }
        }
    }

    /// Sends requests while the stream's window is open, and starts reserving capacity for the first that has none.
    fn send_or_reserve(&mut self) -> Result<(), RPCError<TypeConfig>> {
        let window = self.tuning.append_window.clamp(1, MAX_WINDOW);
        while self.reserving.is_none()
            && self.in_flight.len() < window
            && let Some(next) = self.outgoing.front()
        {
            self.floor.check(self.version).map_err(unreachable)?;
            self.stream.check_size(&next.message).map_err(unreachable)?;
            let bytes = next.message.encoded_len();
            let permits = u32::try_from(bytes.clamp(1, self.tuning.append_window_bytes.max(1))).unwrap_or(u32::MAX);
            let capacity = Arc::clone(&self.peer.append_capacity);
            let outbox = self.stream.outbox();
            if let Ok(capacity) = Arc::clone(&capacity).try_acquire_many_owned(permits)
                && let Some(slot) = outbox.try_reserve(bytes)
            {
                self.send(capacity, slot);
                continue;
            }
            self.reserving = Some(Box::pin(async move {
                let capacity = capacity.acquire_many_owned(permits).await.map_err(|_| crate::outbox::Closed)?;
                Ok((capacity, outbox.reserve(bytes).await?))
            }));
        }
        Ok(())
    }

    fn send(&mut self, capacity: OwnedSemaphorePermit, slot: Slot) {
        if let Some(Outgoing { message, span }) = self.outgoing.pop_front() {
            self.stream.expect_response();
            self.in_flight.push_back(InFlight { span, since: Instant::now(), _permit: capacity });
            slot.send(message);
        }
    }

    /// Handles the response to the oldest request.
    fn handle_response(&mut self, response: Option<v1::AppendResponse>) -> Item {
        let response = response.ok_or_else(lost)?;
        let Some(request) = self.in_flight.pop_front() else {
            return Err(unreachable(MessageError::Remote(response.error)));
        };
        Ok(decode_stream_result(&response, request.span).map_err(unreachable)?.map_err(Into::into))
    }
}

fn stall(tuning: &Tuning) -> Duration {
    Duration::from_millis(tuning.append_stall_ms)
}

fn lost() -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::from_string("the connection was lost"))
}

/// An error that makes openraft back off, which also suits an invalid response or a missing replica.
fn unreachable(error: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(error))
}
