//! Decodes a message of `Kv/Session` one call at a time.
//!
//! Each call is a request with its own limits, so one that is too large fails alone. The calls that wait for their turn
//! stay encoded, and take no memory beyond their message.

use bytes::Bytes;
use drover_front::Received;
use drover_kit::socket::protobuf::{CountError, Encoded, Shape, next_field};
use drover_wire::error_to_status;
use drover_wire::proto::v1::SessionCall;
use prost::Message;
use tonic::Status;

use super::lists::{self, ListLimit};
use crate::access::shape_of;
use crate::services::multiplex::{Calls, ReceivedCall};
use crate::services::unread;

/// The number of the field `SessionRequest.calls`.
const CALLS_FIELD: u32 = 1;

/// The part of a `SessionCall` that its refusal needs.
#[derive(Message)]
struct CallId {
    #[prost(uint64, tag = "1")]
    id: u64,
}

/// The splitter of one session's messages.
pub(super) struct SessionCalls {
    limit: ListLimit,
    shape: Shape<'static>,
}

impl SessionCalls {
    pub(super) fn new(limit: ListLimit) -> Self {
        Self { limit, shape: shape_of(".drover.v1.SessionCall") }
    }

    /// The calls of an encoded `SessionRequest`.
    ///
    /// # Errors
    /// If it cannot be divided into calls, or has too many. None of them has run then.
    pub(super) fn split(&self, message: Bytes, charge: Received) -> Result<Calls, Status> {
        self.check_count(&message)?;
        let limit = self.limit.clone();
        let shape = self.shape;
        let mut offset = 0;
        Ok(Box::new(std::iter::from_fn(move || {
            let mut rest = &message[offset..];
            let call = next_call(&mut rest).expect("the count has read the same fields")?;
            offset = message.len() - rest.len();
            Some(decode(&limit, shape, message.slice_ref(call), charge.clone()))
        })))
    }

    fn check_count(&self, mut message: &[u8]) -> Result<(), Status> {
        let max_calls = self.limit.max_items;
        for _ in 0..=max_calls {
            if next_call(&mut message)?.is_none() {
                return Ok(());
            }
        }
        Err(error_to_status(&lists::refusal(CountError::TooMany, max_calls)))
    }
}

/// Decodes a call, or else only its id. It fails if even that cannot be read, since no response could name the call.
fn decode(limit: &ListLimit, shape: Shape<'_>, call: Bytes, charge: Received) -> Result<ReceivedCall, Status> {
    let decoded = limit.admit(shape, &call, charge).and_then(|charge| {
        let decoded = SessionCall::decode(call.clone()).map_err(unread::malformed_error)?;
        Ok(ReceivedCall::Decoded(decoded, Some(charge)))
    });
    decoded.or_else(|error| {
        let CallId { id } = CallId::decode(call).map_err(unread::malformed)?;
        Ok(ReceivedCall::Refused { id, error })
    })
}

/// Removes the first call from an encoded `SessionRequest`, and any unknown fields before it.
pub(super) fn next_call<'a>(message: &mut &'a [u8]) -> Result<Option<&'a [u8]>, Status> {
    while let Some(field) = next_field(message).map_err(unread::malformed)? {
        match field {
            (CALLS_FIELD, Encoded::Bytes(call)) => return Ok(Some(call)),
            (CALLS_FIELD, _) => return Err(unread::malformed("a call is not a message")),
            _ => {}
        }
    }
    Ok(None)
}
