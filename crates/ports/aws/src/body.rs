//! Reads a request's parameters within the memory budget.

use std::io::Read;
use std::pin::pin;
use std::time::Duration;

use drover_front::{Memory, Received};
use drover_kit::socket::{Inbound, ReadError};
use drover_types::Reason;
use flate2::bufread::MultiGzDecoder;
use hyper::Uri;
use ring::digest::{Context, SHA256};
use serde_json::{Map, Value};
use tokio::sync::SemaphorePermit;
use tokio::time::timeout;

use crate::head::RequestHead;
use crate::json::Plan;
use crate::limiter::LargeBodyLimiter;
use crate::query::form::Form;
use crate::signature::sha256_hex;
use crate::tree::Paths;
use crate::unverified::{UnverifiedBodies, UnverifiedBody};
use crate::{Error, Result};

/// The largest request body. It is DynamoDB's limit for a batch.
pub(crate) const MAX_BODY_BYTES: usize = 16 << 20;
/// A larger body is hashed and parsed on a blocking thread, so that it does not delay other tasks.
const INLINE_BYTES: usize = 64 << 10;
/// A body that takes longer than this to arrive gives up its permit, so that a stalled client does not block other
/// large requests.
const MAX_UPLOAD_PERMIT_TIME: Duration = Duration::from_secs(5);
const UNVERIFIED_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) enum Format {
    /// JSON, with the paths of the API's [bulky](crate::Api::bulky) members.
    Json(Paths),
    /// A URL-encoded form. The request's URL may have further parameters.
    Form(Uri),
}

/// The parsed parameters, with the memory charge and the permit that they hold until the call ends.
pub(crate) struct Body<'a> {
    pub members: Map<String, Value>,
    _charge: Received,
    _permit: Option<SemaphorePermit<'a>>,
}

/// A body as it arrived.
pub(crate) struct Upload<'a> {
    text: Option<(Vec<u8>, Received)>,
    permit: Option<SemaphorePermit<'a>>,
}

impl<'a> Upload<'a> {
    pub async fn read(
        head: &RequestHead,
        mut body: Inbound,
        limiter: &'a LargeBodyLimiter,
        memory: &Memory,
    ) -> Result<Self> {
        let declared = head.content_length().filter(|bytes| *bytes <= MAX_BODY_BYTES).unwrap_or(0);
        let mut permit = limiter.wait(declared, memory).await?;
        let mut reading = pin!(body.whole(MAX_BODY_BYTES));
        let read = match timeout(MAX_UPLOAD_PERMIT_TIME, &mut reading).await {
            Ok(read) => read,
            Err(_) => {
                drop(permit.take());
                reading.await
            }
        };
        Ok(Self { text: read.map_err(unreadable)?, permit })
    }

    /// Moves a body out of [`UnverifiedBodies`] and into the memory budget, once its signature is verified.
    pub async fn admit(body: UnverifiedBody<'_>, limiter: &'a LargeBodyLimiter, memory: &Memory) -> Result<Self> {
        let permit = limiter.wait(body.kept_bytes(), memory).await?;
        let text = body.take().ok_or_else(|| overloaded("too many new connections sent large requests at once"))?;
        let charge = (!text.is_empty()).then(|| memory.receive(text.capacity())).transpose()?;
        Ok(Self { text: charge.map(|charge| (text, charge)), permit })
    }

    /// The SHA-256, in hexadecimal.
    pub async fn digest(&mut self) -> Result<String> {
        let Some(large) = self.text.take_if(|(text, _)| text.len() > INLINE_BYTES) else {
            return Ok(sha256_hex(self.text.as_ref().map_or(&[], |(text, _)| text)));
        };
        let (digest, large) = blocking(move || Ok((sha256_hex(&large.0), large))).await?;
        self.text = Some(large);
        Ok(digest)
    }
}

/// Reads the body of a connection that has not sent a valid signature yet, and also returns its SHA-256.
///
/// The digest covers the whole body even if that was evicted. The signature can then still be verified, so a retry on
/// this connection is trusted and cannot be evicted again.
pub(crate) async fn read_unverified<'a>(
    head: &RequestHead,
    mut body: Inbound,
    unverified: &'a UnverifiedBodies,
) -> Result<(UnverifiedBody<'a>, String)> {
    let checked = |bytes| match bytes {
        ..=MAX_BODY_BYTES => Ok(bytes),
        _ => Err(unreadable(ReadError::Oversized { bytes, limit: MAX_BODY_BYTES })),
    };
    let text = unverified.start(checked(head.content_length().unwrap_or(MAX_BODY_BYTES))?);
    let reading = async {
        let mut digest = Context::new(&SHA256);
        let mut bytes = 0;
        while let Some(part) = body.next_part().await.map_err(unreadable)? {
            bytes = checked(bytes + part.len())?;
            digest.update(&part);
            text.append(&part);
        }
        Ok((text, hex::encode(digest.finish().as_ref())))
    };
    let read = timeout(UNVERIFIED_TIMEOUT, reading).await;
    read.map_err(|_| overloaded("the connection's first signed request did not arrive in 30 s"))?
}

fn overloaded(cause: &str) -> Error {
    drover_types::Error::definite(Reason::Overloaded, format!("{cause}; nothing was changed, try again")).into()
}

pub(crate) async fn decode<'a>(
    head: &RequestHead,
    Upload { text, mut permit }: Upload<'a>,
    format: Format,
    limiter: &'a LargeBodyLimiter,
    memory: &Memory,
) -> Result<Body<'a>> {
    let (text, charge) = match text {
        Some(packed) if head.is_gzip() => {
            // Decompress twice. The first pass discards its output and only finds the size, for which to take a permit
            // and a charge.
            let (bytes, packed) = blocking(move || Ok((inflate(&packed.0, std::io::sink())?, packed))).await?;
            drop(permit.take());
            permit = limiter.wait(bytes, memory).await?;
            let charge = memory.receive(bytes)?;
            let mut text = Vec::with_capacity(bytes);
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
    Ok(Body { members, _charge, _permit: permit })
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|error| drover_types::Error::definite(Reason::Internal, format!("parsing failed: {error}")))?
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
    // Leave a quarter of the memory pool for the request's transaction.
    let limit = memory.request_capacity() / 4 * 3;
    if bytes > limit {
        return Err(Error::validation(format!(
            "the request's values need {bytes} bytes of memory, and the limit is {limit}; nothing was changed; send fewer \
             values at once, or raise limits.inflight_bytes"
        )));
    }
    // Release the old charge first, so that the request does not count twice.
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
