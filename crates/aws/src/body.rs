//! Reads a request's parameters within the memory budget.

use std::io::Read;
use std::pin::pin;
use std::time::Duration;

use drover_front::{Memory, Received};
use drover_kv::Reason;
use drover_socket::{Inbound, ReadError};
use flate2::bufread::MultiGzDecoder;
use hyper::Uri;
use serde_json::{Map, Value};
use tokio::sync::SemaphorePermit;
use tokio::time::timeout;

use crate::head::Head;
use crate::json::Plan;
use crate::query::form::Form;
use crate::signature::sha256_hex;
use crate::strangers::Strangers;
use crate::tree::Paths;
use crate::turns::Turns;
use crate::{Error, Result};

/// DynamoDB's limit for a batch.
const MAX_BODY_BYTES: usize = 16 << 20;
/// Parsing a larger body would delay the other tasks of its thread.
const INLINE_BYTES: usize = 64 << 10;
/// A request that takes longer to arrive gives up its turn, so that a stalled client does not hold up the others.
const MAX_UPLOAD_TURN: Duration = Duration::from_secs(5);

pub(crate) enum Format {
    /// With these bulky members.
    Json(Paths),
    /// With further parameters in this URL.
    Form(Uri),
}

/// The parameters, and what they hold until the call ends.
pub(crate) struct Body<'a> {
    pub members: Map<String, Value>,
    _charge: Received,
    _turn: Option<SemaphorePermit<'a>>,
}

/// A body as it arrived.
pub(crate) struct Upload<'a> {
    text: Option<(Vec<u8>, Received)>,
    turn: Option<SemaphorePermit<'a>>,
}

impl<'a> Upload<'a> {
    pub async fn read(head: &Head, mut body: Inbound, turns: &'a Turns, memory: &Memory) -> Result<Self> {
        let declared = head.content_length().filter(|bytes| *bytes <= MAX_BODY_BYTES).unwrap_or(0);
        let mut turn = turns.wait(declared, memory).await?;
        let mut reading = pin!(body.whole(MAX_BODY_BYTES));
        let read = match timeout(MAX_UPLOAD_TURN, &mut reading).await {
            Ok(read) => read,
            Err(_) => {
                drop(turn.take());
                reading.await
            }
        };
        Ok(Self { text: read.map_err(unreadable)?, turn })
    }

    /// Holds a stranger's space instead of a turn, until [`Upload::take_turn`].
    pub async fn read_as_stranger(head: &Head, mut body: Inbound, strangers: &'a Strangers) -> Result<Self> {
        let (space, read) = strangers.read(head.content_length(), body.whole(MAX_BODY_BYTES)).await?;
        Ok(Self { text: read.map_err(unreadable)?, turn: Some(space) })
    }

    pub async fn take_turn(&mut self, turns: &'a Turns, memory: &Memory) -> Result<()> {
        self.turn = turns.wait(self.bytes().len(), memory).await?;
        Ok(())
    }

    /// The SHA-256, in hexadecimal.
    pub async fn digest(&mut self) -> Result<String> {
        let Some(large) = self.text.take_if(|(text, _)| text.len() > INLINE_BYTES) else {
            return Ok(sha256_hex(self.bytes()));
        };
        let (digest, large) = blocking(move || Ok((sha256_hex(&large.0), large))).await?;
        self.text = Some(large);
        Ok(digest)
    }

    fn bytes(&self) -> &[u8] {
        self.text.as_ref().map_or(&[], |(text, _)| text)
    }
}

pub(crate) async fn decode<'a>(
    head: &Head,
    Upload { text, mut turn }: Upload<'a>,
    format: Format,
    turns: &'a Turns,
    memory: &Memory,
) -> Result<Body<'a>> {
    let (text, charge) = match text {
        Some(packed) if head.is_gzip() => {
            // The first pass keeps nothing. It finds the size, which the turn and the charge need.
            let (bytes, packed) = blocking(move || Ok((inflate(&packed.0, std::io::sink())?, packed))).await?;
            drop(turn.take());
            turn = turns.wait(bytes, memory).await?;
            let (charge, mut text) = (memory.receive(bytes)?, Vec::with_capacity(bytes));
            blocking(move || inflate(&packed.0, &mut text).map(|_| (text, Some(charge)))).await?
        }
        Some((text, charge)) => (text, Some(charge)),
        None => (Vec::new(), None),
    };
    let (members, _charge) = if text.len() <= INLINE_BYTES {
        parse(&text, format, charge, memory)?
    } else {
        let memory = memory.clone();
        blocking(move || parse(&text, format, charge, &memory)).await?
    };
    Ok(Body { members, _charge, _turn: turn })
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|error| drover_kv::Error::definite(Reason::Internal, format!("parsing failed: {error}")))?
}

fn inflate(packed: &[u8], mut out: impl std::io::Write) -> Result<usize> {
    let copied = std::io::copy(&mut MultiGzDecoder::new(packed).take(MAX_BODY_BYTES as u64 + 1), &mut out);
    match copied.map_err(|error| Error::serialization(format!("the body is not valid gzip: {error}")))? as usize {
        bytes @ ..=MAX_BODY_BYTES => Ok(bytes),
        bytes => Err(unreadable(ReadError::Oversized { bytes, limit: MAX_BODY_BYTES })),
    }
}

fn parse(
    text: &[u8],
    format: Format,
    charge: Option<Received>,
    memory: &Memory,
) -> Result<(Map<String, Value>, Received)> {
    match format {
        Format::Json(_) if text.is_empty() => Err(Error::serialization("the body is empty; send a JSON object")),
        Format::Json(bulky) => {
            let plan = Plan::new(text, bulky)?;
            let charge = recharge(charge, plan.bytes, memory)?;
            Ok((plan.parse()?, charge))
        }
        Format::Form(uri) => {
            let form = Form::new(&uri, text)?;
            let charge = recharge(charge, form.bytes, memory)?;
            Ok((form.parse()?, charge))
        }
    }
}

fn recharge(charge: Option<Received>, bytes: usize, memory: &Memory) -> Result<Received> {
    // The request's transaction draws on the same pool.
    let limit = memory.request_capacity() / 4 * 3;
    if bytes > limit {
        return Err(Error::validation(format!(
            "the request's values need {bytes} bytes of memory, and the limit is {limit}; nothing was changed; send fewer \
             values at once, or raise limits.inflight_bytes"
        )));
    }
    // A request must not be refused because of its own charge.
    drop(charge);
    Ok(memory.receive(bytes)?)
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
