//! Decodes a call's messages, and stamps them with the caller's name.

use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use drover_front::Received;
use drover_kit::socket::grpc::HEADER_BYTES;
use drover_kit::socket::protobuf::Shape;
use drover_kit::socket::{Inbound, ReadError};
use drover_wire::error_to_status;
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use prost::Message;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;
use tonic::body::Body;

use super::connection::Connection;
use super::lists::ListLimit;
use super::session_calls::SessionCalls;
use crate::access::{ActorStamp, Admitted};
use crate::services::{Call, multiplex, unread};

/// The largest request from a caller without credentials.
const PROBE_BYTES: usize = 1 << 10;

/// A call's place among those that its connection runs at once, from its first message until its response headers.
type Turn = OnceLock<OwnedSemaphorePermit>;

/// The unread body of a call.
pub(super) enum RequestBody {
    Client(Inbound),
    /// Not charged, because links charge each forwarded operation, and replication has its own limits.
    Internal(Incoming),
}

/// The request messages of one call.
pub(super) struct Messages {
    body: Inbound,
    limit: usize,
    actor: Option<ActorStamp>,
    shape: Shape<'static>,
    lists: ListLimit,
    turn: Weak<Turn>,
}

impl Messages {
    pub(super) fn new(connection: &Connection, body: Inbound, admitted: &Admitted, turn: &Arc<Turn>) -> Self {
        let limit = if admitted.session.is_none() { PROBE_BYTES } else { connection.server.message_bytes };
        let lists = ListLimit { flow: Arc::clone(&connection.flow), max_items: connection.server.max_items };
        let turn = Arc::downgrade(turn);
        Self { body, limit, actor: admitted.actor_stamp(), shape: admitted.request_shape(), lists, turn }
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

    /// The calls in each message of a session.
    pub(super) fn into_session(self) -> multiplex::Requests {
        let splitter = SessionCalls::new(self.lists.clone());
        stream::try_unfold((self, splitter), |(mut messages, splitter)| async move {
            let Some((message, charge)) = messages.read().await? else { return Ok(None) };
            let calls = splitter.split(message.slice(HEADER_BYTES..), charge)?;
            messages.body.allow_waiting();
            Ok(Some((calls, (messages, splitter))))
        })
        .boxed()
    }

    /// The decoded messages of a call that keeps no part of them.
    pub(super) fn into_stream<M: Message + Default + 'static>(self) -> BoxStream<'static, Result<M, Status>> {
        stream::try_unfold(self, |mut messages| async move {
            let Some((message, _charge)) = messages.next().await? else { return Ok(None) };
            messages.body.allow_waiting();
            Ok(Some((M::decode(message.slice(HEADER_BYTES..)).map_err(unread::malformed)?, messages)))
        })
        .boxed()
    }

    /// Like [`Messages::read`], for a message that is decoded as a whole. The charge covers its decoded form.
    async fn next(&mut self) -> Result<Option<(Bytes, Received)>, Status> {
        let Some((message, charge)) = self.read().await? else { return Ok(None) };
        let charge = self.lists.admit(self.shape, &message[HEADER_BYTES..], charge);
        Ok(Some((message, charge.map_err(|error| error_to_status(&error))?)))
    }

    /// Reads the next message, including its header.
    async fn read(&mut self) -> Result<Option<(Bytes, Received)>, Status> {
        let Some((mut message, charge)) = self.body.next_grpc(self.limit).await.map_err(refusal)? else {
            return Ok(None);
        };
        if let Some(turn) = std::mem::take(&mut self.turn).upgrade() {
            let permit = self.lists.flow.streams().turn().await.map_err(ReadError::Overloaded).map_err(refusal)?;
            turn.get_or_init(|| permit);
        }
        if let Some(actor) = &self.actor {
            message.extend(actor.suffix(&message[HEADER_BYTES..]).map_err(unread::malformed)?);
            let length = u32::try_from(message.len() - HEADER_BYTES).expect("the limit is far below 4 GiB");
            message[1..HEADER_BYTES].copy_from_slice(&length.to_be_bytes());
        }
        Ok(Some((message.into(), charge)))
    }
}

fn refusal(error: ReadError) -> Status {
    match error {
        ReadError::Malformed(cause) => unread::malformed(cause),
        ReadError::Oversized { bytes, limit } => {
            unread::oversized(format!("it has {bytes} bytes, the limit is {limit} bytes"))
        }
        ReadError::Overloaded(error) => error_to_status(&error),
        ReadError::Broken(error) => Status::from_error(error.into()),
    }
}
