//! Writes replies and errors as gRPC.

use std::sync::Arc;

use drover_socket::{Flow, Outbound, grpc};
use futures::TryStreamExt;
use hyper::Response;
use tonic::Status;

use super::Reply;
use crate::{Error, Result};

/// Drover's error message is truncated to this length. It may quote a long key, and some clients refuse trailers over 8
/// KiB.
const CAUSE_CHARS: usize = 1 << 10;

pub(super) fn respond(flow: &Arc<Flow>, reply: Result<Reply>) -> Response<Outbound> {
    match reply {
        Ok(Reply::One(message, charge)) => grpc::unary(flow.charge(message, charge)),
        Ok(Reply::Long(long)) => {
            let parts = super::splice::parts(&long);
            grpc::streamed(long.send(flow, parts).map_err(status))
        }
        Ok(Reply::Stream(messages)) => {
            let flow = Arc::clone(flow);
            grpc::streamed(messages.map_ok(move |message| flow.charge(message, None)).map_err(status))
        }
        Err(error) => status(error).into_http(),
    }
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
