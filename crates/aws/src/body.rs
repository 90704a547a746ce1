//! Reads a request's parameters within the memory budget.

use drover_front::{Memory, Received};
use drover_kv::Reason;
use drover_socket::{Inbound, ReadError};
use serde_json::{Map, Value};

use crate::json::Plan;
use crate::tree::Paths;
use crate::{Error, Result};

/// DynamoDB's limit for a batch.
pub(crate) const MAX_BODY_BYTES: usize = 16 << 20;
/// Parsing a larger body would delay the other tasks of its thread.
const INLINE_BYTES: usize = 64 << 10;

type Charged = (Map<String, Value>, Received);

pub(crate) async fn read(mut body: Inbound, bulky: Paths, memory: &Memory) -> Result<Charged> {
    let read = body.whole(MAX_BODY_BYTES).await.map_err(unreadable)?;
    let (text, charge) = read.ok_or_else(|| Error::serialization("the body is empty; send a JSON object"))?;
    if text.len() <= INLINE_BYTES {
        return parse(&text, bulky, charge, memory);
    }
    let memory = memory.clone();
    let parsed = tokio::task::spawn_blocking(move || parse(&text, bulky, charge, &memory)).await;
    parsed.map_err(|error| drover_kv::Error::definite(Reason::Internal, format!("parsing failed: {error}")))?
}

fn parse(text: &[u8], bulky: Paths, charge: Received, memory: &Memory) -> Result<Charged> {
    let plan = Plan::new(text, bulky)?;
    // The request's transaction draws on the same pool.
    let (bytes, limit) = (plan.bytes, memory.request_capacity() / 4 * 3);
    if bytes > limit {
        return Err(Error::validation(format!(
            "the request's values need {bytes} bytes of memory, and the limit is {limit}; nothing was changed; send fewer \
             values at once, or raise limits.inflight_bytes"
        )));
    }
    // A request must not be refused because of its own charge.
    drop(charge);
    let charge = memory.receive(bytes)?;
    Ok((plan.parse()?, charge))
}

fn unreadable(error: ReadError) -> Error {
    match error {
        ReadError::Oversized { bytes, limit } => {
            let message =
                format!("the request has at least {bytes} bytes, and the limit is {limit}; nothing was changed");
            Error::validation(message).with_status(413)
        }
        ReadError::Overloaded(error) => error.into(),
        ReadError::Malformed(cause) => Error::serialization(format!("the body is malformed: {cause}")),
        ReadError::Broken(cause) => Error::serialization(format!("the body is incomplete: {cause}")),
    }
}
