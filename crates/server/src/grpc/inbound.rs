//! Reads a call's messages, charging each as soon as its length is known.
//!
//! Waiting saves no memory, because HTTP/2 buffers a whole window of an unread stream. A message that does not fit is
//! therefore refused unread. Only an established session may wait, and it is charged for its window meanwhile.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use drover_front::Received;
use drover_kv::{Error, Reason};
use drover_wire::error_to_status;
use drover_wire::proto::v1::SessionRequest;
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use prost::Message;
use tonic::Status;
use tonic::body::Body;

use super::connection::Connection;
use super::outbound::{HEADER_BYTES, MIN_PROGRESS_BYTES};
use crate::access::{ActorStamp, Admitted};
use crate::services::{Call, multiplex, unread};

/// The largest request from a caller without credentials.
const PROBE_BYTES: usize = 1 << 10;

/// The request messages of one call.
pub(super) struct Messages {
    connection: Arc<Connection>,
    body: Incoming,
    /// Received bytes that are not part of a message yet.
    unread: Bytes,
    may_wait: bool,
    limit: usize,
    actor: Option<ActorStamp>,
}

impl Messages {
    pub(super) fn new(connection: Arc<Connection>, body: Incoming, admitted: &Admitted) -> Self {
        let limit = if admitted.session.is_none() { PROBE_BYTES } else { connection.server.message_bytes };
        Self { connection, body, unread: Bytes::new(), may_wait: false, limit, actor: admitted.actor_stamp() }
    }

    /// The body for a generated service. `call` keeps the charge of the request.
    pub(super) fn into_body(self, call: Arc<Call>) -> Body {
        Body::new(StreamBody::new(stream::try_unfold((self, call), |(mut messages, call)| async move {
            let Some((message, charge)) = messages.next().await? else { return Ok::<_, Status>(None) };
            call.received.get_or_init(|| charge);
            Ok(Some((Frame::data(message), (messages, call))))
        })))
    }

    /// The request of a unary call. Like tonic, it reads to the end of the stream and discards further messages.
    pub(super) async fn into_unary<M: Message + Default>(mut self) -> Result<(M, Received), Status> {
        let decode = |message: Bytes| M::decode(message.slice(HEADER_BYTES..)).map_err(unread::malformed);
        let (message, charge) = self.next().await?.ok_or_else(|| unread::malformed("it is missing"))?;
        let request = decode(message)?;
        while let Some((further, _charge)) = self.next().await? {
            decode(further)?;
        }
        Ok((request, charge))
    }

    /// The decoded messages of a session.
    pub(super) fn into_session(self) -> multiplex::Requests {
        stream::try_unfold(self, |mut messages| async move {
            let Some((message, charge)) = messages.next().await? else { return Ok(None) };
            let request = SessionRequest::decode(message.slice(HEADER_BYTES..)).map_err(unread::malformed)?;
            messages.may_wait = true;
            Ok(Some(((request, Some(charge)), messages)))
        })
        .boxed()
    }

    /// The decoded messages of a call that keeps no part of them.
    pub(super) fn into_stream<M: Message + Default + 'static>(self) -> BoxStream<'static, Result<M, Status>> {
        stream::try_unfold(self, |mut messages| async move {
            let Some((message, _charge)) = messages.next().await? else { return Ok(None) };
            messages.may_wait = true;
            Ok(Some((M::decode(message.slice(HEADER_BYTES..)).map_err(unread::malformed)?, messages)))
        })
        .boxed()
    }

    /// Reads the next message, including its header.
    async fn next(&mut self) -> Result<Option<(Bytes, Received)>, Status> {
        if !self.has_data().await? {
            return Ok(None);
        }
        let (connection, mut message) = (Arc::clone(&self.connection), Vec::new());
        let server = &connection.server;
        self.fill(&mut message, HEADER_BYTES).await?;
        if message[0] != 0 {
            return Err(unread::malformed("compression is not supported"));
        }
        let (length, limit) = ((&message[1..]).get_u32() as usize, self.limit);
        if length > limit {
            return Err(unread::oversized(format!("it has {length} bytes, the limit is {limit} bytes")));
        }
        let (total, memory) = (HEADER_BYTES + length, &connection.memory);
        let charge = match self.may_wait.then(|| connection.waiting_sessions.try_acquire()) {
            Some(Ok(_waiting)) => memory.receive_or_wait(total, server.stream_window_bytes).await,
            Some(Err(_)) | None => memory.receive(total),
        };
        let charge = charge.map_err(|error| error_to_status(&error))?;
        message.reserve_exact(length);
        while message.len() < total {
            let due = total.min(message.len() + MIN_PROGRESS_BYTES);
            match tokio::time::timeout(server.slow_client_timeout, self.fill(&mut message, due)).await {
                Ok(filled) => filled?,
                Err(_) if memory.are_requests_exhausted() => return Err(too_slow()),
                Err(_) => {}
            }
        }
        if let Some(actor) = &self.actor {
            message.extend(actor.suffix(&message[HEADER_BYTES..]).map_err(unread::malformed)?);
            let length = u32::try_from(message.len() - HEADER_BYTES).expect("the limit is far below 4 GiB");
            message[1..HEADER_BYTES].copy_from_slice(&length.to_be_bytes());
        }
        Ok(Some((message.into(), charge)))
    }

    /// Extends `message` to `length` bytes. Loses nothing if it is cancelled.
    async fn fill(&mut self, message: &mut Vec<u8>, length: usize) -> Result<(), Status> {
        while message.len() < length {
            if !self.has_data().await? {
                return Err(unread::malformed("the stream ends inside it"));
            }
            message.extend_from_slice(&self.unread.split_to(self.unread.len().min(length - message.len())));
        }
        Ok(())
    }

    /// Waits for more bytes. Returns false at the end of the stream.
    async fn has_data(&mut self) -> Result<bool, Status> {
        while self.unread.is_empty() {
            let Some(frame) = self.body.frame().await else { return Ok(false) };
            self.unread = frame.map_err(|error| Status::from_error(error.into()))?.into_data().unwrap_or_default();
        }
        Ok(true)
    }
}

fn too_slow() -> Status {
    let message = "the request arrived too slowly while this node needed its memory (server.slow_client_timeout_ms); \
                   nothing was changed, try again later";
    error_to_status(&Error::definite(Reason::Overloaded, message))
}
