//! Reads gRPC or JSON requests, and returns them as protobuf whose decoded size has been checked.

use bytes::{Buf, Bytes};
use drover_front::budget::SMALL_BYTES;
use drover_front::{Memory, Received};
use drover_kit::socket::grpc::HEADER_BYTES;
use drover_kit::socket::{Inbound, ReadError};
use drover_types::Reason;
use futures::{StreamExt, stream};
use tonic::Code;

use crate::schema::{Schema, malformed};
use crate::{Error, Requests, Result, gateway};

/// The largest request from a caller without credentials.
pub(super) const PUBLIC_BYTES: usize = 1 << 10;
/// The largest request in a stream. It can be small, since such a request has at most two keys, and must be, since its
/// memory is not charged once the handler has it.
const STREAMED_BYTES: usize = 256 << 10;
/// After this many requests, a stream may have thousands more in flight when the node ends it. They are then read and
/// discarded, because `h2` would count them as unread forever, and end the connection.
const LINGER_AFTER_REQUESTS: u64 = 256;

/// The unread body of a call.
pub(super) enum Reader {
    Grpc(Inbound),
    Json(Inbound),
}

impl Reader {
    /// The only request of a call, and the charge for its decoded form.
    pub async fn into_one(mut self, schema: &Schema, limit: usize, memory: &Memory) -> Result<(Bytes, Received)> {
        let (message, mut charge) = match (self.next(schema, limit).await?, &self) {
            (Some(request), _) => request,
            (None, Self::Json(_)) => (Bytes::new(), memory.receive(0)?),
            (None, Self::Grpc(_)) => return Err(malformed("it is missing")),
        };
        let overhead = schema.measure(&message)?;
        if overhead > SMALL_BYTES {
            // Release the first charge before taking the larger one, so that the message does not count twice.
            drop(charge);
            charge = memory.receive(message.len() + overhead)?;
        }
        Ok((message, charge))
    }

    /// The requests of a stream.
    pub fn into_stream(self, schema: &'static Schema) -> Requests<Bytes> {
        stream::try_unfold((self, 0), move |(mut reader, count)| async move {
            let Some((message, _charge)) = reader.next(schema, STREAMED_BYTES).await? else { return Ok(None) };
            schema.measure(&message)?;
            if let Self::Grpc(body) = &mut reader {
                body.allow_waiting();
                if count == LINGER_AFTER_REQUESTS {
                    body.linger();
                }
            }
            Ok(Some((message, (reader, count + 1))))
        })
        .boxed()
    }

    async fn next(&mut self, schema: &Schema, limit: usize) -> Result<Option<(Bytes, Received)>> {
        match self {
            Self::Grpc(body) => next_frame(body, limit).await,
            Self::Json(body) => Box::pin(gateway::next_request(body, schema, limit)).await,
        }
    }
}

/// The next gRPC message, without its header.
pub(super) async fn next_frame(body: &mut Inbound, limit: usize) -> Result<Option<(Bytes, Received)>> {
    let Some((frame, charge)) = body.next_grpc(limit).await? else { return Ok(None) };
    let mut message = Bytes::from(frame);
    message.advance(HEADER_BYTES);
    Ok(Some((message, charge)))
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Malformed(cause) => malformed(cause),
            ReadError::Oversized { limit, .. } => {
                let message = format!("the request exceeds {limit} bytes; nothing was changed; send a smaller one");
                drover_types::Error::definite(Reason::BatchTooLarge, message).into()
            }
            ReadError::Overloaded(error) => error.into(),
            ReadError::Broken(_) => Self::new(Code::Cancelled, "context canceled"),
        }
    }
}
