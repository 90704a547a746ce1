//! Writes replies and errors as gRPC.

use std::sync::Arc;
use std::task::{Poll, ready};

use bytes::Bytes;
use drover_kit::socket::{Flow, Outbound, grpc};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use hyper::Response;
use tonic::Status;

use super::Reply;
use crate::{Error, Responses, Result};

/// Drover's error message is truncated to this length. It may quote a long key, and some clients refuse trailers over 8
/// KiB.
const CAUSE_CHARS: usize = 1 << 10;
/// Messages of a stream are joined until they reach this size.
const JOINED_BYTES: usize = 4 << 10;

pub(super) fn respond(flow: &Arc<Flow>, reply: Result<Reply>) -> Response<Outbound> {
    match reply {
        Ok(Reply::One(message, charge)) => grpc::unary(flow.charge(message, charge)),
        Ok(Reply::Long(long)) => {
            let parts = super::splice::parts(&long);
            grpc::streamed(long.send(flow, parts).map_err(status))
        }
        Ok(Reply::Stream(messages)) => {
            let flow = Arc::clone(flow);
            grpc::streamed(joined(messages).map_ok(move |message| flow.charge(message, None)).map_err(status))
        }
        Err(error) => status(error).into_http(),
    }
}

/// Joins small messages that are ready into one HTTP/2 frame. A client that is built on the `h2` crate closes its
/// connection at about 11,000 unread small frames, which the responses to a burst would exceed.
fn joined(messages: Responses<Bytes>) -> impl Stream<Item = Result<Bytes>> {
    let mut messages = messages.fuse();
    let mut failure = None;
    stream::poll_fn(move |cx| {
        if let Some(error) = failure.take() {
            return Poll::Ready(Some(Err(error)));
        }
        let mut frame = match ready!(messages.poll_next_unpin(cx)) {
            Some(Ok(message)) if message.len() < JOINED_BYTES => Vec::from(message),
            other => return Poll::Ready(other),
        };
        while frame.len() < JOINED_BYTES
            && failure.is_none()
            && let Poll::Ready(Some(next)) = messages.poll_next_unpin(cx)
        {
            match next {
                Ok(message) => frame.extend_from_slice(&message),
                Err(error) => failure = Some(error),
            }
        }
        Poll::Ready(Some(Ok(frame.into())))
    })
}

/// etcd's status, with Drover's own error in the trailers.
pub(super) fn status(error: Error) -> Status {
    let mut status = Status::new(error.code, error.message);
    if let Some(cause) = error.cause {
        for (name, text) in [("drover-reason", cause.reason.as_str()), ("drover-message", &cause.message)] {
            let text: String =
                text.chars().take(CAUSE_CHARS).map(|c| if c.is_ascii_graphic() { c } else { ' ' }).collect();
            status.metadata_mut().insert(name, text.trim().parse().expect("the text is printable ASCII"));
        }
    }
    status
}
